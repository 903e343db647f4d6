"""Compare PostgreSQL in a real VM with the same guest in plain QEMU on a local file.

Each round kills the VM's host under load, and copies the crashed disk before the cluster has noticed. `recovery_s` runs
to the first commit: in the lab from the detection of the failure, in plain QEMU from its start on that copy. `gap_ms`
is the longest time between two commits during a live migration. The run fails if the median of either is more than 1.5
times that of plain QEMU, or if a commit or a connection is lost.

Plain QEMU has the same devices and migration settings, and keeps TCP connections with a hub as the lab does. Like the
array, it does not flush its file to the device. Throughput is that of direct I/O in the guest, in 1 MiB blocks. It is
timed inside the guest, because reaching a shell there (`shell_start_s`) can take longer than the transfer.
"""

import asyncio
import contextlib
import os
import socket
import subprocess
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, Final

from qemu.qmp import QMPClient

from model import operations as op
from model.cluster.vocabulary import BLOCK_BYTES
from model.lab import lab_file
from node.vm.qemu.migration import prepare_migration
from orchestrator.clients.postgres import BOOT_S, Writer, run_in_guest
from orchestrator.demos.stage import owner_in
from orchestrator.disks.stored_disk import reading
from orchestrator.driver.driver import Address
from orchestrator.images import plain_qemu, postgres, programs, vhd_file
from orchestrator.observe.observer import Observer
from orchestrator.operate.faults import injection
from orchestrator.operate.operations import perform
from orchestrator.operate.storage.vm_disk import choose_disks, locate_disks
from runtime.process import ports, qemu

from .harness import BenchRun, entry, option, progress, require
from .labs import now_us, running, times_us

LIMIT: Final = 1.5
MEMORY_MB: Final = 256
COMMITS: Final = 200
"""The commits before and after each fault, and in the measurement of their rate."""
DISK_MIB: Final = 64
PLAIN_ROWS: Final = 10**9
"""The first row that plain QEMU commits, above those that the copy of the disk has."""
IN_LAB, PLAIN = "lab", "plain QEMU"
LAB: Final = """
cluster = {{ name = "BENCH" }}
properties = {{ same_subnet_threshold = {detection_s}, failover_threshold = 1000 }}
node = [{{ name = "HV-1" }}, {{ name = "HV-2" }}, {{ name = "HV-3" }}]
lun = [{{ id = 1, size = "16 MiB" }}, {{ id = 2, size = "2 GiB" }}]
witness = {{ lun = 1 }}
volume = [{{ name = "Volume1", lun = 2 }}]
vm = [{{ name = "DB", volume = "Volume1", image = "{image}", ports = [5432], memory_mb = {memory_mb} }}]
"""


class PlainVm:
    """A guest in plain QEMU. Its two possible places are ports of a hub, which holds the client's connection."""

    def __init__(self, disk: Path, accelerator: str, processes: contextlib.AsyncExitStack) -> None:
        self.address = Address(ports.LOOPBACK, ports.free(1, ports.LOOPBACK)[0])
        self._disk, self._accelerator, self._processes = disk, accelerator, processes
        self._starts = 0
        self._monitor: QMPClient | None = None

    async def start_hub(self) -> None:
        user = f"user,id=user,restrict=on,hostfwd=tcp:{self.address}-10.0.2.15:{postgres.PORT}"
        command = [qemu.PROGRAM, "-machine", "none", "-nodefaults", "-display", "none"]
        command += ["-netdev", user, "-netdev", "hubport,id=to-user,hubid=0,netdev=user"]
        for place in range(2):
            command += ["-netdev", f"stream,id=s{place},server=on,addr.type=unix,addr.path=net-{place}"]
            command += ["-netdev", f"hubport,id=to-{place},hubid=0,netdev=s{place}"]
        await self._run(command, "hub")

    async def start(self, *options: str) -> QMPClient:
        """Start a QEMU in the free place, and return its monitor."""
        self._starts += 1
        command = plain_qemu.command(self._disk, "raw,cache=unsafe", MEMORY_MB, self._accelerator)
        command += ["-netdev", f"stream,id=net,server=off,addr.type=unix,addr.path=net-{self._starts % 2}"]
        command += ["-device", "virtio-net-pci,netdev=net,romfile=", "-device", "virtio-serial-pci"]
        self._monitor = await self._run([*command, *options], f"vm-{self._starts}")
        return self._monitor

    async def migrate(self) -> None:
        source, uri = self._monitor, f"unix:migration-{self._starts}"
        assert source is not None, "the guest has been started"
        await self.start("-incoming", uri)
        await prepare_migration(source.execute)
        await source.execute("migrate", {"uri": uri})
        status: Any = {}
        while status.get("status") != "completed":
            assert status.get("status") != "failed", status
            await asyncio.sleep(0.05)
            status = await source.execute("query-migrate")
        await source.execute("quit")

    async def _run(self, command: list[str], name: str) -> QMPClient:
        ours, theirs = socket.socketpair()
        monitor = ["-chardev", f"socket,id=monitor,fd={theirs.fileno()}", "-mon", "chardev=monitor,mode=control"]
        with theirs, self._disk.with_name(f"{name}.log").open("wb") as log:
            process = await asyncio.create_subprocess_exec(
                *command, *monitor, cwd=self._disk.parent, pass_fds=(theirs.fileno(),),
                stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            )  # fmt: skip
        client = QMPClient(name)
        self._processes.push_async_callback(_end, process, client)
        await client.connect(ours)
        return client


async def _end(process: asyncio.subprocess.Process, monitor: QMPClient) -> None:
    with contextlib.suppress(EOFError, OSError):  # it has quit
        await monitor.disconnect()
    with contextlib.suppress(ProcessLookupError):
        process.kill()
    await process.wait()


async def measure(
    run: BenchRun, side: str, client: Writer, migrate: Callable[[], Awaitable[object]], count: int
) -> None:
    """Measure a guest that has recovered: its commits, `count` live migrations, and then its disk."""
    async with client.writing():
        await client.commits(COMMITS)
        began = time.monotonic()
        await client.commits(COMMITS)
        run.sample(side, commits_per_s=COMMITS / (time.monotonic() - began))
        for _ in range(count):
            began, connections = time.monotonic(), client.connections
            await migrate()
            await client.commits(COMMITS)
            run.sample(side, gap_ms=client.longest_gap_s(began) * 1000)
            run.check(client.connections == connections, f"{side}: a live migration broke the connection")
    run.check(not await client.lost(), f"{side}: acknowledged commits are lost")
    for name, files in (
        ("write", "if=/dev/zero of=/tmp/test oflag=direct conv=fsync"),
        ("read", "if=/tmp/test of=/dev/null iflag=direct"),
    ):
        began = time.monotonic()
        copy = f"/bin/busybox dd {files} bs=1M count={DISK_MIB} 2>/dev/null"
        timed = f"read from _ </proc/uptime && {copy} && read to _ </proc/uptime && echo $from $to"
        start_s, end_s = map(float, (await run_in_guest(client.address, timed)).split())
        run.sample(side, **{f"{name}_mib_per_s": DISK_MIB / (end_s - start_s)})
        run.sample(side, shell_start_s=time.monotonic() - began - (end_s - start_s))


async def fail_over(run: BenchRun, observer: Observer, client: Writer, crashed: Path) -> None:
    """Kill the VM's host, copy the disk to `crashed`, and time the recovery."""
    owner = owner_in(await observer.until_healthy(BOOT_S), "DB")
    (disk,) = await locate_disks(observer, await choose_disks(observer, "DB"))
    async with client.writing():
        await client.commits(COMMITS)
        killed_us = now_us()
        await injection.kill(observer.driver, owner.name)
        with vhd_file.new(crashed) as descriptor:
            async with reading(observer, disk) as reader:
                os.ftruncate(descriptor, reader.tree.blocks * BLOCK_BYTES)
                async for lba, data in reader.chunks():
                    os.pwrite(descriptor, data, lba * BLOCK_BYTES)
        copied_us = now_us()
        await client.commits(1)
        committed = time.monotonic()
    detected_us = times_us(await observer.all_facts(), killed_us, "NODE_UNREACHABLE", peer=str(owner.node))[0]
    run.check(copied_us < detected_us, "the failover began during the copy of the disk; increase --detection")
    run.sample(IN_LAB, recovery_s=committed - detected_us / 1e6)
    await injection.start(observer.driver, owner.name)
    await observer.until_healthy(BOOT_S)


async def in_plain_qemu(run: BenchRun, crashed: Path, accelerator: str, migrations: int) -> None:
    async with contextlib.AsyncExitStack() as processes:
        vm = PlainVm(crashed, accelerator, processes)
        await vm.start_hub()
        client = Writer(vm.address, first_row=PLAIN_ROWS)
        async with client.writing():
            began = time.monotonic()
            await vm.start()
            await client.commits(1)
            run.sample(PLAIN, recovery_s=time.monotonic() - began)
        await measure(run, PLAIN, client, vm.migrate, migrations)
    crashed.unlink()


@entry()
@option("--rounds", 3, "Kills.")
@option("--migrations", 3, "Live migrations on each side in each round.")
@option("--detection", 20, "Seconds until a dead host is noticed. The disk is copied in this time.", minimum=3)
async def command(run: BenchRun, rounds: int, migrations: int, detection: int) -> None:
    require({qemu.PROGRAM: "qemu-system-x86", **programs.PACKAGES})
    accelerator, crashed = qemu.accelerator(), run.folder / "crashed.raw"
    lab = lab_file.parse(LAB.format(image=postgres.image(progress), detection_s=detection, memory_mb=MEMORY_MB))
    async with running(lab, run.folder, BOOT_S) as driver, Observer(driver) as observer:
        client = Writer((await driver.addresses()).ports["DB"][postgres.PORT])
        for _ in range(rounds):
            await fail_over(run, observer, client, crashed)
            await measure(run, IN_LAB, client, lambda: perform(observer, op.Move("DB")), migrations)
            await in_plain_qemu(run, crashed, accelerator, migrations)
    names = ("recovery_s", "gap_ms", "commits_per_s", "write_mib_per_s", "read_mib_per_s")
    ratios = {name: run.median(IN_LAB, name) / run.median(PLAIN, name) for name in names}
    run.record("lab / plain QEMU", accelerator=accelerator, **ratios)
    for name in names[:2]:
        run.check(ratios[name] <= LIMIT, f"{name} is {ratios[name]:.2f} times that of plain QEMU; the limit is {LIMIT}")
