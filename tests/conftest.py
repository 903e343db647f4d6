"""What holds for every test run: the seed base of its random histories, and what runs beside what.

Sets the environment of a run, and offers nothing that a test could rely on.
"""

from __future__ import annotations

import contextlib
import gc
import os
import random
import signal
import time
from collections.abc import Sequence
from pathlib import Path
from typing import TypeVar

import pytest
from hypothesis import settings
from xdist.remote import Producer
from xdist.scheduler import LoadScopeScheduling
from xdist.workermanage import WorkerController

settings.register_profile("default", deadline=None)  # how long a test takes says what else the machine had to do
settings.load_profile("default")

signal.signal(signal.SIGINT, signal.default_int_handler)
"""A shell lets what it runs in the background ignore Ctrl-C, and so would every program that a test starts."""

SEED_BASE = "HVC_SEED_BASE"
WHOLE = os.environ.get("HVC_TESTS") == "all"
"""Whether to spare no time (`make test-all`): every story on real processes, more histories, larger searches."""


def amount(usual: int, whole: int) -> int:
    """How many of what takes long to run: the `usual` number, or the `whole` one when no time is spared."""
    return whole if WHOLE else usual


T = TypeVar("T")


def sample(cases: Sequence[T], usual: int) -> list[T]:
    """So many cases of one behaviour, in their order, and others from run to run; all when no time is spared."""
    chosen = random.Random(os.environ[SEED_BASE]).sample(range(len(cases)), amount(usual, len(cases)))
    return [cases[at] for at in sorted(chosen)]


TURNS = (
    ("tests/docker/", "tests/frontends/console/test_pages.py", "tests/frontends/console/test_lessons.py"),
    ("tests/orchestrator/", "tests/frontends/cli/"),
    ("tests/frontends/console/", "tests/clients/", "tests/node/", "tests/san/", "tests/runtime/"),
)
"""Tests that start real processes, in turns of about the same length. Most of their time is spent waiting.

A browser gives up what it loads whenever a network appears on its machine, so it has a turn with the containers.
"""
COMPUTING = (
    "tests/node/core/", "tests/node/iscsi/", "tests/san/core/", "tests/san/scsi/", "tests/san/iscsi/",
    "tests/runtime/test_", "tests/analysis/explain/", "tests/orchestrator/observe/test_causes.py",
)  # fmt: skip
"""Tests in those folders that only compute."""
OF_STORIES = (
    "tests/scenarios/test_in_simulator.py", "tests/analysis/explain/test_own_clusters.py",
    "tests/orchestrator/observe/test_causes.py",
)  # fmt: skip
"""They read the same simulated stories, which one worker plays once."""
WITH_DEADLINES = (
    "tests/repo/",
    "tests/sim/explore/test_explore",
    "tests/sim/explore/test_traces.py",
    "tests/tools/spec/",
)
"""They compute in other processes and do not wait for those for ever: nothing for the worker that stands back."""
SCOPES = frozenset(parts[0] for parts in TURNS)

LEAST = 19
"""The niceness of what may run only where nobody else wants to."""


def _turn(nodeid: str) -> int:
    """Which of them a test belongs to, the longest name that fits; the number after them all for one that computes."""
    fitting = [
        (len(part), at) for at, parts in enumerate((*TURNS, COMPUTING)) for part in parts if nodeid.startswith(part)
    ]
    return max(fitting)[1] if fitting else len(TURNS)


def _stands_back(workers: int, worker: str) -> bool:
    """Whether a worker ("gw2") only computes, where the others leave a core idle: the last of three or more."""
    return workers > 2 and worker == f"gw{workers - 1}"


def _stand_back() -> None:
    """Take a core only where nobody else wants it: labs and containers included, which are other groups to Linux."""
    os.nice(LEAST)
    with contextlib.suppress(OSError):  # it leads a session already, or this kernel groups nobody
        os.setsid()
        Path("/proc/self/autogroup").write_text(str(LEAST))


class OneAtATime(LoadScopeScheduling):
    """Tests of one turn run one after the other, and turns side by side.

    Labs compute while they start, so more turns at once would make nodes starve on two cores. Files of tests that
    only compute are for the worker that stands back, and come last for the others.
    """

    def _split_scope(self, nodeid: str) -> str:
        if nodeid.startswith(OF_STORIES):
            return OF_STORIES[0]
        turn = _turn(nodeid)
        return TURNS[turn][0] if turn < len(TURNS) else nodeid.split("::", 1)[0]

    def _assign_work_unit(self, node: WorkerController) -> None:
        if _stands_back(self.numnodes, node.gateway.id):
            patient = (scope for scope in self.workqueue if not scope.startswith(WITH_DEADLINES))
            computing = next((scope for scope in patient if scope not in SCOPES), None)
            if computing is None:
                node.shutdown()
                return
            self.workqueue.move_to_end(computing, last=False)
        super()._assign_work_unit(node)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Producer) -> OneAtATime:
    """Who runs what. (The mark xdist_group does nothing: xdist 3.8 writes it where pytest 9.2 does not look.)"""
    config.option.loadscopereorder = False  # it would begin with what has most tests
    return OneAtATime(config, log)


class Folder(pytest.Package):
    """A folder of tests without an `__init__.py` whose fixtures of the scope "package" end with its tests."""

    def setup(self) -> None:
        """There is nothing to import."""


def pytest_collect_directory(path: Path, parent: pytest.Collector) -> Folder | None:
    """The lab that the console's tests share would take a tenth of a core from all that come after them."""
    return Folder.from_parent(parent, path=path) if path == Path(__file__).parent / "frontends" / "console" else None


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """The same order on every worker, and the longest first."""
    items.sort(key=lambda item: _turn(item.nodeid))
    for item in items:
        if _turn(item.nodeid) == len(TURNS):
            item.add_marker(pytest.mark.timeout(900))  # it may get no processor for as long as labs need them all
    gc.freeze()  # all modules and tests stay to the end: nobody has to look for garbage among them


def pytest_configure(config: pytest.Config) -> None:
    """Another base for every run; the processes that run tests side by side get the same one, and one stands back."""
    os.environ.setdefault(SEED_BASE, str(int(time.time())))
    gc.set_threshold(20_000, 20, 20)
    worker = getattr(config, "workerinput", None)
    if worker is not None and _stands_back(worker["workercount"], worker["workerid"]):
        _stand_back()


def pytest_report_header(config: pytest.Config) -> str:
    """How to repeat this run."""
    return f"random histories: {SEED_BASE}={os.environ[SEED_BASE]} runs the same ones again"
