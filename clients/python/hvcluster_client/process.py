"""Runs `hvc serve`. The lab stops when its standard input closes, so it never outlives this process."""

import contextlib
import json
import os
import selectors
import shutil
import subprocess
import sys
import tempfile
import warnings
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from . import lab_file
from .credentials import Server
from .errors import LabError, NotFoundError, from_exit_code

STOP_TIMEOUT_S: Final = 30.0
"""A lab that takes longer than this to stop is killed."""


@dataclass(frozen=True, slots=True)
class _Invocation:
    """What a running `hvc serve` cannot change."""

    command: tuple[str, ...]
    folder: Path
    environment: dict[str, str] = field(repr=False)

    @classmethod
    def current(cls, timeout: float | None, *, trust: bool) -> _Invocation:
        command = [find_hvc(), "serve", "--reuse"]
        if timeout is not None:
            command += ["--timeout", f"{timeout:g}"]
        if trust:
            command.append("--trust")
        environment = dict(os.environ)
        environment.pop("PYTEST_CURRENT_TEST", None)  # differs for every test
        return cls(tuple(command), Path.cwd(), environment)


class _ServeProcess:
    """An `hvc serve` child process, which runs one lab at a time and begins with that of `file`."""

    def __init__(self, invocation: _Invocation, file: str) -> None:
        self.invocation = invocation
        self._stderr = tempfile.TemporaryFile("a+b", buffering=0)  # noqa: SIM115 - see `close`
        self._folder: str | None = None
        self._process = subprocess.Popen(
            [*invocation.command, file],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._stderr,
            env=invocation.environment,
            start_new_session=True,  # Ctrl-C reaches only this process, which then stops the lab
        )
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._requests = self._process.stdin
        self._replies = self._process.stdout
        # The lab ends when this pipe closes, so a forked child must not keep it open.
        os.register_at_fork(after_in_child=self._requests.close)

    def request(self, file: str | None) -> None:
        """Ask for the lab of `file`, or for no lab, in place of the current one."""
        self._stderr.truncate(0)  # an error must not quote the output of an earlier lab
        with contextlib.suppress(BrokenPipeError):  # the missing reply reports this
            self._requests.write(json.dumps({"file": file}).encode() + b"\n")

    def wait_for_lab(self) -> Path:
        """Wait until the requested lab is healthy, and return its state directory. Raises LabError."""
        line = self._replies.readline()
        if not line:
            status = self._process.wait()
            self._stderr.seek(0)
            raise _start_error(self._stderr.read().decode(errors="replace"), status)
        reply = json.loads(line)
        self._folder = reply.get("folder")  # an older hvc does not say
        return Path(reply["state"])

    def make_idle(self) -> bool:
        """Delete the lab, if there is one. Return False if the process has exited, or is killed for not replying."""
        self.request(None)
        with selectors.DefaultSelector() as selector:
            selector.register(self._replies, selectors.EVENT_READ)
            if selector.select(STOP_TIMEOUT_S):
                return bool(self._replies.readline())
        self._process.kill()
        warnings.warn(f"`hvc serve` did not reply within {STOP_TIMEOUT_S:g} s, so it was killed", stacklevel=1)
        return False

    def close(self) -> None:
        """Stop the process and its lab."""
        self._requests.close()
        try:
            self._process.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self._process.kill()  # its children exit with it
            self._process.wait()
        self._replies.close()
        self._stderr.close()
        if self._folder is not None:  # a killed process has not deleted it
            shutil.rmtree(self._folder, ignore_errors=True)


class ProcessPool:
    """Keeps the `hvc serve` of a stopped lab for the next lab. It keeps only one, because each takes over 100 MiB."""

    def __init__(self) -> None:
        self._idle: _ServeProcess | None = None

    def acquire(self, invocation: _Invocation, file: str) -> _ServeProcess:
        """Return a process that is starting the lab of `file`: the idle one if it matches and replies, or a new one."""
        process = self._idle
        if process is None or process.invocation != invocation or not process.make_idle():
            self.close()
            return _ServeProcess(invocation, file)
        self._idle = None
        process.request(file)
        return process

    def release(self, process: _ServeProcess) -> None:
        """Delete the lab of a process, and keep the process in place of the idle one."""
        self.close()
        with contextlib.ExitStack() as on_failure:
            on_failure.callback(process.close)
            if process.make_idle():
                self._idle = process
                on_failure.pop_all()

    def close(self) -> None:
        """Stop the idle process."""
        if self._idle is not None:
            self._idle.close()
            self._idle = None


class LabProcess:
    """A lab in an `hvc serve` child process. `server` is its API; `state_dir` holds its data and logs."""

    def __init__(
        self,
        file: str | os.PathLike[str] | None,
        timeout: float | None,
        options: dict[str, Any],
        *,
        trust: bool = False,
        pool: ProcessPool | None = None,
    ) -> None:
        """Start a lab from `file` or from the `options` of `lab_file.render`. Raises LabError."""
        if file is not None and options:
            raise TypeError(f"pass either a lab file or options, not both: {', '.join(options)}")
        self._pool = pool
        with contextlib.ExitStack() as stack:
            if file is None:
                folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="hvcluster-client-")))
                file = folder / "lab.toml"
                file.write_text(lab_file.render(**options), encoding="utf-8")
            start = _ServeProcess if pool is None else pool.acquire
            self._process = start(_Invocation.current(timeout, trust=trust), os.fspath(file))
            try:
                self.state_dir = self._process.wait_for_lab()
                self.server = Server.parse((self.state_dir / "api.json").read_bytes())
            except BaseException:
                self._process.close()
                raise

    def stop(self) -> None:
        """Stop the lab and delete its files."""
        if self._pool is None:
            self._process.close()
        else:
            self._pool.release(self._process)


def find_hvc() -> str:
    """Return the path of `hvc`, looking in the current Python environment first and then on PATH."""
    local = Path(sys.executable).with_name("hvc")
    found = str(local) if local.exists() else shutil.which("hvc")
    if found is None:
        remedy = "install it with the `api` extra, or connect to a running lab with Lab.attach(address)"
        raise NotFoundError("hvcluster is not installed", remedy)
    return found


def _start_error(stderr: str, status: int) -> LabError:
    """Parse the last error that `hvc` printed. Lines that start with an arrow are remedies."""
    lines = stderr.split("hvc: ")[-1].strip().splitlines()
    remedies = [line.strip().removeprefix("-> ") for line in lines if line.strip().startswith("-> ")]
    text = "\n".join(line for line in lines if not line.strip().startswith("-> "))
    return from_exit_code(status, text or f"`hvc serve` exited with status {status}", "; ".join(remedies))
