"""A lab file accepts a weakness by any name that a report gives it."""

from __future__ import annotations

import pytest

from analysis.assess import acceptance
from analysis.assess.engine import assess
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
