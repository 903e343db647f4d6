"""The dialogs that create a VM, and that set the priority and the owners of a VM or role."""

import contextlib
import itertools
from collections.abc import Callable, Iterator
from typing import Any, Final

from nicegui import ui

from frontends.api.live.monitor import LiveLab
from frontends.console.pages.results import ResultBox
from frontends.console.pages.widgets import button, card
from frontends.console.state.commands import from_form, move_targets
from frontends.console.state.items import whole_scene
from frontends.console.state.rows import priority_title
from model import operations as op
from model.cluster.policy import Priority
from model.errors import Failure
from model.operations.groups import DEFAULT
from orchestrator.observe.documents.json_views import UNUSED

FIELD: Final = "dense outlined options-dense stack-label"


@contextlib.contextmanager
def _form(
    lab: LiveLab, results: ResultBox, title: str, verb: str, operation: Callable[[], op.Operation | None]
) -> Iterator[None]:
    """Open a dialog with the fields that the block creates. It shows the command of `operation`, and runs it."""

    def show_command() -> None:
        accept.disable()
        if (chosen := operation()) is None:
            command.set_text("Nothing has changed yet.")
            return
        try:
            chosen.check()
        except Failure as failure:
            command.set_text(str(failure))
        else:
            command.set_text(from_form(lab, chosen).text)
            accept.enable()

    async def run() -> None:
        accept.disable()
        dialog.close()
        if (chosen := operation()) is not None:
            with page:  # the dialog is deleted before the operation ends
                await results.run([from_form(lab, chosen)])

    page = ui.context.client.content
    with page, ui.dialog(value=True) as dialog, ui.element("div").classes("form"), card(title) as fields:
        yield
        with ui.element("code"):
            command = ui.label()
        with ui.element("div").classes("buttons"):
            button("Cancel", dialog.close)
            accept = button(verb, run, kind="primary")
    dialog.props["aria-label"] = title
    dialog.on("hide", dialog.delete)
    for field in fields:
        if isinstance(field, ui.input | ui.select | ui.checkbox):
            field.on_value_change(show_command)
    show_command()


def new_vm(lab: LiveLab, results: ResultBox) -> None:
    """Ask for the values of a new VM, and create it."""
    scene = whole_scene(lab)
    taken = {name.lower() for name in scene["groups"]}
    default = op.AddVm(next(f"VM{number}" for number in itertools.count(1) if f"vm{number}" not in taken))
    places = {"": "Automatic", op.NEW_LUN: "A new LUN"}
    places |= {volume.name: volume.name for volume in lab.definition.volumes}
    for number, lun in scene["luns"].items():
        if lun["use"] in UNUSED:
            places[f"LUN{number}"] = f"LUN {number} (its contents are erased)"
    hosts = {"": "Automatic"} | {host: host for host in move_targets(scene, "")}

    def operation() -> op.AddVm:
        return op.AddVm(
            name.value or "",
            storage.value,
            size=size.value or "",
            memory=memory.value or "",
            node=node.value or None,
            clustered=not scene["cluster"]["bare"],
        )

    with _form(lab, results, "New VM", "Create", operation):
        name = ui.input("Name", value=default.name).props("dense outlined autofocus")
        memory = ui.input("Memory", value=default.memory).props("dense outlined")
        size = ui.input("Disk size", value=default.size).props("dense outlined")
        storage = ui.select(places, label="Storage", value="").props(FIELD)
        node = ui.select(hosts, label="Host", value="").props(FIELD)


async def set_policy(lab: LiveLab, name: str, results: ResultBox) -> None:
    """Ask for a group's priority, owners and failback, and change those that the visitor has changed."""
    snapshot = await lab.observer.poll()  # the monitor's snapshot may precede the last change
    group = snapshot.group(name)
    if group is None:
        ui.notify(f"No node reports the settings of {name}; see the overview for the cause.", type="negative")
        return
    definition = snapshot.definition
    nodes = [node.name for node in definition.nodes]
    priorities = {_priority_key(priority): priority_title(priority) for priority in reversed(Priority)}
    before: dict[str, Any] = {
        "priority": _priority_key(group.policy.priority),
        "preferred": [definition.node_name(node) for node in group.preferred],
        "possible": [definition.node_name(node) for node in group.possible],
        "auto_failback": group.policy.auto_failback,
    }
    fields: dict[str, ui.select | ui.checkbox] = {}

    def operation() -> op.SetGroup | None:
        changed = {key: field.value for key, field in fields.items() if field.value != before[key]}
        if not changed:
            return None
        return op.SetGroup(name, {key: DEFAULT if value == [] else value for key, value in changed.items()})

    with _form(lab, results, f"Priority and owners of {name}", "Save", operation):
        fields["priority"] = ui.select(priorities, label="Priority", value=before["priority"]).props(FIELD)
        labels = {"preferred": "Preferred owners, in the order chosen", "possible": "Possible owners (none means all)"}
        for key, label in labels.items():
            fields[key] = ui.select(nodes, label=label, value=list(before[key]), multiple=True).props(FIELD)
        fields["auto_failback"] = ui.checkbox("Fail back to a preferred owner", value=before["auto_failback"])


def _priority_key(priority: Priority) -> str:
    return priority.name.lower().replace("_", "-")
