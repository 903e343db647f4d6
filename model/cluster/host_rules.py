"""The limits and rules for a host's values. The lab file and the operations on hosts both apply them."""

from collections.abc import Iterable
from typing import Final, NamedTuple

from .properties import supports_sites

MAX_PROCESSOR_GENERATION: Final = 1000
DEFAULT_RESERVE_MB: Final = 2048
"""The memory that a host keeps for itself unless the lab file says otherwise: the default host reserve of VMM."""


class BrokenRule(NamedTuple):
    """What is wrong with a value, and how to correct it."""

    text: str
    remedy: str


def default_reserve_mb(memory_mb: int) -> int:
    """Return the reserve of a host for which the lab file gives none."""
    return min(DEFAULT_RESERVE_MB, memory_mb // 4)


def reserve_rule(memory_mb: int, reserve_mb: int) -> BrokenRule | None:
    """Return why a host cannot keep this reserve. `memory_mb` is its installed memory, or 0 for unlimited."""
    if not memory_mb:
        return BrokenRule("a host with unlimited memory has no reserve", "set memory_mb") if reserve_mb else None
    if reserve_mb >= memory_mb:
        text = f"a reserve of {reserve_mb} MB leaves none of {memory_mb} MB for VMs"
        return BrokenRule(text, "lower memory_reserve_mb")
    return None


def fault_domain_rule(profile: str) -> BrokenRule | None:
    """Return why a cluster of this profile can have no site, rack or chassis."""
    if supports_sites(profile):
        return None
    remedy = "use profile ws2016 or later, or remove site, rack and chassis"
    return BrokenRule(f"{profile} does not support fault domains", remedy)


def known_site_rule(site: str, sites: Iterable[str]) -> BrokenRule | None:
    """Return why a setting cannot name `site`. It may be "", or one of `sites`."""
    known = sorted(set(sites) - {""})
    if not site or site in known:
        return None
    return BrokenRule(
        f"no node is in site {site!r}", f"use {' or '.join(map(repr, known))}" if known else "set a node's site"
    )
