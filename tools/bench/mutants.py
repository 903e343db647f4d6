"""Check that the simulator detects every mutant (a deliberate bug in the protocol).

Every mutant gets the same seeds, and so does the unmodified code. The run fails if a mutant survives or no longer
applies, or if the unmodified code violates an invariant.
"""

import statistics
import time
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import click

from tests.mutants import stored
from tests.mutants.catalogue import MUTANTS, named
from tests.mutants.hunt import Chunk, init_worker, search_seeds
from tests.mutants.patching import Mutant

from .harness import BenchRun, entry, option, progress

CHUNK = 20
"""Seeds per task."""
PROGRESS_EVERY_S = 20.0
DOCUMENT = Path(__file__).parents[2] / "docs" / "explanation" / "mutants.md"
BEGIN, END = "<!-- table: written by make bench NAME=mutants -->", "<!-- end of table -->"


@dataclass(slots=True)
class Hunt:
    """The search for one mutant, or a check of the unmodified code if `mutant` is None."""

    mutant: Mutant | None
    limit: int
    next: int = 0
    under_way: int = 0
    chunks: list[Chunk] = field(default_factory=list)
    unfit: str = ""
    """The error, if the mutant can no longer be applied to the code."""

    @property
    def name(self) -> str:
        return self.mutant.name if self.mutant is not None else "(no mutant)"

    @property
    def catch(self) -> Chunk | None:
        """The failing chunk with the lowest seed."""
        return min((chunk for chunk in self.chunks if chunk.violation), key=lambda chunk: chunk.last, default=None)

    @property
    def wants(self) -> bool:
        """True if more seeds should be tried."""
        return not self.unfit and self.catch is None and self.next < self.limit

    @property
    def over(self) -> bool:
        """True if no seeds remain and no task is running."""
        return not self.wants and not self.under_way

    @property
    def seeds(self) -> int:
        """The number of seeds up to the first failure, or of all seeds tried."""
        catch = self.catch
        return catch.last + 1 if catch else self.next

    @property
    def cpu_s(self) -> float:
        """The CPU time of those seeds."""
        return sum(chunk.cpu_s for chunk in self.chunks if chunk.first < self.seeds)

    def line(self) -> str:
        """Return the result as one line."""
        catch = self.catch
        what = self.unfit or (catch.violation if catch else "SURVIVED" if self.mutant else "passed")
        return f"{self.name}: {self.seeds} seeds, {self.cpu_s:.1f} s: {what}"


def hunt_all(hunts: list[Hunt], workers: int) -> None:
    """Distribute chunks of seeds over the workers until every search has finished."""
    with ProcessPoolExecutor(workers, initializer=init_worker) as pool:
        running: dict[Future[Chunk], Hunt] = {}
        printed_at = time.monotonic()
        while running or any(hunt.wants for hunt in hunts):
            while len(running) < workers and (wanting := [hunt for hunt in hunts if hunt.wants]):
                hunt = min(wanting, key=lambda hunt: (hunt.under_way, hunt.next))  # quick finds first
                count = min(CHUNK, hunt.limit - hunt.next)
                name = hunt.mutant.name if hunt.mutant is not None else None
                running[pool.submit(search_seeds, name, hunt.next, count)] = hunt
                hunt.next += count
                hunt.under_way += 1
            for done in wait(running, timeout=PROGRESS_EVERY_S, return_when=FIRST_COMPLETED).done:
                hunt = running.pop(done)
                hunt.under_way -= 1
                try:
                    hunt.chunks.append(done.result())
                except AssertionError as error:
                    hunt.unfit = str(error)
                if hunt.over:
                    progress(hunt.line())
            if time.monotonic() - printed_at > PROGRESS_EVERY_S:
                printed_at = time.monotonic()
                still = ", ".join(f"{hunt.name} ({hunt.next} seeds)" for hunt in hunts if hunt.under_way)
                progress(f"... {sum(not hunt.over for hunt in hunts)} to go, now {still}")


def without_scenario(mutants: list[Mutant], workers: int, shrink_s: float) -> list[Mutant]:
    """Replay the stored scenarios, and return the mutants that need a new one."""
    with ProcessPoolExecutor(workers, initializer=init_worker) as pool:
        problems = list(pool.map(partial(stored.renew, cpu_s=shrink_s), [mutant.name for mutant in mutants]))
    for problem in filter(None, problems):
        progress(problem)
    return [mutant for mutant, problem in zip(mutants, problems, strict=True) if problem]


def store_all(hunts: list[Hunt], workers: int, shrink_s: float) -> list[str]:
    """Shrink and store what the searches have found, and return the problems."""
    with ProcessPoolExecutor(workers, initializer=init_worker) as pool:
        tasks = [pool.submit(stored.rewrite, hunt.name, hunt.catch.last, shrink_s) for hunt in hunts if hunt.catch]
    return [task.result() for task in tasks if task.result()]


def write_table(document: Path) -> None:
    """Write the table between the document's markers from the stored scenarios."""
    before, rest = document.read_text(encoding="utf-8").split(BEGIN, 1)
    _, after = rest.split(END, 1)
    lines = ["| mutant | rule it breaks | detected as |", "|---|---|---|"]
    for mutant in MUTANTS:
        if stored.path_of(mutant).exists():
            detected_as = stored.load(mutant).detected_as.replace("|", "\\|")
            lines.append(f"| `{mutant.name}`<br>{mutant.description} | {mutant.rule} | {detected_as} |")
    document.write_text(before + BEGIN + "\n\n" + "\n".join(lines) + "\n\n" + END + after, encoding="utf-8")


@entry()
@option("--limit", 10_000, "Seeds per mutant, at most.")
@option("--clean", 200, "Seeds for the unmodified code, except with --refresh.", minimum=0)
@option("--workers", 2, "Processes.")
@click.option("--only", multiple=True, metavar="MUTANT", help="Run this mutant; repeatable.")
@option("--again", False, "Start each search at the seed that last found the mutant.")
@option("--refresh", False, "Replay tests/mutants/scenarios/, and search only to replace those that no longer work.")
@option("--shrink-s", 10.0, "CPU seconds for shrinking each new scenario.")
@option("--shrink-all", False, "With --refresh, also go on shrinking the scenarios that still work.")
def command(
    run: BenchRun,
    limit: int,
    clean: int,
    workers: int,
    only: tuple[str, ...],
    again: bool,
    refresh: bool,
    shrink_s: float,
    shrink_all: bool,
) -> None:
    if unknown := sorted(set(only) - {mutant.name for mutant in MUTANTS}):
        raise click.UsageError(f"unknown mutant: {', '.join(unknown)}; docs/explanation/mutants.md lists them")
    mutants = [*map(named, only)] or list(MUTANTS)
    if refresh:
        run.record("mutants", replayed=len(mutants))
        mutants = without_scenario(mutants, workers, shrink_s if shrink_all else 0)
    hunts = [Hunt(mutant, limit, stored.search_seed_of(mutant) if again or refresh else 0) for mutant in mutants]
    unmodified = Hunt(None, 0 if refresh else clean)
    hunt_all([unmodified, *hunts], workers)
    run.problems += [hunt.line() for hunt in hunts if hunt.catch is None]
    if refresh:
        run.problems += store_all(hunts, workers, shrink_s)
        if not run.problems:
            write_table(DOCUMENT)
    run.check(not (unmodified.unfit or unmodified.catch), unmodified.line())
    seeds = [hunt.seeds for hunt in hunts if hunt.catch is not None]
    run.record("mutants", tried=len(hunts), found=len(seeds), clean_seeds=unmodified.seeds)
    run.record("mutants", median_seeds=statistics.median(seeds or [0]), max_seeds=max(seeds, default=0))
    run.record("mutants", cpu_s=sum(hunt.cpu_s for hunt in [*hunts, unmodified]))


if __name__ == "__main__":
    command()
