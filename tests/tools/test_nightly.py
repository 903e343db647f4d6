"""`make nightly` runs every part, and its summary names failures, skips and new scenarios."""

from pathlib import Path

import pytest

from tools import nightly
from tools.bench.harness import SKIPPED

JUNIT = '<testsuite><testcase><skipped type="pytest.skip" message="no Chromium"/></testcase></testsuite>'


def writes(file: Path, text: str, status: int) -> list[str]:
    return ["-c", f"open({str(file)!r}, 'w').write({text!r}); raise SystemExit({status})"]


def test_parts_run_after_a_failure_and_only_new_scenarios_are_named(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "finding-1.toml").touch()
    parts = {"campaign": writes(tmp_path / "finding-2.toml", "", 1), "later": ["-c", "print('it ran')"]}
    assert not nightly.run_parts(parts, tmp_path)
    summary = capsys.readouterr().out.partition("== summary")[2]
    assert [line.split()[:2] for line in summary.splitlines()[2:4]] == [["campaign", "FAILED"], ["later", "passed"]]
    assert ("finding-2.toml" in summary, "finding-1.toml" in summary) == (True, False)
    assert (tmp_path / "later.log").read_text(encoding="utf-8").endswith("\nit ran\n")


def test_skipped_parts_and_tests_are_named_with_their_reasons(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    parts = {"tests": writes(tmp_path / "tests.xml", JUNIT, 0), "soak": ["-c", f"print('no wrk'); exit({SKIPPED})"]}
    assert nightly.run_parts(parts, tmp_path)
    summary = capsys.readouterr().out.partition("== summary")[2]
    assert summary.endswith("skipped: 1 of the tests: no Chromium\nskipped: soak: no wrk\n")
    assert "passed" not in summary


def test_every_command_is_a_part_of_the_run() -> None:
    assert set(nightly.commands(first=0, seeds=1)) == set(nightly.PARTS)
