"""Copies the array's command journal into a history, from the start of a run on."""

import asyncio
from collections.abc import Sequence

from hvcluster.v1 import san_pb2
from model.cluster.vocabulary import NO_NODE
from model.errors import Exit, Failure
from model.history.invariants import TAKES, WRITES, ArrayLayout, HeldExtent, array_layout
from model.storage.disk_format import newest_slot
from model.storage.layers import HEADER_BLOCKS
from orchestrator.observe.observer import READ_S, Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.observe.tables import array_status
from orchestrator.operate.storage.lun_blocks import read_blocks
from orchestrator.operate.storage.vm_disk import session
from orchestrator.waiting import RealClock
from runs.recording.array import RecordedArray
from runs.verdict import records as rec
from runs.verdict.history import HistoryFile
from runtime.rpc import channels


class ArrayEvidence:
    """Follows the journal. Unless `skip_earlier` is called, it starts at the lab's creation."""

    def __init__(self, observers: Sequence[Observer], history: HistoryFile) -> None:
        self._observers = observers
        self._next = 1
        self._reading = asyncio.Lock()
        self._held: list[HeldExtent] = []
        self._start_error = ""
        self._error = ""
        self._array = RecordedArray(history, RealClock(), self._layouts())

    async def skip_earlier(self) -> None:
        """Start at the journal's present end. The claims that are in force now take the place of its earlier rows."""
        try:
            self._next = await self._journal_end()
            for observer in self._observers:
                self._held += await _held_extents(observer, await observer.poll_all())
        except Failure as error:
            self._start_error = f"the array did not reply at the start: {error.text}"

    async def _journal_end(self) -> int:
        hosts = self._observers[rec.HOSTS]
        call = hosts.san_stub(await hosts.san_address()).Counters
        result = await channels.unary(call, san_pb2.SanCountersRequest(), READ_S)
        if result.reply is None:
            raise Failure(Exit.UNREACHABLE, result.detail)
        return result.reply.next_journal_sequence

    async def catch_up(self) -> None:
        """Record the rows that the array has added. If it does not reply, the next call continues from here."""
        if self._start_error:
            return
        try:
            async with self._reading:
                layouts = self._layouts()
                async for rows in self._observers[rec.HOSTS].journal_chunks(self._next):
                    self._record(rows)
                self._array.follow(layouts)  # only now does the history have all earlier commands
        except Failure as error:
            self._error = error.text
        else:
            self._error = ""

    def _layouts(self) -> tuple[ArrayLayout, ...]:
        return tuple(array_layout(observer.driver.definition, self._held) for observer in self._observers)

    def _record(self, rows: Sequence[san_pb2.SanJournalRow]) -> None:
        commands = tuple(row for row in array_status.executed(rows) if row.command in (*WRITES, *TAKES))
        rejected = sum(map(array_status.is_write, array_status.conflicts(rows)))
        self._array.add(commands, rejected, missed=rows[0].sequence - self._next)
        self._next = rows[-1].sequence + 1

    async def finish(self) -> None:
        """Record the last rows, and where the clusters' disks are."""
        await self.catch_up()
        self._array.finish(self._start_error or self._error)


async def _held_extents(observer: Observer, snapshot: Snapshot) -> list[HeldExtent]:
    """Return every layer on a shared volume, with the node that owns its VM. Raises Failure."""
    held = []
    views = snapshot.vhds()
    for vm, disk in snapshot.definition.virtual_disks():
        if disk.extent is None:
            continue
        group = None if vm is None else snapshot.group(vm.name)
        owner = NO_NODE if group is None else group.owner
        held.append(HeldExtent(disk.lun, disk.extent.first, owner))
        if disk.id in views and views[disk.id].layers == 1 and not (group is not None and group.saved):
            continue
        async with session(observer, disk.lun) as path:  # only the anchor knows the other extents
            tree, _ = newest_slot(await read_blocks(path, disk.lun, disk.extent.first, HEADER_BLOCKS))
        if tree is not None:
            others = [layer.first for layer in tree.layers if not layer.is_base]
            others += [] if tree.saved is None else [tree.saved.first]
            held += [HeldExtent(disk.lun, first, owner, differencing=True) for first in others]
    return held
