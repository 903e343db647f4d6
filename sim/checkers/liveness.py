"""Checks liveness while faults are still being injected.

- `MajorityChecker`: a healthy majority has a leader. Only fault-free nodes count as healthy, so a missing leader is a
  protocol bug regardless of what else is broken.
- `JoinChecker`: a node joins within JOIN_US if it can reach a leader whose lease is valid, on any network.
- `WitnessReleaseChecker`: a follower releases the witness so that its leader can take it.
"""

from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

from model.cluster.force_epochs import epoch_of
from model.cluster.vocabulary import NO_NODE, US_PER_S, NodeId
from model.cluster.votes import Configuration
from model.history.facts import Fact
from model.links.table import LinkKind
from node.core.quorum.force_quorum import Start, evicted
from node.core.quorum.witness import HoldState
from node.core.raft.state import RaftRole
from sim.world.network import BETWEEN_NODES

from .exemptions import Exemption
from .time_limits import has_changed_since, longest_delay_us, recovery_us

if TYPE_CHECKING:
    from sim.world.machine import Machine

    from .lab import CheckedWorld


JOINING_EVERY_US: Final = US_PER_S // 2
JOIN_US: Final = 10 * US_PER_S
"""The time allowed for a node to join. The slowest join in 100 random labs took 3 s."""
JOIN_DELAYS: Final = 10
"""The same in heartbeat intervals, if that is longer."""
SLOW_US: Final = 20_000
"""Join time is not checked when the network is slowed by more than this."""
COMMANDS: Final = 30
"""Upper bound on the sequential SCSI commands needed to commit a new member through the witness."""


class WitnessReleaseChecker:
    """Checks that a follower releases the witness."""

    def __init__(self, lab: CheckedWorld) -> None:
        self._world = lab
        self._since: dict[NodeId, int] = {}
        lab.after(JOINING_EVERY_US, self._poll)

    def _poll(self) -> None:
        world = self._world
        world.after(JOINING_EVERY_US, self._poll)
        for machine in world.machines.values():
            if not machine.alive or machine.frozen or not self._keeps(machine):
                self._since.pop(machine.node, None)
            elif world.now - self._since.setdefault(machine.node, world.now) > JOIN_US:
                raise world.violation(
                    f"{machine.name} holds the witness although it follows node {machine.core.state.leader}"
                )

    def _keeps(self, machine: Machine) -> bool:
        state, witness = machine.core.state, machine.core.witness
        held = witness is not None and witness.hold is HoldState.HELD
        return held and state.role is RaftRole.FOLLOWER and state.leader not in (NO_NODE, state.me)


def reaches_witness(world: CheckedWorld, machine: Machine) -> bool:
    """Return True if the node's log names the configured witness, which is healthy, and the links to it work."""
    if machine.run_id and machine.core.witness_resource != world.definition.witness:
        return False
    if world.definition.file_witness is not None:
        share = world.share
        return share.healthy and machine.node not in share.cut_out and machine.node not in share.cut_in
    array, paths = world.array, machine.links.values()
    is_slow = world.shaper.worst_delay_us(LinkKind.ARRAY) > 0
    serves = array.alive and not is_slow and world.definition.witness_lun not in array.masked
    return serves and all(path.works and not path.held and not path.lags for path in paths)


class JoinChecker:
    """Checks that a node that can reach the leader becomes a member in time."""

    def __init__(self, lab: CheckedWorld) -> None:
        self._world = lab
        self._since: dict[NodeId, tuple[tuple[int, int], int]] = {}
        self.longest_us = 0
        lab.after(JOINING_EVERY_US, self._poll)

    def _poll(self) -> None:
        world = self._world
        world.after(JOINING_EVERY_US, self._poll)
        if all(not machine.alive or machine.core.replica.member for machine in world.machines.values()):
            self._since.clear()
            return
        leader = self._leader()
        for machine in world.machines.values():
            if leader is None or not self._waits(machine, leader):
                self._since.pop(machine.node, None)
                continue
            runs = (machine.run_id, leader.run_id * 1000 + leader.node)
            known = self._since.get(machine.node)
            if known is None or known[0] != runs:
                known = self._since[machine.node] = (runs, world.now)
            waited = world.now - known[1]
            self.longest_us = max(self.longest_us, waited)
            if waited > max(JOIN_US, JOIN_DELAYS * longest_delay_us(world, known[1])):
                raise world.violation(
                    f"{machine.name} has not joined although it could reach the leader, {leader.name}, for "
                    f"{waited / US_PER_S:.1f} s"
                )

    def _leader(self) -> Machine | None:
        """Return the leader with the highest term, if its lease is valid and it can reach a quorum."""
        machines = [m for m in self._world.machines.values() if m.alive and not m.frozen and m.core.state.leads]
        leader = max(machines, key=lambda m: m.core.state.term, default=None)
        if leader is None or not leader.core.quorum.has_lease(leader.clock()):
            return None
        return leader if any(map(partial(self._can_replicate, leader), leader.core.state.log.quorums)) else None

    def _can_replicate(self, leader: Machine, configuration: Configuration) -> bool:
        """Return True if a quorum can acknowledge the leader's entries. Heartbeats can only renew the lease."""
        network = self._world.network
        machines = self._world.machines
        voting = [v.node for v in configuration.voters if machines[v.node].core.state.store == v.store]
        running = [node for node in voting if machines[node].alive and not machines[node].frozen]
        reachable = [node for node in running if node == leader.node or network.are_connected(leader.node, node)]
        witness = configuration.witness and reaches_witness(self._world, leader)
        return len(reachable) + witness >= configuration.quorum

    def _waits(self, machine: Machine, leader: Machine) -> bool:
        """Return True if the node is not a member although nothing prevents it from joining."""
        if not machine.alive or machine.frozen or machine.core.replica.member or machine.core.leaving.requested:
            return False
        member = leader.core.replica.database.members.get(machine.node)
        if member is None or member.outside or member.quarantined:
            return False
        if epoch_of(machine.core.state.term) != epoch_of(leader.core.state.term):
            return False
        delay_us = self._world.shaper.worst_delay_us
        if delay_us(*BETWEEN_NODES) > SLOW_US or delay_us(LinkKind.ARRAY) * COMMANDS > JOIN_US:
            return False
        return machine is leader or self._world.network.are_connected(machine.node, leader.node)


LED_EVERY_US: Final = US_PER_S
SETTLING_DELAYS: Final = 3
"""The heartbeat intervals after a change of timing in which the nodes' evidence of quorum may still be older."""
SIMULTANEOUS_US: Final = US_PER_S // 10
"""Faults this close together, such as a rack losing power, count as one disturbance."""

_Conditions: TypeAlias = tuple[frozenset[NodeId], frozenset[NodeId], tuple[object, ...]]
"""The healthy nodes, the subset that can use the witness, and any other state that could unseat a leader."""


class MajorityChecker:
    """Checks that a majority of voters has a leader once those voters have been healthy and undisturbed long enough."""

    def __init__(self, lab: CheckedWorld) -> None:
        self._world = lab
        self._conditions: _Conditions = (frozenset(), frozenset(), ())
        self._since = 0
        self._polled_at = 0
        self._began = 0  # start of the disturbance that the last change belongs to
        self._calm = False  # that disturbance followed a long quiet period and cut no survivor off from the witness
        self._stopped = False
        lab.disturbances.watch(self._poll)
        lab.quorum_loss_listeners.append(self._quorum_lost)
        lab.after(LED_EVERY_US, self._poll_periodically)

    def stop(self) -> None:
        """Stop checking, because all faults have been repaired."""
        self._stopped = True

    def _poll_periodically(self) -> None:
        if not self._stopped:
            self._world.after(LED_EVERY_US, self._poll_periodically)
            self._poll()

    def _poll(self) -> None:
        """Run the check. This is also called before every fault, so that no state between two faults is missed."""
        world = self._world
        conditions = self._observe()
        bound = recovery_us(world, self._since)
        if conditions != self._conditions:
            if self._polled_at - self._began > SIMULTANEOUS_US:  # the change happened at or after the last poll
                self._calm, self._began = self._polled_at - self._since > bound, self._polled_at
            self._calm = self._calm and self._conditions[1] & conditions[0] == conditions[1]
            self._conditions, self._since = conditions, world.now
        self._polled_at = world.now
        nodes = set(conditions[0])
        if self._stopped or not nodes:
            return
        if world.now - self._since <= bound:
            return
        votes = world.checker.votes_of(nodes, witness=bool(conditions[1]))
        if votes is None:
            return
        world.checker.counts["majorities seen"] = world.checker.counts.get("majorities seen", 0) + 1
        led = any(m.alive and m.core.state.leads and m.core.quorum.held for m in world.machines.values())
        if led or world.excuses(Exemption.LEADERSHIP_TRANSFER, when=world.checker.leadership_transfer_pending()):
            return
        if not world.excuses(Exemption.ONLY_EVICTED_CAN_LEAD, when=self._needs_evicted(conditions, votes)):
            survivors = ", ".join(f"node {node}" for node in sorted(nodes)) + " and the witness" * bool(conditions[1])
            raise world.violation(
                f"there is no leader, although {survivors} have been healthy since {self._since / US_PER_S:.1f} s, "
                f"have a majority of the last committed voter set, {votes}, and the newest entry"
            )

    def _needs_evicted(self, conditions: _Conditions, votes: Configuration) -> bool:
        """Return True if only an evicted node could lead.

        This happens if only evicted nodes can reach the witness or have the newest entry. Evictions are read from the
        newest log, because restarted nodes without a leader have applied only their snapshots.
        """
        nodes, users, _ = conditions
        logs = (self._world.machines[node].core.state.log for node in sorted(nodes))
        log = max(logs, key=lambda log: (log.last_term, log.last_index))
        if log.snapshot is None:
            return False
        database, entries = log.snapshot.database, log.entries_from(log.snapshot_index + 1, log.length)
        inside = {node for node in nodes if not evicted(node, database, entries)}
        voting = {voter.node for voter in votes.voters if voter.node in nodes}
        return self._world.checker.votes_of(inside | voting, witness=bool(inside & users)) is None

    def _quorum_lost(self, fact: Fact) -> None:
        """Check that a node does not lose quorum when other nodes fail, as long as a majority survives.

        Only the first disturbance after a long quiet period is checked, because a node that was cut off earlier may be
        out of date. A witness that only some nodes can use helps elect a new leader but cannot preserve the old
        leader's lease.
        """
        world, machine = self._world, self._world.machines[fact.node]
        nodes, users, _ = conditions = self._observe()
        witness = users == nodes
        if self._stopped or not self._calm or conditions != self._conditions or fact.node not in nodes:
            return
        last_contact = world.now - (machine.clock() - machine.core.quorum.evidence)
        if self._since > last_contact + LED_EVERY_US + 2 * machine.timing.delay:
            return
        votes = world.checker.votes_of(set(nodes), witness=witness)
        if votes is None:
            return
        needs_witness = world.checker.votes_of(set(nodes), witness=False) is None
        if world.excuses(Exemption.WITNESS_DEFENDED, when=needs_witness and self._is_witness_defended_against(nodes)):
            return
        if not world.excuses(Exemption.FAULT_DURING_TIMING_CHANGE, when=self._has_met_a_change(last_contact)):
            survivors = ", ".join(f"node {node}" for node in sorted(nodes)) + " and the witness" * witness
            raise world.violation(
                f"node {fact.node} lost quorum, although nothing else has happened since it last heard from "
                f"a leader, and {survivors} "
                f"are healthy and have a majority of the last committed voter set, {votes}"
            )

    def _has_met_a_change(self, last_contact: int) -> bool:
        """Return True if the node lost contact in a fault that came while the timing changed.

        A node with the shorter timing may then give up before one with the longer timing is free to vote.
        """
        settling_us = SETTLING_DELAYS * longest_delay_us(self._world, self._began)
        has_fault = self._since >= last_contact - recovery_us(self._world, self._began)
        return has_fault and has_changed_since(self._world, self._began - settling_us)

    def _is_witness_defended_against(self, nodes: frozenset[NodeId]) -> bool:
        """Return True if another node holds the witness, and may have lost only its cables."""
        for machine in self._world.machines.values():
            if machine.node in nodes or not machine.alive or machine.frozen or machine.core.witness is None:
                continue
            if machine.core.witness.hold is HoldState.HELD:
                return True
        return False

    def _observe(self) -> _Conditions:
        network = self._world.network
        working = tuple(bus for bus in network.agreed_buses() if network.buses[bus])
        if self._world.shaper.worst_delay_us(*BETWEEN_NODES) or not working:
            return frozenset(), frozenset(), ()
        healthy = [machine for machine in self._world.machines.values() if self._is_healthy(machine)]
        epoch = epoch_of(healthy[0].saved.term) if healthy else 0
        if any(epoch_of(machine.saved.term) != epoch for machine in self._world.machines.values()):
            return frozenset(), frozenset(), ()  # quorum was forced, and some nodes have not joined the new epoch yet
        outside = {m.id for one in healthy for m in one.core.replica.database.members.values() if m.outside}
        reaching = [m.node for m in self._world.machines.values() if reaches_witness(self._world, m)]
        users = frozenset([m.node for m in healthy if m.node not in outside and m.node in reaching])
        states = [(m.run_id, m.alive, m.frozen, m.node in reaching) for m in self._world.machines.values()]
        cuts = frozenset(network.cuts), working
        return frozenset(machine.node for machine in healthy), users, (*states, *cuts, self._world.definition.witness)

    def _is_healthy(self, machine: Machine) -> bool:
        """Return True if the node runs normally and none of its links to other nodes is cut."""
        if not machine.alive or machine.frozen or machine.crash_in is not None or machine.core.leaving.host:
            return False
        if machine.core.start is not Start.NORMAL:
            return False
        cuts = self._world.network.cuts
        return not any(machine.node in (hop.node, hop.reverse().node) for hop in cuts)
