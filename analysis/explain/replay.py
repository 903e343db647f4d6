"""Converts an incident to a scenario file, so that it can be replayed with a different configuration.

The scenario has the real cluster's node count and version, and its nodes fail and return at the same intervals.
Nodes are renamed HyperV-1, HyperV-2, ... in id order, and nothing else about the real cluster is included. Causes that
cannot be simulated, such as a missing account, appear only in the scenario's `why` text.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from model.errors import Exit, Failure
from model.formats.toml_writer import format_value

from .analyse import Excerpt
from .logs.events import Kind
from .membership import RETURNS, returning

VERSIONS: Final = {
    "2008 R2": "ws2008r2",
    "2012": "ws2012",
    "2012 R2": "ws2012r2",
    "2016": "ws2016",
    "2019": "ws2019",
    "2022": "ws2022",
    "2025": "ws2025",
}
FAULT_STEPS: Final[dict[str, Callable[[str], str]]] = {
    "node-died": lambda node: f'do = "kill"\ntarget = "{node}"',
    "quarantined": lambda node: f'do = "kill"\ntarget = "{node}"',
    "stood-still": lambda node: f'do = "freeze"\ntarget = "{node}"',
    "stopped-on-purpose": lambda node: f'do = "stop"\nname = "{node}"',
}
"""For each cause, the scenario step that reproduces it on the lost node."""
CUT: Final = frozenset({"cut-off", "outrun"})
"""Causes that put all lost nodes on one side of a partition."""
WITNESSES: Final = {"": "false", "disk": "true", "file-share": '"file-share"'}
"""The scenario file value for each kind of witness."""
ONLINE_WITHIN_S: Final = 300
"""In Windows Server 2016 and later, the VMs of an isolated node fail over only after four minutes."""
REPAIR_AFTER_S: Final = 120
"""The delay before all faults are repaired at the end."""
LONGEST_WAIT_S: Final = 900.0
"""Longer intervals between steps are shortened to 15 minutes, by which time a lab has settled."""


def scenario(incident: Excerpt) -> str:
    """Return the text of a scenario file. Raises Failure if no node was lost."""
    places = _lab_numbers(incident)
    names = {node: f"HyperV-{at}" for node, at in places.items()}
    losses = list(_losses(incident, names))
    if not losses:
        text = "no node was lost in this incident, so there is nothing to replay"
        raise Failure(Exit.REFUSED, text, "see `hvc sim run --help` for other scenarios")
    version = next((log.version for log in (case.log for case in incident.cases) if log.version), "")
    parts = [
        f"why = {format_value(_why(incident))}",
        f"[lab]\nnodes = {max(2, *places.values())}\nwitness = {WITNESSES[witness_of(incident)]}"
        + (f'\nprofile = "{VERSIONS[version]}"' if version in VERSIONS else ""),
        "[[step]]\nremember = true",
    ]
    steps = sorted([*losses, *_returns(incident, names, losses), *_witness_lost(incident)], key=lambda step: step.at)
    before = steps[0].at
    for step in steps:
        waited = min((step.at - before).total_seconds(), LONGEST_WAIT_S)
        parts += [f"[[step]]\nwait_s = {waited:.3f}"] if waited else []
        parts.append(f"[[step]]\n{step.fault}")
        before = step.at
    parts.append(f'[[step]]\nexpect = {{ within_s = {ONLINE_WITHIN_S}, online = "all" }}')
    parts.append(f'[[step]]\nwait_s = {REPAIR_AFTER_S}\n\n[[step]]\ndo = "repair"')
    return "\n\n".join(parts) + "\n"


def _lab_numbers(incident: Excerpt) -> dict[str, int]:
    """Map node names to lab node numbers, closing gaps in the ids (such as those left by evicted nodes).

    If every known node was cut off, the gaps are kept: they stand for the nodes on the other side.
    """
    numbers = numbers_of(incident)
    cut = {node for cause in incident.causes if cause.name in CUT for node in cause.lost}
    if numbers.keys() <= cut:
        return numbers
    return {node: at for at, node in enumerate(sorted(numbers, key=lambda node: numbers[node]), 1)}


def _why(incident: Excerpt) -> str:
    """Summarise the incident without any name or address from the real cluster."""
    causes = ", then ".join(cause.name for cause in sorted(incident.causes, key=lambda cause: cause.started_at))
    return f"Based on the log of a real cluster: {causes}. Change the lab and see whether its VMs stay online."


def numbers_of(incident: Excerpt) -> dict[str, int]:
    """Return a mapping from name to id for every node in the logs."""
    numbers = {name: number for case in incident.cases for number, name in case.names.items()}
    for case in incident.cases:
        for event in case.events:
            for number in (n for field in ("downers", "joiners", "left", "nodes") for n in event.numbers(field)):
                numbers.setdefault(case.node(number), number)
        if case.own:
            numbers.setdefault(case.here, case.own)
        for event in case.of(Kind.NODE_UNREACHABLE):
            if event.about["node"].isdecimal():
                numbers.setdefault(case.name(event), int(event.about["node"]))
    return numbers


@dataclass(frozen=True, slots=True)
class _ReplayStep:
    """A scenario step. `node` is the lab name of its target, if it affects a single node."""

    at: datetime
    fault: str
    node: str = ""


def _losses(incident: Excerpt, names: dict[str, str]) -> Iterator[_ReplayStep]:
    """Yield a fault for each cause that can be replayed."""
    for cause in incident.causes:
        lost = [names[node] for node in cause.lost if node in names]
        if cause.name in CUT and lost:
            yield _ReplayStep(cause.started_at, f'do = "partition"\nside = {format_value(lost)}')
        for node in lost if cause.name in FAULT_STEPS else ():
            yield _ReplayStep(cause.started_at, FAULT_STEPS[cause.name](node), node)


def _witness_lost(incident: Excerpt) -> Iterator[_ReplayStep]:
    """Yield a step for each failure of a file share witness."""
    if witness_of(incident) == "file-share":
        step = 'do = "kill"\ntarget = "witness"'
        yield from (_ReplayStep(cause.at, step) for cause in incident.causes if cause.name == "witness-lost")


def _returns(incident: Excerpt, names: dict[str, str], losses: Sequence[_ReplayStep]) -> Iterator[_ReplayStep]:
    """Yield a start or thaw step for each lost node that rejoined before the last node loss of the incident."""
    seen = [
        (event.line.at, node)
        for case in incident.cases
        for event in case.of(*RETURNS)
        for node in returning(case, event)
    ]
    last = max(loss.at for loss in losses)
    for loss in losses:
        back = min((at for at, node in seen if names.get(node) == loss.node and at > loss.at), default=last)
        if loss.node and back < last:
            action = "thaw" if "freeze" in loss.fault else "start"
            yield _ReplayStep(back, f'do = "{action}"\ntarget = "{loss.node}"')


def witness_of(incident: Excerpt) -> str:
    """Return "file-share", "disk", or "" if the logs show no use of a witness."""
    if any(case.of(Kind.SHARE_FAILED, Kind.WITNESS_HELD, Kind.ARBITRATION_LOST) for case in incident.cases):
        return "file-share"
    asked = (Kind.ARBITRATED, Kind.WITNESS_WAIT, Kind.OWNER_DIED, Kind.DISK_HELD)
    return "disk" if any(case.of(*asked) for case in incident.cases) else ""
