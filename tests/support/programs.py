"""Runs other programs, and skips the tests that need a missing one."""

from __future__ import annotations

import asyncio
import shutil
import subprocess

import pytest


def needs(program: str, package: str) -> None:
    if shutil.which(program) is None:
        pytest.skip(f"{program} is not installed (package {package})")


async def run(*command: str) -> str:
    """Run a program, assert that it succeeds, and return its output."""

    def go() -> str:
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
        assert done.returncode == 0, f"{command[0]}: {done.stderr}"
        return done.stdout

    return await asyncio.to_thread(go)
