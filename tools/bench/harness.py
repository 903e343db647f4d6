"""What every benchmark and long check shares: options, a temporary folder, progress, statistics and the report.

An entry is a module with a function `command(run, **options)`, decorated with `entry`. The function may be a coroutine.
It records figures and problems in `run`. The module's docstring is the help text.
"""

import asyncio
import contextlib
import json
import os
import random
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, TypeAlias

import click

from model.errors import Failure

ROOT: Final = Path(__file__).resolve().parents[2]
SKIPPED: Final = 77
"""The exit status if a program is missing, as in Automake's test harness."""
INTERRUPTED: Final = 130
_EPILOG: Final = f"""Progress goes to standard error. Exit status: 0 passed; 1 failed; 2 wrong usage; {SKIPPED} a
program is missing; {INTERRUPTED} interrupted."""

Figures: TypeAlias = dict[str, dict[str, float | str]]
"""Values by subject and name. A name ends with its unit."""


class Unavailable(Exception):
    """The entry cannot run on this machine. The message names the remedy."""


@dataclass(slots=True)
class BenchRun:
    """The results of one run. `folder` is empty at first, and is removed afterwards. Any problem fails the run."""

    folder: Path
    problems: list[str] = field(default_factory=list)
    samples: dict[str, list[float]] = field(default_factory=dict)
    _figures: Figures = field(default_factory=dict)

    def record(self, subject: str, **figures: float | str) -> None:
        """Record figures that are measured once."""
        self._figures.setdefault(subject, {}).update(figures)

    def sample(self, subject: str, **values: float) -> None:
        """Record and show one sample of a repeated measurement."""
        for name, value in values.items():
            self.samples.setdefault(f"{subject}: {name}", []).append(value)
        progress(f"{subject}: {', '.join(f'{name} {_cell(value)}' for name, value in values.items())}")

    def median(self, subject: str, name: str) -> float:
        """Return the median of a sampled value."""
        return statistics.median(self.samples[f"{subject}: {name}"])

    def check(self, holds: object, problem: str) -> None:
        """Fail the run with `problem` unless `holds` is true. The run continues."""
        if not holds:
            self.problems.append(problem)

    def figures(self) -> Figures:
        """Return the statistics of each sampled value, and the recorded figures. p99 is by nearest rank."""
        found: Figures = {}
        for name, values in self.samples.items():
            p99 = sorted(values)[-(-len(values) * 99 // 100) - 1]
            found[name] = {"samples": len(values), "min": min(values), "median": statistics.median(values), "p99": p99}
        return found | self._figures


def progress(text: str) -> None:
    """Show a line of progress."""
    print(text, file=sys.stderr, flush=True)


def require(programs: Mapping[str, str]) -> None:
    """Raise Unavailable unless all programs are installed. The values are their Debian packages."""
    if missing := [program for program in programs if shutil.which(program) is None]:
        packages = " ".join(programs[program] for program in missing)
        raise Unavailable(f"not installed: {', '.join(missing)}; on Debian: apt-get install {packages}")


def in_turns[T](subjects: Sequence[T], rounds: int) -> list[T]:
    """Return the order in which to measure, A B B A A B and so on, so that a change of load affects all alike."""
    return [subject for number in range(rounds) for subject in subjects[:: -1 if number % 2 else 1]]


def option[F: Callable[..., Any]](name: str, default: float, text: str, *, minimum: int = 1) -> Callable[[F], F]:
    """Return a flag, an option for a whole number from `minimum`, or for a positive number, by the default's type."""
    if isinstance(default, bool):
        return click.option(name, is_flag=True, help=text)
    kind = click.IntRange(minimum) if isinstance(default, int) else click.FloatRange(0, 1e6, min_open=True)
    return click.option(name, type=kind, default=default, show_default=True, metavar="N", help=text)


def random_seed[F: Callable[..., Any]]() -> Callable[[F], F]:
    """Return the option --seed, whose default is random. The seed is shown at once, so that a run can be repeated."""

    def choose(_context: click.Context, _option: click.Parameter, seed: int | None) -> int:
        seed = random.SystemRandom().randrange(1 << 32) if seed is None else seed
        progress(f"to repeat this run, add --seed {seed}")
        return seed

    return click.option("--seed", type=int, callback=choose, metavar="N", help="Default: random.")


class _Command(click.Command):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.obj = list(args)  # --against passes them on
        return super().parse_args(ctx, args)


def entry(*, comparable: bool = False) -> Callable[[Callable[..., Any]], click.Command]:
    """Return a decorator that makes a function a command. A `comparable` command also has --against."""

    def decorate(function: Callable[..., Any]) -> click.Command:
        module = sys.modules[function.__module__]
        assert module.__spec__ is not None
        name = module.__spec__.name.rpartition(".")[2].replace("_", "-")

        def main(as_json: bool, against: str = "", turns: int = 1, **options: Any) -> None:
            context = click.get_current_context()
            signal.signal(signal.SIGTERM, signal.default_int_handler)
            with _temporary_folder() as folder:
                run, other = BenchRun(folder), None
                try:
                    if against:
                        other = _compare(run, [name, *context.obj], against, turns)
                    elif asyncio.iscoroutine(work := function(run, **options)):
                        asyncio.run(_until_signalled(work))
                except Failure as error:
                    run.problems.append(str(error))
                except Unavailable as error:
                    progress(str(error))
                    context.exit(SKIPPED)
                except KeyboardInterrupt, asyncio.CancelledError:
                    context.exit(INTERRUPTED)
            _report(run, other, as_json=as_json)
            context.exit(1 if run.problems else 0)

        command = click.command(name, _Command, help=module.__doc__, epilog=_EPILOG)(function)
        command.callback = main
        if comparable:
            text = "Also measure this commit or checkout, and show the ratios. Text results must be equal."
            click.option("--against", default="", metavar="COMMIT|FOLDER", help=text)(command)
            option("--turns", 1, "With --against: runs of each side, whose medians are compared.")(command)
        return click.option("--json", "as_json", is_flag=True, help="Print the report as JSON.")(command)

    return decorate


@contextlib.contextmanager
def _temporary_folder() -> Iterator[Path]:
    """Yield a new folder. Its removal can take seconds, and SIGINT and SIGTERM do not interrupt it."""
    folder = tempfile.mkdtemp(prefix="hvc-bench-")
    try:
        yield Path(folder)
    finally:
        handlers = {number: signal.signal(number, signal.SIG_IGN) for number in (signal.SIGINT, signal.SIGTERM)}
        shutil.rmtree(folder, ignore_errors=True)
        for number, handler in handlers.items():
            signal.signal(number, handler)


async def _until_signalled(work: Coroutine[Any, Any, None]) -> None:
    """Await `work`. The first SIGINT or SIGTERM cancels it; later ones do not interrupt its clean-up."""
    task = asyncio.create_task(work)

    def stop() -> None:
        progress("interrupted: cleaning up")
        if not task.cancelling():
            task.cancel()

    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, stop)
    await task


def _compare(run: BenchRun, arguments: list[str], against: str, turns: int) -> Figures:
    """Run the entry in this tree and in another, in turns. Record this tree's figures, and return the other's."""
    trees = {"this tree": ROOT, against: checkout(against, run.folder)}
    if not (trees[against] / Path(__file__).resolve().relative_to(ROOT)).is_file():
        raise click.UsageError(f"{against} has no tools/bench/harness.py; choose a newer commit or checkout")
    reports = defaultdict[str, list[Figures]](list)
    for side in in_turns(list(trees), turns):
        progress(f"== {side}")
        report = _report_of(trees[side], arguments)
        reports[side].append(report["figures"])
        run.problems += [f"{side}: {problem}" for problem in report["problems"]]
    ours, theirs = (_medians(reports[side]) for side in trees)
    for subject, figures in ours.items():
        run.record(subject, **figures)
        for name, value in figures.items():
            same = not isinstance(value, str) or value == theirs.get(subject, {}).get(name)
            run.check(same, f"{subject}: the {name} differs from that of {against}")
    return theirs


def checkout(against: str, folder: Path) -> Path:
    """Return the checkout `against`, or extract that commit into `folder`."""
    if Path(against).is_dir():
        folder = Path(against).resolve()
    else:
        done = subprocess.run(["git", "archive", against], cwd=ROOT, capture_output=True, check=False)
        if done.returncode:
            raise click.UsageError(f"--against {against} is neither a folder nor a commit; see `git log`")
        subprocess.run(["tar", "-x", "-C", folder], input=done.stdout, check=True)
    return folder


def python_path(tree: Path) -> str:
    """Return the PYTHONPATH with which this Python runs the code of a checkout."""
    return os.pathsep.join(str(tree / path) for path in (".", "protos", "clients/python"))


def _report_of(tree: Path, arguments: list[str]) -> Any:
    """Run a tree's own version of an entry, with this Python and its packages, and return the JSON report."""
    paths = python_path(tree)
    command = [sys.executable, "-m", "tools.bench", *arguments, "--against=", "--json"]
    with subprocess.Popen(command, cwd=tree, env=os.environ | {"PYTHONPATH": paths}, stdout=subprocess.PIPE) as child:
        try:
            output, _ = child.communicate()
        finally:
            child.terminate()
            child.wait()
    with contextlib.suppress(ValueError):
        return json.loads(output)
    progress(f"the run in {tree} ended without a report; its error is above")
    sys.exit(child.returncode or 1)


def _medians(reports: Sequence[Figures]) -> Figures:
    """Return the median of each figure. Texts that differ between the reports are joined."""
    values = defaultdict[tuple[str, str], list[Any]](list)
    for report in reports:
        for subject, figures in report.items():
            for name, value in figures.items():
                values[subject, name].append(value)
    found: Figures = {}
    for (subject, name), samples in values.items():
        is_text = isinstance(samples[0], str)
        found.setdefault(subject, {})[name] = (
            " or ".join(sorted(set(samples))) if is_text else statistics.median(samples)
        )
    return found


def _report(run: BenchRun, other: Figures | None, *, as_json: bool) -> None:
    figures = run.figures()
    if as_json:
        print(json.dumps({"figures": figures, "problems": run.problems} | ({"against": other} if other else {})))
        return
    for rows in _tables(figures) if other is None else [_side_by_side(figures, other)]:
        print(f"\n{table(rows)}")
    print("", *([f"FAILED: {problem}" for problem in run.problems] or ["passed"]), sep="\n")


def _tables(figures: Figures) -> Iterator[list[Sequence[float | str]]]:
    """Yield one table for each set of names. A table with many names has a row for each."""
    subjects = defaultdict[tuple[str, ...], list[str]](list)
    for subject, values in figures.items():
        subjects[tuple(values)].append(subject)
    for names, alike in subjects.items():
        rows: list[Sequence[float | str]] = [
            ("", *names),
            *((subject, *figures[subject].values()) for subject in alike),
        ]
        yield list(zip(*rows, strict=True)) if len(names) > max(4, len(alike)) else rows


def _side_by_side(ours: Figures, theirs: Figures) -> list[Sequence[float | str]]:
    rows: list[Sequence[float | str]] = [("", "this tree", "the other", "ratio")]
    for subject, figures in ours.items():
        for name in ("median", "p99") if "p99" in figures else figures:
            value, other = figures[name], theirs.get(subject, {}).get(name, "")
            ratio = "" if isinstance(value, str) or isinstance(other, str) or not other else f"{value / other:.2f}"
            rows.append((f"{subject}, {name}", value, other, ratio))
    return rows


def table(rows: Sequence[Sequence[float | str]]) -> str:
    """Return the rows in aligned columns."""
    cells = [[_cell(value) for value in row] for row in rows]
    first, *widths = (max(map(len, column)) for column in zip(*cells, strict=True))
    return "\n".join(
        "  ".join([name.ljust(first), *map(str.rjust, rest, widths, strict=True)]).rstrip() for name, *rest in cells
    )


def _cell(value: float | str) -> str:
    if isinstance(value, str):
        return value
    return f"{value:,.0f}" if abs(value) >= 100 or value == int(value) else f"{value:.3g}"
