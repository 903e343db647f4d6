"""The table of a lab's link faults, and the queues of the links that it impairs."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from enum import Enum
from functools import cache
from itertools import chain
from typing import Final, Literal, NamedTuple, TypeAlias

from model.cluster.vocabulary import NO_NODE, NodeId
from model.values import Value

from .impairment import PING_BYTES, Impairment, Traffic, in_force, transit

WITNESS_END: Final = "witness"

Direction: TypeAlias = Literal["both", "out", "in"]


class LinkKind(Enum):
    """The kinds of link that connect a node to the rest of the lab.

    BUS is the node's cable to a cluster network. ROUTE carries everything between two nodes, on any network. PEERS is
    the same without the heartbeats, so a cut of it acts as a firewall that blocks only the nodes' calls. GUESTS
    belongs to no node: each end is a `guest_pair`.
    """

    BUS = "bus"
    ROUTE = "route"
    PEERS = "peers"
    ARRAY = "array"
    WITNESS = "witness"
    NETWORK = "network"
    GUESTS = "guests"

    @property
    def ends_at_peer(self) -> bool:
        return self in (LinkKind.ROUTE, LinkKind.PEERS)


class Hop(NamedTuple):
    """One direction of a node's link. `end` is a bus, a peer's id, a path, a VM network or WITNESS_END.

    A hop between peers is always written as an outward hop of the sender.
    """

    kind: LinkKind
    node: NodeId
    end: str
    outward: bool = True

    def reverse(self) -> Hop:
        """Return the other direction of the link."""
        if self.kind.ends_at_peer:
            return Hop(self.kind, NodeId(int(self.end)), str(self.node))
        return Hop(self.kind, self.node, self.end, not self.outward)


NODE_LINKS: Final = tuple(kind for kind in LinkKind if kind is not LinkKind.GUESTS)


def guest_pair(one: str, other: str) -> str:
    """Return the end of a GUESTS link. The name of a VM that runs has no bar."""
    return f"{one}|{other}"


def guest_hops(one: str, other: str) -> tuple[Hop, ...]:
    """Return the hops of which a split between two guests cuts one."""
    return tuple(Hop(LinkKind.GUESTS, NO_NODE, end) for end in (guest_pair(one, other), guest_pair(other, one)))


def way_back(hops: Sequence[Hop]) -> tuple[Hop, ...]:
    """Return the hops of a reply."""
    return tuple(hop.reverse() for hop in reversed(hops))


@cache
def heartbeat_hops(sender: NodeId, receiver: NodeId, network: str) -> tuple[Hop, ...]:
    """Return the links that a heartbeat crosses on a cluster network. The first leads to the broker."""
    return (
        Hop(LinkKind.BUS, sender, network),
        Hop(LinkKind.ROUTE, sender, str(receiver)),
        Hop(LinkKind.BUS, receiver, network, outward=False),
    )


@cache
def call_hops(sender: NodeId, receiver: NodeId, network: str) -> tuple[Hop, ...]:
    """Return the links that Raft, a VM's memory and redirected I/O cross on a cluster network."""
    return (*heartbeat_hops(sender, receiver, network), Hop(LinkKind.PEERS, sender, str(receiver)))


class LinkRule(Value):
    """A fault of some of a node's links of one kind. Without an impairment, it is a cut."""

    node: NodeId
    kind: LinkKind
    ends: tuple[str, ...]
    direction: Direction = "both"
    impairment: Impairment | None = None

    def __post_init__(self) -> None:
        if self.kind.ends_at_peer and not all(end.isdecimal() for end in self.ends):
            raise ValueError("a peer must be given by its id")

    @property
    def is_cut(self) -> bool:
        """Whether the link is down until it is healed.

        That is also so if it loses every message, or if it is a storage path whose MTU stops its pings.
        """
        if self.impairment is None:
            return True
        stops_pings = self.kind is LinkKind.ARRAY and 0 < self.impairment.max_bytes < PING_BYTES
        return (self.impairment.loss == 1 or stops_pings) and not self.impairment.lasts_us

    def hops(self) -> Iterator[Hop]:
        for end in self.ends:
            outward = Hop(self.kind, self.node, end)
            if self.direction != "in":
                yield outward
            if self.direction != "out":
                yield outward.reverse()


class AttackChangeKind(Enum):
    """The lasting changes that a run makes, in the order in which they are undone."""

    PROCESS = "process"
    LINKS = "links"
    STORED = "stored"
    """A fault that is in the lab's data, such as a hidden LUN or a paused VM."""
    OPERATION = "operation"
    PROPERTY = "property"


class AttackChange(Value):
    """A change that a run has made, or is about to make.

    Attributes:
        target: The description of a fault or operation, or the name of a property.
        nested: The name of the guest cluster, or "" for the host cluster.
        original: A property's earlier value.
        links: The links that a link fault acts on.
        value: The value that the run has given a property. Any other is an operator's, and stays.
        repair: The keys of the step that undoes any other change, as JSON.
    """

    kind: AttackChangeKind
    target: str
    nested: str = ""
    original: int = 0
    links: tuple[LinkRule, ...] = ()
    value: int = 0
    repair: str = ""

    @property
    def is_setting(self) -> bool:
        """True if the change is no fault, but what an operator might have done on purpose."""
        return self.kind in (AttackChangeKind.OPERATION, AttackChangeKind.PROPERTY)

    @property
    def outlives_processes(self) -> bool:
        return self.kind not in (AttackChangeKind.PROCESS, AttackChangeKind.LINKS)

    def __str__(self) -> str:
        where = f" in {self.nested}" if self.nested else ""
        if self.kind is AttackChangeKind.PROPERTY:
            return f"set {self.target}{where} (it was {self.original})"
        return f"{self.target}{where}"


class AttackRecord(Value):
    """The run that has claimed a lab, and its changes that are not undone yet. `renewed_us` is a wall clock time."""

    id: str
    command: str
    pid_namespace: str
    pid: int
    process_started: int
    renewed_us: int
    changes: tuple[AttackChange, ...] = ()
    has_ended: bool = False


class LinkTable(Value, omit_defaults=True):
    """The link faults of a running lab, oldest first. Of two copies, that with the higher version is valid."""

    version: int = 0
    rules: tuple[LinkRule, ...] = ()
    attack: AttackRecord | None = None
    """Only the host cluster's table has one. The nodes store it, but do not read it."""


def unexpired(rules: Iterable[LinkRule], now: int) -> tuple[LinkRule, ...]:
    """Return the rules that are in force, or will be again."""
    return tuple(rule for rule in rules if rule.impairment is None or not rule.impairment.has_ended(now))


class LinkShaper:
    """Sends messages through `transit`, and keeps each link's queue. Cuts are left to the caller.

    `clock` returns microseconds, and `draw` returns random numbers from 0 to 1.
    """

    def __init__(self, clock: Callable[[], int], draw: Callable[[], float]) -> None:
        self._clock = clock
        self._draw = draw
        self.rules: tuple[LinkRule, ...] = ()
        """The rules with an impairment. While there is none, callers skip the shaper."""
        self._impairments: dict[Hop, list[Impairment]] = {}
        # Datagrams have their own queue, or one large message of a stream would stop them for seconds.
        self._busy_until: dict[tuple[Hop, bool], int] = {}

    def set_rules(self, rules: Iterable[LinkRule]) -> None:
        """Replace the rules. Messages that are on their way keep their arrival times."""
        self.rules = tuple(rule for rule in unexpired(rules, self._clock()) if rule.impairment is not None)
        before = self._impairments
        self._impairments = {}
        for rule in self.rules:
            assert rule.impairment is not None
            for hop in rule.hops():
                self._impairments.setdefault(hop, []).append(rule.impairment)
        for hop, is_datagram in list(self._busy_until):
            if self._impairments.get(hop) != before.get(hop):
                del self._busy_until[hop, is_datagram]

    def impairs(self, hop: Hop) -> bool:
        return hop in self._impairments

    def datagram_delays(self, hops: Iterable[Hop], size: int) -> list[int]:
        """Return the delay in microseconds of each copy of a datagram that arrives."""
        now = self._clock()
        arrivals = [now]
        for hop in filter(self.impairs, hops):
            copies = (self._cross(hop, Traffic.DATAGRAM, size, at) for at in arrivals)
            arrivals = list(chain.from_iterable(copies))
        return [arrival - now for arrival in arrivals]

    def stream_delay(self, hops: Iterable[Hop], size: int, traffic: Traffic = Traffic.STREAM) -> int | None:
        """Return the delay in microseconds of a message of a stream, or None if it never arrives."""
        now = self._clock()
        arrival = now
        for hop in hops:
            arrivals = self._cross(hop, traffic, size, arrival)
            if not arrivals:
                return None
            arrival = arrivals[0]
        return arrival - now

    def blocks(self, hops: Sequence[Hop], size: int) -> bool:
        """Return True if a message of `size` bytes, or an equal reply, is certain to be lost now."""
        if not self.rules:
            return False
        now = self._clock()
        active = (in_force(self._impairments.get(hop, ()), now) for hop in (*hops, *way_back(hops)))
        return any(impairment is not None and impairment.blocks(size) for impairment in active)

    def _cross(self, hop: Hop, traffic: Traffic, size: int, now: int) -> tuple[int, ...]:
        impairments = self._impairments.get(hop)
        if impairments is None:
            return (now,)
        queue = (hop, traffic is Traffic.DATAGRAM)
        result = transit(impairments, traffic, size, now, self._busy_until.get(queue, 0), self._draw)
        self._busy_until[queue] = result.busy_until
        return result.arrivals
