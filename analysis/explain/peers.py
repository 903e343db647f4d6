"""Combines the causes that the nodes of one cluster found in their logs.

In a peer's log, a dead node and a partitioned node look the same: both stop responding. Only the lost node's own log
distinguishes them, so what a node logs about itself takes precedence over what its peers log about it.

Invariant: a peer's finding gives way only if every node that it reports as lost explains that loss in its own log. The
peer's evidence then moves to those nodes' findings. Afterwards, findings that describe one problem are merged.

Example: HV-1 and HV-2 log that HV-3 stopped responding. If HV-3 logs that it lost both of them, the one cause is that
HV-3 was cut off. If the log of HV-3 just ends at that time, the one cause is that HV-3 died.
"""

from collections import defaultdict, deque
from collections.abc import Collection, Iterator, Sequence
from datetime import datetime, timedelta
from itertools import chain
from typing import Final

from model.formats.wording import join_names
from model.values import replace

from . import node_rules as nodes
from .cause import Basis, Cause, Finding
from .causes import find, roots
from .logs.case import Case
from .logs.events import Kind, LogEvent
from .membership import LOSSES, rejoined
from .windows import CAUSE_WINDOW, CONSEQUENCE_WINDOW, DAY, HOUR, SIMULTANEOUS, around, between, by_time, near


def find_in_cluster(cases: Sequence[Case]) -> list[Finding]:
    """Return the root causes in the logs of one cluster. A cause that several logs show is returned once."""
    findings = sorted(chain.from_iterable(map(find, cases)), key=by_time)
    if len(cases) > 1:
        findings = roots(_compared(findings, cases))
    return [_merged(same, len(cases)) for same in _duplicates(findings)]


def with_missing_logs(cause: Cause, cases: Sequence[Case]) -> Cause:
    """Return `cause` with a request for only those logs that were not given, or that do not cover its time."""
    if not (cause.ask_nodes or (cause.ask and len(cases) > 1)):
        return cause
    given = {case.here.casefold(): case for case in cases}
    if not cause.ask_nodes:
        for case in cases:
            if any(name.casefold() not in given for name in case.names.values()):
                return cause
        return replace(cause, ask="")
    absent = []
    too_short = []
    for node in dict.fromkeys(cause.ask_nodes):
        if node.casefold() not in given:
            absent.append(node)
        elif not _covers(given[node.casefold()], cause.at):
            too_short.append(node)
    asks = []
    if absent:
        noun = "logs" if len(absent) > 1 else "log"
        asks.append(f"the {noun} of {join_names(absent)}")
    if too_short:
        asks.append(f"a cluster log of {join_names(too_short)} that covers this time")
    return replace(cause, ask=", and ".join(asks))


def _covers(case: Case, at: datetime) -> bool:
    """Return True for a cluster log that includes a time, or ends just before it."""
    log = case.log
    if log.is_export or log.first is None or log.last is None:
        return False
    return log.first <= at < log.last + CAUSE_WINDOW


def _compared(findings: Sequence[Finding], cases: Sequence[Case]) -> Iterator[Finding]:
    """Replace what the peers found about a lost node by what that node found itself."""
    peer_reports = [finding for finding in findings if not finding.is_own]
    reports_about = defaultdict[str, list[Finding]](list)
    for report in peer_reports:
        for node in set(report.cause.lost):
            reports_about[node].append(report)
    own = []
    explained_nodes = defaultdict[int, set[str]](set)  # by the id() of a peer's report
    for finding in findings:
        if finding.is_own:
            seen = _reports_of(finding, reports_about[finding.case.here])
            for report in seen:
                explained_nodes[id(report)].add(finding.case.here)
            own.append(_with_peer_evidence(finding, seen))
    own.sort(key=by_time)
    for finding in own:
        yield _left_alone(finding, own, cases)
    for report in peer_reports:
        lost = report.cause.lost
        if not lost or not explained_nodes[id(report)].issuperset(lost):
            yield _classify_silent_node(report, cases)


def _reports_of(own: Finding, reports: Sequence[Finding]) -> list[Finding]:
    """Return the peers' reports of the loss that a node found in its own log. It may have taken long to restart."""
    cause = own.cause
    has_crashed = any(event.kind is Kind.CRASHED for event in cause.evidence)
    delay = HOUR if has_crashed else CONSEQUENCE_WINDOW
    earliest = (cause.since or cause.until) - delay
    seen = []
    for report in between(reports, earliest, cause.until + CAUSE_WINDOW):
        if (report.cause.name == "quarantined") != (cause.name == "quarantined"):
            continue
        if rejoined(report.case, own.case.here, report.cause.until, cause.at):
            continue  # that was an earlier loss
        seen.append(report)
    return [report for report in seen if seen[-1].at - report.at < CAUSE_WINDOW]


def _with_peer_evidence(own: Finding, seen: Sequence[Finding]) -> Finding:
    """Add the peers' evidence to a cause found in a node's own log. The peers know when the node stopped responding."""
    events: list[LogEvent] = []
    covered: list[LogEvent] = []
    for report in seen:
        events += report.cause.evidence
        covered += report.cause.covers
    unique = {id(event): event for event in (*events, *own.cause.evidence)}.values()
    cause = replace(own.cause, evidence=tuple(unique))
    if _was_awake(own.case, cause):
        cause = _as_one_way_fault(own.case, cause)
    elif _was_late(own, events):
        cause = _as_stall(own.case, cause)
    elif cause.name == "cut-off" and seen:
        peers = join_names(report.case.here for report in seen)
        advice = f"{peers} also logged the loss and so did not crash. Check the network of {own.case.here}."
        cause = replace(cause, advice=advice, ask="", ask_nodes=())
    return Finding(own.case, cause).covering(covered)


def _same_loss(own: Cause, seen: Cause) -> bool:
    """Return True if both causes describe the same node loss, allowing several minutes for the node to restart."""
    return seen.at - CAUSE_WINDOW < own.until and (own.since or own.until) < seen.at + CONSEQUENCE_WINDOW


WAKE_DELAY: Final = timedelta(seconds=1)
"""After a stalled node resumes, it learns of its removal within this time."""


def _was_awake(case: Case, cause: Cause) -> bool:
    """Return True if a node that appears to have stalled logged an event during the supposed stall."""
    lost = [event.line.at for event in cause.evidence if event.kind is Kind.VIEW]
    back = cause.evidence[-1].line.at
    return cause.name == "stood-still" and bool(lost) and _logged_between(case, min(lost), back - WAKE_DELAY)


def _logged_between(case: Case, start: datetime, end: datetime) -> bool:
    return any(start < event.at < end for event in between(case.events, start, end))


LATE: Final = timedelta(seconds=10)
"""Both sides of a partition notice it within seconds. A node that takes longer than this must have been stalled."""


def _was_late(own: Finding, seen: Sequence[LogEvent]) -> bool:
    """Return True if a node noticed the lost contact long after its peers did, and logged no event in between."""
    given_up = [event.line.at for event in seen if event.kind is Kind.VIEW]
    noticed = [event.line.at for event in own.cause.evidence if event.kind in LOSSES]
    if own.cause.name != "cut-off" or not given_up or not noticed:
        return False
    begin = min(given_up)
    end = min(noticed)
    return end - begin > LATE and not _logged_between(own.case, begin, end)


def _as_stall(case: Case, cause: Cause) -> Cause:
    text = f"{case.here} stalled: it noticed the loss of its peers long after they had removed it."
    advice = nodes.STALL_ADVICE.format(here=case.here)
    return replace(cause, name="stood-still", text=text, advice=advice, ask="", ask_nodes=())


def _as_one_way_fault(case: Case, cause: Cause) -> Cause:
    text = f"The other nodes received no heartbeats from {case.here} and removed it, although it still received theirs."
    advice = (
        f"Check the outbound traffic of {case.here}: a one-way cable or switch fault, or a firewall rule for UDP 3343."
    )
    return replace(cause, name="cut-off", text=text, advice=advice)


GONE: Final = frozenset({"node-died", "stopped-on-purpose", "stood-still"})


def _left_alone(finding: Finding, own: Sequence[Finding], cases: Sequence[Case]) -> Finding:
    """If a node lost quorum because its peers went down, report those peers as the cause instead of a partition."""
    cause = finding.cause
    here = finding.case.here
    if cause.name != "cut-off":
        return finding
    missed = set()
    gone = set()
    for case in cases:
        if case.here != here and _misses(finding.case, cause, case.here):
            missed.add(case.here)
        if _ends_before(case, cause.at) and not _missed(case, here, cause):
            gone.add(case.here)
    stops = []
    for peer in near(cause, own, DAY):
        if peer.case.here in missed and peer.cause.name in GONE and _same_loss(peer.cause, cause):
            gone.add(peer.case.here)
            stops.append(peer.cause)
    if not missed or not missed <= gone:
        return finding
    names = join_names(sorted(missed))
    text = f"{names} went down. {here} had no majority on its own and stopped its cluster service."
    known = stops[0].advice if stops else f"Find out why {names} went down."
    has_witness = any(case.of(Kind.SHARE_FAILED, Kind.WITNESS_HELD, Kind.ARBITRATED, Kind.DISK_HELD) for case in cases)
    witness = "a reachable witness" if has_witness else "a witness"
    advice = f"{known} With {witness}, {here} could have kept running."
    cause = replace(cause, name="node-died", text=text, advice=advice, lost=tuple(sorted(missed)), ask="", ask_nodes=())
    return replace(finding, cause=cause)


def _ends_before(case: Case, at: datetime) -> bool:
    """Return True if a log ends just before a time. A log that ends long before may have been collected earlier."""
    return case.log.last is not None and at - CAUSE_WINDOW < case.log.last <= at


MISSING: Final = (Kind.NODE_UNREACHABLE, Kind.CONNECTION_LOST, Kind.VIEW)


def _missed(case: Case, node: str, cause: Cause) -> bool:
    """Return True if a log shows the loss of `node` around the time of `cause`."""
    return any(node in case.missing(event) for event in around(cause.evidence, case.of(*MISSING)))


def _misses(case: Case, cause: Cause, node: str) -> bool:
    return any(node in case.missing(event) for event in cause.evidence if event.kind in MISSING)


def _classify_silent_node(finding: Finding, cases: Sequence[Case]) -> Finding:
    """Classify a lost node whose own log shows no cause.

    The node counts as dead if its log ends before the peer's log reports the loss, and as partitioned if its log shows
    that it also lost contact with the peer.
    """
    cause = finding.cause
    logs = [case for case in cases if case.here in cause.lost]
    if cause.name != "node-died" or len(logs) < len(cause.lost):
        return finding
    at = max(event.line.at for event in cause.evidence if event.kind is Kind.VIEW)
    names = join_names(cause.lost)
    if all(_ends_before(case, at) for case in logs):
        text = f"{names} stopped responding and logging: a power loss, crash or forced kill."
        advice = nodes.CRASH_ADVICE.format(here=names)
        return replace(finding, cause=replace(cause, text=text, advice=advice, ask_nodes=()))
    if any(_missed(case, finding.case.here, cause) for case in logs):
        text = f"{finding.case.here} and {names} lost contact but kept running: the network failed."
        advice = "Check the switches and cables between the two sides."
        return replace(
            finding,
            cause=replace(cause, name="cut-off", text=text, advice=advice, basis=Basis.INFERRED, ask_nodes=()),
        )
    if all(_covers(case, at) for case in logs):
        text = f"{names} left the membership. No line in the log of {names} that was understood says why."
        advice = f"{nodes.CRASH_ADVICE.format(here=names)} If there is none, check the network."
        return replace(finding, cause=replace(cause, text=text, advice=advice))
    return finding


def _duplicates(findings: Sequence[Finding]) -> Iterator[list[Finding]]:
    """Group the findings that describe one problem. It can appear in several logs, or in two sections of one."""
    alike = defaultdict[object, list[Finding]](list)
    for finding in sorted(findings, key=lambda finding: finding.cause.started_at):
        cause = finding.cause
        if cause.name in ("cut-off", "node-died", *CLUSTER_WIDE):  # each log may name a different subject
            alike[cause.name].append(finding)
        else:
            alike[cause.name, _subject(cause)].append(finding)
    for found in alike.values():
        groups = deque[list[Finding]]()
        for finding in found:
            # Close the groups that ended too long ago, so that weeks of logs do not take quadratic time.
            while groups and groups[0][0].cause.until + _reach(finding.cause) < finding.cause.started_at:
                yield groups.popleft()
            for group in groups:
                if _is_same(group[0], finding):
                    group.append(finding)
                    break
            else:
                groups.append([finding])
        yield from groups


QUARANTINE_DURATION: Final = timedelta(hours=2)


def _reach(cause: Cause) -> timedelta:
    """Return how long after a problem `cause` can still be a report of it."""
    is_refusal = cause.name == "quarantined" and all(event.kind is Kind.QUARANTINED for event in cause.evidence)
    return QUARANTINE_DURATION if is_refusal else CAUSE_WINDOW


def _is_same(first: Finding, later: Finding) -> bool:
    """Return True if two findings of one kind concern the same nodes, the same objects or the same partition."""
    one = first.cause
    other = later.cause
    if other.started_at - one.until > _reach(other):
        return False
    if first.case is later.case:
        return bool(one.lost) and one.lost == other.lost
    if one.name == "node-died" and one.since and other.since:
        return abs(one.since - other.since) < SIMULTANEOUS
    if one.name == "cut-off":
        return abs(_stopped_at(one) - _stopped_at(other)) <= CAUSE_WINDOW
    return one.name != "node-died" or one.lost == other.lost


def _stopped_at(cause: Cause) -> datetime:
    return next((event.at for event in cause.evidence if event.kind in (Kind.QUORUM_LOST, Kind.REMOVED)), cause.until)


def _merged(same: Sequence[Finding], logs: int) -> Finding:
    """Return one finding for the reports of one problem."""
    if len(same) == 1:
        return same[0]
    first, *others = sorted(same, key=by_time)
    lost = set(first.cause.lost)
    reporters = {first.case.here}
    reports: list[LogEvent] = []
    for other in others:
        lost.update(other.cause.lost)
        reporters.add(other.case.here)
        reports += other.cause.evidence
        reports += other.cause.covers
    sides = tuple(sorted(lost))
    if len(sides) == len(first.cause.lost):
        cause = _reported_by_several(first.cause, len(reporters), logs)
    elif first.cause.name == "node-died":
        cause = _died_together(first.cause, [other.cause for other in others], sides)
    else:
        cause = _cut_apart(first.cause, sides)
    return Finding(first.case, cause).covering(reports)


def _subject(cause: Cause) -> Collection[str]:
    """Return the nodes, groups or other objects that a cause concerns."""
    return cause.lost or cause.groups or cause.subjects


def _died_together(first: Cause, others: Sequence[Cause], lost: tuple[str, ...]) -> Cause:
    """Merge the causes of nodes whose logs end at the same moment into one shared failure."""
    evidence = tuple(first.evidence)
    for other in others:
        evidence += other.evidence
    text = f"{join_names(lost)} stopped unexpectedly at the same time: a power loss or another shared failure."
    advice = f"Check the power supply of the room or rack, and anything else that {join_names(lost)} share."
    return replace(first, text=text, advice=advice, lost=lost, evidence=evidence)


def _cut_apart(cause: Cause, lost: tuple[str, ...]) -> Cause:
    text = f"{join_names(lost)} lost contact with the other nodes at the same time and stopped: the network failed."
    advice = f"Check the switches and cables between {join_names(lost)} and the other nodes."
    return replace(cause, text=text, advice=advice, lost=lost, ask="", ask_nodes=())


CLUSTER_WIDE: Final = {
    "storage-lost": (
        "Every node whose log was read lost the storage at the same time, so the fault is not in one node's path.",
        "Check the storage itself and its switch.",
    ),
    "witness-lost": (
        "No node whose log was read could use the witness.",
        "Restore the witness before stopping any node. Losing only the witness causes no outage.",
    ),
    "route-lost": (
        "Every node whose log was read lost one of its networks at the same time.",
        "Repair that network before another one fails.",
    ),
}
"""The text and advice to use when all nodes report the same cause."""


def _reported_by_several(cause: Cause, reporters: int, logs: int) -> Cause:
    if cause.name == "start-failed" and reporters > 1:
        text = f"{cause.text.removesuffix('.')}; it also failed to start on {reporters - 1} of the other nodes."
        return replace(cause, text=text, advice="Check its prerequisites on all nodes: services, accounts, disks.")
    if cause.name not in CLUSTER_WIDE or reporters < logs:
        return cause
    text, advice = CLUSTER_WIDE[cause.name]
    return replace(cause, text=text, advice=advice, ask="")
