"""Error responses, as RFC 9457 problem documents with a remedy."""

from http import HTTPStatus
from typing import Annotated, Any, Final

from fastapi import Request
from fastapi.exceptions import RequestValidationError
from fastapi.responses import JSONResponse
from pydantic import BaseModel, Field
from starlette.exceptions import HTTPException

from frontends.api.script_session import for_caller, is_script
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
    code: Annotated[str, Field(description="The kind of error, for programs.", examples=["unknown-group"])] = "failed"
    notes: Annotated[list[str], Field(description="Tell this case from others with the same code.")] = []
    windows: Annotated[WindowsError | None, Field(description="Present under /windows, and with `as_node`.")] = None


def _response(request: Request, status: int, failure: Failure, headers: Any = None) -> JSONResponse:
    detail = for_caller(failure.text)
    slug = failure.status.name.lower().replace("_", "-")
    problem = ProblemDetails(
        type=f"urn:hvcluster:{slug}",
        title=slug.replace("-", " ").capitalize(),
        status=status,
        detail=detail,
        instance=request.url.path,
        remedy=for_caller(failure.remedy),
        exit_code=failure.status,
        code=failure.reported_code,
        notes=list(failure.notes),
    )
    is_for_windows = "as_node" in request.query_params or request.url.path.startswith("/api/v1/windows")
    if is_for_windows or failure.code == NOT_EMULATED:
        problem.windows = windows_error(failure.status, failure.code, detail)
    return JSONResponse(problem.model_dump(exclude_none=True), status, headers=headers, media_type=MEDIA_TYPE)


async def on_failure(request: Request, failure: Exception) -> JSONResponse:
    """Report a Failure with the same text as `hvc`."""
    assert isinstance(failure, Failure)
    return _response(request, http_status(failure.status), failure)


async def on_invalid_request(request: Request, error: Exception) -> JSONResponse:
    """Report the first schema violation and how many others there are."""
    assert isinstance(error, RequestValidationError)
    errors = error.errors()
    first = errors[0]
    where = ".".join(str(part) for part in first["loc"] if part != "body")
    more = f", and {len(errors) - 1} more" if len(errors) > 1 else ""
    detail = f"{where}: {first['msg']}{more}" if where else f"{first['msg']}{more}"
    return _response(request, HTTPStatus.UNPROCESSABLE_ENTITY, Failure(Exit.USAGE, detail, _see_reference()))


def foreign_origin(request: Request) -> JSONResponse:
    """Return the response to a cross-site request."""
    remedy = "open the console at its own address, or use a client that is not a browser"
    return _response(request, HTTPStatus.FORBIDDEN, Failure(Exit.REFUSED, origin.REFUSAL, remedy))


def access_denied(request: Request, status: int, reason: str, remedy: str) -> JSONResponse:
    """Return the response to a request that lacks the required token."""
    return _response(request, status, Failure(Exit.REFUSED, f"access denied: {reason}", remedy, code=ACCESS_DENIED))


async def on_http_error(request: Request, error: Exception) -> JSONResponse:
    """Report a routing error, such as an unknown path or method."""
    assert isinstance(error, HTTPException)
    exit_status = Exit.NOT_FOUND if error.status_code == HTTPStatus.NOT_FOUND else Exit.USAGE
    return _response(
        request, error.status_code, Failure(exit_status, str(error.detail), _see_reference()), error.headers
    )


def _see_reference() -> str:
    return "see `Get-Help`" if is_script() else "see /docs"
