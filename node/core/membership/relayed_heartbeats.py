"""Heartbeats in large clusters (decision 0026).

All-to-all heartbeats grow quadratically with the number of nodes, yet followers need each other only for elections.
So a follower sends most heartbeats only to its leader, whose own heartbeat tells all nodes which peers are alive.
"""

from collections.abc import Collection, Mapping
from itertools import product

from model.cluster.properties import Distance, Timing
from model.cluster.vocabulary import NO_NODE, Incarnation, Instant, NodeId
from node.core.interface.effects import Publish
from node.core.interface.messages import Heartbeat
from node.core.interface.outbox import Outbox

from .heartbeats import NEVER, Heartbeats, Peer

MAX_SMALL_CLUSTER = 8
"""The largest cluster in which every node receives every heartbeat."""
MIN_THRESHOLD = 5
"""With a lower heartbeat threshold, there is no time for relaying, and every heartbeat is a broadcast."""
LEADER_LATE_FRACTION = 0.4
"""Followers broadcast again once the leader has been silent for this fraction of the detection time."""
MIN_BROADCASTS = 2
"""The minimum number of broadcasts per detection period while the leader is silent."""
MAX_BROADCAST_GAP = 4
MAX_UNICASTS = 3
"""The maximum number of peers that get an individual reply per interval."""
LATE_BEFORE_MEASURING = 3
"""After this many heartbeats in which a network is late to the leader, a follower broadcasts on that network."""


def planning_inputs(beat: Heartbeat) -> tuple[bool, bool, bool, tuple[str, ...]]:
    """Return the fields of a heartbeat that affect the leader's plans."""
    return beat.storage, beat.redirected, beat.leaving, beat.unlinked


class RelayedHeartbeats(Heartbeats):
    """Heartbeats relayed by the leader, so that a follower's load does not grow with the cluster.

    A relayed heartbeat keeps a peer reachable but never makes an unreachable peer reachable again. It is not an
    acknowledgement, so no lease depends on it. While the cluster is small, this behaves like its base class.
    """

    def __init__(
        self,
        me: NodeId,
        incarnation: Incarnation,
        peers: Mapping[NodeId, Distance],
        timing: Timing,
        connection_loss: bool,
        out: Outbox,
    ) -> None:
        super().__init__(me, incarnation, peers, timing, connection_loss, out)
        self._last_broadcast = NEVER
        self._audience = NO_NODE  # the recipient of our last heartbeat
        self._last_sent: Heartbeat | None = None
        self._broadcasts_due = 0  # the number of broadcasts still due because our status changed
        self._misses = False  # the leader hears from a peer that we do not
        self._missing_us: set[NodeId] = set()  # peers found to be missing our heartbeats since we last sent one
        self._late_counts: dict[str, int] = {}  # for how many heartbeats each network has been late to the leader
        self._last_measured = NEVER

    @property
    def _relays(self) -> bool:
        """Whether the cluster is large. Relaying is not used if the heartbeat threshold is too low."""
        return len(self.peers) >= MAX_SMALL_CLUSTER and self._timing.threshold >= MIN_THRESHOLD

    @property
    def _pause(self) -> int:
        """The minimum time between a follower's broadcasts, in microseconds."""
        timing = self._timing
        gap = min(MAX_BROADCAST_GAP, (timing.threshold - 1) // MIN_BROADCASTS)
        return (gap - 1) * timing.delay + timing.delay // 2

    def audience(self, now: Instant, leader: NodeId) -> NodeId:
        """Return the leader if it is in contact. Followers also take turns to broadcast, as broadcasts can be lost."""
        if not self._relays:
            return NO_NODE
        peer, late = self.peers.get(leader), int(LEADER_LATE_FRACTION * self._timing.shortest_detection)
        if peer is None or peer.unreachable or now - peer.last_beat >= late:
            return NO_NODE
        if peer.last_beat - (self.sent_at(peer.echo) or NEVER) >= late:
            return NO_NODE
        our_turn = (self.sequence + self._me) % (2 * len(self.peers)) == 0
        return NO_NODE if our_turn or self._broadcasts_due or self._misses else leader

    def send(self, now: Instant, beat: Heartbeat, audience: NodeId) -> None:
        """Send every heartbeat to the leader and to peers that miss our heartbeats, but rate-limit broadcasts."""
        if not self._relays:
            self._audience = NO_NODE
            super().send(now, beat, audience)
            return
        previous, self._last_sent, self._audience = self._last_sent, beat, audience
        missing_us, self._missing_us = self._missing_us, set()
        if previous is not None and (
            planning_inputs(previous) != planning_inputs(beat) or previous.ignores != beat.ignores
        ):
            self._broadcasts_due = MIN_BROADCASTS
        if beat.leader == self._me:
            super().send(now, beat, NO_NODE)
            return
        if audience == NO_NODE and now - self._last_broadcast >= self._pause:
            self._last_broadcast, self._broadcasts_due = now, max(0, self._broadcasts_due - 1)
            self._publish(beat, NO_NODE)
        else:
            if len(missing_us) > MAX_UNICASTS:
                self._broadcasts_due = max(1, self._broadcasts_due)
            for node in sorted({beat.leader, *(missing_us if len(missing_us) <= MAX_UNICASTS else ())} - {NO_NODE}):
                self._publish(beat, node)
        self._measure_without_leader(now, beat)

    def _measure_without_leader(self, now: Instant, beat: Heartbeat) -> None:
        """Broadcast on the networks on which the leader is lost, because it cannot say who reaches whom there."""
        leader = self.peers.get(beat.leader)
        late = () if leader is None or leader.unreachable else leader.late + leader.ours_late
        if not late and not self._late_counts:
            return
        self._late_counts = {network: self._late_counts.get(network, 0) + 1 for network in late}
        lost = [network for network, count in self._late_counts.items() if count >= LATE_BEFORE_MEASURING]
        if lost and now - max(self._last_measured, self._last_broadcast) >= self._pause:
            self._last_measured = now
            others = tuple(network for network in self.networks.order.cluster if network not in lost)
            self._out.add(Publish(beat, NO_NODE, self.networks.unused + others))

    def _expects_every_heartbeat(self, peer: Peer) -> bool:
        """Return True for a leader and for this node's followers. Other peers skip heartbeats on purpose."""
        return not self._relays or (peer.beat is not None and peer.beat.leader in (peer.id, self._me))

    def _late_routes(self, peer: Peer) -> tuple[str, ...]:
        """Tell all followers of either direction. A follower reports only its own, or a report would circle forever."""
        if peer.ours_late and self._relays and peer.beat is not None and peer.beat.leader == self._me:
            return tuple(dict.fromkeys(peer.late + peer.ours_late))
        return peer.late

    def _unheard_on(self, network: str, now: Instant) -> tuple[NodeId, ...]:
        """Leave out the peers that skip heartbeats on purpose, unless the network is wholly silent."""
        unheard = super()._unheard_on(network, now)
        if len(unheard) == len(self.peers):
            return unheard
        return tuple(node for node in unheard if self._expects_every_heartbeat(self.peers[node]))

    def unheard_routes(self, now: Instant, network: str, nodes: Collection[NodeId]) -> list[tuple[NodeId, NodeId]]:
        """Followers do not measure each other, so one that has lost the leader is assumed to have lost them all."""
        routes = super().unheard_routes(now, network, nodes)
        if not self._relays:
            return routes
        ends = {node for route in routes if self._me in route for node in route}
        cut_off = ends.intersection(nodes) - {self._me}
        if len(cut_off) < len(nodes) - 1:  # otherwise the fault may be the leader's own
            routes += product(sorted(cut_off), nodes)
        return routes

    def _read_echo(self, now: Instant, peer: Peer, beat: Heartbeat) -> None:
        """Reply to a peer that has not acknowledged us."""
        heard = self._echo(peer, beat)
        if not self._relays:
            return
        if heard is None:
            self._missing_us.add(peer.id)
        if beat.leader == beat.node:
            self._relayed(now, peer, beat)
        elif self._audience != NO_NODE and self._lacks_leader(beat):
            self._missing_us.add(peer.id)

    def _lacks_leader(self, beat: Heartbeat) -> bool:
        """Return True if a peer is missing our leader's latest heartbeats, and therefore our relayed heartbeats too."""
        newest = self.peer(self._audience).beat
        return newest is not None and not any(
            heard.node == newest.node and heard.sequence >= newest.sequence - 1 for heard in beat.hears
        )

    def _relayed(self, now: Instant, leader: Peer, beat: Heartbeat) -> None:
        """Update the peers from which the leader has received newer heartbeats.

        Followers do not measure each other, so they use the networks on which both reach the leader.
        """
        self._misses = False
        late = leader.late + leader.ours_late
        timely = [network for network in leader.routes if network not in late]
        for heard in beat.hears:
            peer = self.peers.get(heard.node)
            if peer is None or heard.incarnation < peer.incarnation:
                continue
            if peer.beat is None or heard.incarnation > peer.incarnation:
                self._misses = True
                continue
            if heard.sequence > max(peer.relayed, peer.beat.sequence):
                peer.relayed = heard.sequence
                if peer.unreachable:
                    self._misses = True
                else:
                    peer.last_seen, peer.regrouping = now, None
            if peer.unreachable:
                continue
            self._set_ours_late(peer, late + heard.late)
            for network in timely:
                if network not in heard.late:
                    self._heard_on(now, peer, network, heard.sequence)
