"""The HTTP API of a lab: its routes, and the problems with which they answer a mistake."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from http import HTTPStatus
from typing import Annotated, Any, Final

from fastapi import APIRouter, Query, Request
from fastapi.exceptions import RequestValidationError
from fastapi.responses import JSONResponse, PlainTextResponse, StreamingResponse
from pydantic import BaseModel, Field
from starlette.exceptions import HTTPException
from typing_extensions import TypedDict

from frontends.api.feed.actions import ACTIONS, Action
from frontends.api.feed.watch import Lab, Watch
from model.cluster.vocabulary import NO_NODE, NodeId
from model.formats.control_characters import escape_controls
from model.history.facts import FactKind
from orchestrator.driver.driver import member
from orchestrator.driver.state import Role
from orchestrator.errors import Exit, Failure, find
from orchestrator.lab.lab import BUS_NAMES
from orchestrator.observe import explanation, json_models, json_views, logs
from orchestrator.observe.inventory import network_state, properties_of
from orchestrator.observe.observer import Observer
from orchestrator.observe.records import RecordedFact
from runtime.process import origin

# ----------------------------------------------------------------------------------------------------------------------
# Errors as RFC 9457 problems: what happened, and what to do next.

MEDIA_TYPE: Final = "application/problem+json"
_STATUSES: Final = {
    Exit.USAGE: HTTPStatus.UNPROCESSABLE_ENTITY,
    Exit.NOT_FOUND: HTTPStatus.NOT_FOUND,
    Exit.REFUSED: HTTPStatus.CONFLICT,
    Exit.TIMEOUT: HTTPStatus.GATEWAY_TIMEOUT,
    Exit.LAB_INVALID: HTTPStatus.UNPROCESSABLE_ENTITY,
    Exit.UNREACHABLE: HTTPStatus.SERVICE_UNAVAILABLE,
}
"""HTTP's word for each exit status of `hvc`; any other failure is a conflict with how the lab is now."""


class Problem(BaseModel):
    """What every error answers. `exit` is the status with which `hvc` would have ended."""

    type: Annotated[str, Field(examples=["urn:hvcluster:not-found"])]
    title: Annotated[str, Field(examples=["Not found"])]
    status: Annotated[int, Field(examples=[404])]
    detail: Annotated[str, Field(examples=["there is no VM 'D7'"])]
    instance: Annotated[str, Field(examples=["/api/v1/move"])]
    remedy: Annotated[str, Field(examples=["did you mean 'D1'?"])] = ""
    exit: Annotated[int, Field(examples=[3])] = int(Exit.FAILED)


def _answer(
    request: Request, status: int, exit_status: Exit, detail: str, remedy: str = "", headers: Any = None
) -> JSONResponse:
    word = exit_status.name.lower().replace("_", "-")
    problem = Problem(
        type=f"urn:hvcluster:{word}",
        title=word.replace("-", " ").capitalize(),
        status=status,
        detail=detail,
        instance=request.url.path,
        remedy=remedy,
        exit=exit_status,
    )
    return JSONResponse(problem.model_dump(), status, headers=headers, media_type=MEDIA_TYPE)


async def failed(request: Request, failure: Exception) -> JSONResponse:
    """A Failure, as `hvc` would report it."""
    assert isinstance(failure, Failure)
    status = _STATUSES.get(failure.status, HTTPStatus.CONFLICT)
    return _answer(request, status, failure.status, failure.text, failure.remedy)


async def invalid(request: Request, error: Exception) -> JSONResponse:
    """A request that does not fit the documentation: the first thing that is wrong, and how many more there are."""
    assert isinstance(error, RequestValidationError)
    found = error.errors()
    first = found[0]
    where = ".".join(str(part) for part in first["loc"] if part != "body")
    more = f", and {len(found) - 1} more" if len(found) > 1 else ""
    detail = f"{where}: {first['msg']}{more}" if where else f"{first['msg']}{more}"
    return _answer(request, HTTPStatus.UNPROCESSABLE_ENTITY, Exit.USAGE, detail, "see /docs")


def foreign_origin(request: Request) -> JSONResponse:
    """Return the response to a request from a page of another site."""
    remedy = "open the console at its own address, or use a client that is not a browser"
    return _answer(request, HTTPStatus.FORBIDDEN, Exit.REFUSED, origin.REFUSAL, remedy)


async def refused(request: Request, error: Exception) -> JSONResponse:
    """What the server itself refuses: no such page, or not with this method."""
    assert isinstance(error, HTTPException)
    exit_status = Exit.NOT_FOUND if error.status_code == HTTPStatus.NOT_FOUND else Exit.USAGE
    return _answer(request, error.status_code, exit_status, str(error.detail), "see /docs", error.headers)


# ----------------------------------------------------------------------------------------------------------------------
# The HTTP API: nouns are read, actions are posted. Both say what `hvc` says, in the same words.
#
# Everything is read from the newest look at the lab, or from what its nodes recorded; every action goes through the
# function of `orchestrator.operate` that `hvc` calls.

PREFIX: Final = "/api/v1"
ALIVE_S: Final = 15.0
"""A stream of events without one says so often that it is still there."""
MOST: Final = 10_000
"""Facts in one answer; `since` fetches the others."""
NodeName = Annotated[str | None, Query(description="Only this node.")]


class Cluster(json_models.Status):
    """A whole lab at one moment, with the cluster's properties as they are now."""

    properties: dict[str, int | float | bool | str]


class OwnedResource(json_models.Resource):
    """A resource with the group that it belongs to, and the node that has it."""

    group: str
    owner: str | None


class Network(TypedDict):
    """A heartbeat network: Up, Partitioned, Down or Unavailable."""

    name: str
    state: str


class Answer(BaseModel):
    """What was done. `then` and `command`: what people do next, and how."""

    text: str
    then: str = ""
    command: str = ""


def router(watch: Watch) -> APIRouter:
    """All routes of the API on the lab that is watched."""
    errors: dict[int | str, dict[str, Any]] = {
        status: {"model": Problem, "content": {MEDIA_TYPE: {}}, "description": description}
        for status, description in {
            404: "No lab runs, or nothing in it has that name",
            400: "The body is no JSON",
            409: "The cluster, or a process, said no",
            422: "The request does not fit this documentation",
            503: "Nobody who could answer was reached",
            504: "Not done in time; it may still be going on",
        }.items()
    }
    api = APIRouter(prefix=PREFIX, responses=errors, generate_unique_id_function=lambda route: route.name)
    _reads(api, watch)
    _records(api, watch)
    for action in ACTIONS.values():
        _post(api, watch, action)

    @api.api_route("/{rest:path}", methods=["GET", "POST", "PUT", "PATCH", "DELETE"], include_in_schema=False)
    async def nothing(rest: str) -> None:
        """What no route above takes."""
        raise Failure(Exit.NOT_FOUND, f"there is no {rest!r} that is asked for like this", "see /docs")

    return api


async def _look(lab: Lab) -> json_models.Status:
    """A new look: who asks over HTTP wants to know how it is now."""
    return json_views.as_json(await lab.observer.snapshot(), await lab.driver.addresses())


def _reads(api: APIRouter, watch: Watch) -> None:
    @api.get("/cluster", tags=["read"])
    async def cluster() -> Cluster:
        """The whole lab: nodes, groups, disks, quorum, and what keeps it from being healthy."""
        lab = watch.of()
        snapshot = await lab.observer.snapshot()
        properties = properties_of(snapshot)
        shown = {name: getattr(properties, name) for name in properties.__slots__}
        return {**json_views.as_json(snapshot, await lab.driver.addresses()), "properties": shown}

    @api.get("/nodes", tags=["read"])
    async def nodes() -> list[json_models.Node]:
        """Nodes: their state, their votes, and the wires that do not work."""
        return (await _look(watch.of()))["nodes"]

    @api.get("/groups", tags=["read"])
    async def groups() -> list[json_models.Group]:
        """VMs and roles: where they are, and why."""
        return (await _look(watch.of()))["groups"]

    @api.get("/resources", tags=["read"])
    async def resources() -> list[OwnedResource]:
        """The resources of all groups."""
        found = (await _look(watch.of()))["groups"]
        return [
            {**resource, "group": group["name"], "owner": group["owner"]}
            for group in found
            for resource in group["resources"]
        ]

    @api.get("/disks", tags=["read"])
    async def disks() -> list[json_models.Lun]:
        """The array's LUNs: what each is for, who is registered, and who holds the reservation."""
        found = (await _look(watch.of()))["luns"]
        if found is None:
            raise Failure(Exit.UNREACHABLE, "the array does not answer", "start it with `hvc start san`")
        return found

    @api.get("/quorum", tags=["read"])
    async def quorum() -> json_models.Quorum:
        """The votes and the witness."""
        found = (await _look(watch.of()))["quorum"]
        if found is None:
            raise Failure(Exit.UNREACHABLE, "no node answers", "start one with `hvc start NODE`")
        return found

    @api.get("/networks", tags=["read"])
    async def networks() -> list[Network]:
        """The heartbeat networks."""
        snapshot = await watch.of().observer.snapshot()
        return [{"name": bus, "state": network_state(snapshot, bus)} for bus in BUS_NAMES]

    @api.get("/why/{group}", tags=["read"])
    async def why(
        group: str, generation: Annotated[int, Query(ge=0, description="An earlier assignment; 0: the newest.")] = 0
    ) -> json_models.Account:
        """Why a group is where it is: from its assignment back to the first cause, and on to its VM."""
        lab = watch.of()
        answer = await explanation.why(lab.observer, group, generation)
        return explanation.as_document(answer, lab.definition)


def _records(api: APIRouter, watch: Watch) -> None:
    @api.get("/events", tags=["records"])
    async def events(
        node: NodeName = None,
        id: Annotated[int | None, Query(description="Only this event id of the product.")] = None,
        last: Annotated[int, Query(ge=1, le=MOST, description="The newest so many.")] = 1000,
    ) -> list[json_models.Event]:
        """The event log: every recorded fact that the product has an event id for, oldest first."""
        lab = watch.of()
        wanted = await _number(lab.observer, node)
        found = [
            logs.row(entry)
            for entry in logs.entries((fact for fact in lab.reel.facts if fact.node), lab.definition)
            if wanted in (NO_NODE, entry.fact.node) and id in (None, entry.event.id)
        ]
        return found[-last:]

    @api.get("/log", tags=["records"], response_class=PlainTextResponse)
    async def log(node: Annotated[str, Query(description="Whose log.")]) -> str:
        """The cluster log of one node, in the product's form."""
        lab = watch.of()
        number = await _number(lab.observer, node)
        return "".join(f"{escape_controls(line)}\n" for line in logs.of_node(lab.reel.facts, lab.definition, number))

    @api.get(
        "/facts",
        tags=["records"],
        response_model=list[json_models.Fact],
        responses={200: {"content": {"text/event-stream": {}}, "description": "Facts; with `follow`, as a stream."}},
    )
    async def facts(
        node: NodeName = None,
        kind: Annotated[list[str], Query(description="Only these kinds, such as GROUP_ASSIGNED.")] = [],  # noqa: B006
        since: Annotated[int, Query(ge=0, description="Only what was recorded after that, in us since 1970.")] = 0,
        last: Annotated[int, Query(ge=1, le=MOST, description="The newest so many.")] = 1000,
        follow: Annotated[bool, Query(description="Go on with what happens, as server-sent events.")] = False,
    ) -> Any:
        """Everything that nodes have recorded, in order of time.

        With `follow`, each fact is an event of its own, whose id is its `wall_us`: a client that comes back with
        `since` misses nothing.
        """
        lab = watch.of()
        kinds = {find("fact", each, FactKind.__members__) for each in kind}
        number = await _number(lab.observer, node)

        def wanted(fact: RecordedFact) -> bool:
            if not fact.node or fact.wall_us <= since:
                return False
            return number in (NO_NODE, fact.node) and (not kinds or fact.kind in kinds)

        found = [_fact(fact, lab) for fact in lab.reel.facts if wanted(fact)][-last:]
        if not follow:
            return found
        return StreamingResponse(_stream(lab, found, lab.reel.total, wanted), media_type="text/event-stream")


async def _number(observer: Observer, name: str | None) -> NodeId:
    """The node of that name; NO_NODE where none is named. Raises Failure."""
    return NO_NODE if name is None else (await member(observer.driver, name, Role.NODE)).node


def _fact(fact: RecordedFact, lab: Lab) -> json_models.Fact:
    return {
        "node": lab.definition.node_name(fact.node),
        "sequence": fact.sequence,
        "wall_us": fact.wall_us,
        "monotonic_us": fact.monotonic_us,
        "kind": fact.kind,
        "event_id": fact.event_id,
        "reason": fact.reason,
        "about": dict(fact.about),
    }


async def _stream(
    lab: Lab, found: list[json_models.Fact], told: int, wanted: Callable[[RecordedFact], bool]
) -> AsyncIterator[str]:
    """Server-sent events: what was `found` among the first `told` facts, then all later ones."""
    more = asyncio.Event()
    more.set()  # facts may have come while the head of the answer was sent
    with lab.listening(more.set):
        for fact in found:
            yield _event(fact)
        while True:
            try:
                async with asyncio.timeout(ALIVE_S):
                    await more.wait()
            except TimeoutError:
                yield f": {int(time.time())}\n\n"
                continue
            more.clear()
            new, told = lab.reel.since(told), lab.reel.total
            for recorded in new:
                if wanted(recorded):
                    yield _event(_fact(recorded, lab))


def _event(fact: json_models.Fact) -> str:
    return f"id: {fact['wall_us']}\nevent: fact\ndata: {json.dumps(fact)}\n\n"


def _post(api: APIRouter, watch: Watch, action: Action) -> None:
    async def act(wanted: Any) -> Answer:
        done = await watch.of().do(action, wanted)
        return Answer(text=done.text, then=done.then, command=done.command)

    act.__annotations__["wanted"] = action.model
    endpoint: Callable[[Any], Awaitable[Answer]] = act
    api.add_api_route(
        f"/{action.name}",
        endpoint,
        methods=["POST"],
        tags=[action.kind],
        summary=action.summary,
        description=action.description,
        operation_id=action.name,
        openapi_extra={"requestBody": {"content": {"application/json": {"example": dict(action.example)}}}},
    )
