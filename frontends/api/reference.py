"""Completes the OpenAPI description of each route from its docstring and from `examples.toml`.

A docstring may end with a `Returns:` section, and with a `Raises:` section whose entries are names of `Exit`. They
become the descriptions of the responses. `tools/client.py` turns the result into the Python client's docstrings.
"""

import ast
import re
import tomllib
from pathlib import Path
from typing import Any, Final

from fastapi import APIRouter
from fastapi.routing import APIRoute
from pydantic import BaseModel

from model.errors import Exit
from model.operations import OPERATIONS
from model.operations.definition import ActionValue
from model.scenario.faults import interactive_faults, request_key

from .problems import http_status


def _call(kind: type[ActionValue]) -> str:
    arguments = ", ".join(f"{request_key(kind, name)}={value!r}" for name, value in kind.SPEC.example.items())
    return f">>> result = cluster.{kind.NAME.replace('-', '_')}({arguments})\n"


EXAMPLES: Final[dict[str, str]] = {name: _call(kind) for name, kind in (OPERATIONS | interactive_faults()).items()} | {
    operation: example
    for operations, example in tomllib.loads(Path(__file__).with_name("examples.toml").read_text("utf-8")).items()
    for operation in operations.split()
}
"""A session with the Python client for each operation id: from `examples.toml`, or else from the definition."""
RENAMED: Final = {"reset": "reset_lab"}
"""The client's `reset` calls this operation, and then returns the status."""


def method_name(operation: str) -> str:
    """Return the name of the Python client's method for an operation id."""
    return RENAMED.get(operation, operation.replace("-", "_"))


def example_body(operation: str, model: type[BaseModel]) -> dict[str, Any]:
    """Return the request body of the first call of an operation in its example."""
    code = "\n".join(re.findall(r"^(?:>>>|\.\.\.) (.*)", EXAMPLES[operation], re.MULTILINE))
    calls = (node for node in ast.walk(ast.parse(code)) if isinstance(node, ast.Call))
    own = (call for call in calls if ast.unparse(call.func) == f"cluster.{method_name(operation)}")
    call = min(own, key=lambda route: route.lineno)
    arguments = dict(zip(model.model_fields, call.args, strict=False))
    arguments |= {str(keyword.arg): keyword.value for keyword in call.keywords}
    return {name: ast.literal_eval(value) for name, value in arguments.items()}


def complete(api: APIRouter) -> None:
    """Add the result, the errors and the example to each route that has an example."""
    for route in api.routes:
        if isinstance(route, APIRoute) and route.unique_id in EXAMPLES:
            _complete(route)


def _complete(route: APIRoute) -> None:
    text, _, raises = route.description.partition("\n\nRaises:\n")
    route.description, _, returns = text.partition("\n\nReturns:\n")
    route.response_description = " ".join(returns.split()) or route.response_description
    errors = {name: " ".join(why.split()) for name, why in re.findall(r"^    (\w+): (.*(?:\n {8}.*)*)", raises, re.M)}
    for status in {http_status(Exit[name]) for name in errors}:
        reasons = (why for name, why in errors.items() if http_status(Exit[name]) is status)
        route.responses[status] = {**route.responses[status], "description": " ".join(reasons)}
    route.openapi_extra = {
        "x-errors": [{"exit_code": int(Exit[name]), "description": why} for name, why in errors.items()],
        "x-codeSamples": [{"lang": "Python", "source": EXAMPLES[route.unique_id]}],
    }
    if route.body_field is not None:
        model = route.body_field.field_info.annotation
        assert isinstance(model, type), "every request body has a model"
        example = example_body(route.unique_id, model)
        route.openapi_extra["requestBody"] = {"content": {"application/json": {"example": example}}}
