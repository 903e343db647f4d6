"""The action buttons of the side panel, and when each one is enabled."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from frontends.api.live.scene import Scene


@dataclass(frozen=True, slots=True)
class ActionButton:
    """A button. If `process_states` is not empty, the button is enabled only while the process is in one of them."""

    heading: str
    label: str
    action: str
    body: Mapping[str, Any] = field(default_factory=dict)
    process_states: tuple[str, ...] = ()


def buttons_for(kind: str, name: str, scene: Scene) -> list[ActionButton]:
    """Return all buttons for an item, enabled or not."""
    match kind:
        case "node":
            return _process(name) + _node(name)
        case "process":
            return _process(name)
        case "group":
            return _group(name, scene)
        case _:
            return []


def _process(name: str) -> list[ActionButton]:
    alive, body = ("running", "unknown"), {"name": name}
    return [
        ActionButton("Break", "Kill", "kill", body, ("running", "frozen", "unknown")),
        ActionButton("Break", "Freeze", "freeze", body, alive),
        ActionButton("Repair", "Thaw", "thaw", body, ("frozen",)),
        ActionButton("Repair", "Start", "start", body, ("dead",)),
    ]


def _node(name: str) -> list[ActionButton]:
    alive = ("running", "unknown")
    cuts = {
        "Cut heartbeat network A": ["bus:A"],
        "Cut from all nodes": ["bus", "peers"],
        "Cut from the array": ["array"],
    }
    return [
        *(ActionButton("Break", label, "cut", {"name": name, "links": links}, alive) for label, links in cuts.items()),
        ActionButton("Repair", "Heal all links", "heal", {"name": name}, alive),
        ActionButton("Operate", "Drain", "pause", {"name": name, "drain": True}, alive),
        ActionButton("Operate", "Resume", "resume", {"name": name, "failback": "immediate"}, alive),
        ActionButton("Operate", "Stop gracefully", "stop", {"name": name}, alive),
    ]


def _group(name: str, scene: Scene) -> list[ActionButton]:
    group = scene["groups"][name]
    found = [
        *(ActionButton("Move", f"To {node}", "move", {"vm": name, "to": node}) for node in scene["nodes"]),
        ActionButton("Operate", "Take offline", "offline", {"name": name}),
        ActionButton("Operate", "Bring online", "online", {"name": name}),
    ]
    if group["kind"] != "VM":
        return found
    breaks = {"Crash VM": "crash", "Hang VM": "hang", "Crash application": "application"}
    return [
        *(ActionButton("Break", label, "break-vm", {"vm": name, "fault": fault}) for label, fault in breaks.items()),
        *found,
    ]


def is_enabled(button: ActionButton, name: str, scene: Scene) -> bool:
    """Return True if a button applies in the current scene."""
    if button.action == "move":
        return button.body["to"] != scene["groups"][name]["owner"] and not scene["groups"][name]["to"]
    if button.action in ("online", "offline"):
        return (scene["groups"][name]["state"] in ("Offline", "Failed")) == (button.action == "online")
    if button.action == "break-vm":
        return scene["groups"][name]["state"] == "Online"
    if not button.process_states:
        return True
    state = scene["nodes"][name]["process"] if name in scene["nodes"] else scene["processes"].get(name, "unknown")
    if state not in button.process_states:
        return False
    if button.action == "resume":
        return scene["nodes"][name]["state"] == "Paused"
    return True
