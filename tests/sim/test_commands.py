"""The commands of `hvc sim` and what a person may do wrong with them: said with a remedy, never a traceback."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from frontends import cli

SCENARIOS = Path(__file__).resolve().parents[2] / "examples" / "scenarios"


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (("sim", "explor"), "did you mean 'explore'?"),
        (("sim", "zzz"), "see `hvc sim --help`"),
        (("sim", "exhaust", "nodes-los"), "did you mean 'nodes-loss'"),
        (("sim", "exhaust", "zzz"), "--list shows them all"),
        (("sim", "run", "--seeds", "0", "x.toml"), "'--seeds': 0 is not in the range"),
        (("study", "run", "none.toml"), "none.toml: No such file"),
        (("study", "run", "."), ".: Is a directory"),
    ],
)
def test_a_mistake_is_told_with_what_would_be_right(
    arguments: tuple[str, ...],
    words: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Bad input: status 2, the near name or the limits, and nothing is run."""
    monkeypatch.chdir(tmp_path)
    assert cli.run(list(arguments)) == 2
    assert words in capsys.readouterr().err


def test_a_study_that_is_no_toml_says_where(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Bad input: the line of the mistake; the mark that Windows editors put first is none."""
    file = tmp_path / "x.toml"
    for content, words in (
        (b"why = 'x'\nyears\n", "x.toml:2: invalid TOML"),
        (b"\nyears = " + b"9" * 5000, "x.toml:2: a number has thousands of digits"),
        (b"\xef\xbb\xbfwhy = 'x'\n", "years is missing"),
    ):
        file.write_bytes(content)
        assert cli.run(["study", "run", str(file)]) == 2
        assert words in capsys.readouterr().err


def test_a_trace_that_is_none_is_told_from_a_history_that_has_changed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Bad input: no trace, noise, a directory; then one line that differs."""
    file = tmp_path / "x.toml"
    shutil.copy(SCENARIOS / "planned-move.toml", file)
    beside = tmp_path / "x.toml.trace"

    def replayed() -> str:
        assert cli.run(["sim", "replay", str(file)]) == 1
        return capsys.readouterr().err

    assert "write it with `hvc sim replay --write" in replayed()
    beside.write_bytes(b"\xfe\xff\x00 noise")
    assert "is not a trace" in replayed()
    beside.unlink()
    beside.mkdir()
    assert "is a directory, not a trace" in replayed()
    beside.rmdir()
    assert cli.run(["sim", "replay", "--write", str(file)]) == 0
    assert cli.run(["sim", "replay", str(file)]) == 0
    beside.write_text(beside.read_text().replace("node 1", "node 9", 1))
    assert "and is" in replayed()
