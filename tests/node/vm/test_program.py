"""Programs in VMs."""

import asyncio
import contextlib
import socket
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from model.cluster.vocabulary import FencingToken, NodeId, VmHealth
from model.formats import canonical_json
from node.core.vm.health import HALT
from node.vm.host import VmHost
from node.vm.interface import VmEnvironment
from node.vm.program import OFFER, BadProgram, MigratableProgram, ProgramFile, find_marked, load
from tests.node.vm.served_vm import FIRST, LUN, Lab, San, get, lab, start_of
from tests.runtime.process.other_user import as_other_user, needs_root

SERVES = """
import os, subprocess, sys, time
child = subprocess.Popen(["sleep", "600"], start_new_session=True)
print(os.environ["HVC_VM"], os.environ["HVC_FENCING_TOKEN"], os.environ["HVC_DISK"], child.pid, flush=True)
line = '{"ready": true, "ports": {"shop": 4711}, "details": {"child": "%d"}}' % child.pid
os.write(int(os.environ["HVC_READY_FD"]), line.encode() + b"\\n")
time.sleep(600)
"""


def is_running(pid: str) -> bool:
    """Return True if a process is alive. A killed process loses its environment before it disappears."""
    try:
        return Path(f"/proc/{pid}/environ").read_bytes() != b""
    except OSError:
        return False


async def wait_until_running(pid: str) -> None:
    """Wait until `is_running` is True; the environment is also empty during `exec`. Raises TimeoutError."""
    async with asyncio.timeout(10):
        while not is_running(pid):  # noqa: ASYNC110  (there is no event to wait for)
            await asyncio.sleep(0.01)


@contextlib.asynccontextmanager
async def with_program(program: ProgramFile) -> AsyncIterator[Lab]:
    """Run a VM host that has this program in VM G1."""
    made: Lab

    def started(group: str, fencing_token: FencingToken, address: str) -> None:
        made.started[(group, fencing_token)] = address
        made.changed.set()

    def stopped(group: str, fencing_token: FencingToken, cause: str, reason: str) -> None:
        made.stopped.append((group, fencing_token, cause, reason))
        made.changed.set()

    san = San()
    placement = VmEnvironment(NodeId(1), "HyperV-1")
    host = VmHost(
        placement,
        san.submit_of("a"),
        on_started=started,
        on_stopped=stopped,
        disk_timeout_us=60_000_000,
        programs={"G1": program},
        on_frozen=lambda *_: None,
        on_paused=lambda *_: None,
        on_damage=lambda *_: None,
        on_disks=lambda *_: None,
    )
    made = Lab(san, host)
    try:
        yield made
    finally:
        await host.close()


@pytest.mark.system
async def test_program_and_its_children_run_only_as_long_as_the_vm(tmp_path: Path) -> None:
    log = tmp_path / "log"
    async with with_program(ProgramFile("process", (sys.executable, "-c", SERVES), str(log))) as node:
        node.host.start(start_of("G1", FIRST, LUN))
        assert await node.online("G1") == "http://127.0.0.1:4711"
        vm, fencing_token, disk, child = log.read_text().split()
        assert (vm, fencing_token) == ("G1", "1")
        assert (await get(f"{disk}/"))[0] == 200
        await wait_until_running(child)
        assert node.host.break_vm("G1", "crash")
        assert [stop[2] for stop in node.stopped] == ["crashed"]
        assert not is_running(child)


@pytest.mark.system
async def test_halted_vm_seems_well_and_crashes_if_no_reset_follows(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.vm.virtual_machine.HALT_S", 0.01)
    async with with_program(ProgramFile("process", (sys.executable, "-c", SERVES), str(tmp_path / "log"))) as node:
        node.host.start(start_of("G1", FIRST, LUN))
        await node.online("G1")
        assert node.host.break_vm("G1", HALT)
        injected = node.host.injected("G1", FIRST)
        assert injected is not None
        assert injected.health is VmHealth.WELL
        await node.until(lambda: bool(node.stopped))
        assert [stop[2] for stop in node.stopped] == ["crashed"]


async def fencing_token_of(disk: str) -> object:
    """Return the fencing token of the VM run that serves this journal URL."""
    _, about = await get(f"{disk}/")
    assert isinstance(about, dict)
    return about["fencing_token"]


@pytest.mark.system
async def test_program_survives_live_migration_with_its_port_and_disk(tmp_path: Path) -> None:
    log = tmp_path / "log"
    file = ProgramFile("process", (sys.executable, "-c", SERVES), str(log))
    san = San()
    async with lab(san) as one, lab(san, "b", 2) as two:
        one.host.start(start_of("G1", FIRST, LUN))
        ports: asyncio.Queue[int] = asyncio.Queue()
        ends: asyncio.Queue[str] = asyncio.Queue()
        first = MigratableProgram(file, "G1", FIRST, ports.put_nowait, ends.put_nowait)
        second = MigratableProgram(file, "G1", FencingToken(2), ports.put_nowait, ends.put_nowait)
        async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
            tasks.create_task(first.run(await one.online("G1")))
            assert await ports.get() == 4711
            disk, child = log.read_text().split()[2:]
            assert await fencing_token_of(disk) == 1
            first.freeze()
            first.release()
            san.take_over("b")
            two.host.start(start_of("G1", FencingToken(2), LUN))
            tasks.create_task(second.run(await two.online("G1", FencingToken(2)), previous=1))
            assert await ports.get() == 4711
            assert await fencing_token_of(disk) == 2
            assert log.read_text().split()[3:] == [child], "the program must not restart"
            await wait_until_running(child)
            second.end()
        assert not is_running(child)
        assert ends.empty()


@pytest.mark.system
@needs_root
async def test_another_user_can_neither_adopt_a_program_nor_offer_one(tmp_path: Path) -> None:
    """The worker's socket is abstract, so every user can connect to it, or listen under its name."""
    file = ProgramFile("process", (sys.executable, "-c", SERVES), str(tmp_path / "log"))
    loop, disk = asyncio.get_running_loop(), "http://127.0.0.1:1"
    ports: asyncio.Queue[int] = asyncio.Queue()
    program = MigratableProgram(file, "G1", FencingToken(2), ports.put_nowait, print)
    with socket.socket(socket.AF_UNIX) as listener, socket.socket(socket.AF_UNIX) as client:
        listener.setblocking(False)
        client.setblocking(False)
        with as_other_user():
            listener.bind(f"\0{program._socket_name(1)}")
            listener.listen()
        async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
            tasks.create_task(program.run(disk, previous=1))
            try:
                with (await loop.sock_accept(listener))[0] as accepted:
                    accepted.send(OFFER)
                    assert await loop.sock_recv(accepted, 1) == b""
                assert await ports.get() == 4711
                with as_other_user():
                    client.connect(f"\0{program._socket_name(2)}")
                assert await loop.sock_recv(client, 1) == b""
            finally:
                program.end()


@pytest.mark.system
async def test_program_restarts_if_source_host_does_not_release_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.vm.program.RELEASE_TIMEOUT_S", 0.1)
    log = tmp_path / "log"
    file = ProgramFile("process", (sys.executable, "-c", SERVES), str(log))
    ports: asyncio.Queue[int] = asyncio.Queue()
    first, second = (MigratableProgram(file, "G1", FencingToken(n), ports.put_nowait, pytest.fail) for n in (1, 2))
    async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
        tasks.create_task(first.run("http://127.0.0.1:1"))
        assert await ports.get() == 4711
        tasks.create_task(second.run("http://127.0.0.1:2", previous=1))
        assert await ports.get() == 4711
        assert [output.split()[:2] for output in log.read_text().splitlines()] == [["G1", "1"], ["G1", "2"]]
        first.end()
        second.end()


@pytest.mark.system
async def test_program_exit_is_reported_as_vm_crash() -> None:
    async with with_program(ProgramFile("process", (sys.executable, "-c", "raise SystemExit(7)"), "")) as node:
        node.host.start(start_of("G1", FIRST, LUN))
        await node.until(lambda: bool(node.stopped))
        _, _, cause, reason = node.stopped[0]
        assert (cause, "status 7" in reason, node.started) == ("crashed", True, {})


def test_invalid_program_file_is_rejected(tmp_path: Path) -> None:
    file = tmp_path / "program.json"
    for program, message in (
        (ProgramFile("vmware", ("x",), ""), "unknown driver"),
        (ProgramFile("process", (), ""), "requires a command"),
    ):
        file.write_bytes(canonical_json.dump(program))
        with pytest.raises(BadProgram, match=message):
            load(file)
    with pytest.raises(BadProgram, match="cannot read"):
        load(tmp_path / "none.json")
    assert find_marked("unused marker") == []
