"""Compare a storage migration under load with a plain copy between the same LUNs.

The VM's disk holds `--mib` of random data, and a client appends to its journal during both measurements. The plain copy
reads and writes 1 MiB at a time from this process, like dd. The migration is timed from the operator's request until
the switch. Afterwards the data and every acknowledged write are verified. The run fails on any loss, and if
the migration reaches less than 0.7 of the plain copy's rate.
"""

import hashlib
import random
import time

from model import operations as op
from model.cluster.vocabulary import BLOCK_BYTES, NO_NODE, FencingToken, LunId, ReservationKey
from model.lab.lab import LabLun
from model.storage.scsi import (
    MAX_TRANSFER_BLOCKS,
    Command,
    PersistentReserveOut,
    Read,
    ReserveOut,
    Status,
    SynchronizeCache,
    Unmap,
    Write,
)
from model.values import replace
from orchestrator.clients.probe import Probe
from orchestrator.driver.initiator import ArraySession
from orchestrator.observe.observer import Observer
from orchestrator.operate.operations import perform
from orchestrator.operate.storage.vm_disk import session

from .harness import BenchRun, entry, option
from .labs import DEADLINE_S, make_lab, now_us, running, times_us

TARGET_RATIO = 0.7
JOURNAL_MIB = 64
"""The random data starts after this much room for the journal."""
MIB_BLOCKS = MAX_TRANSFER_BLOCKS
UNMAP_BLOCKS = 32 * MIB_BLOCKS
WRITE_EVERY_S = 0.005
KEY = ReservationKey(FencingToken(0), NO_NODE).encode()
"""It has the lowest fencing token, so the VM's next owner preempts it."""
REGISTER = PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=KEY)


async def execute(path: ArraySession, lun: LunId, command: Command) -> bytes:
    """Execute a command and return the data that it read, if any."""
    result = await path.do(lun, command)
    assert result.status is Status.GOOD, f"LUN {lun}: {result.sense or result.status.value}"
    return result.payload if isinstance(result.payload, bytes) else b""


async def fill(observer: Observer, lun: LunId, data: range) -> str:
    """Write random data while the VM is off, and return its digest."""
    digest, chance = hashlib.sha256(), random.Random(1)
    async with session(observer, lun) as path:
        await execute(path, lun, REGISTER)
        for lba in data[::MIB_BLOCKS]:
            digest.update(piece := chance.randbytes(MIB_BLOCKS * BLOCK_BYTES))
            await execute(path, lun, Write(lba, piece, fua=False))
    return digest.hexdigest()


async def digest_of(observer: Observer, lun: LunId, data: range) -> str:
    """Return the digest of the data on a LUN."""
    digest = hashlib.sha256()
    async with session(observer, lun) as path:
        for lba in data[::MIB_BLOCKS]:
            digest.update(await execute(path, lun, Read(lba, MIB_BLOCKS)))
    return digest.hexdigest()


async def plain_copy(observer: Observer, source: LunId, target: LunId, data: range) -> float:
    """Return the seconds that a plain copy takes. The target is empty before and afterwards."""
    async with session(observer, source) as reader, session(observer, target) as writer:
        await execute(writer, target, REGISTER)
        began = time.monotonic()
        for lba in data[::MIB_BLOCKS]:
            await execute(writer, target, Write(lba, await execute(reader, source, Read(lba, MIB_BLOCKS)), fua=False))
        await execute(writer, target, SynchronizeCache())
        seconds = time.monotonic() - began
        for lba in data[::UNMAP_BLOCKS]:
            await execute(writer, target, Unmap(((lba, min(UNMAP_BLOCKS, data.stop - lba)),)))
    return seconds


async def migrate(observer: Observer, target: LunId) -> float:
    """Return the seconds from the request for a storage migration until the VM has switched to the target."""
    began_us = now_us()
    await perform(observer, op.MoveStorage("D1", str(target)))
    return (times_us(await observer.all_facts(), began_us, "STORAGE_SWITCHED")[0] - began_us) / 1e6


@entry(comparable=True)
@option("--mib", 1024, "Data on the disk.")
@option("--rounds", 3, "Copies and migrations, in turn.")
async def command(run: BenchRun, mib: int, rounds: int) -> None:
    data = range(JOURNAL_MIB * MIB_BLOCKS, (JOURNAL_MIB + mib) * MIB_BLOCKS)
    source, target, lab = LunId(2), LunId(3), make_lab(3, 1, time_scale=1.0)
    disks = (LabLun(lun, (JOURNAL_MIB + mib + 1) << 20) for lun in (source, target))
    async with running(replace(lab, luns=(lab.luns[0], *disks)), run.folder) as driver, Observer(driver) as observer:
        await perform(observer, op.Offline("D1"))
        written = await fill(observer, source, data)
        await perform(observer, op.Online("D1"))
        await observer.until_healthy(DEADLINE_S)
        async with Probe((await driver.addresses()).vms, WRITE_EVERY_S) as probe:
            for _ in range(rounds):
                plain_s, moved_s = await plain_copy(observer, source, target, data), await migrate(observer, target)
                run.sample("copy", plain_mib_per_s=mib / plain_s, migration_mib_per_s=mib / moved_s)
                run.sample("copy", ratio=plain_s / moved_s)
                source, target = target, source
            await probe.pause()
            run.problems += (await probe.verify("D1")).problems
            run.record("client", acknowledged=probe.stats["D1"].successes, failed=probe.stats["D1"].failures)
        run.check(await digest_of(observer, source, data) == written, "the data on the disk has changed")
    run.check(run.median("copy", "ratio") >= TARGET_RATIO, f"the ratio is below {TARGET_RATIO}")
