"""Quick migration and offline actions in a whole cluster: what becomes of a VM that is saved on its disk.

No acknowledged write may be lost; the simulator's judge looks for that.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from model.cluster.policy import Policy, Priority
from model.cluster.properties import defaults
from model.cluster.vocabulary import GroupState, MoveKind, NodeId, OfflineAction
from model.history.facts import FactKind
from node.core.interface import events as ev
from sim.checkers.lab import Lab
from sim.faults.labs import Plan
from tests.sim.groups.test_live_migration import TICKET, ask
from tests.sim.lab import boots, leader, owners, since, wait

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)


def lab(*policies: Policy, threshold: int = 1000, possible: tuple[NodeId, ...] = ()) -> Lab:
    """Three healthy nodes; all VMs are on the first one, or the last possible one, with 1 GiB of memory each."""
    definition = Plan(nodes=3, vms=len(policies)).definition()
    owner = possible[-1] if possible else ONE
    both = zip(definition.groups, policies, strict=True)
    groups = tuple(replace(g, owner=owner, policy=p, possible=possible) for g, p in both)
    properties = replace(definition.properties, move_type_threshold=threshold)
    world = Lab(replace(definition, groups=groups, properties=properties), 1, append_every_us=50_000)
    world.start()
    wait(world, 60)
    return world


def gap_s(world: Lab, begun: int) -> float:
    """Seconds from the beginning of a VM's move until it was online again."""
    moving = next(fact.at for fact in since(world, begun) if fact.kind is FactKind.GROUP_MOVING)
    online = next(fact.at for fact in since(world, begun) if fact.kind is FactKind.VM_ONLINE)
    return (online - moving) / 1_000_000


@pytest.mark.conforms("quick-migration")
def test_a_quick_migrated_vm_is_saved_and_goes_on_elsewhere() -> None:
    """8 Quick migration: its downtime is proportional to its memory; 1 GiB at 100 MB/s, saved and read again."""
    world = lab(Policy())
    before, begun = boots(world, "D1"), world.now
    ask(world, ev.MoveGroup("D1", TWO, MoveKind.QUICK))
    wait(world, 40)
    assert leader(world).replies[TICKET].ok
    assert owners(world) == {"D1": TWO}
    assert boots(world, "D1") == before
    assert 20.48 <= gap_s(world, begun) < 21.5
    assert world.checker.problems() == []


@pytest.mark.parametrize("kind", [MoveKind.SHUTDOWN, MoveKind.SHUTDOWN_FORCE, MoveKind.TURN_OFF])
def test_a_vm_that_is_not_saved_for_its_move_boots_on_the_other_node(kind: MoveKind) -> None:
    """-MigrationType Shutdown, ShutdownForce and TurnOff: its memory stays behind, its records do not."""
    world = lab(Policy())
    before = boots(world, "D1")
    ask(world, ev.MoveGroup("D1", TWO, kind))
    wait(world, 40)
    assert leader(world).replies[TICKET].ok
    assert owners(world) == {"D1": TWO}
    assert boots(world, "D1") == before + 1
    assert world.checker.problems() == []


@pytest.mark.parametrize("seconds", [1.0, 9.0, 11.0, 19.0])
@pytest.mark.parametrize("victim", [ONE, TWO])
def test_a_node_that_dies_during_a_quick_migration_loses_nothing(victim: NodeId, seconds: float) -> None:
    """A saved state is there whole or not at all, and used once: whoever dies when, the VM comes back."""
    world = lab(Policy())
    ask(world, ev.MoveGroup("D1", TWO, MoveKind.QUICK))
    wait(world, seconds)
    world.machines[victim].kill()
    wait(world, 120)
    assert owners(world)["D1"] in (ONE, TWO, THREE)
    world.machines[victim].start()
    wait(world, 60)
    assert world.checker.problems() == []


def test_a_vm_that_was_saved_offline_goes_on_when_it_is_wanted_again() -> None:
    """8 OfflineAction: Save is the default; what an operator takes offline continues, and has not booted."""
    world = lab(Policy())
    before = boots(world, "D1")
    ask(world, ev.SetGroupOnline("D1", False))
    wait(world, 30)
    assert leader(world).core.replica.database.groups["D1"].state is GroupState.OFFLINE
    ask(world, ev.SetGroupOnline("D1", True))
    wait(world, 30)
    assert boots(world, "D1") == before


@pytest.mark.conforms("offline-action")
@pytest.mark.parametrize("action", [action for action in OfflineAction if action is not OfflineAction.SAVE])
def test_a_vm_that_was_not_saved_boots_when_it_is_wanted_again(action: OfflineAction) -> None:
    """8 OfflineAction: Turn Off, Shut Down and Shut Down (Forced) leave no memory behind."""
    world = lab(Policy(offline_action=action))
    before = boots(world, "D1")
    ask(world, ev.SetGroupOnline("D1", False))
    wait(world, 30)
    ask(world, ev.SetGroupOnline("D1", True))
    wait(world, 30)
    assert boots(world, "D1") == before + 1


@pytest.mark.conforms("oracle-17", "drain")
@pytest.mark.parametrize(
    ("threshold", "ways"),
    [(defaults("ws2012").move_type_threshold, "llq"), (defaults("ws2012r2").move_type_threshold, "lll"), (3001, "qqq")],
)
def test_a_drain_saves_vms_below_the_threshold(threshold: int, ways: str) -> None:
    """Oracle 17: live, live, quick with MoveTypeThreshold 2000; all live with 1000; and none of them boots."""
    world = lab(*(Policy(priority=p) for p in (Priority.HIGH, Priority.MEDIUM, Priority.LOW)), threshold=threshold)
    before, begun = {name: boots(world, name) for name in owners(world)}, world.now
    ask(world, ev.SetNodePaused(ONE, True, drain=True))
    wait(world, 60)
    assert ONE not in owners(world).values()
    assert {name: boots(world, name) for name in owners(world)} == before
    moves = {str(f.get("group")): str(f.get("type")) for f in since(world, begun) if f.kind is FactKind.GROUP_MOVING}
    assert "".join(moves[name][0] for name in ("D1", "D2", "D3")) == ways


def test_a_drain_goes_on_where_a_live_migration_fails() -> None:
    """A VM whose memory cannot travel leaves all the same: it is saved, and does not boot."""
    world = lab(Policy(), possible=(TWO, THREE))
    before, begun = boots(world, "D1"), world.now
    world.network.cut_peers(THREE, (TWO,), "both")
    ask(world, ev.SetNodePaused(THREE, True, drain=True))
    wait(world, 15)
    world.network.heal()
    wait(world, 60)
    kinds = [str(f.get("type")) for f in since(world, begun) if f.kind is FactKind.GROUP_MOVING]
    assert kinds == ["live", "quick"]
    assert boots(world, "D1") == before
