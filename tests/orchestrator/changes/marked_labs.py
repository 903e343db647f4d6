"""A lab in the simulator and one on processes, on whose disks a test writes marks and reads them from the array."""

import asyncio
import contextlib
import json
import re
import shlex
import subprocess
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple
from urllib.request import urlopen

from model import operations as op
from model.cluster.definition import ClusterDefinition, VirtualDisk
from model.cluster.vocabulary import BLOCK_BYTES, MAX_LUN_BYTES, LunId
from model.errors import Exit, Failure
from model.scenario.faults import KillProcess, StartProcess
from model.storage.disk_format import newest_slot
from model.storage.layers import HEADER_BLOCKS
from node.core.disk.interface import WriteDisk
from orchestrator.changes import backups
from orchestrator.changes.applying import is_quiet
from orchestrator.changes.steps import RefusedPlan
from orchestrator.driver.local import Local
from orchestrator.driver.state import LabDir
from orchestrator.observe.observer import Observer
from runtime.process.lun_file import LunFile
from sim.checkers.stored_disk import CURRENT, StoredDisk
from sim.faults.recoveries import loss_of_all_hosts
from sim.world.medium import SparseMedium
from sim.world.vm import SimulatedVm
from tests.frontends.cli.preloaded import PROGRAM
from tests.sim.lab import wait
from tests.support.hvc import Hvc
from tests.support.timing import TIMEOUT_S, patient

from .simulated import SimulatedLab, SimulatedRehearsal

MARK_SECTOR: Final = 100
"""Where a further disk has its mark. The simulator's guests write elsewhere."""
HOST_NAMES: Final = ("HV1", "HV2")


class DiskMarks(NamedTuple):
    """The marks that a guest would read from a disk, and from each of its checkpoints."""

    disk: VirtualDisk
    current: frozenset[int]
    checkpoints: Counter[frozenset[int]]


def _mark_bytes(mark: int) -> bytes:
    return f"<mark {mark}>".encode()


def _stored(disk: VirtualDisk, media: Mapping[LunId, SparseMedium]) -> StoredDisk | None:
    tree, _ = newest_slot(media[disk.lun].read(disk.anchor, HEADER_BLOCKS), disk.id)
    return None if tree is None else StoredDisk(tree, media[disk.lun])


class MarkedLab(ABC):
    """What a history needs from a lab."""

    def marks(self) -> dict[int, DiskMarks]:
        """Return every marked disk by its first mark, including those on LUNs that have left the cluster."""
        cluster, media = self.cluster(), self.media()
        disks = [disk for _, disk in cluster.virtual_disks()]
        for lun in media.keys() - {disk.lun for disk in disks}:
            if not op.uses_lun(cluster, lun) and lun not in cluster.available_disks:
                disks += [listed.entry.disk for listed in media[lun].survey().disks]
        found = {}
        for disk in disks:
            stored = _stored(disk, media)
            views = {}
            for view, sectors in ({} if stored is None else stored.views()).items():
                views[view] = frozenset(map(int, re.findall(rb"<mark (\d+)>", b"".join(sectors.values()))))
            if current := views.pop(CURRENT, None):
                assert min(current) not in found, "two disks have one mark"
                found[min(current)] = DiskMarks(disk, current, Counter(views.values()))
        return found

    @abstractmethod
    def cluster(self) -> ClusterDefinition: ...

    @abstractmethod
    def media(self) -> Mapping[LunId, SparseMedium]: ...

    @abstractmethod
    def up(self, text: str, erase: Sequence[str], answers: Sequence[str], stop_after: int | None) -> list[str]:
        """Apply a lab file, perhaps only for some steps. Return the lines of its refusal, if there is one."""

    @abstractmethod
    def perform(self, operation: op.Operation) -> None: ...

    @abstractmethod
    def append(self, vm: str, mark: int) -> None:
        """Write a mark to the journal of a VM, which must run."""

    @abstractmethod
    def write(self, vm: str, disk: VirtualDisk, mark: int) -> None:
        """Write a mark to a further disk that is new."""

    @abstractmethod
    def forcing_quorum(self) -> contextlib.AbstractContextManager[None]:
        """Let HV2 miss what happens in the block, and then force quorum on it."""

    @abstractmethod
    def wipe_hosts(self) -> None: ...

    @abstractmethod
    def restoring_settings(self) -> contextlib.AbstractContextManager[None]:
        """Save the cluster's settings before the block, and restore them after it."""


class MarkedSimulation(MarkedLab):
    def __init__(self, text: str) -> None:
        self._lab = SimulatedLab(text, append_every_us=60_000_000)
        self._world = self._lab.world

    def cluster(self) -> ClusterDefinition:
        return self._lab.configuration().definition

    def media(self) -> Mapping[LunId, SparseMedium]:
        return self._world.array.media

    def up(self, text: str, erase: Sequence[str], answers: Sequence[str], stop_after: int | None) -> list[str]:
        try:
            self._lab.apply(text, erase, answers, stop_after=stop_after)
        except RefusedPlan as refused:
            return str(refused).splitlines()
        except Failure as error:
            return error.text.splitlines()[1:] or [error.text]
        return []

    def perform(self, operation: op.Operation) -> None:
        self._lab.perform(operation)
        self._lab.settle()

    def _guest(self, vm: str) -> SimulatedVm:
        (guest,) = (machine.vms[vm] for machine in self._world.machines.values() if vm in machine.vms)
        return guest

    def append(self, vm: str, mark: int) -> None:
        self._world.clients.write(vm, _mark_bytes(mark))
        wait(self._world, 0.2)

    def write(self, vm: str, disk: VirtualDisk, mark: int) -> None:
        guest = self._guest(vm)
        sectors = range(MARK_SECTOR, MARK_SECTOR + 1)
        request = guest.overwriter._request(self._world.now, disk.id, sectors, _mark_bytes(mark).ljust(BLOCK_BYTES))
        assert isinstance(request, WriteDisk)
        self._world.watcher.write_requested(guest, request)
        guest.deliver(request)
        wait(self._world, 0.2)

    @contextlib.contextmanager
    def forcing_quorum(self) -> Iterator[None]:
        self._lab.injector.inject(KillProcess("HV2"))
        wait(self._world, 40)
        yield
        for fault in (KillProcess("HV1"), StartProcess("HV2", "force-quorum"), StartProcess("HV1")):
            self._lab.injector.inject(fault)
            wait(self._world, 10)
        self._lab.settle()

    def wipe_hosts(self) -> None:
        for fault in loss_of_all_hosts(self.cluster()):
            self._lab.injector.inject(fault)
        wait(self._world, 5)

    @contextlib.contextmanager
    def restoring_settings(self) -> Iterator[None]:
        backup = backups.Backup(self._lab.configuration())
        yield
        for step in asyncio.run(backups.plan_restore(SimulatedRehearsal(self._world), backup)):
            assert isinstance(step.action, op.Operation)
            self.perform(step.action)


class MarkedProcesses(MarkedLab):
    def __init__(self, hvc: Hvc, text: str) -> None:
        self.hvc = hvc
        self._directory = LabDir(hvc.folder / "state" / "hvcluster" / "MARKS")
        assert self.up(text, (), (), None) == []

    def run(self, *arguments: str) -> str:
        done = self.hvc(*arguments)
        assert done.returncode == Exit.OK, f"{arguments}: {done.stderr}"
        return done.stdout

    def cluster(self) -> ClusterDefinition:
        async def read() -> ClusterDefinition:
            async with Observer(Local(self._directory)) as observer:
                # The last step of a killed `up` continues without it.
                await observer.until(is_quiet, "the disks to come to rest", TIMEOUT_S)
                return (await backups.current(observer)).configuration.definition

        return asyncio.run(read())

    def media(self) -> Mapping[LunId, SparseMedium]:
        media = {}
        for path in self._directory.data("array").glob("lun-*.blocks"):
            with contextlib.closing(LunFile(path)) as file:
                size = file.open_read_only(MAX_LUN_BYTES)
                medium = media[LunId(int(path.stem.removeprefix("lun-")))] = SparseMedium(size // BLOCK_BYTES)
                offset = 0
                while offset < size:
                    length, is_data = file.extent(offset, size)
                    if is_data:
                        medium.write(offset // BLOCK_BYTES, file.read(offset, length))
                    offset += length
        return media

    def up(self, text: str, erase: Sequence[str], answers: Sequence[str], stop_after: int | None) -> list[str]:
        text = text.replace("[cluster]\n", '[cluster]\ntiming = "lab"\n')
        (self.hvc.folder / "lab.toml").write_text(patient(text))
        options = [*(f"--erase={disk}" for disk in erase), *(f"--disk={answer}" for answer in answers)]
        done = self.hvc("up", "--json", *options, *(() if stop_after is None else ("--dry-run",)))
        if done.returncode != Exit.OK:
            assert json.loads(done.stderr.splitlines()[-1])["code"] == "edit-refused", done.stderr
            return [line for line in done.stderr.splitlines()[:-1] if ": cannot " in line] or [done.stderr]
        if stop_after is not None:
            self._kill_up(options, json.loads(done.stdout)["steps"][stop_after:])
        return []

    def _kill_up(self, options: list[str], late_steps: list[str]) -> None:
        folder, environment = self.hvc.folder, self.hvc.environment
        with subprocess.Popen([PROGRAM, "up", *options], cwd=folder, env=environment, stderr=subprocess.PIPE) as up:
            assert up.stderr is not None
            if any(line.decode().strip() in late_steps for line in up.stderr):
                up.kill()

    def perform(self, operation: op.Operation) -> None:
        self.run(*shlex.split(operation.command_line())[1:])

    def append(self, vm: str, mark: int) -> None:
        self.run("wait", vm)
        address = json.loads(self.run("get", "vm", vm, "--json"))[0]["address"]
        urlopen(f"http://{address}/append", _mark_bytes(mark), timeout=TIMEOUT_S).close()

    def write(self, vm: str, disk: VirtualDisk, mark: int) -> None:
        """The built-in guest does not write to such a disk, and the array has no cache."""
        stored = _stored(disk, self.media())
        assert stored is not None, f"{vm} has not opened {disk.file}"
        with (self._directory.data("array") / f"lun-{disk.lun}.blocks").open("r+b") as file:
            file.seek((stored.tree.base.data + MARK_SECTOR) * BLOCK_BYTES)
            file.write(_mark_bytes(mark))

    @contextlib.contextmanager
    def forcing_quorum(self) -> Iterator[None]:
        self.run("kill", "HV2")
        for vm in self.cluster().groups:
            self.run("wait", vm.name)
        yield
        self.run("kill", "HV1")
        self.run("start", "HV2", "--force-quorum")
        self.run("start", "HV1")
        self.run("wait")

    def wipe_hosts(self) -> None:
        for verb in ("kill", "wipe", "start"):
            for host in HOST_NAMES:
                self.run(verb, host)

    @contextlib.contextmanager
    def restoring_settings(self) -> Iterator[None]:
        self.run("settings", "save", "settings.json")
        yield
        self.run("settings", "restore", "settings.json")
        (self.hvc.folder / "settings.json").unlink()
