"""The parts of the system tests: each has its files and its command, and all run even if one fails."""

from __future__ import annotations

import itertools

import pytest

from tests import parts
from tests.repo import tree
from tools import system_tests


def test_every_part_has_workers_a_make_target_and_a_ci_job() -> None:
    assert tuple(system_tests.WORKERS) == parts.NAMES
    makefile = (tree.ROOT / "Makefile").read_text()
    assert [name for name in parts.NAMES if f"\ntest-{name}:" not in makefile] == []
    assert f"part: [{', '.join(parts.NAMES)}]" in (tree.ROOT / ".github/workflows/ci.yml").read_text()


def test_every_prefix_matches_a_file_and_none_overlap() -> None:
    prefixes = list(itertools.chain(*parts.PREFIXES.values()))
    assert [prefix for prefix in prefixes if not any(tree.ROOT.glob(f"{prefix}*"))] == []
    assert [(one, other) for one, other in itertools.permutations(prefixes, 2) if one.startswith(other)] == []


@pytest.mark.parametrize(
    ("statuses", "results", "passes"),
    [((1, 0), ["FAILED", "passed"], False), ((5, 0), ["empty", "passed"], True), ((5,), ["empty"], False)],
)
def test_all_parts_run_and_pass_only_if_a_test_ran_and_none_failed(
    statuses: tuple[int, ...], results: list[str], passes: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    assert system_tests.run_parts({f"part-{status}": ["-c", f"exit({status})"] for status in statuses}) == passes
    summary = capsys.readouterr().out.partition("== summary")[2]
    assert [line.split()[1] for line in summary.splitlines()[2:]] == results
