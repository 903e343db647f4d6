"""The resource interface, and the resource types that need no disk: addresses, names, applications and scripts.

`hosting` calls the five entry points, which may block. `node/core/owner` acts on the results. An entry point fails by
raising an exception with a message for the administrator.
"""

import contextlib
import os
import shlex
import signal
import socket
import subprocess
import threading
import time
import uuid
from collections.abc import Mapping
from pathlib import Path
from types import ModuleType
from typing import Final, Protocol

from runtime.process import process_table

STOP_S: Final = 20.0
"""Time between SIGTERM and SIGKILL for an application; well below PendingTimeout."""
CONNECT_S: Final = 2.0
"""Timeout for connecting to a local address."""
ACCEPT_RETRY_S: Final = 0.1
BACKLOG: Final = 16
_EXIT_POLL_S: Final = 0.02
_APPLICATION_VARIABLE: Final = "HVC_APPLICATION"
"""Marks the processes of one start of an application, so that they are found after their parent has exited."""


class CannotRun(Exception):
    """An entry point failed."""


class ResourceEntryPoints(Protocol):
    """The entry points of a hosted resource."""

    def online(self) -> None:
        """Bring the resource online and return once it is ready. Any exception, usually CannotRun, is a failure."""

    def offline(self) -> None:
        """Take the resource offline and return once it has stopped."""

    def terminate(self) -> None:
        """Stop the resource immediately, even during another call."""

    def looks_alive(self) -> bool:
        """Run a quick health check."""

    def is_alive(self) -> bool:
        """Run a thorough health check."""


class IpAddress:
    """A local socket listening on `address` and `port` (0 for a free one). It is alive while it accepts connections."""

    def __init__(self, properties: Mapping[str, str]) -> None:
        self._address = (properties["address"], int(properties["port"]))
        self._listener: socket.socket | None = None

    def online(self) -> None:
        """Start listening. Raises CannotRun if the address is not local or the port is in use."""
        try:
            self._listener = listener = socket.create_server(self._address, backlog=BACKLOG)
        except OSError as error:
            raise CannotRun(f"{self._address[0]}:{self._address[1]}: {os.strerror(error.errno or 0)}") from None
        threading.Thread(target=self._accept_loop, args=(listener,), name="connections", daemon=True).start()

    def offline(self) -> None:
        listener, self._listener = self._listener, None
        if listener is not None:
            with contextlib.suppress(OSError):
                listener.shutdown(socket.SHUT_RDWR)  # close() alone would not unblock accept()
            listener.close()

    terminate = offline

    def looks_alive(self) -> bool:
        """Return True if the socket is open."""
        return self._listener is not None and self._listener.fileno() >= 0

    def is_alive(self) -> bool:
        """Return True if a test connection succeeds."""
        listener = self._listener
        if listener is None:
            return False
        try:
            with socket.create_connection(listener.getsockname()[:2], CONNECT_S):
                return True
        except OSError:
            return False

    def _accept_loop(self, listener: socket.socket) -> None:
        """Accept and close connections, so that the backlog never fills up."""
        while self._listener is listener:
            try:
                listener.accept()[0].close()
            except OSError:  # out of file descriptors, an aborted connection, or the resource went offline
                time.sleep(ACCEPT_RETRY_S)


class RecordOnly:
    """A resource that runs nothing, and is online as long as its dependencies are."""

    def __init__(self, _: Mapping[str, str]) -> None:
        self._online = False

    def online(self) -> None:
        self._online = True

    def offline(self) -> None:
        self._online = False

    terminate = offline

    def looks_alive(self) -> bool:
        return self._online

    is_alive = looks_alive


class GenericApplication:
    """A process that runs while the resource is online. The processes that it starts end with it.

    Properties: `command_line`, optional `current_directory`.
    """

    def __init__(self, properties: Mapping[str, str]) -> None:
        self._command = shlex.split(properties["command_line"])
        if not self._command:
            raise CannotRun("its command line is empty")
        self._directory = properties.get("current_directory", "/")
        self._process: subprocess.Popen[bytes] | None = None
        self._mark = uuid.uuid4().hex
        self._started: dict[int, int] = {}  # the start time of each process that it is known to have started, by pid

    def online(self) -> None:
        """Start the process without waiting for readiness. Its output goes to the monitor's log."""
        env = {**os.environ, _APPLICATION_VARIABLE: self._mark}
        try:
            self._process = subprocess.Popen(self._command, cwd=self._directory, stdin=subprocess.DEVNULL, env=env)
        except (OSError, ValueError) as error:
            raise CannotRun(f"{self._command[0]}: {error}") from None

    def offline(self) -> None:
        """Send SIGTERM to the process, and after its exit to those that it leaves. Kill the rest after STOP_S."""
        process = self._process
        if process is None:
            return
        end_s = time.monotonic() + STOP_S
        self._processes()  # now, because an orphan that has cleared its environment cannot be found
        process.send_signal(signal.SIGTERM)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(STOP_S)
        process_table.send_all(self._processes(), signal.SIGTERM)
        self._until_exit(end_s)
        self.terminate()

    def terminate(self) -> None:
        """Kill the process and all that it has started, and wait until they have released their ports and files."""
        if self._process is None:
            return
        end_s = time.monotonic() + STOP_S
        pids = self._processes()
        self._process.kill()
        while pids and time.monotonic() < end_s:  # one may have started another just before it was killed
            process_table.send_all(pids, signal.SIGKILL)
            time.sleep(_EXIT_POLL_S)
            pids = self._processes()
        self._process.wait()

    def _until_exit(self, end_s: float) -> None:
        while self._processes() and time.monotonic() < end_s:
            time.sleep(_EXIT_POLL_S)

    def _processes(self) -> list[int]:
        """Return the pids of the application's live processes, and remember them."""
        pids = process_table.with_variable(_APPLICATION_VARIABLE, self._mark)
        if self._process is not None and self._process.poll() is None:
            pids += process_table.descendants(self._process.pid)
        known = self._started | {pid: process_table.start_time(pid) for pid in pids}
        self._started = known  # replaced, because `terminate` runs in another thread
        return [pid for pid, started in known.items() if started and process_table.start_time(pid) == started]

    def looks_alive(self) -> bool:
        return self._process is not None and self._process.poll() is None

    is_alive = looks_alive


def ip_address(properties: Mapping[str, str]) -> ResourceEntryPoints:
    """Return an IP Address. Without a port, nothing listens on it. Raises CannotRun."""
    if "port" in properties:
        return IpAddress(properties)
    if properties["address"] in ("", "0.0.0.0"):
        raise CannotRun("it has no address yet")
    return RecordOnly(properties)


def generic_service(properties: Mapping[str, str]) -> ResourceEntryPoints:
    """Return a Generic Service. The services of a host are only records, so one with just a name runs nothing."""
    if "command_line" in properties:
        return GenericApplication(properties)
    if not properties["service_name"]:
        raise CannotRun("it names no service yet")
    return RecordOnly(properties)


class Script:
    """A Python file that defines online, offline, looks_alive, is_alive and terminate.

    Only `online` is required; a missing health check passes. Each function receives the private properties as a dict of
    strings, including the script's own path as `script_file`.
    """

    def __init__(self, properties: Mapping[str, str]) -> None:
        self._properties = dict(properties)
        self._file = Path(properties["script_file"])
        self._module: ModuleType | None = None

    def _load(self) -> ModuleType:
        """Run the file itself. An import would prefer bytecode in `__pycache__`, which no one has trusted."""
        if self._file.suffix != ".py" or not self._file.is_file():
            raise CannotRun(f"{self._file} does not exist or is not a Python file")
        module = ModuleType(f"resource_{self._file.stem}")
        module.__file__ = str(self._file)
        exec(compile(self._file.read_bytes(), self._file, "exec", dont_inherit=True), vars(module))
        return module

    def _call(self, name: str, *, required: bool = False) -> object:
        function = getattr(self._module, name, None)
        if function is None and required:
            raise CannotRun(f"{self._file} has no function {name}(properties)")
        return True if function is None else function(self._properties)

    def online(self) -> None:
        """Reload the script and call its `online`. No other entry point reads it, because none checks consent."""
        self._module = None
        self._module = self._load()
        if self._call("online", required=True) is False:
            raise CannotRun(f"online() in {self._file.name} returned False")

    def offline(self) -> None:
        """Call the script's `offline`, or its `terminate` if it has no `offline`."""
        name = "offline" if hasattr(self._module, "offline") else "terminate"
        if self._call(name) is False:
            raise CannotRun(f"{name}() in {self._file.name} returned False")

    def terminate(self) -> None:
        self._call("terminate")

    def looks_alive(self) -> bool:
        """Return True unless the script returns False."""
        return self._call("looks_alive") is not False

    def is_alive(self) -> bool:
        """Return True unless the script returns False."""
        return self._call("is_alive") is not False
