"""`make test-system`: run the parts of the system tests, one after another."""

import shlex
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from typing import Final

import click

from tools.bench.harness import ROOT, table

WORKERS: Final = {"lab": 4, "containers": 0, "qemu": 2, "powershell": 2, "browser": 2}
"""The parallel test processes of each part in tests/parts.py, for two cores.

A lab mostly waits for its timers, whereas QEMU, PowerShell and Chromium each fill a core. Containers run in the
foreground, because Chromium aborts page loads when another test adds a Docker network.
"""
_NO_TESTS: Final = 5
"""The exit status of pytest if it has selected no test."""


def command(part: str, *, jobs: int | None = None, markers: str = "system and not nightly") -> list[str]:
    """Return the arguments of Python that run a part."""
    return ["-m", "pytest", f"--part={part}", "-n", str(WORKERS[part] if jobs is None else jobs), "-m", markers]


def run_parts(parts: Mapping[str, Sequence[str]]) -> bool:
    """Run every part, even after a failure, and print a summary. Return True if tests ran and none failed."""
    rows = []
    for name, arguments in parts.items():
        print(f"== {name}: python {shlex.join(arguments)}", flush=True)
        began = time.monotonic()
        status = subprocess.call([sys.executable, *arguments], cwd=ROOT)
        result = {0: "passed", _NO_TESTS: "empty"}.get(status, "FAILED")
        rows.append((name, result, f"{time.monotonic() - began:.0f}"))
    print("", "== summary", table([("part", "result", "seconds"), *rows]), sep="\n")
    results = {result for _, result, _ in rows}
    return "passed" in results and "FAILED" not in results


@click.command()
@click.option("--part", type=click.Choice(list(WORKERS)), help="Run only this part.")
@click.option("--jobs", type=click.IntRange(0), help="Parallel test processes. The default depends on the part.")
@click.argument("pytest_arguments", nargs=-1)
def main(part: str | None, jobs: int | None, pytest_arguments: tuple[str, ...]) -> None:
    """Run the system tests. Exit with status 1 if a part failed, or if no test was selected."""
    names = [part] if part else list(WORKERS)
    sys.exit(0 if run_parts({name: [*command(name, jobs=jobs), *pytest_arguments] for name in names}) else 1)


if __name__ == "__main__":
    main()
