"""Runs ruff, mypy and CSharpier, so that `make check` covers them."""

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


@pytest.mark.needs("micromamba")
def test_csharp_is_formatted() -> None:
    command = [str(tree.ROOT / "tools/csharpier.sh"), "check"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"run `make format`\n{done.stdout}{done.stderr}"
