"""compose.yaml on a real engine, with faults injected through Docker, the console's API and a browser.

Needs a Docker engine and compose v2. The image is built unless HVC_IMAGE names one.
"""

import asyncio
import hashlib
import json
import re
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from playwright.async_api import async_playwright, expect

import hvcluster_client
from model.cluster.definition import initiator_name
from model.cluster.vocabulary import NodeId
from model.errors import Exit
from model.history.invariants import one_writer
from orchestrator.clients.probe import Probe
from orchestrator.driver.compose import Compose, docker, remove
from orchestrator.driver.driver import Address
from orchestrator.driver.engine import Engine
from orchestrator.driver.state import ProcessState
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.observe.tables.array_status import accepted, executed, writes
from orchestrator.observe.why import explanation
from orchestrator.operate.faults import injection
from tests.clients import plugin_runs
from tests.docker import engine
from tests.frontends.console.conftest import QUIET, SOON_MS
from tests.programs import CHROMIUM
from tests.support.hvc import Hvc
from tests.support.network_faults import NETWORK_FAULTS, NetworkFault, check_running_lab
from tests.support.timing import DETECTION_S

PROJECT = engine.PREFIX
CONSOLE = f"http://127.0.0.1:{engine.CONSOLE_PORT}"
WAIT_S = 60.0

pytestmark = [pytest.mark.system, pytest.mark.needs("docker")]


def _compose(*arguments: str) -> None:
    engine.compose(PROJECT, *arguments)


@pytest.fixture(scope="module")
def project(image: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, ...]]:
    """Run the project for all tests in this module. Yield the arguments that start it."""
    folder = tmp_path_factory.mktemp("project")
    lab, override = engine.patient_lab(folder), folder / "override.yaml"
    services = {"definition": {"volumes": [f"{lab}:/lab.toml:ro"]}, "witness": {"deploy": {"replicas": 1}}}
    override.write_text(json.dumps({"services": services}))
    up = ("-f", "compose.yaml", "-f", str(override), "up", "-d", "--no-build")
    try:
        _compose(*up)
        yield up
    finally:
        asyncio.run(remove(PROJECT, "-f", str(engine.ROOT / "compose.yaml")))


@dataclass(frozen=True, slots=True)
class Lab:
    """A healthy project and a client that writes to D1."""

    driver: Compose
    observer: Observer
    probe: Probe

    async def owner(self) -> tuple[str, NodeId, int]:
        """Return the name and id of D1's owner, and its fencing token."""
        snapshot = await self.observer.until_healthy(WAIT_S)
        group = snapshot.group("D1")
        assert group is not None
        return snapshot.node_name(group.owner), group.owner, group.fencing_token

    async def moved(self, fencing_token: int) -> Snapshot:
        """Wait until D1 is online with a higher fencing token."""
        return await self.observer.until_online_after("D1", fencing_token, WAIT_S)

    async def stays(self, fencing_token: int) -> None:
        """Assert that D1 is online with the same fencing token."""
        _, _, newest = await self.owner()
        assert newest == fencing_token

    async def served(self) -> None:
        """Wait until another write is acknowledged."""
        last = self.probe.stats["D1"].last_s or 0.0
        assert await self.probe.until_acknowledged("D1", last, WAIT_S)


@pytest.fixture
async def lab(project: tuple[str, ...]) -> AsyncIterator[Lab]:
    """Yield a healthy lab. Afterwards, verify that no acknowledged write was lost and D1 had one writer at a time."""
    driver = Compose(PROJECT)
    for member in await driver.members():  # an earlier test may have failed before its repair
        if member.state is ProcessState.FROZEN:
            await driver.thaw(member.name)
        elif member.state is ProcessState.DEAD:
            await driver.start(member.name)
    async with Observer(driver) as observer:
        await observer.until_healthy(WAIT_S)
        async with Probe((await driver.addresses()).vms, interval_s=0.05) as probe:
            made = Lab(driver, observer, probe)
            await made.served()
            yield made
            await observer.until_healthy(WAIT_S)
            await made.served()
            await probe.pause()
            verdict = await probe.verify("D1")
            assert verdict.problems == ()
            assert verdict.acknowledged > 0
            groups = {group.disk.lun: group.name for group in made.driver.definition.groups}
            assert one_writer(executed(await observer.journal()), groups) == []


def _on_every_bus(snapshot: Snapshot) -> bool:
    routes = [up for node in snapshot.replies for _, _, up in snapshot.routes(node)]
    return len(routes) > 0 and all(routes)


async def test_docker_kill_of_the_owner_moves_its_vm(lab: Lab) -> None:
    name, node, fencing_token = await lab.owner()
    await injection.kill(lab.driver, name)
    after = await lab.moved(fencing_token)
    group = after.group("D1")
    assert group is not None
    assert group.owner != node
    await lab.served()
    await injection.start(lab.driver, name)
    await lab.stays(group.fencing_token)  # no failback


async def test_paused_owner_cannot_write_after_failover(lab: Lab) -> None:
    name, _, fencing_token = await lab.owner()
    await injection.freeze(lab.driver, name)
    await lab.moved(fencing_token)
    await lab.served()
    mark = max(row.sequence for row in await lab.observer.journal())
    await injection.thaw(lab.driver, name)
    await lab.observer.until_healthy(WAIT_S)
    rows = await lab.observer.journal(mark + 1)
    assert accepted(writes(rows, 2, initiator_name(name))) == []


@pytest.mark.parametrize("fault", NETWORK_FAULTS, ids=str)
async def test_table_of_network_faults_with_plain_docker_commands(lab: Lab, fault: NetworkFault) -> None:
    host = f"{PROJECT}-{lab.driver.definition.nodes[2].name.lower()}-1"
    commands = {"pull": ("disconnect", "connect"), "kill": ("kill", "start"), "freeze": ("pause", "unpause")}

    async def run(command: str, bus: str) -> str:
        if fault.verb == "pull":
            return await docker("network", command, f"{PROJECT}_heartbeat-{bus.lower()}", host)
        return await docker(command, f"{PROJECT}-bus-{bus.lower()}-1")

    inject, repair = commands[fault.verb]
    await check_running_lab(lab.observer, fault, partial(run, inject), partial(run, repair))


async def test_cluster_stops_without_both_buses_and_returns_with_one(lab: Lab) -> None:
    _, _, fencing_token = await lab.owner()
    await injection.kill(lab.driver, "bus-B")
    await asyncio.sleep(DETECTION_S + 1.5)  # longer than failure detection, so that a failover would have begun
    await lab.served()
    assert (await lab.observer.until_online_after("D1", 0, WAIT_S)).groups[0].fencing_token == fencing_token
    await injection.kill(lab.driver, "bus-A")
    await lab.observer.until(lambda now: not any(view.quorum for view in now.replies.values()), "no quorum", WAIT_S)
    await injection.start(lab.driver, "bus-B")
    await lab.observer.until(lambda now: all(node.active for node in now.nodes) and now.best is not None, "all", WAIT_S)
    await lab.served()
    await injection.start(lab.driver, "bus-A")


async def test_failover_works_on_either_network_and_a_plain_connect_repairs_the_other(lab: Lab) -> None:
    project = lab.driver.project
    hosts = [f"{project}-{node.name.lower()}-1" for node in lab.driver.definition.nodes]
    for bus in ("b", "a"):
        name, _, fencing_token = await lab.owner()
        await lab.observer.until(_on_every_bus, "every node on every bus", WAIT_S)
        containers = [*hosts, f"{project}-bus-{bus}-1"]
        for container in containers:
            await docker("network", "disconnect", f"{project}_heartbeat-{bus}", container)
        await injection.kill(lab.driver, name)
        await lab.moved(fencing_token)
        await lab.served()
        await injection.start(lab.driver, name)
        for container in reversed(containers):  # so that their addresses change
            await docker("network", "connect", f"{project}_heartbeat-{bus}", container)


async def test_a_disconnected_minority_stops_and_the_majority_runs_its_vm(lab: Lab) -> None:
    name, node, fencing_token = await lab.owner()
    project = lab.driver.project
    for network in ("heartbeat-a", "heartbeat-b"):
        await docker("network", "disconnect", f"{project}_{network}", f"{project}-{name.lower()}-1")
    after = await lab.moved(fencing_token)
    assert after.group("D1") is not None
    await lab.served()
    await lab.observer.until(
        lambda snapshot: (
            node in snapshot.replies and not snapshot.replies[node].runs and not snapshot.replies[node].quorum
        ),
        f"{name} without a VM and without quorum",
        WAIT_S,
    )
    await injection.heal(lab.driver, name)


async def test_a_node_without_a_path_loses_its_vm(lab: Lab) -> None:
    name, node, fencing_token = await lab.owner()
    await injection.cut(lab.driver, name, ("array",))
    after = await lab.moved(fencing_token)
    group = after.group("D1")
    assert group is not None
    assert group.owner != node
    await lab.served()
    await injection.heal(lab.driver, name)


async def test_vm_serves_again_after_array_restart(lab: Lab) -> None:
    await lab.owner()
    await injection.kill(lab.driver, "san")
    await injection.start(lab.driver, "san")
    await lab.served()


async def _until_docker_shows(service: str, health: str) -> None:
    for _ in range(int(WAIT_S)):
        if f"({health})" in await asyncio.to_thread(engine.compose, PROJECT, "ps", service):
            return
        await asyncio.sleep(1)
    pytest.fail(f"{service} did not become {health}")


async def test_evicted_node_is_unhealthy_and_up_still_succeeds(lab: Lab, project: tuple[str, ...]) -> None:
    owner, _, _ = await lab.owner()
    node = "HyperV-2" if owner == "HyperV-3" else "HyperV-3"
    await _until_docker_shows(node.lower(), "healthy")
    await asyncio.to_thread(_hvc_in, "console", "remove", "node", node, "--force")
    try:
        await _until_docker_shows(node.lower(), "unhealthy")
        await asyncio.to_thread(_compose, *project, "--wait")
    finally:
        await asyncio.to_thread(_hvc_in, "console", "add", "node", node)


@pytest.mark.parametrize("service", ["orchestrator", "console"])
async def test_status_in_a_container_shows_the_published_address(lab: Lab, service: str) -> None:
    status = json.loads(await asyncio.to_thread(_hvc_in, service, "status", "--json"))
    assert status["groups"][0]["address"] == f"127.0.0.1:{engine.VM_PORT}"


@pytest.mark.parametrize("service", ["orchestrator", "console"])
async def test_killing_orchestrator_or_console_does_not_affect_vm(lab: Lab, service: str) -> None:
    _, _, fencing_token = await lab.owner()
    _compose("kill", service)
    await lab.served()
    await lab.stays(fencing_token)
    _compose("start", service)


@pytest.fixture
async def console(lab: Lab) -> AsyncIterator[aiohttp.ClientSession]:
    """A client of the console's HTTP API."""
    headers = {"Content-Type": "application/json"}
    async with aiohttp.ClientSession(f"{CONSOLE}/api/v1/", headers=headers, raise_for_status=True) as session:
        async with asyncio.timeout(WAIT_S):
            await _wait_for_console(session)
        session.headers["Authorization"] = f"Bearer {_console_prints('--token')}"
        yield session


def _console_prints(option: str) -> str:
    return engine.compose(PROJECT, "exec", "-T", "console", "hvc", "console", option).strip()


async def test_console_shows_the_lab_to_anyone_but_acts_only_for_the_owner(console: aiohttp.ClientSession) -> None:
    """The Python client finds the token through Docker, and the container's log does not contain it."""
    token = console.headers.pop("Authorization").split()[1]
    async with console.get("nodes") as read, console.post("heal", json={}, raise_for_status=False) as refused:
        assert (read.status, refused.status) == (200, 403)
    with hvcluster_client.Lab.attach(CONSOLE) as attached:
        assert attached.heal("HyperV-1").message
    log = engine.compose(PROJECT, "logs", "console")
    assert "POST /api/v1/heal" in log
    assert token not in log


@pytest.mark.usefixtures("console")
async def test_attached_fixture_gets_a_verdict_from_the_console(lab: Lab, tmp_path: Path) -> None:
    _, _, fencing_token = await lab.owner()
    test = plugin_runs.FAILOVER.replace("max_downtime=5", f"max_downtime={WAIT_S}")
    done = await asyncio.to_thread(plugin_runs.run, tmp_path, f"--hvc-attach={CONSOLE}", failover=test)
    assert "1 passed in" in done.stdout, done.stdout
    await lab.moved(fencing_token)


async def _wait_for_console(console: aiohttp.ClientSession) -> None:
    """Wait until the console, which may have just started, serves its API."""
    while True:
        try:
            async with console.get("nodes"):
                return
        except aiohttp.ClientError:
            await asyncio.sleep(0.1)


async def _post(console: aiohttp.ClientSession, action: str, **wanted: Any) -> tuple[str, str]:
    """Post an action, and return the console's message and the follow-up command that it suggests."""
    async with console.post(action, json=wanted) as response:
        reply = await response.json()
        return reply["message"], reply["command"]


async def _state(lab: Lab, name: str) -> ProcessState:
    return next(member.state for member in await lab.driver.members() if member.name == name)


async def test_console_kills_owner_and_explains_failover(lab: Lab, console: aiohttp.ClientSession) -> None:
    """The node is also wiped through the API, and restarted with the suggested command."""
    name, node, fencing_token = await lab.owner()
    done, again = await _post(console, "kill", name=name)
    assert done == f"{name} killed"
    after = (await lab.moved(fencing_token)).group("D1")
    assert after is not None
    assert after.owner != node
    await lab.served()
    async with console.get("why/D1") as response:
        assert f"{name} was removed" in (await response.json())["summary"]
    assert (await _post(console, "wipe", name=name))[0] == f"erased the stored state of {name}"
    docker, compose, execute, *command = again.split()
    assert (docker, compose, execute) == ("docker", "compose", "exec")
    assert engine.compose(PROJECT, execute, "-T", *command) == f"{name} started\n"
    assert await _state(lab, name) is ProcessState.RUNNING


async def test_the_console_cuts_a_network_and_heals_it(lab: Lab, console: aiohttp.ClientSession) -> None:
    name, node, _ = await lab.owner()
    await _post(console, "cut", name=name, links=["peers", "bus:A"])
    await lab.observer.until(
        lambda snapshot: node in snapshot.replies and not all(up for _, _, up in snapshot.routes(node)),
        f"{name} without some routes",
        WAIT_S,
    )
    await lab.served()
    await _post(console, "heal", name=name)
    await lab.observer.until(_on_every_bus, "every node on every bus", WAIT_S)


async def test_the_console_is_scraped_by_its_name_in_the_project(lab: Lab, console: aiohttp.ClientSession) -> None:
    """compose/watch/prometheus.yaml scrapes console:8088."""
    name, _, _ = await lab.owner()
    async with console.get("/metrics", headers={"Host": "console:8088"}) as response:
        assert name in await response.text()


async def test_the_console_freezes_the_owner_and_thaws_it(lab: Lab, console: aiohttp.ClientSession) -> None:
    name, _, fencing_token = await lab.owner()
    await _post(console, "freeze", name=name)
    assert await _state(lab, name) is ProcessState.FROZEN
    await lab.moved(fencing_token)
    await _post(console, "thaw", name=name)
    assert await _state(lab, name) is ProcessState.RUNNING


async def test_container_without_docker_socket_shows_status_and_refuses_kill(lab: Lab) -> None:
    inside = ("run", "--rm", "--no-deps", "-T", "ready", "hvc")
    output = engine.compose(PROJECT, *inside, "status", "--json")
    name, _, _ = await lab.owner()
    assert f'"owner": "{name}"' in output
    assert '"dead"' not in output
    refused = engine.compose(PROJECT, *inside, "kill", name, status=Exit.REFUSED)
    assert "DOCKER_SOCKET" in refused


def _python_in(service: str, code: str, *arguments: str) -> str:
    return engine.compose(PROJECT, "exec", "-T", service, "python", "-c", code, *arguments)


async def _console_addresses() -> dict[str, str]:
    return dict((await Engine().containers(PROJECT))["console"].networks)


CONNECT = """
import socket, sys
for host in sys.argv[1:]:
    try:
        socket.create_connection((host, 8088), 1).close()
        print(host)
    except OSError:
        pass
"""


@pytest.mark.usefixtures("console")
async def test_console_is_unreachable_from_a_node_and_is_not_root() -> None:
    """No name or address of the console accepts a connection from a node, while the published port works."""
    addresses = await _console_addresses()
    assert _python_in("console", CONNECT, addresses["admin"]).split() == [addresses["admin"]]
    assert _python_in("hyperv-1", CONNECT, "console", "console.admin", *addresses.values()) == ""
    identity = "import os; print(os.getuid(), os.path.exists('/var/run/docker.sock'))"
    assert _python_in("console", identity).split() == ["10001", "False"]


@pytest.mark.usefixtures("console")
async def test_network_of_prometheus_gets_only_metrics() -> None:
    """A container in the network `watch` scrapes console:8088, and can neither use the API nor open a page."""
    code = """
from http.client import HTTPConnection
for method, path in ("GET", "/metrics"), ("GET", "/"), ("POST", "/api/v1/heal"):
    connection = HTTPConnection("console", 8088)
    connection.request(method, path)
    print(connection.getresponse().status)
"""
    statuses = await docker("run", "--rm", f"--network={PROJECT}_watch", engine.IMAGE, "python", "-c", code)
    assert statuses.split() == ["200", "403", "403"]


THROUGH_PROXY = """
from hvcluster import bootstrap; bootstrap.activate()
import asyncio, sys
from orchestrator.driver import engine, engine_proxy
from model.errors import Failure
project, outsider = sys.argv[1:]
async def main():
    proxy = engine_proxy.ProxiedEngine(engine.PROXY_SOCKET)
    node = (await proxy.containers(project))["hyperv-1"].id
    for request in (
        proxy.containers("other"),
        proxy.control(outsider, "kill"),
        proxy.control(node, "delete"),
        proxy.connect(f"{project}_clients", outsider, []),
        proxy.connect(f"{project}_admin", node, []),
        proxy.connect("bridge", node, []),
        proxy.wipe(project, engine.Container(outsider, "hyperv-1", "", engine.ProcessState.DEAD, {})),
    ):
        try:
            await request
            print("ALLOWED")
        except Failure as error:
            print(error.status.name)
asyncio.run(main())
"""


@pytest.mark.usefixtures("console")
async def test_engine_proxy_refuses_containers_and_networks_outside_the_project() -> None:
    """Code that runs in the console's container cannot touch another container, or move a node next to the console."""
    outsider = (await docker("run", "--detach", engine.IMAGE, "sleep", "600")).strip()
    try:
        assert _python_in("console", THROUGH_PROXY, PROJECT, outsider).split() == ["REFUSED"] * 7
        state = await docker("inspect", "--format={{.State.Status}} {{len .NetworkSettings.Networks}}", outsider)
        assert state.split() == ["running", "1"]
    finally:
        await docker("rm", "--force", outsider)


@pytest.mark.needs("chromium")
@pytest.mark.usefixtures("console")
async def test_browser_kills_host_and_shows_why_vm_moved(lab: Lab) -> None:
    name, _, fencing_token = await lab.owner()
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=CHROMIUM, args=QUIET)
        page = await browser.new_page(viewport={"width": 1280, "height": 900})
        page.set_default_timeout(SOON_MS)
        await page.goto(re.findall(r"http://\S+", _console_prints("--link"))[0])
        await page.locator(".host-name", has_text=name).click()
        await page.get_by_role("button", name="Kill", exact=True).click()
        await expect(page.get_by_text(f"{name} killed")).to_be_visible(timeout=SOON_MS)
        await lab.moved(fencing_token)
        await page.get_by_role("button", name=re.compile("D1 Online")).click()
        account = (await explanation.why(lab.observer, "D1")).account
        assert account.fencing_token > fencing_token
        why = re.compile(rf"^D1 \(fencing token {account.fencing_token}\) .*{re.escape(account.reason)}")
        await expect(page.get_by_text(why)).to_be_visible(timeout=SOON_MS)
        await page.locator(".host-name", has_text=name).click()
        await page.get_by_role("button", name="Start", exact=True).click()
        await expect(page.get_by_text(f"{name} started")).to_be_visible(timeout=SOON_MS)
        await browser.close()


def _hvc_in(service: str, *arguments: str) -> str:
    return engine.compose(PROJECT, "exec", "-T", service, "hvc", *arguments)


@pytest.mark.needs("pwsh")
@pytest.mark.usefixtures("lab")
def test_powershell_on_this_machine_reads_the_project(tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    done = hvc("pwsh", "--compose", "--project", PROJECT, "-c", "(Get-ClusterNode).Name")
    assert (done.returncode, done.stdout.split()) == (Exit.OK, ["HyperV-1", "HyperV-2", "HyperV-3"]), done.stderr


async def test_console_adds_a_vm_and_moves_its_disk_and_both_survive_kills(
    lab: Lab, console: aiohttp.ClientSession
) -> None:
    """A client at the VM's published port loses no write while the owner, the array and the switch are killed."""
    await _post(console, "add-volume", name="Fast", size="256 MiB")
    added, _ = await _post(console, "add-vm", name="Web", storage="new")
    published = engine.compose(PROJECT, "port", "switch", "18081").strip().rpartition(":")[2]
    assert added.endswith(f"http://127.0.0.1:{published}/"), added
    async with Probe({"Web": Address("127.0.0.1", int(published))}, interval_s=0.05) as probe:
        assert await probe.until_acknowledged("Web", 0.0, WAIT_S)
        assert (await _post(console, "move-storage", vm="Web", to="Fast"))[0] == "the disk of Web is on Fast"
        snapshot = await lab.observer.until_healthy(WAIT_S)
        web = snapshot.group("Web")
        assert web is not None
        for name in (snapshot.node_name(web.owner), "san"):
            await injection.kill(lab.driver, name)
            await injection.start(lab.driver, name)
            await lab.observer.until_healthy(WAIT_S)
            assert await probe.until_acknowledged("Web", time.monotonic(), WAIT_S)
        await probe.pause()
        assert (await probe.verify("Web")).problems == ()
    await injection.kill(lab.driver, "switch")
    await injection.start(lab.driver, "switch")
    await lab.observer.until_healthy(WAIT_S)
    assert (await lab.driver.addresses()).vms["Web"].port == 18081
    await _post(console, "remove-vm", name="Web", force=True)
    await _post(console, "remove-disk", disk="Fast")
    assert list((await lab.observer.poll_all()).definition.volumes) == []


def test_added_vms_keep_their_disks_and_ports_after_down_and_up(project: tuple[str, ...], tmp_path: Path) -> None:
    """Each command starts with the lab file's VMs: on the host, in the console's container, or without the engine."""

    def on_host(*arguments: str) -> str:
        done = Hvc(tmp_path)(*arguments, "--compose", "--project", PROJECT)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def port_of(added: str) -> int:
        """Return the switch's own port behind the printed address, which Docker chooses anew at each start."""
        published = asyncio.run(Compose(PROJECT).published("switch"))
        (port,) = (port for port, address in published.items() if f"http://{address}/" in added)
        return port

    on_host("status", "--wait", "60")
    first = port_of(on_host("add", "vm", "Mail", "--storage", "new"))
    written = json.loads(_hvc_in("orchestrator", "probe", "Mail", "--seconds", "0.3", "--json"))
    on_host("vm", "move-storage", "Mail", "new")
    on_host("offline", "Mail")
    _compose("down", "--timeout", "0")
    _compose(*project)
    _hvc_in("orchestrator", "wait", "D1")
    assert port_of(_hvc_in("console", "add", "vm", "Shop", "--storage", "new")) == first + 1
    on_host("online", "Mail")
    on_host("status", "--wait", "60")
    assert "Mail" in on_host("why", "Mail")
    assert json.loads(on_host("probe", "Mail", "--seconds", "0.3", "--json"))["records"] > written["records"] > 0
    for vm in ("Mail", "Shop"):
        _hvc_in("orchestrator", "remove", "vm", vm, "--force")


async def test_file_share_witness_is_added_and_a_dead_one_is_replaced(lab: Lab, console: aiohttp.ClientSession) -> None:
    """Each share has a file of its own. A share is refused while the service `witness` is dead."""
    for share in ({}, {"name": "//fs2/witness"}):
        await _post(console, "set-quorum", witness="file-share", **share)
    folders = engine.compose(PROJECT, "exec", "-T", "witness", "ls", "/data").split()
    assert {"share-default", "share-fs2-witness"} <= {folder.partition(".")[2] for folder in folders}
    await lab.observer.until_healthy(WAIT_S)
    await _post(console, "kill", name="witness")
    assert await _state(lab, "witness") is ProcessState.DEAD
    await _post(console, "set-quorum", witness="disk", disk="1")
    async with console.post("set-quorum", json={"witness": "file-share"}, raise_for_status=False) as refused:
        assert "the witness did not respond" in (await refused.json())["detail"]
    assert (await lab.observer.until_healthy(WAIT_S)).definition.witness_lun == 1
    _compose("start", "witness")


def test_report_and_exported_disk_are_copied_out_and_the_disk_back_in(project: tuple[str, ...], tmp_path: Path) -> None:
    """These are the commands of docs/how-to/containers.md."""
    _hvc_in("console", "status", "--wait", "60")
    _hvc_in("console", "assess", "--no-advice", "--html", "report.html")
    _hvc_in("console", "add", "vm", "Small", "--storage", "new", "--size", "16MiB")
    _hvc_in("console", "offline", "Small")
    _hvc_in("console", "vhd", "export", "Small", "Small.vhd")
    _compose("cp", "console:/files/.", str(tmp_path))
    assert "HyperV-3" in (tmp_path / "report.html").read_text(encoding="utf-8")
    digest = hashlib.sha256((tmp_path / "Small.vhd").read_bytes()).hexdigest()
    assert engine.compose(PROJECT, "exec", "-T", "console", "sha256sum", "Small.vhd").split()[0] == digest
    (tmp_path / "Small.vhd").chmod(0o644)
    _compose("cp", str(tmp_path / "Small.vhd"), "console:/files/copy.vhd")
    _hvc_in("console", "vhd", "import", "Small", "copy.vhd")
    _hvc_in("console", "remove", "vm", "Small", "--force")
