"""Runs other programs."""

import asyncio
import subprocess


async def run(*command: str) -> str:
    """Run a program, assert that it succeeds, and return its output."""

    def go() -> str:
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
        assert done.returncode == 0, f"{command[0]}: {done.stderr}"
        return done.stdout

    return await asyncio.to_thread(go)
