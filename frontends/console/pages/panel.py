"""The side panel of the selected item: its state, the reasons for it, and its action buttons."""

from __future__ import annotations

import html
from collections.abc import Awaitable, Callable
from typing import Final, Literal

from nicegui import ui

from frontends.api.live.actions import ACTIONS
from frontends.api.live.monitor import LiveLab
from frontends.api.live.scene import Scene
from orchestrator.errors import Failure, unexpected
from orchestrator.observe import causes, explanation
from orchestrator.observe.records import RecordedFact, with_node_names
from orchestrator.operate.done import Done

from .buttons import ActionButton, buttons_for, is_enabled

NODE_FACTS: Final = frozenset(
    {
        "NODE_DOWN", "NODE_UP", "NODE_ISOLATED", "NODE_QUARANTINED", "NODE_PAUSED", "NODE_EVICTED", "NODE_UNREACHABLE",
        "CONNECTION_LOST", "QUORUM_LOST", "NODE_LEAVING", "LEADER_ELECTED", "SERVICE_STARTED",
    }
)  # fmt: skip
"""The kinds of facts that explain a node's state."""
MAX_STEPS: Final = 60
"""The number of explanation steps shown. `hvc why` shows all of them."""


class ActionResults:
    """The results of button clicks, one line each.

    Lines are cleared on the next click, unless an action is still running. That way a slow action cannot hide the
    message that a later action was refused.
    """

    def __init__(self) -> None:
        self._lines: list[tuple[Literal["wait", "good", "bad"], str]] = []

    def begin(self, label: str) -> int:
        """Add a pending line and return its index."""
        if all(state != "wait" for state, _ in self._lines):
            self._lines.clear()
        self._lines.append(("wait", f"{label} ..."))
        return len(self._lines) - 1

    def finish(self, line: int, state: Literal["good", "bad"], text: str) -> None:
        """Replace a pending line with its result."""
        self._lines[line] = state, text

    async def report(self, label: str, action: Callable[[], Awaitable[Done]], show: Callable[[str], object]) -> None:
        """Run an action, report it on its own line, and call `show` with the HTML when it starts and ends.

        The line is completed even if the action fails. Any exception other than `Failure` is re-raised, so that NiceGUI
        logs it.
        """
        line = self.begin(label)
        show(self.html())
        try:
            self.finish(line, "good", (await action()).line())
        except Failure as failure:
            self.finish(line, "bad", str(failure))
        except BaseException as error:
            self.finish(line, "bad", f"{label}: {unexpected(error)}")
            raise
        finally:
            show(self.html())

    def html(self) -> str:
        """Return one paragraph per line."""
        return "".join(f"<p class='{state}'>{html.escape(text)}</p>" for state, text in self._lines)


class Panel:
    """The panel of one item. It is updated in place, so that a focused button keeps the focus."""

    def __init__(self, lab: LiveLab, kind: str, name: str) -> None:
        self._lab, self._kind, self._name = lab, kind, name
        self._shown: object = None
        self._results = ActionResults()
        ui.html(f"<h2>{html.escape(title(kind, name))}</h2>", sanitize=False)
        self._description = ui.html(sanitize=False)
        self._done = ui.html(sanitize=False).props('role="status"')
        self._buttons: list[tuple[ActionButton, ui.button]] = []
        headings: dict[str, ui.element] = {}
        for spec in buttons_for(kind, name, lab.scene):
            if spec.heading not in headings:
                ui.html(f"<h3>{spec.heading}</h3>", sanitize=False)
                headings[spec.heading] = ui.element("div").classes("buttons")
            with headings[spec.heading]:
                button = ui.button(spec.label, on_click=lambda _, spec=spec: self._do(spec))
                self._buttons.append((spec, button.props("outline dense no-caps padding='xs sm'")))
        self._why = ui.html(sanitize=False)
        self.update()

    def update(self) -> None:
        """Refresh the panel if the item has changed."""
        scene = self._lab.scene
        state = _item_state(self._kind, self._name, scene)
        if state == self._shown:
            return
        self._shown = state
        self._description.set_content(f"<p>{html.escape(describe(self._kind, self._name, scene))}</p>")
        for spec, button in self._buttons:
            button.set_enabled(is_enabled(spec, self._name, scene))
        self._why.set_content(self._reasons())

    async def _do(self, spec: ActionButton) -> None:
        action = ACTIONS[spec.action]
        await self._results.report(
            spec.label,
            lambda: self._lab.run(action, action.model.model_validate(dict(spec.body))),
            self._done.set_content,
        )

    def _reasons(self) -> str:
        if self._kind == "group":
            return _explain_group(self._lab, self._name)
        if self._kind == "node":
            number = self._lab.scene["nodes"][self._name]["id"]
            facts = [fact for fact in reversed(self._lab.fact_log.facts) if _about(fact, number)]
            return _facts(self._lab, facts[:6])
        return ""


def title(kind: str, name: str) -> str:
    """Return an item's display name."""
    names = {"san": "SAN array", "bus-A": "Heartbeat network A", "bus-B": "Heartbeat network B"}
    return f"LUN {name}" if kind == "lun" else names.get(name, name)


def _item_state(kind: str, name: str, scene: Scene) -> object:
    """Return a copy of the state that an item's panel depends on."""
    match kind:
        case "node":
            return dict(scene["nodes"][name]), dict(scene["cluster"])
        case "group":
            return dict(scene["groups"][name])
        case "lun":
            return dict(scene["luns"][name])
        case _:
            return scene["processes"].get(name)


def describe(kind: str, name: str, scene: Scene) -> str:
    """Describe an item's state in one sentence."""
    match kind:
        case "node":
            node = scene["nodes"][name]
            parts = [f"{name} is {node['state'].lower()}"]
            if node["process"] in ("dead", "frozen"):
                parts.append(f"its process is {node['process']}")
            if scene["cluster"]["leader"] == name:
                parts.append("it is the leader")
            parts.append("it has a vote" if node["vote"] else "it has no vote")
            if node["cut"]:
                parts.append(f"links down: {', '.join(node['cut'])}")
            return f"{'; '.join(parts)}."
        case "group":
            group = scene["groups"][name]
            where = f" on {group['owner']}" if group["owner"] else ""
            moving = f"; it is moving to {group['to']}" if group["to"] else ""
            return f"{name} is {group['state'].lower()}{where}, fencing token {group['generation']}{moving}."
        case "lun":
            lun = scene["luns"][name]
            reservation = f"reserved by {lun['holder']}" if lun["holder"] else "not reserved"
            return f"Used by {lun['use']}; {reservation}."
        case _:
            return f"Process state: {scene['processes'].get(name, 'unknown')}."


def _about(fact: RecordedFact, node: int) -> bool:
    return fact.kind in NODE_FACTS and node in ((fact.number("peer"),) if "peer" in fact.about else (fact.node,))


def _facts(lab: LiveLab, facts: list[RecordedFact]) -> str:
    rows = "".join(f"<li>{html.escape(with_node_names(fact.reason, lab.definition))}</li>" for fact in facts)
    return f"<h3>Why</h3><ul>{rows}</ul>" if rows else ""


def _explain_group(lab: LiveLab, group: str) -> str:
    """Return the explanation of a group's placement as HTML."""
    account = causes.explain([fact for fact in lab.fact_log.facts if fact.node], lab.definition, group)
    if account is None:
        if lab.fact_log.dropped:
            return "<h3>Why</h3><p>It was placed before the oldest fact that the console keeps.</p>"
        return "<h3>Why</h3><p>No placement has been recorded yet.</p>"
    sentence = html.escape(explanation.summary(account, lab.definition))
    steps = "".join(
        f"<li><b>{(step.fact.wall_us - account.zero_us) / 1e6:+.3f} s</b> "
        f"{html.escape(lab.definition.node_name(step.fact.node))}: "
        f"{html.escape(with_node_names(step.fact.reason, lab.definition))}</li>"
        for step in account.steps[:MAX_STEPS]
    )
    return f"<h3>Why</h3><p>{sentence}</p><details><summary>Step by step</summary><ol>{steps}</ol></details>"
