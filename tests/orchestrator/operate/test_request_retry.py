"""Tests for how an `OutgoingRequest` is repeated, over real gRPC."""

import math
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import cast

import grpc.aio
import pytest

from hvcluster.v1 import node_pb2, node_pb2_grpc
from model import operations as op
from model.cluster.definition import ClusterDefinition, NodeDefinition
from model.cluster.vocabulary import NO_NODE, NodeId, ServiceState
from model.errors import Exit, Failure
from model.formats.version import FORMAT
from model.status.view import View
from orchestrator.driver.driver import Address, Addresses, Driver, LabMember
from orchestrator.driver.known_layout import KnownLayout
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe.observer import Observer
from orchestrator.operate.requests import OutgoingRequest
from runtime.process.link_store import LinkStore
from runtime.rpc import servers
from runtime.rpc.view_codec import to_proto

ME = NodeId(1)
PAUSE = op.Pause("HyperV-1", drain=True)


class Node(node_pb2_grpc.NodeAdminServicer):
    """Replies with the given codes in turn. After a retryable code, it rejoins at the third status query."""

    def __init__(self, codes: list[str]) -> None:
        self.codes = codes
        self.requests: list[node_pb2.OperatorRequest] = []
        self.early_requests = 0
        self.polls = 3
        self.joined = True

    async def Status(self, request: node_pb2.StatusRequest, context: object) -> node_pb2.StatusReply:
        self.polls += 1
        self.joined = self.polls >= 3
        service, leader = (ServiceState.UP, ME) if self.joined else (ServiceState.JOINING, NO_NODE)
        view = View(ME, service, commit=len(self.requests) + 1, quorum=self.joined, leader=leader)
        return node_pb2.StatusReply(format=FORMAT, cluster_id="c", node=ME, view=to_proto(view))

    async def Request(self, request: node_pb2.OperatorRequest, context: object) -> node_pb2.OperatorReply:
        self.requests.append(request)
        self.early_requests += not self.joined
        code = self.codes.pop(0)
        if code in ("restarted", "no-leader", "interrupted"):
            self.polls, self.joined = 0, False
        return node_pb2.OperatorReply(ok=code in ("ok", "started"), code=code, text=code)


class OneNodeDriver(SimpleNamespace):
    """A minimal driver for one node on a given port."""

    port: int

    async def members(self) -> tuple[LabMember, ...]:
        return (LabMember("HyperV-1", ProcessRole.NODE, ProcessState.RUNNING, ME),)

    async def addresses(self) -> Addresses:
        return Addresses({ME: Address("127.0.0.1", self.port)})


async def _request(
    codes: list[str], call: Callable[[OutgoingRequest], Awaitable[str | None]] = OutgoingRequest.result
) -> tuple[Node, str | Failure | None]:
    node = Node(codes)  # type: ignore[abstract]  # the base class handles the other calls

    def register(server: grpc.aio.Server) -> None:
        node_pb2_grpc.add_NodeAdminServicer_to_server(node, server)

    served = await servers.serve(register, [], "127.0.0.1", 0)
    try:
        driver = OneNodeDriver(
            port=served.port,
            known_layout=KnownLayout(),
            link_store=LinkStore(),
            definition=ClusterDefinition("C", "c", (NodeDefinition(ME, "HyperV-1"),)),
        )
        async with Observer(cast("Driver", driver)) as observer:
            try:
                return node, await call(OutgoingRequest(observer, PAUSE))
            except Failure as failure:
                return node, failure
    finally:
        await served.stop(0)


@pytest.mark.parametrize("code", ["restarted", "no-leader", "interrupted", "timeout"])
async def test_request_is_repeated_with_the_same_id_once_there_is_a_leader(code: str) -> None:
    node, result = await _request([code, code, "ok"])
    assert (result, len(node.requests), node.early_requests) == ("ok", 3, 0)
    assert len({request.id for request in node.requests}) == 1


async def test_commit_index_stays_once_an_attempt_may_have_taken_effect() -> None:
    node, _ = await _request(["no-leader", "interrupted", "no-leader", "ok"])
    assert [request.since for request in node.requests] == [1, 2, 2, 2]


async def test_refused_request_is_not_repeated() -> None:
    node, failure = await _request(["locked", "ok"])
    assert isinstance(failure, Failure)
    assert (len(node.requests), failure.status, failure.code) == (1, Exit.REFUSED, "locked")


async def test_unknown_outcome_is_never_reported_as_a_refusal() -> None:
    _, failure = await _request(["interrupted", "expired"])
    assert isinstance(failure, Failure)
    assert failure.status is Exit.TIMEOUT
    assert "may have taken effect" in failure.text


async def test_zero_wait_returns_once_the_operation_has_started_but_reports_a_refusal() -> None:
    node, result = await _request(["started"], lambda request: request.within(0))
    assert (result, node.requests[0].early) == (None, True)
    assert (await _request(["ok"], lambda request: request.within(0)))[1] == "ok"
    assert isinstance((await _request(["no-candidate"], lambda request: request.within(0)))[1], Failure)


async def test_operation_that_outlasts_its_attempts_is_followed_to_the_end() -> None:
    _, failure = await _request(["timeout", "timeout", "drain-failed"], lambda request: request.within(None, math.inf))
    assert isinstance(failure, Failure)
    assert failure.code == "drain-failed"
