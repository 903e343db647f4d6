"""Usage errors of `hvc sim` produce a message with a remedy, never a traceback."""

import shutil
from pathlib import Path

import pytest

from frontends import cli
from tests.scenarios.files import find


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (("sim", "explor"), "did you mean 'explore'?"),
        (("sim", "zzz"), "see `hvc sim --help`"),
        (("sim", "run", "--seeds", "0", "x.toml"), "'--seeds': 0 is not in the range"),
    ],
)
def test_usage_error_suggests_correction(
    arguments: tuple[str, ...],
    expected: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    assert cli.run(list(arguments)) == 2
    assert expected in capsys.readouterr().err


def test_replay_distinguishes_invalid_trace_from_changed_history(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "x.toml"
    shutil.copy(find("planned-move"), file)
    trace = tmp_path / "x.toml.trace"

    def replayed() -> str:
        assert cli.run(["sim", "replay", str(file)]) == 1
        return capsys.readouterr().err

    assert "write it with `hvc sim replay --write" in replayed()
    trace.write_bytes(b"\xfe\xff\x00 noise")
    assert "is not a trace" in replayed()
    trace.unlink()
    trace.mkdir()
    assert "is a directory, not a trace" in replayed()
    trace.rmdir()
    assert cli.run(["sim", "replay", "--write", str(file)]) == 0
    assert cli.run(["sim", "replay", str(file)]) == 0
    trace.write_text(trace.read_text().replace("node 1", "node 9", 1))
    assert "and is" in replayed()


def test_run_takes_every_scenario_in_and_below_a_folder(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "below").mkdir()
    assert cli.run(["sim", "run", str(tmp_path)]) == 3
    assert "there is no .toml file in" in capsys.readouterr().err
    shutil.copy(find("vm-crashed"), tmp_path / "first.toml")
    shutil.copy(find("vm-crashed"), tmp_path / "below" / "second.toml")
    assert cli.run(["sim", "run", str(tmp_path)]) == 0
    printed = capsys.readouterr().out
    assert "first: passed" in printed
    assert "second: passed" in printed
