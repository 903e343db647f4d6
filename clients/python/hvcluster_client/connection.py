"""The HTTP transport: sends requests, decodes responses into `models`, and turns RFC 9457 problems into exceptions."""

import dataclasses
import functools
import json
import ssl
import typing
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from types import UnionType
from typing import Any, Final, cast

import httpx2

from .calls import AsyncCalls, Calls
from .credentials import Server
from .errors import LabError, LabTimeoutError, UnreachableError, from_exit_code
from .models import Fact

READ_TIMEOUT_S: Final = 120.0
ACTION_TIMEOUT_S: Final = 6 * 3600.0
"""The lab limits each step of an action itself. An update of many nodes whose migrations hang takes hours."""
_EVENT_DATA: Final = "data: "
_field_types = functools.cache(typing.get_type_hints)


class Connection(Calls):
    """A blocking connection to an API. `api` is its base URL, and `server.token` its token."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.api = server.api
        self._http = httpx2.Client(**_client_options(server))

    def _send[T](
        self, returns: type[T], method: str, path: str, *, query: Mapping[str, Any] | None = None, body: Any = None
    ) -> T:
        try:
            response = self._http.request(method, path, params=_params(query), json=body, timeout=_timeout(method))
        except httpx2.TransportError as error:
            raise _transport_error(self.api, method, path, error) from None
        return cast("T", _decode(returns, _content(response)))

    def follow(self, node: str | None = None, *, kind: Sequence[str] = (), since: int = 0) -> Iterator[Fact]:
        """Yield the newest 1000 matching facts, then each new one as it is recorded. The stream has no timeout.

        Args:
            node: Filter by node.
            kind: Filter by kind, such as GROUP_ASSIGNED.
            since: Only facts after this time (microseconds since 1970).

        Yields:
            The facts, oldest first.

        Raises:
            NotFoundError: The node or the kind is unknown.
            UnreachableError: The API does not respond, or the connection broke.

        Example:
            >>> now_us = time.time_ns() // 1000
            >>> result = cluster.pause("HyperV-3")
            >>> next(cluster.follow(kind=["NODE_PAUSED"], since=now_us)).attributes["peer"]
            'HyperV-3'
        """
        params = _params({"node": node, "kind": kind, "since": since, "follow": True})
        try:
            with self._http.stream("GET", "/facts", params=params, timeout=None) as response:
                if response.is_error:
                    response.read()
                    raise _response_error(response)
                for line in response.iter_lines():
                    if line.startswith(_EVENT_DATA):
                        yield _decode(Fact, json.loads(line.removeprefix(_EVENT_DATA)))
        except httpx2.TransportError as error:
            raise _transport_error(self.api, "GET", "/facts", error) from None


class AsyncConnection(AsyncCalls):
    """An asyncio connection to an API. `api` is its base URL, and `server.token` its token."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.api = server.api
        self._http = httpx2.AsyncClient(**_client_options(server))

    async def _send[T](
        self, returns: type[T], method: str, path: str, *, query: Mapping[str, Any] | None = None, body: Any = None
    ) -> T:
        try:
            response = await self._http.request(
                method, path, params=_params(query), json=body, timeout=_timeout(method)
            )
        except httpx2.TransportError as error:
            raise _transport_error(self.api, method, path, error) from None
        return cast("T", _decode(returns, _content(response)))

    async def follow(self, node: str | None = None, *, kind: Sequence[str] = (), since: int = 0) -> AsyncIterator[Fact]:
        """See `Lab.follow`."""
        params = _params({"node": node, "kind": kind, "since": since, "follow": True})
        try:
            async with self._http.stream("GET", "/facts", params=params, timeout=None) as response:
                if response.is_error:
                    await response.aread()
                    raise _response_error(response)
                async for line in response.aiter_lines():
                    if line.startswith(_EVENT_DATA):
                        yield _decode(Fact, json.loads(line.removeprefix(_EVENT_DATA)))
        except httpx2.TransportError as error:
            raise _transport_error(self.api, "GET", "/facts", error) from None


def _client_options(server: Server) -> dict[str, Any]:
    # The API is local, so proxy settings in the environment are ignored.
    return {
        "base_url": server.api,
        "headers": {"Authorization": f"Bearer {server.token}"} if server.token else {},
        "verify": ssl.create_default_context(cadata=server.ca) if server.ca else True,
        "timeout": _timeout("GET"),
        "trust_env": False,
    }


def _timeout(method: str) -> httpx2.Timeout:
    return httpx2.Timeout(READ_TIMEOUT_S if method == "GET" else ACTION_TIMEOUT_S, connect=5.0)


def _params(query: Mapping[str, Any] | None) -> dict[str, Any]:
    return {name: value for name, value in (query or {}).items() if value is not None}


def _content(response: httpx2.Response) -> Any:
    if not response.is_success:
        raise _response_error(response)
    return response.json() if "json" in response.headers.get("content-type", "") else response.text


def _decode(kind: Any, value: Any) -> Any:
    """Convert a JSON value to the type `kind`. Unknown keys are ignored, so that newer servers can add fields."""
    if value is None:
        return None
    if isinstance(kind, UnionType):  # `X | None`, or several scalars
        return _decode(typing.get_args(kind)[0], value)
    if typing.get_origin(kind) is list:
        return [_decode(typing.get_args(kind)[0], item) for item in value]
    if typing.get_origin(kind) is dict:
        return {key: _decode(typing.get_args(kind)[1], item) for key, item in value.items()}
    if not (isinstance(kind, type) and dataclasses.is_dataclass(kind)):
        return value
    fields = _field_types(kind)
    if not isinstance(value, dict) or not fields.keys() <= value.keys():
        raise LabError(f"the response is not a valid {kind.__name__}", "check the address and the hvcluster version")
    return kind(**{name: _decode(field, value[name]) for name, field in fields.items()})


def _response_error(response: httpx2.Response) -> LabError:
    status = response.status_code
    try:
        problem = response.json()
    except ValueError:
        problem = None
    if not isinstance(problem, dict) or "detail" not in problem:
        detail = f"{response.url} returned {status} {response.reason_phrase} and does not look like hvcluster's API"
        return LabError(detail, "use the address that `hvc console` prints", status=status)
    error = from_exit_code(problem.get("exit_code", 1), problem["detail"], problem.get("remedy", ""), status=status)
    error.code = problem.get("code", "")
    error.notes = tuple(problem.get("notes", ()))
    return error


def _transport_error(api: str, method: str, path: str, error: httpx2.TransportError) -> LabError:
    if isinstance(error, httpx2.ReadTimeout):
        detail = f"timed out after {_timeout(method).read:g} s waiting for the response to {method} {path}"
        return LabTimeoutError(detail, "the operation may still complete; see `timeline()`")
    remedy = "check that the lab is running; a lab started with `hvc up` also needs `hvc console`"
    return UnreachableError(f"cannot reach {api}: {str(error) or 'the connection failed'}", remedy)
