"""Error responses, as RFC 9457 problem documents with a remedy."""

from __future__ import annotations

from http import HTTPStatus
from typing import Annotated, Any, Final

from fastapi import Request
from fastapi.exceptions import RequestValidationError
from fastapi.responses import JSONResponse
from pydantic import BaseModel, Field
from starlette.exceptions import HTTPException

from frontends.api.script_session import for_caller
from frontends.api.windows.errors import ACCESS_DENIED, WindowsError, windows_error
from model.errors import NOT_EMULATED, Exit, Failure
from runtime.process import origin

MEDIA_TYPE: Final = "application/problem+json"
_STATUSES: Final = {
    Exit.USAGE: HTTPStatus.UNPROCESSABLE_ENTITY,
    Exit.NOT_FOUND: HTTPStatus.NOT_FOUND,
    Exit.REFUSED: HTTPStatus.CONFLICT,
    Exit.TIMEOUT: HTTPStatus.GATEWAY_TIMEOUT,
    Exit.LAB_INVALID: HTTPStatus.UNPROCESSABLE_ENTITY,
    Exit.UNREACHABLE: HTTPStatus.SERVICE_UNAVAILABLE,
}
"""The HTTP status for each exit status of `hvc`. Exit statuses that are not listed map to 409 Conflict."""


def http_status(status: Exit) -> HTTPStatus:
    """Return the HTTP status of a failure with this exit status."""
    return _STATUSES.get(status, HTTPStatus.CONFLICT)


class ProblemDetails(BaseModel):
    """The body of every error response. `exit_code` is the exit status that `hvc` uses for the same failure."""

    type: Annotated[str, Field(examples=["urn:hvcluster:not-found"])]
    title: Annotated[str, Field(examples=["Not found"])]
    status: Annotated[int, Field(examples=[404])]
    detail: Annotated[str, Field(examples=["there is no VM 'D7'"])]
    instance: Annotated[str, Field(examples=["/api/v1/move"])]
    remedy: Annotated[str, Field(examples=["did you mean 'D1'?"])] = ""
    exit_code: Annotated[int, Field(examples=[3])] = int(Exit.FAILED)
    windows: Annotated[WindowsError | None, Field(description="Present under /windows, and with `as_node`.")] = None


def _response(
    request: Request,
    status: int,
    exit_status: Exit,
    detail: str,
    remedy: str = "",
    headers: Any = None,
    *,
    code: str = "",
) -> JSONResponse:
    detail = for_caller(detail)
    slug = exit_status.name.lower().replace("_", "-")
    problem = ProblemDetails(
        type=f"urn:hvcluster:{slug}",
        title=slug.replace("-", " ").capitalize(),
        status=status,
        detail=detail,
        instance=request.url.path,
        remedy=for_caller(remedy),
        exit_code=exit_status,
    )
    if "as_node" in request.query_params or request.url.path.startswith("/api/v1/windows") or code == NOT_EMULATED:
        problem.windows = windows_error(exit_status, code, detail)
    return JSONResponse(problem.model_dump(exclude_none=True), status, headers=headers, media_type=MEDIA_TYPE)


async def on_failure(request: Request, failure: Exception) -> JSONResponse:
    """Report a Failure with the same text as `hvc`."""
    assert isinstance(failure, Failure)
    status = http_status(failure.status)
    return _response(request, status, failure.status, failure.text, failure.remedy, code=failure.code)


async def on_invalid_request(request: Request, error: Exception) -> JSONResponse:
    """Report the first schema violation and how many others there are."""
    assert isinstance(error, RequestValidationError)
    errors = error.errors()
    first = errors[0]
    where = ".".join(str(part) for part in first["loc"] if part != "body")
    more = f", and {len(errors) - 1} more" if len(errors) > 1 else ""
    detail = f"{where}: {first['msg']}{more}" if where else f"{first['msg']}{more}"
    return _response(request, HTTPStatus.UNPROCESSABLE_ENTITY, Exit.USAGE, detail, "see /docs")


def foreign_origin(request: Request) -> JSONResponse:
    """Return the response to a cross-site request."""
    remedy = "open the console at its own address, or use a client that is not a browser"
    return _response(request, HTTPStatus.FORBIDDEN, Exit.REFUSED, origin.REFUSAL, remedy)


def access_denied(request: Request, status: int, reason: str, remedy: str) -> JSONResponse:
    """Return the response to a request that lacks the required token."""
    return _response(request, status, Exit.REFUSED, f"access denied: {reason}", remedy, code=ACCESS_DENIED)


async def on_http_error(request: Request, error: Exception) -> JSONResponse:
    """Report a routing error, such as an unknown path or method."""
    assert isinstance(error, HTTPException)
    exit_status = Exit.NOT_FOUND if error.status_code == HTTPStatus.NOT_FOUND else Exit.USAGE
    return _response(request, error.status_code, exit_status, str(error.detail), "see /docs", error.headers)
