"""`hvcluster_client` against real labs."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from hvcluster_client import (
    AsyncLab,
    Lab,
    LabError,
    LabTimeoutError,
    NotFoundError,
    RefusedError,
    UnreachableError,
    lab_file,
)
from tests.support.client_lab import client_lab
from tools import client

pytestmark = pytest.mark.system


@pytest.fixture
def lab() -> Iterator[Lab]:
    with client_lab(lab_file.render(nodes=3, vms=["web", "db"])) as lab:
        yield lab


def test_generated_files_are_up_to_date() -> None:
    for path, text in client.generate().items():
        assert path.read_text(encoding="utf-8") == text, f"{path.name}: run `make generate`"


def test_vm_fails_over_and_reset_restores_the_lab(lab: Lab) -> None:
    host = lab.vm("web").owner
    assert host is not None
    lab.kill(host)
    vm = lab.wait_until_online("WEB")
    assert vm.owner not in (host, None)
    assert lab.why("web").previous_owner == host
    assert [disk.holder for disk in lab.disks() if disk.use == "web"] == [vm.owner]
    assert f"{host} is dead" in lab.timeline()
    survivor = next(node.name for node in lab.nodes() if node.name != host)
    lab.cut(survivor, links=["bus:A"])
    lab.pause(survivor)
    lab.offline("db")
    with pytest.raises(LabTimeoutError, match=r"waiting for db to come online: .*db was taken offline"):
        lab.wait_until_online("db", timeout=0)
    assert lab.reset().healthy
    assert (lab.node(survivor).state, lab.vm("db").state) == ("UP", "ONLINE")


@pytest.mark.parametrize(("witness", "nodes"), [("file-share", 2), ("cloud", 3)])
def test_reset_brings_a_failed_witness_online(witness: lab_file.Witness, nodes: int) -> None:
    """Without help, the cluster retries the witness only after WitnessRestartInterval."""
    text = lab_file.render(nodes=nodes, vms=0, witness=witness, profile="ws2016")
    text += "[properties]\narbitration_delay_ms = 30000\n"  # load must not fail the witness
    with client_lab(text) as lab:
        lab.wait_until(lambda status: status.quorum and status.quorum.witness_holder, "the witness")
        lab.kill("witness")
        lab.wait_until(lambda _: lab.facts(kind=["WITNESS_OFFLINE"]), "the witness to fail")
        assert lab.reset().healthy
        assert lab.quorum().witness_holder is not None


def test_follow_streams_facts_that_name_nodes(lab: Lab) -> None:
    since = time.time_ns() // 1000
    lab.pause("HyperV-3")
    fact = next(lab.follow(kind=["NODE_PAUSED"], since=since))
    assert fact.attributes == {"peer": "HyperV-3", "paused": "1"}
    lab.reset()


async def test_async_client_attaches_and_leaves_the_lab_running(lab: Lab) -> None:
    async with await AsyncLab.attach(lab.api) as other:
        assert (await other.wait_until_healthy()).cluster == "TEST"
        await other.kill("san")
        assert "san is dead" in await other.timeline()
        assert (await other.reset()).healthy
        owner = (await other.wait_until_online("web")).owner
        assert "web" in (await other.node(owner or "")).vms
        with pytest.raises(LabTimeoutError, match=f"web to come online on a node other than {owner}"):
            await other.wait_until_online("web", not_on=owner, timeout=0)
        with pytest.raises(NotFoundError):
            await anext(other.follow(node="HyperV-9"))
    lab.wait_until_healthy()


def test_errors_have_a_type_and_a_remedy(lab: Lab) -> None:
    with pytest.raises(NotFoundError, match="HyperV-9") as raised:
        lab.kill("HyperV-9")
    assert (raised.value.status, raised.value.exit_code) == (404, 3)
    assert raised.value.code == "unknown-name"
    assert raised.value.remedy
    with pytest.raises(NotFoundError, match="there is no VM 'mail'; the lab has "):
        lab.wait_until_online("mail")
    with pytest.raises(RefusedError):
        lab.move("web", to=lab.vm("web").owner)
    with pytest.raises(TimeoutError, match=r"timed out after 0\.2 s waiting for a fourth node"):
        lab.wait_until(lambda status: len(status.nodes) == 4, "a fourth node", timeout=0.2)


def test_start_failure_raises_the_error_of_hvc(tmp_path: Path) -> None:
    with pytest.raises(NotFoundError, match=r"none\.toml") as missing:
        Lab.up(tmp_path / "none.toml")
    assert "hvc new lab" in missing.value.remedy
    with pytest.raises(LabError, match="ws1999") as invalid:
        Lab.up(profile="ws1999")
    assert invalid.value.exit_code == 6
    with pytest.raises(TypeError, match="nodes"):
        Lab.up(tmp_path / "none.toml", nodes=3)


def test_attach_to_a_closed_port_suggests_the_console() -> None:
    with pytest.raises(UnreachableError, match=r"cannot reach .*hvc console"):
        Lab.attach("http://127.0.0.1:9")


def test_killed_client_leaves_no_processes_or_files() -> None:
    program = (
        "import os; from hvcluster_client import Lab; print((lab := Lab.up(nodes=1, vms=0)).state_dir, flush=True)\n"
        "os.fork() or print(flush=True); input()"  # a forked child outlives the client
    )
    started = subprocess.Popen(
        [sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
        env={**os.environ, "PYTHONPATH": str(client.CLIENT)},
    )  # fmt: skip
    assert started.stdout is not None
    state = Path(started.stdout.readline().strip())
    assert state.is_dir()
    started.stdout.readline()
    started.send_signal(signal.SIGKILL)
    deadline = time.monotonic() + 30
    while state.exists() and time.monotonic() < deadline:
        time.sleep(0.05)
    is_left = state.exists()
    started.communicate()  # ends the child
    assert not is_left
    assert not [process for process in Path("/proc").glob("[0-9]*/cmdline") if str(state).encode() in _read(process)]


def _read(file: Path) -> bytes:
    try:
        return file.read_bytes()
    except OSError:
        return b""
