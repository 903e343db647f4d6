"""Protected networks: a VM moves off a host that has lost its link to the VM's network."""

import pytest

from model.cluster.policy import Policy
from model.cluster.vocabulary import NodeId
from model.history.facts import FactKind
from model.links.table import LinkKind
from model.scenario.faults import CutLinks, Fault, HealLinks
from model.values import replace
from node.core.vm.interface import Append
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import leader, owners, send_request, set_group, since, wait

NETWORK = "Production"
UNPLUG, HEAL = CutLinks, HealLinks


def running(profile: str = "ws2012r2", policy: Policy | None = None, possible: tuple[int, ...] = ()) -> CheckedWorld:
    """Start three nodes with both VMs on node 1. Only D1 is connected to the network."""
    definition = Plan(nodes=3, vms=2, profile=profile).definition()
    first, second = (replace(group, owner=NodeId(1)) for group in definition.groups)
    first = replace(
        first,
        policy=policy or Policy(),
        possible=tuple(NodeId(node) for node in possible),
        vm=replace(first.vm, network=NETWORK),
    )
    world = CheckedWorld(replace(definition, groups=(first, second)), 1)
    world.start()
    wait(world, 60)
    assert owners(world) == {"D1": 1, "D2": 1}
    return world


def inject(world: CheckedWorld, kind: type[Fault], *nodes: int) -> int:
    """Unplug or reconnect the network cable of each node. Return the current time."""
    for node in nodes:
        name = f"HyperV-{node}"
        FaultInjector(world).inject(CutLinks.of(name, LinkKind.NETWORK, NETWORK) if kind is UNPLUG else HealLinks(name))
    return world.now


@pytest.mark.conforms("vm-network-health")
def test_vm_is_live_migrated_to_host_with_link() -> None:
    """Event 1255 gives the reason. D1 goes to node 3 because node 2 has no link either; D2 stays."""
    world = running()
    machines = world.machines
    boots = machines[NodeId(1)].vms["D1"].core.boots
    began = inject(world, UNPLUG, 1, 2)
    wait(world, 4)
    assert owners(world) == {"D1": 1, "D2": 1}, "the link has one LooksAlive interval to recover"
    wait(world, 20)
    assert owners(world) == {"D1": 3, "D2": 1}
    assert machines[NodeId(3)].vms["D1"].core.boots == boots, "the VM should not reboot"
    (critical,) = since(world, began, FactKind.NETWORK_CRITICAL)
    assert critical.kind.event_id == 1255
    assert "'Production' has no link on HyperV-1; live-migrating the VM to HyperV-3" in critical.reason
    assert world.checker.problems() == []


@pytest.mark.conforms("vm-network-health")
def test_vm_stays_until_some_host_has_link() -> None:
    """One event reports that no host has the link. The VM's clients get no reply in the meantime."""
    world = running()
    began = inject(world, UNPLUG, 1, 2, 3)
    wait(world, 60)
    served = world.clients.acknowledged_count
    wait(world, 30)
    assert owners(world)["D1"] == 1
    assert world.machines[NodeId(1)].cables.deliver("D1", world.clients.serving["D1"][0], Append(10**6, b"x")) is False
    assert world.clients.acknowledged_count > served, "D2 is on another network"
    (critical,) = since(world, began, FactKind.NETWORK_CRITICAL)
    assert critical.reason.endswith("no other eligible node has that link")
    inject(world, HEAL, 2)
    wait(world, 10)
    assert owners(world)["D1"] == 2
    assert world.checker.problems() == []


@pytest.mark.conforms("vm-network-health")
def test_link_loss_shorter_than_looks_alive_interval_moves_nothing() -> None:
    world = running()
    began = inject(world, UNPLUG, 1)
    wait(world, 3)
    inject(world, HEAL, 1)
    wait(world, 30)
    assert owners(world)["D1"] == 1
    assert since(world, began, FactKind.NETWORK_CRITICAL) == []


@pytest.mark.conforms("vm-network-health")
def test_unprotected_network_does_not_move_vm() -> None:
    """Protection is off or, before 2012 R2, unavailable. Enabling it at run time moves the VM."""
    old = running("ws2012")
    inject(old, UNPLUG, 1)
    wait(old, 30)
    assert owners(old)["D1"] == 1
    world = running(policy=Policy(protected_network=False))
    inject(world, UNPLUG, 1)
    wait(world, 30)
    assert owners(world)["D1"] == 1
    group = leader(world).core.replica.database.groups["D1"].definition
    assert send_request(world, set_group("D1", Policy(), group.preferred, group.possible)).ok
    wait(world, 30)
    assert owners(world)["D1"] != 1


@pytest.mark.conforms("vm-network-health")
def test_vm_that_cannot_move_stays_and_logs_reason() -> None:
    for world, expected in (
        (running(policy=Policy(locked_from_moving=True)), "locked against moves"),
        (running(possible=(1, 2)), "no other eligible node"),
    ):
        began = inject(world, UNPLUG, 1, 2)
        wait(world, 30)
        assert owners(world)["D1"] == 1
        (critical,) = since(world, began, FactKind.NETWORK_CRITICAL)
        assert expected in critical.reason


@pytest.mark.conforms("vm-network-health")
def test_link_state_survives_leader_change_and_service_restart() -> None:
    """The leader learns it from heartbeats, and the host reports it to a restarted cluster service."""
    world = running()
    inject(world, UNPLUG, 2)
    world.machines[NodeId(2)].kill()
    wait(world, 30)
    world.machines[NodeId(2)].start()
    wait(world, 60)
    first = leader(world)
    first.kill()
    wait(world, 60)
    first.start()
    wait(world, 60)
    inject(world, UNPLUG, *(node for node in (1, 3) if owners(world)["D1"] == node))
    wait(world, 30)
    assert owners(world)["D1"] != 2
    assert world.checker.problems() == []


@pytest.mark.conforms("vm-network-health")
def test_failback_waits_for_link_on_preferred_owner() -> None:
    definition = Plan(nodes=2, vms=1).definition()
    policy = Policy(auto_failback=True)
    group = replace(
        definition.groups[0],
        owner=NodeId(1),
        preferred=(NodeId(1),),
        policy=policy,
        vm=replace(definition.groups[0].vm, network=NETWORK),
    )
    world = CheckedWorld(replace(definition, groups=(group,)), 1)
    world.start()
    wait(world, 60)
    inject(world, UNPLUG, 1)
    wait(world, 30)
    assert owners(world) == {"D1": 2}
    world.machines[NodeId(1)].kill()
    wait(world, 40)
    world.machines[NodeId(1)].start()
    wait(world, 60)
    assert owners(world) == {"D1": 2}
    inject(world, HEAL, 1)
    wait(world, 30)
    assert owners(world) == {"D1": 1}
