"""Run the examples of Microsoft's cmdlet reference, and check their output types and the state that they leave.

CLONES is a folder with clones of MicrosoftDocs/windows-powershell-docs and MicrosoftDocs/PowerShell-Docs. Each PATTERN
selects a suite, a cmdlet or an example, such as hyper-v, '*-VHD' or Get-VM.2. The default is every example of every
emulated cmdlet. Examples run in an unprivileged container without a network, so Docker is required.

The run fails unless each example works, or the closing warning names the gap that is recorded for it in suites/.
"""

import fnmatch
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TextIO

import click
import msgspec

from tests.docker import engine
from tools.bench.harness import BenchRun, Unavailable, entry, progress

from .pages import ReferenceExample, read_examples
from .plans import ExamplePlan, read_plans
from .session import new_session
from .verdicts import ExampleResult, ExampleVerdict, run_example


def _is_selected(patterns: Sequence[str], *names: str) -> bool:
    return not patterns or any(fnmatch.filter(map(str.lower, names), pattern.lower()) for pattern in patterns)


def _run_suite(
    pending: list[tuple[ReferenceExample, ExamplePlan]], folder: Path
) -> Iterator[tuple[ReferenceExample, ExampleResult]]:
    """Run the examples in one lab. If a clean-up fails, the remaining ones get a new lab."""
    while pending:
        with new_session(pending[0][1].lab, folder) as session:
            while pending:
                example, plan = pending.pop(0)
                yield example, run_example(session, example, plan)
                cleanup = session.run(plan.cleanup if pending else "")
                if cleanup.errors or cleanup.stopped:
                    reason = " ".join(cleanup.errors) or "it timed out"
                    progress(f"starting a new lab, because the clean-up failed: {reason}")
                    break


@entry()
@click.argument("clones", type=click.Path(exists=True, file_okay=False, path_type=Path))
@click.argument("patterns", nargs=-1, metavar="[PATTERN]...")
@click.option("--log", type=click.File("a"), help="Append each example's verdict and output to this file, as JSON.")
def command(run: BenchRun, clones: Path, patterns: tuple[str, ...], log: TextIO | None) -> None:
    if reason := engine.missing():
        raise Unavailable(f"the examples run only in a container: {reason}")
    examples = {example.name: example for example in read_examples(clones)}
    plans = read_plans()
    for name in sorted(examples.keys() ^ plans.keys()):
        if _is_selected(patterns, name, name.partition(".")[0]):
            run.problems.append(f"{name} is not in {clones if name in plans else 'any file of suites/'}")
    suites = defaultdict(list)
    for name, plan in plans.items():
        if name in examples and _is_selected(patterns, name, examples[name].cmdlet, plan.suite):
            suites[plan.suite].append((examples[name], plan))
    if not suites:
        raise click.UsageError(f"no example in {clones} is selected; --help describes CLONES and PATTERN")
    for suite, selected in suites.items():
        progress(f"== {suite}: {len(selected)} examples")
        began = time.monotonic()
        counts = Counter[ExampleVerdict]()
        for example, result in _run_suite(selected, run.folder):
            counts[result.verdict] += 1
            progress(f"{time.monotonic() - began:5.1f} s  {example.name}: {result.verdict}")
            evidence = "; ".join((*result.errors, *result.mismatches, *result.gaps))
            run.check(result.planned, f"{example.name}: {result.verdict}: {evidence}")
            if log:
                print(msgspec.json.encode({example.name: result}).decode(), file=log, flush=True)
        run.record(suite, examples=counts.total(), **{verdict.value: counts[verdict] for verdict in ExampleVerdict})
