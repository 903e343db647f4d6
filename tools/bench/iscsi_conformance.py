"""Run libiscsi's conformance suite against a temporary array.

The progress lists the failed and skipped tests. iscsi-test-cu counts skipped tests as passed, so its output is parsed
per test.
"""

import asyncio
import re
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import click

from runtime.process import parent

from .harness import BenchRun, entry, option, progress, require
from .labs import running_array

TARGET = "iqn.2026-01.lab.hvcluster:array"
BLOCKS = 204_800
UNITS = {1: "thin, removable medium", 2: "fully provisioned, fixed medium"}
DEADLINE_S = 300


@dataclass
class Results:
    """The results of one run, keyed by SUITE.TEST."""

    passed: list[str] = field(default_factory=list)
    skipped: dict[str, str] = field(default_factory=dict)
    failed: dict[str, str] = field(default_factory=dict)


def parse_output(text: str) -> Results:
    """Parse the output of iscsi-test-cu. A test that prints [SKIPPED] does not count as passed."""
    run = Results()
    suite = test = ""
    lines: list[str] = []

    def end() -> None:
        if not test:
            return
        output = "\n".join(lines)
        skip = re.search(r"\[SKIPPED\] *(.*)", output)
        if re.search(r"(?<!\[)FAILED\s*$", output, re.MULTILINE):
            run.failed[f"{suite}.{test}"] = " ".join(output.split())[:300]
        elif skip:
            run.skipped[f"{suite}.{test}"] = skip.group(1).strip()
        else:
            run.passed.append(f"{suite}.{test}")

    for line in text.splitlines():
        if line.startswith(("Suite: ", "Run Summary:")):
            end()
            suite, test = line.partition(": ")[2].strip(), ""
        elif found := re.match(r"  Test: (\S+) \.\.\.(.*)", line):
            end()
            test, lines = found.group(1), [found.group(2)]
        else:
            lines.append(line)
    return run


@asynccontextmanager
async def array(home: Path, *options: str) -> AsyncIterator[tuple[int, int]]:
    """Start an array with a thin removable and a thick fixed LUN, and yield the ports of its two portals."""
    units = [f"--lun={unit}:{BLOCKS}" for unit in UNITS] + [f"--unmask={unit}:*" for unit in UNITS]
    portals = ("--iscsi-port=0", "--iscsi-port=0")
    async with running_array(home, *portals, "--removable=1", "--thick=2", *options, *units) as found:
        yield found.ports["iscsi"], found.ports["iscsi2"]


def suite(port: int, unit: int, second: int | None, tests: str) -> Results:
    """Run iscsi-test-cu once."""
    urls = [f"iscsi://127.0.0.1:{at}/{TARGET}/{unit}" for at in (port, second) if at is not None]
    done = subprocess.run(
        parent.tied(["iscsi-test-cu", "-d", "-t", tests, *urls]),  # it would retry forever if the array died
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace", timeout=DEADLINE_S, check=False,
    )  # fmt: skip
    return parse_output(done.stdout)


@entry()
@option("--quick", False, "Test only the thin LUN with two portals.")
@click.option("--tests", default="ALL", metavar="FAMILY[.SUITE[.TEST]]", help="Default: ALL.")
async def command(run: BenchRun, quick: bool, tests: str) -> None:
    require({"iscsi-test-cu": "libiscsi-bin"})
    async with array(run.folder) as (one, two):
        paths = {"two portals": two, "one portal twice": one, "one path": None}
        for unit, path in [(unit, path) for unit in UNITS for path in paths][: 1 if quick else None]:
            subject = f"{UNITS[unit]}; {path}"
            progress(subject)
            found = await asyncio.to_thread(suite, one, unit, paths[path], tests)
            for name, why in (*found.failed.items(), *found.skipped.items()):
                progress(f"  {'FAIL' if name in found.failed else 'skip'} {name}: {why}")
            run.record(subject, passed=len(found.passed), skipped=len(found.skipped), failed=len(found.failed))
            run.check(not found.failed, f"{subject}: {', '.join(found.failed)}")
            run.check(found.passed or found.failed, f"{subject}: no test ran; check --tests")
