"""Atomic, durable file updates."""

from pathlib import Path

import pytest

from runtime.process import durable_files


def test_write_replaces_the_file_and_leaves_no_temporary(tmp_path: Path) -> None:
    path = tmp_path / "lab.json"
    durable_files.write(path, b"old")
    durable_files.write_text(path, "new")
    assert path.read_bytes() == b"new"
    assert [entry.name for entry in tmp_path.iterdir()] == ["lab.json"]
    assert path.stat().st_mode & 0o777 == 0o600


def test_failed_write_removes_its_temporary_file(tmp_path: Path) -> None:
    """Replacing a directory fails at the final rename."""
    path = tmp_path / "taken"
    path.mkdir()
    with pytest.raises(OSError, match="taken"):
        durable_files.write(path, b"new")
    assert [entry.name for entry in tmp_path.iterdir()] == ["taken"]


def test_make_directory_and_remove_are_idempotent(tmp_path: Path) -> None:
    folder = tmp_path / "a" / "b"
    durable_files.make_directory(folder)
    durable_files.make_directory(folder)
    durable_files.write(folder / "file", b"")
    durable_files.remove(folder / "file")
    durable_files.remove(folder / "file")
    assert list(folder.iterdir()) == []
