"""The checks of the application in the guests, on imagined histories."""

import pytest

from model.scenario.criteria import Criteria
from model.scenario.faults import FaultImpact
from model.values import replace
from orchestrator.chaos import html_report
from runs.verdict import records as rec
from runs.verdict.application import AGREES, ANNOUNCED, FAILS_OVER, KEEPS_WRITES, ONE_HOLDER, SERVES, SPARES_MEMBERS
from runs.verdict.application_timeline import ApplicationTimeline
from runs.verdict.availability import ACCOUNTED, DOWNTIME, check_downtime
from runs.verdict.check import FAILED, INCONCLUSIVE, NOT_CHECKED, PASSED, CheckResult
from runs.verdict.conduct import COVERED
from runs.verdict.judge import judge
from runs.verdict.report import context_lines
from runs.verdict.timeline import RunTimeline
from tests.runs.verdict.histories import ImaginedRun


class ApplicationRun(ImaginedRun):
    """The members `a` and `b` have stored 1 before a split, 2 and 3 during it and 6 after it, but maybe not 4."""

    def __init__(self, *, leader_moves: bool = True, serves_again: bool = True) -> None:
        super().__init__(Criteria())
        self.add(rec.ApplicationBegan(("a", "b"), ("a", "b"), ("a", "b"), "is_leader"))
        self.add(rec.ApplicationWriting(is_on=True))
        self.add(rec.LeadersObserved(("b",)))
        self.add(rec.LeadersObserved(("a",)))
        self.write(1)
        self.add(rec.FaultBegan(1, "split-guests", "split-guests a", FaultImpact.LASTING, absent=("a",)))
        self.write(2)
        if leader_moves:
            self.add(rec.LeadersObserved(("b",)))
            self.write(3, member="b")
        self.add(rec.FaultEnded(1))
        self.write(6, "" if serves_again else "refused")
        self.write(4, "no reply")
        self.add(rec.ApplicationWriting(is_on=False))

    def write(self, value: int, error: str = "", *, member: str = "a") -> None:
        self.serve(1)
        self.add(rec.ApplicationWrite(member, self.now_s, value, error))

    def read(self, **values: tuple[int, ...]) -> None:
        errors = {member: "refused" for member in "ab" if member not in values}
        self.add(rec.ApplicationRead(self.now_s, values, errors))


@pytest.mark.parametrize(
    ("values", "problems"),
    [
        ({"a": (1, 2, 3, 6), "b": (1, 2, 3, 6)}, {}),
        ({"a": (1, 2, 3, 4, 6), "b": (1, 2, 3, 4, 6)}, {}),
        ({"a": (1, 3, 6), "b": (1, 3, 6)}, {KEEPS_WRITES: "failed"}),
        ({"a": (1, 2, 3, 5, 6), "b": (1, 2, 3, 5, 6)}, {KEEPS_WRITES: "failed"}),
        ({"a": (1, 2, 3, 6), "b": (1, 3, 6)}, {AGREES: "failed", KEEPS_WRITES: "failed"}),
        ({"a": (1, 3, 6), "b": (1, 2, 3, 6)}, {AGREES: "failed", KEEPS_WRITES: "inconclusive"}),
        ({"a": (1, 2, 3, 6)}, {KEEPS_WRITES: "inconclusive", SERVES: "failed"}),
    ],
    ids=[
        "sound",
        "unacknowledged write is stored",
        "lost",
        "invented",
        "only the deposed leader has a value",
        "the deposed leader lags",
        "a member cannot be read",
    ],
)
def test_read_decides_the_checks(values: dict[str, tuple[int, ...]], problems: dict[str, str]) -> None:
    run = ApplicationRun()
    run.read(**values)
    assert run.problems() == problems


@pytest.mark.parametrize("old_primary", ["still leads", "follows", "cannot be read"])
def test_writes_that_a_promoted_asynchronous_standby_lacks_are_lost(old_primary: str) -> None:
    """Patroni promotes `b` while the separated `a` still acknowledges writes, and `a` is slow to rewind."""
    run = ImaginedRun(Criteria())
    run.add(rec.ApplicationBegan(("a", "b"), ("a", "b"), ("a", "b"), "is_leader"))
    run.add(rec.LeadersObserved(("a",)))
    run.add(rec.ApplicationWrite("a", run.now_s, 1))
    run.add(rec.FaultBegan(1, "split-guests", "split-guests a", FaultImpact.LASTING, absent=("a",)))
    unreplicated = tuple(range(2, 73))
    for value in unreplicated:
        run.add(rec.ApplicationWrite("a", run.now_s, value))
    run.serve(30)
    run.add(rec.LeadersObserved(("a", "b") if old_primary == "still leads" else ("b",)))
    run.add(rec.ApplicationWrite("b", run.now_s, 100))
    run.add(rec.FaultEnded(1))
    run.serve(1)
    run.add(rec.ApplicationWrite("b", run.now_s, 101))
    values: dict[str, tuple[int, ...]] = {"a": (1, *unreplicated), "b": (1, 100, 101)}
    errors = {}
    if old_primary == "cannot be read":
        del values["a"]
        errors["a"] = "the database system is starting up"
    run.add(rec.ApplicationRead(run.now_s, values, errors))
    verdict = judge(run.end())
    assert (verdict.problems[0].name, verdict.problems[0].outcome.value) == (KEEPS_WRITES, "failed")
    assert "71 acknowledged by a during split-guests a" in "\n".join(context_lines(verdict))


def test_run_without_a_read_cannot_pass() -> None:
    assert ApplicationRun().problems() == {KEEPS_WRITES: "inconclusive"}


def test_value_that_comes_back_was_still_lost() -> None:
    run = ApplicationRun()
    run.read(a=(1, 3, 6), b=(1, 3, 6))
    run.read(a=(1, 2, 3, 6), b=(1, 2, 3, 6))
    assert run.problems() == {KEEPS_WRITES: "failed"}


def test_run_cannot_pass_if_the_leader_was_attacked_and_never_replaced() -> None:
    run = ApplicationRun(leader_moves=False)
    run.read(a=(1, 2, 6), b=(1, 2, 6))
    assert run.problems() == {FAILS_OVER: "inconclusive"}


def test_application_that_stays_read_only_fails() -> None:
    run = ApplicationRun(serves_again=False)
    run.read(a=(1, 2, 3), b=(1, 2, 3))
    assert run.problems() == {SERVES: "failed"}


def test_write_that_is_acknowledged_after_the_time_for_a_recovery_does_not_save_the_run() -> None:
    run = ApplicationRun(serves_again=False)
    run.add(rec.ApplicationWriting(is_on=False, gave_up=True))
    run.write(5)
    run.read(a=(1, 2, 3, 5), b=(1, 2, 3, 5))
    assert run.problems() == {SERVES: "failed"}


@pytest.mark.parametrize(("gave_up", "outcome"), [(True, "failed"), (False, "inconclusive")])
def test_outage_that_follows_the_recovery_and_never_ends_does_not_pass(gave_up: bool, outcome: str) -> None:
    run = ApplicationRun()
    run.add(rec.ApplicationWriting(is_on=True))
    run.write(7)
    for value in range(8, 18):
        run.write(value, "read-only")
    run.add(rec.ApplicationWriting(is_on=False, gave_up=gave_up))
    run.read(a=(1, 2, 3, 6, 7), b=(1, 2, 3, 6, 7))
    assert run.problems() == {SERVES: outcome}
    downtime = check_downtime(judge(run.end()).timeline, limit_s=60)
    assert (downtime.outcome, downtime.text) == (INCONCLUSIVE, "the gap of the application had not ended")


def test_late_reply_to_an_old_write_does_not_hide_the_recovery() -> None:
    run = ApplicationRun()
    run.add(rec.ApplicationWrite("b", 100.0, 5))
    run.read(a=(1, 2, 3, 5, 6), b=(1, 2, 3, 5, 6))
    assert run.problems() == {}


def test_contested_floating_address_fails() -> None:
    run = ApplicationRun()
    run.add(rec.FloatingAddressObserved("shop", ("a", "b")))
    run.add(rec.FloatingAddressObserved("shop", ("b",)))
    run.read(a=(1, 2, 3, 6), b=(1, 2, 3, 6))
    assert run.problems() == {ONE_HOLDER: "failed"}


@pytest.mark.parametrize(
    ("holders", "has_criteria", "one_holder", "announced"),
    [
        ([()], True, INCONCLUSIVE, NOT_CHECKED),
        ([("D1",)], True, PASSED, NOT_CHECKED),
        ([("D1",), ()], True, FAILED, NOT_CHECKED),
        ([("D1",), ()], False, NOT_CHECKED, NOT_CHECKED),
        ([("stopped",), ()], True, INCONCLUSIVE, NOT_CHECKED),
        ([("D1",), (), ("b",)], True, PASSED, PASSED),
    ],
)
def test_floating_address_passes_only_with_a_holder_and_its_announcement_only_after_a_move(
    holders: list[tuple[str, ...]], has_criteria: bool, one_holder: object, announced: object
) -> None:
    run = ImaginedRun(Criteria() if has_criteria else None)
    for vms in holders:
        run.add(rec.FloatingAddressObserved("shop", vms))
        run.serve(1)
    outcomes = {check.name: check.outcome for check in judge(run.end()).checks}
    assert (outcomes[ONE_HOLDER], outcomes[ANNOUNCED]) == (one_holder, announced)


@pytest.mark.parametrize(
    ("without_holder_s", "limit_s", "outcome"),
    [(21, 5, FAILED), (8, 10, INCONCLUSIVE), (4, 10, PASSED), (0, 3, INCONCLUSIVE), (0, 10, PASSED)],
)
def test_floating_address_without_a_holder_counts_as_downtime(
    without_holder_s: float, limit_s: float, outcome: object
) -> None:
    run = ImaginedRun(Criteria(max_downtime_s=limit_s))
    run.add(rec.FloatingAddressObserved("shop", ()))  # no guest had it yet, so this is no outage
    run.serve(30)
    run.add(rec.FloatingAddressObserved("shop", ("D1",)))
    if without_holder_s:
        run.add(rec.FloatingAddressObserved("shop", ()))
        run.serve(without_holder_s)
        run.add(rec.FloatingAddressObserved("shop", ("D1",)))
    run.serve(1)
    checks = {check.name: check for check in judge(run.end()).checks}
    assert checks[DOWNTIME].outcome is outcome
    assert ("no gap lacks a fault" in checks[ACCOUNTED].text) is not bool(without_holder_s)


def test_reports_name_the_fault_of_a_lost_write_and_show_the_consoles() -> None:
    run = ApplicationRun()
    run.read(a=(1, 3, 6), b=(1, 3, 6))
    run.add(rec.ConsoleRead("a", ("<b>demoted</b>",)))
    history = run.end()
    verdict = judge(history)
    text = "\n".join(context_lines(verdict))
    assert "1 acknowledged by a during split-guests a" in text
    assert "<b>demoted</b>" in text
    assert "&lt;b&gt;demoted" in html_report.render(verdict, history)


def leadership(leader_from: str, *rounds: tuple[str, str]) -> str:
    """Return the outcome of FAILS_OVER. Each round names the absent member, and the one that serves and leads then."""
    run = ImaginedRun(Criteria())
    run.add(rec.ApplicationBegan(("a", "b"), ("a", "b"), ("a", "b"), leader_from))
    run.add(rec.LeadersObserved(("a",)))
    for number, (absent, server) in enumerate(rounds, 1):
        run.add(rec.FaultBegan(number, "split-guests", "split-guests", FaultImpact.LASTING, absent=(absent,)))
        for member in "ab":  # the fault is not yet in force
            run.add(rec.ApplicationWrite(member, run.now_s + 0.0005, len(run.records)))
        run.serve(10)
        if server:
            run.add(rec.LeadersObserved((server,)))
            run.add(rec.ApplicationWrite(server, run.now_s, len(run.records)))
        run.add(rec.FaultEnded(number))
    return next(check.outcome.name for check in judge(run.end()).checks if check.name == FAILS_OVER)


@pytest.mark.parametrize(
    ("leader_from", "rounds", "outcome"),
    [
        pytest.param("", [("a", "b"), ("b", "a")], "PASSED", id="unknown, and each member is spared"),
        pytest.param("", [("a", ""), ("b", "a")], "INCONCLUSIVE", id="unknown, and all members forward to one"),
        pytest.param("", [("a", "a"), ("b", "a")], "INCONCLUSIVE", id="unknown, and one member always serves"),
        pytest.param("", [("a", "b")], "SKIPPED", id="unknown, and one member was not attacked"),
        pytest.param("is_leader", [("a", "a"), ("a", "b")], "PASSED", id="the leader wins a split but not a pause"),
        pytest.param("is_leader", [("a", "b"), ("b", "")], "INCONCLUSIVE", id="only the first failover works"),
        pytest.param("is_leader", [("b", ""), ("a", "b")], "PASSED", id="writes wait for a follower"),
    ],
)
def test_failover_counts_only_if_the_others_serve(
    leader_from: str, rounds: list[tuple[str, str]], outcome: str
) -> None:
    assert leadership(leader_from, *rounds) == outcome


@pytest.mark.parametrize("planned", [1, 2])
def test_headline_names_a_covering_set_that_was_cut_short(planned: int) -> None:
    run = ApplicationRun()
    run.add(rec.FaultsPlanned(planned))
    run.read(a=(1, 2, 3, 6), b=(1, 2, 3, 6))
    assert (COVERED in judge(run.end()).headline) == (planned == 2)


@pytest.mark.parametrize(
    ("member", "fails", "is_busy", "outcome"),
    [
        ("D1", False, False, None),
        ("D1", True, False, "failed"),
        ("D1", True, True, "inconclusive"),
        ("other", False, False, "failed"),
    ],
)
def test_slow_probe_of_a_member_is_no_outage(member: str, fails: bool, is_busy: bool, outcome: str | None) -> None:
    run = ImaginedRun(Criteria(), kind=rec.ClientKind.READER)
    run.add(rec.ApplicationBegan((member,), (member,), (member,)))
    run.serve()
    sent_s = run.now_s
    if fails:
        run.down(1)
    run.now_s += 5
    run.add(rec.RequestEnded("D1", sent_s, rec.RequestOutcome.ACKNOWLEDGED))
    if is_busy:
        run.add(rec.MachineBusy(since_s=sent_s))
    assert run.problems().get(ACCOUNTED) == outcome


@pytest.mark.parametrize(
    ("endpoint", "every_s", "error", "is_down"),
    [("D1", 1, "", False), ("other", 1, "", True), ("D1", 3, "", True), ("D1", 1, "refused", True)],
    ids=["acknowledges", "only another acknowledges", "acknowledges rarely", "refuses"],
)
def test_member_with_a_failing_probe_is_down_unless_it_acknowledges_writes(
    endpoint: str, every_s: int, error: str, is_down: bool
) -> None:
    run = ImaginedRun(Criteria(), kind=rec.ClientKind.READER)
    run.add(rec.ApplicationBegan(("D1", "other"), ("D1", "other"), ("D1", "other")))
    run.serve()
    for value in range(4):
        run.add(rec.ApplicationWrite(endpoint, run.now_s, value, error))
        run.down(every_s)
    run.serve()
    check = next(check for check in judge(run.end()).checks if check.name == ACCOUNTED)
    assert check.outcome.value == ("failed" if is_down else "passed")
    assert ("the readiness probe of D1 failed" in check.text) is not is_down


def test_member_that_can_no_longer_be_read_is_not_made_up_for_by_a_late_starter() -> None:
    application = ApplicationTimeline(rec.ApplicationBegan(("a", "b", "c"), ("a", "b", "c"), ("a", "b")))
    assert not application.examine(rec.ApplicationRead(0.0, {"b": (), "c": ()}, {"a": "corrupt"})).is_complete


def test_members_that_always_lead_side_by_side_show_no_failover() -> None:
    run = ImaginedRun(Criteria())
    run.add(rec.ApplicationBegan(("a", "b"), ("a", "b"), ("a", "b"), "is_leader"))
    run.add(rec.LeadersObserved(("a",)))
    run.add(rec.LeadersObserved(("a", "b")))
    assert FAILS_OVER in [check.name for check in judge(run.end()).checks if check.outcome is NOT_CHECKED]


@pytest.mark.parametrize(("is_read_between", "culprit"), [(False, "first"), (True, "second")])
def test_loss_is_put_before_the_first_fault_that_it_has_not_outlived(is_read_between: bool, culprit: str) -> None:
    run = ApplicationRun()
    for number, text in ((2, "first"), (3, "second")):
        run.add(rec.FaultBegan(number, "power-cut", text))
        run.add(rec.FaultEnded(number))
        if is_read_between and text == "first":
            run.read(a=(1, 2, 3, 6), b=(1, 2, 3, 6))
    run.read(a=(1, 2, 3), b=(1, 2, 3))
    assert f"1 acknowledged by a before {culprit}" in "\n".join(context_lines(judge(run.end())))


def test_election_after_a_power_cut_is_no_move_of_the_leadership() -> None:
    run = ImaginedRun(Criteria())
    run.add(rec.ApplicationBegan(("a", "b"), ("a", "b"), ("a", "b"), "is_leader"))
    run.add(rec.LeadersObserved(("a",)))
    run.add(rec.FaultBegan(1, "power-cut", "power-cut all"))
    run.add(rec.FaultEnded(1))
    run.add(rec.LeadersObserved(("b",)))
    assert next(check.outcome for check in judge(run.end()).checks if check.name == FAILS_OVER) is NOT_CHECKED


@pytest.mark.parametrize("is_unannounced", [False, True])
def test_floating_address_must_be_announced_when_it_moves(is_unannounced: bool) -> None:
    run = ImaginedRun(Criteria())
    run.add(rec.FloatingAddressObserved("service", ("a",)))
    run.add(rec.FloatingAddressObserved("service", ("b",), is_unannounced))
    assert (ANNOUNCED in run.problems()) == is_unannounced


@pytest.mark.parametrize(("serves", "outcome"), [(None, NOT_CHECKED), (True, PASSED), (False, INCONCLUSIVE)])
def test_application_must_serve_without_a_follower(serves: bool | None, outcome: object) -> None:
    run = ApplicationRun()
    run.add(rec.LeadersObserved(("a",)))
    if serves is not None:
        run.add(rec.FaultBegan(2, "pause-guests", "pause-guests b", FaultImpact.LASTING, absent=("b",)))
        run.serve(40)
        run.write(7, "" if serves else "waiting for the standby")
        run.add(rec.FaultEnded(2))
    outcomes = {check.name: check.outcome for check in judge(run.end()).checks}
    assert (outcomes[SPARES_MEMBERS], outcomes[FAILS_OVER]) == (outcome, PASSED)


def without_replicas(endpoints: tuple[str, ...], leader_from: str, shown: dict[str, tuple[int, ...]]) -> ImaginedRun:
    """Return a run in which `b` shows these values while `a` is paused, and all values are back afterwards."""
    run = ImaginedRun(Criteria())
    run.add(rec.ApplicationBegan(("a", "b"), endpoints, endpoints, leader_from))
    if leader_from:
        run.add(rec.LeadersObserved(("a",)))
    run.add(rec.ApplicationWrite(endpoints[0], run.now_s, 1))
    run.add(rec.FaultBegan(1, "pause-guests", "pause-guests a", FaultImpact.LASTING, absent=("a",)))
    paused_s = run.now_s
    run.serve(30)
    if leader_from:
        run.add(rec.LeadersObserved(("b",)))
    run.add(rec.ApplicationWrite(endpoints[-1], run.now_s, 2))
    run.add(rec.RemainingMembersRead(("a",), paused_s, shown, {}))
    run.add(rec.FaultEnded(1))
    run.serve(1)
    run.add(rec.ApplicationWrite(endpoints[-1], run.now_s, 3))
    run.add(rec.ApplicationRead(run.now_s, dict.fromkeys(endpoints, (1, 2, 3)), {}))
    return run


@pytest.mark.parametrize(
    ("endpoints", "leader_from", "shown", "outcome"),
    [
        (("a", "b"), "is_leader", {"b": (1,)}, None),
        (("a", "b"), "is_leader", {"b": (2,)}, "failed"),
        (("shop",), "the floating address", {"shop": (1, 2)}, None),
        (("shop",), "the floating address", {"shop": (2,)}, "failed"),
        (("a", "b"), "", {"b": (2,)}, "inconclusive"),
        (("a", "b"), "is_leader", {}, "inconclusive"),
    ],
)
def test_value_that_only_an_absent_member_has_does_not_pass(
    endpoints: tuple[str, ...], leader_from: str, shown: dict[str, tuple[int, ...]], outcome: str | None
) -> None:
    assert without_replicas(endpoints, leader_from, shown).problems().get(KEEPS_WRITES) == outcome


def test_member_that_has_stopped_after_a_split_need_not_be_read() -> None:
    run = ImaginedRun(Criteria())
    run.add(rec.ApplicationBegan(("a", "b"), ("a", "b"), ("a", "b")))
    run.add(rec.FaultBegan(1, "split-guests", "split-guests a", FaultImpact.LASTING, absent=("a",)))
    split_s = run.now_s
    run.add(rec.ApplicationWrite("b", run.now_s + 0.001, 1))
    run.serve(30)
    run.add(rec.ApplicationWrite("a", run.now_s, 2))
    run.add(rec.RemainingMembersRead(("a",), split_s, {}, {"b": "refused"}))
    run.add(rec.FaultEnded(1))
    run.serve(1)
    run.add(rec.ApplicationRead(run.now_s, {"a": (1, 2), "b": (1, 2)}, {}))
    assert KEEPS_WRITES not in run.problems()


def test_report_names_the_leader_that_served_without_a_value() -> None:
    verdict = judge(without_replicas(("a", "b"), "is_leader", {"b": (2,)}).end())
    assert "in the absence of a, the leader b served without 1 acknowledged value" in verdict.problems[0].text
    assert "1 acknowledged by a before pause-guests a" in "\n".join(context_lines(verdict))


def watched_application() -> ImaginedRun:
    run = ImaginedRun(Criteria(watch=True))
    run.add(rec.ApplicationBegan(("a",), ("a",), ("a",)))
    return run


def check_of_outage(run: ImaginedRun, seconds: float, error: str = "refused") -> CheckResult:
    """End a run with an outage of its application, and return the check of outages."""
    run.add(rec.ApplicationWriting(is_on=True))
    run.add(rec.ApplicationWrite("a", run.now_s, 1))
    run.serve(seconds)
    if error:
        run.add(rec.ApplicationWrite("a", run.now_s, 2, error))
    run.add(rec.ApplicationWrite("a", run.now_s, 3))
    return next(check for check in judge(run.end()).checks if check.name == ACCOUNTED)


@pytest.mark.parametrize(
    ("seconds", "error", "is_busy", "outcome"),
    [
        (4, "refused", False, PASSED),
        (43, "refused", False, FAILED),
        (43, "refused", True, INCONCLUSIVE),
        (15, "", False, FAILED),
        (15, "", True, PASSED),
    ],
)
def test_outage_of_the_application_needs_a_cause(seconds: int, error: str, is_busy: bool, outcome: object) -> None:
    run = watched_application()
    if is_busy:
        run.add(rec.MachineBusy(since_s=run.now_s - 1))
    check = check_of_outage(run, seconds, error)
    assert check.outcome is outcome
    assert f"the application was down for {seconds}" in check.text


@pytest.mark.parametrize(
    ("impact", "delay_s", "outcome"),
    [(FaultImpact.LASTING, 100, PASSED), (FaultImpact.LASTING, 140, FAILED), (FaultImpact.NONE, 10, FAILED)],
)
def test_outage_of_the_application_may_follow_a_harmful_fault_closely(
    impact: FaultImpact, delay_s: int, outcome: object
) -> None:
    run = watched_application()
    run.inject(impact)
    run.repair()
    run.serve(delay_s)
    assert check_of_outage(run, 43).outcome is outcome


@pytest.mark.parametrize(("is_real", "outcome"), [(True, PASSED), (False, FAILED)])
def test_only_the_pause_of_a_real_vm_accounts_for_an_outage_in_the_guests(is_real: bool, outcome: object) -> None:
    run = watched_application()
    run.condition = replace(run.condition, is_real=is_real)
    run.observe()
    run.inject(FaultImpact.LASTING, client="D1")
    assert check_of_outage(run, 43).outcome is outcome


def test_vm_that_is_paused_throughout_accounts_for_no_outage_in_the_guests() -> None:
    run = watched_application()
    run.condition = replace(run.condition, is_real=True)
    run.observe()
    run.add(rec.FaultBegan(1, "pause-guests", "pause-guests D1", FaultImpact.LASTING, "D1", is_earlier=True))
    assert check_of_outage(run, 43).outcome is FAILED


@pytest.mark.parametrize(("is_writing", "outcome"), [(False, FAILED), (True, PASSED)])
def test_floating_address_shows_an_outage_while_the_writes_are_stopped(is_writing: bool, outcome: object) -> None:
    run = ImaginedRun(Criteria())
    run.add(rec.ApplicationBegan(("a",), ("shop",), ("shop",)))
    run.add(rec.FloatingAddressObserved("shop", ("a",)))
    run.add(rec.ApplicationWriting(is_on=is_writing))
    run.add(rec.FloatingAddressObserved("shop", ()))
    for value in range(80):
        run.serve(1)
        if is_writing:
            run.add(rec.ApplicationWrite("shop", run.now_s, value))
    run.add(rec.FloatingAddressObserved("shop", ("a",)))
    assert check_downtime(RunTimeline(run.end()), 60).outcome is outcome


def test_total_downtime_counts_a_floating_address_once_if_its_gap_began_while_the_writes_were_stopped() -> None:
    run = ImaginedRun(Criteria())
    run.add(rec.ApplicationBegan(("a",), ("shop",), ("shop",)))
    run.add(rec.FloatingAddressObserved("shop", ("a",)))
    run.add(rec.ApplicationWriting(is_on=False))
    run.add(rec.FloatingAddressObserved("shop", ()))
    run.serve(30)
    run.add(rec.ApplicationWriting(is_on=True))
    run.serve(10)
    run.add(rec.FloatingAddressObserved("shop", ("a",)))
    run.add(rec.ApplicationWrite("shop", run.now_s, 1))
    (serves,) = [check for check in judge(run.end()).checks if check.name == SERVES]
    assert serves.text == "it was down for 40 s in all, and for 40 s at most"


@pytest.mark.parametrize(("seconds", "outcome"), [(8, None), (35, "failed")])
def test_floating_address_without_a_holder_needs_a_cause(seconds: int, outcome: str | None) -> None:
    run = ImaginedRun(Criteria(watch=True))
    run.add(rec.FloatingAddressObserved("shop", ("D1",)))
    run.add(rec.FloatingAddressObserved("shop", ()))
    run.serve(seconds)
    run.add(rec.FloatingAddressObserved("shop", ("D1",)))
    assert run.problems().get(ACCOUNTED) == outcome
