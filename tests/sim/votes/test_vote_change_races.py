"""The cluster moves to a voter set that needs a node that has only just joined, or is about to die.

These windows are so short that random faults almost never hit them. See decisions 0011 and 0021.
"""

from model import operations as op
from model.cluster.vocabulary import US_PER_S
from model.history.facts import FactKind
from model.scenario.actions import Submit
from model.scenario.faults import KillProcess, StartProcess
from node.core.leader.planner import Planner
from node.core.quorum.lease import QuorumLease
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from tests.sim.lab import leader, owners, running, since, votes, wait
from tests.sim.regressions import fails_with
from tests.sim.votes.voters import STATIC, followers


@fails_with(QuorumLease, "would_keep_quorum", "return now", "return True or now")
def test_last_node_keeps_quorum_when_the_others_return_together() -> None:
    """They can catch up with the log before they have echoed a heartbeat, and must not get votes that early."""
    for seed in range(5):  # the order of the messages differs
        world = running(Plan(nodes=3, vms=0, witness=False, profile="ws2012r2"), seed=seed)
        faults = FaultInjector(world)
        for machine in followers(world):
            faults.inject(KillProcess(machine.name))
            wait(world, 30)
        faults.inject(StartProcess("all"))
        wait(world, 20)
        assert since(world, 0, FactKind.QUORUM_LOST) == []
        assert votes(world) == ({1, 2, 3}, False)


@fails_with(Planner, "_conclude", "self._quorum.would_keep_quorum(now, new)", "True")
def test_leader_returns_to_the_old_voters_when_a_new_one_dies() -> None:
    world = running(Plan(nodes=3, vms=3, witness=False, profile="ws2012r2", properties=STATIC))
    faults = FaultInjector(world)
    log = leader(world).core.state.log
    before = log.quorums
    leaving, dying = followers(world)
    faults.inject(Submit(op.SetNode(leaving.name, weight=0)))
    deadline = world.now + 10 * US_PER_S
    while log.quorums == before:
        assert world.now < deadline, "the vote change did not begin"
        world.run_for(50)
    faults.inject(KillProcess(dying.name))
    wait(world, 60)
    assert log.quorums == before
    assert owners(world).keys() == {"D1", "D2", "D3"}
    assert dying.node not in owners(world).values()
