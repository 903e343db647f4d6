"""Kills the array at random instants while initiators write to it; what it acknowledged must be there afterwards.

Runs real processes, with libiscsi as the initiator. A write counts as acknowledged when it had FUA, or when a flush
after it was answered. A seed chooses what is written and when the array dies, but does not repeat a run exactly: the
machine's timing differs. Last line: JSON. Exit status: 0 nothing was lost; 1 something was; 2 libiscsi is not
installed.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import random
import struct
import sys
import tempfile
from collections.abc import Callable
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

WRITERS: Final = 4
SHARE: Final = BLOCKS // WRITERS
"""Blocks that one writer has for itself."""
LONGEST: Final = 64
OTHER_LUN: Final = 3
"""Where registrations and reservations change all the time."""
MOST_S: Final = 0.5
"""How long an array lives under load, at most."""


class Lost(Exception):
    """The array forgot what it had acknowledged."""


@dataclass
class Tally:
    """What a campaign came to."""

    seed: int
    kills: int = 0
    writes_acknowledged: int = 0
    sessions_cut_off: int = 0
    reservation_changes: int = 0


class Writer:
    """Writes to blocks of its own, and knows what each of them may hold."""

    def __init__(self, number: int, dice: random.Random, tally: Tally) -> None:
        self.name = f"iqn.2026-01.lab:writer{number}"
        self.key = 0xA0 + number
        self._first = number * SHARE
        self._dice = dice
        self._tally = tally
        self._stamp = 0
        self._may = [{0} for _ in range(SHARE)]
        self._cached: dict[int, int] = {}

    def load(self, port: int) -> None:
        """Write until the array is gone."""
        try:
            with initiator(port, self.name, lun=LUN) as array:
                while True:
                    self._one(array)
        except Broken:
            self._tally.sessions_cut_off += 1

    def _one(self, array: Initiator) -> None:
        if self._dice.random() < 0.1:
            assert array.run(LUN, SYNCHRONIZE).status == GOOD
            self._tally.writes_acknowledged += 1
            for at, stamp in self._cached.items():
                self._may[at] = {stamp}
            self._cached.clear()
            return
        fua, blocks = self._dice.random() < 0.5, self._dice.randint(1, LONGEST)
        first = self._dice.randrange(SHARE - blocks + 1)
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
        """Every block holds what it must, or what was under way. Raises Lost."""
        data = array.run(LUN, read(self._first, SHARE), reads=SHARE * 512).data
        for at in range(SHARE):
            block = data[at * 512 : at * 512 + 512]
            (stamp,) = struct.unpack_from(">Q", block)
            if stamp not in self._may[at] or block != block[:8] * 64:
                raise Lost(f"block {self._first + at} holds write {stamp}, and may hold {sorted(self._may[at])}")
            self._may[at] = {stamp}
        self._cached.clear()


class Registrar:
    """Registers, reserves and releases, and knows how the unit stands: its key, and the type it reserved (0: none)."""

    def __init__(self, dice: random.Random, tally: Tally) -> None:
        self._dice = dice
        self._tally = tally
        self._is_unbroken = (0, 0, True)
        self._under_way = (0, 0, True)

    def load(self, port: int) -> None:
        """Change registrations and reservations until the array is gone."""
        try:
            with initiator(port, "iqn.2026-01.lab:registrar", lun=OTHER_LUN) as array:
                while True:
                    self._one(array)
        except Broken:
            self._tally.sessions_cut_off += 1

    def _one(self, array: Initiator) -> None:
        key, type, aptpl = self._is_unbroken
        new = self._dice.randrange(1 << 64) if self._dice.random() < 0.9 else 0
        kind = self._dice.choice((WE, WE_RO))
        if key == 0 or self._dice.random() < 0.5:
            aptpl = self._dice.random() < 0.8
            change, after = (IGNORE, 0, new, 0), (new, type if new else 0, aptpl)
        elif type:
            change, after = (RELEASE, key, 0, type), (key, 0, aptpl)
        else:
            change, after = (RESERVE, key, 0, kind), (key, kind, aptpl)
        self._under_way = after
        action, old, service, type = change
        flags = int(aptpl and action == IGNORE)
        assert out(array, OTHER_LUN, action, old, service, type=type, flags=flags).status == GOOD
        self._is_unbroken = after
        self._tally.reservation_changes += 1

    def check(self, array: Initiator) -> None:
        """The unit stands as after the last answer, or after the change that had none. Raises Lost.

        Without APTPL nothing may be left of either.
        """
        keys, held = reserve_in(array, OTHER_LUN, KEYS)[8:], reserve_in(array, OTHER_LUN, RESERVATION)[8:]
        found = (int.from_bytes(keys, "big"), held[13] if held else 0)
        if found not in [(key, type) if aptpl else (0, 0) for key, type, aptpl in (self._is_unbroken, self._under_way)]:
            raise Lost(f"the unit stands at {found}, and should at {self._is_unbroken} or {self._under_way}")
        self._is_unbroken = self._under_way = (*found, True)


async def campaign(folder: Path, kills: int, seed: int, tell: Callable[[str], None] = lambda _: None) -> Tally:
    """Kill an array of its own that many times. Raises Lost."""
    tally, dice = Tally(seed), random.Random(seed)
    writers = [Writer(number, random.Random(dice.random()), tally) for number in range(WRITERS)]
    registrar = Registrar(random.Random(dice.random()), tally)
    at_work = [*(writer.load for writer in writers), registrar.load]
    port, grpc_port = ports.free(2)
    fixed = (f"--iscsi-port={port}", f"--unmask={LUN}:*", f"--lun={OTHER_LUN}:64", f"--unmask={OTHER_LUN}:*")
    san = SanProcess(folder / "array", grpc_port, fixed)
    try:
        await san.start()
        before = await asyncio.to_thread(_reserve, port, writers)
        for kill in range(1, kills + 1):
            loads = [asyncio.create_task(asyncio.to_thread(load, port)) for load in at_work]
            await asyncio.sleep(dice.uniform(0.0, MOST_S))
            await san.end(SIGKILL)
            await asyncio.gather(*loads)
            cache, safe = dice.choice(("on", "off")), dice.choice(("--power-loss-safe", "--no-power-loss-safe"))
            san.options = (*fixed, f"--write-cache={cache}", safe)
            await san.start()
            await asyncio.to_thread(_check, port, writers, registrar, before)
            tally.kills = kill
            tell(f"kill {kill}: {tally.writes_acknowledged} writes acknowledged so far, all there")
    finally:
        await san.close()
    return tally


def _reserve(port: int, writers: list[Writer]) -> bytes:
    """Let all writers hold the unit together, so that nobody else may write; returns its READ FULL STATUS."""
    status = b""
    for writer in writers:
        with initiator(port, writer.name, lun=LUN) as array:
            assert out(array, LUN, IGNORE, 0, writer.key, flags=1).status == GOOD
            assert out(array, LUN, RESERVE, writer.key, type=WE_AR).status == GOOD
            status = reserve_in(array, LUN, FULL_STATUS)[4:]  # PRgeneration counts from power on
    return status


def _check(port: int, writers: list[Writer], registrar: Registrar, before: bytes) -> None:
    with initiator(port, "iqn.2026-01.lab:stranger", lun=LUN) as array:
        array.attentions(OTHER_LUN)
        if reserve_in(array, LUN, FULL_STATUS)[4:] != before:
            raise Lost("registrations or the reservation of the writers' unit are not as they were")
        if array.run(LUN, write(0, 1), data=bytes(512)).status != CONFLICT:
            raise Lost("a stranger may write")
        for writer in writers:
            writer.check(array)
        registrar.check(array)


def _tell(text: str) -> None:
    print(text, flush=True)


def main() -> int:
    """Run a campaign and say what came of it."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--kills", type=int, default=50, help="%(default)s")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32), help="default: a new one")
    options = parser.parse_args()
    if not libiscsi.installed():
        print("libiscsi.so.7 is not installed; on Debian: apt-get install libiscsi7", file=sys.stderr)
        return 2
    print(f"seed {options.seed}", flush=True)
    with tempfile.TemporaryDirectory(prefix="hvcluster-kills-") as folder:
        try:
            tally = asyncio.run(campaign(Path(folder), options.kills, options.seed, _tell))
        except Lost as error:
            print(json.dumps({"seed": options.seed, "lost": str(error)}))
            return 1
    print(json.dumps({**asdict(tally), "lost": None}))
    return 0


if __name__ == "__main__":
    sys.exit(main())
