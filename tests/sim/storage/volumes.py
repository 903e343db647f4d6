"""Simulated labs with shared volumes, and their paths to the array."""

from model.cluster.vocabulary import LunId, NodeId, VolumeState
from model.history.facts import Fact, FactKind
from model.links.table import LinkKind
from model.scenario.faults import HealLinks
from model.values import replace
from node.core.status import view_of
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.lab import start_lab

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)


def lab(*first: int, paths: int = 1, every_us: int = 50_000) -> CheckedWorld:
    """Start three nodes with all VMs on one volume. Clients write every `every_us` microseconds."""
    definition = Plan(nodes=3, vms=len(first), volumes=1, on_volumes=len(first), paths=paths).definition()
    groups = tuple(replace(g, owner=NodeId(n)) for g, n in zip(definition.groups, first, strict=True))
    world = CheckedWorld(replace(definition, groups=groups), 1, append_every_us=every_us)
    start_lab(world)
    return world


def volume(world: CheckedWorld) -> LunId:
    return world.definition.volumes[0].lun


def nodes_registered(world: CheckedWorld) -> set[str]:
    return {nexus.initiator[-1] for nexus, _ in world.array.images[volume(world)].registrations}


def since(world: CheckedWorld, began: int, kind: FactKind) -> list[Fact]:
    return [fact for fact in world.facts if fact.at > began and fact.kind is kind]


def states(world: CheckedWorld) -> dict[int, VolumeState]:
    return {
        int(node): view_of(machine.core, machine.clock()).volumes[0].state for node, machine in world.machines.items()
    }


ALL_DIRECT = {1: VolumeState.DIRECT, 2: VolumeState.DIRECT, 3: VolumeState.DIRECT}


def cut(world: CheckedWorld, *nodes: NodeId) -> None:
    """Cut all paths from these nodes to the array."""
    for node in nodes:
        world.link_table.cut(node, LinkKind.ARRAY, world.definition.paths)


def reconnect(world: CheckedWorld) -> None:
    """Restore all paths to the array."""
    world.link_table.inject(HealLinks(links=("array",)))


def relay_of(world: CheckedWorld, node: NodeId) -> NodeId:
    """Return the node that relays this node's I/O."""
    (path,) = [path for path, link in world.machines[node].links.items() if link.redirected]
    return NodeId(int(path.removeprefix("via-")))
