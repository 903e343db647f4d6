"""Heartbeats and failure detection.

A route leads to one peer over one cluster network. A peer becomes unreachable when all its routes have been silent for
its detection time, which is longer for a peer in another subnet or site. If connection-loss detection is enabled, a
peer also becomes unreachable when its bus connection drops and its port then refuses a probe; neither sign is enough
alone.

All other traffic to a peer uses only the routes that are up (decision 0074). It avoids a route as soon as heartbeats
are late on it in either direction, because Raft would otherwise stall for the whole detection time.

Source of the detection time (delay x threshold): Microsoft's Failover Clustering blog, "Tuning Failover Cluster Network
Thresholds". Connection-loss detection is our addition.
"""

from collections.abc import Collection, Mapping
from functools import lru_cache

from model.cluster.networks import NetworkOrder
from model.cluster.properties import Distance, Timing
from model.cluster.settings import ClusterSettings
from model.cluster.vocabulary import NO_NODE, Incarnation, Instant, NodeId, StoreId
from model.formats.counts import count
from model.history.facts import NEAR_MISS, FactKind
from node.core.interface.effects import ProbePeer, Publish, SetRoutes
from node.core.interface.messages import Heard, Heartbeat, Unheard
from node.core.interface.outbox import Outbox
from node.core.interface.routes import NO_ROUTES

from .network_roles import NetworksInUse

NEVER = Instant(-(10**15))
PEER_TIMER = "peer:"
PROBE_TIMER = "probe:"
PROBE_PAUSE_US = 10_000  # doubles with each probe; a killed process closes its port within a few of these
MAX_PROBES = 5
LATE_HEARTBEATS = 2  # a route is late when it lags this many heartbeats behind another
LATE_DELAYS = 1.5  # a heartbeat counts as missed when it is half an interval late
MAX_MISS_FACTS = 16  # per period; enough for every route of a node in a cluster of eight
MISS_PERIOD_DELAYS = 60
MIN_PEER_INTERVALS = 3  # the lowest threshold; it applies to a peer that has other settings and sends less often


class Peer:
    """What this node knows about a peer's current incarnation. Only `Heartbeats` modifies it."""

    def __init__(self, node: NodeId, distance: Distance, detection: int) -> None:
        self.id = node
        self.distance = distance
        self.detection = detection  # the time without heartbeats after which a route to it is down
        self.incarnation = Incarnation(0)
        self.store = StoreId(0)
        self.beat: Heartbeat | None = None
        self.routes: dict[str, Instant] = {}
        self.sequences: dict[str, int] = {}  # its highest sequence number on each network
        self.late: tuple[str, ...] = ()  # the networks on which its heartbeats are late
        self.ours_late: tuple[str, ...] = ()  # those on which it says that ours are
        self.usable = NO_ROUTES  # as last given to the shell
        self.missed: dict[str, int] = {}  # the heartbeats missed in a row, by bus
        self.missed_total: dict[str, int] = {}  # by bus, over all its incarnations
        self.last_beat = NEVER  # when its last heartbeat arrived
        self.last_seen = NEVER  # when its last heartbeat arrived, directly or relayed by the leader
        self.relayed = 0  # its highest sequence number relayed by the leader
        self.echo = 0  # our highest sequence number that it has acknowledged
        self.guarantee_us = 0  # what it has guaranteed with that acknowledgement, if it follows us
        self.unreachable = True
        self.reachable_since = NEVER  # when this incarnation last became reachable
        self.regrouping: str | None = None  # during the regroup delay, the reason why it is considered lost
        self.suspected_at = NEVER  # when its bus connection dropped
        self.probes = 0  # the number of probes since then that were not refused
        self.storage_since = NEVER  # when its storage flag last changed
        self.reached_at = NEVER  # when it last reached the array
        self.unlinked: dict[str, Instant] = {}  # the VM networks whose link is down, and since when

    def is_heard_on(self, route: str, now: Instant) -> bool:
        """Return True if its heartbeats arrive on a route."""
        return now - self.routes.get(route, NEVER) < self.detection

    def lagging(self, networks: tuple[str, ...]) -> tuple[str, ...]:
        """Return the networks on which its heartbeats are LATE_HEARTBEATS behind those on another."""
        behind = max(self.sequences.values(), default=0) - LATE_HEARTBEATS
        late = [network for network in networks if self.sequences.get(network, 0) <= behind]
        return tuple(late)

    @property
    def storage(self) -> bool:
        """Whether the peer last reported a working path to the array."""
        return self.beat is not None and self.beat.storage


@lru_cache
def _usable(order: NetworkOrder, up: tuple[str, ...], late: tuple[str, ...]) -> NetworkOrder:
    """Return the networks that are up in their order, but with the late ones last. Every tick asks this per peer."""

    def usable(networks: tuple[str, ...]) -> tuple[str, ...]:
        return tuple(sorted((network for network in networks if network in up), key=late.__contains__))

    return NetworkOrder(usable(order.cluster), usable(order.migration))


class Heartbeats:
    """Sends this node's heartbeats and tracks the routes to each peer."""

    def __init__(
        self,
        me: NodeId,
        incarnation: Incarnation,
        peers: Mapping[NodeId, Distance],
        timing: Timing,
        connection_loss: bool,
        out: Outbox,
    ) -> None:
        self._me = me
        self._incarnation = incarnation
        self._out = out
        self._timing = timing
        self.connection_loss = connection_loss
        self.peers: dict[NodeId, Peer] = {
            node: Peer(node, peers[node], timing.detection_at[peers[node]]) for node in sorted(peers) if node != me
        }
        self.networks = NetworksInUse(timing)
        self.sequence = 0
        self._sent: dict[int, Instant] = {}
        self._miss_facts = 0  # the near misses recorded in this period
        self._miss_period_end = NEVER
        self._unrecorded_misses = 0
        self.lost: list[NodeId] = []
        """Peers that became unreachable or restarted since the last `take_lost`."""

    def reachable(self, node: NodeId) -> bool:
        """Return True if `node` is this node or any route to it is up."""
        if node == self._me:
            return True
        peer = self.peers.get(node)
        return peer is not None and not peer.unreachable

    def peer(self, node: NodeId) -> Peer:
        """Return what is known of a peer. A host that was just added is like one that has never sent a heartbeat."""
        return self.peers.get(node) or Peer(node, Distance.SAME_SUBNET, self._timing.detection)

    def add_peer(self, node: NodeId, distance: Distance) -> None:
        """Begin to track another host."""
        peers = {**self.peers, node: Peer(node, distance, self._timing.detection_at[distance])}
        self.peers = dict(sorted(peers.items()))

    def follow_hosts(self, hosts: Mapping[NodeId, Distance]) -> None:
        """Track each of `hosts`, and forget the other peers once they are unreachable."""
        for node in hosts.keys() - self.peers.keys() - {self._me}:
            self.add_peer(node, hosts[node])
        for node in self.peers.keys() - hosts.keys():
            if self.peers[node].unreachable:
                del self.peers[node]

    def follow_timing(self, now: Instant, distances: Mapping[NodeId, Distance]) -> None:
        """Apply the current timing and distances to the peers."""
        for peer in self.peers.values():
            peer.distance = distances.get(peer.id, peer.distance)
            self._set_detection(now, peer)

    def _set_detection(self, now: Instant, peer: Peer) -> None:
        interval_us = 0 if peer.beat is None else peer.beat.interval_us
        detection = max(self._timing.detection_at[peer.distance], MIN_PEER_INTERVALS * interval_us)
        if detection == peer.detection:
            return
        peer.detection = detection
        if not peer.unreachable:
            peer.regrouping = None
            self._out.timer(f"{PEER_TIMER}{peer.id}", max(now, peer.last_seen + detection))

    def take_lost(self) -> list[NodeId]:
        lost, self.lost = self.lost, []
        return lost

    def sent_at(self, sequence: int) -> Instant | None:
        """Return when we sent the heartbeat with this sequence number, or None if it is too old."""
        return self._sent.get(sequence)

    def next_sequence(self, now: Instant) -> int:
        """Allocate the sequence number of the next heartbeat."""
        self.sequence += 1
        self._sent[self.sequence] = now
        remembered = self._timing.detection // self._timing.delay + 4
        while len(self._sent) > remembered:
            del self._sent[next(iter(self._sent))]
        return self.sequence

    def audience(self, now: Instant, leader: NodeId) -> NodeId:
        """Return the recipient of the next heartbeat, or NO_NODE for all nodes."""
        return NO_NODE

    def acknowledgements(self, now: Instant, audience: NodeId = NO_NODE) -> tuple[Heard, ...]:
        """Return the acknowledgements for the next heartbeat. If it goes only to the leader, omit relayed peers."""
        since = NEVER if audience == NO_NODE else now - self._timing.shortest_detection
        return tuple(
            Heard(peer.id, peer.incarnation, peer.beat.sequence, self._late_routes(peer))
            for peer in self.peers.values()
            if peer.last_beat > since and not peer.unreachable and peer.beat is not None
        )

    def _late_routes(self, peer: Peer) -> tuple[str, ...]:
        return peer.late

    def unheard(self, now: Instant) -> tuple[Unheard, ...]:
        """Return the peers from which no heartbeats arrive, for each network that has any."""
        found = []
        for network in sorted(self.networks.order.cluster):
            nodes = self._unheard_on(network, now)
            if nodes:
                found.append(Unheard(network, nodes))
        return tuple(found)

    def _unheard_on(self, network: str, now: Instant) -> tuple[NodeId, ...]:
        unheard = [peer.id for peer in self.peers.values() if not peer.is_heard_on(network, now)]
        return tuple(unheard)

    def steady_peers(self, now: Instant) -> list[NodeId]:
        """Return the peers whose silence on a network says something about that network.

        A peer that has just appeared may still be connecting, and one that is silent on all routes may be dead.
        """
        steady = []
        for peer in self.peers.values():
            has_connected = not peer.unreachable and now - peer.reachable_since >= peer.detection
            if has_connected and now - peer.last_beat < peer.detection // 2:
                steady.append(peer.id)
        return steady

    def unheard_routes(self, now: Instant, network: str, nodes: Collection[NodeId]) -> list[tuple[NodeId, NodeId]]:
        """Return each (receiver, sender) without heartbeats on a network, as this leader and `nodes` report them."""
        routes = [(self._me, sender) for sender in self._unheard_on(network, now)]
        for peer in self.peers.values():
            reports = peer.beat.unheard if peer.beat is not None and peer.id in nodes else ()
            for unheard in reports:
                if unheard.network == network:
                    routes += [(peer.id, sender) for sender in unheard.nodes]
        return routes

    def send(self, now: Instant, beat: Heartbeat, audience: NodeId) -> None:
        """Publish a heartbeat on every network in use."""
        self._publish(beat, audience)

    def _publish(self, beat: Heartbeat, to: NodeId) -> None:
        self._out.add(Publish(beat, to, self.networks.unused))

    def network_to(self, node: NodeId) -> str:
        """Return the network that carries cluster traffic to a peer, or "" if there is no route."""
        return next(iter(self.peer(node).usable.cluster), "")

    def is_timely(self, node: NodeId, network: str) -> bool:
        """Return True if the route to a peer on a network is up, and is not late in either direction."""
        peer = self.peer(node)
        return network in peer.usable.cluster and network not in peer.late + peer.ours_late

    def called_by(self, node: NodeId) -> None:
        """Let this node reply to a peer whose first heartbeat has not arrived yet, until the next interval.

        A node that has just started would otherwise take an interval longer to join.
        """
        peer = self.peers[node]
        if peer.last_beat == NEVER:
            self._set_routes(peer, self.networks.order)

    def _choose_routes(self, peer: Peer) -> None:
        self._set_routes(peer, _usable(self.networks.order, tuple(peer.routes), peer.late + peer.ours_late))

    def _set_ours_late(self, peer: Peer, networks: tuple[str, ...]) -> None:
        if networks != peer.ours_late:
            peer.ours_late = networks
            self._choose_routes(peer)

    def _set_routes(self, peer: Peer, networks: NetworkOrder) -> None:
        if networks != peer.usable:
            peer.usable = networks
            self._out.add(SetRoutes(peer.id, networks))

    def _heard_on(self, now: Instant, peer: Peer, route: str, sequence: int) -> None:
        is_new = not peer.is_heard_on(route, now)
        peer.routes[route] = now
        if sequence > peer.sequences.get(route, 0):
            peer.sequences[route] = sequence
        if is_new:
            name = self._out.name(peer.id)
            reason = f"receiving heartbeats from {name} on {route}"
            self._out.fact(FactKind.ROUTE_UP, reason, peer=peer.id, route=route, peer_name=name)
            self._choose_routes(peer)

    def receive(self, now: Instant, route: str, beat: Heartbeat) -> Peer | None:
        """Process a heartbeat and return its sender. Return None if the heartbeat is a duplicate or stale."""
        peer = self.peers.get(beat.node)
        if peer is None or beat.incarnation < peer.incarnation:
            return None
        if not self.networks.admit(now, route, beat.roles_version):
            return None
        old = peer.beat
        if beat.incarnation > peer.incarnation or old is None:
            if old is not None and not peer.unreachable:
                self.lost.append(peer.id)
            peer.incarnation = beat.incarnation
            peer.echo = peer.relayed = peer.guarantee_us = 0
            peer.beat = old = None
            peer.routes.clear()
            peer.sequences.clear()
            peer.late = peer.ours_late = ()
            peer.unlinked = {}
            peer.reachable_since = now
        peer.store = beat.store
        peer.last_seen = peer.last_beat = now
        self._heard_on(now, peer, route, beat.sequence)
        peer.missed.pop(route, None)
        peer.regrouping = None
        if peer.unreachable:
            peer.unreachable = False
            peer.reachable_since = now
            self._out.timer(f"{PEER_TIMER}{peer.id}", now + peer.detection)
        if old is not None and beat.sequence <= old.sequence:
            return None
        if old is None or old.storage != beat.storage:
            peer.storage_since = now
        if beat.storage:
            peer.reached_at = Instant(now - beat.storage_age_us)
        if peer.unlinked or beat.unlinked:
            peer.unlinked = {network: peer.unlinked.get(network, now) for network in beat.unlinked}
        peer.beat = beat
        if old is None or old.interval_us != beat.interval_us:
            self._set_detection(now, peer)
        # A longer guarantee counts only with an acknowledgement, because the peer may have given up on us.
        peer.guarantee_us = min(peer.guarantee_us, beat.guarantee_us)
        self._read_echo(now, peer, beat)
        return peer

    def _read_echo(self, now: Instant, peer: Peer, beat: Heartbeat) -> None:
        self._echo(peer, beat)

    def _echo(self, peer: Peer, beat: Heartbeat) -> Heard | None:
        """Record and return the heartbeat's acknowledgement of this incarnation, if it has one."""
        for heard in beat.hears:
            if heard.node == self._me:
                if heard.incarnation != self._incarnation:
                    break
                peer.echo = max(peer.echo, heard.sequence)
                peer.guarantee_us = beat.guarantee_us
                self._set_ours_late(peer, heard.late)
                return heard
        return None

    def detection_due(self, now: Instant, node: NodeId) -> None:
        """Handle a peer's detection timer: extend it if a heartbeat has arrived, otherwise declare the peer lost."""
        peer = self.peers.get(node)
        if peer is None or peer.unreachable:
            return
        if peer.regrouping is not None:
            self._unreachable(peer, peer.regrouping)
            return
        due = peer.last_seen + peer.detection
        if now < due:
            self._out.timer(f"{PEER_TIMER}{node}", due)
            return
        silence_ms = (now - peer.last_seen) // 1000
        threshold = peer.detection // self._timing.delay
        missed = f"{self._out.name(self._me)} missed {threshold} heartbeats from {self._out.name(node)}"
        self._lose(now, peer, f"{missed} (none on any route for {silence_ms} ms)")

    def _lose(self, now: Instant, peer: Peer, reason: str) -> None:
        """Mark a peer as unreachable after the regroup delay, unless a heartbeat arrives first."""
        if self._timing.regroup == 0:
            self._unreachable(peer, reason)
            return
        peer.regrouping = reason
        self._out.timer(f"{PEER_TIMER}{peer.id}", now + self._timing.regroup)

    def _unreachable(self, peer: Peer, reason: str) -> None:
        for route in sorted(peer.routes):
            self._out.fact(
                FactKind.ROUTE_DOWN,
                f"no heartbeats from {self._out.name(peer.id)} on {route}",
                peer=peer.id,
                route=route,
                peer_name=self._out.name(peer.id),
            )
        peer.routes.clear()
        peer.unreachable = True
        peer.regrouping = None
        self.lost.append(peer.id)
        self._out.fact(FactKind.NODE_UNREACHABLE, reason, peer=peer.id, incarnation=peer.incarnation)

    def count_misses(self, now: Instant) -> None:
        """Count a missed heartbeat on each silent route. Call this once per heartbeat interval.

        Calls are counted instead of elapsed time, so a node that was itself frozen does not blame its peers.
        """
        late = now - int(self._timing.delay * LATE_DELAYS)
        for peer in self.peers.values():
            if not self._expects_every_heartbeat(peer):
                peer.missed.clear()
                continue
            for route, at in peer.routes.items():
                peer.missed_total.setdefault(route, 0)
                if at <= late:
                    peer.missed_total[route] += 1
                    peer.missed[route] = peer.missed.get(route, 0) + 1
                    if peer.missed[route] == NEAR_MISS:
                        self._record_near_miss(now, peer, route)

    def _expects_every_heartbeat(self, peer: Peer) -> bool:
        return True

    def _record_near_miss(self, now: Instant, peer: Peer, route: str) -> None:
        """Record up to MAX_MISS_FACTS facts per period. The next fact says how many were left out."""
        if now >= self._miss_period_end:
            self._miss_period_end = Instant(now + MISS_PERIOD_DELAYS * self._timing.delay)
            self._miss_facts = 0
        if self._miss_facts == MAX_MISS_FACTS:
            self._unrecorded_misses += 1
            return
        self._miss_facts += 1
        reason = f"missed {NEAR_MISS} consecutive heartbeats from {self._out.name(peer.id)} on {route}"
        reason += f"; the route goes down after {peer.detection // self._timing.delay}"
        if self._unrecorded_misses:
            reason += f"; {count(self._unrecorded_misses, 'earlier report')} left out"
            self._unrecorded_misses = 0
        if self._miss_facts == MAX_MISS_FACTS:
            reason += f"; further reports are left out for {(self._miss_period_end - now) // 1000} ms"
        self._out.fact(FactKind.HEARTBEATS_MISSED, reason, peer=peer.id, route=route)

    def check_routes(self, now: Instant, settings: ClusterSettings, epoch: int) -> None:
        """Choose the routes to each peer again. Call this once per heartbeat interval."""
        self.networks.update(now, settings, epoch)
        for peer in self.peers.values():
            if self.networks.unused:
                self._forget_unused_routes(peer)
            if len(peer.routes) > 1:
                self._drop_silent_routes(now, peer)
            peer.late = peer.lagging(self.networks.order.cluster)
            # A peer that has left gracefully keeps its routes for a while, because it may still await replies.
            if peer.routes or now - peer.last_seen >= peer.detection:
                self._choose_routes(peer)

    def _forget_unused_routes(self, peer: Peer) -> None:
        """End the routes on disabled networks. Their silence is not a fault, so nothing is recorded."""
        for network in self.networks.unused:
            for by_network in (peer.routes, peer.sequences, peer.missed, peer.missed_total):
                by_network.pop(network, None)
            if network in peer.usable.cluster:
                self._choose_routes(peer)

    def _drop_silent_routes(self, now: Instant, peer: Peer) -> None:
        for route, at in tuple(peer.routes.items()):
            if now - at >= peer.detection:
                del peer.routes[route]
                name = self._out.name(peer.id)
                reason = f"no heartbeats from {name} on {route}; another route is up"
                self._out.fact(FactKind.ROUTE_DOWN, reason, peer=peer.id, route=route, peer_name=name)

    def on_last_will(self, node: NodeId, incarnation: Incarnation) -> None:
        """Probe a peer whose bus connection dropped, if connection-loss detection is enabled."""
        peer = self.peers.get(node)
        if self.connection_loss and peer is not None and peer.incarnation == incarnation and not peer.unreachable:
            peer.suspected_at = self._out.now
            peer.probes = 0
            self._out.add(ProbePeer(node))

    def probed(self, now: Instant, node: NodeId, refused: bool) -> None:
        """Handle a probe result. Probe again unless refused, because a dying process may still have its port open."""
        peer = self.peers.get(node)
        if peer is None:
            return
        if refused:
            self.probe_refused(node, peer.incarnation)
            return
        if peer.unreachable or peer.last_seen > peer.suspected_at or peer.probes >= MAX_PROBES:
            return
        self._out.timer(f"{PROBE_TIMER}{node}", now + (PROBE_PAUSE_US << peer.probes))
        peer.probes += 1

    def timer(self, now: Instant, name: str) -> None:
        """Handle a detection or probe timer."""
        if name.startswith(PEER_TIMER):
            self.detection_due(now, NodeId(int(name.removeprefix(PEER_TIMER))))
        elif name.startswith(PROBE_TIMER):
            peer = self.peers.get(NodeId(int(name.removeprefix(PROBE_TIMER))))
            if peer is not None and not peer.unreachable and peer.last_seen <= peer.suspected_at:
                self._out.add(ProbePeer(peer.id))

    def probe_refused(self, node: NodeId, incarnation: Incarnation) -> None:
        """Declare a peer lost because its bus connection dropped and its port refuses connections."""
        peer = self.peers.get(node)
        if peer is None or peer.unreachable or peer.incarnation != incarnation:
            return
        reason = f"{self._out.name(node)} dropped its cluster network connection and its port refuses connections"
        self._out.fact(FactKind.CONNECTION_LOST, reason, peer=node)
        self._lose(self._out.now, peer, f"connection lost: {reason}")

    def left(self, node: NodeId) -> None:
        """Mark a peer that left gracefully as unreachable, without waiting for missed heartbeats."""
        peer = self.peers.get(node)
        if peer is not None and not peer.unreachable:
            self._unreachable(peer, f"{self._out.name(node)} left the cluster gracefully")
