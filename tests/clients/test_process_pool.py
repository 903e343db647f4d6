"""The `cluster` fixture runs one lab after another in the same `hvc serve`."""

import contextlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from hvcluster_client import Lab, LabError, RefusedError, lab_file
from hvcluster_client.process import LabProcess, ProcessPool
from runtime.process import process_table
from tools import client

pytestmark = pytest.mark.system

WAITING_TESTS = """
import sys, pytest

pytestmark = pytest.mark.cluster(nodes=1, witness=None)

def test_first(cluster):
    pass

def test_waits({fixtures}):
    print("waiting", flush=True)
    sys.stdin.read()
"""


@pytest.fixture
def pool() -> Iterator[ProcessPool]:
    with contextlib.closing(ProcessPool()) as made:
        yield made


def start(pool: ProcessPool, file: Path | None = None) -> Lab:
    process = LabProcess(file, None, {} if file else {"nodes": 1, "witness": None}, pool=pool)
    return Lab(process.server, process)


def server_of(lab: Lab) -> psutil.Process:
    assert lab.state_dir is not None
    return psutil.Process(json.loads((lab.state_dir / "api.json").read_bytes())["pid"])


def wait_for_exit(*processes: psutil.Process) -> None:
    deadline = time.monotonic() + 60
    while left := [process for process in processes if process_table.find(process.pid)]:
        assert time.monotonic() < deadline, f"still running: {left}"
        time.sleep(0.05)


def test_next_lab_shares_only_the_server_and_its_fork_server(pool: ProcessPool) -> None:
    with start(pool) as first:
        server = server_of(first)
        processes = set(server.children())
        state = first.state_dir
        first.pause("HyperV-1")
        first.schedule_shutdown("HyperV-1", delay_s=3600)
        first.freeze("san")
    assert state is not None
    assert not state.exists()
    (fork_server,) = server.children()

    with start(pool) as second:
        assert server_of(second) == server
        assert processes & set(server.children()) == {fork_server}
        assert not state.exists()  # a late `hvc kill --state` must not find this lab
        assert second.status().healthy
        assert second.facts(kind=["NODE_PAUSED"]) == []
        with pytest.raises(RefusedError, match="1116"):
            second.abort_shutdown("HyperV-1")
        with pytest.raises(RefusedError):
            Lab.attach(second.api, token=first.server.token)

    pool.close()
    assert not server.is_running()
    assert not fork_server.is_running()


def test_changed_lab_file_is_read_again_and_its_errors_are_raised(pool: ProcessPool, tmp_path: Path) -> None:
    file = tmp_path / "lab.toml"
    for name in ("ONE", "TWO"):
        file.write_text(lab_file.render(nodes=1, witness=None, name=name))
        with start(pool, file) as lab:
            assert lab.status().cluster == name
            marks = {child.environ()["HVCLUSTER_STATE"] for child in server_of(lab).children()}
            assert {Path(mark).name for mark in marks} == {name}

    file.write_text("[cluster")
    with pytest.raises(LabError, match="nothing was started") as raised:
        start(pool, file)
    assert raised.value.exit_code == 6
    with start(pool) as lab:
        assert lab.status().healthy


def test_changed_environment_replaces_the_idle_server(pool: ProcessPool, monkeypatch: pytest.MonkeyPatch) -> None:
    with start(pool) as lab:
        old = server_of(lab)
    monkeypatch.setenv("COLOUR", "blue")
    with start(pool) as lab:
        assert {child.environ()["COLOUR"] for child in server_of(lab).children()} == {"blue"}
        assert not old.is_running()


def test_dead_fork_server_and_dead_server_are_replaced(pool: ProcessPool) -> None:
    with start(pool) as lab:
        server = server_of(lab)
        assert lab.state_dir is not None
        folder = lab.state_dir.parent
    (fork_server,) = server.children()
    fork_server.kill()
    wait_for_exit(fork_server)
    start(pool).close()
    (replacement,) = server.children()
    assert replacement != fork_server

    server.kill()
    with start(pool) as lab:
        assert lab.status().healthy
    wait_for_exit(replacement)
    assert not folder.exists()


@pytest.mark.parametrize("fixtures", ["cluster", ""], ids=["during a lab with a frozen server", "between labs"])
def test_killed_pytest_leaves_no_process_and_no_file(fixtures: str, tmp_path: Path) -> None:
    (tmp_path / "test_waiting.py").write_text(WAITING_TESTS.format(fixtures=fixtures))
    with subprocess.Popen(
        [sys.executable, "-m", "pytest", "-sq", "-p", "hvcluster_client.pytest_plugin"],
        cwd=tmp_path,
        env=os.environ
        | {"PYTHONPATH": str(client.CLIENT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "TMPDIR": str(tmp_path)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as tests:
        assert tests.stdout is not None
        assert tests.stdout.readline() == ".waiting\n"
        (server,) = psutil.Process(tests.pid).children()
        descendants = server.children(recursive=True)
        (folder,) = tmp_path.glob("hvcluster-*")
        if fixtures:
            server.suspend()
        tests.kill()
    wait_for_exit(server, *descendants)
    assert not folder.exists()
