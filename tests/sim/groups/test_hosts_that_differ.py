"""Moves and failovers between hosts with different processors, switches and local files."""

from typing import Any, Literal

import pytest

from model import operations as op
from model.cluster.hardware import incompatibilities
from model.cluster.policy import Policy, RestartAction
from model.cluster.vocabulary import GroupState, MoveKind, NodeId
from model.history.facts import FactKind
from model.scenario.actions import Submit
from model.scenario.faults import CutLinks
from model.values import replace
from node.core.interface import events as ev
from node.core.interface.requests import Request
from node.core.status import shown_state
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import leader, send_request, wait

ONE, TWO = NodeId(1), NodeId(2)
NO_SWITCH: dict[str, Any] = {"missing_switches": ("Production",)}
OLDER = {"processor_generation": 1}
LOCAL_ISO: dict[str, Any] = {"iso": r"D:\setup.iso", "iso_hosts": (ONE,)}


def lab(host: dict[str, Any], **vm: Any) -> CheckedWorld:
    """Start a lab whose VM runs on HyperV-1, with these settings for HyperV-2 and for the VM."""
    cluster = Plan(nodes=2, vms=1).definition()
    first, second = (replace(node, processor_generation=2) for node in cluster.nodes)
    group = replace(cluster.groups[0], owner=ONE, vm=replace(cluster.groups[0].vm, network="Production", **vm))
    world = CheckedWorld(replace(cluster, nodes=(first, replace(second, **host)), groups=(group,)), 1)
    world.start()
    wait(world, 30)
    return world


def state(world: CheckedWorld) -> tuple[GroupState, NodeId]:
    """Return the state and owner of D1."""
    group = leader(world).core.replica.database.groups["D1"]
    return shown_state(group), group.owner


def errors(world: CheckedWorld) -> list[str]:
    """Return the text of each event 21502."""
    return [fact.reason for fact in world.facts if fact.kind.event_id == 21502]


@pytest.mark.parametrize(
    ("host", "vm", "reason", "workaround"),
    [
        (NO_SWITCH, {}, "Ethernet switch 'Production'", op.SetSwitch("Production", "HyperV-2", present=True)),
        (NO_SWITCH, {}, "33012", op.SetVm("D1", {"NetworkAdapter0.SwitchName": ""})),
        ({"processors": 2}, {"processors": 4}, "2 logical processors", op.SetVm("D1", {"Processor.Count": 2})),
        ({}, LOCAL_ISO, "0x80070002", op.SetVm("D1", {"DvdDrive0.Path": ""})),
        ({}, LOCAL_ISO, "setup.iso", op.SetVm("D1", {"DvdDrive0.Path": r"C:\ClusterStorage\Volume1\setup.iso"})),
    ],
)
def test_missing_device_blocks_migration_and_failover_until_workaround(
    host: dict[str, Any], vm: dict[str, Any], reason: str, workaround: op.Operation
) -> None:
    """The warning, the refused move and the failed start all give the same reason."""
    world = lab(host, **vm)
    (warning,) = incompatibilities(world.definition, world.definition.groups[0])
    assert send_request(world, op.Move("D1", "HyperV-2"), seconds=2).code == "incompatible"
    assert state(world) == (GroupState.ONLINE, ONE)
    world.machines[ONE].kill()
    wait(world, 40)
    assert state(world) == (GroupState.FAILED, TWO)
    assert {reason in text for text in (warning, *errors(world))} == {True}
    assert reason in send_request(world, op.Online("D1")).text
    assert send_request(world, workaround).ok
    assert state(world) == (GroupState.FAILED, TWO)
    assert send_request(world, op.Online("D1")).ok
    assert state(world) == (GroupState.ONLINE, TWO)
    assert not [*incompatibilities(world.definition, world.definition.groups[0])]
    assert world.machines[TWO].cables.carries("D1") is world.definition.groups[0].vm.adapter_connected


def fail_over(hosts: list[dict[str, Any]], policy: Policy | None = None, **vm: Any) -> CheckedWorld:
    """Start a lab with these settings for each host, and stop HyperV-1, which runs the VM."""
    cluster = Plan(nodes=len(hosts), vms=1).definition()
    nodes = tuple(replace(node, **host) for node, host in zip(cluster.nodes, hosts, strict=True))
    group = replace(
        cluster.groups[0],
        owner=ONE,
        policy=policy or Policy(),
        vm=replace(cluster.groups[0].vm, network="Production", **vm),
    )
    world = CheckedWorld(replace(cluster, nodes=nodes, groups=(group,)), 1)
    world.start()
    wait(world, 30)
    world.machines[ONE].kill()
    wait(world, 40)
    return world


def attempts(world: CheckedWorld) -> list[NodeId]:
    """Return the host that logged each failed start."""
    return [fact.node for fact in world.facts if fact.kind is FactKind.VM_START_FAILED]


def test_failover_tries_host_without_switch_and_then_the_next_one() -> None:
    """The start and one restart fail on HyperV-2, which logs the events and never takes the disk."""
    world = fail_over([{}, NO_SWITCH, {}])
    assert state(world) == (GroupState.ONLINE, 3)
    about = [fact for fact in world.facts if fact.node == TWO and fact.get("group") == "D1"]
    assert [fact.kind.event_id for fact in about if fact.kind.event_id not in (0, 1641)] == [21502, 1069, 1205] * 2
    assert FactKind.DISK_ARBITRATING not in {fact.kind for fact in about}


def test_failover_leaves_a_site_in_which_no_host_has_the_switch() -> None:
    """Failover prefers the same site, but must not alternate between its hosts until the threshold is reached."""
    east, west = {"site": "East"}, {"site": "West"}
    world = fail_over([east, east | NO_SWITCH, east | NO_SWITCH, west])
    assert attempts(world) == [2, 2, 3]
    assert state(world) == (GroupState.ONLINE, 4)


def test_untried_host_without_a_link_is_not_taken_for_a_full_one() -> None:
    """No host tracks its memory, so the leader has nothing to preempt, and nothing to wait for."""
    cluster = Plan(nodes=4, vms=1).definition()
    nodes = tuple(replace(node, **NO_SWITCH) if node.id in (2, 3) else node for node in cluster.nodes)
    group = replace(cluster.groups[0], owner=ONE, vm=replace(cluster.groups[0].vm, network="Production"))
    world = CheckedWorld(replace(cluster, nodes=nodes, groups=(group,)), 1)
    world.start()
    wait(world, 30)
    FaultInjector(world).inject(CutLinks("HyperV-4", ("network",)))
    wait(world, 10)
    world.machines[ONE].kill()
    wait(world, 40)
    assert attempts(world)[:4] == [2, 2, 3, 2]


def test_vm_that_no_host_can_start_stays_failed_after_the_failover_threshold() -> None:
    """Three nodes allow two failovers. Event 1254 ends the attempts."""
    world = fail_over([{}, {}, {}], **LOCAL_ISO)
    assert attempts(world) == [2, 2, 3, 2]
    assert state(world)[0] is GroupState.FAILED
    assert [fact.kind.event_id for fact in world.facts].count(1254) == 1


def test_restart_action_that_forbids_failover_leaves_vm_on_host_without_switch() -> None:
    """A failed start counts like any other resource failure."""
    world = fail_over([{}, NO_SWITCH, {}], policy=Policy(restart_action=RestartAction.RESTART_NO_NOTIFY))
    assert state(world) == (GroupState.FAILED, TWO)


def test_compatibility_mode_is_set_while_off_and_allows_migration_to_older_processor() -> None:
    """Quick migration keeps the processor state too, so it fails in the same way."""
    world = lab(OLDER)
    for kind in ("live", "quick"):
        assert (
            "processor-specific features" in send_request(world, op.Move("D1", "HyperV-2", type=kind), seconds=2).text
        )
    assert len(errors(world)) == 2
    enable = op.SetVm("D1", {"Processor.CompatibilityForMigrationEnabled": True})
    assert "unless D1 is off" in send_request(world, enable, seconds=2).text
    for request in (op.PowerVm("D1", "shut-down"), enable, op.Online("D1"), op.Move("D1", "HyperV-2")):
        assert send_request(world, request).ok
    assert state(world) == (GroupState.ONLINE, TWO)


def test_vm_keeps_the_processor_features_of_the_host_that_it_booted_on() -> None:
    """After a boot on the older host, the VM migrates both ways. A boot on the newer host ends that."""
    world = lab(OLDER)
    moves: list[tuple[NodeId, op.MoveType]] = [(TWO, "shutdown"), (ONE, "live"), (TWO, "quick"), (ONE, "quick")]
    moves += [(TWO, "live"), (ONE, "shutdown"), (TWO, "live")]
    results = [send_request(world, op.Move("D1", str(node), type=kind), seconds=40).ok for node, kind in moves]
    assert results == [*[True] * 6, False]


def test_another_vendor_blocks_migration_in_compatibility_mode_but_not_failover() -> None:
    """A failover boots the VM."""
    world = lab({"processor_vendor": "amd"}, processor_compatibility=True)
    assert "another vendor" in send_request(world, op.Move("D1"), seconds=2).text
    world.machines[ONE].kill()
    wait(world, 40)
    assert state(world) == (GroupState.ONLINE, TWO)


def test_change_that_would_strand_a_running_vm_is_refused() -> None:
    """A connected VM keeps its switch, and a VM cannot connect on a host without one."""
    world = lab({})
    remove = op.SetSwitch("Production", "HyperV-1", present=False)
    requests = (
        remove,
        op.SetVm("D1", {"NetworkAdapter0.SwitchName": ""}),
        remove,
        op.SetVm("D1", {"NetworkAdapter0.SwitchName": "Production"}),
    )
    assert [send_request(world, request, seconds=2).ok for request in requests] == [False, True, True, False]


def test_disk_of_a_vm_that_is_off_moves_on_a_host_that_cannot_start_it() -> None:
    """The host only copies the disk, so it does not need the VM's switch."""
    world = lab(NO_SWITCH)
    world.machines[ONE].kill()
    wait(world, 40)
    assert send_request(world, op.Offline("D1")).ok
    failures = len(errors(world))
    FaultInjector(world).inject(Submit(op.MoveStorage("D1", "40")))
    wait(world, 10)
    assert leader(world).core.replica.database.groups["D1"].definition.disk.lun == 40
    assert (state(world), len(errors(world))) == ((GroupState.OFFLINE, TWO), failures)


def test_disabling_compatibility_ends_a_quick_migration_that_was_taken_offline() -> None:
    """The older host could take the VM only in compatibility mode."""
    world = lab(OLDER, processor_compatibility=True)
    leader(world).deliver(ev.Requested(9, Request(op.Move("D1", "HyperV-2", type="quick"))))
    wait(world, 1)
    assert send_request(world, op.Offline("D1")).ok
    assert send_request(world, op.PowerVm("D1", "discard-saved-state")).ok
    assert send_request(world, op.SetVm("D1", {"Processor.CompatibilityForMigrationEnabled": False})).ok
    assert send_request(world, op.Online("D1")).ok
    assert state(world) == (GroupState.ONLINE, ONE)


def test_failed_drain_gives_the_reason_of_each_vm() -> None:
    cluster = Plan(nodes=2, vms=2).definition()
    first, second = (replace(group, owner=ONE) for group in cluster.groups)
    groups = (
        replace(first, vm=replace(first.vm, network="Production")),
        replace(second, vm=replace(second.vm, **LOCAL_ISO)),
    )
    nodes = (cluster.nodes[0], replace(cluster.nodes[1], **NO_SWITCH))
    world = CheckedWorld(replace(cluster, nodes=nodes, groups=groups), 1)
    world.start()
    wait(world, 30)
    text = send_request(world, op.Pause("HyperV-1", drain=True)).text
    assert "D1: could not find Ethernet switch" in text
    assert "D2: attachment" in text


def two_vendors(kind: MoveKind, *, auto_failback: bool = False) -> CheckedWorld:
    """Start a lab in which the VM of HyperV-1 keeps its memory only on HyperV-2."""
    cluster = Plan(nodes=3, vms=1, profile="ws2022").definition()
    *alike, other = cluster.nodes
    policy = Policy(default_move_type=kind, auto_failback=auto_failback)
    group = replace(cluster.groups[0], owner=ONE, policy=policy)
    nodes = (*alike, replace(other, processor_vendor="amd"))
    world = CheckedWorld(replace(cluster, nodes=nodes, groups=(group,)), 1)
    world.start()
    wait(world, 30)
    return world


@pytest.mark.parametrize("failback", ["immediate", "policy"])
@pytest.mark.parametrize(("kind", "target"), [(MoveKind.SHUTDOWN, 3), (MoveKind.TURN_OFF, 3), (MoveKind.QUICK, 2)])
def test_vm_that_moves_while_off_drains_to_another_processor_and_fails_back(
    kind: MoveKind, target: int, failback: Literal["immediate", "policy"]
) -> None:
    world = two_vendors(kind, auto_failback=failback == "policy")
    assert send_request(world, op.Pause("HyperV-1", drain=True, to="HyperV-3"), seconds=30).ok
    assert state(world) == (GroupState.ONLINE, target)
    assert send_request(world, op.Resume("HyperV-1", failback), seconds=30).ok
    assert state(world) == (GroupState.ONLINE, ONE)
