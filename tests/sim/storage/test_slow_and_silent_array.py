"""A slow array is waited for, a silent one is noticed, and neither moves a VM (decision 0050)."""

import pytest

from model.cluster.properties import PROFILES
from model.cluster.vocabulary import US_PER_S, NodeId
from model.history.facts import FactKind
from model.scenario.faults import CutLinks, HealLinks, HoldPath
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from sim.world.interface import InvariantViolation
from tests.mutants.catalogue import named
from tests.mutants.patching import applied
from tests.sim.lab import owners, running, since, wait
from tests.sim.slow_links import delay_array


def cut(world: CheckedWorld, *nodes: int) -> None:
    for node in nodes:
        FaultInjector(world).inject(CutLinks(f"HyperV-{node}", ("array",)))


def silence_owner_first(world: CheckedWorld) -> None:
    cut(world, 1)
    wait(world, 8)
    cut(world, *list(world.machines)[1:])
    wait(world, 20)


@pytest.mark.parametrize("nodes", [2, 3])
@pytest.mark.parametrize("profile", PROFILES)
def test_silent_and_then_slow_array_stops_no_vm(profile: str, nodes: int) -> None:
    world = running(Plan(nodes=nodes, vms=2, volumes=1, on_volumes=1, profile=profile), 1, 1)
    began = world.now
    silence_owner_first(world)
    FaultInjector(world).inject(HealLinks())
    wait(world, 10)
    delay_array(world, 25 * US_PER_S)
    wait(world, 100)
    assert since(world, began, FactKind.VM_STOPPED) == []
    assert owners(world) == {"D1": 1, "D2": 1}


def test_checker_finds_failover_to_host_without_storage() -> None:
    world = running(Plan(nodes=3, vms=1), 1)
    with applied(named("failover_trusts_unverified_paths")), pytest.raises(InvariantViolation, match="lack of storage"):
        silence_owner_first(world)


def test_checker_does_not_count_a_reply_on_an_abandoned_session_as_storage() -> None:
    world = running(Plan(nodes=2, vms=1, paths=1), 1)
    FaultInjector(world).inject(HoldPath("HyperV-1", delay_s=29))
    wait(world, 20)
    FaultInjector(world).inject(HoldPath("HyperV-1", delay_s=44))  # prevents a new login
    wait(world, 15)
    assert world.machines[NodeId(1)].array_lost_at is not None


def test_vm_goes_directly_to_the_only_host_with_storage() -> None:
    world = running(Plan(nodes=3, vms=1), 1)
    began = world.now
    cut(world, 1)
    wait(world, 8)
    cut(world, 2)
    wait(world, 25)
    assert {fact.node for fact in since(world, began, FactKind.DISK_ARBITRATING)} == {3}
    assert owners(world) == {"D1": 3}


def test_idle_host_notices_silent_path() -> None:
    world = running(Plan(nodes=3, vms=1), 1)
    cut(world, 3)
    wait(world, 17)
    assert not any(path.up for path in world.machines[NodeId(3)].view().paths)


def test_login_without_answered_command_is_not_a_working_path() -> None:
    world = running(Plan(nodes=3, vms=1), 1)
    delay_array(world, 200 * US_PER_S)
    wait(world, 70)
    host = world.machines[NodeId(1)]
    assert host.core.paths()
    assert not any(path.up for path in host.view().paths)


def test_slow_commands_are_measured_and_recorded_once() -> None:
    world = running(Plan(nodes=3, vms=1), 1)
    began = world.now
    delay_array(world, 12 * US_PER_S)
    wait(world, 11)
    assert 9 * US_PER_S < world.machines[NodeId(1)].view().oldest_command_us <= 11 * US_PER_S
    wait(world, 40)
    delay_array(world, 0)
    wait(world, 20)
    for kind in (FactKind.PATH_SLOW, FactKind.PATH_RECOVERED):
        assert sorted(fact.node for fact in since(world, began, kind)) == [1, 2, 3]
    assert since(world, began, FactKind.PATH_DOWN) == []


def test_redirected_vm_waits_for_slow_array() -> None:
    world = running(Plan(nodes=3, vms=1, volumes=1, on_volumes=1), 1)
    cut(world, 1)
    wait(world, 30)
    began = world.now
    delay_array(world, 12 * US_PER_S)
    wait(world, 90)
    assert since(world, began, FactKind.PATH_DOWN) == []
    assert owners(world) == {"D1": 1}
