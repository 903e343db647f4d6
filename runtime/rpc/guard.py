"""Enforces the access table on a gRPC server. A refused call is logged and never reaches its servicer."""

import asyncio
import contextlib
import functools
import inspect
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from typing import Any, NoReturn, TypeAlias

import grpc
import grpc.aio

from runtime.process import logs
from runtime.security import access
from runtime.security.access import AccessRole, Principal
from runtime.security.credentials import Credentials, matches

from .channels import METHOD_KINDS

Context: TypeAlias = "grpc.aio.ServicerContext[Any, Any]"
Handler: TypeAlias = "grpc.RpcMethodHandler[Any, Any]"

_caller: ContextVar[Principal | None] = ContextVar("caller", default=None)
_method: ContextVar[str] = ContextVar("method", default="")


def caller() -> Principal | None:
    """Return the principal that made the current call. It is None unless the lab is secure."""
    return _caller.get()


def calling_node(cluster: str) -> int | None:
    """Return the caller's node id in a cluster, or 0 if it has none. Return None unless the lab is secure."""
    principal = caller()
    if principal is None:
        return None
    return principal.node if principal.cluster == cluster else 0


async def refuse(context: Context, reason: str, code: grpc.StatusCode = grpc.StatusCode.PERMISSION_DENIED) -> NoReturn:
    """Log and abort the current call. A servicer uses this if the caller may not pass these arguments."""
    _log().report("access-denied", f"{origin(context)}: {_method.get()}", reason)
    await context.abort(code, f"access denied: {reason}")


@functools.cache
def _log() -> logs.OncePerSender:
    return logs.OncePerSender(logs.get())


def origin(context: Context) -> str:
    """Describe the caller for the log: its name if known, and its address without the port."""
    principal, address = caller(), context.peer().rpartition(":")[0] or context.peer()
    return address if principal is None else f"{principal.name} at {address}"


class Guard(grpc.aio.ServerInterceptor):
    """Authenticates and authorizes every call of one server."""

    def __init__(self, credentials: Credentials) -> None:
        self._credentials = credentials
        self._handlers: dict[str, Handler] = {}
        self._streams: dict[asyncio.Timeout, Principal] = {}

    def server_credentials(self) -> grpc.ServerCredentials | None:
        """Return mutual TLS settings that use the current certificate for each new connection, or None without TLS."""
        if self._credentials.tls is None:
            return None

        def current() -> grpc.ServerCertificateConfiguration:
            tls = self._credentials.tls
            assert tls is not None, "a running lab stays secure"
            return grpc.ssl_server_certificate_configuration([(tls.bundle, tls.bundle)], tls.ca)

        loaded = self._credentials.tls

        def renewed() -> Any:
            nonlocal loaded
            previous, loaded = loaded, self._credentials.tls or loaded
            return None if loaded is previous else current()

        return grpc.dynamic_ssl_server_credentials(current(), renewed, require_client_authentication=True)

    def end_revoked_streams(self) -> None:
        """End the open streams of principals that have lost access. TLS checks a certificate only on connecting."""
        for stream, principal in self._streams.items():
            if self._credentials.member(principal.name) != principal and not stream.expired():
                stream.reschedule(0)

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[Any]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> Any:
        """Return the method's handler wrapped in the access check, or None if the server has no such method."""
        method = handler_call_details.method
        if method not in self._handlers:
            handler = await continuation(handler_call_details)
            if handler is None:
                return None
            self._handlers[method] = self._guarded(method, handler)
        return self._handlers[method]

    def _guarded(self, method: str, handler: Handler) -> Handler:
        kind = METHOD_KINDS[handler.request_streaming, handler.response_streaming]
        behavior = getattr(handler, kind)

        async def run(request: Any, context: Context) -> Any:
            result = behavior(request, context)
            if not inspect.isasyncgen(result):
                return await result
            async with contextlib.aclosing(result):
                async for response in result:
                    await context.write(response)
            return None

        async def guarded(request: Any, context: Context) -> Any:
            principal = await self._admit(method, context)
            if principal is None or kind == "unary_unary":
                return await run(request, context)
            stream = asyncio.timeout(None)
            try:
                async with stream:
                    self._streams[stream] = principal
                    try:
                        return await run(request, context)
                    finally:
                        del self._streams[stream]
            except TimeoutError:
                if not stream.expired():
                    raise
            return await refuse(context, "the caller has lost access", grpc.StatusCode.UNAUTHENTICATED)

        wrapped: Handler = getattr(grpc, f"{kind}_rpc_method_handler")(
            guarded, handler.request_deserializer, handler.response_serializer
        )
        return wrapped

    async def _admit(self, method: str, context: Context) -> Principal | None:
        """Return the caller's principal (None without TLS), or abort the call."""
        _method.set(method)
        allowed = access.GRPC_METHODS.get(method)
        if allowed is None:
            text = "the method is not in the access table (runtime/security/access.py)"
            await refuse(context, text)
        if AccessRole.ANYONE in allowed:
            return None
        if self._credentials.tls is None:
            given = next((value for key, value in context.invocation_metadata() or () if key == "authorization"), "")
            token = self._credentials.token
            if not token or not matches(given, f"Bearer {token}"):
                await refuse(context, "the lab's token is required", grpc.StatusCode.UNAUTHENTICATED)
            return None
        # `peer_identities` would return the subject alternative names, which include the role.
        name = b",".join(context.auth_context().get("x509_common_name", ())).decode(errors="replace")
        principal = self._credentials.member(name)
        if principal is None:
            text = f"{name!r} is evicted or does not belong to this lab"
            await refuse(context, text, grpc.StatusCode.UNAUTHENTICATED)
        _caller.set(principal)
        if principal.role not in allowed:
            await refuse(context, f"{name} may not call this method")
        return principal
