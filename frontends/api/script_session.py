"""Recognizes the requests of PowerShell sessions, and tells a session which known differences its request has met."""

import json
from contextvars import ContextVar
from typing import Final

from starlette.datastructures import Headers, MutableHeaders
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from frontends.api.remedies import for_powershell

USER_AGENT: Final = "hvcluster-powershell"
HEADER: Final = "Hvc-Differences"
"""The response header. Its value is a JSON list of `[id, subject]`."""
MAX_SUBJECTS: Final = 5
"""A response names at most this many objects for each difference, because clients limit the size of headers."""
MAX_SUBJECT_LENGTH: Final = 260

_reported: ContextVar[list[tuple[str, str]] | None] = ContextVar("differences", default=None)


def is_script() -> bool:
    """Return whether the current request comes from a PowerShell session."""
    return _reported.get() is not None


def for_caller(message: str) -> str:
    """Return a message as it is, or with cmdlets in place of `hvc` commands if the caller is a PowerShell session."""
    return for_powershell(message) if is_script() else message


def report_difference(difference: str, subject: str) -> None:
    """Add a line to the closing warning of the session, if any, that sent the current request.

    `difference` is an id of `clients/powershell/differences.toml`, and `subject` names the object concerned. The
    session gets the report even if the request then fails.
    """
    reported = _reported.get()
    if reported is not None and sum(known == difference for known, _ in reported) < MAX_SUBJECTS:
        reported.append((difference, subject[:MAX_SUBJECT_LENGTH]))


class ScriptSessionMiddleware:
    """Collects the differences that a session's request meets, and adds them to the response."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        reported: list[tuple[str, str]] = []

        async def send_with_header(message: Message) -> None:
            if reported and message["type"] == "http.response.start":
                MutableHeaders(scope=message)[HEADER] = json.dumps(reported)
            await send(message)

        from_script = scope["type"] == "http" and Headers(scope=scope).get("user-agent") == USER_AGENT
        token = _reported.set(reported if from_script else None)
        try:
            await self._app(scope, receive, send_with_header)
        finally:
            _reported.reset(token)
