"""Hosts resources inside the monitor. Each has its own thread, so a hung resource does not block the others.

Calls to one resource run in order. TERMINATE runs immediately and cancels the calls before it. Every call gets one
reply, unless its entry point never returns, which the node detects with DeadlockTimeout.

`TYPES` maps Windows Server's resource type names to implementations. Role services are imported when first brought
online, so that the monitor starts quickly.
"""

from __future__ import annotations

import queue
import sys
import threading
import traceback
from collections.abc import Callable, Mapping
from importlib import import_module
from typing import Final, cast

from model.cluster.resources import EntryPoint

from .protocol import MAX_REASON, SERVES, Answer, Call
from .types import Application, CannotRun, IpAddress, NetworkName, Resource, Script


def _of(module: str, name: str) -> Callable[[Mapping[str, str]], Resource]:
    def make(properties: Mapping[str, str]) -> Resource:
        return cast("Resource", getattr(import_module(f"node.rhs.{module}"), name)(properties))

    return make


TYPES: Final[dict[str, Callable[[Mapping[str, str]], Resource]]] = {
    "IP Address": IpAddress,
    "Network Name": NetworkName,
    "Generic Application": Application,
    "Generic Service": Application,
    "Generic Script": Script,
    "Database": _of("services.database", "Database"),
    "File Server": _of("services.file_services", "FileServer"),
    "Print Spooler": _of("services.print_spooler", "PrintSpooler"),
    "Virtual Machine": _of("services.virtual_machine", "VirtualMachine"),
    "Web Server": _of("services.file_services", "WebServer"),
}


Say = Callable[[Answer], None]


class Hosted:
    """One resource and its worker thread."""

    def __init__(self, call: Call, say: Say) -> None:
        self._name = call.name
        self._say = say
        self._calls: queue.SimpleQueue[tuple[int, Call]] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._life = 0
        self._resource: Resource | None = None
        threading.Thread(target=self._work, name=call.name, daemon=True).start()

    def take(self, call: Call) -> None:
        """Execute a call asynchronously."""
        if call.entry is EntryPoint.TERMINATE:
            with self._lock:
                self._life += 1
            threading.Thread(target=self._terminate, args=(call,), name=f"terminate {self._name}", daemon=True).start()
        else:
            self._calls.put((self._life, call))

    def _terminate(self, call: Call) -> None:
        self._answer(call, self.end())

    def end(self) -> str:
        """Terminate the resource. Return an error message, or "" on success."""
        resource = self._resource
        return "" if resource is None else _tried(resource.terminate)

    def _work(self) -> None:
        while True:
            life, call = self._calls.get()
            if life != self._life:
                self._answer(call, "the call was cancelled because the resource was terminated")
                continue
            wrong = self._carry_out(call)
            told = wrong or (self._told() if call.entry is EntryPoint.ONLINE else "")
            if life != self._life and call.entry is EntryPoint.ONLINE:
                self.end()  # the resource came online after it was terminated
                wrong = told = "the resource was terminated while coming online"
            self._say(Answer(call.token, not wrong, told[:MAX_REASON]))

    def _told(self) -> str:
        """Return the reply text with the resource's client address, or "" if it has none."""
        serves = getattr(self._resource, "serves", "")
        return f"{SERVES}{serves}" if serves else ""

    def _carry_out(self, call: Call) -> str:
        """Call the entry point. Return an error message, or "" on success."""
        if call.entry is EntryPoint.ONLINE:
            made = TYPES.get(call.type)
            if made is None:
                return f"unknown resource type {call.type!r}"
            try:
                self._resource = made(dict(call.properties))
            except (KeyError, ValueError) as error:
                return f"missing or invalid property: {error}"
            return _tried(self._resource.online)
        resource = self._resource
        if resource is None:
            return "" if call.entry is EntryPoint.OFFLINE else "the resource was never brought online"
        match call.entry:
            case EntryPoint.OFFLINE:
                return _tried(resource.offline)
            case EntryPoint.LOOKS_ALIVE:
                return _alive(resource.looks_alive, "the LooksAlive check failed")
            case EntryPoint.IS_ALIVE | EntryPoint.TERMINATE:
                return _alive(resource.is_alive, "the IsAlive check failed")

    def _answer(self, call: Call, wrong: str) -> None:
        self._say(Answer(call.token, not wrong, wrong[:MAX_REASON]))


def _tried(entry: Callable[[], None]) -> str:
    try:
        entry()
    except Exception as error:  # noqa: BLE001  any exception from a script fails the resource
        return _why(error)
    return ""


def _alive(entry: Callable[[], bool], no: str) -> str:
    try:
        return "" if entry() else no
    except Exception as error:  # noqa: BLE001  any exception from a script fails the resource
        return _why(error)


def _why(error: Exception) -> str:
    """Return an error message for the administrator. Unexpected exceptions are also logged with a traceback."""
    if isinstance(error, CannotRun):
        return str(error)
    traceback.print_exception(error, file=sys.stderr)
    return f"{type(error).__name__}: {error}"


class Host:
    """All resources of one monitor."""

    def __init__(self, say: Say) -> None:
        self._say = say
        self._hosted: dict[tuple[str, str], Hosted] = {}

    def take(self, call: Call) -> None:
        """Execute a call asynchronously."""
        key = (call.group, call.name)
        hosted = self._hosted.get(key)
        if hosted is None:
            hosted = self._hosted[key] = Hosted(call, self._say)
        hosted.take(call)
