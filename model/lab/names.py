"""The names that a lab file allows, and the stricter portable names that real processes need.

An assessment and the simulator use a real cluster's names as they are. Processes also use names for files, MQTT topics,
URLs and certificates.
"""

import re
from collections.abc import Iterator
from typing import Final, TypeAlias

from model.cluster.definition import COMPUTER_NAME, COMPUTER_NAME_RULE, NETWORK_NAME, OBJECT_NAME, OBJECT_NAME_RULE
from model.errors import Exit, Failure

from .lab import Lab

NameRule: TypeAlias = tuple[re.Pattern[str], str]
"""A pattern and its description."""

_NOT_IN_COMPUTER: Final = r"\x00-\x2c./:-@\x5b-\x5e`{-\x9f"  # controls, space, and ASCII punctuation other than - and _
_VISIBLE: Final = r"[^\x00-\x20\x7f-\x9f]"
COMPUTER: Final[NameRule] = (
    re.compile(rf"[^{_NOT_IN_COMPUTER}\x2d][^{_NOT_IN_COMPUTER}]{{0,62}}"),
    "up to 63 letters, digits, underscores or hyphens, not starting with a hyphen",
)
OBJECT: Final[NameRule] = (
    re.compile(rf"{_VISIBLE}(?:[^\x00-\x1f\x7f-\x9f]{{0,253}}{_VISIBLE})?"),
    "up to 255 characters, without control characters or surrounding spaces",
)
PORTABLE_COMPUTER: Final[NameRule] = (COMPUTER_NAME, COMPUTER_NAME_RULE)
PORTABLE_OBJECT: Final[NameRule] = (OBJECT_NAME, OBJECT_NAME_RULE)
PORTABLE_NETWORK: Final[NameRule] = (NETWORK_NAME, "up to 32 letters, digits, spaces, '.', '_' or '-'")
_LISTED: Final = 10


def unportable_names(lab: Lab) -> list[str]:
    """Return a line for each name that processes cannot use, with the rule that the name breaks."""
    found = (f"{name!r}: use {rule}" for name, (pattern, rule) in _names(lab) if not pattern.fullmatch(name))
    return list(dict.fromkeys(found))


def require_portable_names(lab: Lab) -> None:
    """Raise Failure (LAB_INVALID) if the lab has a name that processes cannot use."""
    if found := unportable_names(lab):
        more = [f"and {len(found) - _LISTED:,} more"] if len(found) > _LISTED else []
        text = "\n".join(["a running lab needs plain ASCII names; nothing was started", *found[:_LISTED], *more])
        raise Failure(Exit.LAB_INVALID, text, "rename them, or import the cluster again with --portable-names")


def _names(lab: Lab) -> Iterator[tuple[str, NameRule]]:
    for cluster in (lab, *lab.nested):
        yield cluster.name, PORTABLE_COMPUTER
        yield from ((node.name, PORTABLE_COMPUTER) for node in cluster.nodes)
        yield from ((vm.name, PORTABLE_OBJECT) for vm in cluster.vms)
        yield from ((role.name, PORTABLE_OBJECT) for role in cluster.roles)
        yield from ((volume.name, PORTABLE_OBJECT) for volume in cluster.volumes)
        yield from ((vm.role.vm.network, PORTABLE_NETWORK) for vm in cluster.vms if vm.role.vm.network)
