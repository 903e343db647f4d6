"""A test harness for one guest core, with a minimal array, a clock with timers, and a log of the guest's effects.

The array has no reservations. A test can delay or replace its replies.
"""

import heapq
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import product

from model.cluster.vocabulary import (
    BLOCK_BYTES,
    OWN_LUN_ANCHOR,
    OWN_LUN_OVERHEAD,
    FencingToken,
    Instant,
    LunId,
    NodeId,
    PathName,
)
from model.storage.disk_format import SLOTS, fresh_slots, newest_slot
from model.storage.journal import JOURNAL_LBA, Chain, check, genesis
from model.storage.layers import HEADER_BLOCKS, LayerTree
from model.storage.scsi import (
    GOOD,
    Capacity,
    Command,
    GetLbaStatus,
    Mapping,
    OrWrite,
    Read,
    ReadCapacity,
    ResetNexus,
    Result,
    SetCapacity,
    Status,
    Unmap,
    Write,
)
from model.values import replace
from model.vms.real_machine import RealMachine
from node.core.interface.disk_tasks import DiskFindings, DiskProgress, FencedDisk, NewLeaves
from node.core.interface.effects import CancelTimer, SetTimer, StartVm, SubmitScsi
from node.core.interface.events import ScsiCompleted, TimerFired
from node.core.interface.messages import MemoryImage
from node.core.vm.interface import Acknowledge, Append, Boot, Refuse, Stopped, VmEffect, VmEvent, VmOnline
from node.core.vm.vm_core import VmCore

A, B = PathName("A"), PathName("B")
DISK_TIMEOUT_US = 60_000_000
DISK = 7
LUN = LunId(2)
JOURNAL_BLOCK = OWN_LUN_ANCHOR + HEADER_BLOCKS + JOURNAL_LBA
"""Where the journal starts on the LUN."""


class Lun:
    """An in-memory LUN that can truncate a write, as a power failure would."""

    def __init__(self, blocks: int = 4096) -> None:
        """Create a LUN for an anchor and a VHD of `blocks`."""
        self.blocks = OWN_LUN_OVERHEAD + blocks
        self.data = bytearray(self.blocks * BLOCK_BYTES)
        self.reads: list[Read] = []
        self.writes: list[Write] = []

    def execute(self, command: Command, kept: int | None = None) -> Result:
        """Execute a command. For a WRITE, store only the first `kept` blocks."""
        match command:
            case ReadCapacity():
                return Result(Status.GOOD, payload=Capacity(self.blocks))
            case Read(lba, blocks):
                self.reads.append(command)
                return Result(Status.GOOD, payload=self.read(lba, blocks))
            case Write(lba, data, fua):
                assert fua, "a guest must write with FUA"
                self.writes.append(command)
                part = data if kept is None else data[: kept * BLOCK_BYTES]
                self.store(lba, part)
            case OrWrite(lba, data):
                old = self.read(lba, len(data) // BLOCK_BYTES)
                self.store(lba, (int.from_bytes(old) | int.from_bytes(data)).to_bytes(len(data)))
            case Unmap(((lba, blocks),)):
                self.store(lba, bytes(blocks * BLOCK_BYTES))
            case GetLbaStatus(lba):
                return Result(Status.GOOD, payload=self._mapping(lba))
            case SetCapacity(blocks):
                self.data += bytes((blocks - self.blocks) * BLOCK_BYTES)
                self.blocks = blocks
            case _:
                assert isinstance(command, ResetNexus), f"a guest has no use for {command}"
        return GOOD

    def read(self, lba: int, blocks: int) -> bytes:
        assert lba + blocks <= self.blocks
        return bytes(self.data[lba * BLOCK_BYTES : (lba + blocks) * BLOCK_BYTES])

    def store(self, lba: int, data: bytes) -> None:
        assert lba * BLOCK_BYTES + len(data) <= len(self.data)
        self.data[lba * BLOCK_BYTES : lba * BLOCK_BYTES + len(data)] = data

    def _mapping(self, lba: int) -> Mapping:
        """Report allocation in units of 32 blocks, so that some holes are called data, as a file system does."""
        blocks = min(32 - lba % 32, self.blocks - lba)
        return Mapping(blocks, self.read(lba, blocks) != bytes(blocks * BLOCK_BYTES))

    @property
    def tree(self) -> LayerTree:
        """The tree in the anchor."""
        tree, _ = newest_slot(self.read(OWN_LUN_ANCHOR, HEADER_BLOCKS))
        assert tree is not None
        return tree

    def mark_restored(self) -> None:
        """Change the anchor as an import does."""
        self.store(OWN_LUN_ANCHOR + SLOTS[0], fresh_slots(replace(self.tree, restored=True)))

    def journal(self, vm: str = "D1") -> Chain:
        """Return the journal records on the disk."""
        start = JOURNAL_BLOCK * BLOCK_BYTES
        end = (self.blocks - 2) * BLOCK_BYTES
        blocks = [bytes(self.data[at : at + BLOCK_BYTES]) for at in range(start, end, BLOCK_BYTES)]
        return check(genesis(vm), blocks)


@dataclass
class Bench:
    """One guest and its LUN. `answer` can replace the array's reply, or return None to delay it."""

    lun: Lun = field(default_factory=Lun)
    fencing_token: int = 1
    node: int = 1
    boot_delay_us: int = 0
    paths: tuple[PathName, ...] = (A,)
    answer: Callable[[SubmitScsi], Result | None] | None = None
    format_blank: bool | None = None
    freeze_us: int = 0
    image: MemoryImage | None = None
    restore_us: int | None = 0
    real: bool = False
    disks: tuple[FencedDisk, ...] = ()  # by default, one that fills `lun`
    other_luns: dict[LunId, Lun] = field(default_factory=dict)
    restore: NewLeaves | None = None
    boots: bool = True

    def __post_init__(self) -> None:
        self.luns = {LUN: self.lun, **self.other_luns}
        is_new = self.fencing_token == 1 if self.format_blank is None else self.format_blank
        known = replace(LayerTree.new(DISK, LUN, OWN_LUN_ANCHOR, 0, shared=False), generation=0 if is_new else 1)
        start = StartVm(
            "D1",
            FencingToken(self.fencing_token),
            self.disks or (FencedDisk(known),),
            boot_delay_us=self.boot_delay_us,
            paths=tuple(product(self.luns, self.paths, [1])),
            image=self.image,
            restore_us=self.restore_us,
            real=RealMachine(1, 1, ()) if self.real else None,
            restore=self.restore,
            boots=self.boots,
        )
        self.guest = VmCore(start, NodeId(self.node), disk_timeout_us=DISK_TIMEOUT_US, freeze_us=self.freeze_us)
        self.findings: list[DiskFindings] = []
        self.progress: list[DiskProgress] = []
        self.now = 0
        self.timers: dict[str, int] = {}
        self.open: list[SubmitScsi] = []  # outstanding commands
        self.sent: list[SubmitScsi] = []
        self.seen: list[VmEffect] = []  # all other effects, except timers
        self._due: list[tuple[int, str]] = []

    def feed(self, event: VmEvent) -> None:
        """Deliver one event, followed by the array's replies to the resulting commands."""
        inbox = [event]
        while inbox:
            for effect in self.guest.handle(Instant(self.now), inbox.pop(0)):
                match effect:
                    case SubmitScsi():
                        assert not self.stopped, "a stopped guest must not send commands"
                        self.sent.append(effect)
                        result = self.execute(effect) if self.answer is None else self.answer(effect)
                        if result is None:
                            self.open.append(effect)
                        else:
                            inbox.append(ScsiCompleted(effect.token, result))
                    case SetTimer(name, at):
                        self.timers[name] = at
                        heapq.heappush(self._due, (at, name))
                    case CancelTimer(name):
                        self.timers.pop(name, None)
                    case DiskFindings():
                        self.findings.append(effect)
                    case DiskProgress():
                        self.progress.append(effect)
                    case _:
                        self.seen.append(effect)

    def execute(self, submit: SubmitScsi) -> Result:
        """Execute a command on its LUN, without telling the guest."""
        return self.luns[submit.lun].execute(submit.command)

    def power_on(self) -> Bench:
        """Boot the guest and run until it is idle."""
        self.feed(Boot())
        return self

    def append(self, *payloads: str, first: int = 1) -> None:
        """Send appends with tickets starting at `first`."""
        for number, payload in enumerate(payloads):
            self.feed(Append(first + number, payload.encode()))

    def reply(self, result: Result | None = None) -> SubmitScsi:
        """Complete the oldest outstanding command, with `result` or by executing it."""
        submit = self.open.pop(0)
        self.feed(ScsiCompleted(submit.token, result or self.execute(submit)))
        return submit

    def next_timer(self) -> str | None:
        """Fire the next timer and return its name, or None if no timer is set."""
        while self._due:
            at, name = heapq.heappop(self._due)
            if self.timers.get(name) == at:
                del self.timers[name]
                self.now = max(self.now, at)
                self.feed(TimerFired(name))
                return name
        return None

    @property
    def online(self) -> bool:
        """Whether the guest has reported Online."""
        return any(isinstance(effect, VmOnline) for effect in self.seen)

    @property
    def stopped(self) -> Stopped | None:
        """The guest's Stopped effect, if any."""
        ends = [effect for effect in self.seen if isinstance(effect, Stopped)]
        assert len(ends) <= 1
        return ends[0] if ends else None

    @property
    def acknowledged(self) -> dict[int, int]:
        """The sequence number of each acknowledged ticket."""
        return {effect.ticket: effect.sequence for effect in self.seen if isinstance(effect, Acknowledge)}

    @property
    def refused(self) -> dict[int, str]:
        """The code of each refused ticket."""
        return {effect.ticket: effect.code for effect in self.seen if isinstance(effect, Refuse)}
