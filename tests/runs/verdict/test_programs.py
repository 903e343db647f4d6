"""The checks of roles' programs and of the verify command, on imagined histories."""

import pytest

from model.scenario.criteria import Criteria
from model.values import replace
from runs.verdict import records as rec
from runs.verdict.check import CheckResult
from runs.verdict.conduct import VERIFY
from runs.verdict.judge import judge
from runs.verdict.programs import PROGRAMS_LAST, PROGRAMS_WORK, STAGE_VARIABLE
from tests.runs.verdict.histories import DEAD, ImaginedRun

ATTACK = Criteria(require_failover=True)
VERIFIED = replace(ATTACK, verify="./use-it.sh")
LASTED = rec.ProgramsChecked(("'Program' of D1",))


def verified_on(host: str, *, status: int = 0, is_interim: bool = False, doubt: str = "") -> rec.CommandEnded:
    return rec.CommandEnded("verify", rec.CommandEnding.EXITED, status, "", is_interim, {"D1": host}, doubt)


def away_and_back(criteria: Criteria | None, *interim: rec.CommandEnded) -> ImaginedRun:
    """Return a run in which D1 fails over to HV2, where the verify command has these results, and fails back."""
    run = ImaginedRun(criteria)
    run.serve()
    run.inject()
    run.observe(DEAD)
    run.down(4)
    run.condition = replace(run.condition, host="HV2")
    run.observe(DEAD)
    run.serve()
    for ended in interim:
        run.add(ended)
    run.condition = replace(run.condition, host="HV1")
    run.repair()
    run.add(LASTED)
    return run


def checks_of(run: ImaginedRun, *final: rec.CommandEnded) -> dict[str, CheckResult]:
    records = run.end()
    for ended in final:
        run.add(ended)
    return {check.name: check for check in judge(records).checks}


@pytest.mark.parametrize(("later_failovers", "outcome"), [(0, "passed"), (1, "not checked")])
def test_check_of_programs_does_not_pass_for_a_later_fault(later_failovers: int, outcome: str) -> None:
    run = away_and_back(ATTACK)
    for _ in range(later_failovers):
        run.fail_over()
    assert checks_of(run)[PROGRAMS_LAST].outcome.value == outcome


@pytest.mark.parametrize(
    "criteria", [ATTACK, replace(ATTACK, workload="./use-it.sh"), Criteria(watch=True, workload="./attack.sh")]
)
def test_run_with_a_program_is_inconclusive_without_a_verify_command(criteria: Criteria) -> None:
    assert away_and_back(criteria).problems()[PROGRAMS_WORK] == "inconclusive"


def test_last_line_of_a_plain_scenario_says_that_nothing_has_used_a_running_program() -> None:
    assert PROGRAMS_WORK in judge(away_and_back(None).end()).headline


@pytest.mark.parametrize(
    ("criteria", "remedy"), [(VERIFIED, "default faults"), (replace(VERIFIED, watch=True), "end the watch")]
)
def test_role_that_was_verified_only_at_home_is_inconclusive(criteria: Criteria, remedy: str) -> None:
    check = checks_of(away_and_back(criteria), verified_on("HV1"))[PROGRAMS_WORK]
    assert check.outcome.value == "inconclusive"
    assert check.text == "D1 was also on HV2, but the verify command used it only on HV1"
    assert remedy in check.remedy


def test_role_that_was_verified_on_its_new_host_passes() -> None:
    checks = checks_of(away_and_back(VERIFIED, verified_on("HV2", is_interim=True)), verified_on("HV1"))
    assert {check.outcome.value for check in checks.values()} == {"passed"}
    assert checks[PROGRAMS_WORK].text == "the verify command succeeded with D1 on HV1 and HV2"


def test_check_names_the_hosts_on_which_a_role_was_not_verified() -> None:
    run = away_and_back(VERIFIED, verified_on("HV2", is_interim=True))
    run.condition = replace(run.condition, host="HV3")
    run.observe()
    assert checks_of(run, verified_on("HV3"))[PROGRAMS_WORK].text.endswith("(not on HV1)")


@pytest.mark.parametrize(("doubt", "outcome"), [("", "failed"), ("the workload had not ended", "inconclusive")])
def test_final_success_does_not_hide_an_interim_failure(doubt: str, outcome: str) -> None:
    run = away_and_back(VERIFIED, verified_on("HV2", status=22, is_interim=True, doubt=doubt))
    check = checks_of(run, verified_on("HV1"))[VERIFY]
    assert check.outcome.value == outcome
    assert check.text.startswith("with D1 on HV2 during kill HV1, it exited with status 22")
    assert STAGE_VARIABLE in check.remedy


@pytest.mark.parametrize("limit_s", [None, 60])
def test_last_line_says_that_a_limit_on_downtime_leaves_out_a_slow_start(limit_s: float | None) -> None:
    run = away_and_back(replace(VERIFIED, max_downtime_s=limit_s), verified_on("HV2", is_interim=True))
    records = run.end()
    run.add(verified_on("HV1"))
    assert ("from the start of 'Program' of D1" in judge(records).headline) is (limit_s is not None)


def test_interim_success_does_not_replace_the_final_run() -> None:
    run = away_and_back(VERIFIED, verified_on("HV2", is_interim=True))
    assert checks_of(run)[VERIFY].outcome.value == "inconclusive"
