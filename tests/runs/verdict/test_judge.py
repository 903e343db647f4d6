"""The verdict on imagined histories."""

import contextlib
import tracemalloc
from pathlib import Path

import pytest

from model.cluster.vocabulary import NodeId
from model.history.recorded import RecordedFact
from model.scenario.criteria import Criteria
from model.scenario.faults import FaultImpact
from model.values import replace
from orchestrator.chaos.html_report import render
from runs.verdict import records as rec
from runs.verdict.availability import ACCOUNTED, DOWNTIME, FAILS_OVER, SERVED
from runs.verdict.check import INCONCLUSIVE, NOT_CHECKED, PASSED
from runs.verdict.conduct import REPLAYED, TESTED
from runs.verdict.design import MAINTENANCE
from runs.verdict.history import HistoryFile, read_history
from runs.verdict.judge import judge
from runs.verdict.programs import PROGRAMS_LAST
from runs.verdict.timeline import GUEST_NODE, NO_FAULT, OWN_NETWORK, RunTimeline
from runs.verdict.writers import ONE_WRITER
from runs.verdict.writes import NO_LOSS, compare_writes
from tests.runs.verdict.histories import ALLOWED_S, DEAD, ImaginedRun, stored, write_with

ATTACK = Criteria(require_failover=True)
WATCH = Criteria(watch=True)


def after_a_failover(criteria: Criteria | None = ATTACK) -> ImaginedRun:
    run = ImaginedRun(criteria)
    run.fail_over()
    return run


def test_sound_run_passes_also_from_its_file_but_no_part_of_it_does(tmp_path: Path) -> None:
    records = after_a_failover().end()
    with contextlib.closing(HistoryFile(tmp_path / "run.jsonl")) as history:
        for record in records:
            assert judge(history).outcome is not PASSED
            history.add(record)
        assert {check.outcome for check in judge(history).checks} == {PASSED}
    assert list(read_history(tmp_path / "run.jsonl")) == records


@pytest.mark.parametrize(("stalled_s", "outcome"), [(1, "failed"), (8, "inconclusive")])
def test_late_failover_fails_unless_a_stall_explains_it(stalled_s: float, outcome: str) -> None:
    run = ImaginedRun(ATTACK)
    run.records.append(rec.MachineBusy(110, stalled=True, at_s=110 + stalled_s))
    run.fail_over(ALLOWED_S + 5)
    assert run.problems() == {FAILS_OVER: outcome}


@pytest.mark.parametrize(
    ("criteria", "stranded", "obstacle", "expected"),
    [
        (WATCH, "", "", {}),
        (ATTACK, "", "", {FAILS_OVER: "inconclusive"}),
        (WATCH, "no other possible owner", "", {FAILS_OVER: "failed"}),
        (WATCH, "", "no node has 8 GB free", {FAILS_OVER: "failed"}),
    ],
)
def test_early_return_of_the_host_hides_no_impossible_failover(
    criteria: Criteria, stranded: str, obstacle: str, expected: dict[str, str]
) -> None:
    run = ImaginedRun(criteria)
    run.condition = replace(run.condition, stranded=stranded)
    run.observe()
    run.serve()
    run.inject()
    run.condition = replace(run.condition, obstacle=obstacle)
    run.observe(DEAD)
    run.down(5)
    run.repair()
    assert run.problems() == expected


@pytest.mark.parametrize(("survivable", "expected"), [(False, {}), (True, {FAILS_OVER: "failed"})])
def test_no_failover_is_owed_without_quorum_unless_quorum_had_to_remain(
    survivable: bool, expected: dict[str, str]
) -> None:
    run = ImaginedRun(Criteria())
    run.serve()
    run.inject(survivable=survivable)
    run.observe(DEAD, quorum=False)
    run.down(3 * ALLOWED_S)
    run.repair()
    assert run.problems() == expected


def test_new_login_to_the_array_after_a_needless_loss_of_quorum_gives_a_failover_no_more_time() -> None:
    run = ImaginedRun(Criteria())
    run.serve()
    run.inject(survivable=True)
    run.observe(DEAD, quorum=False)
    run.down(0.75 * ALLOWED_S)
    run.observe(DEAD, quorum=False, blocked="no node reaches the array")
    run.observe(DEAD)
    run.down(0.75 * ALLOWED_S)
    run.repair()
    assert run.problems() == {FAILS_OVER: "failed"}


def test_unserved_vm_on_a_working_host_is_owed_no_failover() -> None:
    run = ImaginedRun(ATTACK)
    run.inject()
    run.observe({"HV3": "is dead"})
    run.down(5)
    assert RunTimeline(run.records).failovers() == []


@pytest.mark.parametrize(("was_down_before", "failed"), [(True, ACCOUNTED), (False, FAILS_OVER)])
def test_lost_host_is_not_blamed_for_a_vm_that_could_not_start_before(was_down_before: bool, failed: str) -> None:
    run = ImaginedRun(WATCH)
    run.serve()
    run.condition = replace(run.condition, obstacle="it cannot boot")
    if was_down_before:
        run.observe()
        run.down(10)
    run.inject()
    run.observe({"HV3": "is dead"})
    run.down(5)
    run.repair()
    assert run.problems() == {failed: "failed"}


def test_failover_between_two_requests_is_not_timed_and_says_so() -> None:
    run = ImaginedRun(WATCH)
    run.fail_over(0)
    (check,) = (check for check in judge(run.end()).checks if check.name == FAILS_OVER)
    assert check.outcome is NOT_CHECKED
    assert "D1 left HV1" in check.text


def test_vm_that_the_cluster_leaves_offline_has_not_failed_over() -> None:
    run = ImaginedRun(WATCH)
    run.condition = replace(run.condition, stranded="its priority is No Auto Start")
    run.observe()
    run.serve()
    run.inject()
    run.condition = replace(run.condition, host="HV2", wanted=False)
    run.observe(DEAD)
    assert run.problems()[FAILS_OVER] == "failed"


def test_design_that_cannot_lose_another_host_fails_despite_a_failover() -> None:
    run = ImaginedRun(ATTACK, flaws=("losing HV2 ends quorum",))
    run.fail_over()
    assert run.problems() == {FAILS_OVER: "failed"}


@pytest.mark.parametrize(
    ("impact", "client", "down_s", "fails"),
    [
        (FaultImpact.NONE, "", 4, True),
        (FaultImpact.FAILOVER, "D2", 4, True),
        (FaultImpact.FAILOVER, "", 4, False),
        (FaultImpact.FAILOVER, "", 2 * ALLOWED_S, True),
        (FaultImpact.LASTING, "", 2 * ALLOWED_S, False),
    ],
)
def test_fault_accounts_only_for_the_outage_that_it_can_cause(
    impact: FaultImpact, client: str, down_s: float, fails: bool
) -> None:
    run = after_a_failover()
    run.inject(impact, client=client)
    run.down(down_s)
    run.repair()
    assert run.problems() == ({ACCOUNTED: "failed"} if fails else {})


@pytest.mark.parametrize(
    ("group", "move_type", "down_s", "fails"),
    [
        ("D1", "quick", 6, False),
        ("D3", "quick", 6, True),
        ("D1", "live", 6, True),
        ("D1", "quick", 2 * ALLOWED_S, True),
    ],
)
def test_failback_accounts_only_for_a_timely_stop_of_its_own_vm(
    group: str, move_type: str, down_s: float, fails: bool
) -> None:
    run = after_a_failover()
    run.serve(2 * ALLOWED_S)
    wall_us = round((run.now_s - run.records[0].at_s) * 1e6)
    about = {"group": group, "type": move_type, "code": "failback", "fencing_token": "2"}
    run.add(
        rec.FactLogged(rec.HOSTS, "HV1", RecordedFact(NodeId(1), 1, wall_us, 0, "GROUP_MOVING", "", "", about=about))
    )
    run.down(down_s)
    run.serve()
    assert run.problems() == ({ACCOUNTED: "failed"} if fails else {})


def test_failback_of_a_guest_node_does_not_account_for_the_gap_of_a_built_in_vm() -> None:
    run = after_a_failover()
    groups = {"D1": run.condition, "Node1": run.condition}
    run.add(rec.ClusterObserved(rec.HOSTS, True, {}, "", 0.0, groups))
    run.add(rec.ClientStarted("Node1", rec.ClientKind.GUEST_NODE, 0.5, 0.5))
    run.serve(2 * ALLOWED_S)
    wall_us = round((run.now_s - run.records[0].at_s) * 1e6)
    about = {"group": "Node1", "type": "quick", "code": "failback", "fencing_token": "2"}
    fact = RecordedFact(NodeId(1), 1, wall_us, 0, "GROUP_MOVING", "", "", about=about)
    run.add(rec.FactLogged(rec.HOSTS, "HV1", fact))
    run.down(6)
    run.serve()
    assert run.problems()[ACCOUNTED] == "failed"


@pytest.mark.parametrize(
    ("preempted", "has_fault", "down_s", "fails"),
    [("D1", True, 6, False), ("D3", True, 6, True), ("D1", False, 6, True), ("D1", True, 2 * ALLOWED_S, True)],
)
def test_crash_of_a_vm_accounts_for_the_move_of_one_that_it_preempts(
    preempted: str, has_fault: bool, down_s: float, fails: bool
) -> None:
    run = after_a_failover()
    if has_fault:
        run.inject(client="D2")
    run.serve(2 * ALLOWED_S)  # D2 first restarts on its own host
    wall_us = round((run.now_s - run.records[0].at_s) * 1e6)
    fact = RecordedFact(NodeId(1), 1, wall_us, 0, "GROUP_PREEMPTED", "", "", about={"group": preempted})
    run.add(rec.FactLogged(rec.HOSTS, "HV1", fact))
    run.down(down_s)
    run.serve()
    if has_fault:
        run.repair()
    assert run.problems() == ({ACCOUNTED: "failed"} if fails else {})


@pytest.mark.parametrize(("served_s", "fails"), [(0.5, True), (2, False)])
def test_short_gaps_without_a_cause_are_one_outage_if_service_does_not_last(served_s: float, fails: bool) -> None:
    run = after_a_failover()
    for _ in range(10):
        run.down(1)
        run.serve(served_s)
    assert run.problems() == ({ACCOUNTED: "failed"} if fails else {})


@pytest.mark.parametrize(
    ("limit_s", "down_s", "failed"), [(None, 4, []), (None, 7, [ACCOUNTED]), (9, 7, []), (3, 1, [DOWNTIME])]
)
def test_watched_gap_of_unknown_cause_has_a_default_limit(
    limit_s: float | None, down_s: float, failed: list[str]
) -> None:
    run = after_a_failover(replace(WATCH, max_downtime_s=limit_s))
    run.down(down_s)
    run.serve()
    assert run.problems() == dict.fromkeys(failed, "failed")


@pytest.mark.parametrize(
    ("kind", "limit_s", "outcome"),
    [
        (rec.ClientKind.STATE, 4, "failed"),
        (rec.ClientKind.STATE, 10, "inconclusive"),
        (rec.ClientKind.STATE, 12, "passed"),
        (rec.ClientKind.READER, 10, "passed"),
    ],
)
def test_limit_on_downtime_also_holds_for_a_role_that_takes_no_requests(
    kind: rec.ClientKind, limit_s: float, outcome: str
) -> None:
    run = ImaginedRun(replace(ATTACK, max_downtime_s=limit_s), kind=kind)
    run.fail_over(8)
    (downtime,) = (check for check in judge(run.end()).checks if check.name == DOWNTIME)
    assert downtime.outcome.value == outcome


@pytest.mark.parametrize(
    ("online_s", "failed_s", "problems"),
    [(1, 0, {}), (5, 0, {DOWNTIME: "inconclusive"}), (0, 5, {DOWNTIME: "failed"})],
)
def test_restarts_of_a_program_count_as_downtime(online_s: int, failed_s: int, problems: dict[str, str]) -> None:
    run = ImaginedRun(replace(ATTACK, max_downtime_s=10))
    run.fail_over()
    for _ in range(3):
        started_s = run.now_s
        run.serve(online_s + failed_s)
        run.add(rec.ProgramWasDown("D1", since_s=started_s, left_s=started_s + online_s))
    assert run.problems() == problems


@pytest.mark.parametrize(("collided", "outcome"), [("D1", "inconclusive"), ("Other", "failed")])
def test_collision_with_a_frozen_instance_excuses_only_that_role_and_no_lost_write(collided: str, outcome: str) -> None:
    run = ImaginedRun(ATTACK)
    run.fail_over()
    run.add(rec.CollisionSuspected(collided, "HV1"))
    run.add(rec.ProgramsChecked((), ("it keeps failing",), "D1"))
    run.disk.pop()
    assert run.problems() == {PROGRAMS_LAST: outcome, NO_LOSS: "failed"}


@pytest.mark.parametrize(
    ("scope", "restarts", "is_cause"),
    [
        (rec.HostScope("HV1", vm_networks_only=True), 0, True),
        (rec.HostScope("Coordinator"), 0, True),
        (rec.HostScope("Coordinator", vm_networks_only=True), 1, False),
        (rec.HostScope("Idle"), 0, False),
        (rec.HostScope("Idle"), 1, True),
    ],
)
def test_fault_of_one_host_accounts_only_for_gaps_that_depend_on_it(
    scope: rec.HostScope, restarts: int, is_cause: bool
) -> None:
    run = ImaginedRun(WATCH)
    run.condition = replace(run.condition, coordinators=("Coordinator",))
    run.observe()
    run.serve()
    run.add(rec.FaultBegan(1, "degrade", "a slow link", FaultImpact.LASTING, scope=scope))
    run.down(12)
    run.condition = replace(run.condition, fencing_token=restarts)
    run.observe()
    run.serve()
    assert run.problems() == ({} if is_cause else {ACCOUNTED: "failed"})
    assert RunTimeline(run.records).downtime_by_kind()[0].kind == ("degrade" if is_cause else NO_FAULT)


@pytest.mark.parametrize(("after_s", "problems"), [(4, {}), (30, {ACCOUNTED: "failed"})])
def test_short_fault_accounts_for_a_lease_that_expires_after_its_repair(after_s: int, problems: dict[str, str]) -> None:
    run = ImaginedRun(WATCH)
    run.serve()
    run.add(rec.FaultBegan(1, "degrade", "a lossy link", FaultImpact.LASTING, onset_s=20))
    run.add(rec.FaultEnded(1))
    run.add(rec.RecoveryEnded(run.now_s, awaited=False))
    run.serve(after_s)
    run.observe(quorum=False)
    run.down(8)
    run.observe()
    run.serve()
    assert run.problems() == problems


def test_drain_from_which_the_lab_does_not_recover_has_not_succeeded() -> None:
    run = ImaginedRun(ATTACK)
    run.serve()
    run.add(rec.FaultBegan(1, "drain", "drain HV1", survivable=True))
    run.add(rec.FaultEnded(1))
    run.add(rec.RecoveryEnded(run.now_s, ("D1 has failed",)))
    assert run.problems()[MAINTENANCE] == "inconclusive"


def test_gap_of_a_guest_node_is_no_downtime() -> None:
    run = ImaginedRun(ATTACK, kind=rec.ClientKind.GUEST_NODE)
    run.fail_over(8)
    assert RunTimeline(run.end()).gaps() == []


def test_downtime_is_not_blamed_on_a_harmless_fault_that_was_repaired_before_it() -> None:
    run = ImaginedRun(replace(WATCH, max_downtime_s=1))
    run.serve()
    run.add(rec.FaultBegan(8, "cut-bus", "cut HV1 bus:A", FaultImpact.NONE))
    run.add(rec.FaultEnded(8))
    run.add(rec.FaultBegan(9, "kill-san", "kill san", FaultImpact.LASTING))
    run.down(4)
    run.add(rec.FaultEnded(9))
    run.serve()
    (downtime,) = (check for check in judge(run.end()).checks if check.name == DOWNTIME)
    assert "(kill san)" in downtime.text


@pytest.mark.parametrize(("served_s", "expected"), [(1, {}), (5, {ACCOUNTED: "failed"})])
def test_fault_that_a_vm_has_ridden_out_accounts_for_no_later_outage(served_s: float, expected: dict[str, str]) -> None:
    run = ImaginedRun(WATCH)
    run.serve()
    run.add(rec.FaultBegan(1, "cut-array", "cut HV1", onset_s=3))
    run.observe({"HV1": "has no path to the array"})
    run.serve(served_s)
    run.down(10)
    run.serve()
    assert run.problems() == expected


def test_run_that_ends_without_quorum_fails_while_the_vm_still_replies() -> None:
    run = after_a_failover(WATCH)
    run.inject()
    run.observe(DEAD, quorum=False)
    run.serve()
    assert run.problems() == {SERVED: "failed"}


def test_watch_in_which_nothing_happens_is_inconclusive() -> None:
    run = ImaginedRun(WATCH)
    run.serve()
    assert run.problems() == {TESTED: "inconclusive"}


def test_client_that_reaches_no_guest_is_inconclusive() -> None:
    run = ImaginedRun(ATTACK, kind=rec.ClientKind.HOST_ONLY)
    run.fail_over()
    assert run.problems() == {SERVED: "inconclusive"}


def test_writes_are_needed_before_and_after_the_faults() -> None:
    late = ImaginedRun(WATCH)
    late.inject()
    late.repair()
    assert late.problems() == {NO_LOSS: "inconclusive"}
    early = after_a_failover()
    early.inject()
    assert early.problems() == {NO_LOSS: "inconclusive", SERVED: "failed"}


@pytest.mark.parametrize("read_error", ["", "no reply"])
def test_lost_write_fails_even_on_a_stalled_machine_and_without_a_read_back(read_error: str) -> None:
    run = after_a_failover()
    run.add(rec.MachineBusy(0, stalled=True))
    del run.disk[-2:]
    run.serve()
    assert run.problems(read_error) == {NO_LOSS: "failed"}


def test_unreadable_data_is_inconclusive() -> None:
    assert after_a_failover().problems("no reply") == {NO_LOSS: "inconclusive"}


def test_restored_checkpoint_gives_up_only_the_later_writes() -> None:
    for kept, expected in [(5, {}), (4, {NO_LOSS: "failed"})]:
        run = after_a_failover()
        del run.disk[kept:]
        run.add(rec.WritesDiscarded("D1", 5))
        run.serve()
        assert run.problems() == expected


@pytest.mark.parametrize(("sent_after_s", "expected"), [(-0.2, {}), (0.2, {NO_LOSS: "failed"})])
def test_restore_discards_a_write_whose_reply_comes_later_only_if_it_was_sent_before(
    sent_after_s: float, expected: dict[str, str]
) -> None:
    run = after_a_failover()
    run.add(rec.WritesDiscarded("D1", len(run.disk)))
    sent_s = run.now_s + sent_after_s
    run.now_s += 0.2
    run.add(rec.RequestEnded("D1", sent_s, rec.RequestOutcome.ACKNOWLEDGED, "late", len(run.disk) + 1))
    run.serve()
    assert run.problems() == expected


@pytest.mark.parametrize(
    ("record", "words"),
    [
        (stored(19, fencing_token=0), "fencing token decreases"),
        (stored(20), "record 20 follows record 18"),
        (replace(stored(19), previous="x"), "does not continue the chain"),
        (stored(19, "v4"), "stored twice"),
        (stored(19, "invented"), "never written"),
    ],
)
def test_each_kind_of_damage_to_a_journal_is_named(record: rec.StoredValue, words: str) -> None:
    run = after_a_failover()
    run.disk.append(record)
    (check,) = judge(run.end()).problems
    assert (check.name, words in check.text) == (NO_LOSS, True)


@pytest.mark.parametrize(
    ("part", "outcome"),
    [
        (rec.CommandsExecuted((write_with(2), write_with(1))), "failed"),
        (rec.CommandsExecuted((), missed=1), "inconclusive"),
    ],
)
def test_late_write_fails_and_a_gap_in_the_journal_is_inconclusive(part: rec.CommandsExecuted, outcome: str) -> None:
    run = after_a_failover()
    run.add(part)
    assert run.problems() == {ONE_WRITER: outcome}


@pytest.mark.parametrize(
    ("criteria", "ending", "status", "outcome"),
    [
        (ATTACK, rec.CommandEnding.STOPPED, 0, None),
        (ATTACK, rec.CommandEnding.STOPPED, 1, "failed"),
        (ATTACK, rec.CommandEnding.TERMINATED, -15, "inconclusive"),
        (ATTACK, rec.CommandEnding.TIMED_OUT, 0, "inconclusive"),
        (WATCH, rec.CommandEnding.EXITED, 0, None),
        (WATCH, rec.CommandEnding.STOPPED, 0, "inconclusive"),
    ],
)
def test_workload_passes_only_if_it_ran_to_its_end(
    criteria: Criteria, ending: rec.CommandEnding, status: int, outcome: str | None
) -> None:
    run = after_a_failover(replace(criteria, workload="./load"))
    run.add(rec.CommandEnded("workload", ending, status))
    assert run.problems().get("--workload succeeds") == outcome


def test_incomplete_replay_of_a_failed_run_does_not_pass() -> None:
    incomplete = replace(ATTACK, omits=("an image",))
    assert REPLAYED in judge(after_a_failover(incomplete).end()).headline
    assert after_a_failover(replace(incomplete, reproduces=SERVED)).problems() == {REPLAYED: "inconclusive"}


def test_page_of_a_failure_has_the_fault_and_the_escaped_explanation() -> None:
    run = ImaginedRun(ATTACK)
    run.fail_over(2 * ALLOWED_S)
    run.add(rec.GroupExplained("D1", ("D1 is <offline>",)))
    history = run.end()
    context = render(judge(history), history).partition("What went wrong")[2].partition("</pre>")[0]
    assert "kill HV1" in context
    assert "D1 is &lt;offline&gt;" in context


def test_memory_does_not_grow_with_the_number_of_requests() -> None:
    def peak_bytes(seconds: float) -> int:
        run = after_a_failover()
        run.serve(seconds)
        history = run.end("no reply")
        tracemalloc.start()
        try:
            judge(history)
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    assert peak_bytes(5000) < peak_bytes(500) + 50_000


@pytest.mark.parametrize(
    ("is_removed", "old_disk", "new_disk", "is_invented"),
    [
        (True, "7", "7", False),
        (True, "7", "8", True),
        (True, "7", "", True),
        (True, "", "", False),
        (False, "7", "7", True),
    ],
)
def test_records_of_a_removed_vm_may_be_only_on_its_kept_disk(
    is_removed: bool, old_disk: str, new_disk: str, is_invented: bool
) -> None:
    """A history from before format 17 names no disks, and is judged as it was then."""
    history = [
        replace(record, disk=old_disk) if isinstance(record, rec.ClientStarted) else record
        for record in after_a_failover().end()
    ]
    (read,) = (record for record in history if isinstance(record, rec.ValuesRead))
    if is_removed:
        history.append(rec.GroupRemoved("D1"))
    history.append(rec.ClientStarted("D2", rec.ClientKind.WRITER, 1.0, disk=new_disk))
    history += [rec.ReadBackBegan("D2"), replace(read, client="D2"), rec.ReadBackEnded("D2")]
    damage = compare_writes(history)["D2"].damage
    assert ["never written" in text for text in damage] == ([True] if is_invented else [])


def take_offline(run: ImaginedRun, *, is_served: bool) -> None:
    """Play a step that takes D1 offline. It can read D1 back only if that is served."""
    if not is_served:
        run.down(2)
    run.add(rec.StopPlanned("D1"))
    if is_served:
        run.add(rec.ReadBackBegan("D1"))
        run.add(rec.ValuesRead("D1", tuple(run.disk)))
        run.add(rec.ReadBackEnded("D1"))
        run.serve(1)  # until the request takes effect
    run.condition = replace(run.condition, wanted=False)
    run.observe()
    run.down(2)


@pytest.mark.parametrize(("is_served", "expected"), [(True, PASSED), (False, INCONCLUSIVE)])
@pytest.mark.parametrize("was_offline_before", [False, True])
def test_vm_that_a_step_leaves_offline_passes_only_if_it_was_read_back_then(
    was_offline_before: bool, is_served: bool, expected: object
) -> None:
    run = after_a_failover()
    if was_offline_before:
        take_offline(run, is_served=True)
        run.condition = replace(run.condition, wanted=True)
        run.observe()
        run.serve()
    take_offline(run, is_served=is_served)
    run.add(rec.StopPlanned("D1"))  # as before the removal of a VM that is off
    (check,) = (check for check in judge(run.records).checks if check.name == NO_LOSS)
    assert check.outcome is expected


@pytest.mark.parametrize(("was_read_back", "expected"), [(True, PASSED), (False, INCONCLUSIVE)])
def test_group_that_a_step_removes_passes_only_if_it_was_read_back(was_read_back: bool, expected: object) -> None:
    read_back = (rec.ReadBackBegan, rec.ValuesRead, rec.ReadBackEnded)
    history = [record for record in after_a_failover().end() if was_read_back or not isinstance(record, read_back)]
    history += [rec.StopPlanned("D1", removes=True), rec.GroupRemoved("D1")]
    (check,) = (check for check in judge(history).checks if check.name == NO_LOSS)
    assert check.outcome is expected


@pytest.mark.parametrize(("taken_s", "lost"), [(0.5, 0), (1.5, 1)])
def test_restore_gives_up_no_write_from_before_its_checkpoint(taken_s: float, lost: int) -> None:
    history: list[rec.HistoryRecord] = [
        rec.ClientStarted("D1", rec.ClientKind.WRITER, 1.0, at_s=0),
        rec.RequestEnded("D1", 1, rec.RequestOutcome.ACKNOWLEDGED, value="a", sequence=1, at_s=1),
        rec.WritesDiscarded("D1", 0, taken_s, at_s=2),
        rec.ReadBackBegan("D1", at_s=3),
        rec.ReadBackEnded("D1", at_s=3),
    ]
    assert compare_writes(history)["D1"].lost == lost


def test_group_that_a_step_has_only_stopped_may_not_vanish() -> None:
    history = [*after_a_failover().end(), rec.StopPlanned("D1"), rec.GroupRemoved("D1")]
    (check,) = (check for check in judge(history).checks if check.name == NO_LOSS)
    assert check.outcome is INCONCLUSIVE


def test_fault_is_charged_neither_its_consequence_as_a_fault_nor_the_gap_of_the_next() -> None:
    timeline = RunTimeline([rec.ClientStarted("D1", rec.ClientKind.READER, 1.0, at_s=0)])
    for second in range(1, 50):
        is_down = 10 < second < 15 or 25 < second < 40
        outcome = rec.RequestOutcome.FAILED if is_down else rec.RequestOutcome.ACKNOWLEDGED
        timeline.feed(rec.RequestEnded("D1", second, outcome, error="no reply" * is_down, at_s=second))
    for number, (kind, begin_s, end_s) in enumerate([("kill", 10, 20), (GUEST_NODE, 11, 27), ("kill-array", 25.5, 39)]):
        timeline.feed(rec.FaultBegan(number, kind, kind, at_s=begin_s))
        timeline.feed(rec.FaultEnded(number, at_s=end_s))
    assert {row.kind: row.longest_s for row in timeline.downtime_by_kind()} == {"kill": 5, "kill-array": 15}


@pytest.mark.parametrize(("faults_s", "lengths_s"), [((10,), [16]), ((10, 18.1), [8, 8])])
def test_single_reply_does_not_halve_an_outage(faults_s: tuple[float, ...], lengths_s: list[float]) -> None:
    timeline = RunTimeline([rec.ClientStarted("D1", rec.ClientKind.READER, 1.0, at_s=0)])
    for second in range(1, 30):
        is_down = 10 < second < 26 and second != 18
        outcome = rec.RequestOutcome.FAILED if is_down else rec.RequestOutcome.ACKNOWLEDGED
        timeline.feed(rec.RequestEnded("D1", second, outcome, error="no reply" * is_down, at_s=second))
    for number, at_s in enumerate(faults_s):
        timeline.feed(rec.FaultBegan(number, "freeze", "freeze A", at_s=at_s))
    assert [gap.seconds for _, gap in timeline.gaps()] == lengths_s


@pytest.mark.parametrize(("later_down_s", "outcome"), [(0, "inconclusive"), (30, "failed")])
def test_outage_of_the_own_clients_is_inconclusive_but_excuses_no_later_one(later_down_s: float, outcome: str) -> None:
    run = ImaginedRun(replace(WATCH, max_downtime_s=5))
    run.serve()
    run.add(rec.FaultBegan(0, OWN_NETWORK, "disconnect console from clients", FaultImpact.LASTING))
    run.down(10)
    run.repair()
    run.serve(10)
    run.down(later_down_s)
    run.serve()
    assert run.problems() == {ACCOUNTED: outcome, DOWNTIME: outcome}


@pytest.mark.parametrize(("host", "outcome"), [("HV2", "passed"), ("HV1", "not checked")])
def test_move_that_is_first_seen_with_the_return_of_the_host_is_a_failover(host: str, outcome: str) -> None:
    run = ImaginedRun(WATCH)
    run.serve()
    run.inject()
    run.observe(DEAD)
    run.down(4)
    run.condition = replace(run.condition, host=host)
    run.repair()
    (check,) = (check for check in judge(run.end()).checks if check.name == FAILS_OVER)
    assert check.outcome.value == outcome


def test_gap_in_which_the_clients_did_not_run_is_not_called_an_outage() -> None:
    run = after_a_failover(WATCH)
    since_s = run.now_s
    run.down(10)
    run.add(rec.MachineBusy(since_s, stalled=True))
    run.serve()
    (problem,) = judge(run.end()).problems
    assert (problem.outcome.value, problem.text.startswith("D1 may have been down")) == ("inconclusive", True)
