"""Messages between nodes on real sockets: ordering, loss, invalid senders and port probes."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable

import grpc.aio
import pytest

from model.cluster.networks import NetworkOrder
from model.cluster.vocabulary import Incarnation, NodeId, StoreId
from model.links.impairment import Impairment
from model.links.table import LinkKind, LinkRule, LinkTable
from node.core.interface.effects import SetRoutes
from node.core.interface.events import ProbeOutcome
from node.core.interface.messages import TimeoutNow
from node.net import codec, peers
from node.net.codec import Delivery, KnownNodes
from node.net.link_faults import LinkFaults
from node.net.peers import Peers
from runtime.process import logs, ports
from runtime.rpc import channels, servers
from tests.node.net.link_faults import routes_to, set_fault

NODES = frozenset(map(NodeId, (1, 2)))
DEADLINE_S = 20.0
LATEST_S = 0.4
"""A degraded link has sent all delayed and duplicated messages by then."""
LAST = 1_000
"""Higher than any term that a test sends."""


class Node:
    """One node's peer client, with a server that can be stopped and restarted."""

    def __init__(self, number: int, other_port: int) -> None:
        self.membership = KnownNodes("lab-1", NodeId(number), NODES)
        other = NodeId(3 - number)
        self.cuts = LinkFaults(NodeId(number))
        self.ignored = logs.OncePerSender(logs.get())
        self.received: list[Delivery] = []
        self.routes = routes_to(other, other_port)
        self.peers = Peers(
            self.routes,
            membership=self.membership,
            cuts=self.cuts,
            ignored=self.ignored,
            log=logs.get(),
            deadline_s=DEADLINE_S,
        )
        self.peers.identify(StoreId(7), Incarnation(8))

    def message(self, delivery: Delivery) -> None:
        self.received.append(delivery)

    def terms(self) -> list[int]:
        return [d.message.term for d in self.received if isinstance(d.message, TimeoutNow)]

    async def serve(self, port: int) -> servers.Served:
        def register(server: grpc.aio.Server) -> None:
            peers.add_to_server(server, self.membership, self, self.cuts, self.ignored)

        return await servers.serve(register, [peers.SERVICE], ports.LOOPBACK, port)


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(DEADLINE_S):
        while not condition():  # noqa: ASYNC110  (there is no event to wait for)
            await asyncio.sleep(0.005)


@contextlib.asynccontextmanager
async def sending(*nodes: Node) -> AsyncIterator[None]:
    tasks = [asyncio.create_task(node.peers.run(), name="peers") for node in nodes]
    try:
        await asyncio.sleep(0)
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def test_messages_arrive_in_order_with_their_sender() -> None:
    here, there = ports.free(2)
    one, two = Node(1, there), Node(2, here)
    served = await two.serve(there)
    try:
        async with sending(one):
            for term in range(400):
                one.peers.send(NodeId(2), TimeoutNow(term))
            await until(lambda: len(two.received) == 400)
    finally:
        await served.stop(0)
    assert two.terms() == list(range(400))
    assert {(d.sender, d.store, d.incarnation) for d in two.received} == {(1, 7, 8)}


async def test_undeliverable_message_is_counted_and_link_recovers() -> None:
    here, there = ports.free(2)
    one, two = Node(1, there), Node(2, here)
    async with sending(one):
        one.peers.send(NodeId(2), TimeoutNow(1))
        await until(lambda: sum(one.peers.lost().values()) == 1)
        served = await two.serve(there)
        try:

            def received() -> bool:
                one.peers.send(NodeId(2), TimeoutNow(2))
                return bool(two.received)

            await until(received)
        finally:
            await served.stop(0)
    assert 1 not in two.terms()


async def test_message_is_dropped_without_a_route_or_if_the_far_end_of_its_network_is_cut() -> None:
    here, there = ports.free(2)
    one, two = Node(1, there), Node(2, here)
    served = await two.serve(there)
    try:
        async with sending(one):
            one.cuts.apply(LinkTable(1, (LinkRule(NodeId(2), LinkKind.BUS, ("B",), "in"),)))
            one.peers.send(NodeId(2), TimeoutNow(1))
            one.routes.clear()
            one.peers.send(NodeId(2), TimeoutNow(2))
            one.routes.set(SetRoutes(NodeId(2), NetworkOrder(cluster=("A",))))
            one.peers.send(NodeId(2), TimeoutNow(3))
            await until(lambda: 3 in two.terms())
    finally:
        await served.stop(0)
    assert two.terms() == [3]
    assert one.peers.lost() == {"node 2: no-route": 1}


async def test_message_goes_to_the_address_that_the_peer_has_on_its_network() -> None:
    here, there = ports.free(2)
    one, two = Node(1, there), Node(2, here)
    served = await two.serve(there)
    try:
        async with sending(one):
            one.routes.announced(NodeId(2), "B", "::1")  # the peer listens only on IPv4
            one.peers.send(NodeId(2), TimeoutNow(1))
            await until(lambda: one.peers.lost() == {"node 2: unavailable": 1})
            one.routes.announced(NodeId(2), "B", ports.LOOPBACK)
            one.peers.send(NodeId(2), TimeoutNow(2))
            await until(lambda: two.terms() == [2])
    finally:
        await served.stop(0)


async def test_wrong_node_at_a_peer_address_fails_the_call() -> None:
    here, there = ports.free(2)
    one, wrong_node = Node(1, there), Node(1, here)
    served = await wrong_node.serve(there)
    try:
        async with sending(one):
            one.peers.send(NodeId(2), TimeoutNow(1))
            await until(lambda: one.peers.lost() == {"node 2: unavailable": 1})
    finally:
        await served.stop(0)
    assert wrong_node.received == []


async def test_send_queue_is_bounded() -> None:
    one = Node(1, ports.free(1)[0])
    async with sending(one):
        for term in range(peers.MAX_QUEUED + 10):
            one.peers.send(NodeId(2), TimeoutNow(term))
        assert one.peers.lost() == {"node 2: queue-full": 10}


async def test_invalid_and_foreign_payloads_are_counted_and_ignored() -> None:
    here, there = ports.free(2)
    two = Node(2, here)
    served = await two.serve(there)
    foreign = KnownNodes("lab-2", NodeId(1), NODES)
    payloads = [
        b"\xff\xff",
        codec.envelope_bytes(foreign, StoreId(1), Incarnation(1), NodeId(2), TimeoutNow(1)),
        codec.envelope_bytes(Node(1, there).membership, StoreId(1), Incarnation(1), NodeId(1), TimeoutNow(1)),
    ]
    channel = channels.channel(ports.LOOPBACK, there)
    method: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(f"/{peers.SERVICE}/{peers.METHOD}")
    try:
        outcomes = [(await channels.unary(method, payload, DEADLINE_S)).outcome for payload in payloads]
        assert outcomes == [channels.CallOutcome.OK, channels.CallOutcome.UNAVAILABLE, channels.CallOutcome.UNAVAILABLE]
    finally:
        await channel.close()
        await served.stop(0)
    assert two.received == []
    assert sorted(reason for reason, _ in two.ignored.counts()) == ["foreign-cluster", "malformed", "wrong-receiver"]


async def test_one_way_cut_drops_only_that_direction() -> None:
    here, there = ports.free(2)
    one, two = Node(1, there), Node(2, here)
    served, back = await two.serve(there), await one.serve(here)
    try:
        async with sending(one, two):
            set_fault(one.cuts, LinkKind.PEERS, "2", "out")
            one.peers.send(NodeId(2), TimeoutNow(1))
            two.peers.send(NodeId(1), TimeoutNow(2))
            await until(lambda: one.terms() == [2])
            one.cuts.apply(LinkTable())
            set_fault(one.cuts, LinkKind.PEERS, "2", "in")
            two.peers.send(NodeId(1), TimeoutNow(3))
            one.peers.send(NodeId(2), TimeoutNow(4))
            await until(lambda: two.terms() == [4])
    finally:
        await served.stop(0)
        await back.stop(0)
    assert one.terms() == [2]


async def test_degraded_link_drops_duplicates_and_reorders_messages() -> None:
    here, there = ports.free(2)
    one, two = Node(1, there), Node(2, here)
    served = await two.serve(there)

    async def sent(quality: Impairment, terms: range) -> list[int]:
        """Send these terms and return those received, in arrival order."""
        set_fault(one.cuts, LinkKind.PEERS, "2", "out", quality)
        for term in terms:
            one.peers.send(NodeId(2), TimeoutNow(term))
        one.cuts.apply(LinkTable())
        await asyncio.sleep(LATEST_S)
        last = LAST + terms.stop
        one.peers.send(NodeId(2), TimeoutNow(last))  # arrives last: a perfect link keeps order
        await until(lambda: last in two.terms())
        return [term for term in two.terms() if term in terms]

    try:
        async with sending(one):
            lossy = await sent(Impairment(loss=0.5), range(300))
            assert 50 < len(lossy) < 250
            duplicated = await sent(Impairment(duplication=0.5, retransmission_us=20_000), range(300, 600))
            assert set(duplicated) == set(range(300, 600))
            assert 350 < len(duplicated) < 550
            late = await sent(Impairment(delay_us=20_000, jitter_us=20_000), range(600, 900))
            assert sorted(late) == list(range(600, 900))
            assert late != sorted(late)
    finally:
        await served.stop(0)


async def test_probe_distinguishes_closed_open_and_cut_ports() -> None:
    """Only a refused probe is evidence that a peer is gone."""
    here, there = ports.free(2)
    one, two = Node(1, there), Node(2, here)
    outcomes: list[ProbeOutcome] = []
    async with sending(one):
        one.peers.probe(NodeId(2), outcomes.append)
        await until(lambda: len(outcomes) == 1)
        served = await two.serve(there)
        one.peers.probe(NodeId(2), outcomes.append)
        await until(lambda: len(outcomes) == 2)
        set_fault(one.cuts, LinkKind.PEERS, "2", "both")
        one.peers.probe(NodeId(2), outcomes.append)
        await until(lambda: len(outcomes) == 3)
        await served.stop(0)
    assert outcomes == [ProbeOutcome.REFUSED, ProbeOutcome.ANSWERED, ProbeOutcome.UNKNOWN]


async def test_idle_channel_to_dead_peer_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    """An open channel would reconnect twice a second forever."""
    made: list[grpc.aio.Channel] = []
    make = channels.channel

    def channel(host: str, port: int, server: str) -> grpc.aio.Channel:
        made.append(make(host, port, server))
        return made[-1]

    monkeypatch.setattr(channels, "channel", channel)
    monkeypatch.setattr(channels, "RENEW_AFTER_S", 0.05)
    here, there = ports.free(2)
    one, two = Node(1, there), Node(2, here)
    async with sending(one):
        one.peers.send(NodeId(2), TimeoutNow(1))
        await until(lambda: [channel.get_state() for channel in made] == [grpc.ChannelConnectivity.SHUTDOWN])
        served = await two.serve(there)
        try:
            one.peers.send(NodeId(2), TimeoutNow(2))
            await until(lambda: two.terms() == [2])
        finally:
            await served.stop(0)
