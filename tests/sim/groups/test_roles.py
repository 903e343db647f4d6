"""Roles with resources: dependency order, restarts, failover, and a resource monitor that crashes or hangs.

The invariant checkers also verify every call to the monitor.
"""

import pytest

from model import operations as op
from model.cluster.definition import Role, VirtualDisk
from model.cluster.policy import Policy, RestartAction
from model.cluster.resources import EntryPoint, ResourceDefinition, ResourcePolicy
from model.cluster.vm import Vm
from model.cluster.vocabulary import GroupState, LunId, NodeId, ResourceState
from model.history.facts import Fact, FactKind
from model.scenario.actions import Submit
from model.scenario.faults import CrashMonitor, CrashResource, Fault, HangMonitor, PartitionNodes, RepairAll
from model.values import replace
from node.core.database.database import Group
from node.core.interface import effects as ef
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import leader, send_request, wait

SCRIPT = "Generic Script"
WEB = (
    ResourceDefinition("Address 1", SCRIPT),
    ResourceDefinition("Address 2", SCRIPT),
    ResourceDefinition("Name", SCRIPT, depends="[Address 1] OR [Address 2]"),
    ResourceDefinition("Web", SCRIPT, depends="[Name] AND [Cluster Disk 2]"),
)
"""Like a file server: a name with an address on either of two networks, and a service that needs name and disk."""


def lab(*resources: ResourceDefinition, nodes: int = 3, profile: str = "ws2012r2") -> CheckedWorld:
    """Start a lab with one role, made of these resources, on node 1."""
    role = Role(
        "Shop",
        VirtualDisk(LunId(2)),
        owner=NodeId(1),
        policy=Policy(restart_threshold=0),
        resiliency_period_ms=0,
        resources=resources or WEB,
        vm=Vm(memory_mb=0),
    )
    definition = replace(Plan(nodes=nodes, vms=0, profile=profile).definition(), groups=(role,))
    world = CheckedWorld(definition, 1)
    world.start()
    wait(world, 60)
    assert world.checker.problems() == []
    return world


def shop(world: CheckedWorld) -> Group:
    """Return the role from the leader's database."""
    return leader(world).core.replica.database.groups["Shop"]


def states(world: CheckedWorld) -> dict[str, str]:
    """Return the state of each resource in the leader's database."""
    return {resource.name: resource.state.name for resource in shop(world).resources}


def inject(world: CheckedWorld, fault: Fault) -> None:
    FaultInjector(world).inject(fault)


def policy(**values: int | RestartAction) -> ResourcePolicy:
    """Return the default resource policy with the given overrides."""
    return replace(ResourcePolicy(), **values)  # type: ignore[arg-type]


def since(world: CheckedWorld, instant: int, kind: FactKind) -> list[Fact]:
    """Return the facts of one kind recorded after `instant`."""
    return [fact for fact in world.facts if fact.kind is kind and fact.at > instant]


def changes(world: CheckedWorld, instant: int) -> list[tuple[str, str]]:
    """Return the resource state transitions after `instant`, in order."""
    found = since(world, instant, FactKind.RESOURCE_CHANGED)
    return [(str(fact.get("resource")), fact.reason.split(":")[0]) for fact in found]


ALL_ONLINE = {"Address 1": "ONLINE", "Address 2": "ONLINE", "Name": "ONLINE", "Web": "ONLINE"}


@pytest.mark.conforms("dependencies")
def test_resources_start_in_dependency_order_and_stop_in_reverse() -> None:
    world = lab()
    assert states(world) == ALL_ONLINE
    came = [name for name, step in changes(world, 0) if step.endswith("to ONLINE")]
    assert came.index("Name") > min(came.index("Address 1"), came.index("Address 2"))
    assert came[-1] == "Web"
    at = world.now
    FaultInjector(world).inject(Submit(op.Offline("Shop")))
    wait(world, 30)
    went = [name for name, step in changes(world, at) if step.endswith("to OFFLINE")]
    assert went[:2] == ["Web", "Name"]
    assert set(went[2:]) == {"Address 1", "Address 2"}
    assert shop(world).state is GroupState.OFFLINE
    assert since(world, at, FactKind.DISK_OFFLINE)


@pytest.mark.conforms("dependencies")
def test_or_dependency_survives_failure_of_one_provider() -> None:
    """Only the failed address is restarted."""
    world = lab()
    at = world.now
    inject(world, CrashResource("Address 1"))
    wait(world, 30)
    assert {name for name, _ in changes(world, at)} == {"Address 1"}
    assert states(world) == ALL_ONLINE
    assert shop(world).fencing_token == 1


@pytest.mark.conforms("dependencies")
def test_dependents_go_offline_before_failed_provider_restarts() -> None:
    world = lab()
    at = world.now
    FaultInjector(world).inject(Submit(op.FailResource("Name")))
    wait(world, 30)
    steps = changes(world, at)
    assert steps.index(("Web", "OFFLINE_PENDING to OFFLINE")) < steps.index(("Name", "OFFLINE to ONLINE_PENDING"))
    assert states(world) == ALL_ONLINE
    assert shop(world).fencing_token == 1


@pytest.mark.conforms("restart-policy", "failover-budget")
def test_role_fails_over_when_restart_threshold_is_exceeded() -> None:
    """With RestartThreshold 1, the second failure within RestartPeriod moves the whole group."""
    world = lab()
    at = world.now
    for _ in range(2):
        inject(world, CrashResource("Web"))
        wait(world, 40)
    assert [fact.get("resource") for fact in since(world, at, FactKind.RESTARTS_SPENT)] == ["Web"]
    assert (shop(world).owner, shop(world).fencing_token) == (2, 2)
    assert states(world) == ALL_ONLINE
    assert world.checker.problems() == []


def test_dont_restart_leaves_resource_failed_and_others_online() -> None:
    """With RestartAction 0 only its dependents go offline. An administrator can bring it online again."""
    once = replace(WEB[2], policy=policy(restart_action=RestartAction.DONT_RESTART))
    world = lab(*WEB[:2], once, WEB[3])
    inject(world, CrashResource("Name"))
    wait(world, 60)
    assert states(world) == {"Address 1": "ONLINE", "Address 2": "ONLINE", "Name": "FAILED", "Web": "OFFLINE"}
    assert shop(world).fencing_token == 1
    FaultInjector(world).inject(Submit(op.Online("Web")))
    wait(world, 30)
    assert states(world) == ALL_ONLINE


def test_restart_no_notify_retries_after_retry_period() -> None:
    """With RestartAction 1 and no restarts left, the resource stays Failed for RetryPeriodOnFailure."""
    alone = replace(
        WEB[3],
        policy=policy(restart_action=RestartAction.RESTART_NO_NOTIFY, retry_period_on_failure_ms=900_000),
    )
    world = lab(*WEB[:3], alone)
    for _ in range(2):
        inject(world, CrashResource("Web"))
        wait(world, 40)
    assert states(world)["Web"] == "FAILED"
    wait(world, 800)
    assert states(world)["Web"] == "FAILED"
    wait(world, 120)
    assert states(world) == ALL_ONLINE
    assert shop(world).fencing_token == 1


def test_resource_fails_after_pending_timeout() -> None:
    """It is terminated and restarted according to its policy, and then its group fails over."""
    world = lab(*(replace(resource, policy=policy(pending_timeout_ms=10_000)) for resource in WEB))
    machine = world.machines[NodeId(1)]
    real = machine.monitor.call

    def never_online(effect: ef.CallResource) -> None:
        if effect.entry is not EntryPoint.ONLINE or effect.resource.name != "Web":
            real(effect)

    machine._performs[ef.CallResource] = never_online
    at = world.now
    inject(world, CrashResource("Web"))
    wait(world, 60)
    reasons = [fact.reason for fact in since(world, at, FactKind.RESOURCE_FAILED)]
    assert any("PendingTimeout" in reason for reason in reasons)
    assert shop(world).owner == 2
    assert states(world) == ALL_ONLINE


def test_monitor_crash_restarts_resources_on_same_node() -> None:
    """Event 1146 is logged, and membership does not change."""
    world = lab()
    at = world.now
    inject(world, CrashMonitor("HyperV-1"))
    wait(world, 30)
    assert since(world, at, FactKind.MONITOR_RESTARTED)
    assert not since(world, at, FactKind.NODE_DOWN)
    assert (shop(world).owner, shop(world).fencing_token) == (1, 1)
    assert states(world) == ALL_ONLINE


def test_deadlocked_call_restarts_monitor() -> None:
    """After DeadlockTimeout (300 s), events 1230 and 1146 are logged and all resources restart."""
    world = lab()
    at = world.now
    inject(world, HangMonitor("HyperV-1"))
    wait(world, 290)
    assert not since(world, at, FactKind.RESOURCE_DEADLOCK)
    wait(world, 40)
    assert since(world, at, FactKind.RESOURCE_DEADLOCK)
    assert len(since(world, at, FactKind.MONITOR_RESTARTED)) == 1
    assert states(world) == ALL_ONLINE
    assert not since(world, at, FactKind.NODE_DOWN)


def test_role_fails_over_when_its_node_dies() -> None:
    """The checkers verify that the disk is reserved first and that the resources then start in order."""
    world = lab()
    world.machines[NodeId(1)].kill()
    wait(world, 60)
    assert (shop(world).owner, shop(world).fencing_token) == (2, 2)
    assert states(world) == ALL_ONLINE


@pytest.mark.conforms("dependencies")
def test_operator_stops_and_starts_single_resource() -> None:
    """Stop-ClusterResource also stops its dependents. Start-ClusterResource also starts its providers."""
    world = lab()
    FaultInjector(world).inject(Submit(op.Offline("Name")))
    wait(world, 20)
    assert states(world) == ALL_ONLINE | {"Name": "OFFLINE", "Web": "OFFLINE"}
    world.machines[NodeId(1)].kill()
    wait(world, 60)
    assert states(world) == ALL_ONLINE | {"Name": "OFFLINE", "Web": "OFFLINE"}, (
        "the requested state should survive a failover"
    )
    FaultInjector(world).inject(Submit(op.Online("Web")))
    wait(world, 20)
    assert states(world) == ALL_ONLINE


def test_starting_role_reports_resources_that_stay_offline() -> None:
    """Each request retries failed resources. Resources that an operator stopped stay offline."""
    once = replace(WEB[3], policy=policy(restart_action=RestartAction.DONT_RESTART))
    world = lab(*WEB[:3], once)
    for machine in world.machines.values():
        machine.monitor.refuses.add("Web")
    assert send_request(world, op.Offline("Shop")).ok
    for _ in range(2):
        reply = send_request(world, op.Online("Shop"))
        assert not reply.ok
        assert "Web failed" in reply.text
    assert not send_request(world, op.Online("Web")).ok
    for machine in world.machines.values():
        machine.monitor.refuses.clear()
    assert send_request(world, op.Online("Shop")).text == "Shop is online"
    assert send_request(world, op.Offline("Web")).ok
    assert send_request(world, op.Online("Shop")).text == "except for Web, Shop is online already"


def test_planned_move_takes_role_offline_first() -> None:
    """Resources have no memory to migrate."""
    world = lab()
    at = world.now
    FaultInjector(world).inject(Submit(op.Move("Shop")))
    wait(world, 60)
    steps = changes(world, at)
    assert steps.index(("Address 1", "OFFLINE_PENDING to OFFLINE")) < steps.index(
        ("Address 1", "OFFLINE to ONLINE_PENDING")
    )
    assert shop(world).fencing_token == 2
    assert not since(world, at, FactKind.MIGRATION_STARTED)
    assert shop(world).resources[0].state is ResourceState.ONLINE


@pytest.mark.conforms("unmonitored")
def test_quorum_loss_ends_role_despite_hung_monitor_and_keeps_vm() -> None:
    """An isolated node terminates its roles immediately. Its VM has a resiliency period of four minutes."""
    plan = Plan(nodes=3, vms=1, profile="ws2016").definition()
    role = Role(
        "Shop",
        VirtualDisk(LunId(3)),
        owner=NodeId(1),
        policy=Policy(restart_threshold=0),
        resiliency_period_ms=0,
        resources=WEB[:3],
        vm=Vm(memory_mb=0),
    )
    world = CheckedWorld(replace(plan, groups=(replace(plan.groups[0], owner=NodeId(1)), role)), 1)
    world.start()
    wait(world, 60)
    host = world.machines[NodeId(1)]
    assert host.monitor.groups() == {"Shop"}
    inject(world, HangMonitor("HyperV-1"))
    FaultInjector(world).inject(PartitionNodes(side=("HyperV-1",)))
    wait(world, 25)
    assert host.monitor.groups() == set()
    assert set(host.vms) == {"D1"}
    FaultInjector(world).inject(RepairAll())
    wait(world, 120)
    assert world.checker.problems() == []


def test_monitor_terminated_twice_restarts_once() -> None:
    """With two stuck calls, the second termination must not fail the resources of the new monitor."""
    world = lab()
    monitor = world.machines[NodeId(1)].monitor
    at = world.now
    monitor.crash()
    wait(world, 0.01)
    monitor.crash()
    wait(world, 30)
    assert len(since(world, at, FactKind.MONITOR_RESTARTED)) == 1
    assert states(world) == ALL_ONLINE


def lab_whose_other_nodes_refuse(name: str, action: RestartAction) -> CheckedWorld:
    """Start the role with `action` for one resource, which comes online only on the first node."""
    resources = {resource.name: resource for resource in WEB}
    resources[name] = replace(resources[name], policy=policy(restart_action=action))
    world = lab(*resources.values())
    for node in (NodeId(2), NodeId(3)):
        world.machines[node].monitor.refuses.add(name)
    return world


@pytest.mark.parametrize("action", [RestartAction.DONT_RESTART, RestartAction.RESTART_NO_NOTIFY])
@pytest.mark.parametrize("name", ["Name", "Web"])
def test_drain_fails_if_a_needed_resource_stays_failed_on_the_target(name: str, action: RestartAction) -> None:
    world = lab_whose_other_nodes_refuse(name, action)
    reply = send_request(world, op.Pause("HyperV-1", drain=True), seconds=60)
    assert (reply.code, repr(name) in reply.text) == ("arrival-failed", True), reply.text
    assert states(world)[name] == "FAILED"


@pytest.mark.parametrize("action", [RestartAction.DONT_RESTART, RestartAction.RESTART_NO_NOTIFY])
def test_move_fails_if_a_needed_resource_stays_failed_on_the_target(action: RestartAction) -> None:
    world = lab_whose_other_nodes_refuse("Web", action)
    reply = send_request(world, op.Move("Shop", "HyperV-2"), seconds=60)
    assert (reply.ok, "'Web'" in reply.text, shop(world).owner) == (False, True, 2), reply.text


@pytest.mark.parametrize("operation", [op.Pause("HyperV-1", drain=True), op.Move("Shop", "HyperV-2")])
def test_role_arrives_without_a_provider_that_it_can_do_without(operation: op.Operation) -> None:
    world = lab_whose_other_nodes_refuse("Address 1", RestartAction.DONT_RESTART)
    assert send_request(world, operation, seconds=60).ok
    assert states(world) == ALL_ONLINE | {"Address 1": "FAILED"}
