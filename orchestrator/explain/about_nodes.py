"""Rules for causes that take a node out of the cluster, or keep it out. Each knows one; none knows another.

Letters in brackets name the source: docs/explain.md.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta
from typing import Final

from .cause import AT_ONCE, LOSSES, SOON, Cause, Sure, both, clock, holder, just_before, meaning, near
from .logs.case import Case
from .logs.events import Event, Kind


def stopped_on_purpose(case: Case) -> Iterator[Cause]:
    """`Service Stopping` before all else: somebody told the service to stop, and what follows is its end (GPO)."""
    polite = case.of(Kind.GRACEFUL)
    for told in case.of(Kind.SERVICE_STOPPING):
        if any(told.line.at - SOON < loss.line.at < told.line.at for loss in case.of(*LOSSES)):
            continue
        yield Cause(
            "stopped-on-purpose",
            f"Nothing failed: somebody or something outside the cluster told the service on {case.here} to stop.",
            f"Ask who stopped ClusSvc: the System log of {case.here} at {clock(case, told)} has it (7036, 7040). "
            "If it comes back in a rhythm, a group policy may set the service to Disabled: compare `gpresult`.",
            Sure.CERTAIN,
            (told, *near(told, polite, AT_ONCE)),
            lost=(case.here,),
        )
    for event in polite:
        node = case.name(event)
        if node != case.here:
            yield Cause(
                "stopped-on-purpose",
                f"Nothing failed: {node} left the cluster in good order, so somebody or something told it to.",
                f"Ask who stopped {node}: its System log at {clock(case, event)} has it (7036, 7040).",
                Sure.CERTAIN,
                (event,),
                lost=(node,),
                ask=f"the log of {node}",
            )


HOUR: Final = timedelta(hours=1)
"""QuarantineThreshold counts leaves within it."""


def quarantined(case: Case) -> Iterator[Cause]:
    """Three bad leaves within an hour keep a node out for two (QUAR)."""
    for found in case.of(Kind.QUARANTINED):
        node = case.name(found) or case.here
        before = [event for event in case.events if found.line.at - HOUR < event.line.at <= found.line.at]
        polite = [event for event in before if event.kind is Kind.GRACEFUL and case.name(event) == node]
        leaves = [event for event in before if event.kind is Kind.VIEW and node in case.missing(event)]
        leaves = leaves or [e for e in before if e.kind is Kind.CONNECTION_LOST and case.name(e) == node]
        leaves = [event for event in leaves if not near(event, polite, AT_ONCE)]
        times = ", ".join(f"{event.line.at:%H:%M}" for event in leaves) or "the times before"
        often = f"{len(leaves)} times" if leaves else "too often"
        yield Cause(
            "quarantined",
            f"{node} left the cluster suddenly {often} within an hour, so the others keep it out for two.",
            f"Find out why {node} keeps leaving: its own logs at {times}. Then let it in early: "
            f"Start-ClusterNode {node} -ClearQuarantine.",
            Sure.CERTAIN,
            (*leaves, found),
            lost=(node,),
            ask=f"the log of {node}",
        )


def cannot_join(case: Case) -> Iterator[Cause]:
    """A node joins once it reaches every member (UDP)."""
    found, failed = case.of(Kind.CANNOT_JOIN), case.of(Kind.JOIN_FAILED)
    if found:
        missing = both(case.node(number) for number in found[0].numbers("nodes"))
        yield Cause(
            "cannot-join",
            f"{case.here} found the cluster that runs, and does not reach {missing}. It may join only when it reaches "
            "all members.",
            f"Open UDP 3343 both ways between {case.here} and {missing}, the firewall of {missing} first, and start "
            f"the cluster service on {case.here} again.",
            Sure.LIKELY,
            (*case.of(Kind.TARGET)[:1], *found[:3]),
            ask=f"the log of {missing}",
        )
    if failed:
        missing, status = both(case.name(event) for event in failed), failed[-1].about["status"]
        yield Cause(
            "cannot-join",
            f"{case.here} could not join: it does not reach {missing} ({status}, {meaning(status)}). Whether the "
            "cluster runs there, it cannot know.",
            f"Test port 3343, TCP and UDP, both ways between {case.here} and {missing}: firewalls, switches, routes. "
            "The node joins by itself once it gets through. Do not force quorum on it: there might be two clusters.",
            Sure.LIKELY,
            failed,
            ask=f"the log of {missing}",
        )


def formed_later(case: Case, attempt: Event) -> bool:
    """Whether the cluster runs after a try to form it that failed."""
    signs = case.of(Kind.QUORUM_BACK, Kind.ARBITRATED, Kind.ONLINE, Kind.GROUP_MOVED, Kind.JOINED, Kind.VIEW)
    return any(event.line.at > attempt.line.at for event in signs)


def votes_missing(case: Case) -> Iterator[Cause]:
    """The cluster could not form, for want of votes (RDM)."""
    found = case.of(Kind.NO_QUORUM)
    missing = both(event.about["votes"] for event in case.of(Kind.VOTES_MISSING)[:1]) or "others"
    if found and formed_later(case, found[-1]):
        yield Cause(
            "votes-missing",
            f"{case.here} first tried to form the cluster before the votes of {missing} were there. Now it runs.",
            "Nothing has to be done now. After a planned shutdown, start all nodes within a few minutes.",
            Sure.CERTAIN,
            (*found, *case.of(Kind.VOTES_MISSING)),
        )
    elif found:
        yield Cause(
            "votes-missing",
            f"{case.here} could not form the cluster: the votes of {missing} were missing.",
            f"Start {missing}, or see why {case.here} does not reach them.",
            Sure.LIKELY,
            (*found, *case.of(Kind.VOTES_MISSING)),
            ask=f"the log of {missing}",
        )


def outrun(case: Case) -> Iterator[Cause]:
    """Another node reached the witness first and went on, so this one stopped, healthy as it was (PATCH)."""
    found = case.of(Kind.OUTRUN)
    if found:
        yield Cause(
            "outrun",
            f"Another node reached the witness before {case.here} did, and went on without it. {case.here} stopped "
            "itself, so that there are never two clusters.",
            f"Find out what the other node did in the ten seconds before {clock(case, found[0])}: a node that has "
            "just started is often the quicker one.",
            Sure.CERTAIN,
            found,
            lost=(case.here,),
            ask="the other nodes' logs",
        )


def cut_off(case: Case) -> Iterator[Cause]:
    """Who lost quorum, or was given up, and missed the others, was cut off. The list names who is still seen (HB)."""
    for found in case.of(Kind.QUORUM_LOST, Kind.REMOVED):
        before = _still_missed(case, found)
        if found.kind is Kind.REMOVED and not before:
            continue
        views = [event for event in before if event.kind is Kind.VIEW]
        silent = views or [event for event in before if event.kind is Kind.NODE_UNREACHABLE]
        named = {node: None for event in silent for node in case.missing(event) if ":" not in node}  # and no address
        polite = [event for event in just_before(case, found, Kind.GRACEFUL) if case.name(event) in named]
        if named and named.keys() == {case.name(event) for event in polite}:
            yield _left_alone(case, found, polite)
            continue
        gone = both(named) or "the others"
        yield Cause(
            "cut-off",
            f"{case.here} heard no heartbeat of {gone} any more. {_alone(case, found)}",
            f"Look at the network of {case.here} at {clock(case, found)}: adapter, switch, a snapshot or a pause of "
            "the machine. On a network in a cloud or over a distance, raise SameSubnetThreshold.",
            Sure.LIKELY,
            (*just_before(case, found, Kind.HEARTBEATS_MISSED), *before, found),
            lost=(case.here,),
            ask=f"the logs of {gone}: do they live on?",
        )


def _left_alone(case: Case, found: Event, polite: list[Event]) -> Cause:
    gone = both(map(case.name, polite))
    return Cause(
        "left-alone",
        f"{gone} had been stopped in good order. {_alone(case, found)}",
        "Before a node is stopped, see that those that stay have the votes (`Get-ClusterNode` shows them), and that "
        f"the witness answers. Start {gone} again.",
        Sure.LIKELY,
        (*polite, found),
        lost=(case.here,),
    )


def _alone(case: Case, found: Event) -> str:
    """What came of it for a node that misses others."""
    if found.kind is Kind.REMOVED:
        return "They went on without it."
    if "left" not in found.about:
        return "Too few votes were left, and it stopped its own cluster service."
    seen = both(case.node(number) for number in found.numbers("left") if number != case.own)
    whom = f"{seen} alone" if seen else "nobody else"
    return f"{case.here} saw {whom}, which is no majority, and stopped its own cluster service."


def _still_missed(case: Case, event: Event) -> tuple[Event, ...]:
    """What was lost just before an event, without nodes that were heard again in between."""
    heard = {case.name(back): back.line.at for back in just_before(case, event, Kind.ROUTE_UP)}
    lost = just_before(case, event, Kind.ROUTE_DOWN, Kind.CONNECTION_LOST, Kind.NODE_UNREACHABLE, Kind.VIEW)
    return tuple(
        each for each in lost if any(heard.get(node, each.line.at) <= each.line.at for node in case.missing(each))
    )


STANDS_STILL: Final = (
    "Look for what stops the whole machine of {here} just before: a snapshot, a memory dump, a pause of its virtual "
    "machine, a driver."
)


def stood_still(case: Case) -> Iterator[Cause]:
    """The others had gone on without this node, and it had missed nobody: it stood still, and did not know."""
    for found in case.of(Kind.REMOVED):
        if not just_before(case, found, *LOSSES):
            yield Cause(
                "stood-still",
                f"{case.here} stood still for a while and did not know it: it missed nobody, and the others had gone "
                "on.",
                STANDS_STILL.format(here=case.here),
                Sure.LIKELY,
                (found,),
                lost=(case.here,),
            )


_ENDS = (Kind.SERVICE_STOPPING, Kind.QUORUM_LOST, Kind.REMOVED, Kind.GAVE_UP, Kind.OUTRUN)


def ended_without_a_word(case: Case) -> Iterator[Cause]:
    """The service starts, and had never ended: power, a crash, a hard kill (KILL)."""
    for event in case.of(Kind.CRASHED):
        yield Cause(
            "node-died",
            f"{case.here} went down without being shut down: power, a crash, or a reset.",
            f"Look for a memory dump on {case.here}, and at its power and hardware logs.",
            Sure.CERTAIN,
            (event,),
            lost=(case.here,),
        )
    starts = case.of(Kind.SERVICE_STARTED)
    running = bool(starts and case.log.first and case.log.first < starts[0].line.at)
    for event in case.events:
        if event.kind is Kind.SERVICE_STARTED:
            if running:
                yield Cause(
                    "node-died",
                    f"{case.here} ended without a word{_last_word(event)}, and started again at {clock(case, event)}: "
                    "power, a crash, or a hard kill.",
                    f"Look in the System log of {case.here} for an unexpected shutdown (41, 6008) or a crash of "
                    "ClusSvc (7031).",
                    Sure.LIKELY,
                    (event,),
                    lost=(case.here,),
                    since=event.line.after,
                )
            running = True
        elif event.kind in _ENDS:
            running = False


def _last_word(start: Event) -> str:
    """When a log that ends without a word was written to last, where that is not just before the start."""
    after = start.line.after
    return f" after {after:%H:%M:%S}" if after is not None and start.line.at - after > AT_ONCE else ""


def node_died(case: Case) -> Iterator[Cause]:
    """A node that was heard, then was not, and never said that it stops (KILL)."""
    polite = set[str]()
    for event in case.events:
        if event.kind is Kind.GRACEFUL:
            polite.add(case.name(event))
        elif event.kind is Kind.JOINED:
            polite.discard(case.name(event))
        elif event.kind is Kind.VIEW:
            polite -= {case.node(number) for number in event.numbers("joiners")}
            lost = tuple(node for node in case.missing(event) if node not in polite)
            if lost:
                yield _death(case, event, lost)


def _death(case: Case, view: Event, lost: tuple[str, ...]) -> Cause:
    names = both(lost)
    missed = just_before(case, view, Kind.HEARTBEATS_MISSED, Kind.CONNECTION_LOST, Kind.NODE_UNREACHABLE)
    before = [event for event in missed if {*case.missing(event)} & {*lost}] or near(view, missed, AT_ONCE)
    after = [event for event in case.events if view.line.at <= event.line.at < view.line.at + SOON]
    won = [event for event in after if event.kind in (Kind.ARBITRATED, Kind.QUORUM_BACK, Kind.OWNER_DIED)]
    moved = [event for event in after if event.kind is Kind.GROUP_MOVED]
    then = f" {case.here} won the witness, and had quorum again." if any(e.kind is Kind.ARBITRATED for e in won) else ""
    defended = [event for event in after if event.kind is Kind.DISK_HELD and case.node(holder(event)) in lost]
    if defended:
        return Cause(
            "cut-off",
            f"{case.here} does not hear {names} any more, but {names} lives and defends "
            f"{defended[0].about['resource']}: the network between them was cut.",
            f"Look at the network between {case.here} and {names}. The disk is where it belongs.",
            Sure.LIKELY,
            (*before, view, *defended),
            lost=lost,
            ask=f"the log of {names}",
        )
    return Cause(
        "node-died",
        f"{names} vanished without a word: power, a crash, a hard kill, or the network between them.{then}",
        f"Find out why {names} died. A node whose log ends without 'Service Stopping' did not stop by itself.",
        Sure.LIKELY,
        (*before, view, *won, *moved),
        lost=lost,
        groups=tuple(dict.fromkeys(event.about["group"] for event in moved)),
        ask=f"the log of {names}",
    )


def route_lost(case: Case) -> Iterator[Cause]:
    """Heartbeats came over one network less, and no node was lost for it."""
    found = case.of(Kind.ROUTE_DOWN)
    if found and not case.of(*LOSSES, Kind.VIEW):
        yield Cause(
            "route-lost",
            f"One network less carried heartbeats between {case.here} and {both(map(case.name, found))}. No node was "
            "lost for it.",
            "Mend that network before the other one fails: the cluster runs without a spare.",
            Sure.LIKELY,
            found,
            ask="the other nodes' logs: whom all of them miss has the fault",
        )
