"""Tests for `Observer.request_with_retry`, over real gRPC."""

from __future__ import annotations

from types import SimpleNamespace
from typing import cast

import grpc.aio

from hvcluster.v1 import node_pb2, node_pb2_grpc
from model.cluster.definition import ClusterDefinition, NodeDefinition
from model.cluster.vocabulary import NodeId
from model.errors import Exit, Failure
from model.formats.version import FORMAT
from orchestrator.driver.driver import Address, Addresses, Driver, Member
from orchestrator.driver.known_layout import KnownLayout
from orchestrator.driver.state import ProcessState, Role
from orchestrator.observe.observer import LEADERLESS, RESTARTED, Observer
from runtime.rpc import servers

ME = NodeId(1)
PAUSE = node_pb2.OperatorRequest(set_node_paused=node_pb2.SetNodePausedRequest(node=1, paused=True))


class Node(node_pb2_grpc.NodeAdminServicer):
    """Replies with the given codes in turn. After a retryable code, it rejoins at the third status query."""

    def __init__(self, codes: list[str]) -> None:
        self.codes = codes
        self.requests = 0
        self.early_requests = 0
        self.polls = 3
        self.joined = True

    async def Status(self, request: node_pb2.StatusRequest, context: object) -> node_pb2.StatusReply:
        self.polls += 1
        self.joined = self.polls >= 3
        service = "UP" if self.joined else "JOINING"
        return node_pb2.StatusReply(
            format=FORMAT, cluster_id="c", node=1, service=service, quorum=self.joined, leader=int(self.joined)
        )

    async def Request(self, request: node_pb2.OperatorRequest, context: object) -> node_pb2.OperatorReply:
        self.requests += 1
        self.early_requests += not self.joined
        code = self.codes.pop(0)
        if code in (RESTARTED, LEADERLESS):
            self.polls, self.joined = 0, False
        return node_pb2.OperatorReply(ok=not code, code=code, text=code)


class OneNodeDriver(SimpleNamespace):
    """A minimal driver for one node on a given port."""

    port: int

    async def members(self) -> tuple[Member, ...]:
        return (Member("HyperV-1", Role.NODE, ProcessState.RUNNING, ME),)

    async def addresses(self) -> Addresses:
        return Addresses({ME: Address("127.0.0.1", self.port)})


async def _request(codes: list[str]) -> tuple[Node, node_pb2.OperatorReply | Failure]:
    node = Node(codes)  # type: ignore[abstract]  # the base class handles the other calls

    def register(server: grpc.aio.Server) -> None:
        node_pb2_grpc.add_NodeAdminServicer_to_server(node, server)

    served = await servers.serve(register, [], "127.0.0.1", 0)
    try:
        driver = OneNodeDriver(
            port=served.port,
            known_layout=KnownLayout(),
            definition=ClusterDefinition("C", "c", (NodeDefinition(ME, "HyperV-1"),)),
        )
        async with Observer(cast("Driver", driver)) as observer:
            try:
                return node, await observer.request_with_retry(PAUSE)
            except Failure as failure:
                return node, failure
    finally:
        await served.stop(0)


async def test_request_is_retried_after_a_restarted_node_has_rejoined() -> None:
    node, reply = await _request([RESTARTED, RESTARTED, ""])
    assert (node.requests, isinstance(reply, node_pb2.OperatorReply)) == (3, True)
    assert node.early_requests == 0


async def test_request_is_retried_after_an_election() -> None:
    node, reply = await _request([LEADERLESS, ""])
    assert (node.requests, isinstance(reply, node_pb2.OperatorReply)) == (2, True)
    assert node.early_requests == 0


async def test_refused_request_is_not_retried() -> None:
    node, failure = await _request(["no-such-node", ""])
    assert isinstance(failure, Failure)
    assert (node.requests, failure.text) == (1, "no-such-node")
    assert failure.status is not Exit.OK
