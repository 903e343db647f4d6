"""Compare the network between two Linux guests on different hosts with two plain QEMUs that a socket joins.

The round trip is the median of pings, 20 ms apart. Throughput is that of one HTTP download. Both are timed in the
guest. The two pairs take turns, so that other load affects both. The run fails if the lab's round trip is more than 3
times that of plain QEMU.
"""

import asyncio
import contextlib
import re
import shutil
import socket
import statistics
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final

from model.lab import lab_file
from orchestrator.driver.driver import Address
from orchestrator.images import build, debian, plain_qemu, programs
from orchestrator.images.application import Application
from runtime.process import ports, qemu

from .harness import BenchRun, entry, option, progress, require
from .labs import running

LIMIT: Final = 3.0
MEMORY_MB: Final = 192
WAIT_S: Final = 300.0
SHELL_PORT: Final = 23
IN_LAB: Final = "lab"
PLAIN: Final = "plain QEMU"
LAB: Final = """
cluster = {{ name = "BENCH" }}
node = [{{ name = "HV-1" }}, {{ name = "HV-2" }}]
lun = [{{ id = 1, size = "16 MiB" }}, {{ id = 2, size = "2 GiB" }}]
witness = {{ lun = 1 }}
volume = [{{ name = "Volume1", lun = 2 }}]
vm = [{{ name = "client", owner = "HV-1", {common} }}, {{ name = "server", owner = "HV-2", {common} }}]
"""


def build_image(folder: Path, download_mib: int) -> Path:
    """Build a guest that serves a file over HTTP, and a shell on SHELL_PORT."""
    tree = folder / "tree"
    tree.mkdir()
    shutil.copy(debian.boot_files(progress) / "busybox", tree)
    script = f"truncate -s {download_mib}M /dev/shm/file; httpd -h /dev/shm; nc -ll -p {SHELL_PORT} -e /busybox sh"
    image = folder / "guest.raw"
    build.build(str(tree), image, Application(("/busybox", "sh", "-c", script)), 64 * build.MIB, progress)
    return image


async def shell(guest: Address, command: str) -> str:
    """Run a command in a guest and return its output. Raises OSError."""
    async with asyncio.timeout(WAIT_S):
        reader, writer = await asyncio.open_connection(guest.host, guest.port)
        with contextlib.closing(writer):
            writer.write(f"exec 2>&1; {command}; exit\n".encode())
            return (await reader.read()).decode()


async def until_booted(guest: Address) -> None:
    async with asyncio.timeout(WAIT_S):
        while True:
            with contextlib.suppress(OSError):
                if await asyncio.wait_for(shell(guest, "echo booted"), 2):
                    return
            await asyncio.sleep(0.5)


@contextlib.asynccontextmanager
async def plain_pair(image: Path, accelerator: str) -> AsyncIterator[Address]:
    """Yield the shell of the guest 192.0.2.1, whose second adapter is joined to that of 192.0.2.2."""
    shells = [Address(ports.LOOPBACK, port) for port in ports.free(2)]
    async with contextlib.AsyncExitStack() as cleanup:
        for number, (address, end) in enumerate(zip(shells, socket.socketpair(), strict=True), 1):
            command = plain_qemu.command(image, "raw,snapshot=on", MEMORY_MB, accelerator)
            command += ["-netdev", f"user,id=shell,restrict=on,hostfwd=tcp:{address}-:{SHELL_PORT}"]
            command += ["-device", "virtio-net-pci,netdev=shell,romfile="]
            command += ["-netdev", f"socket,id=peer,fd={end.fileno()}"]
            command += ["-device", f"virtio-net-pci,netdev=peer,romfile=,mac=02:00:00:00:00:0{number}"]
            with end:
                process = await asyncio.create_subprocess_exec(
                    *command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, pass_fds=(end.fileno(),)
                )
            cleanup.push_async_callback(process.wait)
            cleanup.callback(process.kill)
        for number, address in enumerate(shells, 1):
            await until_booted(address)
            await shell(address, f"ip link set eth1 up; ip address add 192.0.2.{number}/24 dev eth1")
        yield shells[0]


async def measure(run: BenchRun, subject: str, client: Address, server: str, *, pings: int, mib: int) -> None:
    # Output goes to a file first, because it would otherwise be traffic of its own.
    output = await shell(client, f"ping -c {pings} -i 0.02 {server} > /dev/shm/pings; cat /dev/shm/pings")
    times_ms = [float(time) for time in re.findall(r"time=([\d.]+) ms", output)]
    assert times_ms, output
    run.check(len(times_ms) == pings, f"{subject}: {len(times_ms)} replies to {pings} pings")
    output = await shell(client, f"time -f %e wget -q -O /dev/null http://{server}/file")
    run.sample(subject, round_trip_ms=statistics.median(times_ms), mib_per_s=mib / float(output))


@entry()
@option("--rounds", 5, "Measurements on each side.")
@option("--pings", 100, "Pings in each round.")
@option("--mib", 32, "The size of the download.")
async def command(run: BenchRun, rounds: int, pings: int, mib: int) -> None:
    require({qemu.PROGRAM: "qemu-system-x86", **programs.PACKAGES})
    accelerator = qemu.accelerator()
    image = build_image(run.folder, mib)
    common = f'volume = "Volume1", image = "{image}", ports = [{SHELL_PORT}], memory_mb = {MEMORY_MB}'
    progress("booting four guests")
    async with (
        running(lab_file.parse(LAB.format(common=common)), run.folder, WAIT_S) as driver,
        plain_pair(image, accelerator) as plain,
    ):
        published = (await driver.addresses()).ports
        for guest in published.values():
            await until_booted(guest[SHELL_PORT])
        for _ in range(rounds):
            await measure(run, IN_LAB, published["client"][SHELL_PORT], "server", pings=pings, mib=mib)
            await measure(run, PLAIN, plain, "192.0.2.2", pings=pings, mib=mib)
    round_trip = run.median(IN_LAB, "round_trip_ms") / run.median(PLAIN, "round_trip_ms")
    throughput = run.median(IN_LAB, "mib_per_s") / run.median(PLAIN, "mib_per_s")
    run.record("lab / plain QEMU", accelerator=accelerator, round_trip=round_trip, throughput=throughput)
    run.check(round_trip <= LIMIT, f"the round trip is {round_trip:.1f} times that of plain QEMU; the limit is {LIMIT}")
