"""A grant of the array's core against its door: what it says once is what the door says every time."""

from __future__ import annotations

from copy import deepcopy
from dataclasses import replace
from random import Random

import pytest

from model.cluster.vocabulary import BLOCK_BYTES
from model.storage.scsi import (
    CONFLICT,
    GOOD,
    Nexus,
    PersistentReserveOut,
    PreventRemoval,
    Read,
    ReleaseUnit,
    ReservationType,
    ReserveOut,
    ReserveUnit,
    StartStop,
    Status,
    Write,
)
from model.storage.scsi import TestUnitReady as UnitReady
from san.core.array import Array
from san.core.interface import ArrayImage, DeleteLun, Mask, ResetUnit, ResizeLun, Unmask
from san.core.medium import IoPermit
from tests.san.core.array_driver import BLOCKS, LUN, A, B, Bench, C

SOMEBODY = (A, B, C)


def step(bench: Bench, dice: Random) -> None:
    """Something happens to the array."""
    who, other = dice.sample(SOMEBODY, 2)
    deeds = (
        lambda: bench.ask(who, UnitReady()),
        lambda: bench.ask(who, Write(0, bytes(BLOCK_BYTES))),
        lambda: bench.ask(who, ReserveUnit()),
        lambda: bench.ask(who, ReleaseUnit()),
        lambda: bench.ask(who, StartStop(dice.random() < 0.7, True)),
        lambda: bench.ask(who, PreventRemoval(dice.random() < 0.3)),
        lambda: bench.register(who, dice.randrange(3)),
        lambda: bench.ask(who, reserve(dice, other)),
        lambda: bench.ask(who, reserve(dice, other)),
        lambda: bench.login(who),
        lambda: bench.feed(ResetUnit(bench.login(who), dice.choice((LUN, None)))),
        lambda: bench.administer(Mask(1, LUN, who.initiator)),
        lambda: bench.administer(Unmask(1, LUN, who.initiator)),
        lambda: bench.administer(Unmask(1, LUN, who.initiator)),
        lambda: bench.administer(ResizeLun(1, LUN, dice.choice((BLOCKS, BLOCKS * 2)))),
        lambda: dice.random() < 0.1 and bench.administer(DeleteLun(1, LUN, True)),
    )
    dice.choice(deeds)()


def reserve(dice: Random, other: Nexus) -> PersistentReserveOut:
    """Any PERSISTENT RESERVE OUT, with a key that is often right."""
    action, type = dice.choice(list(ReserveOut)), dice.choice(list(ReservationType))
    command = PersistentReserveOut(action, dice.randrange(3), dice.randrange(3), type)
    return replace(command, move_to=other) if action is ReserveOut.REGISTER_AND_MOVE else command


@pytest.mark.parametrize("seed", range(60))
def test_a_grant_in_force_says_what_the_door_says(seed: int) -> None:
    """Decision 0020: as long as the revision is the same, GOOD or RESERVATION CONFLICT as granted, and nothing else."""
    dice = Random(seed)
    bench = Bench("abc")
    bench.array = Array(ArrayImage(tuple(bench.images.values())), removable=frozenset({LUN}))
    bench._sessions.clear()
    sessions = {who: bench.login(who) for who in SOMEBODY}
    kept: dict[Nexus, tuple[int, IoPermit]] = {}
    compared = 0
    for _ in range(60):
        step(bench, dice)
        sessions = dict(bench._sessions)
        for who, session in sessions.items():
            revision, permit = kept.get(who, (-1, None))
            if permit is None or revision != bench.array.revision:
                permit = bench.array.permit(session, LUN)
                if permit is None:
                    kept.pop(who, None)
                    continue
                kept[who] = (bench.array.revision, permit)
            compared += 1
            twin = deepcopy(bench)
            written = twin.ask(who, Write(permit.blocks - 1, bytes(BLOCK_BYTES)))
            assert written == (GOOD if permit.writes else CONFLICT)
            assert (twin.ask(who, Read(0, 1)).status is Status.GOOD) is permit.reads
            assert twin.array.revision == bench.array.revision
    assert compared > 0
