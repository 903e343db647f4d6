"""Puts mutants, deliberate faults in the protocol, into the code one after the other: does the simulator find them?

The hunt is the same for all mutants and for the unmutated code, which must survive it. The last line is JSON.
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
"""Seeds that a worker looks at before it answers."""
SAY_EVERY_S = 20.0
BEGIN, END = "<!-- table: written by make mutants -->", "<!-- end of table -->"

EPILOG = """\
examples:
  make mutants                                   all mutants, and the code as it is
  make mutants ARGS=--again                      each under the seed that found it last: a minute
  make mutants ARGS="--only half_is_a_quorum"    one of them (may be repeated)
  make mutants ARGS="--markdown docs/explanation/mutants.md" write the table of the document anew

Exit status 0: every mutant was found and the unmutated code survived; 1: one survived or no longer fits the code, or
the code as it is did not survive; 2: usage.
"""


@dataclass(slots=True)
class Hunt:
    """The hunt for one mutant, or, with None, for anything wrong with the unmutated code."""

    mutant: Mutant | None
    limit: int
    next: int = 0
    under_way: int = 0
    chunks: list[Chunk] = field(default_factory=list)
    unfit: str = ""
    """Why the mutant no longer fits the code, if it does not."""

    @property
    def name(self) -> str:
        return self.mutant.name if self.mutant is not None else "(no mutant)"

    @property
    def catch(self) -> Chunk | None:
        """The chunk with the lowest seed that shows something wrong."""
        return min((chunk for chunk in self.chunks if chunk.violation), key=lambda chunk: chunk.last, default=None)

    @property
    def wants(self) -> bool:
        """Whether there are more seeds to look at."""
        return not self.unfit and self.catch is None and self.next < self.limit

    @property
    def over(self) -> bool:
        """Whether the hunt has ended: no more seeds are wanted, and no worker is still looking."""
        return not self.wants and not self.under_way

    @property
    def seeds(self) -> int:
        """How many seeds it took to find the mutant, or how many were tried in vain."""
        catch = self.catch
        return catch.last + 1 if catch else self.next

    @property
    def cpu_s(self) -> float:
        """CPU seconds that those seeds took."""
        return sum(chunk.cpu_s for chunk in self.chunks if chunk.first < self.seeds)

    def line(self) -> str:
        """The outcome in a line."""
        catch = self.catch
        what = self.unfit or (catch.violation if catch else "SURVIVED" if self.mutant else "nothing is wrong")
        return f"{self.name}: {self.seeds} seeds, {self.cpu_s:.1f} s: {what}"


def main() -> int:
    """Hunt; returns the exit status."""
    parser = argparse.ArgumentParser(
        prog="python -m tools.bench.mutants",
        description=__doc__,
        epilog=EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--limit", type=int, default=10_000, metavar="SEEDS", help="most seeds for a mutant [10000]")
    parser.add_argument("--clean", type=int, default=200, metavar="SEEDS", help="seeds for the code as it is [200]")
    parser.add_argument("--workers", type=int, default=2, metavar="N", help="processes [2]")
    parser.add_argument("--only", action="append", metavar="NAME", help="this mutant alone; may be repeated")
    parser.add_argument("--again", action="store_true", help="begin each hunt at the seed of the document's table")
    parser.add_argument("--markdown", type=Path, metavar="FILE", help="write the table into this document")
    parser.add_argument("--list", action="store_true", help="name the mutants and what they do")
    asked = parser.parse_args()
    known = {mutant.name for mutant in MUTANTS}
    problems = [f"there is no mutant {name!r} (--list names them)" for name in asked.only or () if name not in known]
    if min(asked.limit, asked.workers) < 1 or asked.clean < 0:
        problems.append("--limit and --workers are at least 1, --clean at least 0")
    if asked.markdown and (not asked.markdown.is_file() or BEGIN not in asked.markdown.read_text(encoding="utf-8")):
        problems.append(f"{asked.markdown} is not a document with the line {BEGIN!r}")
    if asked.markdown and asked.again:
        problems.append("the table says how long a hunt from seed 0 takes: leave out --again or --markdown")
    if problems:
        parser.error("; ".join(problems))
    if asked.list:
        print("\n".join(f"{mutant.name}: {mutant.description}" for mutant in MUTANTS))
        return 0
    mutants = [named(name) for name in asked.only] if asked.only else list(MUTANTS)
    first = known_seeds() if asked.again else {}
    hunts = [Hunt(mutant, asked.limit, first.get(mutant.name, 0)) for mutant in mutants]
    clean = Hunt(None, asked.clean)
    labs = "; ".join(lab.describe() for lab in LABS)
    print(f"{len(hunts)} mutants, at most {asked.limit} seeds each, in turn over: {labs}")
    began = time.perf_counter()
    hunt_all([clean, *hunts], asked.workers)
    if asked.markdown:
        write_table(asked.markdown, hunts)
    return report(hunts, clean, time.perf_counter() - began)


def hunt_all(hunts: list[Hunt], workers: int) -> None:
    """Give the workers chunks of seeds until every hunt is over; a worker without a hunt of its own helps another."""
    with ProcessPoolExecutor(workers, initializer=init_worker) as pool:
        running: dict[Future[Chunk], Hunt] = {}
        said = time.monotonic()
        while running or any(hunt.wants for hunt in hunts):
            while len(running) < workers and (wanting := [hunt for hunt in hunts if hunt.wants]):
                hunt = min(wanting, key=lambda each: (each.under_way, each.next))  # what hides well waits for the rest
                count = min(CHUNK, hunt.limit - hunt.next)
                name = hunt.mutant.name if hunt.mutant is not None else None
                running[pool.submit(search_seeds, name, hunt.next, count)] = hunt
                hunt.next += count
                hunt.under_way += 1
            for done in wait(running, timeout=SAY_EVERY_S, return_when=FIRST_COMPLETED).done:
                hunt = running.pop(done)
                hunt.under_way -= 1
                try:
                    hunt.chunks.append(done.result())
                except AssertionError as error:
                    hunt.unfit = str(error)
                if hunt.over:
                    print(hunt.line(), flush=True)
            if time.monotonic() - said > SAY_EVERY_S:
                said = time.monotonic()
                still = ", ".join(f"{hunt.name} ({hunt.next} seeds)" for hunt in hunts if hunt.under_way)
                print(f"... {sum(not hunt.over for hunt in hunts)} to go, now {still}", file=sys.stderr, flush=True)


def write_table(document: Path, hunts: list[Hunt]) -> None:
    """Put the outcome between the marks of a document; mutants that were not hunted keep their rows."""
    before, rest = document.read_text(encoding="utf-8").split(BEGIN, 1)
    table, after = rest.split(END, 1)
    rows = {name: row for row, name in re.findall(r"^(\| `(\w+)`.*)$", table, re.MULTILINE)}
    for hunt in hunts:
        assert hunt.mutant is not None
        seen = hunt.unfit or (hunt.catch.violation if hunt.catch else "SURVIVED")
        plain = re.sub(r"^seed \d+(, [\d.]+ s)?: ", "", seen).replace("|", "\\|")
        short = plain if len(plain) <= 160 else plain[:157] + "..."
        about = f"`{hunt.mutant.name}`<br>{hunt.mutant.description}"
        rows[hunt.name] = f"| {about} | {hunt.mutant.rule} | {hunt.seeds} | {hunt.cpu_s:.1f} | {short} |"
    head = ["| mutant | the law it breaks | seeds | s | how it was seen |", "|---|---|---:|---:|---|"]
    lines = [*head, *(rows[mutant.name] for mutant in MUTANTS if mutant.name in rows)]
    document.write_text(before + BEGIN + "\n\n" + "\n".join(lines) + "\n\n" + END + after, encoding="utf-8")


def report(hunts: list[Hunt], clean: Hunt, wall_s: float) -> int:
    """Print what survived and the line of JSON; returns the exit status."""
    found = [hunt for hunt in hunts if hunt.catch is not None]
    survivors = [hunt.name for hunt in hunts if hunt.catch is None]
    for hunt in hunts:
        if hunt.catch is None:
            print(f"SURVIVED: {hunt.unfit or hunt.name}")
    wrong = clean.unfit or (clean.catch.violation if clean.catch else "")
    if wrong:
        print(f"the code as it is does not survive the hunt: {wrong}")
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
