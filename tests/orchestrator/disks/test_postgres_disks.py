"""PostgreSQL under load, with its log on a second disk, while its VM's disks are worked on."""

import asyncio
import contextlib
import subprocess
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from model import operations as op
from model.lab import lab_file
from model.scenario.faults import DegradeLinks, HealLinks
from model.storage.orders import OrderKind
from orchestrator.clients.postgres import BOOT_S, Writer, run_in_guest
from orchestrator.disks import exports, images, imports
from orchestrator.disks.stored_disk import stored_tree
from orchestrator.driver.driver import Address
from orchestrator.driver.state import LabDir
from orchestrator.images import plain_qemu, postgres, programs
from orchestrator.images.build import ROOT_START
from orchestrator.launch import launcher
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.faults import injection, links
from orchestrator.operate.operations import perform
from orchestrator.operate.storage.vm_disk import choose_disks, locate_disks, session
from runtime.process import ports, qemu
from tests.support.postgres_lab import MARKS, NODES, Database
from tests.support.timing import REAL_VM_DETECTION_S, patient

pytestmark = MARKS

LAB = """
cluster = {{ name = "PGDISKS", time_scale = 0.25 }}
properties = {{ failover_threshold = 100, guest_disk_timeout_ms = 240000 }}
node = [{{ name = "HV-1" }}, {{ name = "HV-2" }}, {{ name = "HV-3" }}]
lun = [{{ id = 1, size = "16 MiB" }}, {{ id = 2, size = "4 GiB" }}, {{ id = 3, size = "4 GiB" }}]
witness = {{ lun = 1 }}
volume = [{{ name = "Volume1", lun = 2 }}, {{ name = "Volume2", lun = 3 }}]
vm = [{{ name = "DB", volume = "Volume1", image = "{image}", ports = [5432], memory = "256 MiB" }}]
"""
LOG_DISK = "C:/ClusterStorage/Volume2/log.vhdx"
SPARE_DISK = "C:/ClusterStorage/Volume2/spare.vhdx"
PROLOGUE = """
until [ -b /dev/vdb ]; do sleep 0.1; done
mkdir -p /log
mountpoint -q /log || mount -t ext4 /dev/vdb /log || exit
[ -L /data/pg_wal ] || { mv /data/pg_wal /log/ && ln -s /log/pg_wal /data/pg_wal && sync; } || exit
chmod 777 /usr/lib/postgresql/15/bin
"""
"""Runs before the image's own script. It moves the log, and lets the server's user destroy the installation."""
AMCHECK = "pg_amcheck --host /tmp --all --install-missing --heapallindexed --table commits"


def prepare_disks(folder: Path) -> None:
    """Write system.raw, which runs PROLOGUE, and log.raw."""
    script = Path(postgres.__file__).with_suffix(".sh").read_text()
    (folder / "postgres.sh").write_text(PROLOGUE + script)
    programs.run("copy the image", "qemu-img", "convert", postgres.image(print), folder / "system.raw")
    edits = b"rm postgres.sh\nwrite postgres.sh postgres.sh\n"
    programs.run("edit it", "debugfs", "-w", "-f-", f"system.raw?offset={ROOT_START}", folder=folder, given=edits)
    programs.run("format the log disk", "mke2fs", "-t", "ext4", folder / "log.raw", "256M")


async def attach(observer: Observer, path: str) -> None:
    await perform(observer, op.AddDevice("DB", "HardDrive", {"ControllerType": "SCSI", "Path": path}))


@pytest.fixture
async def database(tmp_path: Path) -> AsyncIterator[Database]:
    prepare_disks(tmp_path)
    lab = lab_file.parse(patient(LAB.format(image=tmp_path / "system.raw"), REAL_VM_DETECTION_S))
    async with launcher.tied(lab, LabDir(tmp_path / "lab")) as driver, Observer(driver) as observer:
        await images.install(observer, lab)
        await observer.until_healthy(BOOT_S)
        await perform(observer, op.AddVhd(LOG_DISK, "256 MiB", dynamic=True))
        await imports.load(observer, LOG_DISK, tmp_path / "log.raw")
        await attach(observer, LOG_DISK)
        started = Database(observer, Writer((await driver.addresses()).ports["DB"][postgres.PORT]))
        async with started.client.writing():
            await started.settled()
        assert "/dev/vdb" in await run_in_guest(started.client.address, "/bin/busybox df /data/pg_wal/")
        yield started


async def until_in_guest(database: Database, condition: str) -> None:
    async with asyncio.timeout(BOOT_S):
        await run_in_guest(database.client.address, f"until {condition}; do /bin/busybox sleep 0.1; done")


async def test_guest_sees_disks_come_grow_and_go_and_keeps_them_through_migrations(database: Database) -> None:
    observer = database.observer
    async with database.client.writing():
        await database.settled()
        connections = database.client.connections
        await perform(observer, op.AddVhd(SPARE_DISK, "8 MiB"))
        await attach(observer, SPARE_DISK)
        await until_in_guest(database, "/bin/busybox grep -qs ^16384$ /sys/block/vdc/size")
        await perform(observer, op.GrowVhd(LOG_DISK, "512 MiB"))
        await until_in_guest(database, "/bin/busybox grep -qs ^1048576$ /sys/block/vdb/size")
        await perform(observer, op.Move("DB", type="live"))
        await perform(observer, op.RemoveDevice("DB", "HardDrive2"))
        await until_in_guest(database, "[ ! -e /sys/block/vdc ]")
        await database.settled()
        assert database.client.connections == connections

        read_boot_id = "/bin/busybox cat /proc/sys/kernel/random/boot_id"
        boot_id = await run_in_guest(database.client.address, read_boot_id)
        await perform(observer, op.Move("DB", type="quick"))
        await database.settled()
        await attach(observer, SPARE_DISK)
        await until_in_guest(database, "/bin/busybox grep -qs ^0$ /sys/block/vdc/queue/discard_max_bytes")
        assert await run_in_guest(database.client.address, read_boot_id) == boot_id
    assert await database.client.lost() == []


def is_copying(kind: OrderKind) -> Callable[[Snapshot], bool]:
    def holds(now: Snapshot) -> bool:
        job = now.disk_job(now.groups[0])
        return job is not None and job.kind == kind.value and job.percent > 0

    return holds


async def until_pinned(observer: Observer) -> None:
    """Wait until the array has a checkpoint of the first disk."""
    disk = (await locate_disks(observer, await choose_disks(observer, "DB")))[0]
    async with asyncio.timeout(BOOT_S), session(observer, disk.lun) as path:
        while (tree := await stored_tree(path, disk)) is None or not tree.pins:  # noqa: ASYNC110
            await asyncio.sleep(0.01)


@contextlib.asynccontextmanager
async def killed_during(database: Database, operation: op.Operation, delay: str = "300ms") -> AsyncIterator[None]:
    """Start an operation on a slow array, and kill the VM's host at the end of the block."""
    observer = database.observer
    owner = await database.owner()
    await links.inject(observer.driver, DegradeLinks(links=("array",), direction="out", delay=delay))
    await perform(observer, operation, wait_s=0)
    yield
    await injection.kill(observer.driver, owner.name)
    assert (await observer.poll()).groups[0].disk_job is not None, "the operation has ended before the kill"
    await links.inject(observer.driver, HealLinks())
    await observer.until_online_after("DB", owner.fencing_token, BOOT_S)
    await injection.start(observer.driver, owner.name)
    await database.settled()
    await observer.until(lambda now: now.groups[0].disk_job is None, "the work on the disks to end", BOOT_S)
    assert await database.client.lost() == []


@pytest.mark.nightly
async def test_no_commit_is_lost_if_the_host_dies_in_a_checkpoint_a_merge_or_a_move(database: Database) -> None:
    observer = database.observer
    async with database.client.writing():
        async with killed_during(database, op.TakeCheckpoint("DB")):
            await until_pinned(observer)
        await perform(observer, op.TakeCheckpoint("DB"))
        await database.settled()
        async with killed_during(database, op.RemoveCheckpoint("DB", every=True)):
            await observer.until(is_copying(OrderKind.MERGE), "the merge", BOOT_S)
        async with killed_during(database, op.MoveStorage("DB", "Volume2"), delay="10ms"):
            await observer.until(is_copying(OrderKind.MOVE), "the copy", BOOT_S)
        async with database.without_reconnecting():
            await perform(observer, op.MoveStorage("DB", "Volume2"))
    disks = (await observer.poll()).groups[0].disks
    assert [(disk.lun, disk.layers) for disk in disks] == [(3, 1), (3, 1)]
    assert await database.client.lost() == []
    assert await run_in_guest(database.client.address, AMCHECK) == ""


def has_failed_on(lab: Path, node: str) -> bool:
    return any(b"has ended with status" in file.read_bytes() for file in lab.glob(f"data/{node}/console/DB/*"))


@pytest.mark.nightly
async def test_destroyed_system_fails_on_every_host_until_a_restore(database: Database, tmp_path: Path) -> None:
    observer = database.observer
    await perform(observer, op.TakeCheckpoint("DB"))
    await run_in_guest(database.client.address, "/bin/busybox rm -f /usr/lib/postgresql/15/bin/* && /bin/busybox sync")
    for _ in NODES:
        node = await database.next_node()
        assert not has_failed_on(tmp_path / "lab", node)
        await perform(observer, op.Move("DB", node, type="turn-off"))
        async with asyncio.timeout(BOOT_S):
            while not has_failed_on(tmp_path / "lab", node):  # noqa: ASYNC110
                await asyncio.sleep(0.2)
    await perform(observer, op.RestoreCheckpoint("DB"))
    async with database.client.writing():
        await database.settled()
    assert await database.client.lost() == []


def check_file_system(image: Path, offset: int) -> None:
    """Replay the journal in a copy of the file system at `offset`, which must then be clean."""
    copy = image.with_suffix(".raw")  # see findings/e2fsck-forgets-the-offset-after-a-journal-replay.sh
    source = f"driver=raw,offset={offset},file.driver=vhdx,file.file.filename={qemu.option(image)}"
    programs.run("copy the export", "qemu-img", "convert", "--image-opts", source, copy)
    programs.run("replay the journal", "e2fsck", "-p", "-E", "journal_only", copy)
    programs.run("check the file system", "e2fsck", "-f", "-n", copy)


@pytest.mark.nightly
async def test_export_under_load_is_clean_and_boots_in_plain_qemu(database: Database, tmp_path: Path) -> None:
    client = Writer(Address(ports.LOOPBACK, ports.free(1, ports.LOOPBACK)[0]), first_row=10**9)
    async with database.client.writing():
        await database.settled()
        client.acknowledged.update(database.client.acknowledged)
        async with database.without_reconnecting():
            system, log = await exports.export(database.observer, "DB", tmp_path / "DB.vhdx")
    check_file_system(system.file, ROOT_START)
    check_file_system(log.file, 0)

    command = plain_qemu.command(system.file, "vhdx", 256, qemu.accelerator())
    command += ["-drive", f"file={qemu.option(log.file)},format=vhdx,if=virtio"]
    command += ["-netdev", f"user,id=net,restrict=on,hostfwd=tcp:{client.address}-10.0.2.15:{postgres.PORT}"]
    command += ["-device", "virtio-net-pci,netdev=net,romfile="]
    process = await asyncio.create_subprocess_exec(*command, stdin=subprocess.DEVNULL)
    try:
        async with client.writing():
            await client.commits(1)
        assert await client.lost() == []
    finally:
        process.kill()
        await process.wait()
