"""VMs without a cluster role: they stay on their host, and start and stop with it."""

import pytest

from model import operations as op
from model.cluster.policy import Policy
from model.cluster.vocabulary import GroupState, NodeId
from model.vms import unclustered
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.lab import boots, database, group_of, owners, perform, requested, running, send_request, wait

HOST = NodeId(2)


@pytest.fixture
def world() -> CheckedWorld:
    """D1 and D2 run on HyperV-2, and D1 has no role. Its start action is StartIfRunning."""
    world = running(Plan(nodes=3, vms=2, connection_loss_detection=True), HOST, HOST)
    perform(world, op.RemoveRole("D1"), op.SetVm("D1", {"AutomaticStartAction": "StartIfRunning"}))
    return world


def restart_host(world: CheckedWorld) -> None:
    world.machines[HOST].kill()
    wait(world, 40)
    assert owners(world).keys() == {"D2"}
    world.machines[HOST].start()
    wait(world, 40)


def test_role_is_added_and_removed_without_restarting_the_vm(world: CheckedWorld) -> None:
    before = group_of(world, "D2")
    perform(world, op.SetGroup("D2", {"priority": "high"}), op.SetAffinityRule("R", "same-node", add=("D2",)))
    perform(world, op.RemoveRole("D2"))
    assert (group_of(world, "D2").definition.policy, world.definition.groups[1].possible) == (
        unclustered.POLICY,
        (HOST,),
    )
    assert world.machines[HOST].core.replica.database.rules[0].groups == ()
    perform(world, op.AddRole("D2"))
    after = group_of(world, "D2")
    assert (after.fencing_token, boots(world, "D2"), after.definition.policy) == (before.fencing_token, 1, Policy())
    world.machines[HOST].kill()
    wait(world, 40)
    assert owners(world)["D2"] != HOST


@pytest.mark.parametrize(
    ("action", "was_running", "runs"),
    [
        ("Nothing", True, False),
        ("StartIfRunning", True, True),
        ("StartIfRunning", False, False),
        ("Start", False, True),
    ],
)
def test_vm_is_down_with_its_host_and_returns_by_its_start_action(
    world: CheckedWorld, action: str, was_running: bool, runs: bool
) -> None:
    perform(
        world,
        op.SetVm("D1", {"AutomaticStartAction": action}),
        op.PowerVm("D1", "start" if was_running else "turn-off"),
    )
    restart_host(world)
    assert owners(world).get("D1") == (HOST if runs else None)
    assert group_of(world, "D1").owner == HOST


def test_drain_leaves_the_vm_running_and_the_paused_host_can_start_it(world: CheckedWorld) -> None:
    reply = send_request(world, op.Pause("HyperV-2", drain=True))
    assert (reply.ok, "D1" in reply.text, boots(world, "D1")) == (True, True, 1)
    perform(world, op.PowerVm("D1", "shut-down"), op.PowerVm("D1", "start"))
    assert owners(world)["D1"] == HOST != owners(world)["D2"]


@pytest.mark.parametrize(("action", "expected_boots"), [("Save", 2), ("ShutDown", 3)])
def test_stopping_the_node_applies_the_stop_action(world: CheckedWorld, action: str, expected_boots: int) -> None:
    perform(
        world, op.PowerVm("D1", "turn-off"), op.SetVm("D1", {"AutomaticStopAction": action}), op.PowerVm("D1", "start")
    )
    assert send_request(world, op.Stop("HyperV-2"), node=HOST).ok
    assert (set(owners(world)), group_of(world, "D1").power.saved) == ({"D2"}, action == "Save")
    world.machines[HOST].start()
    wait(world, 40)
    assert (owners(world)["D1"], boots(world, "D1")) == (HOST, expected_boots)


@pytest.mark.parametrize("kind", ["live", "quick"])
def test_explicit_move_gives_the_vm_a_new_host(world: CheckedWorld, kind: op.MoveType) -> None:
    assert send_request(world, op.Move("D1", "HyperV-3", kind)).ok
    assert (owners(world)["D1"], world.definition.groups[0].possible, boots(world, "D1")) == (3, (3,), 1)


def test_vm_stays_on_its_host_if_that_dies_in_a_live_migration(world: CheckedWorld) -> None:
    world.machines[NodeId(1)].deliver(requested(op.Move("D1", "HyperV-3")))
    wait(world, 0.2)
    assert group_of(world, "D1").migrates
    restart_host(world)
    assert owners(world)["D1"] == HOST


def test_what_needs_a_role_is_refused(world: CheckedWorld) -> None:
    before = database(world)
    for operation in (
        op.SetGroup("D1", {"possible": []}), op.SetAffinityRule("R", "same-node", add=("D1",)), op.Move("D1"),
        op.SetGroupSet("S", add=("D1",)), op.RemoveRole("D1"), op.SetDescription("x", group="D1"),
    ):  # fmt: skip
        reply = send_request(world, operation, seconds=1)
        assert (reply.ok, "D1 is not clustered" in reply.text) == (False, True)
    assert database(world) == before


def test_vm_on_a_dead_host_cannot_be_moved_started_or_clustered(world: CheckedWorld) -> None:
    world.machines[HOST].kill()
    wait(world, 40)
    for operation in (op.Move("D1", "HyperV-3"), op.AddRole("D1"), op.PowerVm("D1", "start")):
        assert "HyperV-2, is down" in send_request(world, operation, seconds=1).text
    assert group_of(world, "D1").state is GroupState.OFFLINE


def test_vm_on_a_new_switch_moves_only_to_a_host_that_has_it(world: CheckedWorld) -> None:
    perform(world, op.AddSwitch("Lab", "HyperV-2"), op.SetVm("D1", {"NetworkAdapter0.SwitchName": "lab"}))
    assert send_request(world, op.AddSwitch("LAB", "HyperV-2"), seconds=1).code == "exists"
    assert send_request(world, op.Move("D1", "HyperV-3"), seconds=1).code == "incompatible"
    perform(world, op.AddSwitch("lab", "HyperV-3"), op.Move("D1", "HyperV-3"))
    assert (owners(world)["D1"], world.definition.networks) == (3, ("Lab",))
