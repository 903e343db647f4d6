"""Runs a campaign: many seeds in parallel, with a report that does not depend on the number of workers.

Each result is written to the journal as it arrives, so an interrupted campaign can resume. If a worker dies, its seeds
are run again.
"""

import contextlib
import gc
import hashlib
import json
import os
import threading
import time
from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from concurrent.futures.process import BrokenProcessPool
from dataclasses import asdict, dataclass, field, fields
from itertools import chain
from multiprocessing import get_context, parent_process
from pathlib import Path
from typing import IO, Any, Final, Protocol

from model.values import replace
from sim.faults.labs import Plan, random_plan
from sim.faults.run_seed import run_seed
from sim.nested.labs import random_nested
from sim.nested.run_seed import run_nested

from .coverage import (
    Coverage,
    coverage_of,
)
from .source_hash import source_hash

AHEAD: Final = 3
"""The number of batches queued per worker, so that no worker is idle."""
MAX_BATCH_SIZE: Final = 10
"""The maximum number of seeds per batch. Dispatching a batch takes about 1 ms of CPU, and a short seed about 40 ms."""
MIN_BATCHES: Final = 100
"""The minimum number of batches per worker, so that workers finish together and progress is visible."""


@dataclass(frozen=True, slots=True)
class Campaign:
    """The seeds and lab to explore. If `random_lab` is set, each seed gets a random lab; `plan` sets the duration."""

    plan: Plan
    random_lab: bool
    first: int
    count: int
    nested: bool = False
    """If True, each seed gets a random host cluster with a guest cluster in its VMs."""

    def seeds(self) -> range:
        return range(self.first, self.first + self.count)

    def plan_of(self, seed: int) -> Plan:
        return random_plan(seed, self.plan) if self.random_lab else self.plan


@dataclass(frozen=True, slots=True)
class SeedResult:
    """The result of one seed, as plain values that can be sent between processes."""

    seed: int
    broken: str
    virtual_s: float
    cpu_s: float
    events: int
    healed_s: float
    coverage: dict[str, dict[str, int]]

    def line(self) -> str:
        """Return the result as a journal line."""
        return json.dumps({field.name: getattr(self, field.name) for field in fields(self)}) + "\n"


@dataclass(slots=True)
class CampaignReport:
    """The results of a campaign. Uses about 300 bytes per seed."""

    done: dict[int, SeedResult] = field(default_factory=dict)
    """Results by seed, without their coverage, which is summed in `coverage`."""
    newest: SeedResult | None = None
    """The latest result, including its coverage."""
    coverage: Coverage = field(default_factory=Coverage)
    virtual_s: float = 0.0
    cpu_s: float = 0.0
    deaths: list[str] = field(default_factory=list)
    """Messages about workers. Most report that a worker died and list the seeds it was running."""
    _broken: list[SeedResult] = field(default_factory=list)

    def add(self, done: SeedResult) -> None:
        """Add a result, ignoring duplicate seeds."""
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
    def broken(self) -> list[SeedResult]:
        """The failed seeds, in order."""
        return sorted(self._broken, key=lambda done: done.seed)


def run_one(campaign: Campaign, seed: int) -> SeedResult:
    """Run one seed in the current process."""
    began = time.process_time()
    if campaign.nested:
        verdict = run_nested(random_nested(seed, campaign.plan.minutes), seed, with_verdict=True).verdict
    else:
        verdict = run_seed(campaign.plan_of(seed), seed, keep_facts=True, with_verdict=True)
    coverage = coverage_of(verdict.performed, verdict.facts)
    coverage.add_orders(verdict.counts)
    coverage.exemptions.update(verdict.exemptions)
    return SeedResult(
        seed, verdict.broken, verdict.virtual_s, time.process_time() - began, verdict.events, verdict.healed_s,
        coverage.as_json(),
    )  # fmt: skip


class Workers(Protocol):
    """Runs seeds, yielding their results and messages about dead workers."""

    def run(self, campaign: Campaign, seeds: Sequence[int]) -> Iterator[SeedResult | str]: ...


def _exit_with_parent() -> None:
    """Make this worker exit when the campaign's process does."""
    gc.freeze()  # imported modules live until exit, so the collector need not scan them

    def watch() -> None:
        parent = parent_process()
        assert parent is not None, "only a worker runs this"
        parent.join()
        os._exit(1)

    threading.Thread(target=watch, daemon=True).start()


def _run_batch(task: Callable[[Campaign, int], SeedResult], campaign: Campaign, seeds: list[int]) -> list[SeedResult]:
    return [task(campaign, seed) for seed in seeds]


class Pool:
    """Runs seeds in local processes. `task` runs one seed."""

    def __init__(self, workers: int, task: Callable[[Campaign, int], SeedResult] = run_one) -> None:
        self._workers = workers
        self._task = task

    def run(self, campaign: Campaign, seeds: Sequence[int]) -> Iterator[SeedResult | str]:
        """Run all seeds. If a worker dies, retry its seeds one at a time to find the one that killed it."""
        suspects: list[int] = []
        left = list(seeds)
        while left:
            left, lost = yield from self._together(campaign, left)
            if lost:
                yield f"a worker died while seeds {', '.join(map(str, lost))} were being run; they are run again"
                suspects += lost
        for seed in suspects:
            _, lost = yield from self._together(campaign, [seed])
            if lost:
                yield f"seed {seed} kills its worker"
                yield SeedResult(seed, f"seed {seed}: its worker died, twice", 0.0, 0.0, 0, -1.0, {})

    def _together(
        self, campaign: Campaign, seeds: list[int]
    ) -> Generator[SeedResult | str, None, tuple[list[int], list[int]]]:
        """Run seeds until all are done or a worker dies. Return the seeds not started and the seeds lost."""
        size = max(1, min(MAX_BATCH_SIZE, len(seeds) // (self._workers * MIN_BATCHES)))
        waiting = deque(seeds[at : at + size] for at in range(0, len(seeds), size))
        running: dict[Future[list[SeedResult]], list[int]] = {}
        context = get_context("spawn")
        count = min(self._workers, len(seeds))
        with ProcessPoolExecutor(count, mp_context=context, initializer=_exit_with_parent) as pool:
            try:
                while waiting or running:
                    while waiting and len(running) < self._workers * AHEAD:
                        running[pool.submit(_run_batch, self._task, campaign, waiting[0])] = waiting[0]
                        waiting.popleft()
                    ready, _ = wait(running, return_when=FIRST_COMPLETED)
                    for future in sorted(ready, key=running.__getitem__):  # report in seed order
                        done = future.result()
                        del running[future]
                        yield from done
            except BrokenProcessPool:
                return list(chain.from_iterable(waiting)), sorted(chain.from_iterable(running.values()))
            except BaseException:
                pool.shutdown(wait=False, cancel_futures=True)
                raise
        return [], []


class CampaignFile:
    """A campaign's JSON Lines file: a header with its settings, then one line per seed."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._file: IO[str] | None = None

    def resume(self, campaign: Campaign) -> Iterator[SeedResult]:
        """Yield earlier results; the caller must consume them all. Raises ValueError for another campaign's file."""
        header = json.loads(json.dumps(_described(campaign)))
        known = self._known(header)
        first = next(known, None)
        beside = self._path.with_name(f"{self._path.name}.new")  # write and rename, so that a kill loses nothing
        with beside.open("w", encoding="utf-8") as file:
            file.write(json.dumps(header) + "\n")
            for done in () if first is None else chain((first,), known):
                file.write(done.line())
                yield done
        os.replace(beside, self._path)
        self._file = self._path.open("a", encoding="utf-8")

    def _known(self, header: dict[str, Any]) -> Iterator[SeedResult]:
        if not self._path.exists():
            return
        # The last line may be truncated.
        with self._path.open(encoding="utf-8") as file, contextlib.suppress(json.JSONDecodeError):
            for number, line in enumerate(file):
                values = json.loads(line)
                if number == 0 and values != header:
                    raise ValueError(f"{self._path} {_difference(values, header)}; choose another file, or remove it")
                if number:
                    yield SeedResult(**values)

    def add(self, done: SeedResult) -> None:
        if self._file is not None:
            self._file.write(done.line())
            self._file.flush()

    def close(self) -> None:
        if self._file is not None:
            self._file.close()


def journal_problem(journal: Path) -> str:
    """Return why the file cannot be used as a journal, or "" if it can. Does not modify the file."""
    if journal.is_dir():
        return f"is a directory; specify a file in it, such as {journal / 'campaign.jsonl'}"
    if not journal.parent.is_dir():
        return f"cannot be written: there is no directory {journal.parent}; create it, or choose another file"
    if not journal.exists():
        return ""
    wanted = {field.name for field in fields(SeedResult)}
    with journal.open("rb") as lines:
        for number, line in enumerate(lines, 1):
            try:
                values = json.loads(line)
            except ValueError:
                if not line.endswith(b"\n") and (number > 1 or line.startswith(b'{"campaign":')):
                    continue  # truncated by an interruption; that seed runs again
                values = None
            names = set(values) if isinstance(values, dict) else set()
            if number == 1 and "campaign" not in names:
                return "is not a campaign journal; choose another file"
            if number > 1 and names != wanted:
                return f"has no seed on line {number}; remove that line, and the missing seed will run again"
    return ""


def _described(campaign: Campaign) -> dict[str, Any]:
    """Return the settings that must match to resume a campaign. The number of seeds may differ."""
    nested = {"nested": True} if campaign.nested else {}
    plan = asdict(replace(campaign.plan, lab=None))
    if campaign.plan.lab is not None:
        plan["lab"] = hashlib.sha256(repr(campaign.plan.lab).encode()).hexdigest()
    return {"campaign": 1, "judged": source_hash(), "plan": plan, "random_lab": campaign.random_lab, **nested}


def _difference(found: dict[str, Any], header: dict[str, Any]) -> str:
    """Explain why a journal's header does not match this campaign."""
    same = {**found, "judged": header["judged"]} == header
    return "was written by another version of the cluster code" if same else "belongs to another campaign"


def explore(
    campaign: Campaign,
    workers: Workers,
    journal: CampaignFile | None,
    on_progress: Callable[[CampaignReport, str], None],
) -> CampaignReport:
    """Run the seeds that are not yet in the journal. `on_progress` is called after each seed and each worker death.

    Raises ValueError if the journal belongs to another campaign.
    """
    report = CampaignReport()
    if journal is not None:
        for done in journal.resume(campaign):
            if done.seed in campaign.seeds():
                report.add(done)
    left = [seed for seed in campaign.seeds() if seed not in report.done]
    try:
        for result in workers.run(campaign, left):
            if isinstance(result, str):
                report.deaths.append(result)
                on_progress(report, result)
                continue
            report.add(result)
            if journal is not None:
                journal.add(result)
            on_progress(report, "")
    finally:
        if journal is not None:
            journal.close()
    return report
