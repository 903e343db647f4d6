"""The CPU time and the memory that a process uses, read from /proc (Linux), for benchmarks."""

from __future__ import annotations

from pathlib import Path


def cpu_seconds(pid: int) -> float:
    """Return the CPU time of all threads of a process.

    Reads schedstat, because the ticks in /proc/PID/stat are too coarse for a process that runs for microseconds at a
    time.
    """
    threads = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9


def rss_mib(pid: int) -> float:
    """Return the resident set size, in which shared pages count in full."""
    return _memory_mib(pid, "Rss:")


def pss_mib(pid: int) -> float:
    """Return the proportional set size, in which shared pages are divided among their processes."""
    return _memory_mib(pid, "Pss:")


def _memory_mib(pid: int, field: str) -> float:
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(field)) / 1024
