"""Fuzz the array's iSCSI connections and CDB parser for crashes, hangs and memory growth.

The targets are in `tests/san/iscsi/fuzzing.py`. Inputs are kept in .fuzz/, with the failing ones in TARGET-found/.
"""

import importlib
import importlib.util
import re
import subprocess
import sys
from typing import BinaryIO

import click

from tests.san.iscsi.fuzzing import SEEDS, TARGETS

from .harness import ROOT, BenchRun, Unavailable, entry, option, progress

LIMITS = ("-timeout=10", "-rss_limit_mb=1024", "-malloc_limit_mb=256", "-max_len=1024", "-print_final_stats=1")
"""10 s for one input counts as a hang, 1 GiB as unbounded growth."""


def fuzz(target: str) -> None:
    """Fuzz one target in this process, whose arguments are libFuzzer's. Never returns."""
    atheris = importlib.import_module("atheris")  # not in the lock files: it lacks wheels for some Python versions
    with atheris.instrument_imports(include=["san", "runtime.iscsi", "model"]):
        for name in [name for name in sys.modules if name.startswith(("model.", "runtime.", "san.", "tests."))]:
            del sys.modules[name]
        one = importlib.import_module("tests.san.iscsi.fuzzing").TARGETS[target]
    atheris.Setup(sys.argv, one)
    atheris.Fuzz()


def campaign(run: BenchRun, target: str, seconds: int) -> None:
    """Fuzz one target in a child process."""
    inputs, found = ROOT / ".fuzz" / target, ROOT / ".fuzz" / f"{target}-found"
    inputs.mkdir(parents=True, exist_ok=True)
    found.mkdir(exist_ok=True)
    for number, seed in enumerate(SEEDS[target]):
        (inputs / f"seed-{number}").write_bytes(seed)
    argv = ["nice", "-n19", sys.executable, "-c", f"import {__name__}; {__name__}.fuzz({target!r})", *LIMITS]
    argv += [f"-max_total_time={seconds}", f"-artifact_prefix={found}/", str(inputs)]
    progress(f"fuzzing {target} for {seconds} s")
    done = subprocess.run(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, errors="replace", check=False)
    executed = re.search(r"number_of_executed_units: *(\d+)", done.stdout)
    run.record(target, executions=int(executed[1]) if executed else 0)
    run.check(executed and not done.returncode, f"{target}:\n{done.stdout[-6_000:]}")


@entry()
@option("--minutes", 10.0, "Total for all targets.")
@click.option("--only", type=click.Choice(list(TARGETS)), help="Fuzz only this target.")
@click.option("--replay", type=click.File("rb"), help="Run this input again on the target of --only.")
def command(run: BenchRun, minutes: float, only: str | None, replay: BinaryIO | None) -> None:
    if replay is not None:
        if only is None:
            raise click.UsageError("--replay needs a target; add --only")
        TARGETS[only](replay.read())
        return
    if importlib.util.find_spec("atheris") is None:
        raise Unavailable("atheris is not installed; `make bench NAME=iscsi-fuzz` installs it")
    targets = [only] if only else list(TARGETS)
    for target in targets:
        campaign(run, target, max(1, round(minutes * 60 / len(targets))))
