"""Random requests and tasks on two disks, with reordered, delayed and torn commands, and a crash at any point."""

from collections import Counter
from itertools import count
from random import Random

import pytest

from model.cluster.vocabulary import BLOCK_BYTES, OWN_LUN_ANCHOR, LunId
from model.storage.disk_format import find_tree, read_sectors
from model.storage.layers import LayerTree
from model.storage.scsi import UNKNOWN, ResetNexus, SetCapacity
from node.core.disk import bitmaps, copying
from node.core.disk.interface import ReadDisk, Transferred, WriteDisk
from node.core.interface.disk_tasks import AllowSwitch, DiskTarget, FencedDisk, MergeLayers, MoveDisks, NewLeaves
from node.core.interface.effects import SubmitScsi
from tests.node.core.vm.vm_bench import LUN, A, B, Bench, Lun

SECTORS = 24
DISKS = (1, 2)
Contents = dict[tuple[int, int], set[bytes]]
"""For each disk and sector, the values that it may have."""


def sectors_of(request: ReadDisk | WriteDisk) -> list[tuple[int, int]]:
    blocks = request.blocks if isinstance(request, ReadDisk) else len(request.data) // BLOCK_BYTES
    return [(request.disk, request.lba + at) for at in range(blocks)]


def split(data: bytes) -> list[bytes]:
    return [data[at : at + BLOCK_BYTES] for at in range(0, len(data), BLOCK_BYTES)]


class CrashingVm:
    """A sequence of instances, and a model of what their disks and checkpoints must hold."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.numbers = count(10)
        self.luns = {LunId(LUN + disk): Lun(SECTORS + 1) for disk in DISKS}
        self.luns |= {LunId(lun): Lun(SECTORS + 1) for lun in range(10, 50)}
        self.unused_luns = list(self.luns)[len(DISKS) :]
        self.first_trees = [LayerTree.new(disk, LunId(LUN + disk), OWN_LUN_ANCHOR, 0, shared=False) for disk in DISKS]
        self.known = self.first_trees
        self.contents: Contents = {}
        for disk in DISKS:
            self.contents |= {(disk, sector): {bytes(BLOCK_BYTES)} for sector in range(SECTORS)}
        self.checkpoints: dict[int, Contents] = {}
        self.requests: dict[int, ReadDisk | WriteDisk] = {}
        self.delayed: list[SubmitScsi] = []
        self.task: NewLeaves | MergeLayers | MoveDisks | None = None
        self.restore: NewLeaves | None = None
        self.completed: Counter[str] = Counter()
        self.bench = self.start()

    def start(self) -> Bench:
        return Bench(
            Lun(1),
            fencing_token=next(self.numbers),
            paths=(A, B),
            answer=lambda _: None,
            real=True,
            disks=tuple(map(FencedDisk, self.known)),
            other_luns=self.luns,
            restore=self.restore,
        ).power_on()

    def step(self) -> None:
        draw = self.random.random()
        if draw < 0.004 or self.bench.stopped is not None:
            self.crash()
        elif draw < 0.02 and self.delayed:
            self.bench.execute(self.delayed.pop())
        elif draw < 0.2 and self.bench.guest.serves:
            self.request()
        elif draw < 0.22 and self.bench.guest.serves and self.task is None:
            self.begin_task()
        elif self.bench.open:
            self.answer()
        else:
            self.bench.next_timer()
        self.follow_replies()
        self.follow_findings()

    def answer(self) -> None:
        self.random.shuffle(self.bench.open)
        sent = self.bench.open[0]
        if self.random.random() < 0.01 and not isinstance(sent.command, SetCapacity):
            self.delayed.append(sent)
            self.bench.reply(UNKNOWN)
            return
        if isinstance(sent.command, ResetNexus):
            self.delayed = [late for late in self.delayed if late.path != sent.command.path]
        self.bench.reply()

    def request(self) -> None:
        ticket = next(self.numbers)
        read = ReadDisk(
            ticket, self.random.choice(DISKS), self.random.randrange(SECTORS - 3), self.random.randint(1, 4)
        )
        if any(set(sectors_of(read)) & set(sectors_of(other)) for other in self.requests.values()):
            return
        self.requests[ticket] = read
        if self.random.random() < 0.6:
            value = ticket.to_bytes(BLOCK_BYTES)
            self.requests[ticket] = WriteDisk(ticket, read.disk, read.lba, value * read.blocks)
            for sector in sectors_of(read):
                self.contents[sector] = self.contents[sector] | {value}
        self.bench.feed(self.requests[ticket])

    def begin_task(self) -> None:
        order = next(self.numbers)
        draw = self.random.random()
        if draw < 0.5:
            self.task = NewLeaves(order, tuple((disk, None) for disk in DISKS))
        elif draw < 0.8:
            self.checkpoints = {pin: held for pin, held in self.checkpoints.items() if self.random.random() < 0.6}
            self.task = MergeLayers(order, tuple(self.checkpoints))
        else:
            self.task = MoveDisks(order, (DiskTarget(self.random.choice(DISKS), self.unused_luns.pop()),))
        self.bench.feed(self.task)

    def follow_replies(self) -> None:
        for reply in [effect for effect in self.bench.seen if isinstance(effect, Transferred)]:
            self.bench.seen.remove(reply)
            request = self.requests.pop(reply.ticket)
            data = request.data if isinstance(request, WriteDisk) else reply.data
            assert data is not None
            for sector, value in zip(sectors_of(request), split(data), strict=True):
                assert value in self.contents[sector]
                self.contents[sector] = {value}
        is_pinned = self.task is not None and all(self.task.order in tree.pins for tree in self.bench.guest.trees)
        if self.task is not None and is_pinned:
            self.checkpoints.setdefault(self.task.order, dict(self.contents))

    def follow_findings(self) -> None:
        while self.bench.findings:
            findings = self.bench.findings.pop(0)
            self.known = [found.tree for found in findings.disks]
            if findings.awaits_switch:
                self.bench.feed(AllowSwitch())
            if findings.finished:
                assert not findings.problem or isinstance(self.task, MoveDisks)
                self.completed[type(self.task).__name__ if self.task else "restore"] += not findings.problem
                self.task = self.restore = None
                self.check_at_rest()

    def crash(self) -> None:
        assert self.bench.stopped is None or self.bench.stopped.cause == "relocated"
        for sent in self.bench.open:
            if self.random.random() < 0.5:
                self.luns[sent.lun].execute(sent.command, kept=self.random.randint(0, 4))
        self.delayed.clear()  # the next instance fences them
        self.requests.clear()
        self.task = None
        if self.checkpoints and self.restore is None and self.random.random() < 0.4:
            checkpoint = self.random.choice(list(self.checkpoints))
            self.restore = NewLeaves(next(self.numbers), tuple((disk, None) for disk in DISKS), checkpoint)
            self.contents = dict(self.checkpoints[checkpoint])
        self.bench = self.start()

    def read(self, lun: LunId, lba: int, blocks: int) -> bytes:
        return self.luns[lun].read(lba, blocks)

    def check_at_rest(self) -> None:
        """Read everything as a database would that knows only where the disks were created."""
        for first in self.first_trees:
            tree = find_tree(self.read, first)
            assert tree is not None
            assert set(self.checkpoints) <= set(tree.pins)
            for pin, contents in {0: self.contents, **self.checkpoints}.items():
                for sector, value in enumerate(split(read_sectors(self.read, tree, 0, SECTORS, tree.pinned(pin)))):
                    assert value in contents[tree.disk, sector]


@pytest.mark.search
@pytest.mark.parametrize("max_pages", [1, bitmaps.MAX_PAGES])
def test_no_crash_loses_an_acknowledged_write_or_a_checkpoint(max_pages: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bitmaps, "MAX_PAGES", max_pages)
    monkeypatch.setattr(copying, "FINAL_BLOCKS", 2)
    completed: Counter[str] = Counter()
    for seed in range(6):
        vm = CrashingVm(seed + max_pages)
        for _ in range(4000):
            vm.step()
        completed += vm.completed
    assert set(completed) == {"NewLeaves", "MergeLayers", "MoveDisks", "restore"}
