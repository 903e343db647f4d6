"""Checks the results of the test scripts of this folder."""

import subprocess
from pathlib import Path

HERE = Path(__file__).parent


def assert_passes(done: subprocess.CompletedProcess[str], status: int = 0) -> None:
    """The scripts provoke errors about what is not emulated, so the closing warning is allowed."""
    assert not done.stderr.partition("WARNING: The script used what hvcluster does not emulate")[0], done.stderr
    assert (done.stdout.splitlines()[-1:], done.returncode) == (["done"], status)
