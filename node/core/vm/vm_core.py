"""One instance of a VM: its power states, on top of its disks (`node.core.disk`).

This is a pure state machine: time and I/O results arrive as events, and all I/O leaves as effects. A reservation
conflict stops the guest immediately, because the disk's new owner must never see another write from this guest. A
`VmCore` belongs to one fencing token and boots only once.

A real VM's guest runs in the shell, and only sends ReadDisk and WriteDisk. Those are also served while the VM is paused
or being saved, because QEMU finishes its outstanding I/O in order to pause. Any other VM runs the `JournalWorkload`.
"""

from typing import Final

from model.cluster.vocabulary import FencingToken, Instant, NodeId
from model.storage.damage import Damage, describe_damage
from model.storage.journal import RecordKind
from model.storage.layers import LayerTree
from model.values import replace
from node.core.disk.channel import TIMER_PREFIX, Channel
from node.core.disk.disk_set import DiskSet
from node.core.disk.interface import DrivesChanged, PathAllowed, ReadDisk, Transferred, WriteDisk
from node.core.disk.steps import DiskError, DiskSteps, StepRunner
from node.core.disk.tasks import DiskTasks
from node.core.interface.disk_tasks import CancelTask, NewLeaves
from node.core.interface.effects import SetTimer, StartVm
from node.core.interface.events import PathChanged, ScsiCompleted, TimerFired
from node.core.interface.messages import MemoryImage

from .disk_check import DiskChecks
from .fetch import FetchQueue
from .interface import (
    Append,
    Boot,
    Break,
    Check,
    Continue,
    Damaged,
    Fetch,
    Infects,
    MemorySaved,
    Paused,
    PauseForMigration,
    PowerOff,
    Refuse,
    SaveMemory,
    SaveState,
    SetDiskTimeouts,
    ShutDown,
    Stopped,
    Suspend,
    VmEffect,
    VmEvent,
    VmOnline,
)
from .journal_workload import JournalWorkload
from .state import VmState

CONTACTS: Final = 6
"""How many VMs an infected VM contacts per guest disk timeout: one every 10 s, before time scaling."""

BOOT_TIMER: Final = "boot"
VIRUS_TIMER: Final = "virus"
SAVE_TIMER: Final = "save"

_REFUSALS: Final = {
    VmState.STOPPING: ("stopping", "the VM is shutting down"),
    VmState.SAVING: ("stopping", "the VM is being saved"),
    VmState.STOPPED: ("stopped", "the VM is off"),
    VmState.IDLE: ("stopped", "the VM is off"),
}
_TRANSFERS: Final = (WriteDisk, ReadDisk)
_NOT_BOOTED: Final = "booting", "the VM has not booted yet"


class VmCore:
    """One instance of a VM. Only `handle` changes its state."""

    def __init__(
        self,
        start: StartVm,
        node: NodeId,
        *,
        disk_timeout_us: int,
        freeze_us: int = 0,
        max_journal_blocks: int | None = None,
    ) -> None:
        """Create a guest that is powered off.

        Args:
            start: The VM and its disks. All its paths must be up.
            node: The host.
            disk_timeout_us: How long a failing command is retried.
            freeze_us: How long to stay Paused-Critical after that, before powering off.
            max_journal_blocks: The sectors of the first disk that the journal may use. The default is all.
        """
        self._start = start
        self._freeze_us = freeze_us
        self._spread_us = disk_timeout_us // CONTACTS
        self._state = VmState.OFF
        self._out: list[VmEffect] = []
        emit = self._out.append
        self._channel = Channel(emit, disk_timeout_us, lost=self._stop)
        for lun, path, _ in start.paths:
            self._channel.allow(lun, path)
        self._runner = StepRunner(self._channel)
        self._disks = DiskSet(self._runner, emit, node, start.memory)
        self._tasks = DiskTasks(self._runner, emit, self._disks, self._drives_changed)
        self._checks = DiskChecks(self._channel, self._disks, emit)
        self._journal = JournalWorkload(
            self._disks,
            emit,
            start.group,
            fencing_token=start.fencing_token,
            node=node,
            written=self._written,
            max_blocks=max_journal_blocks,
        )
        self._fetches = FetchQueue(self._disks, emit)
        self._timers: set[str] = set()  # the delays that have not ended
        self._stop_reason = ""
        self._forced = False  # shut down without writing queued appends
        self._held = 0  # the number of the migration that paused the guest, or 0
        self._suspended = False
        self._saved_bytes = 0
        self._damage = 0  # as last reported
        self._contacts = 0  # infection attempts so far

    @property
    def state(self) -> VmState:
        """The current state."""
        return self._state

    @property
    def fencing_token(self) -> FencingToken:
        """The fencing token of this instance."""
        return self._start.fencing_token

    @property
    def serves(self) -> bool:
        """Whether the guest accepts client requests, even if it is paused."""
        return self._state is VmState.ONLINE

    @property
    def paused(self) -> bool:
        """Whether the guest is paused for a migration and has no outstanding write."""
        return self._held > 0 and not self._journal.busy

    @property
    def suspended(self) -> bool:
        """Whether the guest is Paused-Critical because its volume is full."""
        return self._suspended

    @property
    def halted(self) -> bool:
        """Whether the guest holds requests back, for a migration or because its volume is full."""
        return self._held > 0 or self._suspended

    @property
    def sequence(self) -> int:
        """The sequence number of the last durable record, or 0 if there is none."""
        return self._journal.tail.sequence

    @property
    def max_sequence(self) -> int:
        """The highest sequence number available to a client's record; 0 until the disk size is known."""
        return self._journal.max_sequence

    @property
    def journal_blocks(self) -> int:
        """How many sectors at the start of the first disk belong to the journal. The disks must be open."""
        return self._journal.vhd_blocks - 1

    @property
    def boots(self) -> int:
        """How many times the VM has booted, including this boot once it is online."""
        return self._journal.tail.boots

    @property
    def drives(self) -> tuple[tuple[int, int], ...]:
        """The id and the number of sectors of each open disk, in the guest's order."""
        return self._disks.drives

    @property
    def trees(self) -> tuple[LayerTree, ...]:
        """The layers of each open disk."""
        return tuple(disk.tree for disk in self._disks.by_id.values())

    def handle(self, now: Instant, event: VmEvent) -> tuple[VmEffect, ...]:
        """Handle one event and return the effects to perform, in order."""
        self._channel.now = now
        if isinstance(event, ScsiCompleted):  # the two events of every request skip the slower `match`
            self._channel.complete(event.token, event.result)
        elif isinstance(event, _TRANSFERS):
            self._transfer(event)
        else:
            self._dispatch(event)
        if self._runner.blocked:
            self._runner.wake()
        if self._fetches.waiting and not self.halted:
            self._fetches.advance(self._journal.tail)
        if self._checks.waiting and not self.halted:
            self._checks.advance()
        effects = tuple(self._out)
        self._out.clear()
        return effects

    def _dispatch(self, event: VmEvent) -> None:
        assert not isinstance(event, (ScsiCompleted, _TRANSFERS)), "`handle` takes these"
        match event:
            case Append() | Fetch() | Check():
                self._serve(event)
            case TimerFired(name):
                self._timer(name)
            case PathAllowed() | PathChanged():
                self._follow_path(event)
            case Boot():
                self._runner.start(self._power_on())
            case ShutDown(reason, forced):
                self._shut_down(reason, forced=forced)
            case SaveState():
                self._save(event)
            case MemorySaved(length):
                self._saved_bytes = length
            case PowerOff(reason, cause):
                self._stop(cause, reason)
            case PauseForMigration(move):
                self._pause(move)
            case Continue():
                self._held = 0
                self._catch_up()
            case Suspend(suspended):
                self._suspended = suspended
                self._catch_up()
            case SetDiskTimeouts():
                self._set_disk_timeouts(event)
            case Break(damage):
                self._break(damage)
            case _ if self._state in (VmState.ONLINE, VmState.IDLE):
                self._tasks.instruct(event)
            case _:
                pass  # the next instance takes over an order that comes too late

    def _set_disk_timeouts(self, event: SetDiskTimeouts) -> None:
        self._channel.timeout_us = event.disk_timeout_us
        self._freeze_us = event.freeze_us
        if self._state is VmState.ONLINE:
            self._channel.freeze_us = event.freeze_us

    def _follow_path(self, event: PathAllowed | PathChanged) -> None:
        if isinstance(event, PathChanged):
            if not event.up:
                self._channel.forbid(event.path)
        elif event.allowed:
            self._channel.allow(event.lun, event.path)
        else:
            self._channel.forbid(event.path, event.lun)

    def _set_timer(self, name: str, delay_us: int) -> None:
        self._timers.add(name)
        self._out.append(SetTimer(name, Instant(self._channel.now + delay_us)))

    def _timer(self, name: str) -> None:
        self._timers.discard(name)
        if name.startswith(TIMER_PREFIX):
            self._channel.timer(name)
        elif name == VIRUS_TIMER and self._state is not VmState.STOPPED:
            self._infect()

    # Starting

    def _power_on(self) -> DiskSteps[None]:
        """Open the disks during the boot delay, and start the guest once both have finished."""
        start = self._start
        if self._state is not VmState.OFF:
            return
        self._state = VmState.OPENING
        if start.image is None:
            self._begin_boot_delay()
        try:
            yield from self._disks.open(start.disks, start.fencing_token, for_guest=start.boots)
            if not start.boots:
                yield from self._disks.measure()
                self._state = VmState.IDLE
                self._disks.report()
                return
            if start.restore is not None:
                yield from self._restore(start.restore)
            self._disks.report_changes()
            self._state = VmState.BOOTING
            online = (yield from self._start_journal()) if start.real is None else self._start_real()
            yield from self._disks.mark_started()
        except DiskError as error:
            self._stop(error.cause, str(error))
            return
        self._state = VmState.ONLINE
        self._channel.freeze_us = self._freeze_us
        self._out.append(online)
        self._report_damage()

    def _begin_boot_delay(self) -> None:
        if self._start.boots and self._start.boot_delay_us > 0:
            self._set_timer(BOOT_TIMER, self._start.boot_delay_us)

    def _restore(self, task: NewLeaves) -> DiskSteps[None]:
        try:
            yield from self._tasks.add_leaves(task)
        except DiskError as error:
            self._disks.report(finished=task.order, problem=str(error))
            raise
        yield from self._disks.measure()
        self._disks.report(finished=task.order)

    def _start_real(self) -> VmOnline:
        saved = self._disks.saved_state()
        resumed = self._start.image is not None
        if resumed or saved is None or self._start.restore_us is None:
            return VmOnline(self.fencing_token, resumed=resumed)
        return VmOnline(self.fencing_token, restored=True, saved_bytes=saved.length)

    def _start_journal(self) -> DiskSteps[VmOnline]:
        journal = self._journal
        journal.follow_size()
        if self._start.image is not None:
            if (yield from journal.resume_from(self._start.image)):
                yield from journal.write_marker(RecordKind.RESUME)
                return VmOnline(self.fencing_token, resumed=True)
            self._begin_boot_delay()
        yield from journal.find_tail(self._channel.now)
        kind = RecordKind.BOOT
        if journal.tail.saved and self._start.restore_us is not None:
            kind = RecordKind.RESTORED
            self._set_timer(BOOT_TIMER, self._start.restore_us)  # the restore time replaces the boot delay
        yield lambda: BOOT_TIMER not in self._timers
        yield from journal.write_marker(kind)
        return VmOnline(self.fencing_token, restored=kind is RecordKind.RESTORED)

    # Running

    def _transfer(self, request: ReadDisk | WriteDisk) -> None:
        if self._state is VmState.ONLINE or self._state is VmState.SAVING:
            self._disks.transfer(request)
        else:
            self._out.append(Transferred(request.ticket, None))

    def _serve(self, request: Append | Fetch | Check) -> None:
        if self._state is not VmState.ONLINE:
            self._out.append(Refuse(request.ticket, *_REFUSALS.get(self._state, _NOT_BOOTED)))
        elif isinstance(request, Check):
            self._checks.take(request.ticket)
        elif self._start.real is not None:
            reason = "the VM runs a real operating system, which has no journal"
            self._out.append(Refuse(request.ticket, "real", reason))
        elif isinstance(request, Fetch):
            self._fetches.take(request)
        else:
            self._journal.append(request)
            self._catch_up()

    def _catch_up(self) -> None:
        if self._state is VmState.ONLINE and not self.halted:
            self._journal.write_next()

    def _written(self) -> None:
        self._report_damage()
        if self._state is VmState.STOPPING:
            if not self._forced and not self._suspended:
                self._journal.write_next()
            if not self._journal.busy:
                self._stop("shutdown", self._stop_reason)
        elif self._held:
            self._pause(self._held)
        else:
            self._catch_up()

    def _pause(self, move: int) -> None:
        if self._state is VmState.ONLINE:
            self._held = move
            if not self._journal.busy:
                tail = replace(self._journal.tail, fencing_token=self.fencing_token)  # a real VM's tail is empty
                self._out.append(Paused(move, MemoryImage(tail, self._journal.vhd_blocks)))

    def _drives_changed(self) -> None:
        if self._state is VmState.ONLINE:
            self._out.append(DrivesChanged(self.drives))
            self._journal.follow_size()
            self._report_damage()

    def _break(self, damage: int) -> None:
        if self._state is VmState.ONLINE and self._start.real is None:
            self._journal.add_damage(damage)
            self._catch_up()

    def _report_damage(self) -> None:
        """Report a change in the journal's damage. Damage to the operating system crashes the VM."""
        damage = self._journal.damage
        if damage == self._damage or self._start.real is not None:
            return
        self._out.append(Damaged(damage))
        if damage & ~self._damage & Damage.VIRUS:
            self._set_timer(VIRUS_TIMER, self._spread_us)
        self._damage = damage
        if damage & Damage.SYSTEM:
            self._stop("crashed", describe_damage(damage))

    def _infect(self) -> None:
        """Try to infect another VM, unless this one is paused."""
        if self._state is VmState.ONLINE and not self.halted:
            self._out.append(Infects(self._contacts))
            self._contacts += 1
        self._set_timer(VIRUS_TIMER, self._spread_us)

    # Stopping

    def _shut_down(self, reason: str, *, forced: bool) -> None:
        match self._state:
            case VmState.ONLINE if self._journal.busy and not self._channel.frozen:
                self._state = VmState.STOPPING
                self._stop_reason = reason
                self._forced = forced
                self._channel.freeze_us = 0
                self._tasks.instruct(CancelTask(f"the VM is stopping: {reason}"))
            case VmState.STOPPING:
                self._forced = self._forced or forced
            case VmState.SAVING:
                pass
            case _:
                self._stop("shutdown", reason)

    def _save(self, event: SaveState) -> None:
        if self._state is not VmState.ONLINE or self._channel.frozen:
            self._shut_down(event.reason, forced=False)
        elif self._start.real is None and not self._journal.can_save:
            self._shut_down(f"{event.reason}; the disk has no space for a saved state", forced=True)
        else:
            self._state = VmState.SAVING
            self._channel.freeze_us = 0
            self._tasks.instruct(CancelTask(f"the VM is stopping: {event.reason}"))
            self._runner.start(self._save_memory(event))

    def _save_memory(self, event: SaveState) -> DiskSteps[None]:
        """Write the memory, and then commit it with a single write."""
        yield lambda: not self._journal.busy and not self._tasks.busy
        try:
            if self._start.real is None:
                self._set_timer(SAVE_TIMER, event.lasts_us)
                yield lambda: SAVE_TIMER not in self._timers
                yield from self._journal.write_marker(RecordKind.SAVED)
            else:
                max_bytes = yield from self._disks.begin_save(self._start.real.memory_mb)
                self._out.append(SaveMemory(max_bytes))
                yield lambda: self._saved_bytes > 0
                yield from self._disks.commit_save(self._saved_bytes)
        except DiskError as error:
            self._stop("terminated", f"{event.reason}; the VM was turned off, because it could not be saved: {error}")
        else:
            self._stop("saved", event.reason)

    def _stop(self, cause: str, reason: str) -> None:
        """Refuse all pending requests and stop permanently."""
        if self._state is VmState.STOPPED:
            return
        self._state = VmState.STOPPED
        self._channel.close()
        code = "moved" if cause == "moved" else "stopped"
        for ticket in (*self._journal.abort(reason), *self._fetches.drain(), *self._checks.drain()):
            self._out.append(Refuse(ticket, code, f"the VM stopped: {reason}"))
        self._out.append(Stopped(cause, reason))
