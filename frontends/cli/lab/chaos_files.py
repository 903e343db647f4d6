"""The schedule and the history of `hvc chaos`. A run replaces only what a finished run has written."""

import contextlib
import fcntl
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import click

from frontends.cli.terminal.generated_files import may_have_edits, with_checksum
from frontends.cli.terminal.options import progress
from frontends.cli.terminal.reports import ReportPath, write_report

MAX_NAMES: Final = 100


@dataclass(frozen=True, slots=True)
class RunFiles:
    """Where a run saves its schedule and records its history."""

    schedule: Path
    history: Path

    def save_schedule(self, text: str) -> Path:
        """Write the schedule and return its path, which is a new one if the user has edited the file meanwhile."""
        path = self.schedule
        if may_have_edits(path, "chaos"):
            path = next((other for other in _numbered(path) if not other.exists()), path)
            _require_replaceable_schedule(path)
            progress(f"{self.schedule} was edited during the run, so the schedule goes to {path}")
        write_report(path, with_checksum(text, "chaos"))
        return path


@contextlib.contextmanager
def reserved_files(default: str, save: Path | None, history: Path | None) -> Iterator[RunFiles]:
    """Yield a run's files, and keep other runs from them. Raises UsageError if they must not be replaced.

    `save` and `history` are the user's options. The name `default` gets a number while another run uses it.
    """
    for schedule in [save] if save else _numbered(ReportPath().convert(default, None, None)):
        beside = f"{str(schedule).removesuffix('.toml')}.jsonl"
        files = RunFiles(schedule, history or ReportPath().convert(beside, None, None))
        if files.schedule.resolve() == files.history.resolve():
            raise click.UsageError(f"{schedule} cannot hold both the schedule and the history; use another --history")
        with contextlib.ExitStack() as locks:
            if not _lock(files.schedule, locks):
                continue
            if not _lock(files.history, locks):
                raise click.UsageError(f"another run is writing {files.history}; use another --history")
            _require_replaceable_schedule(files.schedule)
            _require_replaceable_history(files.history)
            yield files
            return
    raise click.UsageError(f"another run is writing {save or default}; use another --save")


def _numbered(path: Path) -> Iterator[Path]:
    yield path
    for number in range(2, MAX_NAMES):
        yield path.with_stem(f"{path.stem}-{number}")


def _lock(path: Path, locks: contextlib.ExitStack) -> bool:
    """Lock a file until `locks` closes, or return False if another run has. A new file that stays empty is removed."""
    is_new = not path.exists()
    if not (is_new or path.is_file()):  # a device, such as /dev/null
        return True
    path.parent.mkdir(parents=True, exist_ok=True)
    file = locks.enter_context(path.open("ab"))
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    if is_new:
        locks.callback(_remove_if_empty, path)
    return True


def _remove_if_empty(path: Path) -> None:
    with contextlib.suppress(FileNotFoundError):
        if path.stat().st_size == 0:
            path.unlink()


def _require_replaceable_schedule(path: Path) -> None:
    if may_have_edits(path, "chaos"):
        raise click.UsageError(f"{path} may have your edits; move it, or use another --save")


def _require_replaceable_history(path: Path) -> None:
    if not path.is_file():
        raise click.UsageError(f"the verdict reads the history back, so {path} cannot hold it; use another --history")
    with path.open(errors="replace") as file:
        start = file.read(100)
    if start and '"RunBegan"' not in start:
        raise click.UsageError(f"{path} is no history of a run, and would be replaced; use another --history")
