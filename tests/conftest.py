"""Settings for every test run. CONTRIBUTING.md describes the markers."""

import gc
import os
import signal
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest
import structlog
from hypothesis import find, is_hypothesis_test, settings, strategies
from hypothesis.internal.conjecture import providers
from hypothesis.internal.constants_ast import Constants

from runtime.process import ports
from tests import event_limit, parts, programs, scheduling, system_marker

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

os.environ["PATH"] = os.pathsep.join([*os.get_exec_path(), *programs.MORE_FOLDERS])

system_marker.enforce()
pytest.register_assert_rewrite("tests.support")


def amount(usual: int, nightly: int) -> int:
    """Return the size of a loop: `nightly` under `make nightly`, otherwise `usual`."""
    return nightly if NIGHTLY else usual


def nightly(*cases: object) -> list[object]:
    """Return cases for `parametrize` that only `make nightly` runs. A tuple gives several arguments."""
    return [pytest.param(*(case if isinstance(case, tuple) else (case,)), marks=pytest.mark.nightly) for case in cases]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--part", choices=parts.NAMES, help="run only this part of the system tests")
    parser.addoption(
        "--reverse", action="store_true", help="run tests backwards, to find one that needs an earlier one"
    )


def pytest_itemcollected(item: pytest.Item) -> None:
    """Make every Hypothesis test a search."""
    if is_hypothesis_test(getattr(item, "obj", None)):
        item.add_marker("search")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if part := config.getoption("part"):
        items[:] = [item for item in items if parts.part_of(item) == part]
    if config.getoption("reverse"):
        items.reverse()
    items.sort(key=scheduling.start_order)
    # Hypothesis registers its generator at its first run. After the freeze, it would see no reference to it, and warn.
    find(strategies.none(), lambda _: True, settings=settings(database=None))
    gc.freeze()  # modules and tests live until the end, so the collector can skip them


class Folder(pytest.Package):
    """A test folder without `__init__.py` that supports package-scoped fixtures."""

    def setup(self) -> None:
        """Skip importing `__init__.py`."""


def pytest_collect_directory(path: Path, parent: pytest.Collector) -> Folder | None:
    """Stop the console tests' shared lab after that folder; it would use a tenth of a core for the rest of the run."""
    return Folder.from_parent(parent, path=path) if path == Path(__file__).parent / "frontends" / "console" else None


def pytest_configure(config: pytest.Config) -> None:
    """Add the plugins, and give each worker its own ports, so that tests cannot collide."""
    for plugin in (event_limit, programs, scheduling):
        config.pluginmanager.register(plugin)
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
