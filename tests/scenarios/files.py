"""Every scenario file: the examples, and the regression scenarios in the folders beside this module."""

from functools import cache
from pathlib import Path

from model.lab.scenario_file import Scenario, parse

ROOT = Path(__file__).parents[2]
ALL = sorted(
    [*ROOT.glob("examples/scenarios/*.toml"), *ROOT.glob("tests/scenarios/*/*.toml")], key=lambda path: path.stem
)


def find(name: str) -> Path:
    """Return the file of the scenario with this name. Raises LookupError unless there is exactly one."""
    found = [path for path in ALL if path.stem == name]
    if len(found) != 1:
        raise LookupError(f"{len(found)} scenarios are named {name}; expected one in examples/ or tests/scenarios/")
    return found[0]


def read(path: Path) -> Scenario:
    """Parse a scenario file."""
    return _parsed(path.stem, path.read_text(encoding="utf-8"))


@cache
def _parsed(name: str, text: str) -> Scenario:
    return parse(name, text)
