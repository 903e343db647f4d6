"""Fixtures for pytest: `cluster`, a lab of the test's own, and `shared_cluster`, one lab for many tests.

What lab it is says a marker: `@pytest.mark.cluster(nodes=5, witness=None)`, or `@pytest.mark.cluster("lab.toml")`; it
takes what `Lab.up` takes. When a test fails, the report tells what happened in its lab meanwhile.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import Any, Final

import pytest

from .lab import Lab
from .state import settings
from .wire import Problem

MARKER: Final = "cluster"
MEND_S: Final = 20.0
"""A shared lab that takes longer to be healthy again is replaced by a new one."""


def pytest_configure(config: pytest.Config) -> None:
    """Explain the marker."""
    text = "cluster(file, *, trust, nodes, vms, profile, witness): the lab of `cluster` and `shared_cluster`"
    config.addinivalue_line("markers", text)


@pytest.fixture
def cluster(request: pytest.FixtureRequest) -> Iterator[Lab]:
    """A healthy lab that no other test has seen."""
    with _up(request) as lab:
        yield lab


@pytest.fixture
def shared_cluster(request: pytest.FixtureRequest, _shared: dict[str, _Shared]) -> Lab:
    """A healthy lab that other tests have used as well: it was mended, and is as it was at its beginning.

    Tests with different markers have different labs. So has each process of pytest-xdist.
    """
    key = repr(_wanted(request))
    known = _shared.get(key)
    if known is not None and not known.as_new():
        known.lab.close()
        known = None
    if known is None:
        known = _shared[key] = _Shared(_up(request))
    return known.lab


class _Shared:
    """A lab, and the settings that it began with."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self._settings = settings(lab.cluster())

    def as_new(self) -> bool:
        """Mend it; whether nothing is left of what tests did to it."""
        try:
            return bool(settings(self.lab.mend(timeout=MEND_S)) == self._settings)
        except Problem:
            return False


@pytest.fixture(scope="session")
def _shared() -> Iterator[dict[str, _Shared]]:
    labs: dict[str, _Shared] = {}
    yield labs
    for each in labs.values():
        each.lab.close()


def _wanted(request: pytest.FixtureRequest) -> tuple[tuple[Any, ...], dict[str, Any]]:
    marker = request.node.get_closest_marker(MARKER)
    return (marker.args, marker.kwargs) if marker is not None else ((), {})


def _up(request: pytest.FixtureRequest) -> Lab:
    arguments, words = _wanted(request)
    return Lab.up(*arguments, **words)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Tell what happened in the labs of a test that failed."""
    report = yield
    if report.failed and call.when == "call" and isinstance(item, pytest.Function):
        labs = {id(each): each for each in item.funcargs.values() if isinstance(each, Lab)}
        for lab in labs.values():
            report.sections.append(("lab of hvcluster, since the test began", _story(lab, int(call.start * 1e6))))
    return report


def _story(lab: Lab, since_us: int) -> str:
    try:
        return lab.story(since_us)
    except Problem as problem:
        return str(problem)
