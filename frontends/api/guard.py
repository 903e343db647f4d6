"""Blocks cross-site requests to the console and the API, and serves only /metrics on the metrics address."""

import re
from collections.abc import Sequence
from typing import Final

from fastapi import FastAPI
from starlette.datastructures import Headers, MutableHeaders
from starlette.requests import Request
from starlette.responses import PlainTextResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send
from starlette.websockets import WebSocketClose

from frontends.api import login, problems
from frontends.api.tokens import ServerAccess
from runtime.process import origin

RESPONSE_HEADERS: Final = {
    "Content-Security-Policy": "frame-ancestors 'none'",
    "X-Frame-Options": "DENY",
    "X-Content-Type-Options": "nosniff",
}
UNKNOWN_HOST: Final = (
    "This server does not accept the name or address that you used. Open the link that it printed, or ask its owner "
    "to add yours with `hvc console --allow-host HOST`.\n"
)


def protect(app: FastAPI, access: ServerAccess, hosts: Sequence[str]) -> None:
    """Refuse a `Host` that is not in `hosts` (400), a foreign `Origin` (403) and a missing token; forbid framing."""
    login.require_login(app, access)
    app.add_middleware(_SameOrigin, hosts=hosts)


class _SameOrigin:
    def __init__(self, app: ASGIApp, hosts: Sequence[str]) -> None:
        self._app = app
        self._hosts = {f"[{host}]".lower() if ":" in host and host[0] != "[" else host.lower() for host in hosts}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                message.setdefault("headers", [])
                MutableHeaders(scope=message).update(RESPONSE_HEADERS)
            await send(message)

        handler = self._app
        if scope["type"] != "lifespan":
            headers = Headers(scope=scope)
            if re.sub(r":[0-9]+\Z", "", headers.get("host", "")).lower() not in self._hosts:
                handler = PlainTextResponse(UNKNOWN_HOST, 400)
            elif origin.is_foreign(headers.get("origin"), headers.get("host"), names=None):
                handler = problems.foreign_origin(Request(scope)) if scope["type"] == "http" else WebSocketClose()
        await handler(scope, receive, send_with_headers)


class MetricsOnly:
    """An application that serves only the /metrics of `app`, and needs no token for it."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        handler = self._app
        if scope["type"] == "websocket":
            handler = WebSocketClose()
        elif scope["path"] != "/metrics":
            handler = PlainTextResponse("this address serves only /metrics", 403)
        await handler({**scope, login.METRICS_ADDRESS: True}, receive, send)
