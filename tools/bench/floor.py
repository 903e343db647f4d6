"""Measure the lower bound of a failover: its round trips alone, without decisions or logging.

A takeover needs three round trips for the reservation and four to boot, shared by all VMs. Three empty commands stand
in for appending, acknowledging and committing the log entry. Nothing is flushed, as in a lab.
"""

import asyncio
import time
from collections.abc import Sequence

from model.cluster.vocabulary import BLOCK_BYTES, LunId, PathName
from model.storage import scsi
from model.storage.journal import CHUNK_BLOCKS, JOURNAL_LBA
from node.array.initiator import Initiator
from node.core.fencing.reservation import READ_FULL_STATUS, READ_KEYS, READ_RESERVATION, REPORT_CAPABILITIES

from .harness import BenchRun
from .labs import running_array

PATH = PathName("A")
INITIATOR, TARGET = "iqn.2026-01.lab.hvcluster:bench", "iqn.2026-01.lab.hvcluster:array"
BLOCKS = 2_048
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


async def _takeovers(run: BenchRun, luns: Sequence[LunId], initiator: Initiator) -> None:
    reserve = scsi.PersistentReserveOut(scsi.ReserveOut.RESERVE, key=1)
    await _round_trip(initiator, luns, [scsi.TestUnitReady(), _register(1), reserve])
    for key in range(2, 2 + TIMES):
        await asyncio.sleep(REST_S)
        began = time.perf_counter()
        for _ in range(CALLS):
            await _round_trip(initiator, luns[:1], [scsi.TestUnitReady()])
        good = [await _round_trip(initiator, luns, commands) for commands in _takeover(key)]
        run.sample("lower bound", overhead_ms=1000 * (time.perf_counter() - began))
        assert all(good), "a command failed, so the time is not valid"


async def measure(run: BenchRun, vms: int) -> None:
    """Sample the time for `vms` VMs with one LUN each."""
    luns, up = [LunId(2 + at) for at in range(vms)], asyncio.Event()
    options = [option for lun in luns for option in (f"--lun={lun}:{BLOCKS}", f"--unmask={lun}:{INITIATOR}")]
    async with running_array(run.folder, *options) as array, asyncio.TaskGroup() as group:
        address = {PATH: ("127.0.0.1", array.ports["grpc"])}
        initiator = Initiator(INITIATOR, address, TARGET, lambda _, is_up: up.set() if is_up else None)
        session = group.create_task(initiator.run(), name="initiator")
        await up.wait()
        await _takeovers(run, luns, initiator)
        session.cancel()
