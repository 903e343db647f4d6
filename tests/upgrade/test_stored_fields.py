"""The list of stored fields is current, and it notices each change that would break a stored lab."""

import enum
from typing import Any, Literal

import msgspec
import pytest

from model.formats.upgrades import RenamedType, UpgradeStep, removed
from tools import stored_fields

Fields = list[tuple[Any, ...]]


def test_list_of_stored_fields_is_current() -> None:
    """`generate` raises an error with the steps to take if a change is incompatible."""
    for file, text in stored_fields.generate().items():
        assert file.read_text(encoding="utf-8") == text, "run `make generate`"


def lines(fields: Fields, name: str = "Move") -> set[str]:
    return stored_fields.lines_of({"log entry": msgspec.defstruct(name, fields, tag=True)})


def state(**members: int) -> Any:
    return enum.Enum("State", members)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        pytest.param([("node", int)], [], id="removed field"),
        pytest.param([("node", int, 0)], [("host", int, 0)], id="renamed field"),
        pytest.param([], [("node", int)], id="new required field"),
        pytest.param([("node", int, 0)], [("node", int)], id="lost default"),
        pytest.param([("node", int)], [("node", str)], id="other type"),
        pytest.param([("node", int | None)], [("node", int)], id="narrower type"),
        pytest.param([("node", tuple[int, int])], [("node", tuple[int, int, int])], id="longer tuple"),
        pytest.param([("node", Literal["a", "b"])], [("node", Literal["a", "c"])], id="renamed value"),
        pytest.param([("node", state(UP=0, DOWN=1))], [("node", state(UP=1, DOWN=0))], id="renumbered enum"),
    ],
)
def test_breaking_change_needs_a_step_for_its_field(before: Fields, after: Fields) -> None:
    listed, present = lines(before), lines(after)
    assert stored_fields.problems(listed, present)
    assert stored_fields.problems(listed, present, [UpgradeStep(99, "Move", "other", removed)])
    assert not stored_fields.problems(listed, present, [UpgradeStep(99, "Move", "node", removed)])


def test_renamed_command_needs_a_row() -> None:
    listed, present = lines([("node", int)]), lines([("node", int)], "Migrate")
    assert stored_fields.problems(listed, present)
    assert not stored_fields.problems(listed, present, renamed=[RenamedType(99, "Move", "Migrate")])


@pytest.mark.parametrize(
    "after",
    [
        pytest.param([("node", int), ("reason", str, "")], id="new field with a default"),
        pytest.param([("node", int, 0)], id="new default"),
        pytest.param([("node", int | None)], id="wider type"),
        pytest.param([("node", int), ("by", msgspec.defstruct("User", [("id", int)]) | None, None)], id="new class"),
    ],
)
def test_compatible_change_needs_no_step(after: Fields) -> None:
    assert not stored_fields.problems(lines([("node", int)]), lines(after))


def test_any_change_needs_a_new_format(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise an earlier version would call the new state damaged."""
    monkeypatch.setattr(stored_fields, "PLACES", {**stored_fields.PLACES, "counter": int})
    with pytest.raises(stored_fields.IncompatibleChange, match="set FORMAT"):
        stored_fields.generate()
