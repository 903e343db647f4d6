"""Liveness: numbers our heartbeats, knows which routes to a peer are up, and notices when all of them are down.

Remembers what is heard and since when; nothing here votes, leads or moves a group. A peer is unreachable only when
every route is down. A last will and a refused probe together mean the same at once; either alone means nothing.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from model.cluster.properties import Timing, timeout_factor
from model.cluster.vocabulary import NO_NODE, Incarnation, Instant, NodeId, StoreId
from model.history.facts import FactKind
from node.core.interface.effects import ProbePeer, Publish
from node.core.interface.messages import Heard, Heartbeat
from node.core.interface.outbox import Outbox

DIRECT = "direct"
NEVER = Instant(-(10**15))
PEER_TIMER = "peer:"
PROBE_TIMER = "probe:"
PROBE_PAUSE_US = 10_000  # doubles; a process that was killed has let go of its port within a few of these
MAX_PROBES = 5
QUIET_DELAYS = (
    2.5  # after so many heartbeats missed in a row a bus is quiet towards a peer; then we also speak directly
)
WANTED_DELAYS = 3  # for so long a peer gets our heartbeats directly after one that did not say it hears us on a bus


class Peer:
    """What is known of one peer's life. Read by others, written only here."""

    __slots__ = (
        "beat",
        "direct_wanted_until",
        "echo",
        "id",
        "incarnation",
        "last_beat",
        "last_bus",
        "last_heard",
        "probes",
        "regrouping",
        "relayed",
        "routes",
        "storage_since",
        "store",
        "suspected_at",
        "unlinked",
        "unreachable",
    )

    def __init__(self, node: NodeId) -> None:
        self.id = node
        self.incarnation = Incarnation(0)
        self.store = StoreId(0)
        self.beat: Heartbeat | None = None
        self.routes: dict[str, Instant] = {}
        self.last_beat = NEVER  # when a heartbeat of its own arrived
        self.last_heard = NEVER  # the same, or when a leader told of a new one
        self.relayed = 0  # the newest sequence of its that a leader has told of
        self.last_bus = NEVER
        self.echo = 0  # newest sequence of ours that it says it heard
        self.direct_wanted_until = NEVER
        self.unreachable = True
        self.regrouping: str | None = None  # silent for the detection time; the reason, until the regroup delay is over
        self.suspected_at = NEVER  # when its last will was heard
        self.probes = 0  # how often it was probed since, without being refused
        self.storage_since = NEVER  # since when its storage flag is what it is
        self.unlinked: dict[str, Instant] = {}  # networks of VMs it has no link to, and since when

    @property
    def storage(self) -> bool:
        """Whether it last said that it has a path to the array."""
        return self.beat is not None and self.beat.storage


class Heartbeats:
    """Peers, their routes, and our own sequence."""

    __slots__ = (
        "_connection_loss",
        "_detection",
        "_incarnation",
        "_me",
        "_out",
        "_quiet",
        "_sent",
        "_timing",
        "_wanted",
        "lost",
        "peers",
        "sequence",
    )

    def __init__(
        self,
        me: NodeId,
        incarnation: Incarnation,
        peers: Iterable[NodeId],
        timing: Timing,
        connection_loss: bool,
        out: Outbox,
    ) -> None:
        self._me = me
        self._incarnation = incarnation
        self._out = out
        self._timing = timing
        self._detection = timing.detection
        self._connection_loss = connection_loss
        self.peers: dict[NodeId, Peer] = {node: Peer(node) for node in sorted(peers) if node != me}
        self._quiet = int(timing.delay * QUIET_DELAYS)
        self._wanted = timing.delay * WANTED_DELAYS
        self.sequence = 0
        self._sent: dict[int, Instant] = {}
        self.lost: list[NodeId] = []
        """Peers that became unreachable or came back as a new life since `take_lost`."""

    def reachable(self, node: NodeId) -> bool:
        """Whether any route to a peer is up (always true of oneself)."""
        if node == self._me:
            return True
        peer = self.peers.get(node)
        return peer is not None and not peer.unreachable

    def take_lost(self) -> list[NodeId]:
        lost, self.lost = self.lost, []
        return lost

    def sent_at(self, sequence: int) -> Instant | None:
        """When our heartbeat of that sequence was sent; None when that is longer ago than matters."""
        return self._sent.get(sequence)

    def next_sequence(self, now: Instant) -> int:
        """Number the heartbeat that is about to be sent."""
        self.sequence += 1
        self._sent[self.sequence] = now
        self._sent.pop(self.sequence - self._timing.threshold - 4, None)
        return self.sequence

    def audience(self, now: Instant, leader: NodeId) -> NodeId:
        """For whom the next heartbeat is: NO_NODE means everybody."""
        return NO_NODE

    def hears(self, now: Instant, audience: NodeId = NO_NODE) -> tuple[Heard, ...]:
        """What our heartbeat says of every reachable peer; to the leader alone, of those heard at first hand."""
        quiet = now - self._quiet
        since = NEVER if audience == NO_NODE else now - self._detection
        return tuple(
            Heard(peer.id, peer.incarnation, peer.beat.sequence, peer.last_bus > quiet)
            for peer in self.peers.values()
            if peer.last_beat > since and not peer.unreachable and peer.beat is not None
        )

    def send(self, now: Instant, beat: Heartbeat, audience: NodeId) -> None:
        """Publish our heartbeat, and send it directly where a bus is quiet."""
        self._out.add(Publish(beat, audience))
        for node in self.wants_direct(now):
            self._out.send(node, beat)

    def wants_direct(self, now: Instant) -> list[NodeId]:
        """Peers that must be spoken to directly, because a bus is quiet between us in either direction."""
        quiet = now - self._quiet
        return [p.id for p in self.peers.values() if p.last_bus <= quiet or p.direct_wanted_until > now]

    def heard(self, now: Instant, route: str, beat: Heartbeat) -> Peer | None:
        """Take in a heartbeat. None when it says nothing new (older life, or late)."""
        peer = self.peers.get(beat.node)
        if peer is None or beat.incarnation < peer.incarnation:
            return None
        old = peer.beat
        if beat.incarnation > peer.incarnation or old is None:
            if old is not None and not peer.unreachable:
                self.lost.append(peer.id)
            peer.incarnation = beat.incarnation
            peer.echo = peer.relayed = 0
            peer.beat = old = None
            peer.routes.clear()
            peer.unlinked = {}
        peer.store = beat.store
        peer.last_heard = peer.last_beat = now
        if now - peer.routes.get(route, NEVER) >= self._detection:
            self._out.fact(
                FactKind.ROUTE_UP, f"heartbeats of node {peer.id} arrive on {route}", peer=peer.id, route=route
            )
        peer.routes[route] = now
        if route != DIRECT:
            peer.last_bus = now
        peer.regrouping = None
        if peer.unreachable:
            peer.unreachable = False
            self._out.timer(f"{PEER_TIMER}{peer.id}", now + self._detection)
        if old is not None and beat.sequence <= old.sequence:
            return None
        if old is None or old.storage != beat.storage:
            peer.storage_since = now
        if peer.unlinked or beat.unlinked:
            peer.unlinked = {network: peer.unlinked.get(network, now) for network in beat.unlinked}
        peer.beat = beat
        self._read_echo(now, peer, beat)
        return peer

    def _read_echo(self, now: Instant, peer: Peer, beat: Heartbeat) -> None:
        echo = self._echo(peer, beat)
        if echo is None or not echo.on_bus:
            peer.direct_wanted_until = Instant(now + self._wanted)

    def _echo(self, peer: Peer, beat: Heartbeat) -> Heard | None:
        """Take in what a heartbeat says of this life of ours; None: nothing."""
        for heard in beat.hears:
            if heard.node == self._me:
                if heard.incarnation != self._incarnation:
                    break
                peer.echo = max(peer.echo, heard.sequence)
                return heard
        return None

    def detection_due(self, now: Instant, node: NodeId) -> None:
        """The detection timer of a peer fired: either it was heard meanwhile, or it is unreachable."""
        peer = self.peers.get(node)
        if peer is None or peer.unreachable:
            return
        if peer.regrouping is not None:
            self._unreachable(peer, peer.regrouping)
            return
        due = peer.last_heard + self._detection
        if now < due:
            self._out.timer(f"{PEER_TIMER}{node}", due)
            return
        silence_ms = (now - peer.last_heard) // 1000
        self._lose(now, peer, f"nothing heard on any route for {silence_ms} ms ({self._timing.threshold} heartbeats)")

    def _lose(self, now: Instant, peer: Peer, reason: str) -> None:
        """A peer is lost, at once or when the regroup delay is over and nothing was heard meanwhile."""
        if self._timing.regroup == 0:
            self._unreachable(peer, reason)
            return
        peer.regrouping = reason
        self._out.timer(f"{PEER_TIMER}{peer.id}", now + self._timing.regroup)

    def _unreachable(self, peer: Peer, reason: str) -> None:
        for route in sorted(peer.routes):
            self._out.fact(FactKind.ROUTE_DOWN, f"no heartbeat of node {peer.id} on {route}", peer=peer.id, route=route)
        peer.routes.clear()
        peer.unreachable = True
        peer.regrouping = None
        self.lost.append(peer.id)
        self._out.fact(FactKind.NODE_UNREACHABLE, reason, peer=peer.id, incarnation=peer.incarnation)

    def check_routes(self, now: Instant) -> None:
        """Record routes that went quiet while another still carries heartbeats."""
        for peer in self.peers.values():
            if len(peer.routes) > 1 and any(now - at >= self._detection for at in peer.routes.values()):
                for route, at in tuple(peer.routes.items()):
                    if now - at >= self._detection:
                        del peer.routes[route]
                        reason = f"no heartbeat of node {peer.id} on {route}; another route is up"
                        self._out.fact(FactKind.ROUTE_DOWN, reason, peer=peer.id, route=route)

    def will_heard(self, node: NodeId, incarnation: Incarnation) -> None:
        """A peer's bus connection broke. With connection-loss detection: probe it."""
        peer = self.peers.get(node)
        if self._connection_loss and peer is not None and peer.incarnation == incarnation and not peer.unreachable:
            peer.suspected_at = self._out.now
            peer.probes = 0
            self._out.add(ProbePeer(node))

    def probed(self, now: Instant, node: NodeId, refused: bool) -> None:
        """The answer to a probe. A dying process may still hold its port when its bus connection is gone: ask again."""
        peer = self.peers.get(node)
        if peer is None:
            return
        if refused:
            self.probe_refused(node, peer.incarnation)
            return
        if peer.unreachable or peer.last_heard > peer.suspected_at or peer.probes >= MAX_PROBES:
            return
        self._out.timer(f"{PROBE_TIMER}{node}", now + (PROBE_PAUSE_US << peer.probes))
        peer.probes += 1

    def timer(self, now: Instant, name: str) -> None:
        """One of our timers fired."""
        if name.startswith(PEER_TIMER):
            self.detection_due(now, NodeId(int(name.removeprefix(PEER_TIMER))))
        elif name.startswith(PROBE_TIMER):
            peer = self.peers.get(NodeId(int(name.removeprefix(PROBE_TIMER))))
            if peer is not None and not peer.unreachable and peer.last_heard <= peer.suspected_at:
                self._out.add(ProbePeer(peer.id))

    def probe_refused(self, node: NodeId, incarnation: Incarnation) -> None:
        """After a last will, nothing listens at the peer any more: it is gone."""
        peer = self.peers.get(node)
        if peer is None or peer.unreachable or peer.incarnation != incarnation:
            return
        self._out.fact(
            FactKind.CONNECTION_LOST, "its last will was published and its port refuses connections", peer=node
        )
        self._lose(self._out.now, peer, "connection loss: last will and refused probe together")

    def left(self, node: NodeId) -> None:
        """A peer was taken out of membership politely; do not wait for its silence."""
        peer = self.peers.get(node)
        if peer is not None and not peer.unreachable:
            self._unreachable(peer, "it left politely")


# ----------------------------------------------------------------------------------------------------------------------
# Large clusters (decision 0026). Heartbeats from all to all grow with the square of the nodes, and followers need each
# other only to elect. So a follower speaks to its leader, whose own heartbeat tells everybody who is there.

SMALL = 8
"""Up to so many nodes, each hears every heartbeat of each other."""
LEAST_THRESHOLD = 5
LATE = 0.4
"""A leader that is silent for this share of the detection time may be gone: its followers speak to each other."""
FEWEST = 2
"""Of those heartbeats, at least so many arrive within the detection time."""
MOST_PAUSED = 4
FEW = 3
"""So many peers are answered one by one, or are called although nothing is heard of them, with one heartbeat."""


def heartbeats_for(
    me: NodeId, incarnation: Incarnation, nodes: Collection[NodeId], timing: Timing, connection_loss: bool, out: Outbox
) -> Heartbeats:
    """The heartbeats of one of some nodes. With a low threshold there is no time to miss the leader first."""
    if len(nodes) > SMALL and timing.threshold >= LEAST_THRESHOLD:
        return RelayedHeartbeats(me, incarnation, nodes, timing, connection_loss, out)
    return Heartbeats(me, incarnation, nodes, timing, connection_loss, out)


def shown(beat: Heartbeat) -> tuple[bool, bool, bool, tuple[str, ...]]:
    """The parts of a heartbeat on which a leader's plans depend."""
    return beat.storage, beat.redirected, beat.leaving, beat.unlinked


class RelayedHeartbeats(Heartbeats):
    """Heartbeats of which each node sends and reads a few a second, however many nodes there are; the leader reads all.

    What a leader tells keeps a peer reachable. It never makes one reachable, and it is no echo: no lease rests on it.
    """

    __slots__ = ("_asking", "_audience", "_misses", "_news", "_pause", "_said", "_told_all", "_unheard")

    def __init__(
        self,
        me: NodeId,
        incarnation: Incarnation,
        peers: Iterable[NodeId],
        timing: Timing,
        connection_loss: bool,
        out: Outbox,
    ) -> None:
        super().__init__(me, incarnation, peers, timing, connection_loss, out)
        longer = (min(MOST_PAUSED, (timing.threshold - 1) // FEWEST) - 1) * timing.delay
        self._pause = longer + timing.delay // 2  # between two heartbeats of a follower for all, at least
        self._quiet = max(self._quiet + longer, timing.detection * 2 // 3)  # a bus that is only slow needs no calls
        self._wanted += longer
        self._told_all = NEVER
        self._audience = NO_NODE  # of our last heartbeat
        self._said: Heartbeat | None = None
        self._news = 0  # so many more heartbeats are for all, because they say something new
        self._misses = False  # the leader hears somebody whom we do not
        self._unheard: dict[NodeId, Instant] = {}  # peers that say nothing of us, and since when
        self._asking: set[NodeId] = set()  # peers that have shown since our last heartbeat that they lack it

    def audience(self, now: Instant, leader: NodeId) -> NodeId:
        """The leader, while we hear each other. Followers take turns to tell all, for news may have been lost."""
        peer, late = self.peers.get(leader), int(LATE * self._detection)
        if peer is None or peer.unreachable or now - peer.last_beat >= late:
            return NO_NODE
        if peer.last_beat - (self.sent_at(peer.echo) or NEVER) >= late:
            return NO_NODE
        our_turn = (self.sequence + self._me) % (2 * len(self.peers)) == 0
        return NO_NODE if our_turn or self._news or self._misses else leader

    def send(self, now: Instant, beat: Heartbeat, audience: NodeId) -> None:
        """The leader gets every heartbeat, and so does who has missed us; all others some of those for all."""
        said, self._said, self._audience = self._said, beat, audience
        asking, self._asking = self._asking, set()
        if said is not None and (shown(said) != shown(beat) or said.ignores != beat.ignores):
            self._news = FEWEST
        if beat.leader == self._me:
            super().send(now, beat, NO_NODE)
            return
        if audience == NO_NODE and now - self._told_all >= self._pause:
            self._told_all, self._news = now, max(0, self._news - 1)
            self._out.add(Publish(beat, NO_NODE))
        else:
            if len(asking) > FEW:
                self._news = max(1, self._news)
            for node in sorted({beat.leader, *(asking if len(asking) <= FEW else ())} - {NO_NODE}):
                self._out.add(Publish(beat, node))
        for node in self._called(now, beat.leader, audience, asking):
            self._out.send(node, beat)

    def _called(self, now: Instant, leader: NodeId, audience: NodeId, asking: set[NodeId]) -> list[NodeId]:
        """Who gets a follower's heartbeat directly. When a cluster starts, nobody is heard yet: those take turns."""
        wanted = self.wants_direct(now)
        if audience != NO_NODE:
            return [node for node in wanted if node == audience or node in asking]
        silent = [node for node in wanted if self.peers[node].unreachable]
        heard = [node for node in wanted if not self.peers[node].unreachable]
        seldom = timeout_factor(len(self.peers))
        if self.sequence >= seldom and all(now - peer.last_bus >= self._quiet for peer in self.peers.values()):
            return heard + self._in_turn(silent, FEW)
        # A bus works here, or may in a moment. Who has none calls us.
        some = self._in_turn([node for node in heard if self.peers[node].direct_wanted_until > now], SMALL)
        some += self._in_turn(heard, SMALL // seldom) + self._in_turn(silent, 1, every=seldom**2)
        return [node for node in wanted if node == leader or node in some]

    def _in_turn(self, nodes: list[NodeId], most: int, every: int = 1) -> list[NodeId]:
        turn, between = divmod(self.sequence + self._me, every)
        return [] if between else [nodes[(most * turn + at) % len(nodes)] for at in range(min(most, len(nodes)))]

    def _read_echo(self, now: Instant, peer: Peer, beat: Heartbeat) -> None:
        """A peer that has not heard us yet is answered on the buses first, and directly if that does not help."""
        echo = self._echo(peer, beat)
        if echo is None:
            self._asking.add(peer.id)
            needs_call = now - self._unheard.setdefault(peer.id, now) >= self._quiet
        else:
            self._unheard.pop(peer.id, None)
            needs_call = not echo.on_bus
        if needs_call:
            peer.direct_wanted_until = Instant(now + self._wanted)
        if beat.leader == beat.node:
            self._relayed(now, peer, beat)
        elif self._audience != NO_NODE and self._lacks_leader(beat):
            self._asking.add(peer.id)

    def _lacks_leader(self, beat: Heartbeat) -> bool:
        """Whether a peer is without our leader's latest heartbeats, and so is not told of us."""
        newest = self.peers[self._audience].beat
        return newest is not None and not any(
            heard.node == newest.node and heard.sequence >= newest.sequence - 1 for heard in beat.hears
        )

    def _relayed(self, now: Instant, leader: Peer, beat: Heartbeat) -> None:
        """Take a leader's word for the peers of which it has heard something new."""
        self._misses = False
        buses = {route: at for route, at in leader.routes.items() if route != DIRECT}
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
                    peer.last_heard, peer.regrouping = now, None
            if heard.on_bus and not peer.unreachable:
                peer.last_bus = max(peer.last_bus, leader.last_bus)
                for route, at in buses.items():
                    if at > peer.routes.get(route, at):
                        peer.routes[route] = at
