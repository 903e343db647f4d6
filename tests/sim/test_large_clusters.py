"""Clusters of more than eight nodes, in which the leader relays which nodes are alive (decision 0026)."""

import pytest

from model.cluster.vocabulary import NodeId
from model.history.facts import FactKind
from model.links.table import LinkKind
from node.core.interface.commands import ReportGroup
from node.core.interface.events import MessageReceived
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.lab import leader, owners, running, since, wait
from tests.sim.slow_links import slow_network
from tools.bench.costs import tapped
from tools.bench.limit import LargeLab

NODES = 12
THRESHOLDS = pytest.mark.parametrize("threshold", [5, 10])
BUSES = pytest.mark.parametrize("buses", [True, False], ids=["two-networks", "one-network"])


def large(threshold: int, buses: bool = True) -> CheckedWorld:
    world = running(Plan(NODES, NODES, profile="ws2012r2", properties=(("same_subnet_threshold", threshold),)))
    began = world.now
    world.disturbances.disturbed()
    world.link_table.set_brokers(["B"], alive=buses)
    wait(world, 20)
    assert since(world, began, FactKind.NODE_UNREACHABLE) == []
    return world


@pytest.mark.parametrize("nodes", [NODES, 2 * NODES])
def test_idle_heartbeat_traffic_is_linear_in_node_count(nodes: int) -> None:
    """Per bus and interval a node receives one from the leader, sends it one, and gets half a one from its peers."""
    world = running(Plan(nodes, 0))
    counts, began, seconds = tapped(world), world.now, 2 * (nodes - 1)
    wait(world, seconds)
    assert 4 * (nodes - 1) <= counts["read"] / seconds <= 5 * nodes
    assert since(world, began) == []


def test_starting_nodes_do_not_contact_all_peers(monkeypatch: pytest.MonkeyPatch) -> None:
    """With real processes, each contacted peer costs a connection."""
    nodes = 2 * NODES
    world = CheckedWorld(Plan(nodes, 0).definition(), 1)
    calls: set[tuple[NodeId, NodeId]] = set()
    send = world.network.send

    def counted(bus: str, to: NodeId, event: MessageReceived) -> None:
        calls.add((event.sender, to))
        send(bus, to, event)

    monkeypatch.setattr(world.network, "send", counted)
    world.start()
    wait(world, 20)
    assert world.checker.problems() == []
    assert 0 < len(calls) < nodes * (nodes - 1) / 2


@THRESHOLDS
@BUSES
def test_followers_do_not_lose_each_other_when_leader_dies(threshold: int, buses: bool) -> None:
    """Only the leader becomes unreachable, and only its VMs move."""
    world = large(threshold, buses)
    dead, before, began = leader(world), owners(world), world.now
    dead.kill()
    wait(world, threshold + 4)
    assert {fact.get("peer") for fact in since(world, began, FactKind.NODE_UNREACHABLE)} == {dead.node}
    after = owners(world)
    assert {owner for vm, owner in before.items() if after[vm] != owner} == {dead.node}


@THRESHOLDS
@BUSES
def test_every_node_detects_follower_failure_and_return(threshold: int, buses: bool) -> None:
    """Any node, including the one that returns, may be the next leader and must know which nodes are alive."""
    world = large(threshold, buses)
    dead, began = next(m for m in world.machines.values() if m is not leader(world)), world.now
    dead.kill()
    wait(world, threshold + 2)
    assert len(since(world, began, FactKind.NODE_UNREACHABLE)) == NODES - 1
    dead.start()
    wait(world, 10)
    assert all(m.core.reachable(node) for m in world.machines.values() for node in world.machines)


@pytest.mark.simulates(40_000)
def test_cluster_survives_half_of_hosts_dying_and_flapping_rack() -> None:
    """Runs the scenarios of `make bench NAME=limit` in a smaller lab."""
    lab = LargeLab(NODES, 2 * NODES)
    for scenario in (lab.up, lab.storm, lambda: lab.flap(3)):
        figures = lab.measured(scenario)
        assert figures["vms_started"] > 0
        assert (figures["problems"], figures["quorum_lost"]) == (0, 0)


def test_only_first_voter_starts_pre_vote_in_staggered_start() -> None:
    """The nodes start over many seconds, as real processes do on few cores."""
    world = CheckedWorld(Plan(20, 0).definition(), 1)
    world.array.start()
    for machine in world.machines.values():
        machine.start()
        wait(world, 0.7)
    wait(world, 20)
    assert world.checker.problems() == []
    assert {fact.node for fact in since(world, 0, FactKind.PRE_VOTE_STARTED)} == {1}


def test_repeated_report_is_proposed_once() -> None:
    """Otherwise a slow leader would get more entries to commit the slower it is."""
    world = running(Plan(3, 1), 2)
    first = leader(world).core.state.log.last_index + 1
    slow_network(world, 1000)
    world.machines[NodeId(2)].break_vm("D1", "crash")
    wait(world, 40)
    entries = leader(world).core.state.log.entries_from(first, 100)
    assert [e.command.state.name for e in entries if isinstance(e.command, ReportGroup)] == ["FAILED", "ONLINE"]


def test_follower_cut_off_from_leader_still_reaches_other_followers() -> None:
    """They send it their own heartbeats, because the leader no longer relays any."""
    threshold = 10
    world = large(threshold)
    head, began = leader(world).node, world.now
    alone = next(node for node in world.machines if node != head)
    world.link_table.cut(alone, LinkKind.ROUTE, (head,))
    wait(world, threshold + 2)
    missed = {(fact.node, fact.get("peer")) for fact in since(world, began, FactKind.NODE_UNREACHABLE)}
    assert missed == {(alone, head), (head, alone)}


def test_voters_stop_deferring_to_candidate_that_receives_no_replies() -> None:
    """Its pre-vote requests arrive, but it can never win."""
    world = running(Plan(17, 0))
    leader(world).kill()
    first, *others = (node for node, machine in world.machines.items() if machine.alive)
    world.link_table.cut(first, LinkKind.PEERS, tuple(others), "in")
    wait(world, 18)
    assert leader(world).node in others
