"""Checks what the clients got: failovers in time, no outage without a cause, and service at the end.

A missed time limit is inconclusive if this machine's load can explain it.
"""

import math
from collections.abc import Iterator
from itertools import chain
from typing import Final

from model.formats.counts import count
from model.formats.wording import format_seconds, listed
from model.operations import FillVolume, OfflineVolume
from model.scenario.criteria import WATCH_DOWNTIME_S, Criteria
from model.scenario.faults import DegradeLinks, FaultImpact
from model.status.health import summarize
from model.status.redundancy import nowhere_to_fail_over
from model.values import replace

from .application import unheld_addresses
from .application_timeline import APPLICATION
from .check import FAILED, IDLE_MACHINE, INCONCLUSIVE, NOT_CHECKED, PASSED, CheckResult, worst_of
from .failovers import FailoverEnding, OwedFailover
from .gaps import NOTICE_S, Gap
from .programs import describe_collision
from .records import HOSTS, ClientKind
from .timeline import NO_FAULT, OWN_NETWORK, RunTimeline, address_phrase

FAILS_OVER: Final = "hosts: VMs fail over in time"
ACCOUNTED: Final = "hosts: every outage has a cause"
DOWNTIME: Final = "downtime is within the limit"
SERVED: Final = "hosts: every VM is served again"
RECOVERS: Final = "hosts: the lab recovers after each repair"
ADDRESS_LAG_S: Final = 3 + NOTICE_S
"""How late a run can learn that a floating address has no holder. The switch asks three times, once a second."""
LATE_EFFECT_S: Final = 120.0
"""For this long after the lab has recovered, guests may still react to a fault, as with an election or a failback."""
MORE_REQUESTS: Final = "lower `requests_every_s` in a scenario, or --interval-ms for `hvc chaos`"
_KILL_ONE_HOST: Final = "kill a host that has VMs, in a cluster that keeps quorum and storage without it"


def _too_busy(problem: CheckResult) -> CheckResult:
    text = f"{problem.text}, but this machine was too busy then"
    return replace(problem, outcome=INCONCLUSIVE, text=text, remedy=IDLE_MACHINE)


def _unobserved(timeline: RunTimeline, problem: CheckResult, gap: Gap) -> CheckResult:
    """Return the result for a gap that is too long only with the time in which the clients did not run."""
    text = (
        f"{problem.client} may have been down for {format_seconds(gap.seconds)} from "
        f"{timeline.time_of_day(gap.begin_s)} UTC, but its client stalled for "
        f"{format_seconds(gap.covered_s(timeline.stalls))} of that"
    )
    return replace(problem, outcome=INCONCLUSIVE, text=text, remedy=f"do not pause the run; {IDLE_MACHINE}")


def _too_few_requests(problem: CheckResult, interval_s: float) -> CheckResult:
    """Return the result for a gap that is too long only with the time between its client's requests."""
    text = f"{problem.text}, but with a request every {format_seconds(interval_s)}, the outage may have been within it"
    return replace(problem, outcome=INCONCLUSIVE, text=text, remedy=MORE_REQUESTS)


def _state_is_too_coarse(result: CheckResult, client: str, lag_s: float) -> CheckResult:
    """Return the result for a limit that a group or an address without requests may or may not have met."""
    text = f"{result.text}, but only the state of {client} is known, which can be {lag_s:g} s late"
    return replace(result, outcome=INCONCLUSIVE, text=text, remedy="raise the limit, or measure it with --workload")


def _may_have_served(result: CheckResult) -> CheckResult:
    """Return the result for a gap that is too long only with the starts of a program that soon failed."""
    text = f"{result.text}, but its program may have served between a start and its failure"
    return replace(result, outcome=INCONCLUSIVE, text=text, remedy="make it start at the first attempt")


def _left_down(timeline: RunTimeline, problem: CheckResult, gap: Gap, obstacle: str) -> CheckResult:
    """Return the result for a gap that outlasts its faults, because the cluster no longer starts the group."""
    text = f"{_describe(timeline, problem.client, gap)}, and the cluster has left it down: {obstacle}"
    remedy = "see `hvc why`; after too many failures, a group needs `hvc online`, or the step `online`"
    return replace(problem, text=text, remedy=remedy)


def unless_cut_off(timeline: RunTimeline, check: CheckResult) -> CheckResult:
    """Return a check of this module, or an inconclusive one if the run's own clients had lost a network.

    Their requests then say nothing about the lab. That can fake an outage, and hide a real one.
    """
    faults = list(timeline.faults.values())
    if check.outcome is FAILED and check.period is not None:
        faults = timeline.faults_during(check.period)
    lost = [fault.began.text for fault in faults if fault.began.kind == OWN_NETWORK]
    if not lost or check.outcome is NOT_CHECKED:
        return check
    text = f"the run's own clients were cut off ({listed(list(dict.fromkeys(lost)))})"
    return replace(check, outcome=INCONCLUSIVE, text=text, remedy="leave that container connected, and run again")


def unless_collided(timeline: RunTimeline, check: CheckResult) -> CheckResult:
    """Return a check, or an inconclusive one if a role may have failed only because its hosts share a machine."""
    if check.outcome is not FAILED or check.period is None:
        return check
    for collision in timeline.collisions:
        if check.client in ("", collision.client) and collision.at_s <= check.period.end_s + NOTICE_S:
            cause = describe_collision(collision.client, [collision.host])
            remedy = "run the lab in containers (`hvc up --compose`), where each host has its own"
            return replace(check, outcome=INCONCLUSIVE, text=f"{check.text}, but {cause}", remedy=remedy)
    return check


def _describe(timeline: RunTimeline, client: str, gap: Gap) -> str:
    return f"{client} was down for {format_seconds(gap.seconds)} from {timeline.time_of_day(gap.begin_s)} UTC"


def check_failovers(timeline: RunTimeline, criteria: Criteria) -> CheckResult:
    """Pass if a failover was seen, and none that was owed was late or impossible."""
    # A host that is shut down migrates its VMs, which can happen between two observations.
    owed = [failover for failover in timeline.failovers() if not _was_seamless(timeline, failover, criteria)]
    problems = [problem for failover in owed if (problem := _failover_problem(timeline, failover))]
    # An assessment takes the place of these flaws, and knows which of them the lab file accepts.
    if (
        criteria.require_failover
        and timeline.design is None
        and not any(problem.outcome is FAILED for problem in problems)
    ):
        problems += [CheckResult(FAILS_OVER, FAILED, flaw, "see `hvc assess`") for flaw in _design_flaws(timeline)]
    if problems:
        return worst_of(problems)
    # One that is overdue without a problem has waited for its volume, and so shows nothing.
    held_up = [failover.client for failover in owed if timeline.is_overdue(failover)]
    owed = [failover for failover in owed if not timeline.is_overdue(failover)]
    shown = [failover for failover in owed if failover.ending is FailoverEnding.SERVED and not failover.displaced]
    if shown:
        moved = list(dict.fromkeys(failover.client for failover in shown))
        allowed = format_seconds(round(max(failover.allowed_s for failover in shown)))
        text = f"{count(len(shown), 'failover')} of {listed(moved)}, within the {allowed} allowed"
        if others := [client for client in timeline.clients if client not in moved]:
            text += f"; none was timed for {listed(others)}"
        return CheckResult(FAILS_OVER, PASSED, text + waiver_remark(timeline))
    outcome = INCONCLUSIVE if criteria.require_failover else NOT_CHECKED
    if unfinished := [failover for failover in owed if failover.ending is not FailoverEnding.WAIVED]:
        first = unfinished[0]
        remedy = f"keep the host down until the VM has moved, which may take {first.allowed_s:.0f} s"
        if waiver_remark(timeline):
            remedy = _KILL_ONE_HOST
        elif not _stayed_down(timeline, first):
            remedy = "its client was served there in the end, so kill that host to see a failover"
        text = f"{first.client} was not seen to leave {first.host}{waiver_remark(timeline)}"
        return CheckResult(FAILS_OVER, outcome, text, remedy)
    if held_up:
        text = f"the volume of {held_up[0]} was full or offline, so the time of its failover shows nothing"
        return CheckResult(FAILS_OVER, outcome, text, "kill its host while the volume works")
    text = "no VM was seen to lose its host while a failover was possible" + waiver_remark(timeline)
    if seamless := [failover for failover in timeline.failovers() if _was_seamless(timeline, failover, criteria)]:
        text = f"{seamless[0].client} left {seamless[0].host} by a migration or between two requests, so none was timed"
    remedy = _KILL_ONE_HOST
    if criteria.client:
        remedy = "add --kind kill, or run without --client"
    return CheckResult(FAILS_OVER, outcome, text, remedy)


def unjudged_problems(timeline: RunTimeline) -> Iterator[CheckResult]:
    """Yield what the checks of failovers and outages would fail, for a scenario that leaves that to its steps."""
    for check in (check_failovers(timeline, Criteria()), check_outages(timeline, Criteria())):
        if check.outcome in (FAILED, INCONCLUSIVE):
            text = f"the scenario's own expectations or times replace this check, which found that {check.text}"
            yield CheckResult(check.name, NOT_CHECKED, text, "add a `[verdict]` table to judge that too")


def waiver_remark(timeline: RunTimeline) -> str:
    """Return the end of a sentence that says when no failover was owed, or ""."""
    reasons = dict.fromkeys(chain.from_iterable(cluster.waivers for cluster in timeline.clusters.values()))
    if not reasons:
        return ""
    periods = chain.from_iterable(cluster.blocked for cluster in timeline.clusters.values())
    longest_s = max(min(period.end_s, timeline.end_s) - period.begin_s for period in periods)
    return f"; no failover was owed while {' or '.join(reasons)}, for up to {format_seconds(longest_s)}"


def _was_seamless(timeline: RunTimeline, failover: OwedFailover, criteria: Criteria) -> bool:
    if failover.ending is not FailoverEnding.SERVED:
        return False
    if timeline.has_migrated(failover) and not timeline.is_overdue(failover):
        return True
    around = Gap(failover.begin_s - NOTICE_S, failover.end_s)
    return criteria.watch and not around.covered_s(timeline.clients[failover.client].all_gaps)


def _design_flaws(timeline: RunTimeline) -> list[str]:
    """Return why the lab, as it was at the start, would not have survived the loss of some host."""
    flaws = list(timeline.began.flaws)
    for cluster in timeline.clusters.values():
        for client, condition in cluster.conditions.items():
            if condition.wanted and (reason := cluster.first_conditions[client].stranded):
                flaws.append(nowhere_to_fail_over([client], reason))
    return flaws


def _stayed_down(timeline: RunTimeline, failover: OwedFailover) -> bool:
    """Return True if the client was unserved when the failover was last owed."""
    end_s = min(failover.end_s, timeline.end_s)
    return any(gap.begin_s < end_s <= gap.end_s + NOTICE_S for gap in timeline.clients[failover.client].all_gaps)


def _failover_problem(timeline: RunTimeline, failover: OwedFailover) -> CheckResult | None:
    stats = timeline.clients[failover.client]
    down_s = failover.down_s(stats)
    period = Gap(failover.begin_s, min(failover.end_s, timeline.end_s))
    problem = CheckResult(FAILS_OVER, FAILED, "", client=failover.client, period=period)
    has_suffered = failover.ending is FailoverEnding.LEFT_OFFLINE or (down_s > 0 and _stayed_down(timeline, failover))
    # The assessment says whether a role may wait for its guest node to restart, and knows if that is accepted.
    may_wait = timeline.design is not None and failover.client not in timeline.clusters[HOSTS].first_conditions
    if has_suffered and not may_wait and (reason := failover.impossible(timeline.end_s)):
        what = "run" if failover.displaced else "fail over"
        return replace(problem, text=f"{failover.client} cannot {what} while {failover.loss}: {reason}")
    if not timeline.is_overdue(failover):
        return None
    has_moved_in_time = failover.moved_s - failover.begin_s <= failover.allowed_s
    if has_moved_in_time and _has_full_volume(timeline, failover.client, failover.moved_s):
        return None
    if down_s - period.covered_s(_offline_volume_periods(timeline, failover)) <= failover.allowed_s:
        return None
    text = f"{failover.client} did not fail over within {failover.allowed_s:.0f} s ({failover.loss})"
    if failover.last_obstacle and not has_moved_in_time:
        text += f": {failover.last_obstacle}"
    elif failover.new_host and not has_moved_in_time:
        text += f": it moved to {failover.new_host} only after {failover.moved_s - failover.begin_s:.0f} s"
    elif failover.new_host:
        text += f": it moved to {failover.new_host}, but did not serve its client in time"
    problem = replace(problem, text=text)
    if down_s - period.covered_s(timeline.stalls) <= failover.allowed_s:
        return _too_busy(problem)
    return problem


def _offline_volume_periods(timeline: RunTimeline, failover: OwedFailover) -> list[Gap]:
    """Return when an operator kept a volume offline that the group needs. No host could run it then."""
    luns = timeline.clusters[HOSTS].used_luns.get(failover.client, ())
    faults = (fault for fault in timeline.faults.values() if fault.began.kind == OfflineVolume.NAME)
    return [Gap(fault.began.at_s, fault.repaired_s) for fault in faults if fault.began.lun in luns]


def _has_full_volume(timeline: RunTimeline, client: str, at_s: float) -> bool:
    """Return True if an operator kept a client's volume full at this time. Its VM then serves on no host."""
    fills = (fault for fault in timeline.faults.values() if fault.began.kind == FillVolume.NAME)
    own = (fault for fault in fills if timeline.can_affect(fault.began, client))
    return any(fault.began.at_s <= at_s < fault.repaired_s for fault in own)


def check_outages(timeline: RunTimeline, criteria: Criteria) -> CheckResult:
    """Pass if faults account for all of each gap, apart from `criteria.max_unexplained_s`."""
    limit_s = criteria.max_unexplained_s
    problems = []
    longest_s = 0.0
    application = timeline.application
    members = () if application is None else application.began.members
    only_unready: list[str] = []
    for client, stats in timeline.clients.items():
        cluster = timeline.cluster_of(client)
        if cluster is None:
            continue
        # A member is not down while it acknowledges writes, although their load may make its probe fail.
        served = application.served_periods(client) if application is not None and client in members else []
        for gap, parts in stats.joined_gaps_with_parts(timeline.fault_times_s()):
            is_open = parts[-1] == stats.open_gap
            # The user's writes load these guests. The lab file says how long their probes may take.
            if client in members and gap in stats.slow_replies:
                continue
            accounted: list[Gap] = []
            for part in parts:
                accounted += _accounted_periods(timeline, client, part)
            # A gap begins at the last success, which is up to one interval before the outage.
            unready_s = gap.seconds - gap.covered_s(accounted) - stats.interval_s
            unexplained_s = gap.seconds - gap.covered_s(accounted + served) - stats.interval_s
            if unexplained_s <= limit_s < unready_s and client not in only_unready:
                only_unready.append(client)
            longest_s = max(longest_s, unexplained_s)
            if unexplained_s <= limit_s:
                continue
            text = f"{_describe(timeline, client, gap)}, and no fault accounts for {format_seconds(unexplained_s)}"
            problem = CheckResult(ACCOUNTED, FAILED, text, _unexplained_remedy(criteria), client, gap)
            if is_open and (obstacle := cluster.conditions[client].obstacle):
                problem = _left_down(timeline, problem, gap, obstacle)
            # A node that gets no CPU time is declared down, which costs up to one failover.
            onset = Gap(gap.begin_s - NOTICE_S, gap.begin_s + NOTICE_S)
            is_like_a_failover = not is_open and unexplained_s <= cluster.longest_allowed_s[client]
            may_have_starved = is_like_a_failover and onset.covered_s(timeline.stalls) > 0
            may_have_starved |= is_like_a_failover and client in members and onset.covered_s(timeline.busy) > 0
            has_stalled = unexplained_s - gap.covered_s(timeline.stalls) <= limit_s
            if has_stalled:
                problem = _unobserved(timeline, problem, gap)
            elif may_have_starved:
                problem = _too_busy(problem)
            problems.append(problem)
    in_guests = list(_check_outages_in_guests(timeline, criteria))
    problems += [result for result in in_guests if result.outcome is not PASSED]
    if problems:
        return worst_of(problems)
    if not timeline.clients:
        return CheckResult(ACCOUNTED, NOT_CHECKED, "no VM or role has a client")
    # The report's table has the whole gaps.
    without_cause = [(client, gap) for client, gap in timeline.gaps() if not timeline.causes(client, gap)]
    longest_s = max([longest_s, *(gap.seconds for client, gap in without_cause if client in timeline.clients)])
    found = f"the longest gap of unknown cause was {format_seconds(longest_s)}" if longest_s else "no gap lacks a fault"
    text = f"{found}; the limit for those is {limit_s:g} s"
    if in_guests:
        tolerated = summarize([result.text for result in in_guests], limit=1)
        text = f"the longest gap of a VM with an unknown cause was {format_seconds(longest_s)}; {tolerated}"
    if only_unready:
        text += f"; the readiness probe of {listed(only_unready)} failed for longer, but writes there succeeded"
    return CheckResult(ACCOUNTED, PASSED, text)


def _unexplained_remedy(criteria: Criteria) -> str:
    if not criteria.watch:
        return ""
    return (
        "a watch does not record every operation, nor what a guest does to itself; "
        f"if you caused it, allow more than {criteria.max_unexplained_s:g} s with `hvc chaos --watch --max-downtime`"
    )


def _check_outages_in_guests(timeline: RunTimeline, criteria: Criteria) -> Iterator[CheckResult]:
    """Yield a result for each gap of the application or a floating address that began outside a fault, longest first.

    How long the guests may take to get over a fault is unknown, so a gap that begins during one needs no other cause.
    """
    # A client that waits a second after an error cannot measure the shorter limit of a chaos run.
    limit_s = criteria.max_unexplained_s if criteria.watch else WATCH_DOWNTIME_S
    disturbances = _disturbances(timeline)
    if not criteria.watch:  # it often follows the guests' first boot, and then sets up the application
        disturbances.append(Gap(timeline.begin_s, timeline.begin_s))
    for client, gap in sorted(timeline.gaps(), key=lambda item: -item[1].seconds):
        if client in timeline.clients:
            continue
        ahead = [period for period in disturbances if period.end_s >= gap.begin_s]
        unexplained = Gap(gap.begin_s, min([gap.end_s, *(period.begin_s - NOTICE_S for period in ahead)]))
        if unexplained.seconds <= 0:
            continue
        described = _describe(timeline, client, gap)
        without_cause = f"{described}, and no fault accounts for {format_seconds(unexplained.seconds)}"
        recovered_s = max((period.end_s for period in disturbances if period not in ahead), default=-math.inf)
        lag_s = 0.0 if client == APPLICATION else ADDRESS_LAG_S
        is_busy = Gap(gap.begin_s - NOTICE_S, gap.begin_s + NOTICE_S).covered_s(timeline.busy) > 0
        result = CheckResult(ACCOUNTED, PASSED, "", client=client, period=gap)
        if unexplained.seconds - lag_s <= limit_s:
            yield replace(result, text=f"{without_cause}, which is within the limit of {limit_s + lag_s:g} s")
        elif gap.begin_s - recovered_s <= LATE_EFFECT_S:
            event = "the start of the run" if recovered_s == timeline.begin_s else "the recovery from a fault"
            delay = format_seconds(gap.begin_s - recovered_s)
            yield replace(result, text=f"{described}, which counts as a late effect, {delay} after {event}")
        elif is_busy and client == APPLICATION and not _has_failed_write(timeline, gap):
            yield replace(result, text=f"{described}, but only for a slow write while this machine was busy")
        else:
            problem = replace(result, outcome=FAILED, text=without_cause, remedy=_unexplained_remedy(criteria))
            if unexplained.seconds - lag_s - unexplained.covered_s(timeline.stalls) <= limit_s:
                problem = _unobserved(timeline, problem, gap)
            elif is_busy:  # a guest that gets no CPU time can lose its lead
                problem = _too_busy(problem)
            yield problem


def _disturbances(timeline: RunTimeline) -> list[Gap]:
    """Return the periods in which a fault could reach the guests, each until the lab had recovered."""
    hosts = timeline.clusters[HOSTS]
    periods = hosts.blocked + [failover.period for failover in hosts.failovers]
    for fault in (*timeline.faults.values(), *timeline.failbacks):
        is_harmful = fault.began.impact is not FaultImpact.NONE and not fault.refused
        if is_harmful and timeline.can_affect(fault.began, APPLICATION):
            periods.append(fault.period)
    return periods


def _has_failed_write(timeline: RunTimeline, gap: Gap) -> bool:
    """Return True if a write has failed in a gap, at the endpoint that took the last one. Others may refuse all."""
    assert timeline.application is not None, "the gap is the application's"
    writes = timeline.application.writes.values()
    serving = {write.endpoint for write in writes if not write.error and write.at_s == gap.begin_s}
    failed = {write.endpoint for write in writes if write.error and gap.begin_s < write.at_s <= gap.end_s}
    return not failed.isdisjoint(serving) if serving else bool(failed)


def _accounted_periods(timeline: RunTimeline, client: str, gap: Gap) -> list[Gap]:
    """Return the periods in which faults can explain this gap of a client."""
    cluster = timeline.cluster_of(client)
    assert cluster is not None, "the group was observed"
    saving_s = max((condition.saving_s for condition in cluster.conditions_during(client, gap)), default=0.0)
    allowed_s = cluster.longest_allowed_s[client] + saving_s
    blocked = [Gap(block.begin_s, block.end_s + allowed_s + cluster.group_wait_s) for block in cluster.blocked]
    failovers = [failover for failover in cluster.failovers if failover.client == client]
    periods = [period for period in blocked if _is_late_effect(timeline, period.begin_s)]
    # A host that is shutting down may wait minutes for a migration before it saves the VM.
    stops_s = timeline.stopped_with_host_s.get(client, ())
    periods += [Gap(at_s - saving_s / 2 - NOTICE_S, at_s + allowed_s) for at_s in stops_s]
    for fault in timeline.faults_during(Gap(gap.begin_s, gap.end_s + NOTICE_S)):
        began = fault.began
        is_harmless = began.impact is FaultImpact.NONE and began.survivable  # with another fault, it may not be
        if is_harmless or fault.refused or not timeline.can_cause(began, client, gap):
            continue
        periods += [Gap(at_s - NOTICE_S, at_s + allowed_s) for at_s in timeline.preemptions_s(began, client, gap)]
        reach = Gap(began.at_s - NOTICE_S, min(fault.recovered_s, fault.repaired_s + allowed_s))
        is_prompt = began.onset_s is None or gap.begin_s <= began.at_s + began.onset_s
        if began.impact is FaultImpact.LASTING:
            periods.append(reach)
            if began.kind.startswith(DegradeLinks.NAME) and gap.begin_s < fault.repaired_s < math.inf:
                # The wait before a lost message is resent doubles, so it can be as long as the loss was.
                lost_s = fault.repaired_s - max(gap.begin_s, began.at_s)
                periods.append(Gap(fault.repaired_s, fault.repaired_s + lost_s))
        elif began.impact is FaultImpact.FAILOVER:
            periods.append(Gap(fault.repaired_s, reach.end_s))
            if is_prompt:
                periods.append(Gap(reach.begin_s, min(reach.end_s, began.at_s + allowed_s)))
        # `check_failovers` judges how long a failover takes.
        owed = [failover.period for failover in failovers if is_prompt or failover.new_host]
        consequences = [period for period in blocked + owed if reach.begin_s <= period.begin_s <= reach.end_s]
        periods += [Gap(period.begin_s, min(period.end_s, fault.recovered_s)) for period in consequences]
    return periods


def _is_late_effect(timeline: RunTimeline, at_s: float) -> bool:
    """Return True if quorum may have been lost at this time to a short fault, from which the lab seemed to recover.

    A lease that such a fault has kept from being renewed expires only after the repair.
    """
    for fault in timeline.faults.values():
        began = fault.began
        if began.impact is FaultImpact.NONE or began.client or began.onset_s is None:
            continue
        if fault.recovered_s <= at_s <= began.at_s + began.onset_s:
            return True
    return False


def check_downtime(timeline: RunTimeline, limit_s: float) -> CheckResult:
    """Pass if every gap has ended, and none was longer than the limit."""
    clients = [stats for stats in timeline.clients.values() if stats.kind is not ClientKind.GUEST_NODE]
    if not clients:
        return CheckResult(DOWNTIME, INCONCLUSIVE, "no VM or role has a client", "start a VM before the run")
    lags_s = dict.fromkeys(timeline.address_gaps(), ADDRESS_LAG_S)
    lags_s |= {stats.vm: NOTICE_S for stats in clients if stats.kind is ClientKind.STATE}
    results = []
    for client, gap in sorted(timeline.downtimes(), key=lambda item: -item[1].seconds):
        cause = listed([fault.began.text for fault in timeline.causes(client, gap)] or [NO_FAULT])
        text = f"{_describe(timeline, client, gap)} ({cause}); the limit is {limit_s:g} s"
        result = CheckResult(DOWNTIME, PASSED, text, client=client, period=gap)
        observed_s = gap.seconds - gap.covered_s(timeline.stalls)
        interval_s = timeline.clients[client].interval_s if client in timeline.clients else 0.0
        lag_s = lags_s.get(client, 0.0)
        doubtful_s = _doubtful_s(timeline, client, gap)
        # The outage may have begun an interval after the last success, and ended an interval before the next.
        if observed_s - doubtful_s - 2 * interval_s - lag_s > limit_s:
            return replace(result, outcome=FAILED)
        if doubtful_s and observed_s > limit_s:
            result = _may_have_served(result)
        elif lag_s and observed_s + lag_s > limit_s:
            result = _state_is_too_coarse(result, client, lag_s)
        elif observed_s > limit_s:
            result = _too_few_requests(result, interval_s)
        elif gap.seconds > limit_s:
            result = _unobserved(timeline, result, gap)
        results.append(result)
    still_down = [stats.vm for stats in timeline.expected_clients() if stats.error] + timeline.left_offline()
    if timeline.application is not None and timeline.application.open_gap is not None:
        still_down.append(APPLICATION)
    still_down += [address_phrase(seen.name) for seen in unheld_addresses(timeline)]
    if still_down:
        text = f"the gap of {listed(still_down)} had not ended"
        return CheckResult(DOWNTIME, INCONCLUSIVE, text, "raise --max-recovery")
    interval_s = max(stats.interval_s for stats in clients)
    if interval_s > limit_s:
        text = f"requests every {format_seconds(interval_s)} can miss a gap of {limit_s:g} s"
        return CheckResult(DOWNTIME, INCONCLUSIVE, text, MORE_REQUESTS)
    # A request that is sent an interval into a freeze waits only for the rest of it.
    unseen_s = max((stats.interval_s + stats.stall_s for stats in clients if stats.stall_s < math.inf), default=0.0)
    if unseen_s > limit_s:
        shortest = format_seconds(unseen_s)
        text = f"a VM that stalls for less than {shortest} may show no gap, and the limit is {limit_s:g} s"
        return CheckResult(DOWNTIME, INCONCLUSIVE, text, "raise the limit, or the lab's time scale with it")
    results.append(CheckResult(DOWNTIME, PASSED, f"no client saw a gap; the limit is {limit_s:g} s"))
    result = next((result for result in results if result.outcome is not PASSED), results[0])
    for client, lag_s in lags_s.items():
        if limit_s < lag_s and result.outcome is PASSED:
            return _state_is_too_coarse(result, client, lag_s)
    return result


def _doubtful_s(timeline: RunTimeline, client: str, gap: Gap) -> float:
    """Return how much shorter a downtime was if the role's programs have served whenever they were Online."""
    if client not in timeline.program_outages:
        return 0.0
    parts = timeline.downtimes_of(client, only_certain=True)
    return gap.seconds - max(gap.covered_s([part]) for part in parts)


def check_served(timeline: RunTimeline) -> CheckResult:
    """Pass if a request has reached the guest of each VM after the last fault."""
    expected = timeline.expected_clients()
    has_criteria = timeline.began.criteria is not None
    reached_by_client = () if timeline.application is None else timeline.application.began.members
    problems = []
    for stats in timeline.clients.values():
        was_never_read = stats.kind is ClientKind.READER and not stats.successes
        if stats not in expected and not was_never_read:
            continue
        if not stats.is_served_since(timeline.last_change_s):
            text = f"{stats.vm} is not served at the end: {stats.error or 'no reply'}"
            problems.append(CheckResult(SERVED, FAILED, text, client=stats.vm, period=stats.open_gap))
        elif has_criteria and (cluster := timeline.cluster_of(stats.vm)) is not None and not cluster.quorum:
            text = f"{stats.vm} still replies, but its cluster has no quorum and will stop it"
            problems.append(CheckResult(SERVED, FAILED, text, client=stats.vm))
        elif stats.kind is ClientKind.HOST_ONLY and stats.vm not in reached_by_client:
            text = f"{stats.vm} is running, but no request has reached its guest"
            problems.append(CheckResult(SERVED, INCONCLUSIVE, text, "give the VM a `readiness` probe in the lab file"))
    problems += [_not_restarted(timeline, client) for client in timeline.left_offline()]
    if problems:
        return worst_of(problems)
    reached = [stats.vm for stats in expected if stats.kind.sends_requests]
    if reached:
        return CheckResult(SERVED, PASSED, listed(reached))
    criteria = timeline.began.criteria
    has_other_evidence = criteria is None or bool(criteria.verify)
    outcome = NOT_CHECKED if has_other_evidence else INCONCLUSIVE
    remedy = "" if has_other_evidence else "start a VM, or add a verify command"
    return CheckResult(SERVED, outcome, "no running VM or role takes requests", remedy)


def _not_restarted(timeline: RunTimeline, client: str) -> CheckResult:
    """Return the result for a group that a failure has stopped, and that does not start by itself."""
    cluster = timeline.cluster_of(client)
    assert cluster is not None, "the group was observed"
    reason = cluster.conditions[client].stranded or "it did not start by itself"
    text = f"{client} stays offline after a failure: {reason}"
    if timeline.began.criteria is None:  # a scenario may be about just that
        return CheckResult(SERVED, NOT_CHECKED, text, "add a `[verdict]` table to require that it serves")
    remedy = "let it start automatically, or bring it online before the run ends"
    return CheckResult(SERVED, FAILED, text, remedy, client, timeline.clients[client].open_gap)


def check_recovery(timeline: RunTimeline) -> CheckResult:
    """Pass if every wait for a healthy lab has succeeded, and no recovery has exceeded `max_recovery_s`."""
    for recovery in timeline.recoveries:
        if recovery.problems:
            period = Gap(recovery.since_s, recovery.at_s)
            faults = [fault for fault in timeline.root_faults() if period.covered_s([fault.period])]
            names = listed(list(dict.fromkeys(fault.began.text for fault in faults)) or ["everything"])
            text = f"{period.seconds:.0f} s after the repair of {names}: {summarize(recovery.problems)}"
            problem = CheckResult(RECOVERS, FAILED, text, period=period)
            return _too_busy(problem) if period.covered_s(timeline.stalls) > period.seconds / 2 else problem
    criteria = timeline.began.criteria
    limit_s = None if criteria is None else criteria.max_recovery_s
    if limit_s is not None and (problems := list(_slow_recoveries(timeline, limit_s))):
        return worst_of(problems)
    if not timeline.recoveries and all(fault.repaired_s == math.inf for fault in timeline.faults.values()):
        return CheckResult(RECOVERS, NOT_CHECKED, "nothing was repaired")
    if not timeline.recoveries:
        return CheckResult(RECOVERS, PASSED, f"no outage lasted for {limit_s:g} s after a repair")
    longest_s = max(recovery.at_s - recovery.since_s for recovery in timeline.recoveries)
    return CheckResult(RECOVERS, PASSED, f"healthy within {format_seconds(longest_s)}")


def _slow_recoveries(timeline: RunTimeline, limit_s: float) -> Iterator[CheckResult]:
    """Yield a result for each wait for health, and each outage after its last repair, that exceeds a limit."""
    found = [("", Gap(recovery.since_s, recovery.at_s)) for recovery in timeline.recoveries]
    for client, gap in timeline.gaps():
        if client in timeline.clients:
            found += [(client, period) for period in timeline.periods_after_repairs(client, gap)]
    interval_s = max((stats.interval_s for stats in timeline.clients.values()), default=0.0)
    for client, period in found:
        if period.seconds <= limit_s:
            continue
        what = f"{client} was still down" if client else "the lab was healthy only"
        text = f"{what} {format_seconds(period.seconds)} after a repair; the limit is {limit_s:g} s"
        problem = CheckResult(RECOVERS, FAILED, text, client=client, period=period)
        if period.seconds - interval_s <= limit_s:
            problem = _too_few_requests(problem, interval_s)
        elif period.seconds - period.covered_s(timeline.stalls) <= limit_s:
            problem = _too_busy(problem)
        yield problem
