"""Logs stay below their size limit, and their readers keep working."""

import subprocess
import sys
from pathlib import Path

import pytest

from runtime.process import log_rotation, ready

LIMIT = 1_000


@pytest.fixture(autouse=True)
def small_logs(monkeypatch: pytest.MonkeyPatch) -> None:
    """Rotate at LIMIT bytes."""
    monkeypatch.setenv(log_rotation.MAX_BYTES_VARIABLE, str(LIMIT))


def test_writer_continues_in_the_rotated_log_and_tail_spans_both_files(tmp_path: Path) -> None:
    """A program such as Mosquitto keeps its file descriptor; a log below the limit is left alone."""
    log = tmp_path / "bus-A.log"
    with log.open("ab", buffering=0) as writer:
        writer.write(b"x" * LIMIT + b"\nbefore\n")
        log_rotation.rotate(log)
        assert ready.tail(log, 1) == ["before"]
        writer.write(b"after\n")
        log_rotation.rotate(log)
    assert log.read_bytes() == b"after\n"
    assert ready.tail(log, 2) == ["before", "after"]


@pytest.mark.system
def test_process_rotates_the_log_file_that_it_opened(tmp_path: Path) -> None:
    """With `--log FILE`, two files of bounded size hold the newest lines without a gap."""
    log = tmp_path / "san.log"
    program = (
        "import pathlib, sys; from runtime.process import logs;"
        "log = logs.configure('san', file=pathlib.Path(sys.argv[1])); [log.info('line', n=n) for n in range(100)]"
    )
    subprocess.run([sys.executable, "-c", program, str(log)], check=True)
    assert sorted(path.name for path in tmp_path.iterdir()) == ["san.log", "san.log.1"]
    assert all(path.stat().st_size < 2 * LIMIT for path in tmp_path.iterdir())
    lines = (log_rotation.previous(log).read_text() + log.read_text()).splitlines()
    assert all(f'"n": {n},' in line for n, line in enumerate(lines, 100 - len(lines)))
