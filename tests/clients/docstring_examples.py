"""Reads and runs the examples in the docstrings of the Python client and of the Chaos Toolkit extension."""

import asyncio
import doctest
import inspect
import re
import tempfile
import textwrap
import time
import typing
from collections.abc import Callable
from typing import Any

from chaoslib.activity import ensure_activity_is_valid, run_activity
from chaoslib.exceptions import ActivityFailed
from chaoslib.loader import parse_experiment_from_file

import hvcluster_client
from chaoshvcluster import actions, probes
from hvcluster_client import AsyncLab, Lab, LabError
from hvcluster_client.connection import _decode

METHODS = {name: method for name, method in inspect.getmembers(Lab, inspect.isroutine) if not name.startswith("_")}
NEED_IMAGES = ("split_guests", "kill_app")
"""test_real_vm_commands.py runs the examples of these methods."""


def sections(documented: object) -> dict[str, str]:
    """Return the sections of a docstring by title."""
    found = re.findall(r"^(\w+)::?\n((?:\n|    .*\n)+)", f"{inspect.getdoc(documented)}\n", re.MULTILINE)
    return {title: textwrap.dedent(text).strip() for title, text in found}


def sessions() -> dict[str, str]:
    """Return each different doctest, under the first name that has it."""
    documented = {**METHODS, "AsyncLab": AsyncLab, "LabError": LabError}
    return {name: text for text, name in {sections(method)["Example"]: n for n, method in documented.items()}.items()}


def yaml_example(documented: object) -> Any:
    """Return an example as the Chaos Toolkit reads it."""
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
        print(sections(documented)["Example"], file=file, flush=True)
        return parse_experiment_from_file(file.name)


def run_example(activity: Callable[..., Any]) -> Any:
    """Run the example of an action or a probe in the Chaos Toolkit, and return its output."""
    provider = {"type": "python", "module": activity.__module__, **yaml_example(activity)}
    step = {"type": "probe" if activity.__module__ == probes.__name__ else "action", "name": "x", "provider": provider}
    ensure_activity_is_valid(step)
    return run_activity(step, {}, {})


class ThroughToolkit:
    """A lab that replaces the first call of each of some methods with the example of the action of that name."""

    def __init__(self, lab: Lab, names: set[str]) -> None:
        self._lab = lab
        self.remaining = names

    def __getattr__(self, name: str) -> Any:
        if name not in self.remaining:
            return getattr(self._lab, name)
        self.remaining.remove(name)

        def call(*args: Any, **kwargs: Any) -> Any:
            action = getattr(actions, name)
            given = inspect.signature(action).bind(*args, **kwargs).arguments
            assert given == yaml_example(action)["arguments"]
            try:
                output = run_example(action)
            except ActivityFailed as error:
                raise error.__context__ or error from None
            return _decode(typing.get_type_hints(METHODS[name])["return"], output)

        return call


def check_example(lab: Lab, name: str) -> None:
    """Run a doctest, and the example of each generated action, which calls the method with the same arguments."""
    text = sessions()[name]
    cluster = ThroughToolkit(
        lab, {action for action in actions.__all__ if sections(METHODS[action])["Example"] == text}
    )
    names = {"cluster": cluster, "asyncio": asyncio, "time": time, **vars(hvcluster_client)}
    report: list[str] = []
    results = doctest.DocTestRunner(verbose=False).run(
        doctest.DocTestParser().get_doctest(text, names, name, None, 0), out=report.append
    )
    assert (results.failed, cluster.remaining) == (0, set()), "".join(report)
