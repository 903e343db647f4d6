"""Measure the CPU time of one request to a real VM's disk, next to that of two chained qemu-nbd.

`qemu-img bench` is the client of the node's NBD export, and the VM's QEMU gets an empty drive in its place. The figures
are the microseconds that the node and the array spend together, on blocks that have been written. All subjects run side
by side and take turns. The run fails if a median is more than 1.5 times that of the two qemu-nbd.

Another lab has three checkpoints, and is only reported. Its first pass reads from the base through all layers and
writes sectors that the top layer lacks, which is the worst case. The later passes find their sectors in the top layer.
"""

import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import click
import psutil

from model.errors import Exit, Failure
from model.values import replace
from runtime.process import qemu

from .harness import ROOT, BenchRun, checkout, entry, in_turns, option, progress, python_path, require
from .labs import DEADLINE_S, cpu_seconds

LIMIT: Final = 1.5
MIB: Final = 1 << 20
DISK_BYTES: Final = 96 * MIB
OURS: Final = "this tree"
LAYERED: Final = "three checkpoints"
CHAINED: Final = "two qemu-nbd"
LAB: Final = """
cluster = { name = "BENCH" }
node = [{ name = "HV-1" }]
lun = [{ id = 1, size = "1 GiB" }]
volume = [{ name = "Volume1", lun = 1 }]
vm = [{ name = "VM", volume = "Volume1", image = "disk.raw", memory_mb = 64 }]
"""
HALT: Final = bytes.fromhex("FA F4").ljust(510, b"\0") + b"\x55\xaa"  # a boot sector: cli; hlt
WRAPPER: Final = """#!{python}
import os, pathlib, re, sys

def divert(drive):
    pathlib.Path("{folder}/export").symlink_to(drive[2])
    return drive.expand(r"\\1driver=null-co,\\1read-zeroes=on")

drive = "(file.|)driver=nbd,.*server.path=([^,]+)"
os.execv("{qemu}", ["{qemu}", *(re.sub(drive, divert, argument) for argument in sys.argv[1:])])
"""
"""Stands in for QEMU, because an export serves one client at a time."""


@dataclass(frozen=True, slots=True)
class DiskLoad:
    """One run of `qemu-img bench`."""

    request_bytes: int
    depth: int
    requests: int
    writes: bool
    offset: int = 0


LOADS: Final = {
    "write_4k_us": DiskLoad(4096, depth=1, requests=1_000, writes=True),
    "read_4k_us": DiskLoad(4096, depth=1, requests=1_000, writes=False),
    "write_4k_depth_16_us": DiskLoad(4096, depth=16, requests=4_000, writes=True),
    "read_4k_depth_16_us": DiskLoad(4096, depth=16, requests=4_000, writes=False),
    "write_1m_us": DiskLoad(MIB, depth=1, requests=64, writes=True),
    "read_1m_us": DiskLoad(MIB, depth=1, requests=64, writes=False),
}


@dataclass(frozen=True, slots=True)
class MeasuredExport:
    """An NBD socket, and the processes that serve it."""

    socket: Path
    pids: tuple[int, ...]

    def cost_us(self, load: DiskLoad) -> float:
        """Run a load, and return the CPU time for each request."""
        command = ["qemu-img", "bench", "-f", "raw", f"-s{load.request_bytes}", f"-d{load.depth}", f"-c{load.requests}"]
        if load.writes:
            command += ["-w", "--pattern=165"]
        before = sum(map(cpu_seconds, self.pids))
        _call([*command, f"-o{load.offset}", _url(self.socket)])
        return (sum(map(cpu_seconds, self.pids)) - before) * 1e6 / load.requests


def _url(socket: Path) -> str:
    return f"nbd+unix:///?socket={socket}"


def _call(command: list[str], folder: Path | None = None, environment: dict[str, str] | None = None) -> None:
    done = subprocess.run(
        command, cwd=folder, env=environment, capture_output=True, text=True, timeout=2 * DEADLINE_S, check=False
    )
    if done.returncode:
        raise Failure(Exit.FAILED, f"`{' '.join(command)}` failed: {done.stdout}{done.stderr}")


def _new_disk(folder: Path) -> Path:
    folder.mkdir()
    disk = folder / "disk.raw"
    disk.write_bytes(HALT)
    os.truncate(disk, DISK_BYTES)
    return disk


def _hvc(tree: Path, folder: Path, *arguments: str) -> None:
    """Run a tree's own `hvc` on the lab in `folder`."""
    environment = os.environ | {
        "PYTHONPATH": python_path(tree),
        "XDG_STATE_HOME": str(folder),
        "PATH": f"{folder}{os.pathsep}{os.environ['PATH']}",
        qemu.EMULATE_VARIABLE: "1",
    }
    _call([sys.executable, "-m", "hvcluster", *arguments], folder, environment)


def _array_pid(folder: Path) -> int:
    for process in psutil.process_iter(["open_files"]):
        for file in process.info["open_files"] or ():
            if file.path.endswith(".blocks") and Path(file.path).is_relative_to(folder.resolve()):
                return process.pid
    raise Failure(Exit.FAILED, f"the array of the lab in {folder} has stopped")


@contextlib.contextmanager
def lab_export(tree: Path, folder: Path) -> Iterator[MeasuredExport]:
    """Run a lab of one node with the code of `tree`, on that tree's default transport."""
    progress(f"starting a lab of {tree}")
    _new_disk(folder)
    (folder / "lab.toml").write_text(LAB)
    wrapper = folder / qemu.PROGRAM
    wrapper.write_text(WRAPPER.format(python=sys.executable, folder=folder, qemu=shutil.which(qemu.PROGRAM)))
    wrapper.chmod(0o700)
    try:
        _hvc(tree, folder, "up", "lab.toml", "--trust")
        socket = (folder / "export").readlink()  # below /proc/PID of the node
        yield MeasuredExport(socket, (int(socket.parts[2]), _array_pid(folder)))
    finally:
        _hvc(tree, folder, "down", "--purge")


@contextlib.contextmanager
def chained_export(folder: Path) -> Iterator[MeasuredExport]:
    """Serve a file with one qemu-nbd in front of another. Like a lab's array, they do not flush it."""
    source = str(_new_disk(folder))
    pids = []
    with contextlib.ExitStack() as servers:
        for name in ("back", "front"):
            socket = folder / name
            pid_file = socket.with_suffix(".pid")
            options = ["--fork", "--persistent", "--format=raw", "--cache=unsafe", f"--pid-file={pid_file}"]
            subprocess.run(["qemu-nbd", *options, f"--socket={socket}", source], stdout=subprocess.DEVNULL, check=True)
            pids.append(int(pid_file.read_text()))
            servers.callback(psutil.Process(pids[-1]).kill)
            source = _url(socket)
        yield MeasuredExport(folder / "front", tuple(pids))


def measure_first_pass(run: BenchRun, export: MeasuredExport) -> None:
    """Run each load once, on sectors that have not been written since the checkpoints."""
    offset = 0
    for name, load in sorted(LOADS.items(), key=lambda item: item[1].writes):
        run.record(f"{LAYERED}, first pass", **{name: export.cost_us(replace(load, offset=offset))})
        if load.writes:
            offset += load.requests * load.request_bytes


@entry()
@option("--rounds", 7, "Runs of each load on each subject.")
@click.option("--against", "other", default="", metavar="COMMIT|FOLDER", help="Also measure this commit or checkout.")
def command(run: BenchRun, rounds: int, other: str) -> None:
    require({qemu.PROGRAM: "qemu-system-x86", "qemu-nbd": "qemu-utils"})
    with contextlib.ExitStack() as running:
        exports = {OURS: running.enter_context(lab_export(ROOT, run.folder / "ours"))}
        exports[CHAINED] = running.enter_context(chained_export(run.folder / "chained"))
        exports[LAYERED] = running.enter_context(lab_export(ROOT, run.folder / "layered"))
        if other:
            exports[other] = running.enter_context(lab_export(checkout(other, run.folder), run.folder / "other"))
        for export in exports.values():
            export.cost_us(DiskLoad(MIB, depth=1, requests=DISK_BYTES // MIB, writes=True))
        for _ in range(3):
            _hvc(ROOT, run.folder / "layered", "add", "checkpoint", "VM")
        measure_first_pass(run, exports[LAYERED])
        for name, load in LOADS.items():
            for subject in in_turns(list(exports), rounds):
                run.sample(subject, **{name: exports[subject].cost_us(load)})
    for name in LOADS:
        ratio = run.median(OURS, name) / run.median(CHAINED, name)
        run.record(f"{OURS} / {CHAINED}", **{name: ratio})
        run.check(ratio <= LIMIT, f"{name} is {ratio:.2f} times that of {CHAINED}; the limit is {LIMIT}")
        if other:
            run.record(f"{other} / {OURS}", **{name: run.median(other, name) / run.median(OURS, name)})
