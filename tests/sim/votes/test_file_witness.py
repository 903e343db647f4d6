"""The file share witness in the simulator: when it is written, how it fails, and when it is retried."""

import pytest

from model import operations as op
from model.cluster.definition import FileWitnessKind
from model.cluster.vocabulary import US_PER_S
from model.history.facts import FactKind
from model.links.table import LinkKind
from model.scenario.actions import Submit
from model.scenario.faults import KillProcess, StartProcess
from node.core.interface import events as ev
from node.core.interface.requests import Request
from node.core.quorum.file_arbitration import TagRecord
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan

RESTART_S = 900


def running(plan: Plan) -> tuple[CheckedWorld, FaultInjector]:
    """Start a lab and run it until it is healthy."""
    world = CheckedWorld(plan.definition(), 1)
    world.start()
    world.run_for(60 * US_PER_S)
    assert world.checker.problems() == []
    return world, FaultInjector(world)


def share_plan(nodes: int = 2, profile: str = "ws2012r2") -> Plan:
    """Return the plan of a lab with a file share witness."""
    return Plan(nodes=nodes, vms=2, profile=profile, file_witness=FileWitnessKind.FILE_SHARE)


def count(world: CheckedWorld, kind: FactKind, since: int = 0) -> int:
    """Return how many facts of one kind were recorded after `since`."""
    return sum(1 for fact in world.facts if fact.kind is kind and fact.at > since)


def test_file_is_written_on_vote_changes_but_not_for_every_entry() -> None:
    """As in Windows Server, it is written only when node state changes. A majority of nodes commits without it."""
    world, injector = running(share_plan())
    version, began = world.share.file.version, world.now
    for vm in ("D1", "D2", "D1", "D2"):
        injector.inject(Submit(op.Move(vm)))
        world.run_for(20 * US_PER_S)
    assert count(world, FactKind.GROUP_ASSIGNED, began) >= 4
    assert world.share.file.version == version
    injector.inject(KillProcess("a follower"))
    world.run_for(30 * US_PER_S)
    assert world.share.file.version > version


def test_tag_tracks_every_entry_while_quorum_needs_witness() -> None:
    """With static votes and one of two nodes up, the tag provides the second vote for each commit (decision 0014)."""
    world, injector = running(share_plan(profile="ws2008r2"))
    injector.inject(KillProcess("a follower"))
    world.run_for(60 * US_PER_S)
    leader = injector.leader()
    assert leader is not None
    record = TagRecord.decode(world.share.file.data)
    assert record is not None
    state = leader.core.state
    assert record.tag == (state.log.term_at(state.commit), state.commit)
    assert count(world, FactKind.QUORUM_LOST) == 0


def test_leader_waits_only_once_for_node_whose_replies_are_lost() -> None:
    """Its heartbeats still arrive, so the first change waits for it. Later changes use the tag immediately."""
    world, injector = running(share_plan())
    leader = injector.leader()
    assert leader is not None
    (other,) = [machine for machine in world.machines.values() if machine is not leader]
    world.link_table.cut(other.node, LinkKind.PEERS, (leader.node,), "out")
    waited: list[int] = []
    for threshold in (5, 6, 7, 8):
        began = world.now
        leader.deliver(ev.Requested(threshold, Request(op.SetCluster({"quarantine_threshold": threshold}))))
        while not count(world, FactKind.PROPERTY_CHANGED, began):
            world.run_for(US_PER_S // 10)
        waited.append(world.now - began)
    assert US_PER_S < waited[0] < 8 * US_PER_S
    assert max(waited[1:]) <= US_PER_S // 2
    assert count(world, FactKind.QUORUM_LOST) == 0


def test_brief_share_outage_does_not_fail_witness() -> None:
    """A failed check (event 1562) is retried. The witness goes offline only if every retry fails."""
    world, injector = running(share_plan())
    injector.inject(KillProcess("witness"))
    world.run_for(4 * US_PER_S)
    injector.inject(StartProcess("witness"))
    world.run_for(60 * US_PER_S)
    assert count(world, FactKind.WITNESS_CHECK_FAILED) == 1
    assert count(world, FactKind.WITNESS_OFFLINE) == 0
    leader = injector.leader()
    assert leader is not None
    assert leader.core.state.log.configuration.witness


def test_failed_witness_is_retried_after_restart_interval() -> None:
    """WitnessRestartInterval is 15 minutes. Until then the witness has no vote."""
    world, injector = running(share_plan())
    injector.inject(KillProcess("witness"))
    world.run_for(30 * US_PER_S)
    injector.inject(StartProcess("witness"))
    began = world.now
    leader = injector.leader()
    assert leader is not None
    world.run_for((RESTART_S - 60) * US_PER_S)
    assert count(world, FactKind.WITNESS_HELD, began) == 0
    assert not leader.core.state.log.configuration.witness
    world.run_for(60 * US_PER_S)
    assert count(world, FactKind.WITNESS_HELD, began) == 1
    assert leader.core.state.log.configuration.witness


@pytest.mark.conforms("cloud-witness")
def test_revoked_key_fails_cloud_witness() -> None:
    """The service is reachable, so the event is 1659 instead of 1658. Restoring the key restores the witness."""
    plan = Plan(nodes=2, vms=2, profile="ws2016", file_witness=FileWitnessKind.CLOUD)
    world, injector = running(plan)
    world.share.key_revoked = True
    version = world.share.file.version
    world.run_for(60 * US_PER_S)
    assert count(world, FactKind.CLOUD_WITNESS_BARRED) == 1
    assert count(world, FactKind.CLOUD_WITNESS_UNREACHABLE) == 0
    assert count(world, FactKind.WITNESS_OFFLINE) == 1
    assert world.share.file.version == version
    leader = injector.leader()
    assert leader is not None
    assert not leader.core.state.log.configuration.witness
    world.share.key_revoked = False
    world.run_for((RESTART_S + 60) * US_PER_S)
    assert leader.core.state.log.configuration.witness
    assert world.checker.problems() == []


def test_failed_witness_is_retried_immediately_when_its_vote_is_needed() -> None:
    world, injector = running(share_plan(profile="ws2008r2"))
    injector.inject(KillProcess("witness"))
    world.run_for(30 * US_PER_S)
    injector.inject(StartProcess("witness"))
    world.run_for(60 * US_PER_S)
    began = world.now
    injector.inject(KillProcess("a follower"))
    world.run_for(60 * US_PER_S)
    assert count(world, FactKind.WITNESS_HELD, began) == 1
    assert count(world, FactKind.QUORUM_LOST) == 0
