"""Settings for every test run. CONTRIBUTING.md describes the three levels and their markers."""

from __future__ import annotations

import gc
import os
import signal
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest
import structlog
from hypothesis import settings
from hypothesis.internal.conjecture import providers
from hypothesis.internal.constants_ast import Constants
from xdist.remote import Producer
from xdist.scheduler import LoadFileScheduling

from runtime.process import ports
from tests import parts, system_marker

NIGHTLY = os.environ.get("HVC_NIGHTLY") == "1"
"""True under `make nightly`, which runs longer loops and new random examples."""

settings.register_profile("hvcluster", deadline=None, derandomize=not NIGHTLY, print_blob=True)
settings.load_profile("hvcluster")
if not NIGHTLY:
    # Hypothesis also draws the constants of every module imported so far, and that depends on a worker's earlier tests.
    pytest.MonkeyPatch().setattr(providers, "_get_local_constants", Constants)

signal.signal(signal.SIGINT, signal.default_int_handler)
"""A shell's background jobs ignore SIGINT, and every program that a test starts would inherit that."""

os.environ["HVC_CONSOLE_KEEP_PRIORITY"] = "1"
"""At a low priority, a console would starve beside the labs of other tests."""

system_marker.enforce()
pytest.register_assert_rewrite("tests.support")


def amount(usual: int, nightly: int) -> int:
    """Return the size of a loop: `nightly` under `make nightly`, otherwise `usual`."""
    return nightly if NIGHTLY else usual


def nightly(*cases: object) -> list[object]:
    """Return cases for `parametrize` that only `make nightly` runs. A tuple gives several arguments."""
    return [pytest.param(*(case if isinstance(case, tuple) else (case,)), marks=pytest.mark.nightly) for case in cases]


GROUPS = (
    # Chromium aborts page loads when Docker adds a network interface. The `browser` fixture checks this list.
    (
        "tests/docker/",
        "tests/frontends/console/test_access.py",
        "tests/frontends/console/test_cluster_pages.py",
        "tests/frontends/console/test_foreign_pages.py",
        "tests/frontends/console/test_layout_changes.py",
        "tests/frontends/console/test_lessons.py",
        "tests/frontends/console/test_pages.py",
        "tests/frontends/console/test_page_values.py",
        "tests/frontends/console/test_timeline.py",
    ),
    # These share one lab and its console.
    ("tests/frontends/console/",),
    # These share one simulation of each scenario.
    (
        "tests/scenarios/test_in_simulator.py",
        "tests/analysis/explain/test_own_clusters.py",
        "tests/orchestrator/observe/test_causes.py",
        "tests/orchestrator/observe/test_routine_events.py",
    ),
    # These share the syntax tree of each file.
    ("tests/repo/test_imports.py", "tests/repo/test_names.py", "tests/repo/test_tidy.py"),
)
"""Tests that one worker runs in turn. Otherwise, each file goes to the next free worker."""
SMOKE_LABS = (
    "tests/clients/powershell/test_hvc_cmdlet.py",
    "tests/orchestrator/scenario/test_scenarios.py",
    "tests/orchestrator/operate/test_guest_clusters.py",
    "tests/orchestrator/launch/test_lab_end_to_end.py",
    "tests/orchestrator/switch/test_real_vm_moves.py",
)
"""The other labs of `make test`. They mostly wait, so they follow the first group while two workers fill the cores."""
INDEPENDENT = (
    "tests/orchestrator/scenario/test_scenarios.py",
    "tests/clients/test_examples.py",
    "tests/orchestrator/chaos/",
)
"""Long files whose tests share nothing. Each test goes to the next free worker."""
LONG_FILES = (
    "tests/orchestrator/clients/test_postgres.py",
    "tests/orchestrator/disks/test_postgres_disks.py",
    "tests/sim/test_mutant_detection.py",
    "tests/tools/test_exhaust.py",
    "tests/sim/",
)
"""These start early. At the end of a run, each would leave the other workers idle."""


class _GroupedFiles(LoadFileScheduling):
    """Stands in for the `xdist_group` marker, which has no effect with xdist 3.8 and pytest 9.2."""

    def _split_scope(self, nodeid: str) -> str:
        if nodeid.startswith(SMOKE_LABS) and self.config.getoption("part") is None:
            return GROUPS[0][0]
        if nodeid.startswith(INDEPENDENT):
            return nodeid
        return next((group[0] for group in GROUPS if nodeid.startswith(group)), nodeid.partition("::")[0])


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Producer) -> LoadFileScheduling:
    config.option.loadscopereorder = False  # keep the order below
    return _GroupedFiles(config, log)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--part", choices=parts.NAMES, help="run only the files of this part of the system tests")
    parser.addoption(
        "--reverse", action="store_true", help="run tests backwards, to find one that needs an earlier one"
    )


def _is_in_other_part(file: Path, config: pytest.Config) -> bool:
    part = config.getoption("part")
    return part is not None and parts.part_of(file.relative_to(config.rootpath).as_posix()) != part


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Save the time that every worker would spend on importing the other parts."""
    return True if collection_path.is_file() and _is_in_other_part(collection_path, config) else None


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Start with the longest units of work, so that the workers finish together."""
    items[:] = [item for item in items if not _is_in_other_part(item.path, config)]  # files named as arguments
    if config.getoption("reverse"):
        items.reverse()
    first = (*GROUPS[0], "tests/repo/", *GROUPS[1], *GROUPS[2], *LONG_FILES)
    items.sort(key=lambda item: next((at for at, path in enumerate(first) if item.nodeid.startswith(path)), len(first)))
    gc.freeze()  # modules and tests live until the end, so the collector can skip them


class Folder(pytest.Package):
    """A test folder without `__init__.py` that supports package-scoped fixtures."""

    def setup(self) -> None:
        """Skip importing `__init__.py`."""


def pytest_collect_directory(path: Path, parent: pytest.Collector) -> Folder | None:
    """Stop the console tests' shared lab after that folder; it would use a tenth of a core for the rest of the run."""
    return Folder.from_parent(parent, path=path) if path == Path(__file__).parent / "frontends" / "console" else None


def pytest_configure(config: pytest.Config) -> None:
    """Give each worker its own ports, so that tests cannot collide."""
    gc.set_threshold(20_000, 20, 20)
    if worker := getattr(config, "workerinput", None):
        usable = ports.usable_range()
        share = len(usable) // worker["workercount"]
        first = usable.start + share * int(worker["workerid"].removeprefix("gw"))
        os.environ[ports.RANGE_VARIABLE] = f"{first}-{first + share - 1}"


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Record whether the test and its fixtures may start a lab."""
    may = item.get_closest_marker("system") or item.get_closest_marker("nightly")
    os.environ[system_marker.UNMARKED_VARIABLE] = "" if may else item.nodeid


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """List the number of skipped tests for each reason."""
    reports = terminalreporter.stats.get("skipped", [])
    reasons = Counter(report.longrepr[2].removeprefix("Skipped: ") for report in reports)
    if reasons:
        terminalreporter.section("skipped tests")
    for reason, count in reasons.most_common():
        terminalreporter.line(f"{count:5}  {reason}")


@pytest.fixture(autouse=True)
def _default_logging() -> Iterator[None]:
    """A command that runs inside a test points the logger at that test's captured output, which is then closed."""
    yield
    structlog.reset_defaults()
