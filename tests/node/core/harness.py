"""A test harness for one real node core, with a manual clock and an in-memory store."""

from model.cluster.definition import ClusterDefinition, initial_store_id
from model.cluster.properties import Timing
from model.cluster.vocabulary import NO_NODE, Incarnation, Instant, NodeId, StoreId
from model.history.facts import FactKind
from model.values import replace
from node.core.database.bootstrap import founded
from node.core.interface.effects import Effect, RecordFact, Save, Send, SetTimer, saved_after
from node.core.interface.events import Event, HeartbeatReceived, MessageReceived, Started, TimerFired
from node.core.interface.messages import Heard, Heartbeat, Message, PreVote, PreVoteReply, RequestVote, VoteReply
from node.core.interface.saved_state import SavedState
from node.core.node import NodeCore
from node.core.quorum.force_quorum import Start
from sim.faults.run_seed import Plan


def cluster(nodes: int = 3, *, witness: bool = False, vms: int = 1) -> ClusterDefinition:
    """Return the definition of a simulator lab."""
    return Plan(nodes=nodes, vms=vms, witness=witness).definition()


class NodeHarness:
    """One node of a cluster. `saved` is its store; `effects` are those of the last event."""

    def __init__(
        self,
        definition: ClusterDefinition,
        node: int = 1,
        saved: SavedState | None = None,
        start: Start = Start.NORMAL,
    ) -> None:
        self.definition = definition
        self.node = NodeId(node)
        self.saved = saved or founded(definition, self.node)
        self.now = Instant(0)
        self.timing = Timing.of(definition.properties)
        self.timers: dict[str, Instant] = {}
        self.effects: list[Effect] = []
        self._beats: dict[int, int] = {}
        self.core = NodeCore(definition, self.node, self.saved, start)
        self.feed(Started())

    def restart(self) -> None:
        """Crash the node and restart it from its store."""
        self.timers = {}
        self.core = NodeCore(self.definition, self.node, self.saved)
        self.feed(Started())

    def feed(self, event: Event) -> list[Effect]:
        """Handle one event and apply its Save and SetTimer effects."""
        self.effects = list(self.core.handle(self.now, event))
        for effect in self.effects:
            if isinstance(effect, Save):
                self.saved = saved_after(self.saved, effect)
            elif isinstance(effect, SetTimer):
                self.timers[effect.name] = effect.at
        return self.effects

    def wait(self, us: int) -> None:
        """Advance the clock without firing timers."""
        self.now = Instant(self.now + us)

    def fire(self, name: str) -> list[Effect]:
        """Advance the clock to a timer's deadline and fire it."""
        self.now = max(self.now, self.timers.pop(name))
        return self.feed(TimerFired(name))

    def store(self, node: int) -> StoreId:
        """Return the id of a node's original store."""
        return initial_store_id(self.definition.id, NodeId(node))

    def beat(self, node: int, *, leader: int = NO_NODE, term: int = 1, **more: object) -> Heartbeat:
        """Build a peer's next heartbeat."""
        self._beats[node] = self._beats.get(node, 0) + 1
        plain = Heartbeat(
            NodeId(node), self.store(node), Incarnation(1), self._beats[node], True, term, NodeId(leader),
            leader == node, 1, 1, True, False, (), guarantee_us=self.timing.sticky, interval_us=self.timing.delay,
        )  # fmt: skip
        return replace(plain, **more)  # type: ignore[arg-type]

    def receive_heartbeat(
        self, *nodes: int, leader: int = NO_NODE, term: int = 1, bus: str = "A", **more: object
    ) -> None:
        """Deliver a heartbeat from each of these peers."""
        for node in nodes:
            self.feed(HeartbeatReceived(bus, self.beat(node, leader=leader, term=term, **more)))

    def echo(self, node: int, *, term: int, leader: int) -> None:
        """Deliver a peer's heartbeat that acknowledges our latest one."""
        heard = Heard(self.node, self.core.incarnation, self.core.beats.sequence)
        self.receive_heartbeat(node, leader=leader, term=term, hears=(heard,))

    def receive(self, sender: int, message: Message, store: StoreId | None = None) -> list[Effect]:
        """Deliver a direct message from a peer."""
        return self.feed(MessageReceived(NodeId(sender), store or self.store(sender), Incarnation(1), message))

    def sent[M: Message](self, kind: type[M], to: int | None = None) -> list[M]:
        """Return the messages of this type that the last event sent."""
        sends = [effect for effect in self.effects if isinstance(effect, Send)]
        return [s.message for s in sends if isinstance(s.message, kind) and to in (None, s.to)]

    def facts(self, kind: FactKind) -> list[str]:
        """Return the reasons of the facts of this kind that the last event recorded."""
        return [e.fact.reason for e in self.effects if isinstance(e, RecordFact) and e.fact.kind is kind]

    # Elections

    def wait_out_sticky_time(self) -> None:
        """Advance past the period after startup in which the node rejects all candidates, without appearing frozen."""
        for _ in range(self.timing.threshold + 1):
            self.wait(self.timing.delay)
            self.feed(TimerFired("nothing"))

    def vote(self, sender: int, term: int, last: tuple[int, int] = (1, 1), *, transfer: bool = False) -> VoteReply:
        """Deliver a RequestVote and return the reply. `last` is the candidate's last (term, index)."""
        self.receive(sender, RequestVote(term, last[1], last[0], transfer))
        (reply,) = self.sent(VoteReply, sender)
        return reply

    def pre_vote(self, sender: int, term: int, last: tuple[int, int] = (1, 1)) -> PreVoteReply:
        """Deliver a PreVote and return the reply."""
        self.receive(sender, PreVote(term, last[1], last[0]))
        (reply,) = self.sent(PreVoteReply, sender)
        return reply

    def campaign(self, *supporters: int) -> int:
        """Become a candidate with the pre-votes of these peers, and return the term."""
        self.wait_out_sticky_time()
        peers = [node.id for node in self.definition.nodes if node.id != self.node]
        self.receive_heartbeat(*peers)
        self.fire("election")
        term = self.core.state.term
        for node in supporters:
            self.receive(node, PreVoteReply(term + 1, True, term, ""))
            if self.core.state.term > term:
                break
        assert self.core.state.term == term + 1, "the pre-vote was not won"
        return self.core.state.term

    def lead(self, *supporters: int) -> int:
        """Become leader with the votes of these peers, and return the term."""
        term = self.campaign(*supporters)
        for node in supporters:
            if not self.core.state.leads:
                self.receive(node, VoteReply(term, True, term, ""))
        assert self.core.state.leads, "the election was not won"
        return term
