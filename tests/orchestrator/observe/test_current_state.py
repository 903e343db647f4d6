"""The first line of `hvc why` names what is wrong with a VM that the cluster reports as online."""

import pytest

from model.cluster.vocabulary import (
    FencingToken,
    GroupState,
    NodeId,
)
from model.lab import lab_file
from model.status.view import (
    GroupView,
    ProblemView,
    RunPhase,
    RunView,
    View,
)
from orchestrator.driver.project_record import definition_of
from orchestrator.observe.snapshot import Snapshot
from orchestrator.observe.why.current_state import describe

LAB = """cluster = { name = "WHY" }
node = [{ name = "A" }]
lun = [{ id = 1, size = "16 MiB" }]
vm = [{ name = "D1", lun = 1 }]
"""


@pytest.mark.parametrize(
    ("disk_full", "client_errors", "array_replies", "cause"),
    [
        (False, {}, True, ""),
        (True, {}, True, ": its disk is full"),
        (False, {"D1": "HTTP 500"}, True, ": it is not serving clients (HTTP 500)"),
        (False, {}, False, ": the array is not responding"),
    ],
)
def test_an_online_vm_is_described_with_its_problem(
    disk_full: bool, client_errors: dict[str, str], array_replies: bool, cause: str
) -> None:
    """`hvc status --check` fails for each of these causes, so "online" alone would be misleading."""
    group = GroupView("D1", GroupState.ONLINE, NodeId(1), FencingToken(1))
    reply = View(NodeId(1), groups=(group,), runs=(RunView("D1", FencingToken(1), disk_full=disk_full),))
    luns = () if array_replies else None
    snapshot = Snapshot(definition_of(lab_file.parse(LAB)), {NodeId(1): reply}, (), luns, client_errors)
    assert describe(snapshot, "D1") == f"D1 is online on A, fencing token 1{cause}."


def test_a_failed_vm_is_described_with_its_failure_and_the_policy() -> None:
    """The failover threshold alone does not tell an operator what to repair before retrying."""
    failure, policy = "could not find Ethernet switch 'Prod' on A (33012)", "the group failed over 2 times"
    problem = ProblemView(policy, None)
    group = GroupView("D1", GroupState.FAILED, NodeId(1), FencingToken(3), reason=failure, problem=problem)
    reply = View(NodeId(1), groups=(group,))
    snapshot = Snapshot(definition_of(lab_file.parse(LAB)), {NodeId(1): reply}, (), ())
    assert describe(snapshot, "D1") == f"D1 is failed on A, fencing token 3: {failure}; {policy}."
    assert [problem.reason for problem in snapshot.problems()] == [f"{failure}; {policy}"]


@pytest.mark.parametrize("phase", [RunPhase.RUNNING, RunPhase.PAUSED])
def test_an_unmonitored_vm_is_described_as_paused_critical_if_it_is(phase: RunPhase) -> None:
    group = GroupView("D1", GroupState.ONLINE, NodeId(1), FencingToken(1), unmonitored=True)
    reply = View(NodeId(1), groups=(group,), runs=(RunView("D1", FencingToken(1), phase),))
    snapshot = Snapshot(definition_of(lab_file.parse(LAB)), {NodeId(1): reply}, (), ())
    assert ("Paused-Critical" in describe(snapshot, "D1")) == (phase is RunPhase.PAUSED)
