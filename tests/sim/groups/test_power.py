"""Off, Saved and Paused are different states, whatever the VM's OfflineAction is."""

import pytest

from model import operations as op
from model.cluster.vocabulary import GroupState
from model.history.fact_codes import FactCode
from model.history.facts import FactKind
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.lab import boots, group_of, leader, perform, requested, running, send_request, since, wait


@pytest.fixture
def world() -> CheckedWorld:
    return running(Plan(nodes=3, vms=1, connection_loss_detection=True), 2)


def power(world: CheckedWorld, *actions: op.PowerAction) -> None:
    perform(world, *(op.PowerVm("D1", action) for action in actions))


def is_suspended(world: CheckedWorld) -> bool:
    return world.machines[group_of(world, "D1").owner].vms["D1"].core.suspended


@pytest.mark.parametrize(
    ("offline_action", "actions", "saved"),
    [
        ("save", ("shut-down",), False),
        ("save", ("turn-off",), False),
        ("turn-off", ("save",), True),
        ("save", ("pause", "save"), True),
        ("save", ("save", "turn-off"), False),
        ("save", ("save", "discard-saved-state"), False),
    ],
)
def test_only_a_saved_vm_starts_without_booting(
    world: CheckedWorld, offline_action: str, actions: tuple[op.PowerAction, ...], saved: bool
) -> None:
    perform(world, op.SetGroup("D1", {"offline_action": offline_action}))
    power(world, *actions)
    assert (group_of(world, "D1").state, group_of(world, "D1").power.saved) == (GroupState.OFFLINE, saved)
    power(world, "start")
    assert (boots(world, "D1"), is_suspended(world)) == (1 if saved else 2, False)
    perform(world, op.Offline("D1"))
    assert group_of(world, "D1").power.saved is (offline_action == "save")


def test_paused_vm_stays_paused_in_a_live_migration_but_not_in_a_failover(world: CheckedWorld) -> None:
    power(world, "pause")
    perform(world, op.Move("D1", "HyperV-3"))
    assert (is_suspended(world), group_of(world, "D1").state) == (True, GroupState.ONLINE)
    power(world, "resume")
    assert (is_suspended(world), boots(world, "D1")) == (False, 1)
    power(world, "pause")
    world.machines[group_of(world, "D1").owner].kill()
    wait(world, 40)
    assert (is_suspended(world), group_of(world, "D1").power.paused) == (False, False)


def test_bringing_a_paused_vm_online_resumes_it(world: CheckedWorld) -> None:
    power(world, "pause")
    perform(world, op.Online("D1"))
    assert not is_suspended(world)


@pytest.mark.parametrize("volumes", [0, 1])
def test_real_vm_is_paused_saved_and_restored(volumes: int) -> None:
    world = running(Plan(nodes=2, vms=1, volumes=volumes, real_vms=1))
    power(world, "pause")
    assert is_suspended(world)
    power(world, "save")
    assert group_of(world, "D1").power.saved
    perform(world, op.Online("D1"))
    starts = [fact.code for fact in since(world, 0, FactKind.VM_ONLINE)]
    assert starts == [FactCode.BOOTED, FactCode.RESTORED]


@pytest.mark.parametrize("graceful", [True, False])
def test_saved_vm_leaves_a_node_that_goes_down_and_stays_saved(world: CheckedWorld, graceful: bool) -> None:
    power(world, "save")
    host = world.machines[group_of(world, "D1").owner]
    if graceful:
        host.deliver(requested(op.Shutdown(host.name)))
    else:
        host.kill()
    wait(world, 40)
    group = group_of(world, "D1")
    assert (group.owner != host.node, group.is_off, group.power.saved) == (True, True, True)
    power(world, "start")
    assert boots(world, "D1") == 1


def test_reset_boots_the_vm_on_its_owner(world: CheckedWorld) -> None:
    power(world, "reset")
    assert (boots(world, "D1"), group_of(world, "D1").owner) == (2, 2)


def test_turning_off_interrupts_a_save_which_then_fails(world: CheckedWorld) -> None:
    leader(world).deliver(requested(op.PowerVm("D1", "save"), 7))
    wait(world, 1)
    assert send_request(world, op.PowerVm("D1", "turn-off"), seconds=1).ok
    assert not leader(world).replies[7].ok


def test_action_that_does_not_fit_the_state_is_refused(world: CheckedWorld) -> None:
    def accepts(*actions: op.PowerAction) -> list[bool]:
        return [send_request(world, op.PowerVm("D1", action), seconds=1).ok for action in actions]

    assert accepts("discard-saved-state", "pause", "shut-down") == [False, True, False]
    power(world, "save")
    assert accepts("shut-down", "pause", "resume", "reset", "save") == [False, False, False, False, True]
    assert not send_request(world, op.SetVm("D1", {"Processor.Count": 2}), seconds=1).ok
