"""The NodeAdmin gRPC service, used by operators, the virtual switch and observers.

Translates between protobuf and the driver. An invalid request is refused with a reason. For a valid one, the service
waits for the reply until the caller's deadline, or for `DEFAULT_DEADLINE_S` if the call has none.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import asdict
from typing import Final, Protocol, TypeVar

import grpc
import grpc.aio

from hvcluster.v1 import node_pb2, node_pb2_grpc
from model.cluster.definition import ClusterDefinition, FileWitnessKind
from model.cluster.policy import AffinityRule
from model.cluster.vocabulary import (
    US_PER_MS,
    FencingToken,
    NodeId,
    PathName,
)
from model.errors import Failure
from model.formats import canonical_json, packed_layout
from model.formats.toml_groups import MOVE_KINDS
from model.formats.version import FORMAT
from model.storage.scsi import Transport
from runtime.rpc import operation_codec

from .core.interface.effects import Reply
from .core.interface.requests import MAX_REQUEST_ID, Request
from .core.interface.view import GroupView, ProblemView, StorageMoveView, View
from .driver import monotonic_us
from .state.fact_log import FactLog, NumberedFact

SERVICE: Final = node_pb2.DESCRIPTOR.services_by_name["NodeAdmin"].full_name
DEFAULT_DEADLINE_S: Final = 30.0
"""The timeout for calls that have no deadline. A planned move takes only seconds."""
MAX_DEADLINE_S: Final = 600.0
DISK_MODE: Final = "NodeAndDiskMajority"
DISK_ONLY_MODE: Final = "DiskOnly"
NODE_MODE: Final = "NodeMajority"
TAG_MODES: Final = {
    FileWitnessKind.FILE_SHARE: "NodeAndFileShareMajority",
    FileWitnessKind.CLOUD: "NodeAndCloudMajority",
}

RequestT = TypeVar("RequestT")
ReplyT = TypeVar("ReplyT")


class Driver(Protocol):
    """The part of `driver.ClusterService` that handles requests."""

    def view(self, *, brief: bool = False) -> View: ...

    async def request(self, request: Request, deadline_s: float) -> Reply: ...


class Vms(Protocol):
    """The part of `guest.host.VmHost` that knows the VMs' addresses."""

    def running(self) -> tuple[tuple[str, FencingToken], ...]: ...

    def address(self, group: str, fencing_token: FencingToken) -> str | None: ...

    def resumed(self, group: str, fencing_token: FencingToken) -> bool: ...


class Admin(node_pb2_grpc.NodeAdminServicer):
    """The NodeAdmin service of one node."""

    def __init__(
        self,
        definition: ClusterDefinition,
        node: NodeId,
        driver: Driver,
        vms: Vms,
        facts: FactLog,
        ignored: Callable[[], Mapping[tuple[str, str], int]],
        transports: Mapping[PathName, Transport],
        services: Mapping[str, tuple[FencingToken, str]],
    ) -> None:
        """Create the service.

        `ignored` returns the number of ignored messages by (reason, sender). `services` maps each role to its fencing
        token and address (`rhs.roles.Roles.serving`).
        """
        self._definition = definition
        self._node = node
        self._driver = driver
        self._vms = vms
        self._facts = facts
        self._ignored = ignored
        self._transports = transports
        self._services = services

    async def Status(
        self,
        request: node_pb2.StatusRequest,
        context: grpc.aio.ServicerContext[node_pb2.StatusRequest, node_pb2.StatusReply],
    ) -> node_pb2.StatusReply:
        """Return this node's view of the cluster."""
        view = self._driver.view(brief=request.brief)
        reply = self.status_reply(view)
        reply.last_fact = self._facts.last
        if request.layout:
            reply.layout = packed_layout.pack(view.layout)
        return reply

    def status_reply(self, view: View) -> node_pb2.StatusReply:
        """Convert a view to protobuf."""
        rejected: Counter[str] = Counter()
        for (reason, _), count in self._ignored().items():
            rejected[reason] += count
        return node_pb2.StatusReply(
            format=FORMAT,
            cluster=self._definition.name,
            cluster_id=self._definition.id,
            node=self._node,
            name=self._definition.node_name(self._node),
            incarnation=view.incarnation,
            service=view.service.name,
            term=view.term,
            leader=view.leader,
            quorum=view.quorum,
            commit=view.commit,
            last_index=view.last_index,
            nodes=_nodes(view),
            groups=[_group(group) for group in view.groups],
            quorum_row=_quorum(view),
            routes=[node_pb2.RouteRow(bus=row.bus, peer=row.peer, up=row.up) for row in view.routes],
            paths=[self._path(name, up) for name, up in view.paths],
            vms=self._vm_rows(view),
            rejected_messages=rejected,
            monotonic_us=monotonic_us(),
            rules=[_rule_row(rule) for rule in view.rules],
            changes=dict(view.changes),
            layout_version=view.layout.version,
            volumes=[
                node_pb2.VolumeRow(
                    name=row.name,
                    lun=row.lun,
                    state=row.state.name,
                    number=row.number,
                    coordinator=row.coordinator,
                    space=node_pb2.VolumeSpace(**asdict(row.space)),
                )
                for row in view.volumes
            ],
        )

    def _path(self, name: PathName, up: bool) -> node_pb2.PathRow:
        transport = self._transports.get(name)  # None for a redirected path
        return node_pb2.PathRow(name=name, up=up, transport="" if transport is None else transport.value)

    async def Request(
        self,
        request: node_pb2.OperatorRequest,
        context: grpc.aio.ServicerContext[node_pb2.OperatorRequest, node_pb2.OperatorReply],
    ) -> node_pb2.OperatorReply:
        """Pass the request to the core and wait for the reply until the caller's deadline."""
        try:
            operation = operation_codec.from_proto(request.operation)
        except Failure as error:
            return node_pb2.OperatorReply(ok=False, code="invalid", text=str(error))
        if len(request.id) > MAX_REQUEST_ID or request.since >> 63:
            return node_pb2.OperatorReply(ok=False, code="invalid", text="the request's id or commit index is too long")
        event = Request(operation, request.id, request.since, request.early, int(time.time()))
        try:
            reply = await self._driver.request(event, _deadline_s(context))
        except TimeoutError:
            text = "the request timed out; it may still take effect"
            return node_pb2.OperatorReply(ok=False, code="timeout", text=text)
        return node_pb2.OperatorReply(ok=reply.ok, code=reply.code, text=reply.text)

    async def Facts(
        self,
        request: node_pb2.FactsRequest,
        context: grpc.aio.ServicerContext[node_pb2.FactsRequest, node_pb2.FactLine],
    ) -> AsyncIterator[node_pb2.FactLine]:
        """Stream facts, starting at a sequence number. If `follow` is set, continue until the caller disconnects."""
        if request.follow:
            async for item in self._facts.follow(request.from_sequence):
                yield _fact(item)
        else:
            for item in self._facts.since(request.from_sequence):
                yield _fact(item)

    async def Serving(
        self,
        request: node_pb2.ServingRequest,
        context: grpc.aio.ServicerContext[node_pb2.ServingRequest, node_pb2.ServingReply],
    ) -> node_pb2.ServingReply:
        """Return the addresses of the VMs and role services running on this node."""
        return node_pb2.ServingReply(
            vms=[
                node_pb2.Serving(
                    vm=vm, fencing_token=fencing_token, address=address, resumed=self._vms.resumed(vm, fencing_token)
                )
                for vm, fencing_token in self._vms.running()
                if (address := self._vms.address(vm, fencing_token)) is not None
            ]
            + [
                node_pb2.Serving(vm=group, fencing_token=fencing_token, address=address)
                for group, (fencing_token, address) in sorted(self._services.items())
            ]
        )

    def _vm_rows(self, view: View) -> list[node_pb2.VmRow]:
        return [
            node_pb2.VmRow(
                group=run.group,
                fencing_token=run.fencing_token,
                phase=run.phase,
                disk_full=run.disk_full,
                out_of_space=run.out_of_space,
                address=self._vms.address(run.group, run.fencing_token) or "",
            )
            for run in view.runs
        ]


def _nodes(view: View) -> list[node_pb2.NodeRow]:
    return [
        node_pb2.NodeRow(
            id=row.id,
            name=row.name,
            state=row.state.name,
            incarnation=row.incarnation,
            weight=row.weight,
            dynamic_weight=row.dynamic_weight,
            drain=row.drain.name,
            drains=row.drains,
            admission=row.admission,
            status=row.status.name,
            needs_prevent_quorum=row.needs_prevent_quorum,
            outside=row.outside,
        )
        for row in view.nodes
    ]


def _group(row: GroupView) -> node_pb2.GroupRow:
    return node_pb2.GroupRow(
        name=row.name,
        state=row.state.name,
        owner=row.owner,
        fencing_token=row.fencing_token,
        lun=row.lun,
        preferred=row.preferred,
        possible=row.possible,
        desired_online=row.desired_online,
        moving_to=row.moving_to,
        reason=row.reason,
        policy=canonical_json.dump(row.policy).decode(),
        migration=row.migration.name,
        move_type=next(name for name, kind in MOVE_KINDS.items() if kind is row.move_kind) if row.moving_to else "",
        queued=row.queued,
        resources=[
            node_pb2.ResourceRow(
                name=r.name, type=r.type, state=r.state.name, depends=r.depends,
                problem=_reason(r.problem), retry_in_ms=_retry_ms(r.problem),
            )
            for r in row.resources
        ],
        unmonitored=row.unmonitored,
        drained_from=row.drained_from,
        created=row.created,
        storage_move=None if row.storage_move is None else _storage_move(row.storage_move),
        disk_blocks=row.disk_blocks,
        checkpoints=[node_pb2.CheckpointRow(**asdict(each)) for each in row.checkpoints],
        problem=_reason(row.problem),
        retry_in_ms=_retry_ms(row.problem),
    )  # fmt: skip


def _storage_move(move: StorageMoveView) -> node_pb2.StorageMoveRow:
    return node_pb2.StorageMoveRow(**asdict(move) | {"state": move.state.value})


def _reason(problem: ProblemView | None) -> str:
    return "" if problem is None else problem.reason


def _retry_ms(problem: ProblemView | None) -> int | None:
    """Return the time until the next retry, rounded up, or 0 if the retry happens as soon as the problem clears."""
    return None if problem is None or problem.retry_us is None else -(-problem.retry_us // US_PER_MS)


def _quorum(view: View) -> node_pb2.QuorumRow:
    kind = view.file_witness
    mode = NODE_MODE if view.witness_lun is None else DISK_MODE
    if view.disk_only:
        mode = DISK_ONLY_MODE
    disk = "" if view.witness_lun is None else "disk"
    return node_pb2.QuorumRow(
        mode=mode if kind is None else TAG_MODES[kind],
        witness=disk if kind is None else kind.value,
        votes=view.votes,
        needed=view.needed,
        witness_lun=-1 if view.witness_lun is None else view.witness_lun,
        witness_dynamic_weight=view.witness_dynamic_weight,
        witness_name=view.witness_name,
        witness_held_here=view.witness_held_here,
        forced=view.forced,
    )


def _fact(item: NumberedFact) -> node_pb2.FactLine:
    fact = item.fact
    return node_pb2.FactLine(
        sequence=item.sequence,
        wall_us=item.wall_us,
        monotonic_us=item.monotonic_us,
        kind=fact.kind.name,
        node=fact.node,
        event_id=fact.kind.event_id,
        reason=fact.reason,
        line=fact.line(),
        about={key: str(value) for key, value in fact.about},
    )


def _rule_row(rule: AffinityRule) -> node_pb2.AffinityRuleRow:
    return node_pb2.AffinityRuleRow(
        name=rule.name, kind=rule.kind.value, groups=rule.groups, soft=rule.soft, level=rule.level.value
    )


def _deadline_s(context: grpc.aio.ServicerContext[RequestT, ReplyT]) -> float:
    left_s = context.time_remaining()
    if left_s is None:
        return DEFAULT_DEADLINE_S
    return min(max(left_s - 0.05, 0.01), MAX_DEADLINE_S)  # reply just before the caller times out
