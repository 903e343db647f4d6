"""The resource monitor process: resource types, scripts, hangs, crashes and cleanup."""

import asyncio
import contextlib
import os
import signal
import socket
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest
import pytest_asyncio
import structlog

from model.cluster.resources import EntryPoint, ResourceDefinition
from model.cluster.vocabulary import FencingToken
from node.core.interface.effects import CallResource
from node.rhs.monitor import Monitor
from node.rhs.protocol import Call, CallReply, decode_call, decode_reply, encode
from node.rhs.types import BACKLOG
from runtime.process import ports

pytestmark = pytest.mark.system

SCRIPT = """
from pathlib import Path
def online(properties):
    Path(properties["mark"]).write_text("online")
def offline(properties):
    Path(properties["mark"]).write_text("offline")
def terminate(properties):
    Path(properties["mark"]).write_text("terminated")
def looks_alive(properties):
    return Path(properties["mark"]).read_text() == "online"
def is_alive(properties):
    if not looks_alive(properties):
        raise RuntimeError("the marker file was changed")
    return True
"""
HANGS = """
import threading
from pathlib import Path
def online(properties):
    global mark
    mark = Path(properties["mark"])
def is_alive(properties):
    mark.touch()
    threading.Event().wait()
"""


class Node:
    """A stand-in for the node that calls a monitor and collects its replies."""

    def __init__(self) -> None:
        self.replies: dict[int, asyncio.Future[tuple[bool, str]]] = {}
        self.died: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self.monitor = Monitor(self._on_reply, self.died.set_result, structlog.get_logger())
        self._token = 0

    def _on_reply(self, reply: CallReply) -> None:
        self.replies[reply.token].set_result((reply.ok, reply.reason))

    def call(self, entry: EntryPoint, resource: ResourceDefinition) -> asyncio.Future[tuple[bool, str]]:
        """Call an entry point."""
        self._token += 1
        reply = self.replies[self._token] = asyncio.get_running_loop().create_future()
        self.monitor.call(CallResource(self._token, entry, "Shop", FencingToken(1), resource))
        return reply


@pytest_asyncio.fixture
async def node() -> AsyncIterator[Node]:
    """A node whose monitor is killed afterwards."""
    made = Node()
    yield made
    made.monitor.end()


@pytest.fixture
def script(tmp_path: Path) -> Callable[[str], ResourceDefinition]:
    """A factory that makes a Generic Script resource from source code."""

    def make(text: str) -> ResourceDefinition:
        file = tmp_path / "shop.py"
        file.write_text(text)
        properties = (("mark", str(tmp_path / "mark")), ("script_file", str(file)))
        return ResourceDefinition("Web", "Generic Script", properties)

    return make


def is_running(pid: int) -> bool:
    """Return True if a process exists and is not a zombie."""
    with contextlib.suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    return False


async def wait_for_file(file: Path) -> None:
    async with asyncio.timeout(10):
        while not file.exists():  # noqa: ASYNC110 - polls a file
            await asyncio.sleep(0.01)


async def wait_for_exit(pid: int) -> None:
    async with asyncio.timeout(10):
        while is_running(pid):  # noqa: ASYNC110 - cannot wait for a process that is not a child
            await asyncio.sleep(0.01)


def children(pid: int) -> list[int]:
    found = [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
    for entry in () if found else os.listdir("/proc"):
        with contextlib.suppress(OSError):  # the process has exited since the listing
            if entry.isdigit() and f"\nPPid:\t{pid}\n" in Path(f"/proc/{entry}/status").read_text():
                found.append(int(entry))
    return found


async def test_generic_script_entry_points_are_called_with_properties(
    node: Node, script: Callable[[str], ResourceDefinition]
) -> None:
    web = script(SCRIPT)
    mark = Path(dict(web.properties)["mark"])
    assert await node.call(EntryPoint.ONLINE, web) == (True, "")
    assert mark.read_text() == "online"
    assert await node.call(EntryPoint.LOOKS_ALIVE, web) == (True, "")
    assert await node.call(EntryPoint.IS_ALIVE, web) == (True, "")
    assert await node.call(EntryPoint.OFFLINE, web) == (True, "")
    assert mark.read_text() == "offline"
    assert (await node.call(EntryPoint.LOOKS_ALIVE, web))[0] is False
    assert await node.call(EntryPoint.IS_ALIVE, web) == (False, "RuntimeError: the marker file was changed")
    assert await node.call(EntryPoint.TERMINATE, web) == (True, "")
    assert mark.read_text() == "terminated"


async def test_failed_online_gives_a_reason_and_monitor_survives(
    node: Node, script: Callable[[str], ResourceDefinition]
) -> None:
    missing = ResourceDefinition("Other", "Generic Script", (("script_file", "/no/such.py"),))
    assert await node.call(EntryPoint.ONLINE, missing) == (False, "/no/such.py does not exist or is not a Python file")
    ok, reason = await node.call(EntryPoint.ONLINE, script("def online(p):\n    return False\n"))
    assert not ok
    assert reason == "online() in shop.py returned False"
    assert (await node.call(EntryPoint.ONLINE, ResourceDefinition("X", "Tape Drive")))[1].startswith(
        "unknown resource type"
    )
    assert (await node.call(EntryPoint.ONLINE, ResourceDefinition("Y", "IP Address")))[1].startswith(
        "missing or invalid"
    )
    assert not node.died.done()


async def test_ip_address_listens_while_online_and_fails_on_port_in_use(node: Node) -> None:
    port = ports.free(1)[0]
    address = ResourceDefinition("Address", "IP Address", (("address", "127.0.0.1"), ("port", str(port))))
    with socket.create_server(("127.0.0.1", port)):
        ok, reason = await node.call(EntryPoint.ONLINE, address)
        assert not ok
        assert str(port) in reason
    assert await node.call(EntryPoint.ONLINE, address) == (True, "")
    for _ in range(2 * BACKLOG):
        socket.create_connection(("127.0.0.1", port)).close()
    assert await node.call(EntryPoint.IS_ALIVE, address) == (True, "")
    assert await node.call(EntryPoint.OFFLINE, address) == (True, "")
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", port))


async def test_generic_application_runs_while_online_and_its_exit_is_detected(node: Node) -> None:
    sleeper = ResourceDefinition("Sleeper", "Generic Application", (("command_line", "sleep 1000"),))
    assert await node.call(EntryPoint.ONLINE, sleeper) == (True, "")
    assert await node.call(EntryPoint.IS_ALIVE, sleeper) == (True, "")
    (child,) = children(node.monitor.pid)
    os.kill(child, signal.SIGKILL)
    await wait_for_exit(child)
    assert (await node.call(EntryPoint.LOOKS_ALIVE, sleeper))[0] is False
    assert await node.call(EntryPoint.ONLINE, sleeper) == (True, "")
    (again,) = children(node.monitor.pid)
    assert await node.call(EntryPoint.OFFLINE, sleeper) == (True, "")
    assert not is_running(again)


async def test_monitor_crash_is_reported_and_kills_its_applications(node: Node) -> None:
    sleeper = ResourceDefinition("Sleeper", "Generic Application", (("command_line", "sleep 1000"),))
    await node.call(EntryPoint.ONLINE, sleeper)
    first = node.monitor.pid
    (child,) = children(first)
    os.kill(first, signal.SIGKILL)
    assert await node.died == "its process exited"
    await wait_for_exit(child)
    assert await node.call(EntryPoint.ONLINE, sleeper) == (True, "")
    assert node.monitor.pid not in (0, first)


WORKERS = {
    "in the process group": "sh worker.sh",
    "in its own process group": "timeout 300 sh worker.sh",
    "as a daemon": "setsid --fork sh worker.sh",
}


async def start_with_worker(node: Node, folder: Path, command: str) -> tuple[ResourceDefinition, int]:
    """Start an application whose script runs a worker with this command. Return it, and the worker's pid."""
    (folder / "worker.sh").write_text("echo $$ >new; mv new pid; exec sleep 300")
    (folder / "app.sh").write_text(f"{command} & while :; do sleep 0.1; done")
    properties = (("command_line", "sh app.sh"), ("current_directory", str(folder)))
    application = ResourceDefinition("Wrapper", "Generic Application", properties)
    assert await node.call(EntryPoint.ONLINE, application) == (True, "")
    await wait_for_file(folder / "pid")
    return application, int((folder / "pid").read_text())


@pytest.mark.parametrize("entry", [EntryPoint.OFFLINE, EntryPoint.TERMINATE])
@pytest.mark.parametrize("command", [*WORKERS.values(), "env -i /bin/sh worker.sh"])
async def test_application_ends_with_the_processes_that_it_has_started_and_no_others(
    node: Node, tmp_path: Path, command: str, entry: EntryPoint
) -> None:
    other = ResourceDefinition("Sleeper", "Generic Application", (("command_line", "sleep 1000"),))
    await node.call(EntryPoint.ONLINE, other)
    application, worker = await start_with_worker(node, tmp_path, command)
    assert await node.call(entry, application) == (True, "")
    assert not is_running(worker)
    assert await node.call(EntryPoint.IS_ALIVE, other) == (True, "")


@pytest.mark.parametrize("command", WORKERS.values(), ids=WORKERS)
async def test_monitor_crash_kills_the_workers_of_its_applications(node: Node, tmp_path: Path, command: str) -> None:
    _, worker = await start_with_worker(node, tmp_path, command)
    os.kill(node.monitor.pid, signal.SIGKILL)
    await node.died
    await wait_for_exit(worker)


async def test_hung_call_blocks_neither_other_resources_nor_terminate(
    node: Node, script: Callable[[str], ResourceDefinition]
) -> None:
    web = script(HANGS)
    await node.call(EntryPoint.ONLINE, web)
    stuck = node.call(EntryPoint.IS_ALIVE, web)
    await wait_for_file(Path(dict(web.properties)["mark"]))
    name = ResourceDefinition("Name", "Network Name")
    assert await node.call(EntryPoint.ONLINE, name) == (True, "")
    assert await node.call(EntryPoint.TERMINATE, web) == (True, "")
    assert not stuck.done()
    node.monitor.restart("a call has not returned")
    assert await node.died == "its process exited"
    assert not stuck.done()


def test_monitor_and_applications_exit_when_the_node_pipe_closes() -> None:
    monitor = subprocess.Popen(
        [sys.executable, "-m", "node.rhs"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, process_group=0
    )
    assert monitor.stdin is not None
    assert monitor.stdout is not None
    call = Call(1, EntryPoint.ONLINE, "Shop", "Sleeper", "Generic Application", (("command_line", "sleep 1000"),))
    monitor.stdin.write(encode(call))
    monitor.stdin.flush()
    assert decode_reply(monitor.stdout.readline()) == CallReply(1, True, "")
    (child,) = children(monitor.pid)
    monitor.stdin.close()
    assert monitor.wait() == -signal.SIGKILL
    asyncio.run(wait_for_exit(child))
    monitor.stdout.close()


def test_calls_and_replies_round_trip_as_single_lines() -> None:
    call = Call(7, EntryPoint.IS_ALIVE, "Shop\n", "W e b", "Generic Script", (("a", "b\nc"),))
    assert encode(call).count(b"\n") == 1
    assert decode_call(encode(call)) == call
    reply = CallReply(7, False, "no\nanswer")
    assert decode_reply(encode(reply)) == reply
