"""The resources of one monitor, each with a worker of its own, so that one that hangs holds up no other.

Calls of one resource are carried out one after the other. TERMINATE overtakes them, and what it overtook takes no
effect. Every call is answered once, unless its entry point never returns: for that the node has DeadlockTimeout.

`TYPES` holds all resource types, by the names that the product shows. The code of those that serve clients is loaded
when one is first brought online, so that a monitor starts in a moment.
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
    """One resource and its worker."""

    def __init__(self, call: Call, say: Say) -> None:
        self._name = call.name
        self._say = say
        self._calls: queue.SimpleQueue[tuple[int, Call]] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._life = 0
        """How often it was terminated."""
        self._resource: Resource | None = None
        threading.Thread(target=self._work, name=call.name, daemon=True).start()

    def take(self, call: Call) -> None:
        """Carry out a call, later."""
        if call.entry is EntryPoint.TERMINATE:
            with self._lock:
                self._life += 1
            threading.Thread(target=self._terminate, args=(call,), name=f"end {self._name}", daemon=True).start()
        else:
            self._calls.put((self._life, call))

    def _terminate(self, call: Call) -> None:
        self._answer(call, self.end())

    def end(self) -> str:
        """End it at once; what went wrong, if anything did."""
        resource = self._resource
        return "" if resource is None else _tried(resource.terminate)

    def _work(self) -> None:
        while True:
            life, call = self._calls.get()
            if life != self._life:
                self._answer(call, "it was overtaken by its termination")
                continue
            wrong = self._carry_out(call)
            told = wrong or (self._told() if call.entry is EntryPoint.ONLINE else "")
            if life != self._life and call.entry is EntryPoint.ONLINE:
                self.end()  # it came online after it had been terminated
                wrong = told = "it was terminated meanwhile"
            self._say(Answer(call.token, not wrong, told[:MAX_REASON]))

    def _told(self) -> str:
        """Where a resource that has come online serves clients, if it does."""
        serves = getattr(self._resource, "serves", "")
        return f"{SERVES}{serves}" if serves else ""

    def _carry_out(self, call: Call) -> str:
        """Call the entry point; what went wrong, "" for nothing."""
        if call.entry is EntryPoint.ONLINE:
            made = TYPES.get(call.type)
            if made is None:
                return f"there is no resource type {call.type!r}"
            try:
                self._resource = made(dict(call.properties))
            except (KeyError, ValueError) as error:
                return f"its properties do not fit: {error}"
            return _tried(self._resource.online)
        resource = self._resource
        if resource is None:
            return "" if call.entry is EntryPoint.OFFLINE else "it was never brought online"
        match call.entry:
            case EntryPoint.OFFLINE:
                return _tried(resource.offline)
            case EntryPoint.LOOKS_ALIVE:
                return _alive(resource.looks_alive, "it does not look alive")
            case EntryPoint.IS_ALIVE | EntryPoint.TERMINATE:
                return _alive(resource.is_alive, "it is not alive")

    def _answer(self, call: Call, wrong: str) -> None:
        self._say(Answer(call.token, not wrong, wrong[:MAX_REASON]))


def _tried(entry: Callable[[], None]) -> str:
    try:
        entry()
    except Exception as error:  # noqa: BLE001  whatever a script raises is its resource's failure
        return _why(error)
    return ""


def _alive(entry: Callable[[], bool], no: str) -> str:
    try:
        return "" if entry() else no
    except Exception as error:  # noqa: BLE001  whatever a script raises is its resource's failure
        return _why(error)


def _why(error: Exception) -> str:
    """What an administrator reads. A mistake in a script goes to the log as well, with its traceback."""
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
        """Carry out a call, later."""
        key = (call.group, call.name)
        hosted = self._hosted.get(key)
        if hosted is None:
            hosted = self._hosted[key] = Hosted(call, self._say)
        hosted.take(call)
