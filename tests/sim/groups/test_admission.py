"""Every path that gives a group to a node applies the same checks, and reports why a node cannot take it."""

from collections.abc import Callable

import pytest

from model import operations as op
from model.cluster.policy import AffinityRule, Policy, Priority, RuleKind
from model.cluster.vocabulary import GroupState, NodeId
from model.history.facts import FactKind
from model.scenario.faults import CutLinks
from model.values import replace
from node.core.interface import events as ev
from node.core.interface.requests import Request
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import leader, owners, send_request, set_group, since, wait

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)
PROMPT_S = 0.5
"""Virtual seconds within which a refusal arrives: less than one heartbeat, and far less than any timeout."""


def lab(*first_owners: int, memory_mb: tuple[int, ...] = (1500, 1500), **policies: Policy) -> CheckedWorld:
    """Start a lab with one node for each of `memory_mb` and one VM of 1024 MB for each of `first_owners`."""
    definition = Plan(nodes=len(memory_mb), vms=len(first_owners), profile="ws2012r2").definition()
    nodes = tuple(replace(node, memory_mb=mb) for node, mb in zip(definition.nodes, memory_mb, strict=True))
    groups = tuple(
        replace(
            group,
            owner=NodeId(owner),
            policy=policies.get(group.name, Policy()),
            vm=replace(group.vm, network="Production"),
        )
        for group, owner in zip(definition.groups, first_owners, strict=True)
    )
    world = CheckedWorld(replace(definition, nodes=nodes, groups=groups), 1)
    world.start()
    wait(world, 30)
    return world


def status(world: CheckedWorld, name: str) -> tuple[GroupState, int]:
    """Return the state and the owner of a group, as status commands show them."""
    machine = leader(world)
    (group,) = (group for group in machine.core.view(machine.core.out.now).groups if group.name == name)
    return group.state, group.owner


def events(world: CheckedWorld, began: int, name: str) -> list[int]:
    """Return the ids of the events about a group since `began`."""
    return [fact.kind.event_id for fact in since(world, began) if fact.kind.event_id and fact.get("group") == name]


def fill(world: CheckedWorld) -> None:
    assert send_request(world, op.Online("D2"), seconds=20).ok


def forbid_owner(world: CheckedWorld) -> None:
    assert send_request(world, set_group("D1", Policy(), (), (ONE,)), seconds=1).ok


def pause(world: CheckedWorld) -> None:
    assert send_request(world, op.Pause("HyperV-2"), seconds=1).ok


def kill(world: CheckedWorld) -> None:
    world.machines[TWO].kill()
    wait(world, 30)


def unplug(world: CheckedWorld) -> None:
    FaultInjector(world).inject(CutLinks("HyperV-2", ("network",)))
    wait(world, 3)


@pytest.mark.parametrize(
    ("block", "reason"),
    [
        (fill, "HyperV-2 has 476 MB of free memory but D1 needs 1024 MB (0x8007000E)"),
        (forbid_owner, "HyperV-2 is not among the possible owners of D1"),
        (pause, "HyperV-2 is paused"),
        (kill, "HyperV-2 is down"),
        (unplug, "network 'Production' has no link on HyperV-2"),
    ],
)
def test_moves_and_drains_are_refused_for_the_same_reason(block: Callable[[CheckedWorld], None], reason: str) -> None:
    world = lab(1, 2, D2=Policy(Priority.NO_AUTO_START))
    block(world)
    kinds: tuple[op.MoveType, ...] = ("live", "quick")
    requests: list[op.Operation] = [op.Move("D1", node, kind) for node in ("HyperV-2", None) for kind in kinds]
    requests += [op.Pause("HyperV-1", drain=True, to=node) for node in ("HyperV-2", None)]
    for request in requests:
        reply = send_request(world, request, seconds=PROMPT_S)
        assert not reply.ok
        assert reason in reply.text, request
    assert owners(world)["D1"] == ONE


def test_move_to_full_host_logs_event_21502() -> None:
    world = lab(1, 2)
    began = world.now - 1
    assert send_request(world, op.Move("D1", "HyperV-2"), seconds=PROMPT_S).code == "no-memory"
    assert events(world, began, "D1") == [21502]


@pytest.mark.parametrize("kind", ["live", "quick"])
def test_simultaneous_moves_do_not_share_the_free_memory(kind: op.MoveType) -> None:
    world = lab(1, 2, memory_mb=(1500, 1500, 1500))
    machine = leader(world)
    for ticket, name in enumerate(("D1", "D2")):
        machine.deliver(ev.Requested(ticket, Request(op.Move(name, "HyperV-3", type=kind))))
    wait(world, 60)
    assert [machine.replies[ticket].code for ticket in (0, 1)] == ["ok", "no-memory"]
    assert owners(world) == {"D1": THREE, "D2": TWO}


def test_immediate_failback_respects_possible_owners() -> None:
    world = lab(1, 1, memory_mb=(2500, 2500))
    assert send_request(world, op.Pause("HyperV-1", drain=True)).ok
    assert send_request(world, set_group("D1", Policy(), (), (TWO,)), seconds=1).ok
    assert send_request(world, op.Resume("HyperV-1", "immediate")).ok
    assert owners(world) == {"D1": TWO, "D2": ONE}


def test_failover_prefers_a_node_with_the_network_but_starts_without_it() -> None:
    world = lab(1, memory_mb=(0, 0, 0))
    unplug(world)
    began = world.now
    world.machines[ONE].kill()
    wait(world, 60)
    assert [fact.get("owner") for fact in since(world, began, FactKind.GROUP_ASSIGNED)] == [THREE]
    world.machines[THREE].kill()
    wait(world, 60)
    assert owners(world) == {"D1": TWO}


def test_vm_without_memory_after_failover_is_failed_until_memory_is_free() -> None:
    world = lab(1, 2)
    began = world.now
    world.machines[ONE].kill()
    wait(world, 120)
    assert status(world, "D1") == (GroupState.FAILED, ONE)
    assert events(world, began, "D1") == [21502, 1069, 1205]
    assert "1024 MB" in since(world, began, FactKind.VM_START_FAILED)[0].reason
    reply = send_request(world, op.Online("D1"), seconds=PROMPT_S)
    assert (reply.ok, "476 MB" in reply.text) == (False, True)
    assert send_request(world, op.Offline("D2")).ok
    assert owners(world) == {"D1": TWO}


def test_starting_a_vm_without_memory_fails_promptly() -> None:
    world = lab(1, 2, 1, D3=Policy(Priority.NO_AUTO_START))
    reply = send_request(world, op.Online("D3"), seconds=PROMPT_S)
    assert (reply.ok, "insufficient resources" in reply.text) == (False, True)
    assert status(world, "D3") == (GroupState.FAILED, ONE)
    assert send_request(world, op.Offline("D3"), seconds=PROMPT_S).ok
    assert status(world, "D3") == (GroupState.OFFLINE, ONE)


def test_group_without_an_available_owner_logs_event_1205() -> None:
    world = lab(1)
    pause(world)
    began = world.now
    world.machines[ONE].kill()
    wait(world, 60)
    assert events(world, began, "D1") == [1205]
    assert "HyperV-2 is paused" in send_request(world, op.Online("D1"), seconds=PROMPT_S).text


@pytest.mark.parametrize("target", ["HyperV-2", None])
def test_offline_vm_moves_to_a_full_host_and_stays_offline(target: str | None) -> None:
    world = lab(1, 2)
    assert send_request(world, op.Offline("D1"), seconds=20).ok
    assert send_request(world, op.Move("D1", target), seconds=20).text == "D1 is offline on HyperV-2, fencing token 1"
    assert status(world, "D1") == (GroupState.OFFLINE, TWO)
    assert send_request(world, op.Offline("D2"), seconds=20).ok
    assert send_request(world, op.Online("D1"), seconds=30).ok
    assert owners(world) == {"D1": TWO}


def test_failed_vm_moves_and_stays_failed() -> None:
    world = lab(1, 2)
    kill(world)
    assert (
        send_request(world, op.Move("D2", "HyperV-1"), seconds=10).text == "D2 is failed on HyperV-1, fencing token 1"
    )
    assert status(world, "D2") == (GroupState.FAILED, ONE)


def test_drain_failback_and_eviction_move_offline_groups() -> None:
    world = lab(1, memory_mb=(0, 0, 0), D1=Policy(Priority.NO_AUTO_START))
    assert send_request(world, op.Pause("HyperV-1", drain=True), seconds=2).ok
    assert status(world, "D1") == (GroupState.OFFLINE, TWO)
    assert send_request(world, op.Resume("HyperV-1", "immediate"), seconds=2).ok
    assert status(world, "D1") == (GroupState.OFFLINE, ONE)
    assert send_request(world, op.RemoveNode("HyperV-1"), seconds=20).ok
    assert status(world, "D1") == (GroupState.OFFLINE, TWO)


def test_enforced_anti_affinity_binds_running_groups_only() -> None:
    world = lab(1, 2, memory_mb=(0, 0))
    apart = AffinityRule("apart", RuleKind.DIFFERENT_NODE, ("D1", "D2"))
    assert send_request(world, op.SetAffinityRule.of(apart), seconds=1).ok
    assert "'apart' forbids D1" in send_request(world, op.Move("D1", "HyperV-2"), seconds=PROMPT_S).text
    assert send_request(world, op.Offline("D1"), seconds=20).ok
    assert send_request(world, op.Move("D1", "HyperV-2"), seconds=PROMPT_S).ok
    assert send_request(world, op.Online("D1"), seconds=30).ok
    assert owners(world) == {"D1": ONE, "D2": TWO}
