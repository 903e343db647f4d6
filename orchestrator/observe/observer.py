"""Asks every process of a lab what it sees, waits until it sees something, and passes on requests of operators.

Each question has a deadline, and silence is an answer. Only `request` and `insist` can change a cluster.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass, replace
from types import TracebackType
from typing import Final

import grpc.aio

from hvcluster.v1 import node_pb2, node_pb2_grpc, san_pb2, san_pb2_grpc
from model.cluster.vocabulary import NodeId
from orchestrator.driver.driver import Address, Driver
from orchestrator.driver.state import Life
from orchestrator.errors import Exit, Failure
from runtime.rpc import channels

from .client_check import client_errors
from .snapshot import Snapshot

ASK_S: Final = 1.0
"""A healthy process answers in milliseconds; a frozen one must not hold up the snapshot for long."""
BUSY_S: Final = 4.0
"""On a machine with much else to do, every node may be late at once."""
POLL_S: Final = 0.05
"""Seconds between two looks while waiting."""
SELDOM_S: Final = 0.2
"""Who has waited for long looks less often, but this often: each look takes time from the lab that is waited for."""
ROUTE_S: Final = 0.0005
"""Or so long for each pair of nodes, which tell of their routes to each other: looking must not keep a lab busy."""
MAX_GROUP_ROWS: Final = 500
"""Where all nodes together would tell of more groups, each tells of its own, and the one to believe of all."""
REQUEST_S: Final = 60.0
"""A planned move waits for a boot; the product's own pending timeout is 180 s, more than a person waits."""
RESTARTED: Final = "restarted"
"""The code of a node whose cluster service started again before it could answer."""
LEADERLESS: Final = "no-leader"
"""The code of a node that knows no leader, or that led until now."""
ELECTION_S: Final = 5.0
"""On a lab's clock an election takes less, its detection included; without quorum there is none."""
READ_S: Final = 10.0
READ_AT_ONCE: Final = 4
"""Of so many nodes the facts are read side by side; with dozens, none would be done within its time."""
MAX_FACTS: Final = 200_000
"""Per node: a long campaign's worth; beyond it the rest is left out rather than the memory used up."""


@dataclass(frozen=True, slots=True)
class NodeFact:
    """A fact and the node that recorded it."""

    node: NodeId
    line: node_pb2.FactLine


class Observer:
    """Channels to the processes of one lab; use it as an async context manager."""

    def __init__(self, driver: Driver) -> None:
        self.driver = driver
        self._channels: dict[Address, grpc.aio.Channel] = {}
        self._reading = asyncio.Semaphore(READ_AT_ONCE)

    async def __aenter__(self) -> Observer:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for channel in self._channels.values():
            await channel.close()
        self._channels.clear()

    def _channel(self, address: Address) -> grpc.aio.Channel:
        if address not in self._channels:
            self._channels[address] = channels.channel(address.host, address.port)
        return self._channels[address]

    def node_stub(self, address: Address) -> node_pb2_grpc.NodeAdminAsyncStub:
        """The admin service of a node."""
        return node_pb2_grpc.NodeAdminStub(self._channel(address))

    def san_stub(self, address: Address) -> san_pb2_grpc.SanAdminAsyncStub:
        """The admin service of the array."""
        return san_pb2_grpc.SanAdminStub(self._channel(address))

    async def snapshot(self) -> Snapshot:
        """Return a complete snapshot: that of `poll`, and the result of a client's request to each running group."""
        return await self._with_clients(await self.poll())

    async def _with_clients(self, snapshot: Snapshot) -> Snapshot:
        running = sorted({name for node in snapshot.replies for name in snapshot.running(node)})
        if not running:
            return snapshot
        return replace(snapshot, client_errors=await client_errors(await self.driver.addresses(), running))

    async def poll(self) -> Snapshot:
        """Query the nodes and the array. If no running node replies in time, query all again with a longer timeout.

        No VM is contacted, so use `look` to decide whether the lab is healthy.
        """
        members = await self.driver.members()
        addresses = await self.driver.addresses()
        running = {m.node for m in members if m.life is Life.RUNNING and m.node}
        asked = {node: address for node, address in sorted(addresses.nodes.items()) if node in running}
        definition = self.driver.definition
        brief = len(asked) * len(definition.groups) > MAX_GROUP_ROWS
        answers, luns = await asyncio.gather(
            self._answers(asked, BUSY_S if brief else ASK_S, brief=brief), self._luns(addresses.san)
        )
        answers = answers or await self._answers(asked, BUSY_S, brief=brief)
        short = set(answers) if brief else set()
        while (best := Snapshot(definition, members, answers).best) is not None and best.node in short:
            node = NodeId(best.node)  # the one to believe has to tell of all groups
            short.remove(node)
            del answers[node]
            answers |= await self._answers({node: asked[node]}, BUSY_S, brief=False)
        return Snapshot(definition, members, answers, luns)

    async def _answers(
        self, asked: Mapping[NodeId, Address], deadline_s: float, *, brief: bool
    ) -> dict[NodeId, node_pb2.StatusReply]:
        """What nodes say in time, as far as they are those of this lab."""
        request, cluster = node_pb2.StatusRequest(brief=brief), self.driver.definition.id
        calls = (channels.unary(self.node_stub(address).Status, request, deadline_s) for address in asked.values())
        replies = zip(asked, (answer.reply for answer in await asyncio.gather(*calls)), strict=True)
        return {node: r for node, r in replies if r is not None and r.cluster_id == cluster and r.node == node}

    async def _luns(self, address: Address | None) -> tuple[san_pb2.LunRow, ...] | None:
        if address is None:
            return None
        reply = (await channels.unary(self.san_stub(address).ListLuns, san_pb2.LunListRequest(), ASK_S)).reply
        return None if reply is None else tuple(reply.luns)

    async def conflicts(self) -> dict[int, int]:
        """Commands on each LUN that met RESERVATION CONFLICT since the array was started; empty when it is silent."""
        address = (await self.driver.addresses()).san
        if address is None:
            return {}
        reply = (await channels.unary(self.san_stub(address).Counters, san_pb2.SanCountersRequest(), ASK_S)).reply
        return {} if reply is None else {lun: tally.conflicts for lun, tally in reply.luns.items()}

    async def until(
        self,
        wanted: Callable[[Snapshot], bool],
        what: str,
        deadline_s: float,
        on_snapshot: Callable[[Snapshot], None] | None = None,
        *,
        clients: bool = False,
    ) -> Snapshot:
        """Poll until `wanted` is true, and return that snapshot. Raises Failure TIMEOUT with the lab's problems.

        With `clients`, a snapshot is accepted only if `wanted` is still true after the client check of `look`.
        """
        loop = asyncio.get_running_loop()
        end = loop.time() + deadline_s
        while True:
            snapshot = await self.poll()
            if clients and wanted(snapshot):
                snapshot = await self._with_clients(snapshot)
            if on_snapshot is not None:
                on_snapshot(snapshot)
            if wanted(snapshot):
                return snapshot
            if loop.time() >= end:
                missing = "; ".join(snapshot.unhealthy()[:6]) or "nothing else is missing"
                raise Failure(
                    Exit.TIMEOUT, f"{what} was not reached within {deadline_s:g} s ({missing})", "see `hvc log`"
                )
            waited_s = deadline_s - (end - loop.time())
            await asyncio.sleep(max(POLL_S, min(waited_s / 10, SELDOM_S), ROUTE_S * len(snapshot.replies) ** 2))

    async def until_healthy(self, deadline_s: float, on_snapshot: Callable[[Snapshot], None] | None = None) -> Snapshot:
        """Wait until the lab is healthy, as `model.cluster.health` defines it. Raises Failure TIMEOUT."""
        return await self.until(lambda now: not now.unhealthy(), "a healthy lab", deadline_s, on_snapshot, clients=True)

    async def until_online_after(self, vm: str, generation: int, deadline_s: float) -> Snapshot:
        """Wait until a newer generation of a VM is Online."""

        def moved(snapshot: Snapshot) -> bool:
            group = snapshot.group(vm)
            return snapshot.quorum and group is not None and group.generation > generation and group.state == "ONLINE"

        return await self.until(moved, f"VM {vm} online after generation {generation}", deadline_s)

    async def request(self, request: node_pb2.OperatorRequest, at: NodeId | None = None) -> node_pb2.OperatorReply:
        """Ask the cluster for a change, at a given node or at the one to believe. Raises Failure."""
        return _granted(await self._asked(request, await self._whom(at)))

    async def request_with_retry(
        self, request: node_pb2.OperatorRequest, at: NodeId | None = None
    ) -> node_pb2.OperatorReply:
        """The same, for a change that does no harm when it is asked for twice: one that says how something is to be.

        The cluster is asked again when it can answer: after the election where nobody leads just now, and when a node
        is back whose cluster service started again. Raises Failure.
        """
        end = asyncio.get_running_loop().time() + REQUEST_S
        while True:
            whom = await self._whom(at)
            reply = await self._asked(request, whom)
            left = end - asyncio.get_running_loop().time()
            if reply.ok or left <= 0 or reply.code not in (RESTARTED, LEADERLESS):
                return _granted(reply)
            await asyncio.sleep(POLL_S)
            if reply.code == RESTARTED:

                def back(snapshot: Snapshot, whom: NodeId = whom) -> bool:
                    answer = snapshot.replies.get(whom)
                    return snapshot.quorum and answer is not None and answer.service == "UP"

                await self.until(back, "the node back in the cluster, to be asked again,", left)
                continue
            try:
                await self.until(lambda snapshot: snapshot.has_leader, "a leader", min(left, ELECTION_S))
            except Failure:
                return _granted(reply)

    async def _whom(self, at: NodeId | None) -> NodeId:
        if at is not None:
            return at
        snapshot = await self.poll()
        best = snapshot.best
        if best is None:
            raise Failure(Exit.UNREACHABLE, "no node answers", "start one with `hvc start NODE`")
        return NodeId(best.leader if best.quorum and NodeId(best.leader) in snapshot.replies else best.node)

    async def _asked(self, request: node_pb2.OperatorRequest, at: NodeId) -> node_pb2.OperatorReply:
        name = next((node.name for node in self.driver.definition.nodes if node.id == at), f"node {at}")
        address = (await self.driver.addresses()).nodes.get(at)
        if address is None:
            raise Failure(Exit.UNREACHABLE, f"{name} cannot be reached", "see `hvc status`")
        answer = await channels.unary(self.node_stub(address).Request, request, REQUEST_S)
        if answer.outcome is channels.CallOutcome.DEADLINE:
            raise Failure(
                Exit.TIMEOUT, "the cluster did not answer in time", "it may still be going on: see `hvc status`"
            )
        if answer.reply is None:
            raise Failure(Exit.UNREACHABLE, f"{name} does not answer: {answer.detail}", "see `hvc status`")
        return answer.reply

    async def facts(
        self, node: NodeId, address: Address, follow: bool = False, start: int = 0
    ) -> AsyncIterator[NodeFact]:
        """The recorded facts of one node, oldest first; ends quietly when the node cannot be asked."""
        request = node_pb2.FactsRequest(from_sequence=start, follow=follow)
        try:
            async with contextlib.nullcontext() if follow else self._reading:
                async for line in self.node_stub(address).Facts(request, timeout=None if follow else READ_S):
                    yield NodeFact(node, line)
        except grpc.aio.AioRpcError:
            return

    async def all_facts(self) -> list[NodeFact]:
        """The facts of every node that answers, in the order of the machine's monotonic clock."""
        addresses = await self.driver.addresses()
        running = {m.node for m in await self.driver.members() if m.life is Life.RUNNING}

        async def of(node: NodeId, address: Address) -> list[NodeFact]:
            told: list[NodeFact] = []
            async for fact in self.facts(node, address):
                told.append(fact)
                if len(told) >= MAX_FACTS:
                    break
            return told

        lists = await asyncio.gather(*(of(node, there) for node, there in addresses.nodes.items() if node in running))
        return sorted(
            (fact for told in lists for fact in told), key=lambda f: (f.line.monotonic_us, f.node, f.line.sequence)
        )

    async def journal(self, start: int = 1) -> list[san_pb2.SanJournalRow]:
        """The array's own journal of commands that changed something or were refused. Raises Failure."""
        address = (await self.driver.addresses()).san
        if address is None:
            raise Failure(Exit.UNREACHABLE, "the array cannot be reached", "start it with `hvc start san`")
        rows: list[san_pb2.SanJournalRow] = []
        try:
            request = san_pb2.SanJournalRequest(from_sequence=start)
            async for chunk in self.san_stub(address).ReadJournal(request, timeout=READ_S):
                rows.extend(chunk.rows)
        except grpc.aio.AioRpcError as error:
            text = f"the array does not show its journal: {error.details()}"
            raise Failure(Exit.UNREACHABLE, text, "start it with `hvc start san`") from None
        return rows


def _granted(reply: node_pb2.OperatorReply) -> node_pb2.OperatorReply:
    if not reply.ok:
        raise Failure(_status_of(reply.code), reply.text or reply.code)
    return reply


def _status_of(code: str) -> Exit:
    if code.startswith("unknown-"):
        return Exit.NOT_FOUND
    return Exit.TIMEOUT if code in ("timeout", "timed-out") else Exit.REFUSED
