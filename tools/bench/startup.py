"""Measure the CPU time of `hvc status`, of `hvc kill`, and of each further test with the `cluster` fixture.

Most of a command's time goes into loading the program. A test's time includes pytest and all processes of its lab.
"""

import itertools
import json
import os
import resource
import subprocess
import sys
from typing import Final

from model.errors import Exit, Failure
from runtime.process import python_child

from .harness import ROOT, BenchRun, entry, option, python_path

KILLED: Final = ("HyperV-3", "HyperV-2", "HyperV-1", "switch", "san", "bus-A")
TESTS: Final = """
import json, time, psutil, pytest

@pytest.mark.parametrize("number", range({count}))
def test_new_lab(cluster, number):
    processes = [psutil.Process(), *psutil.Process().children(recursive=True)]
    cpu_s = sum(sum(process.cpu_times()[:4]) for process in processes)  # including children that have exited
    with open("marks", "a") as marks:
        print(json.dumps(dict(cpu_s=cpu_s, wall_s=time.monotonic())), file=marks)
    cluster.pause("HyperV-3")
"""


def _children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def _execute(run: BenchRun, *argv: str) -> float:
    """Run a program in the run's folder, and return its CPU seconds. Raises Failure if it fails."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("HVC_", "PYTHON"))}
    environment["XDG_STATE_HOME"] = str(run.folder)
    environment["PYTHONPATH"] = python_path(ROOT)
    environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    before = _children_cpu_s()
    done = subprocess.run(argv, cwd=run.folder, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise Failure(Exit.FAILED, f"{' '.join(argv)} failed:\n{done.stdout}{done.stderr}")
    return _children_cpu_s() - before


def _measure_commands(run: BenchRun, rounds: int) -> None:
    def hvc(*arguments: str) -> float:
        return _execute(run, *python_child.hvc(*arguments))

    hvc("new", "lab")
    try:
        hvc("up")
        hvc("status")  # compiles the modules
        for _ in range(rounds):
            run.sample("hvc status", cpu_s=hvc("status"))
        for target in KILLED:
            run.sample("hvc kill", cpu_s=hvc("kill", target))
    finally:
        hvc("down", "--purge")


def _measure_fixture(run: BenchRun, rounds: int) -> None:
    (run.folder / "test_cost.py").write_text(TESTS.format(count=rounds + 1))
    _execute(run, sys.executable, "-m", "pytest", "-xq", "-p", "hvcluster_client.pytest_plugin", "test_cost.py")
    marks = map(json.loads, (run.folder / "marks").read_text().splitlines())
    for before, after in itertools.pairwise(marks):
        run.sample("each further test", **{name: after[name] - before[name] for name in after})


@entry(comparable=True)
@option("--rounds", 5, "Samples of `hvc status` and of the fixture.")
def command(run: BenchRun, rounds: int) -> None:
    _measure_commands(run, rounds)
    _measure_fixture(run, rounds)
