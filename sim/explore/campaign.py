"""Runs a campaign: many seeds on all cores, and one report that is the same whoever did the work.

Hands out seeds and adds up verdicts. Each seed is in the journal as soon as it is handed in, so that an interrupted
campaign goes on where it stopped. The seeds of a worker that dies are run again.
"""

from __future__ import annotations

import contextlib
import gc
import json
import os
import threading
import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from concurrent.futures.process import BrokenProcessPool
from dataclasses import asdict, dataclass, field, fields, replace
from itertools import chain, pairwise
from multiprocessing import get_context
from pathlib import Path
from typing import IO, Any, Final, Protocol

from model.cluster.vocabulary import US_PER_S
from model.history.facts import Fact, FactKind
from model.scenario.faults import FaultKind
from sim.faults.labs import Plan, random_plan
from sim.faults.run_seed import run_seed
from sim.faults.schedule import ScheduledFault
from sim.nested.labs import random_nested
from sim.nested.run_seed import run_nested

from .source_hash import source_hash

# ----------------------------------------------------------------------------------------------------------------------
# Counts what a campaign has exercised, and shows what it has never seen.
#
# The order of adding up does not matter, so any number of workers gives the same table.

PAIR_US: Final = 10 * US_PER_S
"""Two faults make a pair when the second comes before the cluster can be done with the first."""
REPAIRS: Final = frozenset(
    {
        FaultKind.START, FaultKind.START_PREVENTED, FaultKind.START_IGNORING,
        FaultKind.THAW, FaultKind.HEAL, FaultKind.RESUME, FaultKind.ONLINE,
        FaultKind.BUS_START, FaultKind.SAN_START,
        FaultKind.START_ALL, FaultKind.REPAIR, FaultKind.DRIFT,
    }
)  # fmt: skip
NOT_DRAWN: Final = frozenset({FaultKind.ORCHESTRATOR_KILL, FaultKind.KILL_ALL, FaultKind.START_ALL, FaultKind.REPAIR})
"""Words that no schedule draws: the same is said by others, or there is nothing of the kind in the simulator."""
PAIRED: Final = tuple(word.name for word in FaultKind if word not in REPAIRS and word not in NOT_DRAWN)
"""The faults that pairs are made of."""
PAIR_LINES: Final = 10
"""A short campaign misses most pairs: the table names those that begin with so many faults."""


@dataclass(slots=True)
class Coverage:
    """Counts by name. `pairs`: "KILL then FREEZE"; `transitions`: "GROUP_ASSIGNED then DISK_ONLINE" of one VM."""

    facts: Counter[str] = field(default_factory=Counter)
    faults: Counter[str] = field(default_factory=Counter)
    pairs: Counter[str] = field(default_factory=Counter)
    transitions: Counter[str] = field(default_factory=Counter)

    def add(self, other: Coverage) -> None:
        """Take in what another one counted."""
        self.facts.update(other.facts)
        self.faults.update(other.faults)
        self.pairs.update(other.pairs)
        self.transitions.update(other.transitions)

    def pairs_never_met(self) -> dict[str, list[str]]:
        """For each fault those that never followed it, if there are any."""
        never = {first: [then for then in PAIRED if not self.pairs[f"{first} then {then}"]] for first in PAIRED}
        return {first: missed for first, missed in never.items() if missed}

    def as_json(self) -> dict[str, dict[str, int]]:
        """Plain values, sorted by name."""
        return {name: dict(sorted(getattr(self, name).items())) for name in _PARTS}

    @staticmethod
    def from_json(values: Mapping[str, Mapping[str, int]]) -> Coverage:
        """What `as_json` gave."""
        return Coverage(*(Counter(values.get(name, {})) for name in _PARTS))


_PARTS: Final = ("facts", "faults", "pairs", "transitions")


def coverage_of(schedule: Iterable[ScheduledFault], facts: Iterable[Fact]) -> Coverage:
    """What one history exercised."""
    coverage = Coverage()
    recent: list[ScheduledFault] = []
    for scheduled in schedule:
        word = scheduled.fault.kind
        coverage.faults[word.name] += 1
        if word in REPAIRS:
            continue
        recent = [old for old in recent if scheduled.at_us - old.at_us <= PAIR_US]
        coverage.pairs.update({f"{old.fault.kind.name} then {word.name}" for old in recent})
        recent.append(scheduled)
    kinds: defaultdict[object, list[str]] = defaultdict(list)  # of each VM and of each node
    for fact in facts:
        kinds[fact.get("group") or fact.node].append(fact.kind.name)
    coverage.facts.update(chain.from_iterable(kinds.values()))
    coverage.transitions.update(map(" then ".join, chain.from_iterable(map(pairwise, kinds.values()))))
    return coverage


def table(coverage: Coverage) -> Iterator[str]:
    """The blind spots first, then the figures."""
    words = [word.name for word in FaultKind if word not in NOT_DRAWN]
    kinds = [kind.name for kind in FactKind]
    yield f"{'':16}{'seen':>8}{'of':>8}   never seen"
    for name, known, seen in (("faults", words, coverage.faults), ("facts", kinds, coverage.facts)):
        never = [one for one in known if not seen[one]]
        yield f"{name:16}{len(known) - len(never):8}{len(known):8}   {_few(never)}"
    missed, possible = coverage.pairs_never_met(), len(PAIRED) ** 2
    named = _pairs_named(missed) or ["-"]
    yield f"{'fault pairs':16}{possible - sum(map(len, missed.values())):8}{possible:8}   {named[0]}"
    for line in named[1:]:
        yield f"{'':32}   {line}"
    yield f"{'transitions':16}{len(coverage.transitions):8}{'':8}   one fact of a VM or a node after another"
    rarest = sorted(coverage.faults.items(), key=lambda item: (item[1], item[0]))[:5]
    yield f"rarest faults: {', '.join(f'{name} {count}' for name, count in rarest) or 'none'}"


def _pairs_named(never: Mapping[str, list[str]]) -> list[str]:
    """One line for the faults that are in no pair at all, then the other pairs by their first fault."""
    met = {name for first in PAIRED for then in PAIRED if then not in never.get(first, ()) for name in (first, then)}
    alone = [name for name in PAIRED if name not in met]
    lines = [f"every pair with {_few(alone)}"] if alone else []
    rest = [(first, [then for then in missed if then in met]) for first, missed in never.items() if first in met]
    rest = [(first, missed) for first, missed in rest if missed]
    lines += [f"{first} then {_few(missed)}" for first, missed in rest[:PAIR_LINES]]
    if more := sum(len(missed) for _, missed in rest[PAIR_LINES:]):
        lines.append(f"and {more} more; --json names them all")
    return lines


def _few(names: list[str]) -> str:
    if not names:
        return "-"
    shown = ", ".join(names[:8])
    return shown if len(names) <= 8 else f"{shown} and {len(names) - 8} more"


# ----------------------------------------------------------------------------------------------------------------------
# The campaign.

AHEAD: Final = 3
"""Batches of seeds handed out for each worker, so that none waits."""
MOST_IN_A_BATCH: Final = 10
"""Handing out and taking in a batch costs a millisecond of a core that the workers need; a short history takes 40."""
FEWEST_BATCHES: Final = 100
"""For each worker, unless they are single seeds: all end at about the same time, and progress is seen."""


@dataclass(frozen=True, slots=True)
class Assignment:
    """What to explore: `plan`, or with `random_lab` a lab drawn for every seed (its minutes are those of `plan`)."""

    plan: Plan
    random_lab: bool
    first: int
    count: int
    nested: bool = False
    """A host cluster and a guest cluster in its VMs, drawn for every seed."""

    def seeds(self) -> range:
        return range(self.first, self.first + self.count)

    def plan_of(self, seed: int) -> Plan:
        """The lab of one seed."""
        return random_plan(seed, self.plan) if self.random_lab else self.plan


@dataclass(frozen=True, slots=True)
class Done:
    """What came of one seed, in plain values that can be sent between processes."""

    seed: int
    broken: str
    virtual_s: float
    cpu_s: float
    events: int
    healed_s: float
    coverage: dict[str, dict[str, int]]

    def line(self) -> str:
        """Its line in a journal."""
        return json.dumps({each.name: getattr(self, each.name) for each in fields(self)}) + "\n"


@dataclass(slots=True)
class Report:
    """What came of a campaign. It grows by some 300 bytes with each seed."""

    done: dict[int, Done] = field(default_factory=dict)
    """By seed; what each covered is in `coverage` alone."""
    newest: Done | None = None
    """As it came, with what it covered."""
    coverage: Coverage = field(default_factory=Coverage)
    virtual_s: float = 0.0
    cpu_s: float = 0.0
    deaths: list[str] = field(default_factory=list)
    """What was to be said of workers: mostly that one died, and which seeds it had."""
    _broken: list[Done] = field(default_factory=list)

    def add(self, done: Done) -> None:
        """One seed more; a seed counts once."""
        if done.seed in self.done:
            return
        self.newest = done
        self.done[done.seed] = short = replace(done, coverage={})
        if done.broken:
            self._broken.append(short)
        self.coverage.add(Coverage.from_json(done.coverage))
        self.virtual_s += done.virtual_s
        self.cpu_s += done.cpu_s

    @property
    def broken(self) -> list[Done]:
        """The seeds that broke something, in order."""
        return sorted(self._broken, key=lambda done: done.seed)


def run_one(assignment: Assignment, seed: int) -> Done:
    """One seed, in whatever process this is."""
    began = time.process_time()
    if assignment.nested:
        verdict = run_nested(random_nested(seed, assignment.plan.minutes), seed).verdict
    else:
        verdict = run_seed(assignment.plan_of(seed), seed, keep_facts=True)
    coverage = coverage_of(verdict.performed, verdict.facts)
    return Done(
        seed, verdict.broken, verdict.virtual_s, time.process_time() - began, verdict.events, verdict.healed_s,
        coverage.as_json(),
    )  # fmt: skip


class Workers(Protocol):
    """Somebody who runs seeds. Yields what is done, and sentences about workers that died."""

    def run(self, assignment: Assignment, seeds: Sequence[int]) -> Iterator[Done | str]: ...


def _exit_with_parent(parent: int) -> None:
    """Make this worker exit soon after the campaign's process (pid `parent`) does."""
    gc.freeze()  # imported modules live until exit, so the collector need not scan them

    def watch() -> None:
        while os.getppid() == parent:
            time.sleep(0.5)
        os._exit(1)

    threading.Thread(target=watch, daemon=True).start()


def _run_batch(task: Callable[[Assignment, int], Done], assignment: Assignment, seeds: list[int]) -> list[Done]:
    return [task(assignment, seed) for seed in seeds]


class Pool:
    """Processes of this machine. `task`: what runs a seed (a test may give one that dies)."""

    def __init__(self, workers: int, task: Callable[[Assignment, int], Done] = run_one) -> None:
        self._workers = workers
        self._task = task

    def run(self, assignment: Assignment, seeds: Sequence[int]) -> Iterator[Done | str]:
        """All seeds; those of a worker that died once more, each alone, so that the guilty one is found."""
        suspects: list[int] = []
        left = list(seeds)
        while left:
            left, lost = yield from self._together(assignment, left)
            if lost:
                yield f"a worker died while seeds {', '.join(map(str, lost))} were being run; they are run again"
                suspects += lost
        for seed in suspects:
            _, lost = yield from self._together(assignment, [seed])
            if lost:
                yield f"seed {seed} kills its worker"
                yield Done(seed, f"seed {seed}: its worker died, twice", 0.0, 0.0, 0, -1.0, {})

    def _together(
        self, assignment: Assignment, seeds: list[int]
    ) -> Generator[Done | str, None, tuple[list[int], list[int]]]:
        """Run seeds until all are done or a worker dies; returns what was not begun, and what was lost."""
        size = max(1, min(MOST_IN_A_BATCH, len(seeds) // (self._workers * FEWEST_BATCHES)))
        waiting = deque(seeds[at : at + size] for at in range(0, len(seeds), size))
        running: dict[Future[list[Done]], list[int]] = {}
        context = get_context("spawn")
        count = min(self._workers, len(seeds))
        with ProcessPoolExecutor(
            count, mp_context=context, initializer=_exit_with_parent, initargs=(os.getpid(),)
        ) as pool:
            try:
                while waiting or running:
                    while waiting and len(running) < self._workers * AHEAD:
                        running[pool.submit(_run_batch, self._task, assignment, waiting[0])] = waiting[0]
                        waiting.popleft()
                    ready, _ = wait(running, return_when=FIRST_COMPLETED)
                    for future in sorted(ready, key=running.__getitem__):  # what is ready is told in order of seeds
                        done = future.result()
                        del running[future]
                        yield from done
            except BrokenProcessPool:
                return list(chain.from_iterable(waiting)), sorted(chain.from_iterable(running.values()))
            except BaseException:
                pool.shutdown(wait=False, cancel_futures=True)
                raise
        return [], []


class Journal:
    """The file of a campaign: a line about what was asked for, then one for each seed."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._file: IO[str] | None = None

    def resume(self, assignment: Assignment) -> Iterator[Done]:
        """What was done before, to be read to its end. Raises ValueError when the file is of another campaign."""
        asked = json.loads(json.dumps(_described(assignment)))
        known = self._known(asked)
        first = next(known, None)
        beside = self._path.with_name(f"{self._path.name}.new")  # a kill in this moment loses nothing
        with beside.open("w") as file:
            file.write(json.dumps(asked) + "\n")
            for done in () if first is None else chain((first,), known):
                file.write(done.line())
                yield done
        os.replace(beside, self._path)
        self._file = self._path.open("a")

    def _known(self, asked: dict[str, Any]) -> Iterator[Done]:
        if not self._path.exists():
            return
        with self._path.open() as file, contextlib.suppress(json.JSONDecodeError):  # the last line may be half written
            for number, line in enumerate(file):
                values = json.loads(line)
                if number == 0 and values != asked:
                    raise ValueError(f"{self._path} {_difference(values, asked)}; name another file, or remove it")
                if number:
                    yield Done(**values)

    def add(self, done: Done) -> None:
        """One seed is done."""
        if self._file is not None:
            self._file.write(done.line())
            self._file.flush()

    def close(self) -> None:
        if self._file is not None:
            self._file.close()


def unusable(journal: Path) -> str:
    """Why no campaign can be written into this file, or go on from it; "" when one can. What is in it is left alone."""
    if journal.is_dir():
        return f"is a directory; name a file in it, such as {journal / 'campaign.jsonl'}"
    if not journal.parent.is_dir():
        return f"cannot be written: there is no directory {journal.parent}; make it, or name another file"
    if not journal.exists():
        return ""
    wanted = {each.name for each in fields(Done)}
    with journal.open("rb") as lines:
        for number, line in enumerate(lines, 1):
            try:
                values = json.loads(line)
            except ValueError:
                if not line.endswith(b"\n") and (number > 1 or line.startswith(b'{"campaign":')):
                    continue  # half written when the campaign was ended; its seed is run again
                values = None
            names = set(values) if isinstance(values, dict) else set()
            if number == 1 and "campaign" not in names:
                return "is no journal of a campaign; name another file"
            if number > 1 and names != wanted:
                return f"has no seed on line {number}; remove that line, and what is missing is run again"
    return ""


def _described(assignment: Assignment) -> dict[str, Any]:
    """What must be the same for seeds of two runs to belong to one campaign; how many were asked for may grow."""
    nested = {"nested": True} if assignment.nested else {}
    plan = asdict(assignment.plan)
    return {"campaign": 1, "judged": source_hash(), "plan": plan, "random_lab": assignment.random_lab, **nested}


def _difference(found: dict[str, Any], asked: dict[str, Any]) -> str:
    """Why what a journal has is no part of this campaign."""
    same = {**found, "judged": asked["judged"]} == asked
    return "is of another version of the cluster's code, which was judged there" if same else "is of another campaign"


def explore(
    assignment: Assignment, workers: Workers, journal: Journal | None, told: Callable[[Report, str], None]
) -> Report:
    """Run what the journal does not have yet. `told` hears after every seed, and of every worker that died.

    Raises ValueError when the journal is of another campaign.
    """
    report = Report()
    if journal is not None:
        for done in journal.resume(assignment):
            if done.seed in assignment.seeds():
                report.add(done)
    left = [seed for seed in assignment.seeds() if seed not in report.done]
    try:
        for news in workers.run(assignment, left):
            if isinstance(news, str):
                report.deaths.append(news)
                told(report, news)
                continue
            report.add(news)
            if journal is not None:
                journal.add(news)
            told(report, "")
    finally:
        if journal is not None:
            journal.close()
    return report
