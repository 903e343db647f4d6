"""Writes an incident as a scenario file, so that it can be played again: with a witness, or with one node more.

The scenario has as many nodes, the same version and the same losses and returns at the same distances. Nodes are called
HyperV-1, HyperV-2, ... there, in the order of their numbers; nothing else of the real cluster is in the file. What has
no like in a scenario, such as an account that is missing, is named in `why` alone.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from orchestrator.errors import Exit, Failure

from .logs.case import Case
from .logs.events import Event, Kind
from .together import Incident

VERSIONS: Final = {
    "2008 R2": "ws2008r2",
    "2012": "ws2012",
    "2012 R2": "ws2012r2",
    "2016": "ws2016",
    "2019": "ws2019",
    "2022": "ws2022",
    "2025": "ws2025",
}
PLAYED: Final[dict[str, Callable[[str], str]]] = {
    "node-died": lambda node: f'do = "kill"\ntarget = "{node}"',
    "quarantined": lambda node: f'do = "kill"\ntarget = "{node}"',
    "stood-still": lambda node: f'do = "freeze"\ntarget = "{node}"',
    "stopped-on-purpose": lambda node: f'do = "stop"\ntarget = "{node}"',
}
"""The fault that a lost node met, by the cause."""
CUT: Final = frozenset({"cut-off", "outrun"})
"""Causes that hit all lost nodes at once: they stand on one side."""
WITNESSES: Final = {"": "false", "disk": "true", "file-share": '"file-share"'}
"""As a scenario file writes each kind."""
ONLINE_WITHIN_S: Final = 300
"""From 2016 on, VMs of a node that is not heard are waited for for four minutes before they start elsewhere."""
MENDED_AFTER_S: Final = 120
"""When everything is mended at the end."""
LONGEST_WAIT_S: Final = 900.0
"""Losses that lie days apart are played a quarter of an hour apart: by then a lab has done all that it does."""


def scenario(incident: Incident) -> str:
    """The text of a scenario file. Raises Failure: no node was lost, so there is nothing to play."""
    places = _places(incident)
    names = {node: f"HyperV-{at}" for node, at in places.items()}
    losses = list(_losses(incident, names))
    if not losses:
        text = "no node was lost in this incident, so there is nothing to play"
        raise Failure(Exit.REFUSED, text, "see `hvc sim run --help` for scenarios that exist")
    version = next((log.version for log in (case.log for case in incident.cases) if log.version), "")
    parts = [
        f"why = {json.dumps(_why(incident), ensure_ascii=False)}",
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
    parts.append(f'[[step]]\nwait_s = {MENDED_AFTER_S}\n\n[[step]]\ndo = "mend"')
    return "\n\n".join(parts) + "\n"


def _places(incident: Incident) -> dict[str, int]:
    """Which node of the lab each one is: numbers that no node has are left out, as those of nodes that were evicted.

    Where everybody whom the logs know was cut off, there were others, who have those numbers.
    """
    numbers = numbers_of(incident)
    cut = {node for cause in incident.causes if cause.name in CUT for node in cause.lost}
    if numbers.keys() <= cut:
        return numbers
    return {node: at for at, node in enumerate(sorted(numbers, key=lambda node: numbers[node]), 1)}


def _why(incident: Incident) -> str:
    """What happened, without a name or an address of the real cluster."""
    causes = ", then ".join(cause.name for cause in incident.causes)
    return f"After the log of a real cluster: {causes}. Change the lab, and see whether its VMs stay online."


def numbers_of(incident: Incident) -> dict[str, int]:
    """Every node that the logs mention, with its number."""
    numbers = {name: number for case in incident.cases for number, name in case.names.items()}
    for case in incident.cases:
        for event in case.events:
            for number in (n for field in ("downers", "joiners", "left", "nodes") for n in event.numbers(field)):
                numbers.setdefault(case.node(number), number)
        if case.own:
            numbers.setdefault(case.here, case.own)
        missed = (node for event in case.of(Kind.NODE_UNREACHABLE) for node in case.missing(event) if "node " in node)
        for node in missed:
            numbers.setdefault(node, int(node.removeprefix("node ")))
    return numbers


@dataclass(frozen=True, slots=True)
class _Step:
    """Something done to the lab. `node`: whom it hits alone, as the scenario calls it."""

    at: datetime
    fault: str
    node: str = ""


def _losses(incident: Incident, names: dict[str, str]) -> Iterator[_Step]:
    """Causes that can be played, each with its fault."""
    for cause in incident.causes:
        lost = [names[node] for node in cause.lost if node in names]
        if cause.name in CUT and lost:
            yield _Step(cause.begun, f'do = "partition"\nside = {json.dumps(lost)}')
        for node in lost if cause.name in PLAYED else ():
            yield _Step(cause.begun, PLAYED[cause.name](node), node)


def _witness_lost(incident: Incident) -> Iterator[_Step]:
    """A share that did not answer does not answer here either."""
    if witness_of(incident) == "file-share":
        yield from (_Step(cause.at, 'do = "witness_kill"') for cause in incident.causes if cause.name == "witness-lost")


def _returns(incident: Incident, names: dict[str, str], losses: Sequence[_Step]) -> Iterator[_Step]:
    """Lost nodes that were seen again before another loss: each is started, or thawed, when it was."""
    seen = [(event.line.at, node) for case in incident.cases for event in case.events for node in _back(case, event)]
    last = max(loss.at for loss in losses)
    for loss in losses:
        back = min((at for at, node in seen if names.get(node) == loss.node and at > loss.at), default=last)
        if loss.node and back < last:
            word = "thaw" if "freeze" in loss.fault else "start"
            yield _Step(back, f'do = "{word}"\ntarget = "{loss.node}"')


def _back(case: Case, event: Event) -> Iterator[str]:
    """Nodes that an event says have joined or started."""
    if event.kind is Kind.VIEW:
        yield from map(case.node, event.numbers("joiners"))
    elif event.kind is Kind.JOINED:
        yield case.name(event)
    elif event.kind is Kind.SERVICE_STARTED:
        yield case.here


def witness_of(incident: Incident) -> str:
    """The witness as far as the logs tell: "file-share", "disk", or "" where none was needed."""
    if any(case.of(Kind.SHARE_FAILED, Kind.WITNESS_HELD, Kind.OUTRUN) for case in incident.cases):
        return "file-share"
    asked = (Kind.ARBITRATED, Kind.WITNESS_WAIT, Kind.OWNER_DIED, Kind.DISK_HELD)
    return "disk" if any(case.of(*asked) for case in incident.cases) else ""
