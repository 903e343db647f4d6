"""How calls travel: HTTP, with errors as problems (RFC 9457)."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from typing import Any, Final, cast

import httpx2

from .calls import AsyncCalls, Calls, Fact

PATIENCE_S: Final = 120.0
"""The longest call, a drain, may take so long."""
_EVENT: Final = "data: "


class Problem(Exception):
    """Why something was not done. `remedy` says what to do next.

    `status` is HTTP's, and 0 where nobody answered. `exit` is the status with which `hvc` would have ended: 2 usage,
    3 no such lab, node or VM, 4 refused, 5 not in time, 6 lab file invalid, 8 nobody answers, 1 anything else.
    """

    def __init__(self, detail: str, remedy: str = "", *, status: int = 0, exit: int = 1) -> None:
        super().__init__(f"{detail} -> {remedy}" if remedy else detail)
        self.detail = detail
        self.remedy = remedy
        self.status = status
        self.exit = exit


class Connection(Calls):
    """Calls to one API, each of which waits for its answer."""

    def __init__(self, api: str) -> None:
        self.api = api
        self._http = httpx2.Client(**_options(api))

    def _send(
        self, method: str, path: str, *, query: Mapping[str, Any] | None = None, body: Mapping[str, Any] | None = None
    ) -> Any:
        try:
            return _read(self._http.request(method, path, params=_asked(query), json=body))
        except httpx2.TransportError as error:
            raise _silent(self.api, error) from None

    def follow(self, node: str | None = None, *, kind: Sequence[str] = (), since: int = 0) -> Iterator[Fact]:
        """Facts as they are recorded, after those that there are; without an end. See `facts`."""
        asked = _asked({"node": node, "kind": kind, "since": since, "follow": True})
        try:
            with self._http.stream("GET", "/facts", params=asked, timeout=None) as response:
                if response.is_error:
                    response.read()
                    _read(response)
                for line in response.iter_lines():
                    if line.startswith(_EVENT):
                        yield cast("Fact", json.loads(line.removeprefix(_EVENT)))
        except httpx2.TransportError as error:
            raise _silent(self.api, error) from None


class AsyncConnection(AsyncCalls):
    """Calls to one API, for programs that await."""

    def __init__(self, api: str) -> None:
        self.api = api
        self._http = httpx2.AsyncClient(**_options(api))

    async def _send(
        self, method: str, path: str, *, query: Mapping[str, Any] | None = None, body: Mapping[str, Any] | None = None
    ) -> Any:
        try:
            return _read(await self._http.request(method, path, params=_asked(query), json=body))
        except httpx2.TransportError as error:
            raise _silent(self.api, error) from None

    async def follow(self, node: str | None = None, *, kind: Sequence[str] = (), since: int = 0) -> AsyncIterator[Fact]:
        """Facts as they are recorded, after those that there are; without an end. See `facts`."""
        asked = _asked({"node": node, "kind": kind, "since": since, "follow": True})
        try:
            async with self._http.stream("GET", "/facts", params=asked, timeout=None) as response:
                if response.is_error:
                    await response.aread()
                    _read(response)
                async for line in response.aiter_lines():
                    if line.startswith(_EVENT):
                        yield cast("Fact", json.loads(line.removeprefix(_EVENT)))
        except httpx2.TransportError as error:
            raise _silent(self.api, error) from None


def _options(api: str) -> dict[str, Any]:
    """The API is on this machine: no proxy is asked."""
    return {"base_url": api, "timeout": httpx2.Timeout(PATIENCE_S, connect=5.0), "trust_env": False}


def _asked(query: Mapping[str, Any] | None) -> dict[str, Any]:
    return {name: value for name, value in (query or {}).items() if value is not None}


def _read(response: httpx2.Response) -> Any:
    """What was answered. Raises Problem."""
    kind = response.headers.get("content-type", "")
    if response.is_success:
        return response.json() if "json" in kind else response.text
    try:
        said = response.json()
    except ValueError:
        said = None
    if not isinstance(said, dict) or "detail" not in said:
        text = f"{response.url} answered {response.status_code} {response.reason_phrase}, which is not hvcluster's API"
        raise Problem(text, "name the address that `hvc console` shows", status=response.status_code)
    raise Problem(said["detail"], said.get("remedy", ""), status=response.status_code, exit=said.get("exit", 1))


def _silent(api: str, error: httpx2.TransportError) -> Problem:
    text = f"nobody answers at {api}: {str(error) or type(error).__name__}"
    return Problem(text, "see that the lab still runs; for one of `hvc up`, start `hvc console`", exit=8)
