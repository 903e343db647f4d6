"""Writes a history as text: as a trace to compare runs by, and as a story for people."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Sequence

from model.cluster.vocabulary import US_PER_S
from model.history.facts import Fact, FactKind
from model.scenario.faults import AMOUNTS, Direction, Fault, FaultKind
from sim.faults.schedule import ScheduledFault

# ----------------------------------------------------------------------------------------------------------------------
# Writes a history as text, so that two runs can be compared bit for bit.
#
# Holds every fact, one to a line and in order of time, then the verdict. Nothing in it depends on the machine that ran
# the history.

HEAD = "hvcluster trace 1"


def trace(facts: Iterable[Fact], verdict: str) -> list[str]:
    """The lines of a trace; `verdict` ends it ("" when all was well)."""
    return [HEAD, *(_line(fact) for fact in facts), f"verdict: {verdict or 'every invariant held'}"]


def _line(fact: Fact) -> str:
    return f"{fact.at} node {fact.node} {fact.kind.name} {fact.line()}"


def digest(lines: Sequence[str]) -> str:
    """A trace in 64 hexadecimal digits."""
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()


def difference(before: Sequence[str], now: Sequence[str]) -> str:
    """Where two traces part, in words; empty when they do not."""
    for number, (was, is_now) in enumerate(zip(before, now, strict=False), 1):
        if was != is_now:
            return f"line {number} was\n  {was}\nand is\n  {is_now}"
    if len(before) != len(now):
        return f"there were {len(before)} lines and there are {len(now)}"
    return ""


# ----------------------------------------------------------------------------------------------------------------------
# Tells a history as a story: who did what, when and why, in the words of an administrator.
#
# Adds nothing to the faults that were performed and the facts that were recorded; facts of no use to a reader are left
# out.

DULL = {
    FactKind.ROUTE_UP, FactKind.ROUTE_DOWN, FactKind.PATH_UP, FactKind.PATH_DOWN, FactKind.PRE_VOTE_STARTED,
    FactKind.SERVICE_STARTED, FactKind.DISK_ARBITRATING, FactKind.VM_STARTING, FactKind.SNAPSHOT_TAKEN,
    FactKind.GROUP_REPORTED,
}  # fmt: skip


def sentence(fault: Fault) -> str:
    """A fault in a sentence."""
    words = [fault.kind.name.lower().replace("_", " ")]
    if fault.target:
        words.append(fault.target)
    if fault.link:
        words.append(f"wire {fault.link}")
    if fault.direction is not Direction.BOTH:
        words.append(f"({fault.direction.value})")
    if fault.side:
        words.append(f"[{', '.join(fault.side)}]")
    amount = AMOUNTS.get(fault.kind)
    if amount is not None and not (amount.optional and not fault.amount):
        words.append(f"{fault.amount:g} {amount.unit}")
    if fault.via:
        words.append(f"asked of {fault.via}")
    return " ".join(words)


def story(schedule: Iterable[ScheduledFault], facts: Iterable[Fact], ending: str) -> Iterator[str]:
    """Line by line: faults (set off by a star) and decisions, in the order of time."""
    told = [
        (scheduled.at_us, 0, f"* {sentence(scheduled.fault)}: {scheduled.fault.kind.value}") for scheduled in schedule
    ]
    told += [(fact.at, 1, f"  HyperV-{fact.node}: {fact.line()}") for fact in facts if fact.kind not in DULL]
    for at, _, text in sorted(told, key=lambda line: line[:2]):
        yield f"{at / US_PER_S:11.6f} s {text}"
    yield ending


__all__ = ["FaultKind", "sentence", "story"]
