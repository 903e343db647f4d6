"""Kill the array 50 times under write load, and check that no acknowledged write is lost.

Uses real processes and libiscsi. A write is acknowledged if it had FUA or a later flush completed. The seed chooses the
writes and kill times, but timing still varies between runs.
"""

import asyncio
import random
import struct
from dataclasses import asdict, dataclass
from pathlib import Path
from signal import SIGKILL
from typing import Final

from runtime.process import ports
from tests.san.iscsi import libiscsi
from tests.san.iscsi.commands import (
    CONFLICT,
    FULL_STATUS,
    GOOD,
    IGNORE,
    KEYS,
    RELEASE,
    RESERVATION,
    RESERVE,
    SYNCHRONIZE,
    WE,
    WE_AR,
    WE_RO,
    out,
    read,
    reserve_in,
    write,
)  # fmt: skip
from tests.san.iscsi.libiscsi import Broken, Initiator, initiator
from tests.san.san_process import BLOCKS, LUN, SanProcess

from .harness import BenchRun, Unavailable, entry, option, progress, random_seed

WRITERS: Final = 4
SHARE: Final = BLOCKS // WRITERS
"""The number of blocks per writer."""
LONGEST: Final = 64
OTHER_LUN: Final = 3
"""The LUN whose registrations and reservation change continuously."""
MAX_UPTIME_S: Final = 0.5
"""The longest time between starting the load and killing the array."""


class Lost(Exception):
    """The array lost an acknowledged change."""


@dataclass
class Tally:
    """The counters of a campaign."""

    seed: int
    kills: int = 0
    writes_acknowledged: int = 0
    sessions_cut_off: int = 0
    reservation_changes: int = 0


class BlockWriter:
    """Writes to its own range of blocks and tracks the values that each block may have."""

    def __init__(self, number: int, rng: random.Random, tally: Tally) -> None:
        self.name = f"iqn.2026-01.lab:writer{number}"
        self.key = 0xA0 + number
        self._first = number * SHARE
        self._rng = rng
        self._tally = tally
        self._stamp = 0
        self._may = [{0} for _ in range(SHARE)]
        self._cached: dict[int, int] = {}

    def load(self, port: int) -> None:
        """Write until the array dies."""
        try:
            with initiator(port, self.name, lun=LUN) as array:
                while True:
                    self._one(array)
        except Broken:
            self._tally.sessions_cut_off += 1

    def _one(self, array: Initiator) -> None:
        if self._rng.random() < 0.1:
            assert array.run(LUN, SYNCHRONIZE).status == GOOD
            self._tally.writes_acknowledged += 1
            for at, stamp in self._cached.items():
                self._may[at] = {stamp}
            self._cached.clear()
            return
        fua, blocks = self._rng.random() < 0.5, self._rng.randint(1, LONGEST)
        first = self._rng.randrange(SHARE - blocks + 1)
        self._stamp += 1
        for at in range(first, first + blocks):
            self._may[at].add(self._stamp)
        data = struct.pack(">Q", self._stamp) * (64 * blocks)
        reply = array.run(LUN, write(self._first + first, blocks, fua=fua), data=data)
        assert reply.status == GOOD, reply
        for at in range(first, first + blocks):
            if fua:
                self._may[at] = {self._stamp}
                self._cached.pop(at, None)
            else:
                self._cached[at] = self._stamp
        self._tally.writes_acknowledged += fua

    def check(self, array: Initiator) -> None:
        """Raise Lost unless each block has its last acknowledged write or a later one."""
        data = array.run(LUN, read(self._first, SHARE), reads=SHARE * 512).data
        for at in range(SHARE):
            block = data[at * 512 : at * 512 + 512]
            (stamp,) = struct.unpack_from(">Q", block)
            if stamp not in self._may[at] or block != block[:8] * 64:
                raise Lost(f"block {self._first + at} has write {stamp}; expected one of {sorted(self._may[at])}")
            self._may[at] = {stamp}
        self._cached.clear()


class Registrar:
    """Registers, reserves and releases, tracking the LUN's state: key, reservation type (0: none) and APTPL."""

    def __init__(self, rng: random.Random, tally: Tally) -> None:
        self._rng = rng
        self._tally = tally
        self._acknowledged = (0, 0, True)
        self._pending = (0, 0, True)

    def load(self, port: int) -> None:
        """Change registrations and reservations until the array dies."""
        try:
            with initiator(port, "iqn.2026-01.lab:registrar", lun=OTHER_LUN) as array:
                while True:
                    self._one(array)
        except Broken:
            self._tally.sessions_cut_off += 1

    def _one(self, array: Initiator) -> None:
        key, type, aptpl = self._acknowledged
        new = self._rng.randrange(1 << 64) if self._rng.random() < 0.9 else 0
        kind = self._rng.choice((WE, WE_RO))
        if key == 0 or self._rng.random() < 0.5:
            aptpl = self._rng.random() < 0.8
            change, after = (IGNORE, 0, new, 0), (new, type if new else 0, aptpl)
        elif type:
            change, after = (RELEASE, key, 0, type), (key, 0, aptpl)
        else:
            change, after = (RESERVE, key, 0, kind), (key, kind, aptpl)
        self._pending = after
        action, old, service, type = change
        flags = int(aptpl and action == IGNORE)
        assert out(array, OTHER_LUN, action, old, service, type=type, flags=flags).status == GOOD
        self._acknowledged = after
        self._tally.reservation_changes += 1

    def check(self, array: Initiator) -> None:
        """Raise Lost unless the LUN has the last acknowledged or the pending state. Without APTPL it must be empty."""
        keys, held = reserve_in(array, OTHER_LUN, KEYS)[8:], reserve_in(array, OTHER_LUN, RESERVATION)[8:]
        found = (int.from_bytes(keys, "big"), held[13] if held else 0)
        if found not in [(key, type) if aptpl else (0, 0) for key, type, aptpl in (self._acknowledged, self._pending)]:
            raise Lost(f"the LUN's state is {found}; expected {self._acknowledged} or {self._pending}")
        self._acknowledged = self._pending = (*found, True)


async def campaign(folder: Path, kills: int, seed: int) -> Tally:
    """Start an array and kill it `kills` times. Raises Lost."""
    tally, rng = Tally(seed), random.Random(seed)
    writers = [BlockWriter(number, random.Random(rng.random()), tally) for number in range(WRITERS)]
    registrar = Registrar(random.Random(rng.random()), tally)
    at_work = [*(writer.load for writer in writers), registrar.load]
    port, grpc_port = ports.free(2)
    fixed = (f"--iscsi-port={port}", f"--unmask={LUN}:*", f"--lun={OTHER_LUN}:64", f"--unmask={OTHER_LUN}:*")
    san = SanProcess(folder / "array", grpc_port, fixed)
    try:
        await san.start()
        before = await asyncio.to_thread(_reserve, port, writers)
        for kill in range(1, kills + 1):
            loads = [asyncio.create_task(asyncio.to_thread(load, port)) for load in at_work]
            await asyncio.sleep(rng.uniform(0.0, MAX_UPTIME_S))
            await san.end(SIGKILL)
            await asyncio.gather(*loads)
            cache, safe = rng.choice(("on", "off")), rng.choice(("--power-loss-safe", "--no-power-loss-safe"))
            san.options = (*fixed, f"--write-cache={cache}", safe)
            await san.start()
            await asyncio.to_thread(_check, port, writers, registrar, before)
            tally.kills = kill
            progress(f"kill {kill}: {tally.writes_acknowledged} writes acknowledged so far, all there")
    finally:
        await san.close()
    return tally


def _reserve(port: int, writers: list[BlockWriter]) -> bytes:
    """Reserve the LUN for all writers together, and return its READ FULL STATUS data."""
    status = b""
    for writer in writers:
        with initiator(port, writer.name, lun=LUN) as array:
            assert out(array, LUN, IGNORE, 0, writer.key, flags=1).status == GOOD
            assert out(array, LUN, RESERVE, writer.key, type=WE_AR).status == GOOD
            status = reserve_in(array, LUN, FULL_STATUS)[4:]  # PRgeneration counts from power on
    return status


def _check(port: int, writers: list[BlockWriter], registrar: Registrar, before: bytes) -> None:
    with initiator(port, "iqn.2026-01.lab:foreign", lun=LUN) as array:
        array.attentions(OTHER_LUN)
        if reserve_in(array, LUN, FULL_STATUS)[4:] != before:
            raise Lost("the registrations or the reservation of the writers' LUN changed")
        if array.run(LUN, write(0, 1), data=bytes(512)).status != CONFLICT:
            raise Lost("an unregistered initiator was able to write")
        for writer in writers:
            writer.check(array)
        registrar.check(array)


@entry()
@option("--kills", 50, "Kills.")
@random_seed()
async def command(run: BenchRun, kills: int, seed: int) -> None:
    if not libiscsi.installed():
        raise Unavailable("libiscsi.so.7 is not installed; on Debian: apt-get install libiscsi7")
    try:
        run.record("campaign", **asdict(await campaign(run.folder, kills, seed)) | {"seed": str(seed)})
    except Lost as error:
        run.problems.append(f"seed {seed}: {error}")
