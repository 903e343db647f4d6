"""The parts of the system tests: each has its tests and its command, and all run even if one fails."""

import pytest

from tests import parts, programs
from tests.repo import tree
from tools import system_tests


def test_every_part_has_workers_a_make_target_and_a_ci_job() -> None:
    assert tuple(system_tests.WORKERS) == parts.NAMES
    makefile = (tree.ROOT / "Makefile").read_text()
    assert [name for name in parts.NAMES if f"\ntest-{name}:" not in makefile] == []
    assert f"part: [{', '.join(parts.NAMES)}]" in (tree.ROOT / ".github/workflows/ci.yml").read_text()


def test_parts_are_assigned_by_existing_folders_and_known_programs() -> None:
    assert [folder for folder in parts.BY_FOLDER if not (tree.ROOT / folder).is_dir()] == []
    assert parts.BY_PROGRAM.keys() <= programs.PROGRAMS.keys()
    assert {parts.LAB, *parts.BY_FOLDER.values(), *parts.BY_PROGRAM.values()} == set(parts.NAMES)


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
