"""The routes of the HTTP API. GET reads state; POST injects a fault or operates the cluster.

The API returns the same documents as `hvc --json`, and calls the same functions in `orchestrator.operate`.
"""

import asyncio
import json
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Annotated, Any, Final

from fastapi import APIRouter, Depends, Path, Query
from fastapi.responses import PlainTextResponse, StreamingResponse
from fastapi.security import HTTPBearer
from pydantic import BaseModel

from frontends.api.live.actions import ACTIONS, Action
from frontends.api.live.monitor import LabMonitor, LiveLab
from model.cluster.vocabulary import NO_NODE, NodeId
from model.errors import Exit, Failure, find
from model.formats.control_characters import escape_controls
from model.history.facts import FactKind
from model.history.recorded import RecordedFact
from model.operations.cluster import require_cluster
from orchestrator.driver.driver import member
from orchestrator.driver.state import ProcessRole
from orchestrator.observe.documents import json_models, json_views
from orchestrator.observe.documents.columns import Row
from orchestrator.observe.documents.json_models import Doc
from orchestrator.observe.events import logs, records
from orchestrator.observe.observer import Observer
from orchestrator.observe.tables import array_status
from orchestrator.observe.tables.inventory import NOUNS
from orchestrator.observe.why import explanation
from orchestrator.operate.nested.lab_health import lab_snapshot, lab_status

from . import computers, reference, run_routes, shutdowns, validation
from .problems import MEDIA_TYPE, ProblemDetails
from .script_session import for_caller
from .windows import routes as windows
from .windows.differences.actions import reporting
from .windows.view import AsNode, cluster_view

PREFIX: Final = "/api/v1"
KEEPALIVE_S: Final = 15.0
"""An idle event stream sends a comment at this interval."""
MAX_RESULTS: Final = 10_000
NodeName = Annotated[str | None, Query(description="Filter by node.")]
Noun = Annotated[str, Path(description=f"One of {', '.join([*NOUNS, *array_status.LISTINGS])}.")]


class ClusterStatus(json_models.Status):
    """A snapshot of a lab, with the current cluster properties."""

    properties: Annotated[dict[str, int | float | bool | str], Doc("The cluster properties, before time scaling.")]


class ActionResult(BaseModel):
    """The result of an action."""

    message: Annotated[str, Doc("What happened, for people to read.")]
    hint: Annotated[str, Doc("A suggested next step, or empty.")] = ""
    command: Annotated[str, Doc("The `hvc` command for that step, or empty.")] = ""
    warning: Annotated[str, Doc("A line for each guest of a real VM that lost its power, or empty.")] = ""
    notes: Annotated[list[str], Doc("Codes for what the message says beyond success, such as `unchanged`.")] = []


def router(monitor: LabMonitor) -> APIRouter:
    """Return the API routes for the monitored lab. They outlive it, so keep a lab's state in its `LiveLab`."""
    errors: dict[int | str, dict[str, Any]] = {
        status: {"model": ProblemDetails, "content": {MEDIA_TYPE: {}}, "description": description}
        for status, description in {
            404: "No lab is running, or it has no object with that name",
            400: "The body is not valid JSON",
            401: "The token is missing or wrong",
            403: "The token is read-only",
            409: "The cluster or a process refused the request",
            422: "The request does not match the schema",
            503: "The required process could not be reached",
            504: "The operation timed out and may still complete",
        }.items()
    }
    bearer = Depends(HTTPBearer(scheme_name="token", auto_error=False))  # only for the schema; `login` checks the token
    api = APIRouter(
        prefix=PREFIX, responses=errors, dependencies=[bearer], generate_unique_id_function=lambda route: route.name
    )
    _add_state_routes(api, monitor)
    _add_infrastructure_routes(api, monitor)
    _add_history_routes(api, monitor)
    _add_fact_route(api, monitor)
    _add_object_routes(api, monitor)
    windows.add_routes(api, monitor)
    validation.add_route(api, monitor)
    computers.add_routes(api, monitor)
    shutdowns.add_routes(api, monitor)
    run_routes.add_routes(api, monitor)
    for action in ACTIONS.values():
        _add_action_route(api, monitor, action)
    reference.complete(api)

    @api.api_route("/{rest:path}", methods=["GET", "POST", "PUT", "PATCH", "DELETE"], include_in_schema=False)
    async def not_found(rest: str) -> None:
        raise Failure(Exit.NOT_FOUND, f"no API route matches this method and the path '{rest}'", "see /docs")

    return api


async def _fresh_status(lab: LiveLab) -> json_models.Status:
    """Query the lab now, because the cached snapshot may be seconds old."""
    return await lab_status(lab.driver, await lab_snapshot(lab.observer))


def _add_state_routes(api: APIRouter, monitor: LabMonitor) -> None:
    @api.get("/cluster", tags=["read"])
    async def status() -> ClusterStatus:
        """Return the lab's health, nodes, groups, disks and quorum.

        Returns:
            A new snapshot. A process that does not respond leaves its values null.
        """
        lab = monitor.require_lab()
        snapshot = await lab_snapshot(lab.observer)
        properties = snapshot.properties
        values = {name: getattr(properties, name) for name in properties.__slots__}
        return {**await lab_status(lab.driver, snapshot), "properties": values}

    @api.get("/nodes", tags=["read"])
    async def nodes() -> list[json_models.Node]:
        """List the nodes with their states, votes and failed links.

        Returns:
            Every node of the lab file, including evicted ones.
        """
        return (await _fresh_status(monitor.require_lab()))["nodes"]

    @api.get("/groups", tags=["read"])
    async def groups() -> list[json_models.Group]:
        """List the VMs and other roles with their states and owners.

        Returns:
            The groups, or an empty list if no node responds.
        """
        return (await _fresh_status(monitor.require_lab()))["groups"]

    @api.get("/resources", tags=["read"])
    async def resources() -> list[json_models.OwnedResource]:
        """List the resources of all groups.

        Returns:
            The resources, or an empty list if no node responds.
        """
        return json_views.resource_rows(await monitor.require_lab().observer.snapshot())


def _add_infrastructure_routes(api: APIRouter, monitor: LabMonitor) -> None:
    @api.get("/disks", tags=["read"])
    async def disks() -> list[json_models.Lun]:
        """List the array's LUNs with their registrations and reservations.

        Returns:
            Every LUN, including those that the cluster does not use.

        Raises:
            UNREACHABLE: The array does not respond.
        """
        found = (await _fresh_status(monitor.require_lab()))["luns"]
        if found is None:
            raise Failure(Exit.UNREACHABLE, "the array is not responding", "start it with `hvc start san`")
        return found

    @api.get("/quorum", tags=["read"])
    async def quorum() -> json_models.Quorum:
        """Return the votes and the state of the witness.

        Returns:
            The quorum as the most authoritative node sees it. `held` is false if quorum is lost.

        Raises:
            UNREACHABLE: No node responds.
        """
        found = (await _fresh_status(monitor.require_lab()))["quorum"]
        if found is None:
            raise Failure(Exit.UNREACHABLE, "no node is responding", "start one with `hvc start NODE`")
        return found

    @api.get("/networks", tags=["read"])
    async def networks() -> list[json_models.Network]:
        """List the cluster networks.

        Returns:
            The networks, in the order of the lab file.
        """
        return json_views.network_rows(await monitor.require_lab().observer.poll())

    @api.get("/why/{group}", tags=["read"])
    async def why(
        group: Annotated[str, Path(description="The name of a VM or another group (case-insensitive).")],
        fencing_token: Annotated[int, Query(ge=0, description="The fencing token to explain; 0 for the latest.")] = 0,
    ) -> json_models.Explanation:
        """Explain why a group is on its node, tracing events from the root cause until the group came online.

        Returns:
            The explanation. Its `summary` is one sentence.

        Raises:
            NOT_FOUND: The lab has no such group.
            UNREACHABLE: No node's log can be read.
            FAILED: The group has never started, or no log shows that assignment.
        """
        lab = monitor.require_lab()
        result = await explanation.why(lab.observer, group, fencing_token)
        return explanation.as_document(result, lab.definition)


def _add_object_routes(api: APIRouter, monitor: LabMonitor) -> None:
    @api.get("/objects/{noun}", tags=["read"])
    async def objects(noun: Noun, as_node: AsNode = None) -> Sequence[Row]:
        """List the rows of `hvc get NOUN --json`.

        Returns:
            One dictionary per object, with the keys and values that it has in the status.

        Raises:
            NOT_FOUND: The noun is unknown.
            UNREACHABLE: The noun is one of the array's, and the array does not respond.
        """
        lab = monitor.require_lab()
        noun = find("noun", noun, [*NOUNS, *array_status.LISTINGS])
        if noun in array_status.LISTINGS:
            return array_status.LISTINGS[noun].rows(await array_status.query(lab.observer))
        if as_node is not None:
            await cluster_view(lab, as_node)
        snapshot = await lab_snapshot(lab.observer)
        if NOUNS[noun].needs_cluster:
            require_cluster(snapshot.definition)
        return NOUNS[noun].rows(snapshot, await lab.driver.addresses())

    @api.get("/objects/{noun}/{name}", tags=["read"])
    async def get_object(
        noun: Noun,
        name: Annotated[str, Path(description="The value of the first column (case-insensitive).")],
        as_node: AsNode = None,
    ) -> Row:
        """Return the first row of `hvc get NOUN NAME --json`.

        Returns:
            The object, as `objects` lists it.

        Raises:
            NOT_FOUND: The noun is unknown, or there is no such object.
            UNREACHABLE: The array or the nodes, which would know the object, do not respond.
        """
        listed = await objects(noun, as_node)
        table = NOUNS.get(noun.lower()) or array_status.LISTINGS[noun.lower()]
        rows = {str(table.columns[0].value(row)): row for row in reversed(listed)}
        if not rows and noun.lower() in NOUNS and not (await monitor.require_lab().observer.poll()).replies:
            raise Failure(Exit.UNREACHABLE, "no node is responding", "start one with `hvc start NODE`")
        return rows[find(noun, name, rows)]


def _add_history_routes(api: APIRouter, monitor: LabMonitor) -> None:
    @api.get("/events", tags=["records"])
    async def events(
        node: NodeName = None,
        id: Annotated[int | None, Query(description="Filter by Windows event ID.")] = None,
        last: Annotated[
            int, Query(ge=1, le=MAX_RESULTS, description="Return at most this many of the newest entries.")
        ] = 1000,
    ) -> list[json_models.Event]:
        """Return the Windows event log of the cluster, oldest first.

        Returns:
            The matching events.

        Raises:
            NOT_FOUND: The lab has no such node.
        """
        lab = monitor.require_lab()
        node_id = await _node_id(lab.observer, node)
        recorded = [fact for fact in await lab.current_facts() if fact.node]
        found = [
            logs.row(entry, lab.definition)
            for entry in logs.entries(recorded, lab.definition)
            if node_id in (NO_NODE, entry.fact.node) and id in (None, entry.event.id)
        ]
        return found[-last:]

    @api.get("/log", tags=["records"], response_class=PlainTextResponse)
    async def log(
        node: Annotated[str, Query(description="The node whose log to return.")],
        minutes: Annotated[int, Query(ge=0, description="Return only this many of the last minutes; 0 for all.")] = 0,
        local_time: Annotated[bool, Query(description="Use local time instead of GMT.")] = False,
    ) -> str:
        """Return a node's cluster log in the format of Get-ClusterLog.

        Returns:
            The text of the log.

        Raises:
            NOT_FOUND: The lab has no such node.
        """
        lab = monitor.require_lab()
        number = await _node_id(lab.observer, node)
        begin_us = time.time_ns() // 1000 - minutes * 60_000_000 if minutes else 0
        recent = (fact for fact in await lab.current_facts() if fact.wall_us >= begin_us)
        return "".join(
            f"{escape_controls(line)}\n" for line in logs.of_node(recent, lab.definition, number, local_time)
        )


def _add_fact_route(api: APIRouter, monitor: LabMonitor) -> None:
    @api.get(
        "/facts",
        tags=["records"],
        response_model=list[json_models.Fact],
        responses={200: {"content": {"text/event-stream": {}}}},
    )
    async def facts(
        node: NodeName = None,
        kind: Annotated[list[str], Query(description="Filter by kind, such as GROUP_ASSIGNED.")] = [],  # noqa: B006
        since: Annotated[int, Query(ge=0, description="Only facts after this time (microseconds since 1970).")] = 0,
        last: Annotated[
            int, Query(ge=1, le=MAX_RESULTS, description="Return at most this many of the newest entries.")
        ] = 1000,
        follow: Annotated[
            bool, Query(description="Stream the facts as server-sent events. To resume, pass the last id as `since`.")
        ] = False,
    ) -> Any:
        """Return the facts that the nodes recorded, oldest first.

        Returns:
            The matching facts.

        Raises:
            NOT_FOUND: The node or the kind is unknown.
        """
        lab = monitor.require_lab()
        kinds = {find("fact", kind_name, FactKind.__members__) for kind_name in kind}
        number = await _node_id(lab.observer, node)

        def matches(fact: RecordedFact) -> bool:
            if not fact.node or fact.wall_us <= since:
                return False
            return number in (NO_NODE, fact.node) and (not kinds or fact.kind in kinds)

        found = [records.as_model(fact, lab.definition) for fact in await lab.current_facts() if matches(fact)][-last:]
        if not follow:
            return found
        return StreamingResponse(_stream(lab, found, lab.fact_log.total, matches), media_type="text/event-stream")


async def _node_id(observer: Observer, name: str | None) -> NodeId:
    """Return the id of the named node, or NO_NODE for None. Raises Failure."""
    return NO_NODE if name is None else (await member(observer.driver, name, ProcessRole.NODE)).node


async def _stream(
    lab: LiveLab, found: list[json_models.Fact], cursor: int, matches: Callable[[RecordedFact], bool]
) -> AsyncIterator[str]:
    """Yield server-sent events for `found`, then for each matching fact after position `cursor`."""
    more = asyncio.Event()
    more.set()  # facts may have arrived while the response headers were sent
    with lab.listening(more.set):
        for fact in found:
            yield _event(fact)
        while True:
            try:
                async with asyncio.timeout(KEEPALIVE_S):
                    await more.wait()
            except TimeoutError:
                yield f": {int(time.time())}\n\n"
                continue
            more.clear()
            new, cursor = lab.fact_log.since(cursor), lab.fact_log.total
            for recorded in new:
                if matches(recorded):
                    yield _event(records.as_model(recorded, lab.definition))


def _event(fact: json_models.Fact) -> str:
    return f"id: {fact['wall_us']}\nevent: fact\ndata: {json.dumps(fact)}\n\n"


def _add_action_route(api: APIRouter, monitor: LabMonitor, action: Action) -> None:
    async def act(body: Any, as_node: AsNode = None) -> ActionResult:
        if as_node is not None:
            await cluster_view(monitor.require_lab(), as_node)
        async with reporting(monitor.require_lab(), action.name, dict(body)):
            done = await monitor.require_lab().run(action, body)
        warnings = map(for_caller, done.warnings)
        return ActionResult(
            message=done.text, hint=done.then, command=done.command, warning="\n".join(warnings), notes=list(done.notes)
        )

    act.__annotations__["body"] = action.model
    endpoint: Callable[[Any], Awaitable[ActionResult]] = act
    api.add_api_route(
        f"/{action.name}",
        endpoint,
        methods=["POST"],
        tags=[action.kind],
        summary=action.summary,
        description=action.description,
        operation_id=action.name,
        response_description="What happened, and a suggested next step.",
    )
