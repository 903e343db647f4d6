"""`make nightly`: run the checks that take hours or use fresh seeds, one after another."""

import itertools
import os
import random
import shlex
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from subprocess import PIPE, STDOUT
from typing import Final
from xml.etree import ElementTree

import click

from tools import system_tests
from tools.bench.harness import ROOT, SKIPPED, option, table

OUTPUT: Final = ROOT / "build" / "nightly"
PARTS: Final = (
    "install",
    "tests",
    *system_tests.WORKERS,
    "pacemaker",
    "campaign",
    "disks",
    "creation",
    "nested",
    "mutants",
    "model-check",
    "exhaust",
    "operators",
    "soak",
    "designs",
    "sound-labs",
    "docker-chaos",
    "swarm",
)
_PACEMAKER: Final = "tests/docker/test_pacemaker_example.py"
"""These tests run alone, because starved guests miss Pacemaker's timeouts."""


def commands(first: int, seeds: int) -> dict[str, list[str]]:
    """Return the arguments of Python for each part."""
    explore = ["-m", "hvcluster", "sim", "explore", "--minutes=3", f"--first={first}", f"--findings={OUTPUT}"]
    pytest = ["-m", "pytest"]
    return {
        # Those of `make test` and `make check`, with longer loops.
        "tests": [*pytest, "-m", "not system", "-n", "2", f"--junit-xml={OUTPUT / 'tests.xml'}"],
        **{part: _system_part(part) for part in system_tests.WORKERS},
        "pacemaker": [*pytest, "-x", "-s", _PACEMAKER, f"--junit-xml={OUTPUT / 'pacemaker.xml'}"],
        "campaign": [*explore, "--random-lab", f"--seeds={seeds}"],
        "disks": [*explore, "--disks", f"--seeds={seeds}"],
        "creation": [*explore, "--creation", "--minutes=3", f"--seeds={seeds}"],
        "nested": [*explore, "--nested", f"--seeds={max(1, seeds // 10)}"],
        "mutants": ["-m", "tools.bench", "mutants", "--again"],
        "model-check": ["-m", "tools.bench", "model-check"],
        "exhaust": ["-m", "tools.exhaust"],
        "install": ["-m", "tools.bench", "install"],
        "operators": ["-m", "tools.bench", "operators"],
        "soak": ["-m", "tools.bench", "soak"],
        "designs": ["-m", "tools.bench", "designs"],
        "sound-labs": ["-m", "tools.bench", "sound-labs", f"--logs={OUTPUT / 'sound-labs'}"],
        "docker-chaos": ["-m", "tools.bench", "docker-chaos", f"--logs={OUTPUT / 'containers'}"],
        "swarm": ["-m", "tools.bench", "swarm", "--rounds=3", f"--logs={OUTPUT / 'swarm'}"],
    }


def _system_part(part: str) -> list[str]:
    """Return the arguments that run a part with its long tests, backwards to show that no test needs an earlier one."""
    options = ["--reverse", f"--ignore={_PACEMAKER}", f"--junit-xml={OUTPUT / part}.xml"]
    return [*system_tests.command(part, markers="system"), *options]


def run_parts(parts: Mapping[str, Sequence[str]], output: Path) -> bool:
    """Run every part, even after a failure, and print a summary. Return True if none failed."""
    output.mkdir(parents=True, exist_ok=True)
    earlier = {file: file.stat().st_mtime_ns for file in output.glob("finding-*")}
    rows, notes = [("part", "result", "seconds")], list[str]()
    for name, arguments in parts.items():
        log, part_began = output / f"{name}.log", time.monotonic()
        junit = output / f"{name}.xml"
        junit.unlink(missing_ok=True)
        status, last_line = _run(arguments, log)
        if not status and _all_skipped(junit):
            status = SKIPPED
        result = {0: "passed", SKIPPED: "skipped"}.get(status, "FAILED")
        rows.append((name, result, f"{time.monotonic() - part_began:.0f}"))
        if status:
            notes.append(f"{result}: {name}: {last_line if status == SKIPPED else f'status {status}; see {log}'}")
        notes += _skipped_tests(junit)
    for file in sorted(file for file in output.glob("finding-*") if file.stat().st_mtime_ns != earlier.get(file)):
        if file.suffix == ".toml":
            notes.append(f"{file} reproduces a failure; name it after the bug and put it in tests/scenarios/<subject>/")
        elif file.suffix == ".txt":
            notes.append(f"{file} shows a failure of a nested lab; add its seed to the tests in tests/sim/")
    print("", "== summary", table(rows), *notes, sep="\n")
    return all(result != "FAILED" for _, result, _ in rows)


def _run(arguments: Sequence[str], log: Path) -> tuple[int, str]:
    """Run Python, and copy its output to the terminal and to `log`. Return its exit status and last line."""
    environment = os.environ | {"HVC_NIGHTLY": "1", "PYTHONUNBUFFERED": "1"}
    heading, last = f"== {log.stem}: python {shlex.join(arguments)}\n", ""
    with (
        log.open("w", encoding="utf-8", buffering=1) as file,
        subprocess.Popen(
            [sys.executable, *arguments], cwd=ROOT, env=environment, stdout=PIPE, stderr=STDOUT, errors="replace"
        ) as part,
    ):
        assert part.stdout is not None
        for last in itertools.chain([heading], part.stdout):
            print(last, end="", flush=True)
            file.write(last)
    return part.returncode, last.strip()


def _all_skipped(junit: Path) -> bool:
    if not junit.is_file():
        return False
    return all(case.find("skipped") is not None for case in ElementTree.parse(junit).iter("testcase"))


def _skipped_tests(junit: Path) -> Iterator[str]:
    if junit.is_file():
        skips = (skip for skip in ElementTree.parse(junit).iter("skipped") if skip.get("type") != "pytest.xfail")
        for reason, tests in Counter(skip.get("message") for skip in skips).most_common():
            yield f"skipped: {tests} of the tests: {reason}"


@click.command(epilog=f"The parts: {', '.join(PARTS)}.")
@click.argument("names", nargs=-1, type=click.Choice(PARTS), metavar="[PART]...")
@option("--seeds", 5000, "Seeds of the campaign. The campaign of nested labs gets a tenth.")
@click.option("--first", type=click.IntRange(0), metavar="N", help="The campaigns' first seed. Default: random.")
def main(names: tuple[str, ...], seeds: int, first: int | None) -> None:
    """Run all parts, or the named ones. Exit with status 1 if any part failed.

    Each part's output, and a shrunk scenario for up to three failing seeds, are saved in build/nightly. A part that
    needs a missing program is skipped, and the summary says so.
    """
    parts = commands(random.SystemRandom().randrange(1 << 40) if first is None else first, seeds)
    sys.exit(0 if run_parts({name: parts[name] for name in names or PARTS}, OUTPUT) else 1)


if __name__ == "__main__":
    main(prog_name="make nightly ARGS=...")
