"""Divides the tests into units of work for the parallel workers. By default, each file goes to the next free worker.

xdist schedules in its controller, which sees the ids of the tests but not their markers. Its `--dist=loadgroup` has no
effect with xdist 3.8 and pytest 9.2, and would not keep files together. So the first worker writes the units to a file.
"""

import functools
import json
import tempfile
from pathlib import Path
from typing import Final

import pytest
from xdist.remote import Producer
from xdist.scheduler import LoadFileScheduling
from xdist.workermanage import WorkerController

from tests import programs

SERIAL: Final = "serial"
CONSOLE_FOLDER: Final = "tests/frontends/console/"
_UNITS_FILE: Final = pytest.StashKey[Path]()


def unit_of(item: pytest.Item) -> str:
    """Return a name that is the same for all tests that one worker must run in turn."""
    is_system = item.get_closest_marker("system") is not None
    if programs.needed_by(item) & {"docker", "chromium"}:
        return SERIAL  # Chromium aborts page loads when Docker adds a network interface
    if item.get_closest_marker("smoke") and item.config.getoption("part") is None:
        return SERIAL  # these mostly wait, while the other workers fill the cores
    if is_system and item.nodeid.startswith(CONSOLE_FOLDER):
        return CONSOLE_FOLDER  # these share one lab and its console
    if group := item.get_closest_marker("xdist_group"):
        return f"group {group.args[0]}"
    if item.get_closest_marker("independent"):
        return item.nodeid
    return item.nodeid.partition("::")[0]


def start_order(item: pytest.Item) -> int:
    """Return a sort key that starts the longest units first, so that the workers finish together."""
    unit = unit_of(item)
    if unit == SERIAL:
        return 0
    if unit == CONSOLE_FOLDER or unit.startswith("group "):
        return 1
    if item.get_closest_marker("early"):
        return 2
    return 3 if item.nodeid.startswith("tests/sim/") else 4


class _UnitScheduling(LoadFileScheduling):
    @functools.cached_property
    def _units(self) -> dict[str, str]:
        units: dict[str, str] = json.loads(self.config.stash[_UNITS_FILE].read_text(encoding="utf-8"))
        return units

    def _split_scope(self, nodeid: str) -> str:
        return self._units[nodeid]


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: WorkerController) -> None:
    """Ask the first worker for the units."""
    if _UNITS_FILE not in node.config.stash:
        folder = tempfile.TemporaryDirectory(prefix="hvc-units-")
        node.config.add_cleanup(folder.cleanup)
        file = Path(folder.name, "units.json")
        node.config.stash[_UNITS_FILE] = file
        node.workerinput["units_file"] = str(file)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_finish(session: pytest.Session) -> None:
    """Write the units before xdist tells its controller that this worker has collected the tests."""
    if file := getattr(session.config, "workerinput", {}).get("units_file"):
        units = {item.nodeid: unit_of(item) for item in session.items}
        Path(file).write_text(json.dumps(units), encoding="utf-8")


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Producer) -> LoadFileScheduling:
    config.option.loadscopereorder = False  # keep the order of `start_order`
    return _UnitScheduling(config, log)
