"""An array that forgets the reservations of a forced owner."""

from model import operations as op
from model.cluster.vocabulary import US_PER_S, NodeId
from model.history.facts import FactKind
from model.scenario.actions import Submit
from model.scenario.faults import KillProcess, PartitionNodes, StartProcess
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import running, since, wait

LATE = NodeId(5)


def _until(world: CheckedWorld, kind: FactKind) -> None:
    began = world.now
    while not since(world, began, kind):
        assert world.now < began + 60 * US_PER_S, f"no {kind.name} within a minute"
        world.run_until(world._heap[0].at)


def forget_forced_owner(after: FactKind, world: CheckedWorld | None = None, group: str = "D1") -> CheckedWorld:
    """Force quorum on a node that is cut off. Once it reports `after`, kill it and restart the array.

    The other side still has quorum, and is about to bring the group online again.
    """
    world = world or running(Plan(nodes=5, vms=1, witness=False, aptpl=False), LATE)
    inject, forced = FaultInjector(world).inject, f"HyperV-{LATE}"
    inject(KillProcess(forced))
    inject(PartitionNodes(side=(forced,)))
    wait(world, 30)
    inject(Submit(op.Offline(group), via="HyperV-1"))
    wait(world, 20)
    inject(StartProcess(forced, "force-quorum"))
    _until(world, after)
    inject(KillProcess(forced))
    inject(KillProcess("san"))
    inject(StartProcess("san"))
    wait(world, 5)
    inject(Submit(op.Online(group), via="HyperV-1"))
    return world
