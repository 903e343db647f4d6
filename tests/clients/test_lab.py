"""`hvcluster_client` on real labs: what its users do with it, and what they see when something is wrong."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from hvcluster_client import AsyncLab, Lab, Problem
from hvcluster_client.calls import Cluster
from tools import client


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with Lab.up(nodes=3, vms=["web", "db"]) as lab:
        yield lab


def owner(now: Cluster, group: str) -> str | None:
    return next(each["owner"] for each in now["groups"] if each["name"] == group)


def test_the_calls_are_those_of_the_api() -> None:
    """The files are written by `make client`; whoever changes the API writes them again."""
    for path, text in client.texts().items():
        assert path.read_text(encoding="utf-8") == text, f"{path.name}: run `make client`"


def test_a_vm_survives_its_host_and_everything_is_mended(lab: Lab) -> None:
    """What the client is for, in three lines; and the way back."""
    host = owner(lab.cluster(), "web")
    assert host is not None
    lab.kill(host)
    now = lab.wait(lambda now: owner(now, "web") not in (host, None) and now["groups"][0]["state"] == "ONLINE")
    assert not now["healthy"]
    assert lab.why("web")["previous_owner"] == host
    assert f"{host} is dead" in lab.story()
    lab.cut(next(node["name"] for node in now["nodes"] if node["name"] != host), wires=["bus:A"])
    lab.pause("HyperV-1" if host != "HyperV-1" else "HyperV-2")
    lab.offline("db")
    assert lab.mend()["healthy"]


def test_facts_are_followed(lab: Lab) -> None:
    """The stream tells of an operator's request while it is carried out."""
    began = time.time_ns() // 1000
    lab.pause("HyperV-3")
    fact = next(lab.follow(kind=["NODE_PAUSED"], since=began))
    assert fact["about"]["paused"] == "1"
    lab.mend()


async def test_programs_that_await_have_the_same_calls(lab: Lab) -> None:
    """A second client looks at the same lab, and leaves it running."""
    async with await AsyncLab.attach(lab.api) as other:
        assert (await other.wait())["cluster"] == "TEST"
        await other.kill("san")
        assert "san is dead" in await other.story()
        assert (await other.mend())["healthy"]
        with pytest.raises(Problem) as raised:
            await anext(other.follow(node="HyperV-9"))
        assert raised.value.status == 404
    lab.wait()  # it still runs, and is healthy


def test_a_problem_says_what_to_do_next(lab: Lab) -> None:
    """A name that does not exist, a request that the cluster refuses, and a time that is over."""
    with pytest.raises(Problem, match="HyperV-9") as raised:
        lab.kill("HyperV-9")
    assert (raised.value.status, raised.value.exit) == (404, 3)
    assert raised.value.remedy
    with pytest.raises(Problem) as raised:
        lab.move("web", to=owner(lab.cluster(), "web") or "")
    assert raised.value.status == 409
    with pytest.raises(Problem, match="not so after") as raised:
        lab.wait(lambda now: False, timeout=0.2)
    assert raised.value.exit == 5


def test_a_lab_that_cannot_start_says_why(tmp_path: Path) -> None:
    """Errors of `hvc` are errors here, with their remedies."""
    with pytest.raises(Problem, match="there is no lab file") as raised:
        Lab.up(tmp_path / "none.toml")
    assert (raised.value.exit, "hvc new lab" in raised.value.remedy) == (3, True)
    with pytest.raises(Problem, match="ws1999") as raised:
        Lab.up(profile="ws1999")
    assert raised.value.exit == 6
    with pytest.raises(TypeError, match="nodes"):
        Lab.up(tmp_path / "none.toml", nodes=3)


def test_where_nobody_answers_the_remedy_names_the_console() -> None:
    """Port 9 of this machine: nothing listens there."""
    with pytest.raises(Problem, match="nobody answers") as raised:
        Lab.attach("http://127.0.0.1:9")
    assert "hvc console" in raised.value.remedy


def test_a_program_that_is_killed_leaves_nothing() -> None:
    """SIGKILL: neither a process nor a file of the lab stays."""
    program = "from hvcluster_client import Lab; lab = Lab.up(nodes=1, vms=0); print(lab.state, flush=True); input()"
    started = subprocess.Popen(
        [sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
        env={**os.environ, "PYTHONPATH": str(client.FILE.parents[1])},
    )  # fmt: skip
    assert started.stdout is not None
    state = Path(started.stdout.readline().strip())
    assert state.is_dir()
    started.send_signal(signal.SIGKILL)
    started.communicate()
    ends = time.monotonic() + 30
    while state.exists() and time.monotonic() < ends:
        time.sleep(0.05)
    assert not state.exists()
    assert not [process for process in Path("/proc").glob("[0-9]*/cmdline") if str(state).encode() in _read(process)]


def _read(file: Path) -> bytes:
    try:
        return file.read_bytes()
    except OSError:
        return b""
