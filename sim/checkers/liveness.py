"""Judges liveness: a majority that is well has a leader, a node that can reach the leader becomes a member, and nobody
keeps the witness from it.

Sees everything, changes nothing. `Majority` counts only nodes with which nothing at all is wrong, so that a missing
leader is a fault of the protocol, whatever else is broken. `Joining` looks twice a second: a node joins within JOIN_US
once there is a leader that has its lease, with wires to it that work both ways, even if every bus is down.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

from model.cluster.force_epochs import epoch_of
from model.cluster.vocabulary import NO_NODE, US_PER_S, NodeId
from model.cluster.votes import Configuration
from model.history.facts import Fact
from node.core.quorum.force_quorum import Start, evicted
from node.core.quorum.witness import HoldState
from node.core.raft.state import Role

if TYPE_CHECKING:
    from sim.world.machine import Machine

    from .lab import Lab


JOINING_EVERY_US: Final = US_PER_S // 2
JOIN_US: Final = 10 * US_PER_S
"""How long a node may take to join; the longest time in 100 random labs is 3 s."""
SLOW: Final = 10
"""On a network that is more than this many times slower than usual, nobody is expected to join in time."""
COMMANDS: Final = 30
"""So many commands to the array may be needed, one after the other, until a witness lets a new member be committed."""


class Keeping:
    """Whether some node that follows a leader keeps the witness from it."""

    def __init__(self, lab: Lab) -> None:
        self._world = lab
        self._since: dict[NodeId, int] = {}
        lab.after(JOINING_EVERY_US, self._look)

    def _look(self) -> None:
        world = self._world
        world.after(JOINING_EVERY_US, self._look)
        for machine in world.machines.values():
            if not machine.alive or machine.frozen or not self._keeps(machine):
                self._since.pop(machine.node, None)
            elif world.now - self._since.setdefault(machine.node, world.now) > JOIN_US:
                raise world.broken(f"{machine.name} holds the witness, and follows node {machine.core.state.leader}")

    def _keeps(self, machine: Machine) -> bool:
        state, witness = machine.core.state, machine.core.witness
        held = witness is not None and witness.hold is HoldState.HELD
        return held and state.role is Role.FOLLOWER and state.leader not in (NO_NODE, state.me)


def reaches_witness(world: Lab, machine: Machine) -> bool:
    """Whether nothing is between a node and the witness, and that answers."""
    if world.definition.file_witness is not None:
        share = world.share
        return share.well and machine.node not in share.cut_out and machine.node not in share.cut_in
    array, paths = world.array, machine.links.values()
    return array.alive and not array.slow_us and all(path.works and not path.held for path in paths)


class Joining:
    """How long each node of one world has waited for a leader that it can reach."""

    def __init__(self, lab: Lab) -> None:
        self._world = lab
        self._since: dict[NodeId, tuple[tuple[int, int], int]] = {}
        self.longest_us = 0
        lab.after(JOINING_EVERY_US, self._look)

    def _look(self) -> None:
        world = self._world
        world.after(JOINING_EVERY_US, self._look)
        if all(not machine.alive or machine.core.replica.member for machine in world.machines.values()):
            self._since.clear()
            return
        leader = self._leader()
        for machine in world.machines.values():
            if leader is None or not self._waits(machine, leader):
                self._since.pop(machine.node, None)
                continue
            whom = (machine.life, leader.life * 1000 + leader.node)
            known = self._since.get(machine.node)
            if known is None or known[0] != whom:
                known = self._since[machine.node] = (whom, world.now)
            waited = world.now - known[1]
            self.longest_us = max(self.longest_us, waited)
            if waited > JOIN_US:
                raise world.broken(
                    f"{machine.name} is no member although it has reached {leader.name}, which leads, for "
                    f"{waited / US_PER_S:.1f} s"
                )

    def _leader(self) -> Machine | None:
        """The leader of the newest term, if no other one can have been elected."""
        machines = [m for m in self._world.machines.values() if m.alive and not m.frozen and m.core.state.leads]
        leader = max(machines, key=lambda m: m.core.state.term, default=None)
        if leader is None or not leader.core.quorum.has_lease(leader.clock()):
            return None
        return leader if any(map(partial(self._answered, leader), leader.core.state.log.quorums)) else None

    def _answered(self, leader: Machine, configuration: Configuration) -> bool:
        """Whether a quorum can tell a leader what it has taken over: heartbeats by bus renew a lease without that."""
        cut, machines = self._world.network.peer_cut, self._world.machines
        voting = [v.node for v in configuration.voters if machines[v.node].core.state.store == v.store]
        running = [node for node in voting if machines[node].alive and not machines[node].frozen]
        near = [node for node in running if (leader.node, node) not in cut and (node, leader.node) not in cut]
        witness = configuration.witness and reaches_witness(self._world, leader)
        return len(near) + witness >= configuration.quorum

    def _waits(self, machine: Machine, leader: Machine) -> bool:
        """Whether a node is no member although nothing is in its way."""
        if not machine.alive or machine.frozen or machine.core.replica.member or machine.core.leaving.requested:
            return False
        member = leader.core.replica.database.members.get(machine.node)
        if member is None or member.outside or member.quarantined:
            return False
        if epoch_of(machine.core.state.term) != epoch_of(leader.core.state.term):
            return False
        network = self._world.network
        if network.loss or network.slowness > SLOW or self._world.array.slow_us * COMMANDS > JOIN_US:
            return False
        wires = ((machine.node, leader.node), (leader.node, machine.node))
        return not any(wire in network.peer_cut for wire in wires)


LED_EVERY_US: Final = US_PER_S
AT_ONCE_US: Final = US_PER_S // 10
"""The hosts of a rack lose their power within so long: that is one disturbance."""
MARGIN_US: Final = 12 * US_PER_S
"""Time for what follows detection and arbitration: elections, restarts, a node that has just been taken in."""

_Sight: TypeAlias = tuple[frozenset[NodeId], frozenset[NodeId], tuple[object, ...]]
"""The nodes with which all is well, those among them that can use the witness, and all that could unseat a leader."""


class Majority:
    """Looks for a majority of one world's nodes that has been well and undisturbed for long, and has no leader."""

    def __init__(self, lab: Lab) -> None:
        self._world = lab
        self._sight: _Sight = (frozenset(), frozenset(), ())
        self._since = 0
        self._looked = 0
        self._began = 0  # when the disturbance began of which the last change was a part
        self._calm = False  # nothing had happened for long before that, and it has cost no survivor the witness
        self._resting = False
        lab.disturbances.watch(self._look)
        lab.told_of_losses.append(self._quorum_lost)
        lab.after(LED_EVERY_US, self._look_again)

    def rest(self) -> None:
        """Look no more: everything is mended."""
        self._resting = True

    def _look_again(self) -> None:
        if not self._resting:
            self._world.after(LED_EVERY_US, self._look_again)
            self._look()

    def _look(self) -> None:
        """Also called before every fault, so that no state between two of them is missed."""
        world = self._world
        sight = self._in_sight()
        timing = next(iter(world.machines.values())).timing
        bound = timing.detection + timing.regroup + timing.longest_arbitration + MARGIN_US
        if sight != self._sight:
            if self._looked - self._began > AT_ONCE_US:  # what is new has happened since the last look, or just after
                self._calm, self._began = self._looked - self._since > bound, self._looked
            self._calm = self._calm and self._sight[1] & sight[0] == sight[1]
            self._sight, self._since = sight, world.now
        self._looked = world.now
        nodes = set(sight[0])
        if self._resting or not nodes:
            return
        if world.now - self._since <= bound:
            return
        votes = world.judge.votes_of(nodes, witness=bool(sight[1]))
        if votes is None:
            return
        world.judge.counts["majorities seen"] = world.judge.counts.get("majorities seen", 0) + 1
        led = any(m.alive and m.core.state.leads and m.core.quorum.held for m in world.machines.values())
        if not led and not world.judge.leadership_changes_hands() and not self._needs_evicted(sight, votes):
            who = ", ".join(f"node {node}" for node in sorted(nodes)) + " and the witness" * bool(sight[1])
            raise world.broken(
                f"nobody leads, although {who} have been well since {self._since / US_PER_S:.1f} s, "
                f"have a majority of the votes last committed, {votes}, and the newest entry"
            )

    def _needs_evicted(self, sight: _Sight, votes: Configuration) -> bool:
        """Whether only an evicted node could lead: no other reaches a witness that is needed, or has the newest entry.

        The newest log tells: nodes that have started anew and have no leader have applied their snapshots alone.
        """
        nodes, users, _ = sight
        logs = (self._world.machines[node].core.state.log for node in sorted(nodes))
        log = max(logs, key=lambda each: (each.last_term, each.last_index))
        if log.snapshot is None:
            return False
        database, entries = log.snapshot.database, log.entries_from(log.snapshot_index + 1, log.length)
        inside = {node for node in nodes if not evicted(node, database, entries)}
        voting = {voter.node for voter in votes.voters if voter.node in nodes}
        return self._world.judge.votes_of(inside | voting, witness=bool(inside & users)) is None

    def _quorum_lost(self, fact: Fact) -> None:
        """Nobody stops its VMs because others died, if whoever is left has a majority.

        Only the first thing that happens after a long calm is judged: who was cut off before may know less. A witness
        that only some can use votes in time for a new leader, and not for the lease of the old one.
        """
        world, machine = self._world, self._world.machines[fact.node]
        nodes, users, _ = sight = self._in_sight()
        witness = users == nodes
        if self._resting or not self._calm or sight != self._sight or fact.node not in nodes:
            return
        heard = world.now - (machine.clock() - machine.core.quorum.evidence)
        if self._since > heard + LED_EVERY_US + 2 * machine.timing.delay:
            return
        votes = world.judge.votes_of(set(nodes), witness=witness)
        if votes is not None:
            who = ", ".join(f"node {node}" for node in sorted(nodes)) + " and the witness" * witness
            raise world.broken(
                f"node {fact.node} lost quorum, although nothing else has happened since it heard a leader, and {who} "
                f"are well and have a majority of the votes last committed, {votes}"
            )

    def _in_sight(self) -> _Sight:
        network = self._world.network
        if network.loss or network.slowness != 1.0 or not any(network.buses.values()):
            return frozenset(), frozenset(), ()
        well = [machine for machine in self._world.machines.values() if self._is_well(machine)]
        epoch = epoch_of(well[0].saved.term) if well else 0
        if any(epoch_of(machine.saved.term) != epoch for machine in self._world.machines.values()):
            return frozenset(), frozenset(), ()  # quorum was forced, and not everybody follows that side yet
        outside = {m.id for one in well for m in one.core.replica.database.members.values() if m.outside}
        reaching = [m.node for m in self._world.machines.values() if reaches_witness(self._world, m)]
        users = frozenset([m.node for m in well if m.node not in outside and m.node in reaching])
        lives = [(m.life, m.alive, m.frozen, m.node in reaching) for m in self._world.machines.values()]
        cuts = frozenset(network.bus_cut), frozenset(network.peer_cut)
        return frozenset(machine.node for machine in well), users, (*lives, *cuts)

    def _is_well(self, machine: Machine) -> bool:
        """Running, and every wire between it and the others, and to every bus, is whole."""
        if not machine.alive or machine.frozen or machine.crash_in is not None or machine.core.leaving.host:
            return False
        if machine.core.start is not Start.NORMAL:
            return False
        network, node = self._world.network, machine.node
        return not any(cut[1] == node for cut in network.bus_cut) and not any(node in cut for cut in network.peer_cut)
