"""Renders the reference of the scenario steps, from the definitions of the operations and faults."""

import json
from collections.abc import Iterator

from model.operations import OPERATIONS, Operation
from model.operations.definition import Field, Ref
from model.scenario.actions import describe_action, name_of
from model.scenario.faults import FAULTS, Fault, GuestFault
from model.scenario.old_spellings import OLD_STEPS
from model.values import replace

INTRODUCTION = """\
# Operations in scenarios

Every operation is a step of a [scenario file](scenarios.md#operations). `do` names the operation, and its fields are
further keys of the step. A field that names a node also accepts a role, such as `"leader"`.
"""
FAULTS_INTRODUCTION = """\
# Faults in scenarios

Every fault is a step of a [scenario file](scenarios.md#faults). `do` names the fault, and its fields are further keys
of the step. A role is `"leader"`, `"a follower"`, `"owner of D1"` or `"holder of the witness"`.
"""
_HEAD = ("| Key | Value | Default | Description |", "|---|---|---|---|")
_PROCESSES = "; `san`, `witness`, `switch`, or a broker such as `bus-A`"
_DOMAINS = "; or a [site or rack](scenarios.md#sites-and-racks)"
_TARGETS = {
    Ref.NODE: "",
    Ref.PROCESS: _PROCESSES,
    Ref.NODE_OR_DOMAIN: _DOMAINS,
    Ref.PROCESS_OR_DOMAIN: f"; `all` nodes{_PROCESSES}{_DOMAINS}",
}
_TYPES = {float: "number", str: "text", int: "integer", bool: "boolean", tuple: "list", dict: "table"}


def render() -> str:
    """Return the page of the operations."""
    return "\n".join([INTRODUCTION, *(line for name in sorted(OPERATIONS) for line in _section(OPERATIONS[name]))])


def render_faults() -> str:
    """Return the page of the faults."""
    lines = [FAULTS_INTRODUCTION]
    for name in sorted(FAULTS):
        lines += _section(FAULTS[name])
    lines += ["## Earlier spellings", "", "These steps are still read.", "", "| `do` | stands for |", "|---|---|"]
    for name, fault in OLD_STEPS.items():
        lines.append(f"| `{name}` | `{describe_action(fault)}` |")
    return "\n".join([*lines, ""])


def _section(kind: type[Operation | Fault]) -> Iterator[str]:
    summary = " ".join(kind.description().partition("\n\n")[0].split())
    fields = [field for field in kind.fields() if not field.measured]
    if issubclass(kind, Fault):
        fields = [_in_step(kind, field) for field in fields]
        if kind.SIMULATED_ONLY:
            summary += f" Simulator only: {kind.SIMULATED_ONLY}."
        if issubclass(kind, GuestFault) and kind.NEEDS_GUEST:
            summary += " Not in the simulator, which runs no guest operating system."
    yield from (f"## `{name_of(kind)}`", "", summary, "")
    if fields:
        yield from (*_HEAD, *map(_row, fields), "")


def _in_step(kind: type[Fault], field: Field) -> Field:
    """Describe a fault's target as a step takes it. Unlike a command, a step knows roles."""
    if field.name != "target" or field.ref not in _TARGETS:
        return field
    text = f"A node, by name{' or role' * kind.TAKES_ROLES}{_TARGETS[field.ref]}."
    return replace(field, description=text if field.required else f"{text} Default: all nodes.")


def _row(field: Field) -> str:
    value = ", ".join(f"`{json.dumps(choice)}`" for choice in field.choices) or _TYPES[field.type]
    if field.between is not None:
        value += f" {field.between}"
    default = "required" if field.required else "" if field.default is None else f"`{json.dumps(field.default)}`"
    return f"| `{field.name}` | {value} | {default} | {field.description} |"
