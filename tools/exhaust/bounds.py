"""The predefined searches, and their initial states.

Each search starts just after the node that owns the VM has died or frozen, before the failure is detected. That state
is reached by an ordinary simulation with a fixed seed.
"""

from collections.abc import Callable
from dataclasses import dataclass
from heapq import heappop

from model.cluster.definition import ClusterDefinition, NodeDefinition, Role, VirtualDisk
from model.cluster.networks import DEFAULT_NETWORKS
from model.cluster.properties import defaults, with_values
from model.cluster.settings import ClusterSettings
from model.cluster.vm import Vm
from model.cluster.vocabulary import OWN_LUN_ANCHOR, US_PER_S, Instant, LunId, NodeId, PathName
from model.history.facts import FactKind
from model.links.table import LinkKind
from sim.checkers.lab import CheckedWorld

from .steps import FaultBudget

HEALTHY_S = 40
SEEDS = 50
LUN_BLOCKS = 96  # an anchor and a VHD with a few records; small LUNs are faster to copy and compare
WITNESS_BLOCKS = 96


@dataclass(frozen=True, slots=True)
class Bound:
    """A search configuration: the lab, the fault budget and the number of virtual seconds to explore.

    By default, the VM's owner is killed. If `frozen` is set, the owner is frozen instead, with a write in flight.
    If `cut` is set, the owner is also cut off from the other nodes. If `votes` is set, the search starts just before
    the owner's vote is removed.
    """

    name: str
    why: str
    nodes: int
    witness: bool
    seconds: float
    faults: FaultBudget
    frozen: bool = False
    cut: bool = False
    votes: bool = False


BOUNDS = (
    Bound("witness-restart", "2 nodes, disk witness, 1 VM; the owner (also leader) is dead and may restart",
          2, True, 3.2, FaultBudget(starts=1)),
    Bound("witness-crash", "2 nodes, disk witness, 1 VM; the owner is dead, the other node may crash mid-event",
          2, True, 3.2, FaultBudget(crashes=1)),
    Bound("witness-frozen", "2 nodes, disk witness, 1 VM; the owner freezes mid-write and is isolated on resuming",
          2, True, 3.2, FaultBudget(thaws=1), True, True),
    Bound("nodes-loss", "3 nodes, 1 VM; the owner (also leader) is dead; one message may be lost",
          3, False, 0.3, FaultBudget(losses=1)),
    Bound("nodes-crash", "3 nodes, 1 VM; the owner is dead, another node may crash mid-event",
          3, False, 0.3, FaultBudget(crashes=1)),
    Bound("nodes-frozen", "3 nodes, 1 VM; the owner freezes mid-write and is isolated on resuming",
          3, False, 0.3, FaultBudget(thaws=1), True, True),
    Bound("nodes-woken", "3 nodes, 1 VM; the owner freezes mid-write and is reachable on resuming",
          3, False, 0.3, FaultBudget(thaws=1), True),
    Bound("votes-nodes", "3 nodes, 1 VM; a dead node loses its vote, another node may crash mid-event",
          3, False, 0.3, FaultBudget(crashes=1), votes=True),
    Bound("votes-witness", "3 nodes, disk witness, 1 VM; a dead node loses its vote; one of the others may crash",
          3, True, 0.3, FaultBudget(crashes=1), votes=True),
)  # fmt: skip


def _definition(bound: Bound) -> ClusterDefinition:
    nodes = tuple(NodeDefinition(NodeId(n), f"HyperV-{n}") for n in range(1, bound.nodes + 1))
    groups = (Role("D1", VirtualDisk(LunId(2)), vm=Vm(boot_delay_ms=0)),)
    witness = LunId(1) if bound.witness else None
    properties = with_values(defaults("ws2012r2"), {"snapshot_entries": 4, "disk_arb_interval_ms": 1000})
    networks = DEFAULT_NETWORKS[:1]  # a second one would only repeat every heartbeat
    settings = ClusterSettings(networks=networks, declared_networks=networks)
    return ClusterDefinition("sim", "sim", nodes, groups, witness, (PathName("A"),), properties, settings=settings)


def start(bound: Bound) -> tuple[CheckedWorld, int]:
    """Return the world just before the first survivor requests pre-votes, and the end time of the search."""
    seed = next(seed for seed in range(SEEDS) if _suits(bound, seed))
    world = _after_failure(bound, seed)
    quiet = events = world.events
    while not _under_way(bound, world):
        if _no_procedure(world):
            quiet = events
        _step(world)
        events = world.events
    until = world.now + int(bound.seconds * US_PER_S)
    world = _after_failure(bound, seed)
    _steps(world, lambda: world.events >= quiet)
    return world, until


def _suits(bound: Bound, seed: int) -> bool:
    """Return True if the owner leads, and the search begins after its loss is detected but before the takeover."""
    if not _led_by_owner(_healthy(bound, seed)):
        return False
    world = _after_failure(bound, seed)
    _steps(world, lambda: _under_way(bound, world))
    kinds = {fact.kind for fact in world.facts}
    return FactKind.NODE_UNREACHABLE in kinds and FactKind.VM_ONLINE not in kinds


def _healthy(bound: Bound, seed: int) -> CheckedWorld:
    world = CheckedWorld(_definition(bound), seed, append_every_us=4 * US_PER_S)
    world.lun_blocks, world.witness_blocks = OWN_LUN_ANCHOR + LUN_BLOCKS, WITNESS_BLOCKS
    world.start()
    world.run_until(HEALTHY_S * US_PER_S)
    return world


def _led_by_owner(world: CheckedWorld) -> bool:
    owner = world.clients.serving["D1"][1]
    return world.machines[owner].core.state.leads and not world.checker.problems()


def _after_failure(bound: Bound, seed: int) -> CheckedWorld:
    """Return a lab whose owner node has just been killed, or has just been frozen with a client write pending."""
    world = _healthy(bound, seed)
    owner = world.machines[world.clients.serving["D1"][1]]
    if bound.frozen:
        owner.freeze()
        before = world.clients.request_count
        _steps(world, lambda: world.clients.request_count > before)
        if bound.cut:
            others = tuple(node for node in world.machines if node != owner.node)
            world.link_table.cut(owner.node, LinkKind.ROUTE, others)
    else:
        owner.kill()
    world.facts.clear()
    return world


def _under_way(bound: Bound, world: CheckedWorld) -> bool:
    """Return True once the voter set change or the election to be explored has started."""
    if bound.votes:
        return any(machine.alive and len(machine.core.state.log.quorums) > 1 for machine in world.machines.values())
    return any(fact.kind is FactKind.PRE_VOTE_STARTED for fact in world.facts)


def _no_procedure(world: CheckedWorld) -> bool:
    return not any(machine.alive and machine.core.procedures._running for machine in world.machines.values())


def _steps(world: CheckedWorld, enough: Callable[[], bool]) -> None:
    while not enough():
        _step(world)


def _step(world: CheckedWorld) -> None:
    """Run one event, as `World.run_until` does."""
    due = heappop(world._heap)
    world.now = Instant(due.at)
    world.events += 1
    due.run(*due.arguments)
