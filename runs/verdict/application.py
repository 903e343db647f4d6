"""Checks the application in the guests: its data, its service, its leadership and its floating addresses."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from model.formats.counts import count
from model.formats.wording import format_seconds, listed
from model.status.health import summarize

from .application_timeline import ApplicationTimeline, RemainingFinding
from .check import FAILED, INCONCLUSIVE, NOT_CHECKED, PASSED, CheckResult, worst_of
from .gaps import Gap, merge_gaps
from .records import ApplicationWrite, FloatingAddressObserved
from .timeline import FaultPeriod, RunTimeline, address_phrase

KEEPS_WRITES: Final = "application: no acknowledged write is lost"
AGREES: Final = "application: its members agree"
SERVES: Final = "application: it serves again"
FAILS_OVER: Final = "application: its leadership moves"
SPARES_MEMBERS: Final = "application: it serves without each member"
ONE_HOLDER: Final = "application: one guest answers for a floating address"
ANNOUNCED: Final = "application: a floating address is announced when it moves"
MAX_LEADERS_NAMED: Final = 6
RAISE_HOLD: Final = "raise --hold above the application's failover time"


def check_application(timeline: RunTimeline, application: ApplicationTimeline) -> Iterator[CheckResult]:
    """Yield the checks that rest on the user's client."""
    yield _check_writes(timeline, application)
    if len(application.began.endpoints) > 1:
        yield _check_agreement(application)
    yield _check_service(timeline, application)
    if len(application.began.members) > 1:
        # An election after a power cut or a restart of the leader is no failover, so only lasting faults count.
        faults = [fault for fault in timeline.faults.values() if fault.began.absent and not fault.no_effect]
        has_one_leader = all(len(application.leaders_at(fault.began.at_s)) == 1 for fault in faults)
        source = application.began.leader_from if has_one_leader else ""
        yield _check_leadership(application, faults, source)
        if source:  # otherwise the last check has taken each member for the leader
            yield _check_each_member(application, faults)


def _when(timeline: RunTimeline, write: ApplicationWrite, read_s: float) -> str:
    """Say when a write was acknowledged, relative to the faults before the read that missed it."""
    faults = [fault for fault in timeline.faults.values() if fault.began.at_s < read_s]
    during = [fault for fault in faults if fault.began.at_s <= write.at_s <= fault.repaired_s]
    if during:
        return f"during {during[-1].began.text}"
    # The value has outlived the faults before the last read that had it.
    reads = [] if timeline.application is None else [seen.read.at_s for seen in timeline.application.findings]
    kept_s = max([write.at_s, *(at_s for at_s in reads if at_s < read_s)])
    if suspects := [fault for fault in faults if fault.began.at_s > kept_s]:
        return f"before {suspects[0].began.text}"
    return f"after {faults[-1].began.text}" if faults else "without any fault"


def describe_losses(timeline: RunTimeline, application: ApplicationTimeline) -> list[str]:
    """Return a line for each group of lost writes: how many, which endpoint acknowledged them, and when."""
    groups: dict[tuple[str, str], list[ApplicationWrite]] = {}
    seen: set[int] = set()
    for read_s, lost in application.losses:
        for value in sorted(set(lost) - seen):
            write = application.writes[value]
            groups.setdefault((write.endpoint, _when(timeline, write, read_s)), []).append(write)
        seen.update(lost)
    lines = []
    for (endpoint, when), writes in groups.items():
        first = timeline.time_of_day(writes[0].at_s)
        last = timeline.time_of_day(writes[-1].at_s)
        period = f"from {first} to {last} UTC, such as {writes[0].value}"
        lines.append(f"{len(writes):,} acknowledged by {endpoint} {when} ({period})")
    return lines


def _check_writes(timeline: RunTimeline, application: ApplicationTimeline) -> CheckResult:
    writes = count(len(application.acknowledged), "acknowledged write")
    if lost := application.lost:
        read_s, first_lost = application.losses[0]
        moments = Counter(_when(timeline, application.writes[value], read_s) for value in first_lost)
        period = Gap(min(application.writes[value].at_s for value in lost), read_s)
        text = f"{len(lost):,} of {writes} are lost; they were acknowledged {listed(list(moments))}"
        if not any(finding.lost for finding in application.findings):
            text += "; " + _describe_missing(next(found for found in application.remaining_findings if found.lost))
        return CheckResult(KEEPS_WRITES, FAILED, text, period=period)
    for finding in application.findings:
        if finding.invented:
            return CheckResult(KEEPS_WRITES, FAILED, f"{finding.invented[0]} is stored but was never written")
    last = application.findings[-1] if application.findings else None
    if last is None or not last.is_complete or last.read.since_s < timeline.last_change_s:
        remedy = "see `hvc status` and the guests' consoles"
        return CheckResult(KEEPS_WRITES, INCONCLUSIVE, "its data was not read after the last fault", remedy)
    if lacking := next((finding.lacking for finding in application.findings if finding.lacking), None):
        text = f"the members disagree, so the writes that {listed(list(lacking))} did not show may be lost"
        return CheckResult(KEEPS_WRITES, INCONCLUSIVE, text, "find out why they disagree, and run again")
    if doubtful := next((finding for finding in application.remaining_findings if finding.missing), None):
        text = f"{_describe_missing(doubtful)}, so the lasting loss of a member may lose writes"
        return CheckResult(KEEPS_WRITES, INCONCLUSIVE, text, "acknowledge a write only once it is replicated")
    if unread := next((found.read for found in application.remaining_findings if _is_unread(application, found)), None):
        errors = summarize(list(unread.errors.values()), limit=1)
        text = f"it took writes without {listed(unread.absent)}, but could not be read then ({errors})"
        return CheckResult(KEEPS_WRITES, INCONCLUSIVE, text, "check that the remaining members have all values")
    return CheckResult(KEEPS_WRITES, PASSED, f"read back {writes} from {listed(list(last.read.values))}")


def _is_unread(application: ApplicationTimeline, finding: RemainingFinding) -> bool:
    """Return True if the remaining members kept taking writes, but showed no values.

    Members that have stopped altogether, as the loser of a split should, need not answer a read.
    """
    read = finding.read
    second_half = Gap((read.before_s + read.at_s) / 2, read.at_s)
    return not read.values and application.is_served_within(second_half, read.absent)


def _describe_missing(finding: RemainingFinding) -> str:
    server = f"the leader {finding.leader}" if finding.leader else listed(list(finding.read.values))
    values = count(len(finding.missing), "acknowledged value")
    return f"in the absence of {listed(finding.read.absent)}, {server} served without {values}"


def _check_agreement(application: ApplicationTimeline) -> CheckResult:
    for finding in application.findings:
        if finding.lacking:
            period = Gap(finding.read.since_s, finding.read.at_s)
            lacks = [f"{endpoint} lacks {count(number, 'value')}" for endpoint, number in finding.lacking.items()]
            text = f"{period.seconds:.0f} s after the last write, {listed(lacks)} that another member has"
            return CheckResult(AGREES, FAILED, text, period=period)
    compared = sum(len(finding.read.values) > 1 for finding in application.findings)
    if not compared:
        return CheckResult(AGREES, NOT_CHECKED, "no two members have answered the same read")
    return CheckResult(AGREES, PASSED, f"they had the same values in {count(compared, 'read')}")


def _check_service(timeline: RunTimeline, application: ApplicationTimeline) -> CheckResult:
    reason = application.last_error or "no reply"
    has_recovered = application.is_served_since(timeline.last_change_s)
    if has_recovered and (gap := application.open_gap) is not None:
        text = (
            f"it served after the last fault, but then acknowledged no write in the {format_seconds(gap.seconds)} "
            f"from {timeline.time_of_day(gap.begin_s)} UTC ({reason})"
        )
        if application.has_given_up:
            return CheckResult(SERVES, FAILED, text, period=gap)
        return CheckResult(SERVES, INCONCLUSIVE, text, "the writes stopped too early to tell; run again", period=gap)
    if application.has_given_up or not has_recovered:
        text = f"it acknowledged no write in time after the last fault ({reason})"
        return CheckResult(SERVES, FAILED, text, period=Gap(timeline.last_change_s, timeline.end_s))
    for finding in application.findings:
        if not finding.is_complete:
            period = Gap(finding.read.since_s, finding.read.at_s)
            errors = [f"{endpoint}: {error}" for endpoint, error in finding.read.errors.items()]
            text = f"it could not be read for {period.seconds:.0f} s ({summarize(errors, limit=3)})"
            return CheckResult(SERVES, FAILED, text, period=period)
    gaps = _outages(timeline, application)
    if not gaps:
        return CheckResult(SERVES, PASSED, "it was never down")
    total = format_seconds(round(sum(gap.seconds for gap in gaps)))
    longest = format_seconds(round(max(gap.seconds for gap in gaps)))
    return CheckResult(SERVES, PASSED, f"it was down for {total} in all, and for {longest} at most")


def _outages(timeline: RunTimeline, application: ApplicationTimeline) -> list[Gap]:
    """Return the gaps in the writes, with those of its floating addresses that began while the writes were stopped."""
    by_address = timeline.address_gaps()
    unmeasured = [gap for name in application.began.endpoints for gap in by_address.get(address_phrase(name), ())]
    return merge_gaps([*application.gaps, *unmeasured]) if unmeasured else application.gaps


def _check_each_member(application: ApplicationTimeline, faults: Sequence[FaultPeriod]) -> CheckResult:
    """Pass if no member is a single point of failure, as a fixed synchronous standby would be."""
    for fault in faults:
        if not _hits_leader(application, fault) and not application.is_served_within(_second_half(fault)):
            text = f"no write was acknowledged in the second half of {fault.began.text}, which spared the leader"
            remedy = f"let it serve without {listed(fault.began.absent)}, or raise --hold above the time for that"
            return CheckResult(SPARES_MEMBERS, INCONCLUSIVE, text, remedy)
    served = [fault for fault in faults if application.is_served_within(_second_half(fault), fault.began.absent)]
    spared = _absent_in(served)
    if untried := [member for member in application.began.members if member not in spared]:
        text = f"it was not seen to serve without {listed(untried)}"
        return CheckResult(SPARES_MEMBERS, NOT_CHECKED, text, "pause each member, as a whole covering set does")
    return CheckResult(SPARES_MEMBERS, PASSED, listed(application.began.members))


def _check_leadership(application: ApplicationTimeline, faults: Sequence[FaultPeriod], source: str) -> CheckResult:
    """Pass if another member has taken over during lasting `faults`. `source` says how the leader is known, if so."""
    if source:
        faults = [fault for fault in faults if _hits_leader(application, fault)]
    for fault in faults:
        if not application.is_served_within(_second_half(fault)):
            text = f"no write was acknowledged in the second half of {fault.began.text}, so no failover was shown"
            return CheckResult(FAILS_OVER, INCONCLUSIVE, text, RAISE_HOLD)
    # A separated member may rightly keep serving, as the winner in a cluster of two. That is no failover either.
    replaced = [fault for fault in faults if application.is_served_within(_second_half(fault), fault.began.absent)]
    if not source:
        return _check_without_known_leader(application, _absent_in(faults), _absent_in(replaced))
    if faults and not any(application.has_new_leader(fault.period) for fault in replaced):
        text = "no other member took over from a leader that was paused or separated, so no failover was shown"
        return CheckResult(FAILS_OVER, INCONCLUSIVE, text, RAISE_HOLD)
    leaders = application.successive_leaders
    if faults:
        named = ", ".join(leaders[:MAX_LEADERS_NAMED]) + (", ..." if len(leaders) > MAX_LEADERS_NAMED else "")
        text = f"it had {count(len(leaders), 'leader')} in turn, according to {source}: {named}"
        if together := next((seen.leaders for seen in application.leaders if len(seen.leaders) > 1), None):
            text += f"; for a time, {listed(together)} led at once"
        return CheckResult(FAILS_OVER, PASSED, text)
    text = f"no lasting fault has aimed at the leader ({listed(list(dict.fromkeys(leaders)) or ['none'])})"
    return CheckResult(FAILS_OVER, NOT_CHECKED, text, "pause the leader, or split it from the others")


def _check_without_known_leader(application: ApplicationTimeline, attacked: set[str], spared: set[str]) -> CheckResult:
    """Pass if the application has served without each member in turn, since one of them must have been the leader."""
    if needed := sorted(attacked - spared):
        text = f"the other members acknowledged no write without {listed(needed)}, so no failover was shown"
        return CheckResult(FAILS_OVER, INCONCLUSIVE, text, RAISE_HOLD)
    if untried := [member for member in application.began.members if member not in attacked]:
        text = f"the leader is unknown, and no lasting fault has aimed at {listed(untried)}"
        return CheckResult(FAILS_OVER, NOT_CHECKED, text, "add `is_leader` to the client, or run a whole covering set")
    return CheckResult(FAILS_OVER, PASSED, "the leader is unknown, but it served without each member in turn")


def _hits_leader(application: ApplicationTimeline, fault: FaultPeriod) -> bool:
    return application.leaders_at(fault.began.at_s).issubset(fault.began.absent)


def _second_half(fault: FaultPeriod) -> Gap:
    """Return the time in which a failover should have its effect. At a fault's start, it is not yet in force."""
    return Gap((fault.began.at_s + fault.repaired_s) / 2, fault.repaired_s)


def _absent_in(faults: Sequence[FaultPeriod]) -> set[str]:
    return set[str]().union(*(fault.began.absent for fault in faults))


def check_floating_addresses(timeline: RunTimeline) -> CheckResult:
    """Pass if no floating address was contested, and each has a holder at the end."""
    for seen in timeline.floating:
        if len(seen.vms) > 1:
            period = Gap(seen.at_s, seen.at_s + 1)
            faults = listed([fault.began.text for fault in timeline.faults_during(period)] or ["no known fault"])
            at = timeline.time_of_day(seen.at_s)
            text = f"{listed(seen.vms)} kept answering for {seen.name} at {at} UTC ({faults})"
            return CheckResult(ONE_HOLDER, FAILED, text, period=period)
    if problems := [_without_holder(timeline, seen) for seen in unheld_addresses(timeline)]:
        return worst_of(problems)
    latest = _latest_observations(timeline)
    if unheld := [seen.name for seen in latest if not seen.vms]:
        return CheckResult(ONE_HOLDER, NOT_CHECKED, f"no guest answers for {listed(unheld)}", "see `hvc status`")
    return CheckResult(ONE_HOLDER, PASSED, listed([seen.name for seen in latest]))


def _without_holder(timeline: RunTimeline, seen: FloatingAddressObserved) -> CheckResult:
    """Fail if a VM that had the address should be serving. Whether the other guests should have it is unknown."""
    text = f"no guest has answered for {seen.name} since {timeline.time_of_day(seen.at_s)} UTC"
    remedy = "see the guests' consoles, or raise --max-recovery"
    if _holders(timeline, seen.name).isdisjoint(stats.vm for stats in timeline.expected_clients()):
        return CheckResult(ONE_HOLDER, INCONCLUSIVE, text, f"start a VM that takes the address, {remedy}")
    return CheckResult(ONE_HOLDER, FAILED, text, remedy, period=Gap(seen.at_s, timeline.end_s))


def _latest_observations(timeline: RunTimeline) -> list[FloatingAddressObserved]:
    return list({seen.name: seen for seen in timeline.floating}.values())


def _holders(timeline: RunTimeline, address: str) -> set[str]:
    """Return the VMs that have answered for a floating address at any time."""
    return set[str]().union(*(seen.vms for seen in timeline.floating if seen.name == address))


def unheld_addresses(timeline: RunTimeline) -> list[FloatingAddressObserved]:
    """Return the loss of each floating address that no guest has now.

    A scenario without criteria has none, since its steps may take an address away on purpose.
    """
    if timeline.began.criteria is None:
        return []
    return [seen for seen in _latest_observations(timeline) if not seen.vms]


def check_announcements(timeline: RunTimeline) -> CheckResult:
    """Pass if each guest that took over a floating address has announced that."""
    for seen in timeline.floating:
        if seen.is_unannounced:
            period = Gap(seen.at_s, seen.at_s + 1)
            text = (
                f"{listed(seen.vms)} had {seen.name} at {timeline.time_of_day(seen.at_s)} UTC without a gratuitous "
                "ARP packet; the lab's switch follows it, but real clients keep sending to the earlier holder"
            )
            remedy = "make the guest announce the address; in keepalived, set `vrrp_higher_prio_send_advert`"
            return CheckResult(ANNOUNCED, FAILED, text, remedy, period=period)
    if not any(len(_holders(timeline, seen.name)) > 1 for seen in _latest_observations(timeline)):
        return CheckResult(ANNOUNCED, NOT_CHECKED, "none has moved to another guest")
    return CheckResult(ANNOUNCED, PASSED, "no guest took one over in silence")
