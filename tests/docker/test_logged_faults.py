"""Each part of compose.yaml is killed or disconnected. The log names the cause and the effect, as the console does."""

import asyncio
import contextlib
import json
import re
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

import pytest
from playwright.async_api import async_playwright, expect

from model.errors import Exit
from orchestrator.driver.compose import Compose, docker, remove
from tests.docker import engine
from tests.frontends.console.conftest import QUIET, SOON_MS
from tests.programs import CHROMIUM

PROJECT = f"{engine.PREFIX}-log"
MAX_LINES = 12
WAIT_S = 60
FAILS_OVER, STOPS, SURVIVES = "D1 failed over from {owner} to", "D1 is no longer served", "D1 is still served"
_LINE = re.compile(r"(\d\d:\d\d:\d\d\.\d{3}) (\d+ nodes|\S+) +(.*)")

pytestmark = [pytest.mark.system, pytest.mark.needs("docker", "chromium")]


@dataclass(frozen=True)
class ContainerFault:
    """Kills `service`, or disconnects it from `network`. {owner} is the host of D1, and {other} is another one."""

    service: str
    network: str
    cause: str
    effect: str


FAULTS = [
    ContainerFault("{owner}", "", "{owner} is dead", FAILS_OVER),
    ContainerFault("{other}", "", "{other} is dead", SURVIVES),
    ContainerFault("bus-a", "", "The broker bus-a is dead", SURVIVES),
    ContainerFault("bus-b", "", "The broker bus-b is dead", SURVIVES),
    ContainerFault("array", "", "The array is dead", STOPS),
    ContainerFault("switch", "", "The virtual switch is dead", STOPS),
    ContainerFault("{owner}", "heartbeat-a", "{owner} was disconnected from the network heartbeat-a", SURVIVES),
    ContainerFault("{owner}", "heartbeat-b", "{owner} was disconnected from the network heartbeat-b", SURVIVES),
    ContainerFault("{owner}", "storage", "{owner} was disconnected from the network storage", FAILS_OVER),
    ContainerFault("{owner}", "clients", "{owner} was disconnected from the network clients", STOPS),
    ContainerFault("array", "storage", "The array was disconnected from the network storage", STOPS),
    ContainerFault("switch", "clients", "The virtual switch was disconnected from the network clients", STOPS),
]


class LogLine(NamedTuple):
    time: str
    source: str
    text: str


@pytest.fixture(scope="module", autouse=True)
def project(image: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    folder = tmp_path_factory.mktemp("project")
    lab, override = engine.patient_lab(folder), folder / "override.yaml"
    override.write_text(json.dumps({"services": {"definition": {"volumes": [f"{lab}:/lab.toml:ro"]}}}))
    try:
        engine.compose(PROJECT, "-f", "compose.yaml", "-f", str(override), "up", "-d", "--no-build", "--wait")
        yield
    finally:
        asyncio.run(remove(PROJECT, "-f", str(engine.ROOT / "compose.yaml")))


def _container(service: str) -> str:
    return f"{PROJECT}-{service.lower()}-1"


async def _log() -> list[LogLine]:
    return [LogLine(*parts) for parts in _LINE.findall(await docker("logs", _container("orchestrator")))]


async def _lines_between(first: str, last: str, skipped: int) -> list[LogLine]:
    """Wait for a line that starts with `first` and a later one that starts with `last`, and return that part."""
    lines: list[LogLine] = []
    for _ in range(2 * WAIT_S):
        # A busy engine reports a change seconds late. The log waits only for the death of a host.
        lines = sorted((await _log())[skipped:], key=lambda line: (line.time, not line.text.startswith(first)))
        start = next((index for index, line in enumerate(lines) if line.text.startswith(first)), len(lines))
        for end in range(start, len(lines)):
            if lines[end].text.startswith(last):
                return lines[start : end + 1]
        await asyncio.sleep(0.5)
    pytest.fail(f"no {first!r} and then {last!r} in:\n" + "\n".join(map(" ".join, lines)))


async def _owner_once_healthy() -> str:
    """Return the host of D1, once the lab is healthy and the console, which may have to reconnect, agrees."""
    await docker("exec", _container("console"), "hvc", "wait", f"--timeout={WAIT_S}", limit_s=2 * WAIT_S)
    status = f"http://127.0.0.1:{engine.CONSOLE_PORT}/api/v1/cluster"
    for _ in range(2 * WAIT_S):
        with contextlib.suppress(OSError), await asyncio.to_thread(urllib.request.urlopen, status) as reply:
            seen = json.load(reply)
            if seen["healthy"]:
                return str(seen["groups"][0]["owner"])
        await asyncio.sleep(0.5)
    pytest.fail("the console does not see a healthy lab")


async def _assert_console_lists(lines: list[LogLine]) -> None:
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=CHROMIUM, args=QUIET)
        page = await browser.new_page(viewport={"width": 1600, "height": 2000})
        await page.goto(f"http://127.0.0.1:{engine.CONSOLE_PORT}/events")
        for line in lines:
            headline, _, reason = line.text.partition(": ")  # the console may have counted repetitions since
            rows = page.get_by_role("row").filter(has_text=headline.partition(" (")[0])
            if line.source != "client":  # each has its own client
                rows = rows.filter(has_text=line.time.partition(".")[0]).filter(
                    has_text=reason.partition("; the last successful check was")[0]
                )
            await expect(rows.first).to_be_visible(timeout=SOON_MS)
        await browser.close()


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: f"{fault.service.strip('{}')}-{fault.network or 'kill'}")
async def test_log_and_console_name_the_cause_and_its_effect(fault: ContainerFault) -> None:
    owner = await _owner_once_healthy()
    hosts = {"owner": owner, "other": "HyperV-2" if owner == "HyperV-3" else "HyperV-3"}
    container, network = _container(fault.service.format(**hosts)), f"{PROJECT}_{fault.network}"
    cause, skipped = fault.cause.format(**hosts), len(await _log())
    await docker(*(("network", "disconnect", network) if fault.network else ("kill",)), container)
    try:
        lines = await _lines_between(cause, fault.effect.format(**hosts), skipped)
        assert len(lines) <= MAX_LINES, lines
        await _assert_console_lists(lines)
        if fault.effect == FAILS_OVER and not fault.network:
            printed = [line.text for line in (await _log())[skipped:]]
            assert printed.index(cause) < printed.index(lines[-1].text)
            assert SURVIVES not in printed[printed.index(cause) :]
    finally:
        await docker(*(("network", "connect", network) if fault.network else ("start",)), container)
    if fault.effect != SURVIVES:
        await _lines_between(cause, "D1 is served again", skipped)


async def _hvc(*arguments: str) -> str:
    return await docker("exec", _container("console"), "hvc", *arguments)


async def test_log_has_what_a_host_logged_before_its_restart() -> None:
    owner = await _owner_once_healthy()
    before = await _hvc("log", "--verbose", f"--node={owner}")
    assert "a VM is online" in before
    await docker("restart", _container(owner))
    await _owner_once_healthy()
    assert (await _hvc("log", "--verbose", f"--node={owner}")).startswith(before)


async def test_log_of_a_dead_host_is_read_from_its_volume() -> None:
    owner = await _owner_once_healthy()
    before = await _hvc("log", "--verbose", f"--node={owner}")
    await docker("kill", _container(owner))
    try:
        await _hvc("wait", "D1")
        assert (await _hvc("log", "--verbose", f"--node={owner}")).startswith(before)
        assert f"D1 failed over from {owner}" in (await _hvc("log", "D1")).splitlines()[-2]
    finally:
        await docker("start", _container(owner))


async def test_commands_work_in_a_console_that_has_left_one_network() -> None:
    await _owner_once_healthy()
    await docker("network", "disconnect", f"{PROJECT}_clients", _container("console"))
    try:
        assert json.loads(await _hvc("status", "--json"))["healthy"]
    finally:
        await docker("network", "connect", f"{PROJECT}_clients", _container("console"))


async def test_watch_is_inconclusive_if_its_own_container_is_disconnected() -> None:
    await _owner_once_healthy()
    console, network = _container("console"), f"{PROJECT}_clients"
    workload = "touch /tmp/began; timeout 120 sh -c 'until test -e /tmp/end; do sleep 0.2; done'"
    arguments = ("exec", "console", "hvc", "chaos", "--watch", f"--workload={workload}")
    watch = asyncio.create_task(asyncio.to_thread(engine.compose, PROJECT, *arguments, status=Exit.INCONCLUSIVE))
    await docker("exec", console, "sh", "-c", "until test -e /tmp/began; do sleep 0.2; done")
    await docker("network", "disconnect", network, console)
    try:
        await asyncio.sleep(8)  # longer than a gap of unknown cause may be
    finally:
        await docker("network", "connect", network, console)
        await docker("exec", console, "touch", "/tmp/end")
    assert "own clients were cut off (disconnect console from clients)" in " ".join((await watch).split())


@pytest.mark.parametrize(("network", "failure"), [("clients", "hosts"), ("heartbeat-a", "network:Cluster Network B")])
async def test_assessment_counts_the_networks_that_hosts_have_left(network: str, failure: str) -> None:
    owner = (await _owner_once_healthy()).lower()
    others = [service for service in ("hyperv-1", "hyperv-2", "hyperv-3") if service != owner]

    async def is_survived() -> bool:
        arguments = ("exec", _container("console"), "hvc", "assess", f"--only={failure}", "--json")
        return all(row["survives"] for row in json.loads(await docker(*arguments))["failures"])

    assert await is_survived()
    for service in others:
        await docker("network", "disconnect", f"{PROJECT}_{network}", _container(service))
    try:
        assert not await is_survived()
    finally:
        for service in others:
            await docker("network", "connect", "--alias", service, f"{PROJECT}_{network}", _container(service))


async def test_container_is_not_disconnected_before_its_first_start() -> None:
    """Compose connects a new container to one network after another. The test holds it in such a state."""
    await _owner_once_healthy()
    driver, host, network = Compose(PROJECT), _container("hyperv-3"), f"{PROJECT}_storage"

    async def lost_networks() -> tuple[str, ...]:
        return next(member.disconnected for member in await driver.members() if member.name == "HyperV-3")

    await asyncio.to_thread(engine.compose, PROJECT, "up", "--no-start", "--no-deps", "--force-recreate", "hyperv-3")
    await docker("network", "disconnect", network, host)
    try:
        assert await lost_networks() == ()
        await docker("start", host)
        assert await lost_networks() == ("storage",)
    finally:
        await docker("network", "connect", "--alias", "hyperv-3", network, host)
        await docker("start", host)


@pytest.mark.parametrize(("fault", "repair"), [("kill", "start"), ("pause", "unpause")])
async def test_console_uses_the_engine_again_after_the_proxy_was_down(fault: str, repair: str) -> None:
    async def until_shown(host: str, process: str) -> None:
        for _ in range(2 * WAIT_S):
            url = f"http://127.0.0.1:{engine.CONSOLE_PORT}/api/v1/cluster"
            with contextlib.suppress(OSError), await asyncio.to_thread(urllib.request.urlopen, url) as reply:
                if {node["name"]: node["process"] for node in json.load(reply)["nodes"]}[host] == process:
                    return
            await asyncio.sleep(0.5)
        pytest.fail(f"the console does not call {host} {process}")

    owner = await _owner_once_healthy()
    await docker(fault, _container("engine-proxy"))
    try:
        await docker("kill", _container(owner))
        await until_shown(owner, "unreachable")
        assert "D1 is online" in await _hvc("wait", "D1")
    finally:
        await docker(repair, _container("engine-proxy"))
    try:
        await until_shown(owner, "dead")
    finally:
        await docker("start", _container(owner))


async def test_array_is_not_blamed_if_the_console_has_left_its_network() -> None:
    await _owner_once_healthy()
    await docker("network", "disconnect", f"{PROJECT}_storage", _container("console"))
    try:
        assert "because this container has left a network" in " ".join((await _hvc("status")).split())
    finally:
        await docker("network", "connect", f"{PROJECT}_storage", _container("console"))


async def test_new_log_follows_a_vm_that_a_dead_leader_has_placed() -> None:
    owner = await _owner_once_healthy()
    leader = json.loads(await _hvc("status", "--json"))["leader"]
    await _hvc("move", "D1", min({"HyperV-1", "HyperV-2", "HyperV-3"} - {owner, leader}))
    await docker("kill", _container(leader), _container("orchestrator"))
    try:
        skipped = len(await _log())
        await docker("start", _container("orchestrator"))
        await _lines_between("", "", skipped)  # it has begun to print
        await docker("kill", _container("switch"))
        await _lines_between("The virtual switch is dead", STOPS, skipped)
    finally:
        await docker("start", *map(_container, (leader, "switch", "orchestrator")))


async def test_added_vm_and_its_disk_are_not_denied_while_no_host_runs() -> None:
    await _owner_once_healthy()
    await _hvc("add", "vm", "Web")
    hosts = [_container(f"hyperv-{number}") for number in (1, 2, 3)]
    await docker("kill", *hosts)
    try:
        for command in ("why", "log"):
            refusal = engine.compose(PROJECT, "exec", "console", "hvc", command, "Web", status=Exit.UNREACHABLE)
            assert "cannot look up" in refusal
        uses = [lun["use"] for lun in json.loads(await _hvc("get", "lun", "--json"))]
        assert uses == ["unknown"] * 3
        status = engine.compose(PROJECT, "exec", "console", "hvc", "status", status=Exit.UNREACHABLE)
        assert "does not use" not in status
        engine.compose(PROJECT, "exec", "console", "hvc", "wait", "Web", "--timeout=1", status=Exit.TIMEOUT)
    finally:
        await docker("start", *hosts)
    assert "Web is online on" in await _hvc("wait", "Web")
    engine.compose(PROJECT, "exec", "console", "hvc", "wait", "Wbe", status=Exit.NOT_FOUND)
    await _hvc("remove", "vm", "Web", "--force")


async def test_status_without_quorum_lists_the_vms_that_the_cluster_last_had() -> None:
    await _owner_once_healthy()
    await _hvc("add", "vm", "Late")
    await _hvc("move", "Late", "HyperV-3")
    hosts = [_container(f"hyperv-{number}") for number in (1, 2, 3)]
    await docker("kill", hosts[2])  # first, because the last host to die may keep quorum with the witness
    await docker("kill", *hosts[:2])
    try:
        await docker("start", hosts[2])
        engine.compose(PROJECT, "exec", "console", "hvc", "wait", "Late", "--timeout=15", status=Exit.TIMEOUT)
        (late,) = json.loads(await _hvc("get", "vm", "Late", "--json"))
        assert (late["owner"], late["served"]) == ("HyperV-3", False)
    finally:
        await docker("start", *hosts)
    await _hvc("wait", "Late")
    await _hvc("remove", "vm", "Late", "--force")
