"""One running VM: its guest core, timers, HTTP service and optional program.

Executes the guest core's effects in order. The program freezes and stops with the guest. A VM with a program is online
once both the guest and the program are ready, and clients are sent to the program's port if it has one.
"""

import asyncio
from collections import deque
from functools import partial
from typing import Final, assert_never

from model.cluster.real_policy import REAL_SHUTDOWN_S
from model.cluster.vocabulary import US_PER_S
from model.errors import Failure
from model.storage.scsi import Result
from node.core.disk.interface import DrivesChanged, Frozen, Thawed, Transferred
from node.core.interface.disk_tasks import DiskFindings, DiskProgress
from node.core.interface.effects import CancelTimer, SetTimer, SubmitScsi
from node.core.interface.events import ScsiCompleted, TimerFired
from node.core.vm.health import HALT, InjectedFaults
from node.core.vm.interface import (
    Acknowledge,
    Append,
    Check,
    Checked,
    Continue,
    Damaged,
    Fetch,
    Fetched,
    Infects,
    MemorySaved,
    Paused,
    PauseForMigration,
    PowerOff,
    Refuse,
    SaveMemory,
    SaveState,
    ShutDown,
    Stopped,
    Suspend,
    VmEffect,
    VmEvent,
    VmOnline,
)
from node.core.vm.vm_core import VmCore
from node.vm.qemu.drives import QemuError, drives_at_boot
from node.vm.qemu.migration import Arrival, Departure
from node.vm.qemu.process import QemuProgram

from .disk_requests import DiskRequests
from .http import VmReply, VmService
from .interface import MachineHost, VmEnvironment, now_us
from .program import MigratableProgram, Program, ProgramFile
from .program_disks import ProgramDisks
from .qemu import firmware, saved_state

HALT_S: Final = 30.0
"""How long a halted VM waits for its reset. The command that would request it may have been killed."""
HOST_STOP_S: Final = 2 * REAL_SHUTDOWN_S + 15
"""How long a VM whose guest was stopped waits for its host to stop, while other guests may still be shutting down."""


class VirtualMachine:
    """A guest core with its timers, its socket and its pending client requests."""

    def __init__(
        self,
        host: MachineHost,
        group: str,
        core: VmCore,
        placement: VmEnvironment,
        *,
        group_key: str = "",
        program: ProgramFile | None = None,
        previous: int = 0,
        qemu: QemuProgram | None = None,
        arrival: Arrival | None = None,
    ) -> None:
        """Create the VM, powered off.

        `previous` is the fencing token of the instance whose memory the VM resumes from, or 0. `qemu` is the program of
        a real VM, and `arrival` is set if that program has received the running guest from another node.
        """
        self._previous = previous
        self._host = host
        self._group = group
        self._core = core
        self.injected = InjectedFaults(program=program is not None, real=qemu is not None)
        self._placement = placement
        self._loop = asyncio.get_running_loop()
        self._inbox: deque[VmEvent] = deque()
        self._draining = False
        self._off = False
        self._failure: str | None = None
        self._timers: dict[str, asyncio.TimerHandle] = {}
        self._pending: dict[int, asyncio.Future[VmReply]] = {}
        self._next_ticket = 1
        self.disks = DiskRequests(self._handle)
        self._unpaused = asyncio.Event()
        self._unpaused.set()
        self.qemu = qemu
        self._arrival = arrival
        self.departure: Departure | None = None  # set once a real VM is online
        self._program: Program | QemuProgram | None = qemu
        if arrival is not None:
            arrival.qemu.report_end_to(self._qemu_ended)
        if qemu is not None:
            qemu.log_console(core.fencing_token)
            qemu.syncs_time = partial(host.syncs_time, group)
        elif program is not None:
            kind = MigratableProgram if program.driver == "node" else Program
            self._program = kind(program, group, core.fencing_token, self._program_ready, self._program_ended)
        # A program's access to its own disk does not depend on the network.
        reachable = (lambda: True) if program is not None else (lambda: group not in host.unplugged)
        cross = None if program is not None or host.cross_network is None else partial(host.cross_network, group)
        sectors = None if program is None else ProgramDisks(core, self.disks, self.injected, self._unpaused).handle
        self._service = VmService(
            self._describe, self._append, self._fetch, self._check, reachable, cross, sectors, group_key=group_key
        )
        self.address: str | None = None
        self.check_address = ""
        self._disk_port = 0
        self.resumed = False
        self.restored = False
        self._suspended = False
        self._saving = False
        self._halted = False

    def feed(self, event: VmEvent) -> None:
        """Handle an event. Events raised while effects are being executed are queued and handled in order."""
        if isinstance(event, SaveState):
            self._saving = True
            if self.qemu is not None and self.departure is None:
                event = PowerOff(f"{event.reason}; the VM was still starting, so it was turned off")
        if isinstance(event, PauseForMigration | SaveState | Continue):
            self._set_frozen(isinstance(event, PauseForMigration | SaveState))
        elif isinstance(event, Suspend):
            self._suspended = event.suspended
            if self.qemu is not None:
                self.qemu.ethernet.drops = event.suspended
            self._set_frozen(self._core.paused)
        if isinstance(event, Continue) and self.departure is not None:
            self._host.spawn(self.departure.recall(), f"{self._group}: end of a migration")
        self._handle(event)

    def _handle(self, event: VmEvent) -> None:
        self._inbox.append(event)
        if self._draining:
            return
        self._draining = True
        try:
            while self._inbox:
                taken, refusals = self.injected.filter_event(self._inbox.popleft())
                for refusal in refusals:
                    self._reply(refusal)
                for effect in self._core.handle(now_us(), taken) if taken is not None else ():
                    if isinstance(effect, Transferred):  # the two effects of every request skip the slower `match`
                        self.disks.complete(effect)
                    elif isinstance(effect, SubmitScsi):
                        done = partial(self._scsi_completed, effect.token)
                        self._host.submit(effect.path, effect.lun, effect.command, done)
                    else:
                        self._perform(effect)
        finally:
            self._draining = False

    def shut_down(self, event: ShutDown) -> None:
        """Shut down the VM, stopping its program first so that the program's last writes reach the disk."""
        if self._program is None or not self._program.running or self._suspended:
            self.feed(event)
        else:
            self._host.spawn(self._stop_program(self._program, event), f"{self._group}: program shutdown")

    async def _stop_program(self, program: Program | QemuProgram, event: ShutDown) -> None:
        if self.departure is not None and self.qemu is not None and self.qemu.migrating:
            self.feed(Continue())  # a guest that was paused for a migration must run to shut down
            await self.departure.recall()
        if not await program.shut_down():
            event = ShutDown(f"{event.reason}; the guest did not shut down, so the VM was turned off", event.forced)
        if not self._off:
            self.feed(event)

    async def stop_guest(self) -> bool | None:
        """Shut down a real VM's guest without telling the cluster, because the host is about to stop.

        Return whether the guest obeyed, or None if the VM has stopped or migrated in another way, which the cluster
        records. If the host does not stop after all, the VM fails, so that the cluster starts it again.
        """
        assert self.qemu is not None, "only a real VM has a guest to stop"
        obeyed = await self.qemu.shut_down()
        if self._off:
            return None
        reason = "its guest was shut down for a stop of the cluster, which was interrupted"
        self._cancel("host-stop")
        self._timers["host-stop"] = self._loop.call_later(HOST_STOP_S, self._program_ended, reason)
        return obeyed

    def inject_fault(self, fault: str) -> None:
        """Inject a fault. A hang also freezes the program. HALT only freezes it, so the cluster sees no failure."""
        if fault == HALT:
            self._halt()
            return
        event = self.injected.inject_fault(fault)
        if event is not None:
            self.feed(event)
        elif fault == "hang":
            self._set_frozen(True)

    def _halt(self) -> None:
        """Stop the program at the start of a power cut. If no reset follows, the VM crashes."""
        self._halted = True
        self._set_frozen(True)
        self._cancel(HALT)
        self._timers[HALT] = self._loop.call_later(HALT_S, self.feed, PowerOff("its power was cut", "crashed"))

    def _set_frozen(self, frozen: bool) -> None:
        paused = frozen or self._suspended or self._saving or self._halted
        (self._unpaused.clear if paused else self._unpaused.set)()
        if self._program is not None:
            (self._program.freeze if paused else self._program.thaw)()

    def _perform(self, effect: VmEffect) -> None:
        assert not isinstance(effect, Transferred | SubmitScsi), "`_handle` performs these"
        match effect:
            case Acknowledge() | Checked() | Fetched() | Refuse():
                self._reply(effect)
            case SetTimer(name, at):
                self._cancel(name)
                delay_s = max(0, at - now_us()) / US_PER_S
                self._timers[name] = self._loop.call_later(delay_s, self._fired, name)
            case CancelTimer(name):
                self._cancel(name)
            case VmOnline(_, resumed, restored, saved_bytes):
                self.resumed = resumed
                self.restored = restored
                self._online(saved_bytes)
            case Frozen(reason):
                self._set_frozen(True)
                self._host.report_frozen(self._group, self._core.fencing_token, reason)
            case Thawed():
                self._set_frozen(False)
                self._host.report_frozen(self._group, self._core.fencing_token, None)
            case Paused():  # a write that is still outstanding would be fenced by the target, which stops the VM
                self.disks.when_idle(partial(self._report_paused, effect))
            case DiskFindings() | DiskProgress():
                self._host.on_disks(self._group, self._core.fencing_token, effect)
            case DrivesChanged():
                self._follow_drives()
            case SaveMemory():
                self._host.spawn(self._save_machine(), f"{self._group}: saving")
            case Damaged() | Infects():
                self.injected.observe(effect)
                self._host.on_damage(self._group, self._core.fencing_token, effect)
            case Stopped(cause, reason):
                self._stopped(cause, reason)
            case _:
                assert_never(effect)

    def _report_paused(self, effect: Paused) -> None:
        if self._core.paused:
            self._host.on_paused(self._group, self._core.fencing_token, effect.move, effect.image)

    def _scsi_completed(self, token: int, result: Result) -> None:
        if not self._off:
            self._handle(ScsiCompleted(token, result))

    def _fired(self, name: str) -> None:
        del self._timers[name]
        self.feed(TimerFired(name))

    def _cancel(self, name: str) -> None:
        handle = self._timers.pop(name, None)
        if handle is not None:
            handle.cancel()

    def _online(self, saved_bytes: int) -> None:
        try:
            port = self._service.bind(self._placement.bind_host)
        except OSError as error:
            self._failure = f"the guest's service cannot listen on {self._placement.bind_host}: {error.strerror}"
            self._inbox.append(PowerOff(self._failure))
            return
        self._host.spawn(self._service.serve(), f"{self._group}: guest service")
        self._disk_port = port
        if self._program is None:
            self._announce(port)
        elif isinstance(self._program, QemuProgram):
            self._start_machine(self._program, saved_bytes)
        else:
            disk = f"http://{_host_port(self._placement.bind_host, port)}"
            self._host.spawn(self._program.run(disk, self._previous if self.resumed else 0), f"{self._group}: program")

    def _start_machine(self, qemu: QemuProgram, saved_bytes: int) -> None:
        """Continue a real VM's guest if it has arrived from another node or was saved, or else boot it."""
        qemu.drives.attach(self.disks)
        if self._arrival is not None:
            self._arrival.resume()
            self._machine_started(qemu)
        elif self.restored:
            self._host.spawn(self._restore_machine(qemu, saved_bytes), f"{self._group}: restoring")
        else:
            self._host.spawn(self._boot_machine(qemu), f"{self._group}: QEMU")

    async def _boot_machine(self, qemu: QemuProgram) -> None:
        try:
            if qemu.machine.firmware_disk is not None:
                await firmware.prepare_variables(self.disks, qemu.machine.firmware_disk, qemu.machine.setup.uefi_loader)
            drives = drives_at_boot(qemu.machine, self._core.drives)
        except (QemuError, OSError, Failure) as error:
            self._qemu_ended("crashed", str(error))
        else:
            await qemu.run(drives, started=partial(self._machine_started, qemu), ended=self._qemu_ended)

    async def _restore_machine(self, qemu: QemuProgram, saved_bytes: int) -> None:
        try:
            header = await saved_state.read_header(self.disks)
            if self._off:
                return
            qemu.boot.failed = header.boot_failed
            arrival = Arrival(qemu, self._core.fencing_token, header.drives)
            self._host.spawn(arrival.run(), f"{self._group}: QEMU")
            await arrival.ready()
            await arrival.load(saved_state.read_stream(self.disks, saved_bytes))
            await arrival.ready()  # QEMU may have ended since its last reply
        except (QemuError, OSError) as error:
            self._qemu_ended("crashed", f"the saved state could not be restored, and is discarded: {error}")
        else:
            qemu.report_end_to(self._qemu_ended)
            arrival.resume()
            self._machine_started(qemu)

    def _machine_started(self, qemu: QemuProgram) -> None:
        self.departure = Departure(qemu)
        self._follow_drives()  # they may have changed while the VM was saved or starting
        self._announce(self._disk_port)

    def _follow_drives(self) -> None:
        if self.qemu is not None and self.departure is not None:
            change = self.qemu.drives.follow(self._core.drives)
            self._host.spawn(self.qemu.change_drives(change), f"{self._group}: drives")

    async def _save_machine(self) -> None:
        assert self.departure is not None, "`feed` turns off a real VM that has not started"
        try:
            self.feed(MemorySaved(await saved_state.save(self.departure, self.disks)))
        except (QemuError, OSError) as error:
            self.feed(PowerOff(f"the VM was turned off, because it could not be saved: {error}"))

    def _qemu_ended(self, cause: str, reason: str) -> None:
        self.feed(PowerOff(reason, cause))

    def _announce(self, port: int) -> None:
        host = self._placement.advertise_host or self._placement.bind_host
        self.address = _host_port(host, port)
        self.check_address = _host_port(host, self._disk_port)
        self._host.report_online(self._group, self._core.fencing_token, self.address)

    def _program_ready(self, port: int) -> None:
        self._announce(port or self._disk_port)

    def _program_ended(self, reason: str) -> None:
        if not self._off:
            self.feed(PowerOff(reason, "crashed"))

    def _stopped(self, cause: str, reason: str) -> None:
        if cause == "shutdown" and self.qemu is not None and not self.qemu.has_shut_down:
            cause = "terminated"
        self._off = True
        self.address = None
        if self._program is not None:
            (self._program.release if cause == "moved" else self._program.end)()
        self.disks.fail_all()
        self._unpaused.set()  # the requests that have waited now fail too
        for name in list(self._timers):
            self._cancel(name)
        if cause == "moved":
            self._service.moved()
            work = self._host.linger(self._group, self._core.fencing_token, self._service)
            self._host.spawn(work, f"{self._group}: request forwarding")
            self._host.report_stopped(self._group, self._core.fencing_token, cause, reason)
            return
        self._service.close()
        if cause == "terminated":
            self._service.abort()
        else:
            self._host.spawn(self._service.drain(), f"{self._group}: draining")
        if self._failure is not None:
            cause = "crashed"
        self._host.report_stopped(self._group, self._core.fencing_token, cause, reason)

    # Callbacks of the HTTP service

    def _describe(self) -> dict[str, int | str]:
        instance: dict[str, int | str] = {
            "vm": self._group,
            "node": self._placement.node,
            "node_name": self._placement.node_name,
            "fencing_token": self._core.fencing_token,
        }
        journal = {"sequence": self._core.sequence, "boots": self._core.boots, "most": self._core.max_sequence}
        return instance if self.qemu is not None else {**instance, **journal}

    def _append(self, payload: bytes) -> asyncio.Future[VmReply]:
        ticket, reply = self._new_request()
        self.feed(Append(ticket, payload))
        return reply

    def _fetch(self, first: int, limit: int) -> asyncio.Future[VmReply]:
        ticket, reply = self._new_request()
        self.feed(Fetch(ticket, first, limit))
        return reply

    def _check(self) -> asyncio.Future[VmReply]:
        ticket, reply = self._new_request()
        if self.qemu is not None and self.qemu.boot_problem:
            self._reply(Refuse(ticket, "booting", self.qemu.boot_problem))
        else:
            self.feed(Check(ticket))
        return reply

    def _new_request(self) -> tuple[int, asyncio.Future[VmReply]]:
        ticket = self._next_ticket
        self._next_ticket += 1
        reply: asyncio.Future[VmReply] = self._loop.create_future()
        self._pending[ticket] = reply
        return ticket, reply

    def _reply(self, reply: VmReply) -> None:
        future = self._pending.pop(reply.ticket)
        if not future.done():
            future.set_result(reply)


def _host_port(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
