"""Runs `hvc serve`: a lab that ends with this process, however that ends."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any, Final

from . import lab_file
from .wire import Problem

END_S: Final = 30.0
"""A lab that takes longer to end is killed."""


class Served:
    """A lab of this process. `api`: where it is reached; `state`: its data and logs, until it ends."""

    def __init__(
        self, file: str | os.PathLike[str] | None, timeout: float, described: dict[str, Any], *, trust: bool = False
    ) -> None:
        """`file` or what `lab_file.text` takes. Raises Problem."""
        if file is not None and described:
            raise TypeError(f"a lab file says that itself: {', '.join(described)}")
        with contextlib.ExitStack() as stack:
            if file is None:
                folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="hvcluster-client-")))
                file = folder / "lab.toml"
                file.write_text(lab_file.text(**described), encoding="utf-8")
            progress = stack.enter_context(tempfile.TemporaryFile())
            self._process = subprocess.Popen(
                [_command(), "serve", os.fspath(file), "--timeout", f"{timeout:g}", *(["--trust"] if trust else [])],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=progress,
                start_new_session=True,  # Ctrl-C is for this process alone, which then lets go of the lab
            )
            assert self._process.stdout is not None
            try:
                line = self._process.stdout.readline()
            except BaseException:
                self.end()
                raise
            if not line:
                status = self._process.wait()
                progress.seek(0)
                raise _failed(progress.read().decode(errors="replace"), status)
        said = json.loads(line)
        self.api: str = said["api"]
        self.state: str = said["state"]

    def end(self) -> None:
        """End the lab; nothing of it is left."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.close()
        try:
            self._process.wait(END_S)
        except subprocess.TimeoutExpired:
            self._process.kill()  # its processes end with it
            self._process.wait()
        self._process.stdout.close()


def _command() -> str:
    """`hvc` of this environment, else of the PATH. Raises Problem."""
    beside = Path(sys.executable).with_name("hvc")
    found = str(beside) if beside.exists() else shutil.which("hvc")
    if found is None:
        remedy = "install it with its extra `console`, or use a lab that runs elsewhere: Lab.attach(address)"
        raise Problem("hvcluster is not installed here", remedy, exit=3)
    return found


def _failed(said: str, status: int) -> Problem:
    """What `hvc` says last: its problem, and after an arrow the remedy."""
    lines = said.split("hvc: ")[-1].strip().splitlines()
    remedies = [line.strip().removeprefix("-> ") for line in lines if line.strip().startswith("-> ")]
    text = "\n".join(line for line in lines if not line.strip().startswith("-> "))
    return Problem(text or f"`hvc serve` ended with status {status}", "; ".join(remedies), exit=status)
