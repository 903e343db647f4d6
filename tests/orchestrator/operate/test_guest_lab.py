"""Tests for the guest cluster driver. An operation on a guest node affects its whole VM, but not its host."""

import asyncio
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from model import operations as op
from model.cluster.vocabulary import FencingToken
from model.errors import Failure
from model.lab import lab_file
from node.vm.program import MigratableProgram, ProgramFile
from orchestrator.driver import processes
from orchestrator.driver.driver import member
from orchestrator.driver.state import (
    MARK,
    LabDir,
    ProcessRecord,
    ProcessRole,
    ProcessSpec,
    ProcessState,
    process_state,
)
from orchestrator.launch import plan
from orchestrator.observe.observer import Observer
from orchestrator.operate.cluster import nodes
from orchestrator.operate.nested.drivers import LocalNestedDriver
from orchestrator.operate.operations import perform
from runtime.process import guest_signals
from runtime.process.process_table import start_time
from runtime.process.system import boot_id
from tests.support.nested_lab import LAB


@pytest.fixture
def guests(tmp_path: Path) -> LocalNestedDriver:
    """A host lab and guest cluster that are recorded but have no processes."""
    directory = LabDir(tmp_path / "HOSTS")
    lab = lab_file.parse(LAB)
    for lab_directory in (directory, directory.nested_dir("GUESTS")):
        lab_directory.make()
    directory.save(plan.runtime_of(lab, directory, False, 0, 0, ""))
    return LocalNestedDriver(directory.nested_dir("GUESTS"))


@pytest.fixture
def machine(guests: LocalNestedDriver) -> Iterator[list[int]]:
    """The pids of a stand-in for G1 and of its child process."""
    marks = {MARK: str(guests.hosts.directory.path), "HVC_VM": "G1", "HVC_FENCING_TOKEN": "1", "HVC_LIFE": "G1:1"}
    shell = subprocess.Popen(
        ["sh", "-c", "sleep 600 & echo $!; wait"], env={**os.environ, **marks}, stdout=subprocess.PIPE, text=True
    )
    assert shell.stdout is not None
    pids = [shell.pid, int(shell.stdout.readline())]
    yield pids
    for pid in pids:
        if start_time(pid):
            os.kill(pid, 9)
    shell.wait(10)
    shell.stdout.close()


def _record(pid: int) -> ProcessRecord:
    return ProcessRecord(ProcessSpec("", ProcessRole.NODE, (), "", 0, ""), pid, start_time(pid))


@pytest.mark.system
async def test_freeze_and_thaw_apply_to_every_process_in_the_vm(
    guests: LocalNestedDriver, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv(MARK, str(guests.hosts.directory.path))
    pids = tmp_path / "pids"
    script = f"sleep 600 & echo $$ $! > {pids}.new; mv {pids}.new {pids}; wait"
    file = ProgramFile("process", ("sh", "-c", script), "")
    program = MigratableProgram(file, "G1", FencingToken(1), started=print, ended=print)
    running = asyncio.create_task(program.run("http://127.0.0.1:1"))

    async def until(wanted: ProcessState) -> None:
        for record in records:
            while process_state(record, boot_id()) is not wanted:
                assert not await processes.wait_for_exit(record, boot_id(), 0.01)

    try:
        async with asyncio.timeout(60):
            while not pids.exists():
                assert not running.done()
                await asyncio.wait([running], timeout=0.01)
            records = [_record(int(pid)) for pid in pids.read_text().split()]
            await guests.freeze("G1")
            await until(ProcessState.FROZEN)
            assert (await member(guests, "G1")).state is ProcessState.FROZEN
            await guests.thaw("G1")
            await until(ProcessState.RUNNING)
    finally:
        program.end()
        await running


@pytest.mark.system
async def test_freeze_signals_no_parent_but_a_worker(guests: LocalNestedDriver, machine: list[int]) -> None:
    received: list[int] = []
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(guest_signals.FREEZE, received.append, 1)
    try:
        with pytest.raises(Failure, match="has not confirmed the freeze"):
            await guests.freeze("G1")
    finally:
        loop.remove_signal_handler(guest_signals.FREEZE)
    assert received == []


@pytest.mark.system
async def test_ending_a_guest_node_does_not_take_its_vm_offline(guests: LocalNestedDriver, machine: list[int]) -> None:
    record = _record(machine[0])
    await guests.end("G1")
    assert process_state(record, boot_id()) is ProcessState.DEAD


async def test_buses_array_and_switch_are_forwarded_to_the_host_lab(guests: LocalNestedDriver) -> None:
    names = [member.name for member in await guests.members()]
    assert names == ["bus-A", "bus-B", "san", "host-switch", "G1", "G2", "switch"]
    for name in ("bus-A", "san", "host-switch", "switch"):
        with pytest.raises(Failure, match="is not running"):
            await guests.freeze(name)


async def test_guest_nodes_have_no_client_address(guests: LocalNestedDriver) -> None:
    assert list((await guests.hosts.addresses()).vms) == []
    assert list((await guests.addresses()).vms) == ["Orders"]


async def test_clear_is_refused_before_the_guest_node_is_killed(guests: LocalNestedDriver) -> None:
    with pytest.raises(Failure, match="its store is on its VM's disk"):
        await nodes.clear(Observer(guests), "G1")


async def test_volume_cannot_be_added_to_a_guest_cluster(guests: LocalNestedDriver) -> None:
    """The refusal comes before any process is contacted."""
    async with Observer(guests) as observer:
        with pytest.raises(Failure, match="in a guest cluster"):
            await perform(observer, op.AddVolume())
