"""Measure the lower bound of a failover: its round trips alone, without decisions or logging.

A takeover needs three round trips for the reservation and four to boot, shared by all VMs. Three empty commands stand
in for appending, acknowledging and committing the log entry. Nothing is flushed, as in a lab.
"""

from __future__ import annotations

import asyncio
import statistics
import time
from collections.abc import Sequence
from functools import partial

from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.storage import scsi
from model.storage.journal import CHUNK_BLOCKS, JOURNAL_LBA
from node.array.initiator import Initiator
from node.core.fencing.reservation import READ_FULL_STATUS, READ_KEYS, READ_RESERVATION, REPORT_CAPABILITIES
from orchestrator.launch.plan import NO_FSYNC
from tools.bench.san import BLOCKS, LUN, NAME, PATH, with_array

CALLS = 3
TIMES = 21
REST_S = 0.2
"""A real failover starts with idle processes."""


def _register(key: int) -> scsi.Command:
    return scsi.PersistentReserveOut(scsi.ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=key)


def _takeover(key: int) -> list[list[scsi.Command]]:
    """Return the commands of each round trip."""
    return [
        [_register(key), READ_KEYS, READ_RESERVATION],
        [scsi.PersistentReserveOut(scsi.ReserveOut.PREEMPT, key, key)],
        [READ_FULL_STATUS, REPORT_CAPABILITIES],
        [scsi.ReadCapacity()],
        [scsi.Read(BLOCKS - 1, 1)],
        [scsi.Read(JOURNAL_LBA, CHUNK_BLOCKS)],
        [scsi.Write(JOURNAL_LBA, bytes(BLOCK_BYTES))],
    ]


async def _round_trip(initiator: Initiator, luns: Sequence[LunId], commands: Sequence[scsi.Command]) -> bool:
    """Send the commands to every LUN. Return True if all succeeded."""
    responses: list[asyncio.Future[scsi.Result]] = []
    for lun in luns:
        for command in commands:
            responses.append(asyncio.get_running_loop().create_future())
            initiator.submit(PATH, lun, command, responses[-1].set_result)
    return all(result.status is scsi.Status.GOOD for result in await asyncio.gather(*responses))


async def _takeovers(luns: Sequence[LunId], initiator: Initiator) -> dict[str, float]:
    reserve = scsi.PersistentReserveOut(scsi.ReserveOut.RESERVE, key=1)
    await _round_trip(initiator, luns, [scsi.TestUnitReady(), _register(1), reserve])
    took: list[float] = []
    for key in range(2, 2 + TIMES):
        await asyncio.sleep(REST_S)
        began = time.perf_counter()
        for _ in range(CALLS):
            await _round_trip(initiator, luns[:1], [scsi.TestUnitReady()])
        good = [await _round_trip(initiator, luns, commands) for commands in _takeover(key)]
        took.append(time.perf_counter() - began)
        assert all(good), "a command failed, so the time is not valid"
    return {"floor_ms": round(1000 * statistics.median(took), 1)}


async def measure(vms: int) -> dict[str, float]:
    """Return the median time for `vms` VMs with one LUN each."""
    luns = [LunId(LUN + at) for at in range(vms)]
    more = [word for lun in luns[1:] for word in ("--lun", f"{lun}:{BLOCKS}", "--unmask", f"{lun}:{NAME}")]
    return await with_array(partial(_takeovers, luns), [NO_FSYNC, *more])
