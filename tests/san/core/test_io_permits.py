"""I/O permits must agree with what `Array.handle` decides for each individual command."""

from copy import deepcopy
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
from model.values import replace
from san.core.array import Array
from san.core.interface import ArrayImage, DeleteLun, Mask, ResetUnit, ResizeLun, Unmask
from san.core.io_permits import IoPermit
from tests.san.core.array_driver import BLOCKS, LUN, A, B, Bench, C

NEXUSES = (A, B, C)


def step(bench: Bench, rng: Random) -> None:
    """Apply one random operation to the array."""
    who, other = rng.sample(NEXUSES, 2)
    operations = (
        lambda: bench.execute(who, UnitReady()),
        lambda: bench.execute(who, Write(0, bytes(BLOCK_BYTES))),
        lambda: bench.execute(who, ReserveUnit()),
        lambda: bench.execute(who, ReleaseUnit()),
        lambda: bench.execute(who, StartStop(rng.random() < 0.7, True)),
        lambda: bench.execute(who, PreventRemoval(rng.random() < 0.3)),
        lambda: bench.register(who, rng.randrange(3)),
        lambda: bench.execute(who, reserve(rng, other)),
        lambda: bench.execute(who, reserve(rng, other)),
        lambda: bench.login(who),
        lambda: bench.feed(ResetUnit(bench.login(who), rng.choice((LUN, None)))),
        lambda: bench.administer(Mask(1, LUN, who.initiator)),
        lambda: bench.administer(Unmask(1, LUN, who.initiator)),
        lambda: bench.administer(Unmask(1, LUN, who.initiator)),
        lambda: bench.administer(ResizeLun(1, LUN, rng.choice((BLOCKS, BLOCKS * 2)))),
        lambda: rng.random() < 0.1 and bench.administer(DeleteLun(1, LUN, True)),
    )
    rng.choice(operations)()


def reserve(rng: Random, other: Nexus) -> PersistentReserveOut:
    """Return a random PERSISTENT RESERVE OUT. Keys come from a small range so that they often match."""
    action, type = rng.choice(list(ReserveOut)), rng.choice(list(ReservationType))
    command = PersistentReserveOut(action, rng.randrange(3), rng.randrange(3), type)
    return replace(command, move_to=other) if action is ReserveOut.REGISTER_AND_MOVE else command


@pytest.mark.search
@pytest.mark.parametrize("seed", range(60))
def test_valid_permit_agrees_with_command_execution(seed: int) -> None:
    """While the revision is unchanged, reads and writes succeed or conflict as the permit states (decision 0020)."""
    rng = Random(seed)
    bench = Bench("abc")
    bench.array = Array(ArrayImage(tuple(bench.images.values())), removable=frozenset({LUN}))
    bench._sessions.clear()
    sessions = {who: bench.login(who) for who in NEXUSES}
    kept: dict[Nexus, tuple[int, IoPermit]] = {}
    compared = 0
    for _ in range(60):
        step(bench, rng)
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
            copy = deepcopy(bench)
            written = copy.execute(who, Write(permit.blocks - 1, bytes(BLOCK_BYTES)))
            assert written == (GOOD if permit.writes else CONFLICT)
            assert (copy.execute(who, Read(0, 1)).status is Status.GOOD) is permit.reads
            assert copy.array.revision == bench.array.revision
    assert compared > 0
