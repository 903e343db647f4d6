"""Create temporary LUNs for the storage tests, with one session for each node and path.

Each run uses its own initiator names, so it does not affect the cluster's sessions or disks, or another run's. If
a run is interrupted, the next run removes the leftover LUNs.
"""

import contextlib
import secrets
from collections.abc import AsyncIterator, Container, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from hvcluster.v1 import san_pb2
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import KEY_MARK, MAX_LUNS, LunId, NodeId
from model.errors import Exit, Failure
from model.storage.scsi import (
    Command,
    PersistentReserveOut,
    ReserveOut,
    Result,
)
from orchestrator.driver.driver import Address
from orchestrator.driver.initiator import ArraySession
from runtime.rpc import channels

if TYPE_CHECKING:
    import grpc.aio

    from hvcluster.v1 import san_pb2_grpc


PREFIX: Final = "iqn.2026-01.lab.hvcluster:validation-"
"""The initiator name that validation uses for a node is this prefix followed by the run's id and the node's name."""
DISKS: Final = 2
"""The number of scratch disks. Most tests use one; Validate Simultaneous Failover uses two."""
BLOCKS: Final = 2_048
"""The size of a scratch disk. 1 MiB is enough, because the tests write single blocks."""
TIMEOUT_S: Final = 5.0


@dataclass(frozen=True, slots=True)
class NodeInitiator:
    """A stand-in for one node, with a reservation key and a session for each path."""

    name: str
    key: int
    sessions: tuple[ArraySession, ...]

    async def do(self, lun: LunId, command: Command) -> Result:
        """Send a command on the first path."""
        return await self.sessions[0].do(lun, command)

    async def register(self, lun: LunId, key: int | None = None) -> list[Result]:
        """Send REGISTER AND IGNORE EXISTING KEY on every path. `key` defaults to the host's key; 0 unregisters."""
        wanted = self.key if key is None else key
        action = PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=wanted)
        return [await session.do(lun, action) for session in self.sessions]


@dataclass(frozen=True, slots=True)
class Scratch:
    """The scratch LUNs, and the hosts (at least two) that can access them."""

    luns: tuple[LunId, ...]
    hosts: tuple[NodeInitiator, ...]


def key_of(node: NodeId) -> int:
    """Return a random key in the cluster's format: 32 random bits, the node id, and KEY_MARK."""
    return secrets.randbits(32) << 32 | node << 16 | KEY_MARK


@contextlib.asynccontextmanager
async def scratch(
    admin: san_pb2_grpc.SanAdminAsyncStub, address: Address, definition: ClusterDefinition
) -> AsyncIterator[Scratch]:
    """Create scratch disks, and delete them on exit. Raises Failure if a request to the array fails."""
    nodes = [(node.id, node.name) for node in definition.nodes]
    if len(nodes) == 1:
        nodes.append((NodeId(nodes[0][0] + 1), "a-second-host"))
    run = secrets.token_hex(4)
    names = {node: f"{PREFIX}{run}-{name.lower()}" for node, name in nodes}
    created: list[LunId] = []
    async with contextlib.AsyncExitStack() as stack:
        rows = (await _call(admin.ListLuns, san_pb2.LunListRequest())).luns
        sessions = (await _call(admin.ListSessions, san_pb2.SanSessionsRequest())).sessions
        logged_in = {session.nexus.initiator for session in sessions}
        await _remove(admin, [LunId(row.lun) for row in rows if is_left_over(row, logged_in)])
        hosts = []
        for node, name in nodes:
            paths = [
                await stack.enter_async_context(ArraySession(address, names[node], str(path)))
                for path in definition.paths
            ]
            hosts.append(NodeInitiator(name, key_of(node), tuple(paths)))
        stack.push_async_callback(_remove, admin, created)
        for lun in range(MAX_LUNS - 1, -1, -1):  # from the top, so that the cluster's next LUN gets a low number
            request = san_pb2.LunCreateRequest(lun=lun, blocks=BLOCKS, initiators=names.values())
            if (await _call(admin.CreateLun, request)).ok:
                created.append(LunId(lun))
            if len(created) == DISKS:
                break
        else:
            raise Failure(Exit.REFUSED, "the array has no free LUN numbers for scratch disks", "delete a LUN")
        yield Scratch(tuple(created), tuple(hosts))


def is_left_over(row: san_pb2.LunRow, logged_in: Container[str]) -> bool:
    """Return True if a LUN belongs to a validation run that has no session. A run logs in before it creates LUNs."""
    return bool(row.initiators) and all(name.startswith(PREFIX) and name not in logged_in for name in row.initiators)


async def _call[RequestT, ReplyT](
    method: grpc.aio.UnaryUnaryMultiCallable[RequestT, ReplyT], request: RequestT
) -> ReplyT:
    result = await channels.unary(method, request, TIMEOUT_S)
    if result.reply is None:
        raise Failure(Exit.UNREACHABLE, "the array is not responding", "start it with `hvc start san`")
    return result.reply


async def _remove(admin: san_pb2_grpc.SanAdminAsyncStub, luns: Iterable[LunId]) -> None:
    for lun in luns:
        await channels.unary(admin.DeleteLun, san_pb2.LunDeleteRequest(lun=lun, force=True), TIMEOUT_S)
