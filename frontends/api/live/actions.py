"""The faults and operations that the API and the console offer.

The request schema of an operation or fault is derived from its fields. That of a procedure, such as a rolling update,
is derived from its function in `orchestrator.operate`: parameter names, defaults and `Annotated` descriptions. The
docstring is the description of the route; see `frontends.api.reference`.
"""

import inspect
import typing
from annotationlib import Format
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from types import NoneType
from typing import Annotated, Any, Final, Literal, get_args, get_origin

from pydantic import BaseModel, ConfigDict, Field, create_model

from model.operations import OPERATIONS, Operation
from model.scenario.faults import Fault, interactive_faults, request_key
from orchestrator.observe.observer import Observer
from orchestrator.operate.cluster import nodes
from orchestrator.operate.done import OperationResult, Wait
from orchestrator.operate.faults import commands, injection
from orchestrator.operate.operations import perform
from orchestrator.operate.procedures import rolling_update, whole_cluster
from orchestrator.operate.storage import volumes

_INJECTED: Final = {"observer", "driver", "progress"}
"""Parameters that the server supplies. They are not part of the request body."""


@dataclass(frozen=True, slots=True)
class Action:
    """An action. `kind` is its OpenAPI tag, and `run` performs it with a body that `model` has validated."""

    name: str
    kind: str
    description: str
    model: type[BaseModel]
    run: Callable[[Observer, BaseModel], Awaitable[OperationResult]]

    @property
    def summary(self) -> str:
        """The first line of the description."""
        return self.description.partition("\n")[0]


def _of_definition(kind: type[Operation | Fault]) -> Action:
    offered = {request_key(kind, field.name): field for field in kind.offered_fields()}
    fields = {}
    for key, field in offered.items():
        hint = Sequence[str] if field.type is tuple else field.hint
        required = field.required or field.name == "target"  # a request never means the whole lab by omission
        fields[key] = _field(hint, ... if required else field.default, field.description)
    if kind.SPEC.lasts:
        fields["wait_s"] = _field(get_args(Wait)[0], None, get_args(Wait)[1])

    async def run(observer: Observer, body: BaseModel) -> OperationResult:
        values = dict(body)
        wait_s = values.pop("wait_s", None)
        action = kind.from_values({offered[key].name: value for key, value in values.items()})
        if isinstance(action, Fault):
            return await commands.inject(action, observer.driver, observer)
        return await perform(observer, action, wait_s)

    return Action(kind.NAME, kind.SPEC.tag, kind.description(), _model(kind.NAME, fields), run)


def _of_function(name: str, kind: str, function: Callable[..., Awaitable[OperationResult]]) -> Action:
    # The types of the injected parameters may be imported only for type checking.
    parameters = inspect.signature(function, annotation_format=Format.FORWARDREF).parameters
    fields: dict[str, Any] = {}
    for key in (parameter for parameter in parameters if parameter not in _INJECTED):
        annotation = parameters[key].annotation
        hint, *notes = get_args(annotation) if get_origin(annotation) is Annotated else (annotation,)
        default = parameters[key].default
        fields[key] = _field(hint, ... if default is inspect.Parameter.empty else default, *notes)

    async def run(observer: Observer, body: BaseModel) -> OperationResult:
        arguments = dict(body)
        injected = {"observer": observer, "driver": observer.driver}
        return await function(**{key: value for key, value in injected.items() if key in parameters}, **arguments)

    return Action(name, kind, inspect.cleandoc(function.__doc__ or ""), _model(name, fields), run)


def _model(name: str, fields: dict[str, Any]) -> type[BaseModel]:
    title = "".join(part.capitalize() for part in name.split("-"))
    return create_model(title, __config__=ConfigDict(extra="forbid", strict=True), **fields)


def _field(hint: Any, default: Any, description: str | None = None) -> tuple[Any, Any]:
    """Return a pydantic field definition."""
    if get_origin(hint) is typing.Union and NoneType in get_args(hint):
        hint = typing.Union[tuple(_field(arm, None)[0] for arm in get_args(hint))]  # noqa: UP007
    if get_origin(hint) is Literal and all(type(value) is int for value in get_args(hint)):
        hint = Annotated[int, Field(ge=min(get_args(hint)), le=max(get_args(hint)))]  # a Literal would accept True as 1
    return hint, Field(default, description=description)


_ACTIONS: Final = (
    *map(_of_definition, interactive_faults().values()),
    *map(_of_definition, OPERATIONS.values()),
    _of_function(
        "clear-quarantine", "node", injection.clear_quarantine
    ),  # replaces the operation, to start the node too
    _of_function("restart", "node", injection.restart),
    _of_function("clear-node", "node", nodes.clear),
    _of_function("resume-vm", "group", volumes.resume_vm),
    _of_function("stop-cluster", "cluster", whole_cluster.stop_cluster),
    _of_function("start-cluster", "cluster", whole_cluster.start_cluster),
    _of_function("update", "cluster", rolling_update.update),
    _of_function("wait", "lab", whole_cluster.wait),
    _of_function("reset", "lab", whole_cluster.reset),
)
ACTIONS: Final = {action.name: action for action in _ACTIONS}
