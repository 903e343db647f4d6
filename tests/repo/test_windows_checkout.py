"""Git for Windows can check out the repository, and gets the same files as Linux does."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.repo.tree import ROOT

pytestmark = pytest.mark.skipif(not (ROOT / ".git").exists(), reason="not a Git checkout")
INVALID_NAME = re.compile(r'[<>:"\\|?*]|[. ](/|$)|(^|/)(con|prn|aux|nul|com\d|lpt\d)(\.|/|$)', re.IGNORECASE)
MAX_PATH = 160
"""Leaves 100 of Windows' 260 characters for the folder of the checkout."""


def git(*arguments: str) -> str:
    return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=True).stdout


def test_every_file_can_exist_on_windows() -> None:
    entries = [entry.split("\t") for entry in git("ls-files", "--stage", "-z").split("\0")[:-1]]
    names = [name for _, name in entries]
    assert [name for mode, name in entries if mode.startswith("120000")] == [], "symbolic links"
    assert [name for name in names if INVALID_NAME.search(name) or len(name) > MAX_PATH] == []
    assert len({name.lower() for name in names}) == len(set(names)), "names that differ only in case"


def test_autocrlf_changes_no_line_ends(tmp_path: Path) -> None:
    names = ["Dockerfile", "Makefile", "compose.yaml", "tools/setup.sh", ".ci/run", ".ci/newcomer"]
    git("-c", "core.autocrlf=true", "checkout-index", f"--prefix={tmp_path}/", *names)
    assert [name for name in names if b"\r" in (tmp_path / name).read_bytes()] == []
