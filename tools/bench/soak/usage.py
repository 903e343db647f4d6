"""Measures the file descriptors, memory and logs of a lab's processes, and checks that they level off."""

import contextlib
import os
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from orchestrator.driver.state import LabDir, marked

OPEN_FILES: Final = 1_024
"""The soft and hard limit of every process."""
LOG_MAX_BYTES: Final = 8 * 1024
"""Logs rotate at this size, far below the default, so that they rotate during the run."""
LOG_BOUND_BYTES: Final = 64 * 1024
"""A process log also holds the lines written since its size was last checked."""
EXTRA_DESCRIPTORS: Final = 24
"""Allowed after the run, above the count before it: VMs have moved, and the console is connected."""
MEMORY_GROWTH_KIB: Final = 8 * 1024
"""How far the peak of the last third of the run may exceed the earlier peak."""


@dataclass(slots=True)
class ProcessUsage:
    """The samples of one process. A restarted process continues the series. Memory is anonymous resident memory."""

    descriptors: list[int] = field(default_factory=list)
    memory_kib: list[int] = field(default_factory=list)

    @property
    def leaks_descriptors(self) -> bool:
        """True if the last sample has too many more than the first."""
        return self.descriptors[-1] > self.descriptors[0] + EXTRA_DESCRIPTORS

    @property
    def memory_growth_kib(self) -> int:
        """The peak of the last third of the samples, minus the peak of the earlier ones."""
        split = max(1, len(self.memory_kib) * 2 // 3)
        return max(self.memory_kib[split:] or self.memory_kib) - max(self.memory_kib[:split])


@dataclass(slots=True)
class Samples:
    """The usage of each process, and the largest size seen of each log file, by name."""

    processes: dict[str, ProcessUsage] = field(default_factory=dict)
    log_bytes: dict[str, int] = field(default_factory=dict)

    def take(self, lab: LabDir) -> None:
        """Add one sample of every running process and every log."""
        runtime = lab.load()
        names = {record.pid: record.spec.name for record in runtime.processes} if runtime else {}
        for pid in marked(lab.path):
            with contextlib.suppress(OSError):  # it has just ended
                name = names.get(pid) or ("console" if b"console" in _read(pid, "cmdline").split(b"\0") else "")
                memory = re.search(rb"RssAnon:\s*(\d+)", _read(pid, "status"))
                descriptors = len(os.listdir(f"/proc/{pid}/fd"))
                if name and memory:
                    usage = self.processes.setdefault(name, ProcessUsage())
                    usage.descriptors.append(descriptors)
                    usage.memory_kib.append(int(memory[1]))
        for path in (*lab.logs.iterdir(), *lab.path.glob("data/*/facts.jsonl*")):
            with contextlib.suppress(FileNotFoundError):  # it is being rotated
                name = str(path.relative_to(lab.path))
                self.log_bytes[name] = max(self.log_bytes.get(name, 0), path.stat().st_size)

    def problems(self) -> Iterator[str]:
        """Describe everything that did not level off. The last sample must be of a lab without clients."""
        for name, usage in self.processes.items():
            if usage.leaks_descriptors:
                first, last = usage.descriptors[0], usage.descriptors[-1]
                yield f"{name} has {last} file descriptors after its clients left; it began with {first}"
            if max(usage.descriptors) >= OPEN_FILES - EXTRA_DESCRIPTORS:
                yield f"{name} used {max(usage.descriptors)} of its {OPEN_FILES} file descriptors"
            if usage.memory_growth_kib > MEMORY_GROWTH_KIB:
                yield f"the memory of {name} grew by {usage.memory_growth_kib} KiB in the last third of the run"
        for name, size in self.log_bytes.items():
            if size > LOG_BOUND_BYTES:
                yield f"{name} reached {size} bytes; it should rotate at {LOG_MAX_BYTES}"


def _read(pid: int, name: str) -> bytes:
    return Path(f"/proc/{pid}/{name}").read_bytes()
