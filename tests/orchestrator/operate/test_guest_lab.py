"""A guest cluster as a lab: what is done to a guest node is done to all that runs in its VM, and to no host."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestrator.driver import processes
from orchestrator.driver.driver import member
from orchestrator.driver.state import MARK, LabDir, Life, ProcessRecord, ProcessSpec, Role, life, start_time
from orchestrator.errors import Failure
from orchestrator.lab import lab_file
from orchestrator.launch import plan
from orchestrator.observe.observer import Observer
from orchestrator.operate import nodes
from orchestrator.operate.guest_lab import GuestLab
from runtime.process.durable_files import boot_id
from tests.orchestrator.test_guest_clusters import LAB


@pytest.fixture
def guests(tmp_path: Path) -> GuestLab:
    """Both levels as recorded before their first process starts."""
    directory = LabDir(tmp_path / "HOSTS")
    lab = lab_file.parse(LAB)
    for each in (directory, directory.guest("GUESTS")):
        each.make()
    directory.save(plan.runtime_of(lab, directory, False, 0, 0, ""))
    return GuestLab(directory.guest("GUESTS"))


@pytest.fixture
def machine(guests: GuestLab) -> Iterator[list[int]]:
    """G1 as its VM would run it: a program, and one that it has started. Both end here."""
    marks = {MARK: str(guests.hosts.directory.path), "HVC_VM": "G1", "HVC_GENERATION": "1", "HVC_LIFE": "G1:1"}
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
    return ProcessRecord(ProcessSpec("", Role.NODE, (), "", 0, ""), pid, start_time(pid))


async def test_the_processor_of_a_guest_stands_still_for_all_it_runs(guests: GuestLab, machine: list[int]) -> None:
    """Guest clusters: a frozen guest node is a frozen VM, whose resource monitor and applications do nothing either."""
    records = [_record(pid) for pid in machine]

    async def until(wanted: Life) -> None:
        for record in records:
            while life(record, boot_id()) is not wanted:
                assert not await processes.gone(record, boot_id(), 0.01)

    await guests.freeze("G1")
    await until(Life.FROZEN)
    assert (await member(guests, "G1")).life is Life.FROZEN
    await guests.thaw("G1")
    await until(Life.RUNNING)


async def test_a_guest_node_ends_without_its_vm_being_taken_offline(guests: GuestLab, machine: list[int]) -> None:
    """Guest clusters: a stopped guest node is restarted by the hosts, so nobody asks them for the opposite."""
    record = _record(machine[0])
    await guests.end("G1")
    assert life(record, boot_id()) is Life.DEAD


async def test_buses_and_array_belong_to_both_levels(guests: GuestLab) -> None:
    """Guest clusters: every command works on either level; what both use is broken and mended from both."""
    names = [each.name for each in await guests.members()]
    assert names == ["bus-A", "bus-B", "san", "G1", "G2", "switch"]
    for name in ("bus-A", "san", "switch"):
        with pytest.raises(Failure, match="does not run"):
            await guests.freeze(name)


async def test_a_guest_node_has_no_clients_of_its_own(guests: GuestLab) -> None:
    """Guest clusters: whoever asks all VMs of the hosts for their records does not ask guest nodes, which have none."""
    assert list((await guests.hosts.addresses()).vms) == []
    assert list((await guests.addresses()).vms) == ["Orders"]


async def test_an_evicted_guest_node_is_not_killed_for_a_refusal(guests: GuestLab) -> None:
    """What cannot be cleared is refused before anything is done to it."""
    with pytest.raises(Failure, match="its store is on its VM's disk"):
        await nodes.clear(Observer(guests), "G1")
