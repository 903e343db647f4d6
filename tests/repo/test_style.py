"""Runs ruff and mypy, so that `make check` covers them."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.repo import tree

pytestmark = pytest.mark.lint


@pytest.mark.early
@pytest.mark.parametrize(
    ("tool", "arguments"),
    [("ruff", ["check", "."]), ("ruff", ["format", "--check", "--quiet", "."]), ("mypy", [])],
    ids=["style", "format", "types"],
)
def test_the_tree_is_clean(tool: str, arguments: list[str]) -> None:
    command = [sys.executable, "-m", tool, *arguments]
    done = subprocess.run(command, cwd=tree.ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{' '.join(command[2:])}\n{done.stdout}{done.stderr}"
