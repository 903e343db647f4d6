"""Scenarios in containers, each in its own compose project, as with `hvc run --compose`.

Needs a Docker engine and compose v2. The image is built unless HVC_IMAGE names one.
"""

import asyncio
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

from model.errors import Exit, Failure
from model.formats.junit import JunitOutcome
from model.lab.scenario_file import Scenario, parse
from model.values import replace
from orchestrator.driver import compose
from orchestrator.driver.engine import PROJECT
from orchestrator.launch import compose_project
from orchestrator.scenario.lab import lab_for
from orchestrator.scenario.run import CONTAINER_TIME_SCALE, run
from runs.verdict.check import FAILED, INCONCLUSIVE
from tests.conftest import nightly
from tests.scenarios.files import find, read

SCENARIOS = (
    "array-power-lost",  # an array with a cache, killed
    "even-split-file-share",  # two nodes disconnected at once, and a witness in a container of its own
    "late-write-refused",  # docker pause
    "degraded-link-outlasts-restart",  # through each node's chaos service; docker kill
    "network-faults",  # docker kill of a broker
    "network-roles-changed",  # three brokers
    "orchestrator-killed",  # docker kill of the orchestrator
    *nightly("slow-network", "site-cut-off", "demo-both", "node-killed", "minority-cut-off", "site-link-cut"),
)

pytestmark = [pytest.mark.system, pytest.mark.needs("docker")]


def leftovers(messages: Sequence[str]) -> set[str]:
    """Return the Docker objects of the project that `messages` name, except networks that they report as leaked."""
    (project,) = (line.split()[-1] for line in messages if line.startswith("starting project "))
    found: set[str] = set()
    for listing, name in ((["ps", "-a"], ".Names"), (["volume", "ls"], ".Name"), (["network", "ls"], ".Name")):
        command = ["docker", *listing, f"--filter=label={PROJECT}={project}", f"--format={{{{{name}}}}}"]
        found.update(subprocess.check_output(command, text=True, timeout=60).split())
    return {
        thing for thing in found if not any(line.startswith(f"{compose_project.KEPT}{thing};") for line in messages)
    }


def allow_for_array_start(scenario: Scenario) -> Scenario:
    """Lengthen the VMs' disk timeout by the longest start of a container that the driver accepts.

    A container starts a new interpreter, which lengthens each outage of the array. None of SCENARIOS needs the timeout.
    """
    old = scenario.lab.properties
    timeout_ms = old.guest_disk_timeout_ms + int(compose.START_TIMEOUT_S / CONTAINER_TIME_SCALE * 1000)
    return replace(scenario, lab=replace(scenario.lab, properties=replace(old, guest_disk_timeout_ms=timeout_ms)))


@pytest.mark.parametrize("name", SCENARIOS)
async def test_scenario_passes_in_containers_and_leaves_no_docker_objects(
    name: str, image: str, tmp_path: Path
) -> None:
    messages: list[str] = []
    try:
        outcome = await run(allow_for_array_start(read(find(name))), tmp_path, messages.append, image)
    except Failure as error:
        pytest.fail("\n".join([error.text, *messages]), pytrace=False)
    if outcome.broken:
        pytest.fail("\n".join([outcome.broken, *messages]), pytrace=False)  # an assertion would truncate the output
    assert leftovers(messages) == set()


@pytest.mark.parametrize(
    ("steps", "outcome", "text"),
    [
        (
            '{ do = "kill", target = "all" }, { do = "cut", target = "HyperV-1", links = "array" }',
            INCONCLUSIVE,
            "step 2 could not be played",
        ),
        ('{ do = "kill", target = "san" }, { do = "mask_lun", lun = 2 }', FAILED, "step 2: cannot change the mask"),
    ],
)
async def test_step_that_needs_a_dead_container_gets_a_verdict(
    steps: str, outcome: JunitOutcome, text: str, image: str, tmp_path: Path
) -> None:
    scenario = parse("dead", f'why = "a test"\nlab = {{ nodes = 2, vms = 1 }}\nstep = [{steps}]')
    result = await run(scenario, tmp_path, image=image)
    assert (result.verdict.outcome, text in result.broken) == (outcome, True), result.broken


async def test_scenario_interrupted_during_startup_leaves_no_docker_objects(image: str, tmp_path: Path) -> None:
    messages: list[str] = []
    starting = asyncio.Event()
    scenario = parse("interrupted", 'why = "a test"\n[[step]]\nwait_s = 600\n')

    def report(line: str) -> None:
        messages.append(line)
        starting.set()

    running = asyncio.create_task(run(scenario, tmp_path, report, image))
    await starting.wait()
    await asyncio.sleep(0.5)  # somewhere in the middle of `docker compose up`
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    assert leftovers(messages) == set()


async def test_failed_run_prints_the_log_of_a_container_that_has_exited_by_itself(image: str) -> None:
    messages: list[str] = []
    lab = lab_for(parse("exit", 'why = "a test"\n[[step]]\nwait_s = 1\n'), time_scale=CONTAINER_TIME_SCALE)

    async def start_with_damaged_state() -> None:
        async with compose_project.up(lab, f"exit-{os.getpid()}", image, messages.append) as driver:
            await driver.kill("HyperV-1")
            volume = f"--volume={driver.project}_hyperv-1-data:/data"
            damage = "rm -f /data/clusdb.sqlite*; echo not a database >/data/clusdb.sqlite"
            await compose.docker("run", "--rm", "--network=none", volume, "--entrypoint=sh", image, "-c", damage)
            await compose.docker("start", f"{driver.project}-hyperv-1-1")
            await compose.docker("wait", f"{driver.project}-hyperv-1-1")
            raise Failure(Exit.TIMEOUT, "the lab is not healthy")

    with pytest.raises(Failure, match="the lab is not healthy"):
        await start_with_damaged_state()
    assert "hyperv-1 has exited with status 65" in messages
    assert any("the saved state is corrupt" in line for line in messages)


async def test_missing_image_is_refused_with_build_command(tmp_path: Path) -> None:
    with pytest.raises(Failure, match="hvc new image") as raised:
        await run(parse("x", 'why = "a test"\n[[step]]\nwait_s = 1\n'), tmp_path, image="hvcluster:never-built")
    assert raised.value.status is Exit.REFUSED
    assert "hvcluster:never-built" in raised.value.text
