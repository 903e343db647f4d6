"""Finds PowerShell, runs the test scripts of this folder and checks their results."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

HERE = Path(__file__).parent
PWSH = shutil.which("pwsh") or shutil.which("pwsh", path="/opt/pwsh/bin")


def assert_passes(done: subprocess.CompletedProcess[str], status: int = 0) -> None:
    """The scripts provoke errors about what is not emulated, so the closing warning is allowed."""
    assert not done.stderr.partition("WARNING: The script used what hvcluster does not emulate")[0], done.stderr
    assert (done.stdout.splitlines()[-1:], done.returncode) == (["done"], status)


@pytest.fixture
def powershell(monkeypatch: pytest.MonkeyPatch) -> None:
    if PWSH is None:
        pytest.skip("PowerShell (pwsh) is not installed")
    monkeypatch.setenv("HVC_PWSH", PWSH)
