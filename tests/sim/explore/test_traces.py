"""Traces are identical under every hash seed and every supported Python version."""

import functools
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import amount
from tests.scenarios.files import ALL

pytestmark = pytest.mark.system

ROOT = Path(__file__).parents[3]
SOURCES = os.pathsep.join(str(ROOT / part) for part in ("model", "node", "san", "sim"))
SCENARIOS = [str(path) for path in ALL][: amount(2, 6)]
SEEDS = """
import pathlib, sys
from model.lab.scenario_file import parse
from sim.scenario.run import run
from sim.faults.run_seed import Plan, run_seed
from sim.faults.labs import random_plan
from sim.explore.trace import digest, trace
for file in sys.argv[1:]:
    result = run(parse(file, pathlib.Path(file).read_bytes()), 1)
    print(digest(trace(result.facts, result.problem)))
for seed in (3, 5, 8):
    verdict = run_seed(random_plan(seed, Plan(minutes=3)), seed, keep_facts=True)
    print(digest(trace(verdict.facts, verdict.broken)), verdict.events)
"""


@functools.cache
def traces(python: str, hash_seed: str) -> list[str]:
    """Return the trace digests of some scenarios and random seeds, as computed by one interpreter."""
    env = {**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": SOURCES}
    command = [python, "-c", SEEDS, *SCENARIOS]
    return subprocess.run(command, env=env, capture_output=True, text=True, check=True, timeout=240).stdout.splitlines()


def test_trace_does_not_depend_on_hash_seed() -> None:
    """No decision may depend on the iteration order of a set."""
    first = traces(sys.executable, "0")
    assert len(set(first)) == len(first) == len(SCENARIOS) + 3
    for hash_seed in ("31337", "1")[: amount(1, 2)]:
        assert traces(sys.executable, hash_seed) == first


def other_pythons() -> list[str]:
    """Return the installed interpreters of other Python versions that can run the simulator."""
    found: dict[tuple[int, int], str] = {}
    candidates = [shutil.which(f"python3.{minor}") for minor in range(15, 20)]
    candidates += [str(path) for path in sorted(Path.home().glob(".pyenv/versions/3.*/bin/python3"))]
    for candidate in candidates:
        if candidate is None:
            continue
        probe = "import sys, sim.faults.run_seed; print(*sys.version_info[:2])"
        env = {**os.environ, "PYTHONPATH": SOURCES}
        ran = subprocess.run([candidate, "-c", probe], env=env, capture_output=True, text=True, check=False)
        if ran.returncode == 0:
            major, minor = map(int, ran.stdout.split())
            if (3, 15) <= (major, minor) != sys.version_info[:2]:
                found[major, minor] = candidate
    return [found[version] for version in sorted(found)]


def test_trace_does_not_depend_on_python_version() -> None:
    others = other_pythons()
    if not others:
        pytest.skip("no other Python version (3.15 or later) is installed")
    first = traces(sys.executable, "0")
    for python in others[-amount(1, 2) :]:
        assert traces(python, "7") == first, python
