"""The client side of gRPC between lab processes: channels, and calls with deadlines.

The limits that clients and servers share are defined here. A unary call always has a deadline and ends in a
`CallOutcome`, never in an `AioRpcError`. The caller decides what an outcome means for the cluster.
"""

import asyncio
import enum
import functools
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Self, cast

import grpc
import grpc.aio

from runtime.security.access import AccessRole
from runtime.security.credentials import Credentials, own

MAX_MESSAGE_BYTES = 4 * 1024 * 1024
"""The message size limit in both directions. It equals gRPC's default limit for received messages.

SCSI transfers and snapshot chunks are at most 1 MiB, so this leaves room for envelopes.
"""
BACKOFF_INITIAL_MS = 50
BACKOFF_MAX_MS = 500
"""The maximum reconnect backoff, so that a restarted peer is found quickly. gRPC's default grows to two minutes."""
CONNECT_MS = 1_000
"""The connection timeout. It is generous because both sides may wait for the CPU on a busy machine.

gRPC calls this the minimum reconnect backoff, but it is not a delay: a refused connection is retried after the backoff
above.
"""
RENEW_AFTER_S = 2.0
"""If a peer has not replied for this long, the next call uses a new channel.

The old channel may be stuck re-resolving a name that did not exist while the peer was down (gRPC backs off for up to
two minutes, regardless of options), or waiting on an address that the peer no longer has.
"""
KEEPALIVE_MS = 10_000
KEEPALIVE_TIMEOUT_MS = 5_000
"""The keepalive timeout. gRPC waits a minute for a ping's reply regardless, so heartbeats must detect dead nodes."""

LIMITS: list[tuple[str, int]] = [
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
    ("grpc.max_send_message_length", MAX_MESSAGE_BYTES),
    ("grpc.keepalive_time_ms", KEEPALIVE_MS),
    ("grpc.keepalive_timeout_ms", KEEPALIVE_TIMEOUT_MS),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
]
_CHANNEL_OPTIONS: list[tuple[str, int]] = [
    *LIMITS,
    ("grpc.initial_reconnect_backoff_ms", BACKOFF_INITIAL_MS),
    ("grpc.max_reconnect_backoff_ms", BACKOFF_MAX_MS),
    ("grpc.dns_min_time_between_resolutions_ms", BACKOFF_MAX_MS),  # a restarted peer may have a new address
    ("grpc.enable_retries", 0),  # a hidden retry could execute a command twice
    ("grpc.use_local_subchannel_pool", 1),  # a second channel must not inherit the backoff of the first
    ("grpc.enable_http_proxy", 0),  # cluster traffic must not use a proxy from the environment
]

METHOD_KINDS: dict[tuple[bool, bool], str] = {
    (False, False): "unary_unary",
    (False, True): "unary_stream",
    (True, False): "stream_unary",
    (True, True): "stream_stream",
}
"""The kinds of method, by whether the request and the response are streams."""


class CallOutcome(enum.Enum):
    """The result of a call, classified by what the caller can conclude from it."""

    OK = "ok"
    """The peer replied."""
    REFUSED = "refused"
    """The peer received the request and declined it (state, permissions or load). It was not applied."""
    INVALID = "invalid"
    """The peer did not understand the request, or one side had an internal error. Retrying will not help."""
    UNAVAILABLE = "unavailable"
    """The connection could not be made or was lost. If the request was sent, it may have been applied."""
    DEADLINE = "deadline"
    """The deadline passed. The request may have been applied."""


_OUTCOMES: dict[grpc.StatusCode, CallOutcome] = {
    grpc.StatusCode.OK: CallOutcome.OK,
    grpc.StatusCode.DEADLINE_EXCEEDED: CallOutcome.DEADLINE,
    grpc.StatusCode.CANCELLED: CallOutcome.UNAVAILABLE,
    grpc.StatusCode.UNAVAILABLE: CallOutcome.UNAVAILABLE,
    grpc.StatusCode.UNKNOWN: CallOutcome.INVALID,
    grpc.StatusCode.INTERNAL: CallOutcome.INVALID,
    grpc.StatusCode.DATA_LOSS: CallOutcome.INVALID,
    grpc.StatusCode.INVALID_ARGUMENT: CallOutcome.INVALID,
    grpc.StatusCode.OUT_OF_RANGE: CallOutcome.INVALID,
    grpc.StatusCode.UNIMPLEMENTED: CallOutcome.INVALID,
    grpc.StatusCode.NOT_FOUND: CallOutcome.REFUSED,
    grpc.StatusCode.ALREADY_EXISTS: CallOutcome.REFUSED,
    grpc.StatusCode.PERMISSION_DENIED: CallOutcome.REFUSED,
    grpc.StatusCode.UNAUTHENTICATED: CallOutcome.REFUSED,
    grpc.StatusCode.RESOURCE_EXHAUSTED: CallOutcome.REFUSED,
    grpc.StatusCode.FAILED_PRECONDITION: CallOutcome.REFUSED,
    grpc.StatusCode.ABORTED: CallOutcome.REFUSED,
}


@dataclass(frozen=True, slots=True)
class CallResult[ReplyT]:
    """The result of one call. `reply` is set only if `outcome` is OK; `detail` is the error text from the peer or
    gRPC.
    """

    outcome: CallOutcome
    reply: ReplyT | None
    detail: str = ""

    @property
    def may_have_been_applied(self) -> bool:
        """True if it is unknown whether the peer applied the request."""
        return self.outcome in (CallOutcome.DEADLINE, CallOutcome.UNAVAILABLE)


def channel(
    address: str,
    port: int,
    server: str = AccessRole.NODE.value,
    credentials: Credentials | None = None,
    *,
    connect_ms: int = CONNECT_MS,
) -> grpc.aio.Channel:
    """Create a channel. It connects on the first call; close it with `await channel.close()`.

    The channel presents `credentials`, by default those of this process. In a secure lab, the server's certificate
    must have the DNS name `server`: a role, or `access.node_server_name`. Addresses are not verified, as they change.
    """
    credentials = credentials or own()
    options: list[tuple[str, int | str]] = [*_CHANNEL_OPTIONS, ("grpc.min_reconnect_backoff_ms", connect_ms)]
    if credentials is not None and (tls := credentials.tls) is not None:
        options.append(("grpc.ssl_target_name_override", server))
        mutual = grpc.ssl_channel_credentials(tls.ca, tls.bundle, tls.bundle)
        return grpc.aio.secure_channel(target(address, port), mutual, options=options)
    plain = grpc.aio.insecure_channel(target(address, port), options=options)
    return plain if credentials is None else cast(grpc.aio.Channel, _TokenChannel(plain, credentials.token))


class _TokenChannel:
    """Adds a bearer token to every call. Call credentials require TLS, and an interceptor costs a task per call."""

    def __init__(self, plain: grpc.aio.Channel, token: str) -> None:
        self._plain = plain
        self._metadata = (("authorization", f"Bearer {token}"),)

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._plain, name)
        if name not in METHOD_KINDS.values():
            return found
        return lambda *arguments, **options: functools.partial(found(*arguments, **options), metadata=self._metadata)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._plain.close()


async def unary[RequestT, ReplyT](
    method: grpc.aio.UnaryUnaryMultiCallable[RequestT, ReplyT], request: RequestT, deadline_s: float
) -> CallResult[ReplyT]:
    """Call a unary method of a generated stub. Raises only if the calling task is cancelled."""
    try:
        return CallResult(CallOutcome.OK, await method(request, timeout=deadline_s))
    except grpc.aio.AioRpcError as error:
        return CallResult(outcome_of(error), None, error.details() or error.code().name)
    except asyncio.CancelledError:
        task = asyncio.current_task()
        if task is None or task.cancelling():
            raise
        return CallResult(CallOutcome.UNAVAILABLE, None, "the channel was closed")


class PeerClient[StubT]:
    """A long-lived client for one peer. It replaces its channel whenever RENEW_AFTER_S passes without a reply.

    `stub` builds a stub from a channel, and `server` is as for `channel`. Close the client with `await caller.close()`.
    """

    def __init__(
        self, address: str, port: int, stub: Callable[[grpc.aio.Channel], StubT], server: str = AccessRole.NODE.value
    ) -> None:
        self._server = server
        self._address = address
        self._port = port
        self._make = stub
        self._silent_since: float | None = None
        self._channel = channel(address, port, server)
        self._stub = stub(self._channel)

    async def unary[RequestT, ReplyT](
        self,
        method: Callable[[StubT], grpc.aio.UnaryUnaryMultiCallable[RequestT, ReplyT]],
        request: RequestT,
        deadline_s: float,
    ) -> CallResult[ReplyT]:
        """Make a call as the module-level `unary` does. `method` selects the method from the current stub."""
        now = time.monotonic()
        if self._silent_since is None:
            self._silent_since = now
        elif now - self._silent_since >= RENEW_AFTER_S:
            self._silent_since, old = now, self._channel
            self._channel = channel(self._address, self._port, self._server)
            self._stub = self._make(self._channel)
            await old.close()
        result = await unary(method(self._stub), request, deadline_s)
        if not result.may_have_been_applied:
            self._silent_since = None
        return result

    async def close(self) -> None:
        await self._channel.close()


def outcome_of(error: grpc.aio.AioRpcError) -> CallOutcome:
    """Classify a failed call by its status code."""
    return _OUTCOMES[error.code()]


def target(address: str, port: int) -> str:
    """Format an address and port as a gRPC target."""
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"
