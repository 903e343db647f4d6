"""A lab file accepts a weakness by any name that a report gives it."""

from __future__ import annotations

import pytest

from analysis.assess import acceptance
from analysis.assess.chaos import assessed_design
from analysis.assess.engine import assess
from analysis.assess.start_state import StartState
from model import operations as op
from model.scenario.actions import Submit
from model.values import replace

from .designs import DISK, design

ONE_PATH = design(["", ""], [""], DISK)


@pytest.mark.parametrize("name", ["path A", "Storage path A", "path:a"])
def test_last_line_lists_an_accepted_weakness(name: str) -> None:
    lab = replace(ONE_PATH, accepted_failures=(name,))
    assert acceptance.closing_lines(lab, assess(lab)) == ["Accepted weaknesses: path A"]
    assert list(acceptance.unknown_names(lab)) == []


def test_unknown_name_accepts_nothing() -> None:
    lab = replace(ONE_PATH, accepted_failures=("path B",))
    assert acceptance.accepted_names(lab, assess(lab)) == []
    (warning,) = acceptance.unknown_names(lab)
    assert "'path A'" in warning


def test_host_of_a_started_vm_without_auto_start_is_a_weakness() -> None:
    lab = design(["", ""], ['owner = "H1", priority = "no-auto-start"', 'owner = "H2"'], DISK, "[san]\npaths = 2")
    started = StartState((Submit(op.Online("V1", "group")),), leader="")
    assert [weakness.name for weakness in assessed_design(lab, started).weaknesses] == ["host H1"]
    assert assessed_design(lab).weaknesses == ()
