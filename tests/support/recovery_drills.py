"""Runs a drill of the guide to disaster recovery from the page's own commands."""

import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.repo.tree import ROOT
from tests.support.hvc import Hvc
from tests.support.timing import REAL_VM_DETECTION_S, patient
from tests.support.transcripts import assert_output, commands

GUIDE = (ROOT / "docs" / "how-to" / "disaster-recovery.md").read_text(encoding="utf-8")
COMMAND_S = 540
"""The limit for one command. `hvc up` may have to build the containers' image."""


def first_block(language: str) -> str:
    return GUIDE.split(f"```{language}\n")[1].split("```")[0]


@contextlib.contextmanager
def drill(heading: str, folder: Path, **variables: str) -> Iterator[list[str]]:
    """Run a section's commands, and yield their outputs. Its last command, which removes the lab, runs on exit."""
    (folder / "lab.toml").write_text(patient(first_block("toml"), REAL_VM_DETECTION_S))
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    environment = Hvc(folder).environment | {"PATH": path, "no_proxy": "*", **variables}
    prelude = [first_block("sh")]

    def run(command: str, expected: list[str]) -> str:
        shell = ["bash", "-o", "pipefail", "-c", "\n".join([*prelude, command])]
        done = subprocess.run(
            shell, cwd=folder, env=environment, input="", capture_output=True, text=True, timeout=COMMAND_S, check=False
        )
        assert done.returncode == 0, f"`{command}` failed:\n{done.stdout}{done.stderr}"
        assert_output(command, expected, done.stdout)
        if command.startswith("export "):
            prelude.append(command)
        return done.stdout

    *steps, cleanup = commands(GUIDE.split(f"\n## {heading}\n")[1].split("\n## ")[0])
    try:
        yield [run(*step) for step in steps]
    finally:
        run(*cleanup)
