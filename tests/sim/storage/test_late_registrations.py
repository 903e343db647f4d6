"""A node stands still just before it registers on a disk, and registers when the disk has long been another node's.

What counts is who is registered at the array in the end.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from model.cluster.definition import initiator_name
from model.cluster.vocabulary import Generation, LunId, NodeId, PathName, ReservationKey
from model.history.facts import FactKind
from model.scenario.faults import Fault, FaultKind
from model.scenario.read_file import parse
from model.storage.scsi import Nexus, PersistentReserveOut, ReserveOut, TestUnitReady
from node.core.fencing.reservation import KeyState, read_keys
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import Paths, Steps
from node.core.owner import groups
from san.core import interface as array_io
from sim.checkers.lab import Lab
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from sim.scenario.run import run
from tests.sim.lab import leader, since, wait

STORY = """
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
amount = 50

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
"""A scenario with faults that only the simulator can make. In the end only a look at the disk shows the late key."""
SESSION = 900_000
"""The session number of a login that the test makes itself, past the simulated wires."""


def lab(*, volumes: int = 0) -> Lab:
    """Five nodes with a VM each."""
    definition = Plan(nodes=5, vms=5, volumes=volumes, on_volumes=5 * bool(volumes)).definition()
    groups = tuple(replace(g, owner=NodeId(n)) for n, g in enumerate(definition.groups, 1))
    world = Lab(replace(definition, groups=groups), 1)
    world.start()
    wait(world, 60)
    assert world.checker.problems() == []
    return world


def registered(world: Lab, lun: LunId) -> set[int]:
    """The keys on a LUN."""
    return {key for _, key in world.array.core.image_of(lun).registrations}


def register_late(world: Lab, nexus: Nexus, lun: LunId, key: int) -> None:
    """A registration that was stuck on its way arrives."""
    command = PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=key)
    world.array.feed(array_io.Login(nexus, SESSION))
    for tag in range(4):  # each tells a unit attention: of the login, and of what happened since the last one
        world.array.feed(array_io.CommandReceived(SESSION, tag, lun, TestUnitReady()))
    world.array.feed(array_io.CommandReceived(SESSION, 4, lun, command))


def owner_key(world: Lab) -> ReservationKey:
    """The key of whoever has D1."""
    group = leader(world).core.replica.database.groups["D1"]
    return ReservationKey(group.generation, group.owner)


def test_a_node_that_is_frozen_anywhere_in_a_takeover_leaves_no_key_behind() -> None:
    """Whatever the node still does when it wakes up, in the end only the new owner is registered."""
    known = lab()
    FaultInjector(known).inject(Fault(FaultKind.KILL, "HyperV-1"))
    wait(known, 20)
    (begun,) = (f for f in known.facts if f.kind is FactKind.DISK_ARBITRATING and f.get("generation") == 2)
    successor, late = known.definition.node_name(begun.node), 0
    for effects in range(1, 13):
        world = lab()
        injector = FaultInjector(world)
        injector.inject(Fault(FaultKind.KILL, "HyperV-1"))
        world.run_until(begun.at - 1)
        injector.inject(Fault(FaultKind.FREEZE, successor, amount=effects))
        wait(world, 30)
        owner = owner_key(world)
        assert owner.node != begun.node
        injector.inject(Fault(FaultKind.THAW, successor))
        wait(world, 0.002)
        late += len(registered(world, LunId(2))) > 1
        wait(world, 30)
        assert registered(world, LunId(2)) == {owner.encode()}, f"frozen before effect {effects}"
    assert late, "it was frozen in front of its registration"


def test_a_late_key_on_a_shared_volume_is_removed_by_whoever_has_vms_there() -> None:
    """A dead node's command, stuck on the way, registers it anew; the keys of members stay."""
    world = lab(volumes=1)
    lun = world.definition.volumes[0].lun
    (stuck,) = (
        row for row in world.array.core.image_of(lun).registrations if row[0].initiator == initiator_name("HyperV-2")
    )
    FaultInjector(world).inject(Fault(FaultKind.KILL, "HyperV-2"))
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
    assert since(world, began, FactKind.DISK_LOST) == [], "nobody else's key was touched"


@pytest.mark.parametrize("has_vm", [False, True])
def test_a_late_key_of_a_node_that_is_a_member_again_is_removed(has_vm: bool) -> None:
    """Its carrier was frozen, and passes the command on after the node is back under a newer key. No VM notices."""
    world = lab(volumes=1)
    lun, injector = world.definition.volumes[0].lun, FaultInjector(world)
    before = registered(world, lun)
    for word in (FaultKind.KILL, FaultKind.START):
        injector.inject(Fault(word, "HyperV-2"))
        wait(world, 40)
    if has_vm:
        injector.inject(Fault(FaultKind.MOVE, "D2"))  # to the node with the fewest groups
        wait(world, 30)
    assert bool(leader(world).core.replica.database.owned_by(NodeId(2))) == has_vm
    members, key = registered(world, lun), ReservationKey(Generation(1), NodeId(2)).encode()
    assert key in before - members
    register_late(world, Nexus(initiator_name("HyperV-2"), PathName("via-3")), lun, key)
    assert registered(world, lun) == {*members, key}
    began = world.now
    wait(world, 15)
    assert registered(world, lun) == members
    assert since(world, began, FactKind.VM_STOPPED) == []


def only_looks(
    _out: Outbox, paths: Paths, _usable: Paths, _group: str, lun: LunId, _key: ReservationKey
) -> Steps[KeyState | None]:
    """In place of `disk_online.keep`: an owner that looks at the disk, and leaves other registrations alone."""
    return (yield from read_keys(paths, lun))


@pytest.mark.parametrize("seed", range(1, 6))
def test_a_registration_of_a_host_that_was_reset_is_removed_by_the_owner(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The judge also sees an owner that removes nothing. No VM notices such a key; random faults seldom leave one."""
    story = parse("registered-too-late", STORY)
    assert run(story, seed).problem == ""
    monkeypatch.setattr(groups, "keep", only_looks)
    assert "is still registered on LUN 2 of D1" in run(story, seed).problem
