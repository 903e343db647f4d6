"""Run the lab of a scenario as a temporary compose project."""

import asyncio
import contextlib
import re
import signal
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final

from model.cluster.vocabulary import NodeId
from model.errors import Exit, Failure
from model.lab.lab import Lab
from model.values import replace
from orchestrator.driver import project_record
from orchestrator.driver.compose import Compose, command_for, docker, remove
from orchestrator.driver.driver import Driver
from orchestrator.driver.state import ProcessState

from . import compose_file, container_configs, container_image
from .launcher import Progress, secured, silent

IMAGE: Final = container_image.default_tag(qemu=False)
ORCHESTRATOR: Final = "orchestrator"
UP_S: Final = 300.0
"""Timeout for `docker compose up`, which may have to pull the broker's image."""
STARTED_S: Final = 60.0
POLL_S: Final = 0.2
PREFIX: Final = "hvc-"
"""The prefix of generated project names. It makes leftover projects easy to find with `docker compose ls -a`."""
KILLED_STATUS: Final = 128 + signal.SIGKILL
LOG_LINES: Final = 40
KEPT: Final = "Docker could not remove network "


class OrchestratorContainer:
    """The project's orchestrator container, which prints the cluster log. Scenarios can kill it."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver

    async def kill(self) -> None:
        """Kill the container."""
        await self._driver.kill(ORCHESTRATOR)


@contextlib.asynccontextmanager
async def up(lab: Lab, name: str, image: str, progress: Progress = silent) -> AsyncIterator[Compose]:
    """Run a lab as a new compose project, and yield its driver once all containers are running. Raises Failure.

    The project's containers, volumes and networks are removed on exit.
    """
    project_name = PREFIX + re.sub(r"[^a-z0-9_-]", "-", name.lower())
    if lab.real_vms:
        text = f"a temporary project does not copy the image of {lab.real_vms[0].name}"
        raise Failure(Exit.REFUSED, text, "run the scenario without --compose")
    if lab.own_witness is not lab.file_witness:
        progress("the project's own witness server takes the place of the external witness")
        lab = replace(lab, witness_account=None, witness_directory=None)
    for text in compose_file.differences(lab):
        progress(text)
    driver = Compose(project_name, project_record.record_of(lab))
    await _require_image(image)
    with tempfile.TemporaryDirectory(prefix=PREFIX) as temporary:
        folder = Path(temporary)
        _write(folder, secured(lab))
        file = str(folder / "compose.yaml")
        try:
            progress(f"starting project {project_name}")
            command = (*command_for(project_name), "--parallel", "1", "-f", file, "up", "-d", "--quiet-pull")
            await docker(*command, limit_s=UP_S, variables={container_image.VARIABLE: image})
            await _wait_until_running(driver, {node.id for node in lab.nodes})
            yield driver
        except Failure:
            with contextlib.suppress(Failure):  # it must not hide the first error
                await _report_exits(project_name, progress)
            raise
        finally:
            for network in await asyncio.shield(remove(project_name, "-f", file)):
                progress(f"{KEPT}{network}; it is empty, and can be removed after Docker restarts")


async def _report_exits(project: str, progress: Progress) -> None:
    """Print the end of the log of each container that has failed by itself, since it is about to be removed."""
    listed = await docker(*command_for(project), "ps", "--status=exited", "--format", "{{.Service}} {{.ExitCode}}")
    for service, status in map(str.split, listed.splitlines()):
        if int(status) not in (0, KILLED_STATUS):
            progress(f"{service} has exited with status {status}")
            log = await docker(*command_for(project), "logs", "--no-color", f"--tail={LOG_LINES}", service)
            for line in log.splitlines():
                progress(line)


def _write(folder: Path, lab: Lab) -> None:
    options = compose_file.ComposeOptions(lab_file=folder / "lab.toml", output=folder / "compose.yaml", temporary=True)
    options.output.write_text(compose_file.render(lab, options), encoding="utf-8")
    shared = folder / "definition"
    shared.mkdir()
    shared.chmod(0o755)  # the containers run as another user
    container_configs.save(lab, shared, project_record.DEFINITION)


async def _require_image(image: str) -> None:
    try:
        await docker("image", "inspect", "--format", "{{.Id}}", image)
    except Failure as error:
        text = f"image {image!r} cannot be used: {error.text}"
        raise Failure(
            Exit.REFUSED, text, "build it with `hvc new image`, or name another with --container-image"
        ) from None


async def _wait_until_running(driver: Compose, nodes: set[NodeId]) -> None:
    """Wait until every container is running and the nodes and the array have addresses. Raises Failure TIMEOUT."""
    loop = asyncio.get_running_loop()
    end = loop.time() + STARTED_S
    while True:
        addresses = await driver.addresses()
        dead = [member.name for member in await driver.members() if member.state is not ProcessState.RUNNING]
        if nodes == set(addresses.nodes) and addresses.san is not None and not dead:
            return
        if loop.time() >= end:
            what = ", ".join(dead) or "a container's address"
            raise Failure(Exit.TIMEOUT, f"timed out after {STARTED_S:g} s waiting for {what}", "see `docker ps -a`")
        await asyncio.sleep(POLL_S)
