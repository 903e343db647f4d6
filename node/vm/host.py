"""Runs a node's VMs on the event loop, with real timers, the node's paths, and one socket per VM.

Every `start` leads to exactly one `on_stopped`, preceded by one `on_started` if the VM came online. Callbacks may be
called from inside any method, so they must only queue an event. Call all methods on the event loop's thread.
"""

import asyncio
import time
from collections import deque
from collections.abc import Awaitable, Callable, Container, Coroutine, Mapping
from typing import Final

from model.cluster.vocabulary import FencingToken, PathName
from model.scenario.faults import KillApplications
from model.status.view import InjectedFaultView
from model.storage.damage import CAUGHT
from node.core.disk.interface import PathAllowed
from node.core.interface.disk_tasks import DiskInstruction, DiskNews
from node.core.interface.effects import StartVm
from node.core.interface.events import PathChanged
from node.core.vm.health import HALT, InjectedFaults
from node.core.vm.interface import (
    Boot,
    Continue,
    Damaged,
    Infects,
    PauseForMigration,
    PowerOff,
    SaveState,
    SetDiskTimeouts,
    ShutDown,
    Suspend,
    VmEvent,
)
from node.core.vm.vm_core import VmCore
from node.vm.qemu.migration import Arrival, Departure
from node.vm.qemu.process import QemuFiles, QemuProgram
from runtime.process.ethernet import EthernetSocket

from .http import VmService
from .interface import OnFrozen, OnPaused, OnStarted, OnStopped, SubmitCommand, VmEnvironment
from .program import ProgramFile
from .program_disks import NODE_JOURNAL_BLOCKS
from .virtual_machine import VirtualMachine

MAX_VMS: Final = 256
"""Limit on concurrent VMs per node, equal to the maximum number of LUNs."""
MAX_LATEST_FAULTS: Final = 32


class VmHost:
    """The VMs of one node. Each VM instance is identified by its group and fencing token."""

    def __init__(
        self,
        placement: VmEnvironment,
        submit: SubmitCommand,
        *,
        on_started: OnStarted,
        on_stopped: OnStopped,
        disk_timeout_us: int,
        freeze_us: int = 0,
        on_frozen: OnFrozen,
        on_paused: OnPaused,
        on_damage: Callable[[str, FencingToken, Damaged | Infects], None],
        on_disks: Callable[[str, FencingToken, DiskNews], None],
        programs: Mapping[str, ProgramFile] | None = None,
        qemu_files: QemuFiles | None = None,
    ) -> None:
        """Create the host. For `disk_timeout_us` and `freeze_us`, see VmCore.

        `programs` maps VM names to the programs that run in them. A host needs `qemu_files` to run real VMs.
        """
        self.qemu_files = qemu_files
        self.latest_faults: deque[InjectedFaultView] = deque(maxlen=MAX_LATEST_FAULTS)
        """A watch reads them, because a VM that has crashed shows no cause."""
        self._programs = dict(programs or {})
        self.on_paused = on_paused
        self._placement = placement
        self.submit = submit
        self._on_started = on_started
        self._on_stopped = on_stopped
        self._disk_timeout_us = disk_timeout_us
        self._freeze_us = freeze_us
        self._on_frozen = on_frozen
        self._machines: dict[tuple[str, FencingToken], VirtualMachine] = {}
        self._moved: dict[tuple[str, FencingToken], VmService] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self.on_damage = on_damage
        self.cross_network: Callable[[str, int, bool], Awaitable[bool]] | None = None
        """Delays the requests of a VM's clients, as `node.net.link_faults.VmLinks.cross` does."""
        self.on_disks = on_disks
        self.syncs_time: Callable[[str], bool] = lambda _vm: True
        """Tells whether a VM has Time Synchronization, which is on by default."""
        self.unplugged: Container[str] = frozenset()
        """VMs that clients cannot reach because their network is disconnected."""

    def start(self, start: StartVm, arrival: Arrival | None = None) -> None:
        """Power on a VM. All the paths in `start` must be up.

        The VM must not have run here before with the same fencing token. A real VM resumes only from an `arrival`.
        """
        group = start.group
        fencing_token = start.fencing_token
        image = start.image
        key = (group, fencing_token)
        assert key not in self._machines, f"{group} is already running with fencing token {fencing_token}"
        qemu = None if arrival is None else arrival.qemu
        if len(self._machines) >= MAX_VMS:
            if qemu is not None:
                qemu.end()
            self._on_stopped(group, fencing_token, "crashed", f"this node already runs the maximum of {MAX_VMS} VMs")
            return
        if start.boots and start.real is not None and qemu is None:
            if image is not None:
                self._on_stopped(
                    group, fencing_token, "crashed", "the QEMU that received the migrated guest has exited"
                )
                return
            assert self.qemu_files is not None, "every node passes its files"
            try:
                qemu = QemuProgram(group, start.real, self.qemu_files)
            except OSError as error:
                self._on_stopped(group, fencing_token, "crashed", f"QEMU's folder cannot be created: {error.strerror}")
                return
        program = self._programs.get(group) if start.boots else None
        core = VmCore(
            start,
            self._placement.node,
            disk_timeout_us=self._disk_timeout_us,
            freeze_us=self._freeze_us,
            max_journal_blocks=NODE_JOURNAL_BLOCKS if program is not None and program.driver == "node" else None,
        )
        previous = 0 if image is None else image.tail.fencing_token
        machine = VirtualMachine(
            self,
            group,
            core,
            self._placement,
            group_key=start.group_key,
            program=program,
            previous=previous,
            qemu=qemu,
            arrival=arrival,
        )
        self._machines[key] = machine
        machine.feed(Boot())

    def stop(
        self,
        group: str,
        fencing_token: FencingToken,
        graceful: bool,
        reason: str,
        moved: bool = False,
        forced: bool = False,
    ) -> None:
        """Stop a VM, if it is running.

        If `graceful` is set, the VM finishes its writes first; if `forced` is also set, it refuses its queued requests.
        If `moved` is set, its pending requests are held until `redirect` is called.
        """
        machine = self._machines.get((group, fencing_token))
        if machine is not None and graceful:
            machine.shut_down(ShutDown(reason, forced))
        elif machine is not None:
            machine.feed(PowerOff(reason, "moved" if moved else "terminated"))

    async def stop_guest(self, group: str, fencing_token: FencingToken) -> bool | None:
        """Return the result of `VirtualMachine.stop_guest`, or None if the VM is off or not real."""
        machine = self._machines.get((group, fencing_token))
        return None if machine is None or machine.qemu is None else await machine.stop_guest()

    def save(self, group: str, fencing_token: FencingToken, reason: str, duration_us: int) -> None:
        """Save a VM's memory to its disk, then turn it off."""
        self._feed(group, fencing_token, SaveState(reason, duration_us))

    def pause(self, group: str, fencing_token: FencingToken, move: int) -> None:
        """Pause a VM between two writes. `on_paused` follows, unless the VM stops or resumes first."""
        self._feed(group, fencing_token, PauseForMigration(move))

    def resume(self, group: str, fencing_token: FencingToken) -> None:
        """Resume a paused VM."""
        self._feed(group, fencing_token, Continue())

    def suspend(self, group: str, fencing_token: FencingToken, *, suspended: bool) -> None:
        """Pause a VM because its volume is full, or resume it."""
        self._feed(group, fencing_token, Suspend(suspended))

    def instruct_disks(self, group: str, fencing_token: FencingToken, instruction: DiskInstruction) -> None:
        """Pass an instruction to a VM's disk layer, which replies through `on_disks`."""
        self._feed(group, fencing_token, instruction)

    def redirect(self, group: str, fencing_token: FencingToken, address: str) -> None:
        """Forward the client requests of a migrated VM to its new `address`."""
        service = self._moved.get((group, fencing_token))
        if service is not None:
            service.redirect(address)

    def resumed(self, group: str, fencing_token: FencingToken) -> bool:
        """Return True if the VM resumed from its memory instead of booting."""
        machine = self._machines.get((group, fencing_token))
        return machine is not None and machine.resumed

    def restored(self, group: str, fencing_token: FencingToken) -> bool:
        """Return True if the VM was restored from a saved state."""
        machine = self._machines.get((group, fencing_token))
        return machine is not None and machine.restored

    def _feed(self, group: str, fencing_token: FencingToken, event: VmEvent) -> None:
        machine = self._machines.get((group, fencing_token))
        if machine is not None:
            machine.feed(event)

    def break_vm(self, group: str, fault: str) -> bool:
        """Inject a fault (see `InjectedFaults`) into a group's VM. Return False if the VM is not running here."""
        found = [machine for key, machine in sorted(self._machines.items()) if key[0] == group]
        if fault != KillApplications.NAME:  # the caller has done that inside the guest, and only reports it
            for machine in found:
                machine.inject_fault(fault)
        if found and fault not in (CAUGHT, HALT):  # these are only parts of other faults
            self.latest_faults.append(InjectedFaultView(group, fault, time.time_ns() // 1000))
        return bool(found)

    def why_no_effect(self, group: str, fault: str) -> str:
        """Return why a fault would leave the newest instance of a VM as it is, or "" if it would not."""
        newest = max((key for key in self._machines if key[0] == group), default=None)
        if newest is None or fault == KillApplications.NAME:
            return ""
        return self._machines[newest].injected.why_no_effect(fault)

    def injected(self, group: str, fencing_token: FencingToken) -> InjectedFaults | None:
        """Return the faults injected into a VM, or None if it is off."""
        machine = self._machines.get((group, fencing_token))
        return machine.injected if machine is not None else None

    def qemu(self, group: str, fencing_token: FencingToken) -> QemuProgram | None:
        """Return the program of a real VM, or None if the VM is off or not real."""
        machine = self._machines.get((group, fencing_token))
        return machine.qemu if machine is not None else None

    def ports(self, group: str, fencing_token: FencingToken) -> tuple[int, ...]:
        """Return the ports of a real VM's guest, or none if the VM is off or not real."""
        qemu = self.qemu(group, fencing_token)
        return qemu.machine.ports if qemu is not None else ()

    def ethernet(self, group: str, fencing_token: FencingToken) -> EthernetSocket | None:
        """Return the cable of a real VM's network adapter, or None if the VM is off or not real."""
        qemu = self.qemu(group, fencing_token)
        return qemu.ethernet if qemu is not None else None

    def departure(self, group: str, fencing_token: FencingToken) -> Departure | None:
        """Return what sends a real VM to another node, or None if the VM is not online or not real."""
        machine = self._machines.get((group, fencing_token))
        return machine.departure if machine is not None else None

    def kill_all(self, reason: str) -> None:
        """Power off all VMs before returning. Each reports `on_stopped` with cause "terminated"."""
        for key in sorted(self._machines):
            self.stop(*key, graceful=False, reason=reason)
        for service in self._moved.values():
            service.abort()

    def use_path(self, group: str, fencing_token: FencingToken, event: PathAllowed) -> None:
        """Allow or forbid a VM to use a path to a LUN."""
        self._feed(group, fencing_token, event)

    def set_disk_timeouts(self, event: SetDiskTimeouts) -> None:
        """Change the disk timeouts of the running VMs and of later ones."""
        self._disk_timeout_us = event.disk_timeout_us
        self._freeze_us = event.freeze_us
        for group, fencing_token in sorted(self._machines):
            self._feed(group, fencing_token, event)

    def path_lost(self, path: PathName) -> None:
        """Notify all VMs that a path to the array is down."""
        for key in sorted(self._machines):
            machine = self._machines.get(key)
            if machine is not None:
                machine.feed(PathChanged(path, False))

    def address(self, group: str, fencing_token: FencingToken) -> str | None:
        """Return a VM's HOST:PORT, or None if it is not serving."""
        machine = self._machines.get((group, fencing_token))
        return machine.address if machine is not None else None

    def check_address(self, group: str, fencing_token: FencingToken) -> str:
        """Return the HOST:PORT at which a VM answers the client check, or "" if it has not started."""
        machine = self._machines.get((group, fencing_token))
        return machine.check_address if machine is not None else ""

    def running(self) -> tuple[tuple[str, FencingToken], ...]:
        """Return the group and fencing token of every VM that is not off, sorted."""
        return tuple(sorted(self._machines))

    async def close(self, reason: str = "the VM host is shutting down") -> None:
        """Power off all VMs and wait for their connections to close."""
        self.kill_all(reason)
        while self._tasks:
            await asyncio.wait(tuple(self._tasks))

    # interface.MachineHost

    def report_online(self, group: str, fencing_token: FencingToken, address: str) -> None:
        self._on_started(group, fencing_token, address)

    def report_frozen(self, group: str, fencing_token: FencingToken, reason: str | None) -> None:
        self._on_frozen(group, fencing_token, reason)

    async def linger(self, group: str, fencing_token: FencingToken, service: VmService) -> None:
        self._moved[(group, fencing_token)] = service
        try:
            await service.linger()
        finally:
            del self._moved[(group, fencing_token)]

    def report_stopped(self, group: str, fencing_token: FencingToken, cause: str, reason: str) -> None:
        del self._machines[(group, fencing_token)]
        self._on_stopped(group, fencing_token, cause, reason)

    def spawn(self, work: Coroutine[None, None, None], name: str) -> None:
        task = asyncio.get_running_loop().create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
