"""Watches and chaos runs through the client, and fixtures that attach to a running lab."""

import asyncio
import json
import time
from collections.abc import Iterator
from functools import partial
from http import HTTPStatus
from pathlib import Path

import pytest
from pydantic import ValidationError

from frontends.api import service, tokens
from frontends.api.live.monitor import LabMonitor
from frontends.api.live.runs import KEPT_RUNS, MAX_RUN_S
from frontends.api.run_models import ChaosRequest, WatchRequest
from hvcluster_client import AsyncLab, Lab, LabError, NotFoundError, RefusedError, RunFailedError, RunInconclusiveError
from hvcluster_client.credentials import Server
from hvcluster_client.errors import from_exit_code
from model.errors import Exit
from model.lab.scenario_file import parse
from orchestrator.driver.local import Local
from orchestrator.driver.state import LabDir
from tests.clients import plugin_runs
from tests.support.client_lab import client_lab

LAB = """
cluster = { name = "JUDGED", timing = "lab" }
san = { paths = 2 }
properties = { failover_threshold = 100 }
node = [{ name = "HyperV-1" }, { name = "HyperV-2" }, { name = "HyperV-3" }]
lun = [{ id = 1, size = "64 MiB" }, { id = 2, size = "64 MiB" }]
witness = { lun = 1 }
vm = [{ name = "D1", lun = 2, memory_mb = 64, boot_delay_ms = 200 }]
"""
ATTACHED = """
import pytest

def test_leaves_a_fault(cluster):
    assert cluster.status().cluster == "JUDGED"
    cluster.kill("HyperV-3")
    cluster.close()

def test_gets_the_repaired_lab(shared_cluster):
    assert shared_cluster.status().cluster == "JUDGED"
    shared_cluster.kill("HyperV-3")

@pytest.mark.cluster(nodes=5)
def test_needs_another_lab(cluster):
    assert len(cluster.nodes()) == 5
"""


@pytest.fixture(scope="module")
def running_lab() -> Iterator[Lab]:
    with client_lab(LAB) as lab:
        yield lab


@pytest.fixture
def lab(running_lab: Lab) -> Lab:
    running_lab.reset()
    return running_lab


@pytest.mark.parametrize("model", [WatchRequest, ChaosRequest])
def test_requests_take_no_command_path_or_unbounded_time(model: type[WatchRequest | ChaosRequest]) -> None:
    refused: dict[str, object] = dict.fromkeys(["workload", "verify", "history"], "x")
    refused |= dict.fromkeys(["seconds", "timeout_s", "max_recovery_s"], MAX_RUN_S + 1)
    for key, value in refused.items():
        with pytest.raises(ValidationError, match=key):
            model.model_validate({key: value})


def test_failed_request_is_not_taken_for_a_verdict() -> None:
    assert {type(from_exit_code(code, "text")) for code in (Exit.FAILED, Exit.INCONCLUSIVE)} == {LabError}


@pytest.mark.system
def test_watched_failover_passes_and_has_a_history_and_a_replay(lab: Lab) -> None:
    with lab.watch(max_downtime=30) as run:
        lab.kill(str(lab.vm("D1").owner))
    assert [fault.kind for fault in run.verdict.faults] == ["kill"]
    records = [json.loads(line) for line in lab.run_history(run.id).splitlines()]
    assert len(records) > run.verdict.clients["D1"].acknowledged > 0
    criteria = parse("replay.toml", lab.run_scenario(run.id)).criteria
    assert criteria is not None
    assert (criteria.max_downtime_s, criteria.containers) == (30, False)


@pytest.mark.system
def test_watch_fails_with_the_report_if_a_vm_stays_down(lab: Lab) -> None:
    def kill_all_hosts() -> None:
        for node in lab.nodes():
            lab.kill(node.name)

    with pytest.raises(RunFailedError, match=r"^FAILED.*\nfailed .*D1") as raised, lab.watch(max_recovery=3) as run:
        kill_all_hosts()
    assert (raised.value.run_id, raised.value.verdict) == (run.id, run.verdict)


@pytest.mark.system
def test_watch_measures_a_vm_whose_first_start_falls_between_two_polls(lab: Lab) -> None:
    def start_twice() -> None:
        lab.online("D1")
        lab.offline("D1")
        time.sleep(6)
        lab.online("D1")

    lab.offline("D1")
    with pytest.raises(RunFailedError, match="D1 was down"), lab.watch(max_downtime=2):
        start_twice()


@pytest.mark.system
def test_watch_that_ends_before_its_block_does_not_pass(lab: Lab) -> None:
    def wait_for_end(run_id: str) -> None:
        while lab.run_status(run_id).state != "ended":
            time.sleep(0.1)

    with pytest.raises(RunInconclusiveError, match="longer timeout"), lab.watch(timeout=0.1) as run:
        wait_for_end(run.id)
    with pytest.raises(RefusedError, match="already stopped"), lab.watch() as run:
        lab.stop_run(run.id)


@pytest.mark.system
def test_exception_in_the_block_is_raised_and_ends_the_run(lab: Lab) -> None:
    with pytest.raises(KeyError), lab.watch() as run:
        raise KeyError
    with pytest.raises(LabError, match="cancelled"):
        lab.run_status(run.id)


@pytest.mark.system
def test_runs_are_limited_in_number_and_to_the_owner(lab: Lab) -> None:
    first = lab.start_watch()
    with pytest.raises(RefusedError, match=first.id):
        lab.chaos()
    record = tokens.find(lab.api)
    assert record is not None
    with Lab.attach(lab.api, token=record.read_only_token) as viewer:
        assert viewer.run_status(first.id).verdict is None
        for call in (viewer.start_watch, viewer.start_chaos, partial(viewer.cancel_run, first.id)):
            with pytest.raises(RefusedError) as raised:
                call()
            assert raised.value.status == HTTPStatus.FORBIDDEN
    lab.cancel_run(first.id)
    for _ in range(KEPT_RUNS):
        lab.cancel_run(lab.start_watch().id)
    with pytest.raises(NotFoundError):
        lab.run_status(first.id)


@pytest.mark.system
async def test_chaos_passes_and_reports_an_unknown_kind(lab: Lab) -> None:
    async with AsyncLab(lab.server) as remote:
        with pytest.raises(NotFoundError, match="'kil'"):
            await remote.chaos(kinds=["kil"])
        run = await remote.chaos(0.1, seed=7)
    assert (run.verdict.seed, run.verdict.faults[0].kind) == (7, "kill")


@pytest.mark.system
async def test_stopping_server_repairs_its_attack_and_deletes_the_history(lab: Lab) -> None:
    assert lab.state_dir is not None
    properties = lab.status().properties
    driver = Local(LabDir(lab.state_dir / "JUDGED"))
    monitor = LabMonitor(lambda: driver)
    access = tokens.ServerAccess()
    urls: asyncio.Queue[str] = asyncio.Queue()
    async with asyncio.TaskGroup() as tasks:
        server = tasks.create_task(service.serve(service.application(monitor, access), "127.0.0.1", 0, urls.put_nowait))
        async with AsyncLab(Server(f"{await urls.get()}api/v1", access.owner)) as remote:
            run = await remote.start_chaos(kinds=["kill"])
            history = monitor.runs.find(run.id).history
            await remote.wait_until(lambda status: "is dead" in " ".join(status.problems), "a kill")
        server.cancel()
    assert lab.wait_until_healthy().properties == properties
    assert not history.parent.exists()


@pytest.mark.system
def test_attached_fixtures_repair_the_lab_and_leave_it_running(lab: Lab, tmp_path: Path) -> None:
    done = plugin_runs.run(tmp_path, f"--hvc-attach={lab.api}", attached=ATTACHED)
    assert "2 passed, 1 skipped in" in done.stdout, done.stdout
    assert lab.status().healthy
    parallel = plugin_runs.run(tmp_path, f"--hvc-attach={lab.api}", "-p", "xdist.plugin", "-n", "2")
    assert "add -n 0" in parallel.stderr
