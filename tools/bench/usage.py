"""The CPU time and the memory that a process uses, read from /proc (Linux), for benchmarks."""

from __future__ import annotations

from pathlib import Path


def cpu_seconds(pid: int) -> float:
    """Time the threads of a process have run so far, in the scheduler's nanoseconds (Linux).

    Not /proc/PID/stat: where the kernel charges whole ticks, a process that runs for microseconds at a time is
    charged by luck.
    """
    threads = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9


def rss_mib(pid: int) -> float:
    """Resident set of a process: a page that it shares with others counts in full."""
    return _memory_mib(pid, "Rss:")


def pss_mib(pid: int) -> float:
    """Proportional set size of a process: those that share a page share its cost."""
    return _memory_mib(pid, "Pss:")


def _memory_mib(pid: int, field: str) -> float:
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(field)) / 1024
