"""Check that this machine can run a lab's real VMs, and choose how QEMU runs them."""

import asyncio
import contextlib
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import psutil

from model.errors import Exit, Failure
from model.formats.wording import describe_size
from orchestrator.driver.state import LabDir
from runtime.process import qemu

_CONTAINER_LIMITS: Final = ("/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes")


def check(memory_mb: Mapping[str, int]) -> None:
    """Raise Failure (REFUSED) if QEMU is missing, or if the real VMs, given with their memory, need too much of it."""
    if not memory_mb:
        return
    qemu.require(f"VM {next(iter(memory_mb))} has an image and")
    needed, installed = sum(memory_mb.values()) << 20, machine_memory()
    if needed > installed:
        largest = max(memory_mb, key=memory_mb.__getitem__)
        text = (
            f"the VMs with an image need {describe_size(needed)} of real memory, "
            f"but this machine has {describe_size(installed)}"
        )
        remedy = f"give them less `memory`; {largest} has {describe_size(memory_mb[largest] << 20)}"
        raise Failure(Exit.REFUSED, text, remedy)


def machine_memory() -> int:
    """Return this machine's memory in bytes, or the limit of the container if that is lower."""
    sizes = [psutil.virtual_memory().total]
    for file in _CONTAINER_LIMITS:
        with contextlib.suppress(OSError, ValueError):  # "max" means no limit
            sizes.append(int(Path(file).read_text("ascii")))
    return min(sizes)


async def choose_accelerator(directory: LabDir) -> None:
    """Test KVM and store the result for the nodes, unless the running lab has already done so."""
    if not directory.accelerator.exists():
        directory.accelerator.write_text(await asyncio.to_thread(qemu.accelerator), "ascii")
