"""Check that the simulator detects every mutant (a deliberate bug in the protocol).

Every mutant gets the same seeds. So does the unmodified code, which must pass. The last line of output is JSON.
"""

from __future__ import annotations

import argparse
import json
import re
import statistics
import sys
import time
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from dataclasses import dataclass, field
from pathlib import Path

from tests.mutants.catalogue import MUTANTS, named
from tests.mutants.hunt import LABS, Chunk, init_worker, known_seeds, search_seeds
from tests.mutants.patching import Mutant

CHUNK = 20
"""Seeds per task."""
PROGRESS_EVERY_S = 20.0
BEGIN, END = "<!-- table: written by make mutants -->", "<!-- end of table -->"

EPILOG = """\
examples:
  make mutants                                   all mutants and the unmodified code
  make mutants ARGS=--again                      start each at its recorded seed
  make mutants ARGS="--only half_is_a_quorum"    one mutant
  make mutants ARGS="--markdown docs/explanation/mutants.md" update the table

Exit status: 0 all mutants were found; 1 a mutant survived or no longer applies, or the unmodified code failed;
2 wrong usage.
"""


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


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tools.bench.mutants",
        description=__doc__,
        epilog=EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--limit", type=int, default=10_000, metavar="SEEDS", help="maximum seeds per mutant [10000]")
    parser.add_argument("--clean", type=int, default=200, metavar="SEEDS", help="seeds for unmodified code [200]")
    parser.add_argument("--workers", type=int, default=2, metavar="N", help="processes [2]")
    parser.add_argument("--only", action="append", metavar="NAME", help="run only this mutant; repeatable")
    parser.add_argument("--again", action="store_true", help="start at the seed recorded in the table")
    parser.add_argument("--markdown", type=Path, metavar="FILE", help="write the table into this document")
    parser.add_argument("--list", action="store_true", help="list the mutants")
    args = parser.parse_args()
    known = {mutant.name for mutant in MUTANTS}
    problems = [f"unknown mutant {name!r}; see --list" for name in args.only or () if name not in known]
    if min(args.limit, args.workers) < 1 or args.clean < 0:
        problems.append("--limit and --workers must be at least 1, --clean at least 0")
    if args.markdown and (not args.markdown.is_file() or BEGIN not in args.markdown.read_text(encoding="utf-8")):
        problems.append(f"{args.markdown} does not contain the line {BEGIN!r}")
    if problems:
        parser.error("; ".join(problems))
    if args.list:
        print("\n".join(f"{mutant.name}: {mutant.description}" for mutant in MUTANTS))
        return 0
    mutants = [named(name) for name in args.only] if args.only else list(MUTANTS)
    first = known_seeds() if args.again else {}
    hunts = [Hunt(mutant, args.limit, first.get(mutant.name, 0)) for mutant in mutants]
    clean = Hunt(None, args.clean)
    labs = "; ".join(lab.describe() for lab in LABS)
    print(f"{len(hunts)} mutants, at most {args.limit} seeds each, rotating through these labs: {labs}")
    began = time.perf_counter()
    hunt_all([clean, *hunts], args.workers)
    if args.markdown:
        write_table(args.markdown, hunts)
    return report(hunts, clean, time.perf_counter() - began)


def hunt_all(hunts: list[Hunt], workers: int) -> None:
    """Distribute chunks of seeds over the workers until every search has finished."""
    with ProcessPoolExecutor(workers, initializer=init_worker) as pool:
        running: dict[Future[Chunk], Hunt] = {}
        printed_at = time.monotonic()
        while running or any(hunt.wants for hunt in hunts):
            while len(running) < workers and (wanting := [hunt for hunt in hunts if hunt.wants]):
                hunt = min(wanting, key=lambda each: (each.under_way, each.next))  # quick finds first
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
                    print(hunt.line(), flush=True)
            if time.monotonic() - printed_at > PROGRESS_EVERY_S:
                printed_at = time.monotonic()
                still = ", ".join(f"{hunt.name} ({hunt.next} seeds)" for hunt in hunts if hunt.under_way)
                print(f"... {sum(not hunt.over for hunt in hunts)} to go, now {still}", file=sys.stderr, flush=True)


def write_table(document: Path, hunts: list[Hunt]) -> None:
    """Update the table between the document's markers. Mutants that were not run keep their rows."""
    before, rest = document.read_text(encoding="utf-8").split(BEGIN, 1)
    table, after = rest.split(END, 1)
    rows = {name: row for row, name in re.findall(r"^(\| `(\w+)`.*)$", table, re.MULTILINE)}
    for hunt in hunts:
        assert hunt.mutant is not None
        seen = hunt.unfit or (hunt.catch.violation if hunt.catch else "SURVIVED")
        plain = re.sub(r"^seed \d+(, [\d.]+ s)?: ", "", seen).replace("|", "\\|")
        short = plain if len(plain) <= 160 else plain[:157] + "..."
        about = f"`{hunt.mutant.name}`<br>{hunt.mutant.description}"
        rows[hunt.name] = f"| {about} | {hunt.mutant.rule} | {hunt.seeds - 1} | {short} |"
    head = ["| mutant | rule it breaks | seed | detected as |", "|---|---|---:|---|"]
    lines = [*head, *(rows[mutant.name] for mutant in MUTANTS if mutant.name in rows)]
    document.write_text(before + BEGIN + "\n\n" + "\n".join(lines) + "\n\n" + END + after, encoding="utf-8")


def report(hunts: list[Hunt], clean: Hunt, wall_s: float) -> int:
    """Print the survivors and the JSON summary. Return the exit status."""
    found = [hunt for hunt in hunts if hunt.catch is not None]
    survivors = [hunt.name for hunt in hunts if hunt.catch is None]
    for hunt in hunts:
        if hunt.catch is None:
            print(f"SURVIVED: {hunt.unfit or hunt.name}")
    wrong = clean.unfit or (clean.catch.violation if clean.catch else "")
    if wrong:
        print(f"the unmodified code failed: {wrong}")
    seeds = [hunt.seeds for hunt in found] or [0]
    figures = {
        "mutants": len(hunts),
        "found": len(found),
        "survivors": survivors,
        "seeds_median": statistics.median(seeds),
        "seeds_most": max(seeds),
        "cpu_s": round(sum(hunt.cpu_s for hunt in [*hunts, clean]), 1),
        "wall_s": round(wall_s, 1),
        "clean_seeds": clean.seeds,
        "clean_broken": int(bool(wrong)),
    }
    print(json.dumps(figures))
    return int(bool(survivors or wrong))


if __name__ == "__main__":
    sys.exit(main())
