"""Writes a history as a trace, so that two runs can be compared byte for byte.

A trace lists every fact in time order, followed by the verdict. It does not depend on the machine that produced it.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Sequence

from model.cluster.vocabulary import US_PER_S
from model.history.facts import Fact, FactKind
from model.scenario.faults import AMOUNTS, Direction, Fault
from sim.faults.schedule import ScheduledFault

HEAD = "hvcluster trace 1"


def trace(facts: Iterable[Fact], verdict: str) -> list[str]:
    """Return the lines of a trace. `verdict` is the failure message, or "" if the run passed."""
    return [HEAD, *(_line(fact) for fact in facts), f"verdict: {verdict or 'every invariant held'}"]


def _line(fact: Fact) -> str:
    return f"{fact.at} node {fact.node} {fact.kind.name} {fact.line()}"


def digest(lines: Sequence[str]) -> str:
    """Return the SHA-256 of a trace in hexadecimal."""
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()


def difference(before: Sequence[str], now: Sequence[str]) -> str:
    """Describe the first difference between two traces, or return "" if they are equal."""
    for number, (was, is_now) in enumerate(zip(before, now, strict=False), 1):
        if was != is_now:
            return f"line {number} was\n  {was}\nand is\n  {is_now}"
    if len(before) != len(now):
        return f"there were {len(before)} lines and there are {len(now)}"
    return ""


ROUTINE_FACTS = {
    FactKind.ROUTE_UP, FactKind.ROUTE_DOWN, FactKind.PATH_UP, FactKind.PATH_DOWN, FactKind.PRE_VOTE_STARTED,
    FactKind.SERVICE_STARTED, FactKind.DISK_ARBITRATING, FactKind.VM_STARTING, FactKind.SNAPSHOT_TAKEN,
    FactKind.GROUP_REPORTED,
}  # fmt: skip


def describe_fault(fault: Fault) -> str:
    parts = [fault.kind.name.lower().replace("_", " ")]
    if fault.target:
        parts.append(fault.target)
    if fault.link:
        parts.append(f"link {fault.link}")
    if fault.direction is not Direction.BOTH:
        parts.append(f"({fault.direction.value})")
    if fault.side:
        parts.append(f"[{', '.join(fault.side)}]")
    amount = AMOUNTS.get(fault.kind)
    if amount is not None and not (amount.optional and not fault.amount):
        parts.append(f"{fault.amount:g} {amount.unit}")
    if fault.via:
        parts.append(f"via {fault.via}")
    return " ".join(parts)


def timeline(schedule: Iterable[ScheduledFault], facts: Iterable[Fact], ending: str) -> Iterator[str]:
    """Yield the faults (marked with a star) and notable facts in time order, followed by `ending`."""
    lines = [
        (scheduled.at_us, 0, f"* {describe_fault(scheduled.fault)}: {scheduled.fault.kind.value}")
        for scheduled in schedule
    ]
    lines += [(fact.at, 1, f"  HyperV-{fact.node}: {fact.line()}") for fact in facts if fact.kind not in ROUTINE_FACTS]
    for at, _, text in sorted(lines, key=lambda line: line[:2]):
        yield f"{at / US_PER_S:11.6f} s {text}"
    yield ending
