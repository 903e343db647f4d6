"""One thing that was chosen: what it is, why it is so, and everything that can be done to it."""

from __future__ import annotations

import html
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, Literal

from nicegui import ui

from frontends.api.feed.actions import ACTIONS
from frontends.api.feed.scene import Scene
from frontends.api.feed.watch import Lab
from orchestrator.errors import Failure, unexpected
from orchestrator.observe import causes, explanation
from orchestrator.observe.records import RecordedFact, with_node_names
from orchestrator.operate.done import Done

# ----------------------------------------------------------------------------------------------------------------------
# What can be done to a thing, as buttons: the label, the action, what it is asked with, and when that makes sense.


@dataclass(frozen=True, slots=True)
class Offer:
    """One button, under its heading. `lives`: how the process has to live for it; empty: however it does."""

    heading: str
    label: str
    action: str
    body: Mapping[str, Any] = field(default_factory=dict)
    lives: tuple[str, ...] = ()


def offers(kind: str, name: str, scene: Scene) -> list[Offer]:
    """Everything that can be done to a thing of that kind, whether it makes sense now or not."""
    match kind:
        case "node":
            return _process(name) + _node(name)
        case "process":
            return _process(name)
        case "group":
            return _group(name, scene)
        case _:
            return []


def _process(name: str) -> list[Offer]:
    alive, body = ("running", "unknown"), {"name": name}
    return [
        Offer("Break", "Kill", "kill", body, ("running", "frozen", "unknown")),
        Offer("Break", "Freeze", "freeze", body, alive),
        Offer("Mend", "Thaw", "thaw", body, ("frozen",)),
        Offer("Mend", "Start", "start", body, ("dead",)),
    ]


def _node(name: str) -> list[Offer]:
    alive = ("running", "unknown")
    cuts = {
        "Cut heartbeat network A": ["bus:A"],
        "Cut from all nodes": ["bus", "peers"],
        "Cut from the array": ["array"],
    }
    return [
        *(Offer("Break", label, "cut", {"name": name, "links": wires}, alive) for label, wires in cuts.items()),
        Offer("Mend", "Heal all wires", "heal", {"name": name}, alive),
        Offer("Plan", "Drain", "pause", {"name": name, "drain": True}, alive),
        Offer("Plan", "Resume", "resume", {"name": name, "failback": "immediate"}, alive),
        Offer("Plan", "Stop politely", "stop", {"name": name}, alive),
    ]


def _group(name: str, scene: Scene) -> list[Offer]:
    group = scene["groups"][name]
    found = [
        *(Offer("Move", f"To {node}", "move", {"vm": name, "to": node}) for node in scene["nodes"]),
        Offer("Plan", "Take offline", "offline", {"name": name}),
        Offer("Plan", "Bring online", "online", {"name": name}),
    ]
    if group["kind"] != "VM":
        return found
    breaks = {"Crash it": "crash", "Hang it": "hang", "Crash its application": "application"}
    return [*(Offer("Break", label, "break-vm", {"vm": name, "fault": how}) for label, how in breaks.items()), *found]


def sensible(offer: Offer, name: str, scene: Scene) -> bool:
    """Whether a button makes sense now."""
    if offer.action == "move":
        return offer.body["to"] != scene["groups"][name]["owner"] and not scene["groups"][name]["to"]
    if offer.action in ("online", "offline"):
        return (scene["groups"][name]["state"] in ("Offline", "Failed")) == (offer.action == "online")
    if offer.action == "break-vm":
        return scene["groups"][name]["state"] == "Online"
    if not offer.lives:
        return True
    life = scene["nodes"][name]["process"] if name in scene["nodes"] else scene["processes"].get(name, "unknown")
    if life not in offer.lives:
        return False
    if offer.action == "resume":
        return scene["nodes"][name]["state"] == "Paused"
    return True


# ----------------------------------------------------------------------------------------------------------------------
# The panel.

ABOUT_NODE: Final = frozenset(
    {
        "NODE_DOWN", "NODE_UP", "NODE_ISOLATED", "NODE_QUARANTINED", "NODE_PAUSED", "NODE_EVICTED", "NODE_UNREACHABLE",
        "CONNECTION_LOST", "QUORUM_LOST", "NODE_LEAVING", "LEADER_ELECTED", "SERVICE_STARTED",
    }
)  # fmt: skip
"""What explains how a node is."""
STEPS: Final = 60
"""Facts of an account that are shown; `hvc why` tells all."""


class Answers:
    """What came of the buttons that were pressed, a line for each. A line stays until a button is pressed while no
    action is under way, so a slow action does not hide the refusal of a later one.
    """

    def __init__(self) -> None:
        self._lines: list[tuple[Literal["wait", "good", "bad"], str]] = []

    def expect(self, label: str) -> int:
        """A button was pressed. Returns the number of its line."""
        if all(look != "wait" for look, _ in self._lines):
            self._lines.clear()
        self._lines.append(("wait", f"{label} ..."))
        return len(self._lines) - 1

    def give(self, line: int, look: Literal["good", "bad"], text: str) -> None:
        """The action of that line has ended."""
        self._lines[line] = look, text

    async def report(self, label: str, action: Callable[[], Awaitable[Done]], show: Callable[[str], object]) -> None:
        """Run an action on a line of its own, and call `show` with the HTML before and after it.

        The line ends however the action ends. Anything but a `Failure` is raised again, so that NiceGUI logs it.
        """
        line = self.expect(label)
        show(self.html())
        try:
            self.give(line, "good", (await action()).line())
        except Failure as failure:
            self.give(line, "bad", str(failure))
        except BaseException as error:
            self.give(line, "bad", f"{label}: {unexpected(error)}")
            raise
        finally:
            show(self.html())

    def html(self) -> str:
        """A paragraph for each line."""
        return "".join(f"<p class='{look}'>{html.escape(text)}</p>" for look, text in self._lines)


class Panel:
    """The panel of one thing. Built once, so that a button that has the focus keeps it; then brought up to date."""

    def __init__(self, lab: Lab, kind: str, name: str) -> None:
        self._lab, self._kind, self._name = lab, kind, name
        self._shown: object = None
        self._answers = Answers()
        ui.html(f"<h2>{html.escape(title(kind, name))}</h2>", sanitize=False)
        self._what = ui.html(sanitize=False)
        self._done = ui.html(sanitize=False).props('role="status"')
        self._buttons: list[tuple[Offer, ui.button]] = []
        headings: dict[str, ui.element] = {}
        for offer in offers(kind, name, lab.scene):
            if offer.heading not in headings:
                ui.html(f"<h3>{offer.heading}</h3>", sanitize=False)
                headings[offer.heading] = ui.element("div").classes("buttons")
            with headings[offer.heading]:
                button = ui.button(offer.label, on_click=lambda _, offer=offer: self._do(offer))
                self._buttons.append((offer, button.props("outline dense no-caps padding='xs sm'")))
        self._why = ui.html(sanitize=False)
        self.update()

    def update(self) -> None:
        """Show how it is now."""
        scene = self._lab.scene
        look = _look(self._kind, self._name, scene)
        if look == self._shown:
            return
        self._shown = look
        self._what.set_content(f"<p>{html.escape(what(self._kind, self._name, scene))}</p>")
        for offer, button in self._buttons:
            button.set_enabled(sensible(offer, self._name, scene))
        self._why.set_content(self._because())

    async def _do(self, offer: Offer) -> None:
        """Do what a button says, and say what came of it."""
        action = ACTIONS[offer.action]
        await self._answers.report(
            offer.label,
            lambda: self._lab.do(action, action.model.model_validate(dict(offer.body))),
            self._done.set_content,
        )

    def _because(self) -> str:
        if self._kind == "group":
            return _account(self._lab, self._name)
        if self._kind == "node":
            number = self._lab.scene["nodes"][self._name]["id"]
            mine = [fact for fact in reversed(self._lab.reel.facts) if _about(fact, number)]
            return _facts(self._lab, mine[:6])
        return ""


def title(kind: str, name: str) -> str:
    """What a thing is called."""
    names = {"san": "SAN array", "bus-A": "Heartbeat network A", "bus-B": "Heartbeat network B"}
    return f"LUN {name}" if kind == "lun" else names.get(name, name)


def _look(kind: str, name: str, scene: Scene) -> object:
    """Everything that the panel of a thing depends on, as a value of its own."""
    match kind:
        case "node":
            return dict(scene["nodes"][name]), dict(scene["cluster"])
        case "group":
            return dict(scene["groups"][name])
        case "lun":
            return dict(scene["luns"][name])
        case _:
            return scene["processes"].get(name)


def what(kind: str, name: str, scene: Scene) -> str:
    """How a thing is, in a sentence."""
    match kind:
        case "node":
            node = scene["nodes"][name]
            parts = [f"{name} is {node['state'].lower()}"]
            if node["process"] in ("dead", "frozen"):
                parts.append(f"its process is {node['process']}")
            if scene["cluster"]["leader"] == name:
                parts.append("it leads the cluster")
            parts.append("it has a vote" if node["vote"] else "it has no vote now")
            if node["cut"]:
                parts.append(f"these wires do not work: {', '.join(node['cut'])}")
            return f"{'; '.join(parts)}."
        case "group":
            group = scene["groups"][name]
            where = f" on {group['owner']}" if group["owner"] else ""
            moving = f"; it is moving to {group['to']}" if group["to"] else ""
            return f"{name} is {group['state'].lower()}{where}, fencing token {group['generation']}{moving}."
        case "lun":
            lun = scene["luns"][name]
            held = f"{lun['holder']} alone may write to it" if lun["holder"] else "nobody has reserved it"
            return f"It is the disk of {lun['use']}; {held}."
        case _:
            return f"It is {scene['processes'].get(name, 'unknown')}."


def _about(fact: RecordedFact, node: int) -> bool:
    return fact.kind in ABOUT_NODE and node in ((fact.number("peer"),) if "peer" in fact.about else (fact.node,))


def _facts(lab: Lab, facts: list[RecordedFact]) -> str:
    rows = "".join(f"<li>{html.escape(with_node_names(fact.reason, lab.definition))}</li>" for fact in facts)
    return f"<h3>Why</h3><ul>{rows}</ul>" if rows else ""


def _account(lab: Lab, group: str) -> str:
    """Why a group is where it is, as a sentence and as the chain behind it."""
    account = causes.explain([fact for fact in lab.reel.facts if fact.node], lab.definition, group)
    if account is None:
        if lab.reel.dropped:
            return "<h3>Why</h3><p>It was placed before the oldest fact that the console keeps.</p>"
        return "<h3>Why</h3><p>Nobody has recorded it yet.</p>"
    sentence = html.escape(explanation.summary(account, lab.definition))
    steps = "".join(
        f"<li><b>{(step.fact.wall_us - account.zero_us) / 1e6:+.3f} s</b> "
        f"{html.escape(lab.definition.node_name(step.fact.node))}: "
        f"{html.escape(with_node_names(step.fact.reason, lab.definition))}</li>"
        for step in account.steps[:STEPS]
    )
    return f"<h3>Why</h3><p>{sentence}</p><details><summary>Step by step</summary><ol>{steps}</ol></details>"
