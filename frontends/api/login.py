"""Authenticates HTTP requests, and refuses those that the access table does not allow.

A client sends `Authorization: Bearer TOKEN`. A browser logs in with a link, and then has a cookie. Browsers send a
cookie to every port of a host, including those of VMs and of other users, so the cookie grants only reading. The token
itself stays in the browser's local storage, which belongs to one port. A page must present it before it acts.
"""

import functools
import html
import string
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import Final

from fastapi import FastAPI, Request
from starlette.requests import HTTPConnection
from starlette.responses import HTMLResponse, Response
from starlette.types import ASGIApp, Receive, Scope, Send
from starlette.websockets import WebSocketClose

from frontends.api import problems
from frontends.api.tokens import ServerAccess
from runtime.process import logs
from runtime.security.access import AccessRole
from runtime.security.credentials import derive, matches
from runtime.security.http_access import HTTP_ROUTES, WEBSOCKET, http_callers, http_route

STORED_TOKEN: Final = 'JSON.parse(localStorage.getItem("authorized"))?.token?.value ?? ""'
"""The JavaScript expression for the token that login.html has stored."""
READ_ONLY: Final = "this access is read-only"
COOKIE_LIFETIME_S: Final = 30 * 86_400
METRICS_ADDRESS: Final = "hvcluster.metrics_address"
"""Set in the ASGI scope of a request to the address that serves only /metrics."""
_CALLER: Final = "hvcluster.caller"
_PAGE: Final = string.Template(Path(__file__).with_name("login.html").read_text(encoding="utf-8"))


@dataclass(frozen=True, slots=True)
class ApiCaller:
    """The sender of a request. `login` is the role of its token or cookie, and `role` is what this request may do."""

    role: AccessRole
    login: AccessRole
    address: str
    access: ServerAccess

    def log_refusal(self, request: str, reason: str) -> None:
        """Log that a request was refused. `request` must not contain text from the caller, which may be a secret."""
        _log().report("access-denied", f"{self.role.value} at {self.address}: {request}", reason)

    @property
    def remedy(self) -> str:
        """How to get more access."""
        return f"the lab's owner can print a login link with `{self.access.link_command}`"


@functools.cache
def _log() -> logs.OncePerSender:
    # A sender is a caller with a route. One scan of all routes must not keep later refusals out of the log.
    return logs.OncePerSender(logs.get(), max_senders=8 * len(HTTP_ROUTES))


def caller_of(request: HTTPConnection) -> ApiCaller:
    """Return the sender of a request to an application that has `require_login`."""
    caller: ApiCaller = request.scope[_CALLER]
    return caller


def require_login(app: FastAPI, access: ServerAccess) -> None:
    """Enforce the access table on every route of `app`, and add /login."""
    app.add_middleware(_Authorize, access=access)

    @app.get("/login", include_in_schema=False)
    async def login_page() -> Response:
        return _page(access, "You need a login link to open this console.", HTTPStatus.OK)

    @app.post("/login", include_in_schema=False)
    async def log_in(request: Request) -> Response:
        response = Response(status_code=HTTPStatus.NO_CONTENT)
        if token := _bearer(request):
            secure = access.tls is not None
            response.set_cookie(_cookie_name(request), _cookie(token), COOKIE_LIFETIME_S, secure=secure, httponly=True)
        return response


def _page(access: ServerAccess, detail: str, status: int) -> Response:
    return HTMLResponse(_PAGE.substitute(detail=html.escape(detail), command=html.escape(access.link_command)), status)


def _bearer(request: HTTPConnection) -> str:
    scheme, _, token = request.headers.get("authorization", "").partition(" ")
    return token.strip() if scheme.lower() == "bearer" else ""


def _cookie_name(request: HTTPConnection) -> str:
    """Return a name with the port that the browser uses, so that the logins of several consoles do not collide."""
    port = request.headers.get("host", "").rpartition(":")[2]
    return f"hvc-login-{port if port.isascii() and port.isdigit() else 0}"


def _cookie(token: str) -> str:
    return derive(token, "cookie")


def _identify(request: HTTPConnection, access: ServerAccess) -> ApiCaller:
    address = request.client.host if request.client else "an unknown address"
    token, cookie = _bearer(request), request.cookies.get(_cookie_name(request), "")
    for role, expected in ((AccessRole.OWNER, access.owner), (AccessRole.VIEWER, access.viewer)):
        if matches(token, expected):
            return ApiCaller(role, role, address, access)
        if not token and matches(cookie, _cookie(expected)):
            return ApiCaller(AccessRole.VIEWER, role, address, access)
    role = AccessRole.VIEWER if access.public_read and not token else AccessRole.ANYONE
    return ApiCaller(role, AccessRole.ANYONE, address, access)


class _Authorize:
    def __init__(self, app: ASGIApp, access: ServerAccess) -> None:
        self._app = app
        self._access = access

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        handler = self._app
        if scope["type"] != "lifespan":
            caller = scope[_CALLER] = _identify(HTTPConnection(scope), self._access)
            route = http_route(scope.get("method", WEBSOCKET), scope["path"])
            callers = http_callers(route, secure=self._access.tls is not None and METRICS_ADDRESS not in scope)
            if not callers & {AccessRole.ANYONE, caller.role}:
                handler = _refuse(scope, caller, route)
        await handler(scope, receive, send)


def _refuse(scope: Scope, caller: ApiCaller, route: str | None) -> ASGIApp:
    """Log a refusal and return the response."""
    if caller.role is AccessRole.VIEWER:
        status, reason = HTTPStatus.FORBIDDEN, READ_ONLY
    elif _bearer(HTTPConnection(scope)):
        status, reason = HTTPStatus.UNAUTHORIZED, "the token belongs to another lab or console"
    else:
        status, reason = HTTPStatus.UNAUTHORIZED, "the lab's token is required"
    caller.log_refusal(route or "a route that is not in the access table", reason)
    if scope["type"] == "websocket":
        return WebSocketClose()
    request = Request(scope)
    if "text/html" in request.headers.get("accept", ""):
        is_mistyped = route is None and caller.role is AccessRole.VIEWER
        response = _page(
            caller.access, "There is no such page." if is_mistyped else f"Access denied: {reason}.", status
        )
    else:
        command = caller.access.link_command.replace("--link", "--token")
        remedy = f"send the owner's token as `Authorization: Bearer TOKEN`, or set HVC_TOKEN; `{command}` prints it"
        response = problems.access_denied(request, status, reason, remedy)
    if status is HTTPStatus.UNAUTHORIZED:
        response.headers["WWW-Authenticate"] = 'Bearer realm="hvcluster"'
    return response
