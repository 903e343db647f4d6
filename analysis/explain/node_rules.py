"""Rules for causes that remove a node from the cluster or keep it from joining.

Each rule detects one cause and is independent of the others. Sources: docs/how-to/explain.md.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from model.formats.wording import join_names

from .cause import Basis, Cause, format_time, holder
from .logs import codes
from .logs.case import Case
from .logs.events import Kind, LogEvent
from .membership import LOSSES, departures, unclean_starts
from .windows import (
    CAUSE_WINDOW,
    HOUR,
    RECOVERY_WINDOW,
    SIMULTANEOUS,
    around,
    between,
    just_after,
    just_before,
    near,
    runs,
)


def stopped_on_purpose(case: Case) -> Iterator[Cause]:
    """Detect a requested stop: `Service Stopping` with no preceding node loss, or a peer's graceful shutdown."""
    graceful = case.of(Kind.GRACEFUL)
    restarts = case.of(Kind.RESTART_REQUESTED)
    yield from (_restart(case, event) for event in restarts)
    for stop in case.of(Kind.SERVICE_STOPPING):
        if near(stop, restarts):
            continue
        if any(loss.line.order < stop.line.order for loss in just_before(stop, case.of(*LOSSES))):
            continue
        yield Cause(
            "stopped-on-purpose",
            f"A user or program asked the cluster service on {case.here} to stop.",
            (
                f"Find out who stopped ClusSvc: see events 7036 and 7040 in the System log of {case.here} at "
                f"{format_time(case, stop.line)}."
            ),
            Basis.STATED,
            (stop, *near(stop, graceful, SIMULTANEOUS)),
            lost=(case.here,),
        )
    for event in graceful:
        node = case.name(event)
        if node != case.here:
            yield Cause(
                "stopped-on-purpose",
                f"{node} shut down gracefully.",
                f"Find out who stopped {node}: see events 7036 and 7040 in its System log at "
                f"{format_time(case, event.line)}.",
                Basis.STATED,
                (event,),
                lost=(node,),
                ask_nodes=(node,),
            )


def _restart(case: Case, event: LogEvent) -> Cause:
    details = "; ".join(f"{name}: {event.about[field]}" for name, field in _RESTART_DETAILS if event.about[field])
    return Cause(
        "stopped-on-purpose",
        f"A restart or shutdown of {case.here} was requested{f' ({details})' if details else ''}.",
        f"If {case.here} is a cluster node, drain it before a restart, and leave updates to Cluster-Aware Updating.",
        Basis.STATED,
        (event,),
        lost=(case.here,),
    )


_RESTART_DETAILS: Final = (("type", "action"), ("process", "process"), ("user", "user"), ("reason", "why"))


def quarantined(case: Case) -> Iterator[Cause]:
    """Detect quarantine: a node that leaves ungracefully three times in an hour is kept out for two hours."""
    for found in case.of(Kind.QUARANTINED):
        node = case.name(found) or case.here
        before = just_before(found, case.of(Kind.GRACEFUL, Kind.VIEW, Kind.CONNECTION_LOST), HOUR)
        graceful = [event for event in before if event.kind is Kind.GRACEFUL and case.name(event) == node]
        leaves = [event for event in before if event.kind is Kind.VIEW and node in case.missing(event)]
        leaves = leaves or [e for e in before if e.kind is Kind.CONNECTION_LOST and case.name(e) == node]
        leaves = [event for event in leaves if not near(event, graceful, SIMULTANEOUS)]
        times = ", ".join(f"{event.line.at:%H:%M}" for event in leaves) or "the times it left"
        seen = f" This log shows it leaving {len(leaves)} times within an hour." if len(leaves) > 1 else ""
        yield Cause(
            "quarantined",
            f"{node} was quarantined because it left the cluster too often.{seen}",
            (
                f"Find out why {node} keeps leaving: check its logs at {times}. To end the quarantine early, "
                f"run Start-ClusterNode {node} -ClearQuarantine."
            ),
            Basis.STATED,
            (*near(found, leaves, SIMULTANEOUS), found),
            lost=(node,),
            ask_nodes=(node,),
        )


def cannot_join(case: Case) -> Iterator[Cause]:
    """Detect a failed join. A node can join only when it reaches every member."""
    for found in runs(case.of(Kind.CANNOT_JOIN)):
        nodes = tuple(map(case.node, found[0].numbers("nodes")))
        missing = join_names(nodes)
        yield Cause(
            "cannot-join",
            f"{case.here} found the running cluster but cannot reach {missing}. A node must reach all members to join.",
            (
                f"Allow UDP 3343 in both directions between {case.here} and {missing}, starting with the "
                f"firewall of {missing}. Then restart the cluster service on {case.here}."
            ),
            Basis.INFERRED,
            (*just_before(found[0], case.of(Kind.JOIN_TARGET))[:1], *found[:3]),
            covers=found,
            ask_nodes=nodes,
        )
    for failed in runs(case.of(Kind.JOIN_FAILED)):
        nodes = tuple(filter(None, map(case.name, failed)))
        missing = join_names(nodes) or "the other nodes"
        status = next((f" ({codes.describe(event.about['status'])})" for event in failed if event.about["status"]), "")
        yield Cause(
            "cannot-join",
            (
                f"{case.here} could not join because it cannot reach {missing}{status}. "
                "This log does not show whether the cluster is running there."
            ),
            (
                f"Test TCP and UDP port 3343 in both directions between {case.here} and {missing}: firewalls, "
                "switches, routes. The node joins automatically once it can connect. Do not force quorum on "
                "it: that could cause split brain."
            ),
            Basis.INFERRED,
            failed,
            ask="the other nodes' logs",
            ask_nodes=nodes,
        )


def formed_later(case: Case, attempt: LogEvent) -> bool:
    """Return True if the cluster is running soon after the failed attempt to form it."""
    evidence = case.of(Kind.QUORUM_REGAINED, Kind.ARBITRATED, Kind.ONLINE, Kind.GROUP_MOVED, Kind.JOINED, Kind.VIEW)
    return any(event.at > attempt.at for event in just_after(attempt, evidence, RECOVERY_WINDOW))


def votes_missing(case: Case) -> Iterator[Cause]:
    """Detect that the cluster could not form because it had too few votes."""
    for found in runs(case.of(Kind.NO_QUORUM)):
        lists = around(found, case.of(Kind.VOTES_MISSING))
        missing = lists[0].about["votes"] if lists else "others"
        if formed_later(case, found[-1]):
            yield Cause(
                "votes-missing",
                (
                    f"{case.here} tried to form the cluster before the votes of {missing} were available. The "
                    "cluster formed later."
                ),
                "No action is needed. After a planned shutdown, start all nodes within a few minutes.",
                Basis.STATED,
                (*found, *lists),
            )
        else:
            yield Cause(
                "votes-missing",
                f"{case.here} could not form the cluster: the votes of {missing} were missing.",
                f"Start {missing}, or find out why {case.here} cannot connect.",
                Basis.INFERRED,
                (*found, *lists),
                ask="the other nodes' logs",
            )


def lost_arbitration(case: Case) -> Iterator[Cause]:
    """Detect a healthy node that stopped because another node won the witness first."""
    for found in runs(case.of(Kind.ARBITRATION_LOST), CAUSE_WINDOW):
        yield Cause(
            "outrun",
            (
                f"Another node won the witness before {case.here} and continued without it. {case.here} stopped "
                "its cluster service to prevent split brain."
            ),
            f"Find out what the other node did in the ten seconds before {format_time(case, found[0].line)}.",
            Basis.INFERRED,
            (*found, *near(found[0], case.of(Kind.QUORUM_LOST))),
            lost=(case.here,),
            ask="the other nodes' logs",
        )


def cut_off(case: Case) -> Iterator[Cause]:
    """Detect a partition: this node lost contact with its peers, then lost quorum or was removed."""
    for found in case.of(Kind.QUORUM_LOST, Kind.REMOVED):
        before = _still_missed(case, found)
        if found.kind is Kind.REMOVED and not before:
            continue
        views = [event for event in before if event.kind is Kind.VIEW]
        silent = views or [event for event in before if event.kind is Kind.NODE_UNREACHABLE]
        named = {node: None for event in silent for node in case.missing(event) if ":" not in node}  # skip addresses
        graceful = [event for event in _still_stopped(case, found) if case.name(event) in named]
        if named and named.keys() == {case.name(event) for event in graceful}:
            yield _left_alone(case, found, graceful)
            continue
        if not before:
            yield _quorum_lost(case, found)
            continue
        gone = join_names(named) or "other nodes"
        yield Cause(
            "cut-off",
            f"{case.here} lost contact with {gone}. {_consequence(case, found)}",
            f"Check whether {gone} kept running at {format_time(case, found.line)}. If so, check the network of "
            f"{case.here}.",
            Basis.INFERRED,
            (*just_before(found, case.of(Kind.HEARTBEATS_MISSED)), *before, found),
            lost=(case.here,),
            ask="the other nodes' logs",
            ask_nodes=tuple(named),
        )


def _still_stopped(case: Case, found: LogEvent) -> list[LogEvent]:
    """Return the graceful stops just before an event, except those of nodes that have joined again."""
    stops = []
    for stop in just_before(found, case.of(Kind.GRACEFUL)):
        joined = {case.name(join) for join in between(case.of(Kind.JOINED), stop.at, found.at)}
        if case.name(stop) not in joined:
            stops.append(stop)
    return stops


def _quorum_lost(case: Case, found: LogEvent) -> Cause:
    return Cause(
        "cut-off",
        f"{case.here} lost quorum and stopped its cluster service. The log does not show which votes it lost, or why.",
        f"Check the other nodes, the witness and the network of {case.here} at {format_time(case, found.line)}.",
        Basis.SUSPECTED,
        (found,),
        lost=(case.here,),
        ask="the other nodes' logs",
    )


def _left_alone(case: Case, found: LogEvent, graceful: Sequence[LogEvent]) -> Cause:
    gone = join_names(map(case.name, graceful))
    return Cause(
        "left-alone",
        f"{gone} had been shut down gracefully. {_consequence(case, found)}",
        (
            "Before stopping a node, check that the remaining nodes have enough votes (`Get-ClusterNode`) and "
            f"that the witness is online. Start {gone} again."
        ),
        Basis.INFERRED,
        (*graceful, found),
        lost=(case.here,),
    )


def _consequence(case: Case, found: LogEvent) -> str:
    """Describe what happened to this node after it lost its peers."""
    if found.kind is Kind.REMOVED:
        return "The cluster continued without it."
    if "left" not in found.about:
        return "Too few votes remained, so it stopped its cluster service."
    seen = join_names(case.node(number) for number in found.numbers("left") if number != case.own)
    reachable = f"only {seen}" if seen else "no other node"
    return f"With {reachable} reachable, {case.here} lost quorum and stopped its cluster service."


def _still_missed(case: Case, event: LogEvent) -> tuple[LogEvent, ...]:
    """Return the node losses shortly before `event`, except for nodes that became reachable again."""
    recovered_at = {case.name(back): back.line.at for back in just_before(event, case.of(Kind.ROUTE_UP))}
    lost = just_before(event, case.of(Kind.ROUTE_DOWN, Kind.CONNECTION_LOST, Kind.NODE_UNREACHABLE, Kind.VIEW))
    return tuple(
        observation
        for observation in lost
        if any(
            recovered_at.get(node, observation.line.at) <= observation.line.at
            for node in {*case.missing(observation)} - {case.here}
        )
    )


STALL_ADVICE: Final = (
    "Check what paused everything on {here} just before that time: a snapshot, a memory dump, a pause of its "
    "virtual machine, or a driver."
)


def stalled(case: Case) -> Iterator[Cause]:
    """Detect a stall: this node was removed from the cluster without having noticed any loss of contact."""
    for found in case.of(Kind.REMOVED):
        if not just_before(found, case.of(*LOSSES)):
            yield Cause(
                "stood-still",
                f"{case.here} stalled: the other nodes removed it, but it logged no missed heartbeats.",
                STALL_ADVICE.format(here=case.here),
                Basis.INFERRED,
                (found,),
                lost=(case.here,),
            )


CRASH_ADVICE: Final = (
    "Check the System log of {here} for an unexpected shutdown (events 41, 6008) or a ClusSvc crash (7031)."
)


def stopped_unexpectedly(case: Case) -> Iterator[Cause]:
    """Detect a service start with no stop before it: a power loss, crash or forced kill."""
    for found in runs(case.of(Kind.CRASHED), CAUSE_WINDOW):
        checks = [event.about["bugcheck"] for event in found if event.about["bugcheck"]]
        how = f"it crashed with bugcheck {checks[0].split()[0]}" if checks else "a power loss, crash or reset"
        yield Cause(
            "node-died",
            f"{case.here} started after an unexpected shutdown: {how}.",
            f"Analyse the memory dump of {case.here}."
            if checks
            else f"Look for a memory dump on {case.here}, and check its power and hardware logs.",
            Basis.STATED,
            found,
            lost=(case.here,),
        )
    for event in unclean_starts(case):
        yield Cause(
            "node-died",
            (
                f"{case.here} stopped unexpectedly{_last_line_time(event)} and restarted at "
                f"{format_time(case, event.line)}: a power loss, crash or forced kill."
            ),
            CRASH_ADVICE.format(here=case.here),
            Basis.INFERRED,
            (event,),
            lost=(case.here,),
            since=event.line.after,
        )


def _last_line_time(start: LogEvent) -> str:
    """Return " after HH:MM:SS", the time of the last line before a restart, or "" if the restart was immediate."""
    after = start.line.after
    return f" after {after:%H:%M:%S}" if after is not None and start.line.at - after > SIMULTANEOUS else ""


def node_died(case: Case) -> Iterator[Cause]:
    """Detect a peer that left the membership without announcing a graceful shutdown."""
    return (_death(case, view, lost) for view, lost in departures(case))


def _death(case: Case, view: LogEvent, lost: tuple[str, ...]) -> Cause:
    names = join_names(lost)
    missed = just_before(view, case.of(Kind.HEARTBEATS_MISSED, Kind.CONNECTION_LOST, Kind.NODE_UNREACHABLE))
    before = [event for event in missed if {*case.missing(event)} & {*lost}] or near(view, missed, SIMULTANEOUS)
    won = just_after(view, case.of(Kind.ARBITRATED, Kind.QUORUM_REGAINED, Kind.OWNER_DIED))
    moved = just_after(view, case.of(Kind.GROUP_MOVED))
    then = (
        f" Then {case.here} won the witness and regained quorum." if any(e.kind is Kind.ARBITRATED for e in won) else ""
    )
    defended = [event for event in just_after(view, case.of(Kind.DISK_HELD)) if case.node(holder(event)) in lost]
    if defended:
        return Cause(
            "cut-off",
            (
                f"{case.here} lost contact with {names}, but {names} is still running and defends its "
                f"reservation on {defended[0].about['resource']}: the network between them failed."
            ),
            f"Check the network between {case.here} and {names}. The disk needs no action.",
            Basis.INFERRED,
            (*before, view, *defended),
            lost=lost,
            ask_nodes=lost,
        )
    return Cause(
        "node-died",
        f"{names} stopped responding: a power loss, crash, forced kill or network failure.{then}"
        if before or not view.about["node"]
        else f"{names} left the membership. This log does not show whether it stopped, crashed or was cut off.{then}",
        f"Find out what happened to {names}. A log that ends without 'Service Stopping' indicates an unplanned stop.",
        Basis.INFERRED,
        (*before, view, *won, *moved),
        lost=lost,
        groups=tuple(dict.fromkeys(event.about["group"] for event in moved)),
        ask_nodes=lost,
    )


def route_lost(case: Case) -> Iterator[Cause]:
    """Detect the loss of one heartbeat network while all nodes stayed in the cluster."""
    for found in runs(case.of(Kind.ROUTE_DOWN)):
        if around(found, case.of(*LOSSES, Kind.VIEW)):
            continue
        yield Cause(
            "route-lost",
            f"One heartbeat network between {case.here} and {join_names(map(case.name, found))} failed. The log shows "
            "no lost node.",
            "Repair that network before another one fails.",
            Basis.INFERRED,
            found,
            ask="the other nodes' logs: the faulty node is the one to which all of them lost a route",
        )
