"""A scenario fails if a request does not get the reply that its step expects."""

from pathlib import Path

import pytest

from model import operations as op
from model.lab.scenario_file import parse
from model.scenario.actions import Submit
from model.scenario.scenario import ANY_REPLY, ScenarioError
from node.core.requests.requests import Requests
from sim.scenario.run import run
from tests.mutants.patching import Patch, applied, breaks
from tests.scenarios.files import ALL, read
from tests.scenarios.reply_cases import CASES, OVERWRITES, ReplyCase
from tests.scenarios.unmet_cases import UNANSWERED, UNANSWERED_REASON

MUTANT_REASON = "this leader refuses everything"


@breaks("the leader accepts a valid request")
def leader_refuses_every_request(patch: Patch) -> None:
    """The leader refuses every request."""
    refusal = f'self._answer(sender, request.id, failed("{MUTANT_REASON}", "refused"))'
    patch.edit(Requests, "forward", "if not self._state.leads:", f"return {refusal}\n    if not self._state.leads:")


def asks_the_leader(path: Path) -> bool:
    """Return True if the scenario checks the reply to a request. A host's shutdown needs no consent of the leader."""
    checked = {
        step.action.kind for step in read(path).steps if isinstance(step.action, Submit) and step.reply != ANY_REPLY
    }
    return bool(checked - {op.Shutdown})


@pytest.mark.search
@pytest.mark.parametrize("path", [path for path in ALL if asks_the_leader(path)], ids=lambda path: path.stem)
def test_scenario_fails_if_the_leader_refuses_every_request(path: Path) -> None:
    """This includes the scenarios that expect a refusal, because they expect a different one."""
    with applied(leader_refuses_every_request):
        assert MUTANT_REASON in run(read(path)).problem


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_reply_is_compared_with_the_step_in_the_simulator(case: ReplyCase) -> None:
    case.check(run(case.scenario()).problem)


def test_step_gets_the_refusal_of_hvc_unless_it_skips_the_lun_check() -> None:
    assert run(parse("overwrites", OVERWRITES)).problem == ""


def test_request_to_a_node_that_stays_frozen_counts_as_unanswered_at_the_end() -> None:
    steps = '{ do = "freeze", target = "HyperV-2" }, { do = "offline", name = "D1", via = "HyperV-2" }'
    problem = run(parse("frozen", f'why = "a test"\nlab = {{ vms = 1 }}\nstep = [{steps}]')).problem
    assert problem.startswith("step 2: the request got no reply")


def test_answered_is_not_met_while_a_request_is_in_progress() -> None:
    assert run(parse("slow", UNANSWERED)).problem.endswith(UNANSWERED_REASON)


@pytest.mark.parametrize(
    ("step", "problem"),
    [
        ('do = "repair", reply = "quorum"', "`repair` takes no reply"),
        ('do = "move", vm = "D1", reply = []', "reply is empty"),
        ('do = "move", vm = "D1", reply = ["any", "ok"]', "combines 'any'"),
        ('expect = { within_s = 1, healthy = true, migration = "live" }', "applies to the VMs in `online`"),
        ('expect = { within_s = 1, witness = "disk" }', "disk-only:LUN"),
        ("expect = { within_s = 1, answered = false }", "there is nothing to check"),
    ],
)
def test_step_that_cannot_be_checked_is_invalid(step: str, problem: str) -> None:
    with pytest.raises(ScenarioError, match=problem):
        parse("invalid", f'why = "a test"\nstep = [{{ {step} }}]')
