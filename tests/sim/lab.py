"""What tests do with a simulated lab: wait, look at who leads and who has what, and ask as an operator does.

A fixture file: nothing here is a test.
"""

from __future__ import annotations

from dataclasses import replace

from model.cluster.definition import initiator_name
from model.cluster.vocabulary import US_PER_S, GroupState, LunId, NodeId
from model.history.facts import Fact, FactKind
from node.core.interface import events as ev
from node.core.interface.effects import Reply
from san.core import interface as array_io
from sim.checkers.lab import Lab
from sim.faults.labs import Plan
from sim.world.machine import Machine


def running(plan: Plan, *owners: int, seed: int = 1) -> Lab:
    """A healthy lab; `owners`: where each VM is at first."""
    definition = plan.definition()
    if owners:
        groups = zip(definition.groups, owners, strict=True)
        definition = replace(definition, groups=tuple(replace(g, owner=NodeId(n)) for g, n in groups))
    world = Lab(definition, seed)
    world.start()
    wait(world, 60)
    assert world.checker.problems() == []
    return world


def wait(world: Lab, seconds: float) -> None:
    """Let time pass."""
    world.run_for(int(seconds * US_PER_S))


def leader(world: Lab) -> Machine:
    """The node that leads."""
    return max((m for m in world.machines.values() if m.alive and m.core.state.leads), key=lambda m: m.core.state.term)


def owners(world: Lab) -> dict[str, int]:
    """Who has each VM that is Online."""
    groups = leader(world).core.replica.database.groups.values()
    return {group.name: group.owner for group in groups if group.state is GroupState.ONLINE}


def since(world: Lab, instant: int, kind: FactKind | None = None) -> list[Fact]:
    """What was recorded after an instant, of one kind or of all."""
    return [fact for fact in world.facts if fact.at > instant and kind in (None, fact.kind)]


def hide(world: Lab, lun: int, *from_nodes: int) -> None:
    """These nodes do not see the LUN any more."""
    for node in from_nodes:
        world.array.feed(array_io.Mask(0, LunId(lun), initiator_name(world.definition.node_name(NodeId(node)))))


def asked(world: Lab, request: ev.Request, *, node: NodeId | None = None, seconds: float = 60) -> Reply:
    """What an operator is answered within a while."""
    machine = leader(world) if node is None else world.machines[node]
    machine.replies.pop(9, None)
    machine.deliver(ev.Requested(9, request))
    wait(world, seconds)
    assert 9 in machine.replies, f"no reply to {request} within {seconds} s"
    return machine.replies[9]


def votes(world: Lab) -> tuple[set[int], bool]:
    """Who votes, as the leader has it: ids of nodes, and whether the witness does."""
    configuration = leader(world).core.state.log.configuration
    return {int(voter.node) for voter in configuration.voters}, configuration.witness


def database(world: Lab) -> bytes:
    """All that the cluster has agreed on."""
    return leader(world).core.replica.database.encode()


def boots(world: Lab, name: str) -> int:
    """How often the VM has booted that serves now."""
    (guest,) = (sim.guest for m in world.machines.values() for sim in m.guests.values() if sim.group == name)
    return guest.boots
