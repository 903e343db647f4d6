"""Hosts resources inside the monitor. Each has its own thread, so a hung resource does not block the others.

Calls to one resource run in order. TERMINATE runs immediately and cancels all earlier calls. Every call gets one
reply, unless its entry point never returns, which the node detects with DeadlockTimeout.

`TYPES` maps Windows Server's resource type names to implementations. Role services are imported when first brought
online, so that the monitor starts quickly.
"""

import queue
import sys
import threading
import traceback
from collections.abc import Callable, Mapping
from importlib import import_module
from typing import Final, cast

from model.cluster.resources import EntryPoint

from .protocol import MAX_REASON, Call, CallReply
from .types import CannotRun, GenericApplication, RecordOnly, ResourceEntryPoints, Script, generic_service, ip_address


def _lazy(module: str, name: str) -> Callable[[Mapping[str, str]], ResourceEntryPoints]:
    def make(properties: Mapping[str, str]) -> ResourceEntryPoints:
        return cast("ResourceEntryPoints", getattr(import_module(f"node.rhs.{module}"), name)(properties))

    return make


TYPES: Final[dict[str, Callable[[Mapping[str, str]], ResourceEntryPoints]]] = {
    "IP Address": ip_address,
    "Network Name": RecordOnly,
    "Generic Application": GenericApplication,
    "Generic Service": generic_service,
    "Generic Script": Script,
    "Database": _lazy("services.database", "DatabaseService"),
    "File Server": _lazy("services.file_server", "FileServer"),
    "Print Spooler": _lazy("services.print_spooler", "PrintSpooler"),
    "Web Server": _lazy("services.web_server", "WebServer"),
}


_TERMINATED: Final = "the resource was terminated while coming online"

SendReply = Callable[[CallReply], None]


class HostedResource:
    """One resource and its worker thread."""

    def __init__(self, call: Call, send: SendReply) -> None:
        self._name = call.name
        self._send = send
        self._calls: queue.SimpleQueue[tuple[int, Call]] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._epoch = 0
        self._resource: ResourceEntryPoints | None = None
        threading.Thread(target=self._work, name=call.name, daemon=True).start()

    def submit(self, call: Call) -> None:
        """Execute a call asynchronously."""
        if call.entry is EntryPoint.TERMINATE:
            with self._lock:
                self._epoch += 1
            threading.Thread(target=self._terminate, args=(call,), name=f"terminate {self._name}", daemon=True).start()
        else:
            self._calls.put((self._epoch, call))

    def _terminate(self, call: Call) -> None:
        self._reply(call, self.end())

    def end(self) -> str:
        """Terminate the resource. Return an error message, or "" on success."""
        resource = self._resource
        return "" if resource is None else _error_of(resource.terminate)

    def _work(self) -> None:
        while True:
            epoch, call = self._calls.get()
            if epoch != self._epoch:
                self._reply(call, "the call was cancelled because the resource was terminated")
                continue
            error_text = self._execute(call, epoch)
            if epoch != self._epoch and call.entry is EntryPoint.ONLINE:
                self.end()  # the resource came online after it was terminated
                error_text = _TERMINATED
            serves = getattr(self._resource, "serves", "") if call.entry is EntryPoint.ONLINE else ""
            if serves and not error_text:
                self._send(CallReply(call.token, True, f"it serves at {serves}", serves))
            else:
                self._reply(call, error_text)

    def _execute(self, call: Call, epoch: int) -> str:
        """Call the entry point. Return an error message, or "" on success."""
        if call.entry is EntryPoint.ONLINE:
            factory = TYPES.get(call.type)
            if factory is None:
                return f"unknown resource type {call.type!r}"
            self._resource = None  # it may have had another type
            try:
                self._resource = factory(dict(call.properties))
            except (KeyError, ValueError) as error:
                return f"missing or invalid property: {error}"
            except Exception as error:  # noqa: BLE001  without a reply, the resource would stay OnlinePending
                return _describe(error)
            if epoch != self._epoch:  # TERMINATE came during the import, and found nothing to end
                return _TERMINATED
            return _error_of(self._resource.online)
        resource = self._resource
        if resource is None:
            return "" if call.entry is EntryPoint.OFFLINE else "the resource was never brought online"
        match call.entry:
            case EntryPoint.OFFLINE:
                return _error_of(resource.offline)
            case EntryPoint.LOOKS_ALIVE:
                return _alive(resource.looks_alive, "the LooksAlive check failed")
            case EntryPoint.IS_ALIVE | EntryPoint.TERMINATE:
                return _alive(resource.is_alive, "the IsAlive check failed")

    def _reply(self, call: Call, error_text: str) -> None:
        self._send(CallReply(call.token, not error_text, error_text[:MAX_REASON]))


def _error_of(entry: Callable[[], None]) -> str:
    try:
        entry()
    except Exception as error:  # noqa: BLE001  any exception from a script fails the resource
        return _describe(error)
    return ""


def _alive(entry: Callable[[], bool], failure: str) -> str:
    try:
        return "" if entry() else failure
    except Exception as error:  # noqa: BLE001  any exception from a script fails the resource
        return _describe(error)


def _describe(error: Exception) -> str:
    """Return an error message for the administrator. Unexpected exceptions are also logged with a traceback."""
    if isinstance(error, CannotRun):
        return str(error)
    traceback.print_exception(error, file=sys.stderr)
    return f"{type(error).__name__}: {error}"


class ResourceHost:
    """All resources of one monitor."""

    def __init__(self, send: SendReply) -> None:
        self._send = send
        self._hosted: dict[tuple[str, str], HostedResource] = {}

    def submit(self, call: Call) -> None:
        """Execute a call asynchronously."""
        key = (call.group, call.name)
        hosted = self._hosted.get(key)
        if hosted is None:
            hosted = self._hosted[key] = HostedResource(call, self._send)
        hosted.submit(call)
