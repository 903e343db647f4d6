"""The example labs in containers, started from an installed wheel in an empty folder.

The wheel builds the image unless HVC_IMAGE names one. HVC_CHAOS_MINUTES shortens a trial run.
"""

import asyncio
import fcntl
import json
import os
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from urllib.request import urlopen

import pytest

from model.errors import Exit
from orchestrator.clients.probe import Probe
from orchestrator.driver.compose import Compose, docker, remove
from orchestrator.observe.observer import Observer
from orchestrator.operate.nested.drivers import nested_drivers
from runs.verdict.history import read_history
from runs.verdict.records import ValuesRead
from tests.docker import engine
from tests.support.timing import patient
from tests.wheels import install_wheels

LABS = ("converged-networks", "guest-cluster", "two-nodes", "two-sites")
"""contoso has flaws on purpose, and bare-hosts has no cluster."""
WAIT_S = 60.0
NO_QUORUM = (Exit.REFUSED, Exit.TIMEOUT)
SITES = """
cluster = { name = "SITES", profile = "ws2022", timing = "lab" }
properties = { QuarantineThreshold = 0 }
node = [{ name = "EAST-1", site = "East" }, { name = "WEST-1", site = "West" }, { name = "WEST-2", site = "West" }]
witness = { kind = "file-share" }
lun = [{ id = 1, size = "16 MiB" }]
vm = [{ name = "Web", lun = 1 }]
"""

pytestmark = [pytest.mark.system, pytest.mark.needs("docker")]


@dataclass
class UserFolder:
    """A folder in which the installed `hvc` runs, and the projects that it has started."""

    program: Path
    path: Path
    projects: list[str] = field(default_factory=list)

    def hvc(self, *arguments: str) -> str:
        done = subprocess.run([self.program, *arguments], cwd=self.path, capture_output=True, text=True, check=False)
        if done.returncode:
            pytest.fail(f"hvc {' '.join(arguments)}:\n{done.stdout}\n{done.stderr[-5000:]}", pytrace=False)
        return done.stdout

    def up(self, lab: str) -> str:
        """Start a lab, and return the name of the VM or role that replies at the first address that is printed."""
        self.projects.append(f"{engine.PREFIX}-{Path(lab).stem}")
        summary = self.hvc("up", "--compose", lab, "--project", self.projects[-1])
        with urlopen(re.findall(r"serving (http://127\.0\.0\.1:\d+/)", summary)[0], timeout=WAIT_S) as response:
            return str(json.load(response)["vm"])


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    venv = tmp_path_factory.mktemp("venv")
    install_wheels(venv)
    return venv / "bin" / "hvc"


@pytest.fixture
def folder(program: Path, tmp_path: Path) -> Iterator[UserFolder]:
    user = UserFolder(program, tmp_path)
    # Two test processes that start labs at once would find the same free ports.
    with open(__file__) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield user
        for project in user.projects:
            asyncio.run(remove(project))


@pytest.mark.nightly
@pytest.mark.parametrize("lab", LABS)
def test_example_comes_up_and_passes_chaos(folder: UserFolder, lab: str) -> None:
    folder.up(lab)
    folder.hvc("chaos", "--compose", "--minutes", os.environ.get("HVC_CHAOS_MINUTES", "2"))


def test_watch_agrees_with_a_script_of_plain_docker_commands(folder: UserFolder) -> None:
    folder.up("two-nodes")
    script = f"sh '{Path(__file__).with_name('plain_docker_drill.sh')}' {folder.projects[0]}"
    verdict = json.loads(folder.hvc("chaos", "--compose", "--watch", "--json", f"--workload={script}"))
    assert {check["outcome"] for check in verdict["checks"]} == {"passed"}, verdict
    kinds = {fault["kind"] for fault in verdict["faults"]}
    assert kinds >= {"kill", "disconnect", "kill-san", "kill-bus"}
    orders = {int(line.split()[0]) for line in (folder.path / "orders").read_text().splitlines()}
    foreign: set[int] = set()
    for record in read_history(folder.path / "chaos-watch.jsonl"):
        if isinstance(record, ValuesRead):
            foreign.update(stored.sequence for stored in record.values if not stored.value)
    assert len(orders & foreign) == 4


WITH_PROGRAM = """cluster = { name = "PROGRAM", timing = "lab" }
node = [{ name = "HV1" }, { name = "HV2" }]
witness = { lun = 1 }
lun = [{ id = 1, size = "16 MiB" }, { id = 2, size = "64 MiB" }]

[[group]]
name = "Shop"
lun = 2
owner = "HV2"
resource = [{ name = "Server", type = "Generic Application", properties = { command_line = "sleep 3600" } }]
"""


def test_program_counts_as_down_while_its_container_is_disconnected_from_clients(folder: UserFolder) -> None:
    (folder.path / "lab.toml").write_text(patient(WITH_PROGRAM))
    project = f"{engine.PREFIX}-program"
    folder.projects.append(project)
    folder.hvc("up", "--compose", "--trust", "--project", project)
    cable = f"{project}_clients {project}-hv2-1"
    script = f"docker network disconnect {cable}; sleep 15; docker network connect {cable}"
    command = [str(folder.program), "chaos", "--compose", "--watch", "--json", "--max-downtime=5"]
    done = subprocess.run([*command, f"--workload={script}"], cwd=folder.path, capture_output=True, check=False)
    (failed,) = (check for check in json.loads(done.stdout)["checks"] if check["outcome"] == "failed")
    assert re.match(r"Shop was down for .*\(disconnect HV2 from clients\)", failed["text"])


GROWING = """cluster = {{ name = "GROWING", profile = "ws2019", timing = "lab" }}
node = [{{ name = "HV1" }}, {{ name = "HV2" }}{hosts}]
witness = {{ lun = 1 }}
lun = [{{ id = 1, size = "1 GiB" }}, {{ id = 2, size = "1 GiB" }}{luns}]
volume = [{{ name = "Volume1", lun = 2 }}{volumes}]
vm = [
  {vms}
  {{ name = "Web", volume = "Volume1", size = "64 MiB" }},
  {{ name = "Shop", volume = "Volume1", size = "64 MiB" }},
]
"""


def test_edits_of_the_lab_file_interrupt_no_other_vm_and_lose_nothing(folder: UserFolder) -> None:
    def write(name: str, **parts: str) -> None:
        (folder.path / name).write_text(
            patient(GROWING.format(**dict.fromkeys(("hosts", "luns", "volumes", "vms"), "") | parts))
        )

    def compose(*arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["docker", "compose", *arguments], cwd=folder.path, capture_output=True, text=True, check=False
        )

    def containers() -> set[str]:
        return set(compose("ps", "--quiet", "hv1", "hv2", "array", "switch", "bus-a").stdout.split())

    def watch(script: str) -> None:
        done = subprocess.run(
            [folder.program, "chaos", "--compose", "--watch", "--json", f"--workload={script}"],
            cwd=folder.path,
            capture_output=True,
            text=True,
            check=False,
        )
        verdict = json.loads(done.stdout or "null")
        assert verdict is not None, done.stderr
        assert verdict["outcome"] == "passed", (verdict, done.stderr)
        for vm in ("Web", "Shop"):
            client = verdict["clients"][vm]
            assert client["acknowledged"] > 0
            assert (client["failures"], client["gaps_s"]) == (0, []), verdict

    vms = '{ name = "Mail", volume = "Volume2" }, { name = "Wiki", volume = "Volume2" }, '
    added = {"luns": ', { id = 3, size = "1 GiB" }', "volumes": ', { name = "Volume2", lun = 3 }', "vms": vms}
    write("lab.toml")
    write("vms.toml", **added)
    write("host.toml", **added, hosts=', { name = "HV3" }')
    assert folder.up("lab.toml") == "Web"
    before = containers()

    watch("cat vms.toml >lab.toml && docker compose up -d")
    assert folder.hvc("get", "vm", "--compose", "-o", "name").split() == ["Mail", "Shop", "Web", "Wiki"]

    (folder.path / "lab.toml").write_text((folder.path / "host.toml").read_text())
    assert compose("up", "-d").returncode != 0
    assert "hvc up --compose" in compose("logs", "ready").stdout
    assert (compose("stop", "hv2").returncode, compose("start", "hv2").returncode) == (0, 0)
    folder.hvc("wait", "--compose")

    watch(f"{folder.program} up --compose")
    assert "Mail is online on HV3" in folder.hvc("move", "--compose", "Mail", "--to", "HV3")
    (folder.path / "lab.toml").write_text((folder.path / "vms.toml").read_text())
    result = json.loads(folder.hvc("up", "--compose", "--json"))
    assert "drain HV3" in result["steps"]
    for group in result["groups"]:
        assert group["address"].startswith("127.0.0.1:")
        with urlopen(f"http://{group['address']}/", timeout=WAIT_S) as response:
            assert json.load(response)["vm"] == group["name"]
    assert containers() == before
    assert "hv3" not in compose("ps", "--all").stdout


def test_consent_to_erase_does_not_last_until_the_next_start(folder: UserFolder) -> None:
    def compose(script: str) -> str:
        return subprocess.run(script, shell=True, cwd=folder.path, capture_output=True, text=True, check=False).stdout

    def shrink(size: str) -> None:
        text = GROWING.format(hosts="", luns="", volumes="", vms="")
        (folder.path / "erase.toml").write_text(patient(text.replace("64 MiB", size, 1)))

    shrink("64 MiB")
    folder.up("erase.toml")
    for size in ("32 MiB", "16 MiB"):
        shrink(size)
        assert "erase Volume1/Web/Web.vhd" in folder.hvc("up", "--compose", "erase.toml", "--erase", "Web")
    shrink("8 MiB")
    log = compose("docker compose stop; docker compose start; docker compose logs --tail=5 ready")
    (remedy,) = re.findall(r"`(docker compose rm [^`]*)`", log)
    assert "erase Volume1/Web/Web.vhd" in compose(
        f"{remedy.replace('=DISK,DISK', '=Web')} && docker compose logs ready"
    )


async def test_disconnected_adapter_takes_all_its_networks_and_iscsi_does_not_stand_in(folder: UserFolder) -> None:
    assert folder.up("converged-networks") == "Web"
    driver = Compose(folder.projects[0])
    async with Observer(driver) as observer:
        before = (await observer.until_healthy(WAIT_S)).group("Web")
        assert before is not None
        owner = f"{driver.project}-{driver.definition.node_name(before.owner).lower()}-1"
        await docker("network", "disconnect", f"{driver.project}_heartbeat-a", owner)
        after = (await observer.until_online_after("Web", before.fencing_token, WAIT_S)).group("Web")
        assert after is not None
        assert after.owner != before.owner
        await docker("network", "connect", f"{driver.project}_heartbeat-a", owner)
        await observer.until_healthy(WAIT_S)
    assert "Web is online" in folder.hvc("move", "--compose", "Web", "--type", "live")


async def test_docker_kill_of_a_host_moves_the_guest_clusters_role(folder: UserFolder) -> None:
    assert folder.up("guest-cluster") == "Orders"
    driver = Compose(folder.projects[0])
    (guests,) = nested_drivers(driver)
    roles = (await guests.addresses()).vms
    async with Observer(driver) as hosts, Observer(guests) as observer, Probe(roles, interval_s=0.05) as probe:
        assert await probe.until_acknowledged("Orders", 0.0, WAIT_S)
        before = (await observer.until_healthy(WAIT_S)).group("Orders")
        assert before is not None
        vm = (await hosts.until_healthy(WAIT_S)).group(guests.definition.node_name(before.owner))
        assert vm is not None
        await docker("kill", f"{driver.project}-{driver.definition.node_name(vm.owner).lower()}-1")
        after = (await observer.until_online_after("Orders", before.fencing_token, WAIT_S)).group("Orders")
        assert after is not None
        assert after.owner != before.owner
        await observer.until_healthy(WAIT_S)  # the lost guest node has booted on the other host
        await probe.pause()
        assert (await probe.verify("Orders")).problems == ()


def test_site_with_most_votes_dies_at_once_and_takes_quorum_with_it(folder: UserFolder) -> None:
    """If WEST-2 outlived WEST-1 by a moment, dynamic quorum would leave EAST-1 and the witness a majority."""
    (folder.path / "sites.toml").write_text(SITES)
    folder.up("sites.toml")
    for targets in 2 * (["site:West"], ["WEST-1", "WEST-2"]):
        folder.hvc("kill", "--compose", *targets)
        change = [str(folder.program), "set", "description", "changed", "--compose"]
        assert subprocess.run(change, cwd=folder.path, capture_output=True, check=False).returncode in NO_QUORUM
        folder.hvc("start", "--compose", "site:West")
        folder.hvc("status", "--compose", "--wait", str(WAIT_S))


@pytest.mark.nightly
def test_two_projects_run_side_by_side_and_stop_separately(folder: UserFolder) -> None:
    assert folder.up("two-nodes") == folder.up("two-sites") == "Web"
    assert set(folder.projects) <= set(folder.hvc("labs").split())
    folder.hvc("down", "--compose", "--lab", "TWO-NODES")
    assert folder.projects[0] not in folder.hvc("labs").split()
    assert "EAST-1" in folder.hvc("status", "--compose", "--wait", str(WAIT_S))


@pytest.mark.nightly
def test_cluster_that_is_built_from_bare_hosts_survives_a_restart_and_can_be_replaced(folder: UserFolder) -> None:
    folder.projects.append(f"{engine.PREFIX}-bare-hosts")
    project = ("--compose", "--project", folder.projects[0])
    assert "without a cluster" in folder.hvc("up", "bare-hosts", *project)
    folder.hvc("add", "cluster", "First", *project)
    folder.hvc("down", *project)
    assert "cluster First" in folder.hvc("up", "bare-hosts", *project)
    folder.hvc("remove", "cluster", *project)
    folder.hvc("add", "cluster", "Second", *project)
    assert folder.hvc("status", "--check", *project).startswith("Second is healthy")


@pytest.mark.nightly
def test_hosts_whose_volumes_were_deleted_recover_the_checkpoints_from_the_array(folder: UserFolder) -> None:
    folder.up("two-nodes")
    (name,) = folder.projects
    project = ("--compose", "--project", name)
    folder.hvc("add", "checkpoint", "Web", "--name", "monday", *project)
    folder.hvc("down", *project)
    volumes = asyncio.run(docker("volume", "ls", "--quiet", f"--filter=name=^{name}_")).split()
    volumes.remove(f"{name}_array-data")
    asyncio.run(docker("volume", "rm", *volumes))
    assert "without a cluster" in folder.hvc("up", "two-nodes", *project)
    for line in ("add cluster Again", "add disk 2", "vm register Web --start"):
        folder.hvc(*line.split(), *project)
    assert "monday" in folder.hvc("get", "checkpoint", *project)
