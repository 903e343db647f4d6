"""Derives `hvc` commands from the definitions of operations and faults."""

import asyncio
import tomllib
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

import click

from frontends.cli.terminal import complete
from frontends.cli.terminal.options import (
    WAIT,
    LabSelector,
    fault_json_option,
    lab_options,
    print_result,
    progress,
    result_json_option,
    result_of,
)
from model import operations as op
from model.errors import Exit, Failure
from model.formats.toml_resources import TEXT_PROPERTIES
from model.operations.definition import ActionValue, Field, Ref, usage
from model.reply_codes import ReplyNote

_COMPLETIONS: Final = {
    Ref.NODE: complete.nodes,
    Ref.GROUP: complete.groups,
    Ref.ANY_GROUP: complete.groups,
    Ref.VM: complete.groups,
    Ref.VM_OR_VHD: complete.groups,
    Ref.GROUP_OR_RESOURCE: complete.groups,
    Ref.VOLUME: complete.volumes,
    Ref.DISK: complete.volumes,
    Ref.PROCESS: complete.processes,
    Ref.PROCESS_OR_DOMAIN: complete.processes_and_domains,
    Ref.NODE_OR_DOMAIN: complete.nodes_and_domains,
    Ref.LINK: complete.links,
    Ref.GUESTS: complete.groups,
}
_METAVARS: Final = {
    Ref.NODE: "NODE",
    Ref.GROUP: "VM",
    Ref.ANY_GROUP: "VM",
    Ref.VM: "VM",
    Ref.VM_OR_VHD: "VM",
    Ref.GROUP_OR_RESOURCE: "VM",
    Ref.GROUP_SET: "SET",
    Ref.PROCESS: "NAME",
    Ref.PROCESS_OR_DOMAIN: "NAME",
    Ref.NODE_OR_DOMAIN: "NODE",
}
_TRUST: Final = click.option(
    "--trust", is_flag=True, help="Allow the resources to reach outside the lab, such as to run a command."
)
_LIST_SETTINGS: Final = (*op.OWNER_LISTS, "anti_affinity_class_names", "monitored_services")


def perform(selector: LabSelector, operation: op.Operation, wait_s: float | None = None) -> None:
    """Perform an operation on the selected lab and print its result.

    Raises Failure. Its status is TIMEOUT if the operation continues after `wait_s`, unless that is 0.
    """
    operation.check()
    from orchestrator.operate import operations  # imports gRPC, which would slow down `hvc --help`

    result = result_of(selector, lambda observer: operations.perform(observer, operation, wait_s, progress))
    if wait_s and ReplyNote.CONTINUES in result.notes:
        raise Failure(Exit.TIMEOUT, f"timed out after {wait_s:g} s: {result.line(selector.options())}", code="timeout")
    print_result(selector, result)


def _allow(selector: LabSelector, operation: op.ResourceEdit) -> None:
    """Store the owner's consent to the resources that an operation defines. Raises Failure."""
    operation.check()
    from orchestrator.observe.observer import Observer
    from orchestrator.operate.consent import allow_operation

    async def work() -> None:
        async with Observer(selector.driver()) as observer:
            await allow_operation(observer, operation)

    asyncio.run(work())


def add_commands(group: click.Group) -> None:
    """Add a command for each operation that belongs to `group` and has no hand-written command there."""
    for kind in op.OPERATIONS.values():
        parent, _, name = kind.SPEC.command.rpartition(" ")
        if parent == group.name and name not in group.commands:
            group.add_command(command(kind))


def command(
    kind: type[ActionValue], *options: Any, run: Callable[..., None] | None = None, without: str = "", several: str = ""
) -> click.Command:
    """Return the command for an operation or fault.

    `run` replaces `perform`, and also gets the values of `options`. They stand in for the field named by `without`.
    The argument named by `several` takes a list, and `run` then gets an action for each of its values.
    """
    offered = [field for field in kind.offered_fields() if field.name != without]

    def callback(selector: LabSelector, wait_s: float | None = None, **values: Any) -> None:
        for field in offered:
            if field.type is dict:
                values[field.name] = dict(map(_setting, values[field.name]))
            elif field.default is True:
                values[field.name] = not values[field.name]
        fields = {field.name: values.pop(field.name) for field in offered}
        handler: Callable[..., None] = run or perform
        if several:
            handler(selector, [kind(**fields | {several: value}) for value in fields[several]], wait_s, **values)
            return
        action = kind(**fields)
        if isinstance(action, op.ResourceEdit) and values.pop("trust"):
            _allow(selector, action)
        handler(selector, action, wait_s, **values)

    json_option: Any = result_json_option if issubclass(kind, op.Operation) else fault_json_option
    function: Any = json_option(lab_options(callback))
    function = WAIT(function) if kind.SPEC.lasts else function
    function = _TRUST(function) if issubclass(kind, op.ResourceEdit) else function
    parameters = [_parameter(field, is_repeated=field.name == several) for field in offered]
    for parameter in reversed([*parameters, *options]):
        function = parameter(function)
    text = kind.description().partition("\n\nRaises:")[0]
    examples = "\n".join(kind.SPEC.usage or (kind.from_values(kind.SPEC.example).command_line(),))
    return click.command(kind.SPEC.command.rpartition(" ")[2], help=f"{text}\n\n\b\n{examples}")(function)


def _parameter(field: Field, *, is_repeated: bool) -> Any:
    """Return the decorator that adds a field to a command."""
    option, many = field.option, is_repeated or field.type in (tuple, dict)
    settings: dict[str, Any] = {"required": field.required, "metavar": field.cli and field.cli.metavar}
    if field.ref is not None:
        settings["shell_complete"] = _COMPLETIONS.get(field.ref)
        settings["metavar"] = settings["metavar"] or _METAVARS.get(field.ref)
    if not field.required and field.default not in ((), {}) and field.default is not True:
        settings["default"] = field.default
    if field.choices:
        settings["type"] = click.Choice(field.choices, case_sensitive=False)
    elif field.type in (int, float, bool):
        settings["type"] = field.type
    if is_repeated:
        settings["metavar"] += "..."
    if not option:
        settings["metavar"] = settings["metavar"] or ("KEY=VALUE..." if field.type is dict else None)
        return click.argument(field.name, nargs=-1 if many else 1, **settings)
    text = field.description + (" Repeatable." if many else "")
    if field.default is True:
        text = field.cli.help if field.cli is not None else text
    is_flag = field.type is bool and (not field.nullable or "/" in option)
    shown = isinstance(field.default, str) and bool(field.default)
    return click.option(option, field.name, multiple=many, is_flag=is_flag, help=text, show_default=shown, **settings)


def _setting(text: str) -> tuple[str, Any]:
    """Parse KEY=VALUE. The value is TOML; unquoted text is a string or, for some keys, a comma-separated list."""
    key, equals, value = (part.strip() for part in text.partition("="))
    is_list = key.replace("-", "_") in (*op.OWNER_LISTS, *_LIST_SETTINGS)
    if not equals or not key or (is_list and not value):
        raise usage(f"invalid setting {text!r}", "write KEY=VALUE, such as priority=high; KEY=default resets it")
    if value.startswith("{"):  # the key is the name of a resource, or `properties`
        with suppress(ValueError):
            return key, tomllib.loads(f"value = {value}")["value"]
    key, words = key.replace("-", "_"), [word.strip() for word in value.split(",")]
    if key in op.OWNER_LISTS and value != op.DEFAULT:
        return key, words
    if key in TEXT_PROPERTIES and not value.startswith(("'", '"')):
        return key, value  # `false` is a command, too
    try:
        return key, tomllib.loads(f"value = {value.lower() if value.lower() in ('true', 'false') else value}")["value"]
    except ValueError:
        return key, words if key in _LIST_SETTINGS and value != op.DEFAULT else value
