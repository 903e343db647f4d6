"""The engines of `make bench NAME=swarm`: what a killed one loses, and that nothing outlives the program."""

import os
import signal
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import psutil
import pytest
from click.testing import CliRunner

from tools.bench import harness, swarm
from tools.bench.swarm import engines

HOLD = """
import asyncio
from tools.bench import harness
from tools.bench.swarm import engines

async def hold(run):
    async with engines.running(1, run.folder / "swarm") as (engine,):
        print(run.folder, engine.address, flush=True)
        await asyncio.Event().wait()

hold.__module__ = engines.__name__
harness.entry()(hold)([])
"""


@pytest.fixture
def _supported() -> None:
    try:
        engines.require_support()
    except harness.Unavailable as error:
        pytest.skip(str(error))


def test_without_root_the_run_is_skipped_with_the_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    done = CliRunner().invoke(swarm.command)
    assert (done.exit_code, "needs root" in done.stderr) == (harness.SKIPPED, True)


@pytest.mark.system
@pytest.mark.usefixtures("_supported")
async def test_killed_engine_keeps_only_the_flushed_writes_of_its_volumes() -> None:
    def in_engine(name: str) -> Path:
        (dockerd,) = (child for child in psutil.Process().children(recursive=True) if child.name() == "dockerd")
        return Path(f"/proc/{dockerd.pid}/root{engine.folder}/data/volumes/{name}")

    with tempfile.TemporaryDirectory() as folder:  # tmp_path is too long for a socket
        async with engines.running(1, Path(folder, "swarm")) as (engine,):
            with in_engine("file").open("wb", buffering=0) as file:
                file.write(b"flushed")
                os.fsync(file.fileno())
                file.write(b" and cached")
            await engine.kill()
            await engine.start()
            assert in_engine("file").read_bytes() == b"flushed"


@pytest.mark.system
@pytest.mark.usefixtures("_supported")
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM], ids=lambda number: number.name)
def test_signal_leaves_no_process_interface_or_file(number: signal.Signals) -> None:
    with subprocess.Popen([sys.executable, "-c", HOLD], cwd=harness.ROOT, stdout=subprocess.PIPE, text=True) as program:
        assert program.stdout is not None
        folder, address = program.stdout.readline().split()
        started = psutil.Process(program.pid).children(recursive=True)
        (link,) = (
            interface for interface in socket.if_nameindex() if interface[1] == f"hvc-swarm-{address.split('.')[2]}"
        )
        names = {process.name() for process in started}
        program.send_signal(number)
    assert program.returncode == harness.INTERRUPTED
    assert "dockerd" in names
    assert [process for process in started if process.is_running()] == []
    assert link not in socket.if_nameindex()
    assert not Path(folder).exists()
