"""Health conditions that are too brief to observe in a running lab."""

import pytest

from model.cluster.core_groups import WITNESS, CoreGroups, CoreResource
from model.cluster.vocabulary import FencingToken, LunId, NodeId, NodeState, NodeStatus, ResourceState, ServiceState
from model.lab.scenario_file import parse
from model.status.cluster_view import ClusterView
from model.status.health import Health, LabState, problems, verdict
from model.status.view import GroupView, NodeView, RouteView, RunView, View
from model.values import replace

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)
D1 = (RunView("D1", FencingToken(1)),)


def lab_with(votes: tuple[int, ...], witness_votes: int | None = None, *, forced: bool = False) -> LabState:
    """Return a lab with one Up node for each entry of `votes`. D1 runs on HyperV-1."""
    text = f'why = "a test"\n[lab]\nnodes = {len(votes)}\nvms = 1\n[[step]]\ndo = "heal"\n'
    definition = parse("test", text).definition
    nodes = tuple(NodeView(n.id, n.name, dynamic_weight=vote) for n, vote in zip(definition.nodes, votes, strict=True))
    view = View(ONE, nodes=nodes, groups=(GroupView("D1", owner=ONE),), forced=forced)
    if witness_votes is not None:
        view = replace(view, witness_lun=LunId(1), witness_dynamic_weight=witness_votes)
    views = {node.id: replace(view, node=node.id, runs=D1 if node.id == ONE else ()) for node in nodes}
    return LabState(ClusterView(definition, views))


def with_views(lab: LabState, *views: View) -> LabState:
    """Return the lab in which only these nodes reply."""
    return replace(lab, cluster=ClusterView(lab.cluster.definition, {view.node: view for view in views}))


def texts(lab: LabState) -> list[str]:
    return [problem.text for problem in problems(lab)]


@pytest.mark.parametrize(
    ("votes", "witness_votes", "expected"),
    [
        ((1, 1, 1), 0, []),
        ((1, 1), 1, []),
        ((1, 0), None, []),
        ((1, 1, 0), 1, ["HyperV-3 has no vote yet"]),
        ((1, 0), 1, ["HyperV-2 has no vote yet"]),
        ((1, 1, 0, 0), None, ["HyperV-3 has no vote yet", "HyperV-4 has no vote yet"]),
        ((1, 1), 0, ["the witness has no vote"]),
    ],
)
def test_missing_votes_are_problems(votes: tuple[int, ...], witness_votes: int | None, expected: list[str]) -> None:
    """Only a tie breaker, or a witness with an odd number of nodes, has no vote in a healthy lab."""
    assert texts(lab_with(votes, witness_votes)) == expected


def test_failed_witness_is_a_problem_before_it_has_lost_its_vote() -> None:
    lab = lab_with((1, 1), 1)
    core = CoreGroups().with_resource(CoreResource(WITNESS, state=ResourceState.FAILED))
    views = [replace(view, core=core) for view in lab.cluster.replies.values()]
    assert texts(with_views(lab, *views)) == ["the witness has no vote"]


def test_forced_quorum_is_degraded() -> None:
    assert verdict(lab_with((1, 1, 1), forced=True)) is Health.DEGRADED


@pytest.mark.parametrize(
    ("node", "running", "expected"),
    [(ONE, (), "is not running on its owner HyperV-1"), (TWO, D1, "also runs on HyperV-2")],
)
def test_online_vm_must_run_only_on_its_owner(node: NodeId, running: tuple[RunView, ...], expected: str) -> None:
    lab = lab_with((1, 1, 1))
    views = (replace(view, runs=running) if view.node == node else view for view in lab.cluster.replies.values())
    assert texts(with_views(lab, *views)) == [f"D1 {expected}"]


def test_vm_of_a_silent_owner_is_unknown_and_vm_of_a_dead_owner_is_not_running() -> None:
    lab = lab_with((1, 1, 1))
    lab = with_views(lab, lab.cluster.replies[TWO], lab.cluster.replies[THREE])
    assert texts(lab)[-1] == "D1 is in an unknown state, because its owner HyperV-1 is not responding"
    assert texts(replace(lab, stopped={"HyperV-1": "dead"}))[-1] == "D1 is not running on its owner HyperV-1"


def test_each_process_is_reported_once() -> None:
    """A dead node is also silent and down, and a joining node is also down; only the most specific state is listed."""
    lab = lab_with((1, 1, 1))
    first, *others = lab.cluster.nodes
    view = replace(lab.cluster.replies[ONE], nodes=(first, *(replace(node, state=NodeState.DOWN) for node in others)))
    joining = View(TWO, ServiceState.JOINING, quorum=False, routes=(RouteView("A", ONE, up=True),))
    assert texts(with_views(lab, replace(view, routes=()), joining))[0] == "HyperV-2 is cut off from other nodes"
    view = replace(view, routes=(RouteView("A", TWO, up=True),))
    lab = replace(with_views(lab, view, joining), array_replies=False)
    assert texts(lab) == ["HyperV-2 is joining", "HyperV-3 is not responding", "the array is not responding"]
    dead = replace(lab, stopped={"san": "dead", "HyperV-3": "dead"})
    assert texts(dead) == ["san is dead", "HyperV-3 is dead", "HyperV-2 is joining"]


def test_a_quarantined_node_is_reported_with_the_remedy() -> None:
    """Starting the node again does not help, so "is down" would be misleading."""
    lab = lab_with((1, 1, 0))
    *others, last = lab.cluster.nodes
    nodes = (*others, replace(last, state=NodeState.DOWN, status=NodeStatus.QUARANTINED))
    assert texts(with_views(lab, *(replace(view, nodes=nodes) for view in lab.cluster.replies.values()))) == [
        "HyperV-3 is in quarantine after repeated failures (end it with `hvc start HyperV-3 --clear-quarantine`)"
    ]


def test_unusable_catalog_degrades_the_lab_until_an_operator_acts() -> None:
    lab = lab_with((1, 1, 1))
    definition = replace(lab.cluster.definition, catalog_problems=((LunId(7), "LUN 7 has a damaged catalog"),))
    lab = LabState(ClusterView(definition, lab.cluster.replies))
    assert verdict(lab) is Health.DEGRADED
    assert [(problem.subject, problem.needs_operator) for problem in problems(lab)] == [("LUN 7", True)]


def test_vm_with_a_disconnected_adapter_needs_an_operator() -> None:
    lab = lab_with((1, 1, 1))
    (role,) = lab.cluster.definition.groups
    role = replace(role, vm=replace(role.vm, adapter_connected=False))
    cluster = replace(lab.cluster, definition=replace(lab.cluster.definition, groups=(role,)))
    (problem,) = problems(replace(lab, cluster=cluster, client_errors={role.name: "no reply"}))
    assert (problem.subject, problem.needs_operator) == (role.name, True)
