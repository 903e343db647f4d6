"""Each container and network of the cluster has an effect, and plain Docker commands repair it."""

import asyncio
import contextlib
import json
import re
import subprocess
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import aiohttp
import pytest

from frontends.running_lab import design_of
from model import operations as op
from model.errors import Failure
from model.lab import lab_file
from model.scenario.criteria import Criteria
from orchestrator.chaos.run import ChaosOptions, ChaosRun
from orchestrator.driver.compose import Compose, docker, remove
from orchestrator.driver.engine import PROJECT
from orchestrator.launch.compose_file import ComposeOptions, render
from orchestrator.observe.observer import Observer
from orchestrator.operate.faults import injection
from orchestrator.operate.nested.drivers import nested_drivers
from orchestrator.operate.operations import perform
from runtime.process import ports
from tests.docker import engine
from tests.support.timing import patient

NAME = f"{engine.PREFIX}-parts"
WAIT_S = 90.0

pytestmark = [pytest.mark.system, pytest.mark.needs("docker"), pytest.mark.usefixtures("image")]


@dataclass(frozen=True)
class RunningProject:
    """A project in `folder`, whose first VM or role is published at `port`."""

    folder: Path
    port: int
    observer: Observer

    async def shell(self, script: str, *, succeeds: bool = True) -> str:
        done = await asyncio.to_thread(
            subprocess.run, ["sh", "-c", script], cwd=self.folder, capture_output=True, text=True, check=False
        )
        assert (done.returncode == 0) is succeeds, done.stderr[-3000:]
        return done.stdout + done.stderr

    async def curl(self) -> dict[str, Any]:
        """Return the reply at the published port with its `status`, which is 0 if the connection fails."""
        try:
            url, timeout = f"http://127.0.0.1:{self.port}/", aiohttp.ClientTimeout(total=10)
            async with aiohttp.request("GET", url, timeout=timeout) as response:
                return {"status": response.status, **await response.json()}
        except aiohttp.ClientError, TimeoutError:
            return {"status": 0}

    async def until_served(self, by: Callable[[str], bool] = bool) -> dict[str, Any]:
        async with asyncio.timeout(WAIT_S):
            while True:
                reply = await self.curl()
                if reply["status"] == 200 and by(reply["node_name"]):
                    return reply
                await asyncio.sleep(0.2)


@contextlib.asynccontextmanager
async def running(folder: Path, example: str = "compose/lab.toml") -> AsyncIterator[RunningProject]:
    file = folder / "lab.toml"
    file.write_text(patient((engine.ROOT / example).read_text()))
    file.chmod(0o644)
    options = ComposeOptions(lab_file=file, output=folder / "compose.yaml", project=NAME)
    options.output.write_text(render(lab_file.load(file), options))
    unused = {"console": {"profiles": ["unused"]}}
    (folder / "compose.override.yaml").write_text(json.dumps({"services": unused}))
    (port,) = ports.free(1)
    (folder / ".env").write_text(f"HVC_VM_PORT={port}\nHVC_ADDED_VM_PORTS=\n")
    try:
        async with Observer(Compose(NAME)) as observer:
            project = RunningProject(folder, port, observer)
            await project.shell("docker compose up -d --wait")
            yield project
    finally:
        await remove(NAME)


@contextlib.asynccontextmanager
async def disconnected(network: str, *services: str) -> AsyncIterator[None]:
    """Disconnect services, and afterwards connect them without aliases, and with other addresses."""
    name = f"{NAME}_{network}"
    for service in services:
        await docker("network", "disconnect", name, f"{NAME}-{service.lower()}-1")
    yield
    squatter = await docker("run", "-d", f"--network={name}", f"--label={PROJECT}={NAME}", engine.IMAGE, "sleep", "600")
    for service in services:
        await docker("network", "connect", name, f"{NAME}-{service.lower()}-1")
    await docker("rm", "--force", squatter.strip())


async def test_clients_reach_a_vm_only_over_their_network_and_the_vm_follows_the_link(tmp_path: Path) -> None:
    async with running(tmp_path) as project:
        before = await project.curl()
        assert before["node_name"] == "HyperV-1"
        async with disconnected("clients", "hyperv-1"):
            after = await project.until_served(by=lambda host: host != "HyperV-1")
            assert after["boots"] == before["boots"], "it was a live migration"
        async with disconnected("clients", "hyperv-2", "hyperv-3"):
            await project.until_served(by=lambda host: host == "HyperV-1")
        async with disconnected("clients", "switch"):
            assert (await project.curl())["status"] == 0
        await project.until_served()
        async with disconnected("clients", "orchestrator"):
            pass  # it was the last container that had the network's alias
        await project.shell("docker compose restart --no-deps switch hyperv-3")
        await project.shell(f"docker compose exec -T orchestrator hvc wait --timeout {WAIT_S}")


async def test_request_fails_without_storage_and_a_plain_connect_repairs_it(tmp_path: Path) -> None:
    async with running(tmp_path) as project:
        async with disconnected("storage", "array"):
            reply = await project.curl()
            assert reply["status"] == 503
            assert "disk" in reply["reason"]
        await project.observer.until_healthy(WAIT_S)
        owner = (await project.until_served())["node_name"]
        async with disconnected("storage", owner):
            await project.until_served(by=lambda host: host != owner)
            await project.observer.until(lambda now: now.witness_holder is not None, "the witness", WAIT_S)
        await project.shell(f"docker compose exec -T orchestrator hvc wait --timeout {WAIT_S}")
        await perform(project.observer, op.Move("D1", owner))
        await project.until_served(by=lambda host: host == owner)


async def test_role_of_a_guest_cluster_needs_the_clients_network_and_the_array(tmp_path: Path) -> None:
    async with running(tmp_path, "examples/labs/guest-cluster.toml") as project:
        assert (await project.curl())["node_name"] == "APP-1"
        async with disconnected("clients", "hv-1"):
            assert (await project.curl()).get("node_name") != "APP-1"
            status = await project.shell("docker compose exec -T orchestrator hvc status --check", succeeds=False)
            assert "dead" not in status, "APP-1 still runs"
            await project.shell("docker compose exec -T orchestrator hvc wait APP-1 --timeout=2", succeeds=False)
            assert "Orders is online on APP-1" in await project.shell("docker compose exec -T orchestrator hvc log")
        await project.shell(f"docker compose exec -T orchestrator hvc wait --timeout {WAIT_S}")
        await project.until_served()
        await project.shell("docker compose kill switch && docker compose exec -T orchestrator hvc wait Orders")
        await project.shell(f"docker start {NAME}-switch-1 && docker compose exec -T orchestrator hvc wait")
        (guests,) = nested_drivers(project.observer.driver)
        await asyncio.gather(*(injection.cut(guests, node, ("array",)) for node in ("APP-1", "APP-2")))
        reply = await project.curl()
        assert reply["status"] == 503
        assert "disk" in reply["reason"]
        for node in ("APP-1", "APP-2"):
            await injection.heal(guests, node)
        await project.until_served()
        await docker("kill", f"{NAME}-array-1")
        assert (await project.curl())["status"] != 200  # the guest node may hang on its own disk, and give no reason


async def test_request_to_a_host_without_a_link_ends_once_the_vm_has_migrated(tmp_path: Path) -> None:
    async with running(tmp_path) as project, aiohttp.ClientSession(f"http://127.0.0.1:{project.port}") as session:
        await (await session.get("/")).read()  # the session keeps this connection
        async with disconnected("clients", "hyperv-1"), asyncio.timeout(30):
            with contextlib.suppress(aiohttp.ClientConnectionError):
                await (await session.get("/")).read()


async def test_watch_dates_a_kill_by_its_event_although_the_engine_lists_it_late(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path) as project:
        driver = Compose(NAME)
        lines: list[str] = []
        has_seen_freeze = asyncio.Event()

        def show(line: str) -> None:
            lines.append(line)
            if line.endswith("freeze switch"):
                has_seen_freeze.set()

        watch = ChaosRun(driver, ChaosOptions(WAIT_S, 1, Criteria(watch=True, containers=True)), show, design_of)
        async with asyncio.TaskGroup() as tasks:
            watching = tasks.create_task(watch.run())
            await watch.began.wait()
            await docker("pause", f"{NAME}-switch-1")
            await asyncio.wait_for(has_seen_freeze.wait(), WAIT_S)
            with monkeypatch.context() as patch:
                patch.setattr(driver, "members", AsyncMock(return_value=await driver.members()))
                await docker("kill", f"{NAME}-switch-1")
                killed_s = time.monotonic()
                await asyncio.sleep(10)
            await asyncio.sleep(2)
            await docker("start", f"{NAME}-switch-1")
            await project.until_served()
            watch.stop.set()
        verdict = watching.result().verdict
        assert verdict.outcome.value == "passed", verdict.headline
        freeze, kill = verdict.timeline.faults.values()
        assert freeze.repaired_s <= kill.began.at_s <= killed_s
        assert f"{verdict.timeline.time_of_day(kill.began.at_s)} UTC  kill switch" in lines
        assert not any(line.endswith("repaired: freeze switch") for line in lines)


async def test_witness_server_exists_only_on_request_and_down_removes_it(tmp_path: Path) -> None:
    share = op.SetQuorum("file-share")
    async with running(tmp_path) as project:
        assert "witness" not in (await project.shell("docker compose ps --all --services")).split()
        with pytest.raises(Failure) as refused:
            await perform(project.observer, share)
        (remedy,) = re.findall("`(.*)`", refused.value.remedy)
        await project.shell(remedy)
        await perform(project.observer, share)
        async with disconnected("storage", "witness"):
            await project.observer.until(lambda now: now.witness_holder is None, "a failed witness", WAIT_S)

        await project.shell("HVC_WITNESS=0 docker compose up -d", succeeds=False)
        assert remedy in await project.shell("docker compose logs ready")
        assert (await project.curl())["status"] == 200
        await project.shell(remedy)

        await project.shell("HVC_WITNESS=0 docker compose down")
        for listing in (("ps", "--all"), ("network", "ls")):
            assert await docker(*listing, "--quiet", f"--filter=label={PROJECT}={NAME}") == ""
