"""The client for a file share or cloud witness. Each request gets one reply within a deadline.

The outcome is UNKNOWN whenever the request may have been executed, including when only the reply was lost.
"""

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, Protocol, TypeAlias

from aiohttp import ClientError, ClientResponse, ClientSession, ClientTimeout

from hvcluster.v1 import share_pb2, share_pb2_grpc
from model.cluster.definition import FileWitnessKind, WitnessResource
from model.lab.blob_account import BlobAccount
from model.links.impairment import SMALL_REQUEST_BYTES
from model.links.table import WITNESS_END, Hop, LinkKind
from model.storage.witness_file import (
    ACCESS_DENIED,
    MAX_FILE_BYTES,
    NO_FILE,
    NO_REPLY,
    ReadFile,
    ShareOutcome,
    ShareReply,
    ShareRequest,
    WriteFile,
)
from runtime.rpc import channels
from runtime.rpc.channels import CallOutcome
from runtime.security import credentials
from runtime.security.access import AccessRole
from runtime.witness import shared_key, witness_file
from runtime.witness.witness_file import shared_name

from .link_faults import Direction, LinkFaults, cross

CONTAINER: Final = "msft-cloud-witness"
_CHANGED: Final = (404, 409, 412)
"""HTTP statuses with which blob services report a failed precondition."""
_DENIED: Final = (401, 403)


WitnessAddress: TypeAlias = BlobAccount | Path | tuple[str, int]
"""A blob service account, a directory on a share, or the host and port of the lab's witness server."""


class WitnessBackend(Protocol):
    """Storage for the witness file."""

    async def call(self, request: ShareRequest, deadline_s: float) -> ShareReply:
        """Execute a request. Raises only CancelledError."""
        ...

    async def close(self) -> None:
        """Close any connections."""
        ...


class WitnessClient:
    """A node's witness client. Without an address, every request returns UNKNOWN."""

    def __init__(
        self,
        kind: FileWitnessKind | None,
        location: WitnessAddress | None,
        cluster_id: str,
        cuts: LinkFaults,
        call_s: float,
    ) -> None:
        self._cuts = cuts
        self.call_s = call_s
        self._tasks: set[asyncio.Task[None]] = set()
        self._backend: WitnessBackend | None = None
        self._make = _backend_factory(kind, location, cluster_id)

    def call(self, request: ShareRequest, callback: Callable[[ShareReply], None]) -> None:
        """Send a request. `callback` is called exactly once, within the call timeout."""
        task = asyncio.create_task(self._call(request, callback), name=f"witness {type(request).__name__}")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def close(self) -> None:
        """Cancel pending requests without calling their callbacks, and disconnect."""
        for task in tuple(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        if self._backend is not None:
            await self._backend.close()

    async def _call(self, request: ShareRequest, callback: Callable[[ShareReply], None]) -> None:
        try:
            async with asyncio.timeout(self.call_s):
                result = await self._execute(request)
        except TimeoutError:
            result = NO_REPLY
        callback(result)

    async def _execute(self, request: ShareRequest) -> ShareReply:
        if self._make is None:
            return NO_REPLY
        if self._backend is None:
            self._backend = self._make()
        await self._cross(Direction.OUT)
        result = await self._backend.call(request, self.call_s)
        await self._cross(Direction.IN)
        return result

    async def _cross(self, direction: Direction) -> None:
        """Wait while a message is on the link. If it is lost, wait until the call times out."""
        hop = Hop(LinkKind.WITNESS, self._cuts.node, WITNESS_END, outward=direction is Direction.OUT)
        arrives = await cross(self._cuts.shaper, (hop,), SMALL_REQUEST_BYTES)
        if not arrives or self._cuts.loses(LinkKind.WITNESS, WITNESS_END, direction):
            await asyncio.sleep(self.call_s)


class WitnessClients:
    """A node's clients, one for each file share or cloud witness that the node has used.

    `first` is the address of the witness that the cluster was created with. The address of any other witness is in a
    file in `servers`, named after its server. If `servers` is an address instead, one process hosts them all: file
    shares on that port, and cloud witnesses on the next. Requests to a witness without an address return UNKNOWN.
    """

    def __init__(
        self,
        first: WitnessAddress | None,
        servers: Path | tuple[str, int] | None,
        cluster_id: str,
        cuts: LinkFaults,
        call_s: float,
    ) -> None:
        self._first = first
        self._servers = servers
        self._cuts = cuts
        self.call_s = call_s
        """The timeout of later calls."""
        self._cluster_id = cluster_id
        self._unknown = WitnessClient(None, None, cluster_id, cuts, call_s)
        self._clients: dict[WitnessResource, WitnessClient] = {}

    def call(self, witness: WitnessResource, request: ShareRequest, callback: Callable[[ShareReply], None]) -> None:
        """Send a request to a witness. `callback` is called exactly once, within the call timeout."""
        if witness not in self._clients and (address := self._resolve(witness)) is not None:
            shared = witness.name and isinstance(self._servers, tuple)
            name = shared_name(self._cluster_id, witness.server) if shared else self._cluster_id
            self._clients[witness] = WitnessClient(witness.kind, address, name, self._cuts, self.call_s)
        client = self._clients.get(witness, self._unknown)
        client.call_s = self.call_s
        client.call(request, callback)

    def _resolve(self, witness: WitnessResource) -> WitnessAddress | None:
        if not witness.name:
            return self._first
        if self._servers is None or not witness.is_valid:
            return None
        if isinstance(self._servers, tuple):
            return self._servers[0], self._servers[1] + (witness.kind is FileWitnessKind.CLOUD)
        try:
            host, _, port = (self._servers / witness.server).read_text(encoding="utf-8").rpartition(":")
            return host, int(port)
        except OSError, ValueError:
            return None

    async def close(self) -> None:
        """Close every client."""
        for client in (self._unknown, *self._clients.values()):
            await client.close()


def _backend_factory(
    kind: FileWitnessKind | None, location: WitnessAddress | None, cluster_id: str
) -> Callable[[], WitnessBackend] | None:
    if kind is None or location is None:
        return None
    if isinstance(location, Path):
        return lambda: DirectoryBackend(location, cluster_id)
    if kind is FileWitnessKind.CLOUD or isinstance(location, BlobAccount):
        return lambda: BlobBackend(location, cluster_id)
    return lambda: FileShareBackend(location, cluster_id)


class FileShareBackend:
    """A witness file on the lab's file share, accessed over gRPC."""

    def __init__(self, address: tuple[str, int], cluster_id: str) -> None:
        self._cluster_id = cluster_id
        self._caller: channels.PeerClient[share_pb2_grpc.FileShareAsyncStub]
        self._caller = channels.PeerClient(*address, share_pb2_grpc.FileShareStub, AccessRole.WITNESS.value)

    async def call(self, request: ShareRequest, deadline_s: float) -> ShareReply:
        result: channels.CallResult[share_pb2.FileReply]
        match request:
            case ReadFile():
                read = share_pb2.ReadFileRequest(cluster_id=self._cluster_id)
                result = await self._caller.unary(lambda share: share.Read, read, deadline_s)
            case WriteFile(data, expected):
                write = share_pb2.ReplaceFileRequest(cluster_id=self._cluster_id, data=data, expected=expected)
                result = await self._caller.unary(lambda share: share.Replace, write, deadline_s)
        reply = result.reply
        if result.outcome is not CallOutcome.OK or reply is None or len(reply.data) > MAX_FILE_BYTES:
            return NO_REPLY
        return ShareReply(ShareOutcome.DONE if reply.done else ShareOutcome.CHANGED, reply.data, reply.version)

    async def close(self) -> None:
        await self._caller.close()


class DirectoryBackend:
    """A witness file in a directory that every node has mounted, updated under a file lock.

    Requests run one at a time, so a hung share blocks only one thread. Requests made meanwhile time out.
    """

    def __init__(self, directory: Path, cluster_id: str) -> None:
        self._directory = directory
        self._cluster_id = cluster_id
        self._pending: asyncio.Future[ShareReply] | None = None

    async def call(self, request: ShareRequest, deadline_s: float) -> ShareReply:
        """Execute a request. Return UNKNOWN if the share is missing or hung. A foreign file yields unreadable data."""
        loop = asyncio.get_running_loop()
        end = loop.time() + deadline_s
        while self._pending is not None and not self._pending.done():
            if not (await asyncio.wait((self._pending,), timeout=end - loop.time()))[0]:
                return NO_REPLY
        # The next request can replace `_pending` before this one wakes up.
        reply = loop.run_in_executor(None, self._blocking, request, end - loop.time())
        self._pending = reply
        done, _ = await asyncio.wait((reply,), timeout=end - loop.time())
        return reply.result() if done else NO_REPLY

    def _blocking(self, request: ShareRequest, deadline_s: float) -> ShareReply:
        try:
            return witness_file.execute(self._directory, self._cluster_id, request, deadline_s)
        except witness_file.NotAWitness:
            return ShareReply(ShareOutcome.CHANGED, b"?", "?")
        except OSError, witness_file.Busy:
            return NO_REPLY

    async def close(self) -> None:
        """Do nothing; a running request finishes by itself."""


class BlobBackend:
    """A witness blob named after the cluster id, written with If-Match over HTTP or HTTPS."""

    def __init__(self, location: BlobAccount | tuple[str, int], cluster_id: str) -> None:
        self._account = location if isinstance(location, BlobAccount) else None
        if self._account is None and (own := credentials.own()) is not None:
            self._account = shared_key.of_node(own, own.identity.holder.name)
        self._container = (
            f"{location.endpoint if isinstance(location, BlobAccount) else _http_url(location)}/{CONTAINER}"
        )
        self._blob = f"{self._container}/{cluster_id}"
        self._session = ClientSession(timeout=ClientTimeout(total=None), trust_env=False)

    async def call(self, request: ShareRequest, deadline_s: float) -> ShareReply:
        """Execute a request. If a write's precondition fails, read and return the current content."""
        try:
            async with asyncio.timeout(deadline_s):
                match request:
                    case ReadFile():
                        return await self._get()
                    case WriteFile(data, expected):
                        return await self._put(data, expected)
        except TimeoutError, ClientError, OSError, ValueError:
            return NO_REPLY

    def _send(
        self, method: str, url: str, headers: dict[str, str], data: bytes = b""
    ) -> AbstractAsyncContextManager[ClientResponse]:
        sent = dict(headers)
        if method == "PUT":  # both headers are always sent, so they must be signed
            sent |= {"Content-Length": str(len(data)), "Content-Type": "application/octet-stream"}
        if self._account is not None:
            sent = shared_key.signed(self._account, method, url, sent, datetime.now(UTC))
        return self._session.request(method, url, data=data or None, headers=sent)

    async def _get(self) -> ShareReply:
        async with self._send("GET", self._blob, {}) as response:
            if response.status == 404:
                return ShareReply(ShareOutcome.DONE)
            if response.status in _DENIED:
                return ACCESS_DENIED
            tag = response.headers.get("ETag", "")
            if response.status != 200 or not tag:
                return NO_REPLY
            data = await response.content.read(MAX_FILE_BYTES + 1)
            while len(data) <= MAX_FILE_BYTES and (more := await response.content.read(MAX_FILE_BYTES)):
                data += more
        return ShareReply(ShareOutcome.DONE, data, tag) if len(data) <= MAX_FILE_BYTES else NO_REPLY

    async def _put(self, data: bytes, expected: str) -> ShareReply:
        condition = {"If-None-Match": "*"} if expected == NO_FILE else {"If-Match": expected}
        status, tag = await self._write(data, condition)
        if status == 404 and expected == NO_FILE and await self._create_container():
            status, tag = await self._write(data, condition)
        if status in (200, 201, 204) and tag:
            return ShareReply(ShareOutcome.DONE, b"", tag)
        if status in _DENIED:
            return ACCESS_DENIED
        if status not in _CHANGED:
            return NO_REPLY
        found = await self._get()
        failed = found.outcome is not ShareOutcome.DONE
        return found if failed else ShareReply(ShareOutcome.CHANGED, found.data, found.version)

    async def _write(self, data: bytes, condition: dict[str, str]) -> tuple[int, str]:
        headers = condition | {"x-ms-blob-type": "BlockBlob"}
        async with self._send("PUT", self._blob, headers, data) as response:
            return response.status, response.headers.get("ETag", "")

    async def _create_container(self) -> bool:
        """Create the container in a new account, as Set-ClusterQuorum does. Succeed if it already exists."""
        async with self._send("PUT", f"{self._container}?restype=container", {}) as response:
            return response.status in (201, 409)

    async def close(self) -> None:
        await self._session.close()


def _http_url(address: tuple[str, int]) -> str:
    host, port = address
    return f"http://{f'[{host}]' if ':' in host else host}:{port}"
