"""Elections that take a long time because the network is slow or the witness must be won first."""

import pytest

from model import operations as op
from model.cluster.definition import FileWitnessKind
from model.cluster.vocabulary import US_PER_S
from model.history.facts import FactKind
from model.lab.scenario_file import parse
from model.links.table import LinkKind
from model.scenario.faults import KillProcess, StartProcess
from node.core.interface import events as ev
from node.core.interface.requests import Request
from node.core.node import NodeCore
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.run_seed import Plan
from sim.scenario.run import run
from tests.conftest import amount
from tests.scenarios.files import find
from tests.sim.lab import leader, owners, running, since, wait
from tests.sim.regressions import fails_with
from tests.sim.slow_links import delay_array, slow_network


@pytest.mark.search
@pytest.mark.parametrize("slowness", [200, 1_000])
@pytest.mark.parametrize("nodes", [3, 5])
def test_survivors_keep_quorum_with_message_delays_up_to_2_s(nodes: int, slowness: int) -> None:
    """An election with several rounds takes time but must not stop any VM.

    Two seconds is two heartbeat intervals and less than the detection time. In a fast lab, a 50 ms delay on a busy
    machine has the same effect.
    """
    for seed in range(amount(4, 12)):
        world = CheckedWorld(Plan(nodes=nodes, vms=1).definition(), seed)
        world.start()
        world.run_for(40 * US_PER_S)
        slow_network(world, slowness)
        world.run_for(10 * US_PER_S)
        (leader,) = [machine for machine in world.machines.values() if machine.core.state.leads]
        before = len(world.facts)
        leader.kill()
        world.run_for(40 * US_PER_S)
        since = [fact.kind for fact in world.facts[before:]]
        assert FactKind.LEADER_ELECTED in since
        assert FactKind.QUORUM_LOST not in since, f"seed {seed}"


@pytest.mark.search
@pytest.mark.parametrize("slowness", [1_500, 2_500])
def test_leader_is_elected_when_replies_outlast_election_timeout(slowness: int) -> None:
    """Each campaign lasts longer than the previous one, so replies that take 3 to 5 s eventually arrive in time."""
    for seed in range(4):
        world = CheckedWorld(Plan(nodes=3, vms=1).definition(), seed)
        world.start()
        world.run_for(40 * US_PER_S)
        slow_network(world, slowness)
        world.run_for(10 * US_PER_S)
        before = len(world.facts)
        next(machine for machine in world.machines.values() if machine.core.state.leads).kill()
        world.run_for(110 * US_PER_S)
        assert FactKind.LEADER_ELECTED in [fact.kind for fact in world.facts[before:]], f"seed {seed}"


@pytest.mark.search
@pytest.mark.parametrize(("nodes", "kind"), [(4, None), (4, FileWitnessKind.FILE_SHARE), (6, None)])
def test_half_of_nodes_keep_quorum_with_witness(nodes: int, kind: FileWitnessKind | None) -> None:
    """The leader's rack fails. The other nodes wait until one of them has won the witness."""
    for seed in range(5):
        world = running(Plan(nodes=nodes, vms=nodes, file_witness=kind), seed=seed)
        leader = next(machine for machine in world.machines.values() if machine.core.state.leads)
        others = [machine for machine in world.machines.values() if machine is not leader]
        before = len(world.facts)
        for machine in (leader, *others[: nodes // 2 - 1]):
            machine.kill()
        world.run_for(40 * US_PER_S)
        since = [fact.kind for fact in world.facts[before:]]
        assert FactKind.LEADER_ELECTED in since
        assert FactKind.QUORUM_LOST not in since, f"seed {seed}"
        assert world.checker.problems() == []


@pytest.mark.parametrize("nodes", [2, 4])
@pytest.mark.parametrize("returns_s", [3, 6, 9, 12, 15])
def test_node_returning_during_arbitration_does_not_cost_quorum(nodes: int, returns_s: int) -> None:
    """It cannot vote yet, so the challenger must neither wait for it nor give up because of it."""
    world = running(Plan(nodes=nodes, vms=nodes), seed=1)
    leader = next(machine for machine in world.machines.values() if machine.core.state.leads)
    others = [machine for machine in world.machines.values() if machine is not leader]
    before = len(world.facts)
    for machine in (leader, *others[: nodes // 2 - 1]):
        machine.kill()
    world.run_for(returns_s * US_PER_S)
    leader.start()
    world.run_for(60 * US_PER_S)
    assert FactKind.QUORUM_LOST not in [fact.kind for fact in world.facts[before:]]
    assert world.checker.problems() == []


@pytest.mark.parametrize("profile", ["ws2008r2", "ws2012r2"])
def test_leader_waits_for_arbitration_when_it_needs_witness_again(profile: str) -> None:
    """The witness was down during the leader change, so the dead leader still holds it.

    Winning it may take longer than the leader normally waits for an entry to commit.
    """
    static = (("dynamic_quorum", False), ("dynamic_witness", False))
    plan = Plan(nodes=4, vms=4, file_witness=FileWitnessKind.FILE_SHARE, properties=static, profile=profile)
    world = CheckedWorld(plan.definition(), 1)
    injector = FaultInjector(world)
    world.start()
    world.run_for(60 * US_PER_S)
    injector.inject(KillProcess("witness"))
    next(machine for machine in world.machines.values() if machine.core.state.leads).kill()
    world.run_for(60 * US_PER_S)
    injector.inject(StartProcess("witness"))
    world.run_for(60 * US_PER_S)
    before = len(world.facts)
    next(m for m in world.machines.values() if m.alive and not m.core.state.leads).kill()
    world.run_for(40 * US_PER_S)
    since = [fact.kind for fact in world.facts[before:]]
    assert FactKind.WITNESS_CHALLENGED in since
    assert FactKind.LEADER_RESIGNED not in since
    assert FactKind.QUORUM_LOST not in since
    assert world.checker.problems() == []


@pytest.mark.search
def test_stopping_node_stays_when_other_node_dies() -> None:
    """It keeps quorum and takes over the other VMs. The stop fails because it is now the last node."""
    for seed in range(3):
        world = running(Plan(nodes=2, vms=2), seed=seed)
        before = world.now
        first = leader(world)
        (last,) = [machine for machine in world.machines.values() if machine is not first]
        last.deliver(ev.Requested(9, Request(op.Stop(last.name))))
        while not since(world, before, FactKind.NODE_LEAVING):
            wait(world, 0.001)
        first.kill()
        wait(world, 40)
        assert since(world, before, FactKind.QUORUM_LOST) == []
        assert (last.replies[9].code, "5925" in last.replies[9].text) == ("quorum", True)
        assert owners(world) == {"D1": last.node, "D2": last.node}


@pytest.mark.search
def test_stopping_leader_leads_again_when_successor_cannot_win() -> None:
    """It accepts one more request during the handover. Only it has that entry, so no other node can win.

    The seeds vary the order in which the two nodes learn of the new term.
    """
    for seed in range(12):
        world = running(Plan(nodes=2, vms=2, witness=False), seed=seed)
        before = world.now
        first = leader(world)
        first.deliver(ev.Requested(9, Request(op.Stop(first.name))))
        while not since(world, before, FactKind.ELECTION_STARTED):
            wait(world, 0.0001)
        first.deliver(ev.Requested(10, Request(op.SetCluster({"quarantine_threshold": 5}))))
        wait(world, 4)
        assert any(machine.core.state.leads for machine in world.machines.values()), f"seed {seed}"
        wait(world, 60)
        assert since(world, before, FactKind.QUORUM_LOST) == []
        assert first.replies[9].ok


@pytest.mark.search
def test_leader_regains_lease_and_witness_when_successor_dies() -> None:
    """A leader gives up its lease for the term, and the witness, when it starts a handover."""
    for seed in range(6):
        world = running(Plan(nodes=2, vms=0), seed=seed)
        before = world.now
        first = leader(world)
        first.deliver(ev.Requested(9, Request(op.Stop(first.name))))
        while not (first.core.quorum.handed_over or (first.core.witness is not None and first.core.witness.given)):
            wait(world, 0.0001)
        next(machine for machine in world.machines.values() if machine is not first).kill()
        wait(world, 30)
        assert since(world, before, FactKind.QUORUM_LOST) == []
        assert not first.replies[9].ok
        assert first.core.quorum.has_lease(first.clock()), f"seed {seed}"


def test_heartbeats_queued_during_freeze_do_not_prove_quorum() -> None:
    """The node was cut off while frozen, so it must lose quorum as soon as it thaws."""
    world = running(Plan(nodes=3, vms=3), 1, 2, 3)
    frozen = next(machine for machine in world.machines.values() if machine is not leader(world))
    others = tuple(machine.node for machine in world.machines.values() if machine is not frozen)
    frozen.freeze()
    wait(world, 8)
    world.link_table.cut(frozen.node, LinkKind.ROUTE, others)
    wait(world, 30)
    before = world.now - 1
    frozen.thaw()
    wait(world, 2)
    assert [fact.node for fact in since(world, before, FactKind.QUORUM_LOST)] == [frozen.node]


def test_witness_on_slow_array_keeps_its_vote() -> None:
    """Each proof of ownership takes seconds, so the next one must be requested before the current one expires."""
    world = running(Plan(nodes=2, vms=2))
    first = leader(world)
    (other,) = [machine for machine in world.machines.values() if machine is not first]
    before = world.now
    delay_array(world, int(1.28 * US_PER_S))
    for machine in (first, other):
        machine.kill()
    wait(world, 1)
    for machine in (other, first):
        machine.start()
    wait(world, 100)
    assert since(world, before, FactKind.WITNESS_HELD)
    assert since(world, before, FactKind.VOTES_CHANGED) == []


@pytest.mark.parametrize("later_s", [0.0, 1.0])
@pytest.mark.parametrize("latency_s", [1.2, 1.8, 2.2, 2.5, 2.9])
def test_witness_that_was_won_slowly_keeps_its_vote(latency_s: float, later_s: float) -> None:
    """The proof of ownership is already old when it arrives, so it is renewed without a vote change.

    By then the array is either fast again or still slow.
    """
    world = running(Plan(nodes=2, vms=2))
    for machine in world.machines.values():
        machine.kill()
    wait(world, 1)
    before = world.now
    delay_array(world, int(latency_s * US_PER_S))
    for machine in world.machines.values():
        machine.start()
    while not since(world, before, FactKind.WITNESS_HELD):
        wait(world, 0.1)
    delay_array(world, int(later_s * US_PER_S))
    wait(world, 40)
    assert since(world, before, FactKind.VOTES_CHANGED) == []
    assert world.checker.problems() == []


@pytest.mark.parametrize(("seed", "at_effect"), [(2, 18), (2, 19), (2, 20)])
def test_quorum_survives_death_of_newly_elected_candidate(seed: int, at_effect: int) -> None:
    """The leader dies, and its successor dies before announcing its win. Three of five nodes keep quorum."""
    text = find("successor-crashes-in-takeover").read_text(encoding="utf-8")
    text = text.replace("at_effect = 12", f"at_effect = {at_effect}").replace("wait_s = 9.8", "wait_s = 9.0")
    outcome = run(parse("found", text), seed)
    assert outcome.problem == ""
    assert all(fact.kind is not FactKind.QUORUM_LOST for fact in outcome.facts)


@pytest.mark.search
def test_leader_does_not_resign_when_followers_reply_late() -> None:
    """Replies that arrive after the request was retransmitted still count."""
    for seed in range(6):
        world = CheckedWorld(Plan(nodes=3, vms=1).definition(), seed)
        world.start()
        world.run_for(40 * US_PER_S)
        slow_network(world, 1_500)
        world.run_for(10 * US_PER_S)
        before = len(world.facts)
        world.run_for(120 * US_PER_S)
        assert FactKind.LEADER_RESIGNED not in [fact.kind for fact in world.facts[before:]], f"seed {seed}"


@fails_with(NodeCore, "_tick", "self._campaign_again(now)", "pass")
def test_leader_campaigns_again_after_a_failed_hand_over() -> None:
    """It had given up its lease and the witness for a successor that then failed."""
    test_leader_regains_lease_and_witness_when_successor_dies()
