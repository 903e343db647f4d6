"""`make client`: writes what hvcluster-client has of the HTTP API again, from its OpenAPI document.

`hvcluster_client/calls.py`: a class for each shape that is answered, and each call twice, for programs that wait and
for those that do not. `chaoshvcluster/actions.py`: each fault and request as an action of the Chaos Toolkit. A test
fails when a file is not current.
"""

from __future__ import annotations

import re
import subprocess
import sys
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from frontends.api import service
from frontends.api.feed.watch import Watch
from frontends.api.routes import PREFIX
from orchestrator.driver.driver import Driver

ROOT: Final = Path(__file__).resolve().parents[1]
CLIENT: Final = ROOT / "clients" / "python"
FILE: Final = CLIENT / "hvcluster_client" / "calls.py"
ACTIONS: Final = CLIENT / "chaoshvcluster" / "actions.py"
HEAD: Final = '''"""Every call of hvcluster's HTTP API. Written by `make client`; changes are lost."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Mapping, Sequence
from typing import Any, Literal, TypedDict, cast
from urllib.parse import quote


def _quoted(text: str) -> str:
    """Text as a part of a path."""
    return quote(text, safe="")


'''
ACTIONS_HEAD: Final = '''"""Every fault and every request of an operator. Written by `make client`; changes are lost."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Literal

from chaoslib.types import Configuration

from hvcluster_client.calls import Answer

from .labs import lab

__all__ = NAMES


'''
PLAIN: Final = {"string": "str", "integer": "int", "number": "float", "boolean": "bool", "null": "None"}
REFERENCE: Final = "#/components/schemas/"
WIDTH: Final = 104
STREAMED: Final = "follow"
"""A parameter that changes what is answered: the client has a method of its own for that."""


def document() -> dict[str, Any]:
    """The OpenAPI document of the API."""

    def nobody() -> Driver:
        raise AssertionError("no lab is looked at")

    found: dict[str, Any] = service.application(Watch(nobody)).openapi()
    return found


def hint(schema: Mapping[str, Any], *, given: bool = False) -> str:
    """The Python type of a JSON schema. `given`: of an argument, which may be any sequence or mapping."""
    if "$ref" in schema:
        return str(schema["$ref"]).removeprefix(REFERENCE)
    if "anyOf" in schema:
        return " | ".join(hint(each, given=given) for each in schema["anyOf"])
    if "enum" in schema:
        return f"Literal[{', '.join(map(repr, schema['enum']))}]"
    match schema.get("type"):
        case "array":
            return f"{'Sequence' if given else 'list'}[{hint(schema['items'], given=given)}]"
        case "object":
            values = schema.get("additionalProperties")
            inner = hint(values, given=given) if isinstance(values, dict) else "Any"
            return f"{'Mapping' if given else 'dict'}[str, {inner}]"
        case None:
            return "Any"
        case plain:
            return PLAIN[plain]


def used(schemas: Mapping[str, Any], schema: Any) -> Iterator[str]:
    """Names of all shapes in a schema, what a shape consists of before it."""
    if isinstance(schema, dict):
        for key, value in schema.items():
            if key == "$ref":
                name = str(value).removeprefix(REFERENCE)
                yield from used(schemas, schemas[name])
                yield name
            else:
                yield from used(schemas, value)
    elif isinstance(schema, list):
        for value in schema:
            yield from used(schemas, value)


def model(name: str, schema: Mapping[str, Any]) -> Iterator[str]:
    """One shape that is answered."""
    yield f"class {name}(TypedDict):"
    yield f'    """{schema.get("description", name)}"""'
    yield ""
    for key, value in schema["properties"].items():
        yield f"    {key}: {hint(value)}"
    yield ""
    yield ""


def wrapped(text: str) -> list[str]:
    """Paragraphs in lines that fit into a docstring of a method."""
    paragraphs = (" ".join(paragraph.split()) for paragraph in text.split("\n\n"))
    return "\n\n".join(textwrap.fill(paragraph, WIDTH) for paragraph in paragraphs).splitlines()


class Call:
    """One operation of the document."""

    def __init__(self, path: str, method: str, operation: Mapping[str, Any], schemas: Mapping[str, Any]) -> None:
        self.name = str(operation["operationId"]).replace("-", "_")
        self.method, self.path = method.upper(), path.removeprefix(PREFIX)
        self.description = str(operation["description"])
        asked = [each for each in operation.get("parameters", ()) if each["name"] != STREAMED]
        self.inside = {each["name"]: each["schema"] for each in asked if each["in"] == "path"}
        self.query = {each["name"]: each["schema"] for each in asked if each["in"] == "query"}
        self.body: dict[str, Any] = {}
        needed = {each["name"] for each in asked if each.get("required")}
        if "requestBody" in operation:
            wanted = schemas[hint(operation["requestBody"]["content"]["application/json"]["schema"])]
            self.body, needed = wanted["properties"], set(wanted.get("required", ()))
        self.needed = needed
        content = operation["responses"]["200"]["content"]
        self.answer = content["application/json"]["schema"] if "application/json" in content else {"type": "string"}

    def parameters(self) -> Iterator[str]:
        """What the method takes; all but the first by name."""
        schemas = {**self.inside, **self.query, **self.body}
        for number, name in enumerate(sorted(schemas, key=lambda name: name not in self.needed)):
            if number == 1:
                yield "*"
            default = schemas[name].get("default")
            shown = "()" if default == [] else repr(default)
            yield f"{name}: {hint(schemas[name], given=True)}" + ("" if name in self.needed else f" = {shown}")

    def docstring(self, indent: str) -> Iterator[str]:
        """What the call does, and what may be written for its arguments."""
        lines = wrapped(self.description)
        notes = [
            line
            for name, schema in {**self.inside, **self.query, **self.body}.items()
            if "description" in schema
            for line in textwrap.wrap(f"`{name}`: {schema['description']}", WIDTH)
        ]
        more = [*lines[1:], *([""] if notes else []), *notes]
        yield f'{indent}"""{lines[0]}' + ("" if more else '"""')
        if more:
            yield from (f"{indent}{line}".rstrip() for line in more)
            yield f'{indent}"""'

    def action(self) -> Iterator[str]:
        """The call as a function that the Chaos Toolkit finds."""
        given = list({**self.inside, **self.query, **self.body})
        taken = ", ".join([*self.parameters(), "configuration: Configuration = None"])
        yield f"def {self.name}({taken}) -> Answer:"
        yield from self.docstring("    ")
        yield f"    return lab(configuration).{self.name}({', '.join(f'{name}={name}' for name in given)})"
        yield from ("", "")

    def text(self, *, waits: bool) -> Iterator[str]:
        """The method, for a program that waits or for one that does not."""
        taken = ", ".join(["self", *self.parameters()])
        yield f"    {'' if waits else 'async '}def {self.name}({taken}) -> {hint(self.answer)}:"
        yield from self.docstring("        ")
        path = re.sub(r"{(\w+)}", r"{_quoted(\1)}", self.path)
        sent = [repr(self.method), f"f{path!r}" if self.inside else repr(path)]
        for what, names in (("query", self.query), ("body", self.body)):
            if names:
                sent.append(f"{what}={{{', '.join(f'{name!r}: {name}' for name in names)}}}")
        call = f"self._send({', '.join(sent)})"
        yield f"        return cast({hint(self.answer)!r}, {call if waits else f'await {call}'})"
        yield ""


def texts() -> dict[Path, str]:
    """What each file has to hold."""
    found = document()
    schemas = found["components"]["schemas"]
    calls = [
        Call(path, method, operation, schemas)
        for path, operations in found["paths"].items()
        if path.startswith(PREFIX)
        for method, operation in operations.items()
    ]
    posts = [call for call in calls if call.method == "POST"]
    head = ACTIONS_HEAD.replace("NAMES", repr(sorted(call.name for call in posts)))
    actions = "\n".join(line for call in posts for line in call.action())
    return {FILE: classes(calls, schemas), ACTIONS: formatted(head + actions)}


def classes(calls: Sequence[Call], schemas: Mapping[str, Any]) -> str:
    """The shapes, and the two classes of calls."""
    lines: list[str] = []
    for name in dict.fromkeys(name for call in calls for name in used(schemas, call.answer)):
        lines += model(name, schemas[name])
    for name, waits, what in (("Calls", True, "waits for"), ("AsyncCalls", False, "awaits")):
        sends = "Any" if waits else "Awaitable[Any]"
        lines += [
            f"class {name}(ABC):",
            f'    """Every call, for a program that {what} the answer. Each raises Problem."""',
            "",
            "    @abstractmethod",
            "    def _send(self, method: str, path: str, *, query: Mapping[str, Any] | None = None,",
            f"              body: Mapping[str, Any] | None = None) -> {sends}:",
            '        """Send a call, and read its answer. Raises Problem."""',
            "",
        ]
        for call in calls:
            lines += call.text(waits=waits)
        lines.append("")
    return formatted(HEAD + "\n".join(lines))


def formatted(source: str) -> str:
    """In the house style."""
    command = [sys.executable, "-m", "ruff", "format", "--stdin-filename", str(FILE), "-"]
    return subprocess.run(command, input=source, stdout=subprocess.PIPE, text=True, check=True, cwd=ROOT).stdout


def main() -> None:
    """Write the files."""
    for path, text in texts().items():
        path.write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main()
