"""A node stalls just before registering on a disk, and its registration arrives after another node has taken over.

The tests check which keys remain registered at the array.
"""

import pytest

from model import operations as op
from model.cluster.definition import initiator_name
from model.cluster.vocabulary import FencingToken, LunId, NodeId, PathName, ReservationKey
from model.history.facts import FactKind
from model.lab.scenario_file import parse
from model.scenario.actions import Submit
from model.scenario.faults import FreezeProcess, KillProcess, StartProcess, ThawProcess
from model.storage.scsi import Nexus, PersistentReserveOut, ReserveOut, TestUnitReady
from model.values import replace
from node.core.fencing.reservation import KeyState, read_keys
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import Paths, Steps
from node.core.owner import groups
from node.core.owner.volumes import Volumes
from san.core import interface as array_io
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from sim.scenario.run import run
from tests.conftest import amount
from tests.sim.lab import leader, since, wait
from tests.sim.regressions import fails_with

SCENARIO = """
why = "A host stalls while it registers on a disk; the command arrives after the takeover, and then the host is reset."

[lab]
nodes = 5
vms = 5
owners = [1, 2, 3, 4, 5]

[lab.vm.D1]
preferred = [1, 2]

[[step]]
do = "hold_path"
target = "HyperV-2"
delay_s = 50

[[step]]
do = "kill"
target = "HyperV-1"

[[step]]
expect = { within_s = 20, node = "HyperV-1", state = "DOWN" }

[[step]]
wait_s = 1

[[step]]
do = "freeze"
target = "HyperV-2"

[[step]]
expect = { within_s = 30, online = ["D1", "D2"], not_on = ["HyperV-2"] }

[[step]]
wait_s = 36

[[step]]
do = "kill"
target = "HyperV-2"

[[step]]
do = "start_all"

[[step]]
expect = { within_s = 60, healthy = true }
"""
"""Uses faults that only the simulator can inject. The late key is visible only in the disk's registrations."""
SESSION = 900_000
"""Session number for logins that the test makes directly, bypassing the simulated links."""


def lab(*, volumes: int = 0) -> CheckedWorld:
    """Start five nodes with one VM each."""
    definition = Plan(nodes=5, vms=5, volumes=volumes, on_volumes=5 * bool(volumes)).definition()
    groups = tuple(replace(g, owner=NodeId(n)) for n, g in enumerate(definition.groups, 1))
    world = CheckedWorld(replace(definition, groups=groups), 1)
    world.start()
    wait(world, 60)
    assert world.checker.problems() == []
    return world


def registered(world: CheckedWorld, lun: LunId) -> set[int]:
    """Return the keys registered on a LUN."""
    return {key for _, key in world.array.core.image_of(lun).registrations}


def register_late(world: CheckedWorld, nexus: Nexus, lun: LunId, key: int) -> None:
    """Deliver a delayed registration to the array."""
    command = PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=key)
    world.array.feed(array_io.Login(nexus, SESSION))
    for tag in range(4):  # clear the unit attentions for the login and for earlier events
        world.array.feed(array_io.CommandReceived(SESSION, tag, lun, TestUnitReady()))
    world.array.feed(array_io.CommandReceived(SESSION, 4, lun, command))


def owner_key(world: CheckedWorld) -> ReservationKey:
    """Return the reservation key of D1's owner."""
    group = leader(world).core.replica.database.groups["D1"]
    return ReservationKey(group.fencing_token, group.owner)


@pytest.mark.search
def test_node_frozen_at_any_point_of_takeover_leaves_no_key() -> None:
    known = lab()
    FaultInjector(known).inject(KillProcess("HyperV-1"))
    wait(known, 20)
    (arbitrating,) = (f for f in known.facts if f.kind is FactKind.DISK_ARBITRATING and f.get("fencing_token") == 2)
    successor, late = known.definition.node_name(arbitrating.node), 0
    for effects in range(1, 13):
        world = lab()
        injector = FaultInjector(world)
        injector.inject(KillProcess("HyperV-1"))
        world.run_until(arbitrating.at - 1)
        injector.inject(FreezeProcess(successor, at_effect=effects))
        wait(world, 30)
        owner = owner_key(world)
        assert owner.node != arbitrating.node
        injector.inject(ThawProcess(successor))
        wait(world, 0.002)
        late += len(registered(world, LunId(2))) > 1
        wait(world, 30)
        assert registered(world, LunId(2)) == {owner.encode()}, f"frozen before effect {effects}"
    assert late, "the node was never frozen just before its registration"


def test_late_key_of_dead_node_is_removed_from_shared_volume() -> None:
    """Nodes with VMs on the volume remove it, and the members' keys stay."""
    world = lab(volumes=1)
    lun = world.definition.volumes[0].lun
    (stuck,) = (
        row for row in world.array.core.image_of(lun).registrations if row[0].initiator == initiator_name("HyperV-2")
    )
    FaultInjector(world).inject(KillProcess("HyperV-2"))
    wait(world, 40)
    members = registered(world, lun)
    assert len(members) == 4
    nexus, key = stuck
    register_late(world, nexus, lun, key)
    assert registered(world, lun) == {*members, key}
    began = world.now
    wait(world, 15)
    assert registered(world, lun) == members
    removals = since(world, began, FactKind.DISK_PREEMPTED)
    assert {fact.get("victim") for fact in removals} == {2}
    assert since(world, began, FactKind.DISK_LOST) == [], "no other key should be removed"


@pytest.mark.parametrize("has_vm", [False, True])
def test_late_key_of_rejoined_node_is_removed(has_vm: bool) -> None:
    """A frozen relay node forwards the old registration after its sender has rejoined with a newer key."""
    world = lab(volumes=1)
    lun, injector = world.definition.volumes[0].lun, FaultInjector(world)
    before = registered(world, lun)
    for kind in (KillProcess, StartProcess):
        injector.inject(kind("HyperV-2"))
        wait(world, 40)
    if has_vm:
        injector.inject(Submit(op.Move("D2")))  # to the node with the fewest groups
        wait(world, 30)
    assert bool(leader(world).core.replica.database.owned_by(NodeId(2))) == has_vm
    members, key = registered(world, lun), ReservationKey(FencingToken(1), NodeId(2)).encode()
    assert key in before - members
    register_late(world, Nexus(initiator_name("HyperV-2"), PathName("via-3")), lun, key)
    assert registered(world, lun) == {*members, key}
    began = world.now
    wait(world, 15)
    assert registered(world, lun) == members
    assert since(world, began, FactKind.VM_STOPPED) == []


def keep_without_cleanup(
    _out: Outbox, paths: Paths, _usable: Paths, _group: str, lun: LunId, _key: ReservationKey
) -> Steps[KeyState | None]:
    """Replace `disk_online.check_reservation` with an owner that reads the keys but removes none."""
    return (yield from read_keys(paths, lun))


@pytest.mark.search
@pytest.mark.parametrize("seed", range(1, 1 + amount(1, 5)))
def test_owner_removes_late_registration_of_reset_host(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The checker must detect an owner that does not. Such a key affects no VM, and random faults rarely leave one."""
    scenario = parse("registered-too-late", SCENARIO)
    assert run(scenario, seed).problem == ""
    monkeypatch.setattr(groups, "check_reservation", keep_without_cleanup)
    assert "is still registered on LUN 2 of D1" in run(scenario, seed).problem


@fails_with(Volumes, "keep", "self._left_behind(key, lun, keys)", "False")
def test_late_key_of_a_member_without_vms_is_removed() -> None:
    """A frozen node passed a redirected registration on after its sender had rejoined under a newer key."""
    test_late_key_of_rejoined_node_is_removed(has_vm=False)
