"""Bugs that were found in the cores, the simulator and the checkers, as direct tests.

A seed stops reproducing its bug when the code changes, and then passes forever. So each test here runs twice: it must
pass on the code as it is, and fail with the fix reverted.
"""

from collections.abc import Callable
from typing import Any

from model import operations as op
from model.cluster.definition import FileWitnessKind
from model.cluster.vocabulary import US_PER_S, Instant, NodeId, PathName, StoreId
from model.cluster.votes import Configuration, Electorate, Voter, next_vote_change
from model.history.facts import Fact, FactKind
from model.scenario.actions import Submit
from model.scenario.faults import CutLinks, Fault, HealLinks, KillProcess, PartitionNodes, StartProcess
from model.storage.scsi import Status
from node.core.database.database import Database
from node.core.interface import events as ev
from node.core.interface.commands import Noop, ReportGroup
from node.core.interface.effects import SetTimer
from node.core.interface.messages import AppendEntries
from node.core.interface.requests import Request
from node.core.isolation import Isolation
from node.core.leader.planner import Planner
from node.core.node import NodeCore
from node.core.owner.groups import Phase
from node.core.owner.mounting import Mounter
from node.core.owner.volumes import Volumes
from node.core.parts import Parts
from node.core.quorum.disk_witness import DiskWitness
from node.core.quorum.force_quorum import Start
from node.core.quorum.lease import QuorumLease
from node.core.quorum.witness import HoldState, Witness
from node.core.raft.election import Election
from node.core.raft.replication import Replication
from sim.checkers.lab import CheckedWorld, Disturbances, PartitionChecker
from sim.checkers.liveness import JoinChecker, MajorityChecker
from sim.checkers.raft import RaftChecker
from sim.checkers.resources import ResourceChecker
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from sim.scenario.run import run as run_scenario
from sim.world.machine import Machine
from tests.model.electorates import electorate, voter
from tests.node.core.harness import NodeHarness, cluster
from tests.scenarios.files import find, read
from tests.sim.lab import leader, owners, running, send_request, since, wait
from tests.sim.regressions import fails_with
from tests.sim.storage.forgetful_array import forget_forced_owner
from tests.sim.votes.voters import STATIC, followers

SHARE = FileWitnessKind.FILE_SHARE
SHORT_LOG = (("snapshot_entries", 10),)


def inject(world: CheckedWorld, fault: Fault) -> None:
    """Inject one fault."""
    FaultInjector(world).inject(fault)


def anyone_leads(world: CheckedWorld) -> bool:
    """Return True if a running node is the leader."""
    return any(machine.alive and machine.core.state.leads for machine in world.machines.values())


def kill_all(world: CheckedWorld) -> None:
    """Kill every node."""
    for machine in world.machines.values():
        if machine.alive:
            inject(world, KillProcess(machine.name))


def compact_past(world: CheckedWorld, machine: Machine, index: int) -> None:
    """Commit entries until the machine's snapshot covers `index`."""
    for threshold in range(3, 20):
        if machine.core.state.log.snapshot_index < index:
            assert send_request(world, op.SetCluster({"quarantine_threshold": threshold}), seconds=2).ok


def only_non_voter_has_last_entry(remove_vote: Callable[[NodeId], op.Operation]) -> CheckedWorld:
    """Return a lab whose running voter lacks the last entry; a dead voter and a node without a vote have it."""
    world = running(Plan(nodes=3, vms=0, file_witness=SHARE, properties=SHORT_LOG))
    first, (stale, non_voter) = leader(world), followers(world)
    assert send_request(world, remove_vote(non_voter.node), seconds=20).ok
    compact_past(world, non_voter, non_voter.core.state.commit)
    inject(world, KillProcess(stale.name))
    wait(world, 20)
    inject(world, KillProcess(first.name))
    inject(world, StartProcess(stale.name))
    return world


def disk_only_with_evicted_node(*properties: tuple[str, int]) -> tuple[CheckedWorld, Machine]:
    """Return a two-node lab in which only the disk votes, and its evicted node."""
    world = running(Plan(nodes=2, vms=0, properties=properties))
    (evicted,) = followers(world)
    assert send_request(world, op.SetQuorum("disk-only"), seconds=10).ok
    assert send_request(world, op.RemoveNode(evicted.name), seconds=10).ok
    return world, evicted


# Elections


@fails_with(Election, "_refusal", " and not campaigning", "")
def test_arbitrating_node_votes_for_a_candidate() -> None:
    """The candidate has already won the witness, so this node's arbitration is no reason to refuse."""
    harness = NodeHarness(cluster(2, witness=True))
    harness.feed(ev.PathChanged(PathName("A"), True, 1))
    harness.wait_out_sticky_time()
    harness.fire("election")
    assert harness.core.witness is not None
    assert harness.core.witness.arbitrating
    assert harness.vote(2, 2).granted


@fails_with(Election, "_lease_holder", "self.state.followed[0]", "self.state.leader")
def test_newer_term_does_not_release_a_voter_from_the_leaders_lease() -> None:
    """The voter forgot its leader when it saw a newer term, and helped to elect another under that leader's lease."""
    harness = NodeHarness(cluster(3))
    harness.wait_out_sticky_time()
    harness.receive_heartbeat(2, leader=2)
    harness.receive_heartbeat(3, term=2)
    assert not harness.pre_vote(3, 3).granted


@fails_with(Election, "_withdraw", "self.witness.release(now)", "pass")
def test_node_releases_the_witness_after_reading_that_it_has_no_vote() -> None:
    """It kept the witness from the voters that needed it."""
    world = running(Plan(nodes=3, vms=0, properties=SHORT_LOG))
    stale, other = followers(world)
    for kind, machine in ((KillProcess, other), (KillProcess, stale), (StartProcess, other)):
        inject(world, kind(machine.name))
        wait(world, 20)
    compact_past(world, other, other.core.state.commit)
    inject(world, KillProcess(leader(world).name))  # the next leader writes its snapshot to the witness
    wait(world, 40)
    kill_all(world)
    began = world.now
    inject(world, StartProcess(stale.name))
    while not since(world, began, FactKind.SNAPSHOT_INSTALLED):
        assert world.now < began + 60 * US_PER_S
        wait(world, 0.1)
    wait(world, 0.5)
    assert stale.core.witness is not None
    assert stale.core.witness.hold is HoldState.NONE


@fails_with(Witness, "_not_held", ", ArbitrationResult.BEHIND", "")
def test_stale_voter_nominates_the_non_voter_that_has_the_last_entry() -> None:
    """The file share refuses the voter's older log, so only the node without a vote can be elected."""
    world = only_non_voter_has_last_entry(lambda node: op.SetNode(str(node), 0))
    wait(world, 60)
    assert anyone_leads(world)


@fails_with(Parts, "may_campaign", "self.is_evicted()", "self.replica.evicted")
def test_node_that_was_added_again_campaigns_although_its_snapshot_has_it_evicted() -> None:
    """After a restart only the snapshot is applied; the entry that added the node is later in the log."""
    world, node = disk_only_with_evicted_node(*SHORT_LOG)
    compact_past(world, node, leader(world).core.state.commit + 1)  # a new snapshot, so that no other follows soon
    assert send_request(world, op.AddNode(node.name), seconds=5).ok
    kill_all(world)
    inject(world, StartProcess(node.name))
    assert node.core.replica.evicted
    wait(world, 60)
    assert anyone_leads(world)


# Quorum and votes


@fails_with(NodeCore, "_follow_database", "self.quorum.on_assignment(now)", "pass")
def test_node_that_never_received_a_leaders_heartbeat_loses_quorum() -> None:
    """It got its VM by log replication alone, was cut off, and ran the VM forever."""
    world = running(Plan(nodes=3, vms=1, witness=False), 2)
    state = leader(world).core.state
    log, harness = state.log, NodeHarness(world.definition, node=2)
    entries = log.entries_from(log.snapshot_index + 1, log.length)
    assigned = next(at for at, entry in enumerate(entries, 1) if isinstance(entry.command, ReportGroup))
    entries = entries[: assigned - 1]
    harness.receive(1, AppendEntries(state.term, log.snapshot_index, log.snapshot_term, entries[-1].index, entries, 1))
    assert harness.core.groups.runs
    for _ in range(30):
        if not harness.core.leaving.ended:
            harness.fire("tick")
    assert harness.core.leaving.ended


@fails_with(NodeCore, "handle", "was_frozen and", "False and")
def test_thawed_node_checks_quorum_before_its_first_event() -> None:
    """It resumed a paused VM before its quorum timer fired."""
    harness = NodeHarness(cluster(3))
    harness.receive_heartbeat(2, leader=2)
    assert harness.core.quorum.held
    harness.wait(10 * harness.timing.detection)
    harness.feed(ev.TimerFired("nothing"))
    assert harness.facts(FactKind.QUORUM_LOST)


@fails_with(Election, "peer_lost", "backed, incarnation, now", "backed, incarnation, since")
def test_voter_waits_for_arbitration_from_the_last_failure() -> None:
    """The candidate may learn only from a later failure that it needs the witness."""
    harness = NodeHarness(cluster(4, witness=True))
    harness.wait_out_sticky_time()
    harness.receive_heartbeat(2)
    assert harness.pre_vote(2, 2).granted
    election = harness.core.election
    failed_at = Instant(harness.now + harness.timing.challenge)
    election.peer_lost(failed_at, NodeId(3))
    assert election.backs_a_challenger(Instant(failed_at + harness.timing.challenge))


def lost_store_of(harness: NodeHarness) -> Configuration:
    """Return a configuration whose only voter is a store that this leader no longer has."""
    harness.lead(2)
    return Configuration((Voter(harness.node, StoreId(harness.core.state.store + 1)),), witness=False)


@fails_with(Replication, "match", "store == self.state.store", "True")
def test_leader_does_not_commit_with_the_vote_of_its_lost_store() -> None:
    """Its new store has the log, but the old store has the vote."""
    harness = NodeHarness(cluster(3))
    assert harness.core.replication.held_by_quorum(lost_store_of(harness)) == 0


@fails_with(QuorumLease, "_echoed_at", "voter.store == state.store", "True")
def test_leader_has_no_evidence_of_quorum_from_its_lost_store() -> None:
    """The old store's vote does not count for the lease either."""
    harness = NodeHarness(cluster(3))
    configuration = lost_store_of(harness)
    assert not harness.core.quorum.would_keep_quorum(harness.now, configuration)


@fails_with(Electorate, "was_wiped", "return ", "return voter.node != self.leader and ")
def test_leader_removes_the_vote_of_its_lost_store() -> None:
    """No node can cast that vote."""
    configuration = Configuration((voter(1), voter(2), voter(3)), witness=False)
    entitled = (voter(1, disk=1), voter(2), voter(3))
    for dynamic in (False, True):
        step = next_vote_change(configuration, electorate(entitled, entitled, dynamic_quorum=dynamic))
        assert step is not None
        assert step.configuration == configuration.without(voter(1))


@fails_with(Replication, "compact", "self._out.is_unsaved(index)", "False")
def test_snapshot_excludes_entries_that_were_never_saved() -> None:
    """The only voter commits an entry in the event that appends it."""
    harness = NodeHarness(cluster(1))
    harness.fire("election")
    core = harness.core
    index = core.replication.propose((Noop(),))
    assert core.replication.advance()
    core.replication.compact(core.replica.database.encode, limit=0)
    assert core.state.log.snapshot_index < index


@fails_with(QuorumLease, "_leader_needs_witness", "self._nodes.is_present", "lambda v: self._beats.reachable(v.node)")
def test_follower_does_not_count_a_wiped_voter_for_its_leader() -> None:
    """It concluded that the leader did not need the witness, and stopped waiting for the arbitration."""
    assert run_scenario(read(find("wiped-voter-during-arbitration"))).problem == ""


@fails_with(ResourceChecker, "_goes_online", "self._waiting.append(start)", "raise self._violation(resource)")
def test_checker_waits_for_the_entries_of_a_role_that_is_added_and_removed_in_one_event() -> None:
    """It knew no definition of the role, and reported a missing reservation for a role without a disk."""
    assert run_scenario(read(find("role-added-and-removed-at-once"))).problem == ""


def test_witness_that_returns_after_the_other_node_failed_keeps_three_votes() -> None:
    """The planner saw the witness as failed when it chose the voters, and as healthy when it changed them."""
    world = running(Plan(nodes=2, vms=0))
    machine = leader(world)
    inject(world, KillProcess(followers(world)[0].name))
    wait(world, 30)
    machine.core.planner._counts_on_witness.healthy = False  # as after an outage of the array that has just ended
    wait(world, 5)
    assert machine.core.state.log.configuration.votes == 3


# The witness


@fails_with(DiskWitness, "_reacquire", " or waited_for", "")
def test_candidate_arbitrates_again_when_a_witness_write_times_out() -> None:
    """The election waits for the arbitration, so the failed write must not end it silently."""
    machine = leader(running(Plan(nodes=2, vms=0)))
    witness = machine.core.witness
    assert isinstance(witness, DiskWitness)
    machine.core.state.resign("it campaigns again, and still holds the witness")
    witness.arbitrate(machine.clock())
    witness._write_failed(machine.clock(), Status.UNKNOWN)
    assert witness.arbitrating


@fails_with(Planner, "_votes", "steady.mark_healthy()", "pass")
def test_witness_that_returns_with_its_vote_starts_with_a_clean_record() -> None:
    """Its earlier failure still counted, so one slow reply cost it its vote."""
    world = running(Plan(nodes=2, vms=0, properties=STATIC))
    planner, witness = leader(world).core.planner, leader(world).core.witness
    assert witness is not None
    inject(world, KillProcess("san"))
    wait(world, 40)
    health = [planner._counts_on_witness.healthy]
    inject(world, StartProcess("san"))
    for _ in range(60):
        if not witness.usable(leader(world).clock()):
            wait(world, 1)
    wait(world, 2)
    assert [*health, planner._counts_on_witness.healthy] == [False, True]


@fails_with(Witness, "pending", "!= self._state.term", "!= self._state.term and self._out.now < self.lease_until()")
def test_witness_has_not_failed_while_its_first_write_is_slow() -> None:
    """The proof of ownership may expire before a slow array completes the first write of a term."""
    machine = leader(running(Plan(nodes=2, vms=0)))
    witness = machine.core.witness
    assert witness is not None
    witness._written_term = 0
    witness.defended_at = Instant(machine.core.out.now - witness.challenge)
    assert witness.pending


# Groups and volumes


@fails_with(Isolation, "keep_running", "_NOT_STARTED", "(Phase.STOPPING,)")
def test_isolated_node_ends_a_role_that_was_going_offline() -> None:
    """The role has no resiliency period, although the VM beside it keeps the cluster service running."""
    world = running(Plan(nodes=3, vms=1, witness=False, profile="ws2016", roles=1), 3, 3)
    machine = world.machines[NodeId(3)]
    run = machine.core.groups.runs["R1"]
    run.phase, run.since = Phase.STOPPING, machine.clock()
    assert machine.monitor.online("R1")
    inject(world, PartitionNodes(side=(machine.name,)))
    wait(world, 30)
    assert machine.vms
    assert not machine.monitor.online("R1")


@fails_with(Volumes, "_adopted", "how is Adopted.PARTLY", "False")
def test_path_lost_during_a_key_change_keeps_no_old_key() -> None:
    """The node's last VM leaves the volume, so it changes its key; one path fails in the middle of that."""
    world = running(Plan(nodes=3, vms=1, witness=False, paths=2, volumes=1, on_volumes=1), 1)
    machine, lun = world.machines[NodeId(1)], world.definition.volumes[0].lun
    volumes = machine.core.volumes
    old = volumes._mine()
    FaultInjector(world).inject(Submit(op.Offline("D1")))
    wait(world, 20)
    FaultInjector(world).inject(Submit(op.Online("D1")))
    for _ in range(10_000):
        if volumes._mine() == old:
            world.run_until(world._heap[0].at)
    assert volumes._mine() != old
    inject(world, CutLinks(machine.name, ("array:B",)))
    FaultInjector(world).inject(Submit(op.Offline("D1")))
    wait(world, 60)
    assert old not in {key for _, key in world.array.core.image_of(lun).registrations}


# The simulator and its checkers


@fails_with(Machine, "_finish", "insert(within, ", "insert(0, ")
def test_thawed_machine_finishes_the_inner_event_first() -> None:
    """An effect of one event caused another event, in the middle of which the machine froze."""
    machine = leader(running(Plan(nodes=1, vms=0)))
    core, performed = machine.core, []

    def finish(*names: str) -> None:
        effects = [SetTimer(name, Instant(0)) for name in names]
        machine._finish(core, effects, core.replica.applied, core.state.log.quorums)

    def perform(effect: Any) -> None:
        performed.append(effect.name)
        if effect.name == "outer 1":
            finish("inner 1", "inner 2")

    machine._performs[SetTimer] = perform
    machine.freeze(effects=3)
    finish("outer 1", "outer 2")
    machine.thaw()
    assert performed == ["outer 1", "inner 1", "inner 2", "outer 2"]


@fails_with(FaultInjector, "wipe_is_survivable", "epoch_of(machines[node].saved.term) >", "-1 >")
def test_schedule_does_not_wipe_the_only_store_that_knows_of_forced_quorum() -> None:
    """No protocol recovers from that."""
    world = running(Plan(nodes=3, vms=0, witness=False, properties=STATIC))
    forced = followers(world)[0]
    inject(world, KillProcess(forced.name))
    inject(world, PartitionNodes(side=(forced.name,)))
    inject(world, StartProcess(forced.name, "force-quorum"))
    wait(world, 2)
    inject(world, KillProcess(forced.name))
    assert not FaultInjector(world).wipe_is_survivable(forced.node)


@fails_with(RaftChecker, "transfer_pending", "2 * machine.timing.delay", "0")
def test_checker_allows_a_hand_over_that_loses_its_election() -> None:
    """The old leader accepted one more entry, so its successor loses and no node leads for a moment."""
    world = running(Plan(nodes=2, vms=2, witness=False))
    first, (successor,) = leader(world), followers(world)
    began = world.now
    first.deliver(ev.Requested(9, Request(op.Stop(first.name))))
    while not since(world, began, FactKind.ELECTION_STARTED):
        assert world.now < began + 30 * US_PER_S
        world.run_until(world._heap[0].at)
    successor.core.state.resign("it lost the election")
    assert world.checker.leadership_transfer_pending()


@fails_with(MajorityChecker, "_needs_evicted", "inside | voting", "set(nodes)")
def test_checker_expects_no_leader_when_only_an_evicted_node_has_the_last_entry() -> None:
    """An evicted node does not lead, and the voter's log is too old."""
    world = only_non_voter_has_last_entry(lambda node: op.RemoveNode(str(node)))
    MajorityChecker(world)
    wait(world, 90)
    assert not anyone_leads(world)


@fails_with(
    MajorityChecker, "_needs_evicted", "not evicted(node, database, entries)", "not evicted(node, database, ())"
)
def test_checker_remembers_an_eviction_that_no_running_node_has_applied() -> None:
    """After a restart without a leader, nodes have applied only their snapshots."""
    world, evicted = disk_only_with_evicted_node()
    kill_all(world)
    inject(world, StartProcess(evicted.name))
    MajorityChecker(world)
    wait(world, 90)
    assert not anyone_leads(world)


@fails_with(MajorityChecker, "_observe", "m.frozen, m.node in reaching", "m.frozen")
def test_checker_sees_a_forced_leader_lose_the_witness() -> None:
    """That may unseat the leader, so it is a disturbance although the checker does not count a forced node."""
    world = running(Plan(nodes=2, vms=0))
    forced = leader(world)
    kill_all(world)
    inject(world, StartProcess(forced.name, "force-quorum"))
    inject(world, StartProcess("all"))
    wait(world, 60)
    checker = MajorityChecker(world)
    before = checker._observe()
    inject(world, CutLinks(forced.name, ("array",)))
    assert checker._observe() != before


@fails_with(JoinChecker, "_can_replicate", " and reaches_witness(self._world, leader)", "")
def test_checker_expects_no_join_under_a_leader_that_lost_the_witness() -> None:
    """The leader's lease is still valid, but it cannot commit."""
    world = running(Plan(nodes=2, vms=0))
    checker = JoinChecker(world)
    inject(world, KillProcess(followers(world)[0].name))
    assert checker._leader() is not None
    inject(world, CutLinks(leader(world).name, ("array",)))
    assert checker._leader() is None


@fails_with(Mounter, "_finish", "() if shared else disks", "()")
def test_mount_keeps_the_other_side_off_a_disk_that_the_forced_owner_never_wrote() -> None:
    """The array has lost the forced side's reservation, so only the mount's claim is left."""
    world = forget_forced_owner(FactKind.DISK_ONLINE)
    wait(world, 30)
    assert "D1" not in owners(world)


@fails_with(PartitionChecker, "__init__", "lab.disturbances.watch(self._update_partitions)", "")
def test_checker_sees_a_link_that_was_up_between_two_polls() -> None:
    """A node may have renewed its lease in that moment, so its time without quorum starts again."""
    world = running(Plan(nodes=3, vms=0))
    checker = PartitionChecker(world)
    inject(world, PartitionNodes(side=("HyperV-3",)))
    wait(world, 5.2)
    inject(world, HealLinks())
    healed = world.now
    wait(world, 0.3)
    inject(world, PartitionNodes(side=("HyperV-3",)))
    wait(world, 2)
    assert checker._since[(NodeId(3),)] >= healed


def objection_to_quorum_loss(start: Start, after_s: float) -> str:
    """Return the checker's objection if the last of three nodes lost quorum `after_s` after a second one started."""
    world = running(Plan(nodes=3, vms=0, witness=False))
    survivor, returning = followers(world)
    for machine in (leader(world), returning):
        inject(world, KillProcess(machine.name))
    wait(world, 90)
    returning.start(start)
    wait(world, after_s)
    return world.disturbances.quorum_lost(Fact(FactKind.QUORUM_LOST, Instant(world.now), survivor.node, ""))


@fails_with(Disturbances, "quorum_lost", "world.now - m.started_at >= bound", "True")
def test_checker_does_not_count_a_voter_that_has_just_started() -> None:
    """It could not have kept the survivor's quorum."""
    assert objection_to_quorum_loss(Start.NORMAL, after_s=2) == ""


@fails_with(Disturbances, "quorum_lost", " and m.core.may_vote()", "")
def test_checker_does_not_count_a_voter_with_prevented_quorum() -> None:
    """Such a voter does not help to form a cluster."""
    assert objection_to_quorum_loss(Start.PREVENTED, after_s=60) == ""


@fails_with(Database, "__init__", "image.last_move", "0")
def test_node_that_restores_a_snapshot_has_the_same_database() -> None:
    """The checker compares the databases of nodes that have applied the same entry."""
    world = running(Plan(nodes=3, vms=1, properties=SHORT_LOG))
    absent = next(machine for machine in followers(world) if machine.node not in owners(world).values())
    inject(world, KillProcess(absent.name))
    wait(world, 20)
    for _ in range(5):
        assert send_request(world, op.Move("D1"), seconds=20).ok
    began = world.now
    inject(world, StartProcess(absent.name))
    wait(world, 30)
    assert since(world, began, FactKind.SNAPSHOT_INSTALLED)
