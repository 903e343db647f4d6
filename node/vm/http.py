"""The HTTP service that a VM offers its clients while it is online.

Translates requests into guest events, and replies and errors into JSON. The guest core decides every outcome.

    GET /                          {vm, node, node_name, fencing_token, sequence, boots, most} once the client check
                                   has passed; errors as for /append, and 503 if the check times out. The disk is full
                                   when `sequence` reaches `most`
    GET /?check=no                 the same from memory, whatever the state of the disk
    POST /append                   {sequence, fencing_token} once stored on the LUN; 400 empty, 413 over 400 bytes,
                                   503 unavailable or outcome unknown, 507 journal or disk full
    GET /records?from=N&limit=M    [{sequence, fencing_token, node, kind, boots, payload, encoding, previous, checksum,
                                   after_restore}], N from 1 (default 1), M up to 128 (default 128); fewer at the end
    GET HEALTH_PATH                {} once the guest has used its disk (`model.status.served`); errors as for /append

A request whose GROUP_KEY_HEADER names another VM gets 421, and has no effect.
A VM with a program also has the routes of `program_disks`.
A real VM uses this service only for health checks. It refuses appends with 501, and describes no journal.

After a live migration, the old host holds incoming requests until it knows the new address (`Forwarder`). It forwards
only requests that it never started, forwards each once, and returns the response unchanged. It then closes the
connection, so that the client reconnects through the VM's own address.
"""

import asyncio
import functools
import json
import logging
import socket
from collections.abc import Awaitable, Callable
from typing import Final, TypeAlias

from aiohttp import web
from aiohttp.http import HttpProcessingError

from model.cluster.resources import GROUP_KEY_HEADER, HEALTH_PATH, MISDIRECTED
from model.links.impairment import SMALL_REQUEST_BYTES
from model.status.served import CHECK_TIMEOUT_S, NO_REPLY
from model.storage.journal import FIRST_SEQUENCE, MAX_PAYLOAD_BYTES, Record, RecordKind
from node.core.vm.fetch import MAX_FETCH
from node.core.vm.interface import Acknowledge, Checked, Fetched, Refuse
from runtime.process import origin
from runtime.process.connections import ConnectionLimit, raise_open_file_limit
from runtime.process.http_server import HttpServer

from .forwarder import Forwarder

MAX_CONNECTIONS: Final = 256
"""The connection limit per VM. Together, a node's VMs may use at most half of its file descriptors."""

BACKLOG: Final = 128  # connections that the kernel queues while the loop is busy with a failover
BODY_TIMEOUT_S: Final = 10.0  # a client that takes longer to send 400 bytes is stuck
GRACE_S: Final = 1.0  # time for a stopped VM to send its last responses

DISKS_PATH: Final = "/disks"

VmReply: TypeAlias = Acknowledge | Checked | Fetched | Refuse

MOVED: Final = Refuse(0, "moved", "the VM has moved")

STATUS_OF_REFUSAL: Final = {
    "size": 400,
    "busy": 503,
    "full": 507,
    "booting": 503,
    "stopping": 503,
    "stopped": 503,
    "application": 500,
    "virus": 200,  # only the content distinguishes this from a good response
    "unknown": 503,
    "disk": 503,
    "damaged": 500,
    "moved": 503,
    "real": 501,
}


class VmService:
    """The HTTP service of one VM. `append(payload)`, `fetch(first, limit)` and `check()` return a future reply."""

    def __init__(
        self,
        describe: Callable[[], dict[str, int | str]],
        append: Callable[[bytes], asyncio.Future[VmReply]],
        fetch: Callable[[int, int], asyncio.Future[VmReply]],
        check: Callable[[], asyncio.Future[VmReply]],
        reachable: Callable[[], bool] = lambda: True,
        cross: Callable[[int, bool], Awaitable[bool]] | None = None,
        disks: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]] | None = None,
        *,
        group_key: str,
    ) -> None:
        """Create the service. While `reachable` returns False, each request's connection is dropped.

        `cross(size, outward)` waits while a message crosses the VM's network, and returns False if it is lost.
        """
        self._group_key = group_key
        self._cross = cross
        self._reachable = reachable
        self._disks = disks
        self._describe = describe
        self._append = append
        self._fetch = fetch
        self._check = check
        self._socket: socket.socket | None = None
        self._listener: asyncio.Server | None = None
        self._server = HttpServer(self._handle, _connection_limit(), lingering_time=0.0, logger=_error_log())
        self._forwarder: Forwarder | None = None

    def bind(self, host: str) -> int:
        """Listen on an ephemeral port of `host` and return the port. Raises OSError."""
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        listening = socket.socket(family, socket.SOCK_STREAM)
        try:
            listening.setblocking(False)
            listening.bind((host, 0))
            listening.listen(BACKLOG)
        except OSError:
            listening.close()
            raise
        self._socket = listening
        port: int = listening.getsockname()[1]
        return port

    async def serve(self) -> None:
        """Start handling requests. Call `bind` first. Does nothing if the service has been closed."""
        if self._socket is None:
            return
        loop = asyncio.get_running_loop()
        listener = await loop.create_server(self._server, sock=self._socket, backlog=BACKLOG)
        if self._socket is None:
            listener.close()
            return
        self._listener = listener

    def close(self) -> None:
        """Stop accepting connections immediately."""
        self._server.closed = True
        if self._listener is not None:
            self._listener.close()
        if self._socket is not None:
            self._socket.close()
        self._listener = self._socket = None

    def moved(self) -> None:
        """Mark the VM as migrated. Requests now wait for `redirect` and are then forwarded."""
        self._forwarder = Forwarder()

    def redirect(self, address: str) -> None:
        """Set the VM's new HOST:PORT."""
        if self._forwarder is not None:
            self._forwarder.redirect(address)

    async def linger(self) -> None:
        """Keep forwarding requests for a while after a migration, then close."""
        assert self._forwarder is not None, "call moved() first"
        await self._forwarder.wait_until_done()
        self.close()
        await self.drain()
        await self._forwarder.close()

    def abort(self) -> None:
        """Drop all connections immediately, as a power failure would."""
        if self._forwarder is not None:
            self.close()
            self._forwarder.end()
        for connection in list(self._server.connections):
            connection.abort()

    async def drain(self) -> None:
        """Finish sending responses, then close all connections."""
        await self._server.shutdown(GRACE_S)

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        if self._reachable() and await self._arrives(request.content_length, outward=False):
            response = await self._route(request)
            if await self._arrives(response.content_length, outward=True):
                return response
        if request.transport is not None:
            request.transport.abort()
        return web.Response(status=503)

    async def _arrives(self, body_bytes: int | None, *, outward: bool) -> bool:
        size = SMALL_REQUEST_BYTES + (body_bytes or 0)
        if not outward:  # a longer body is refused unread, so its claimed size must not fill the link
            size = min(size, SMALL_REQUEST_BYTES + MAX_PAYLOAD_BYTES)
        return self._cross is None or await self._cross(size, outward)

    async def _route(self, request: web.BaseRequest) -> web.StreamResponse:
        if origin.is_foreign(request.headers.get("Origin"), request.headers.get("Host")):
            return _closing(error_response(403, "origin", origin.REFUSAL))
        if request.headers.get(GROUP_KEY_HEADER, self._group_key) != self._group_key:
            return _closing(error_response(421, "misdirected", MISDIRECTED))
        match request.path, request.method:
            case "/", "GET":
                return await self._handle_describe(request)
            case "/append", "POST":
                return await self._handle_append(request)
            case "/records", "GET":
                return await self._handle_records(request)
            case path, "GET" if path == HEALTH_PATH:
                return await self._handle_check()
            case path, _ if self._disks is not None and path.startswith(DISKS_PATH):
                return await self._disks(request)
            case "/" | "/records", _:
                return error_response(405, "method", f"{request.path} requires GET", {"Allow": "GET"})
            case "/append", _:
                return error_response(405, "method", "/append requires POST", {"Allow": "POST"})
            case path, _:
                return error_response(404, "path", f"unknown path {path[:80]}; try /, /append or /records")

    async def _handle_describe(self, request: web.BaseRequest) -> web.StreamResponse:
        reply = None
        if self._forwarder is None and request.query.get("check") != "no":
            try:
                reply = await asyncio.wait_for(self._check(), CHECK_TIMEOUT_S)
            except TimeoutError:
                return error_response(503, "timeout", f"{self._describe()['vm']} gave {NO_REPLY}")
        if self._forwarder is not None:  # the VM may have moved during the check
            return await self._forwarder.forward("GET", request.path_qs, b"")
        return self._respond(reply) if isinstance(reply, Refuse) else _json_response(self._describe())

    async def _handle_append(self, request: web.BaseRequest) -> web.StreamResponse:
        too_large = f"a record must not exceed {MAX_PAYLOAD_BYTES} bytes"
        if (request.content_length or 0) > MAX_PAYLOAD_BYTES:
            return _closing(error_response(413, "size", too_large))
        try:
            async with asyncio.timeout(BODY_TIMEOUT_S):
                payload = await _body(request)
        except TimeoutError:
            return _closing(error_response(408, "timeout", f"the body did not arrive within {BODY_TIMEOUT_S:g} s"))
        if len(payload) > MAX_PAYLOAD_BYTES:
            return _closing(error_response(413, "size", too_large))
        if not payload:
            return error_response(400, "size", "the body is empty; a record needs at least one byte")
        reply = await self._append(payload) if self._forwarder is None else MOVED
        if isinstance(reply, Refuse) and reply.code == "moved" and self._forwarder is not None:
            return await self._forwarder.forward("POST", "/append", payload)
        return self._respond(reply)

    async def _handle_records(self, request: web.BaseRequest) -> web.StreamResponse:
        try:
            first = int(request.query.get("from", FIRST_SEQUENCE))
            limit = int(request.query.get("limit", MAX_FETCH))
        except ValueError:
            return error_response(400, "query", "from and limit must be integers")
        reply = await self._fetch(first, limit) if self._forwarder is None else MOVED
        if isinstance(reply, Refuse) and reply.code == "moved" and self._forwarder is not None:
            return await self._forwarder.forward("GET", f"/records?from={first}&limit={limit}", b"")
        return self._respond(reply)

    async def _handle_check(self) -> web.StreamResponse:
        reply = await self._check() if self._forwarder is None else MOVED
        if isinstance(reply, Refuse) and reply.code == "moved" and self._forwarder is not None:
            return await self._forwarder.forward("GET", HEALTH_PATH, b"")
        return self._respond(reply)

    def _respond(self, reply: VmReply) -> web.StreamResponse:
        match reply:
            case Acknowledge(_, sequence):
                fencing_token = self._describe()["fencing_token"]
                return _json_response({"sequence": sequence, "fencing_token": fencing_token})
            case Checked():
                return _json_response({})
            case Fetched(_, records):
                return _json_response([record_json(record) for record in records])
            case Refuse(_, code, reason):
                return error_response(STATUS_OF_REFUSAL[code], code, reason)


def record_json(record: Record) -> dict[str, int | str | bool]:
    """Return a record as JSON data. The payload is text if it is valid UTF-8, otherwise hexadecimal."""
    try:
        payload, encoding = record.payload.decode(), "utf-8"
    except UnicodeDecodeError:
        payload, encoding = record.payload.hex(), "hex"
    return {
        "sequence": record.sequence,
        "fencing_token": record.fencing_token,
        "node": record.node,
        "kind": RecordKind(record.kind).name.lower(),
        "boots": record.boots,
        "payload": payload,
        "encoding": encoding,
        "previous": f"{record.previous:016x}",
        "checksum": f"{record.checksum:016x}",
        "after_restore": record.after_restore,
    }


def error_response(status: int, code: str, reason: str, headers: dict[str, str] | None = None) -> web.Response:
    """Return an error as JSON."""
    return _json_response({"error": code, "reason": reason}, status=status, headers=headers)


def _json_response(value: object, *, status: int = 200, headers: dict[str, str] | None = None) -> web.Response:
    """Return a whole line, so that a shell's prompt does not follow the output of curl."""
    return web.json_response(text=json.dumps(value) + "\n", status=status, headers=headers)


def _closing(response: web.Response) -> web.Response:
    response.force_close()
    return response


async def _body(request: web.BaseRequest) -> bytes:
    """Read the body, stopping early once it exceeds the maximum record size."""
    body = bytearray()
    while len(body) <= MAX_PAYLOAD_BYTES:
        part = await request.content.readany()
        if not part:
            break
        body += part
    return bytes(body)


@functools.cache
def _error_log() -> logging.Logger:
    """Return a logger for aiohttp that omits malformed requests, with which any client could fill the node's log."""
    log = logging.getLogger("aiohttp.server.guest")
    log.addFilter(lambda record: not (record.exc_info and isinstance(record.exc_info[1], HttpProcessingError)))
    return log


@functools.cache
def _connection_limit() -> ConnectionLimit:
    """Return the limit that all VMs of this process share, as they share its file descriptors."""
    return ConnectionLimit(raise_open_file_limit() // 2, MAX_CONNECTIONS)
