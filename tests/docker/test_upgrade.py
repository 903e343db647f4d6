"""A compose project that an earlier commit has made is upgraded, or stays with that commit."""

import asyncio
import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from urllib.request import urlopen

import pytest

from frontends.cli.lab.edits import one_at_a_time, upgrade_note
from model.errors import Exit
from model.formats.version import FORMAT
from orchestrator.driver.compose import remove
from orchestrator.driver.compose_projects import run_docker
from orchestrator.launch.compose_file import FORMAT_PART
from tests.docker import engine
from tests.programs import EARLIER_COMMIT
from tests.support.hvc import Hvc
from tests.support.timing import TIMEOUT_S, patient

pytestmark = [pytest.mark.system, pytest.mark.needs("docker", "git-history")]

EARLIER_FORMAT = 13
EARLIER_IMAGE = f"hvcluster:{EARLIER_COMMIT}"
PROJECT = f"{engine.PREFIX}-upgrade"
LAB = """cluster = { name = "OLD", timing = "lab" }
node = [{ name = "HV1" }, { name = "HV2" }]
witness = { lun = 1 }
lun = [{ id = 1, size = "4 MiB" }, { id = 2, size = "64 MiB" }, { id = 3, size = "16 MiB" }]
volume = [{ name = "Volume1", lun = 2 }]
vm = [{ name = "Web", volume = "Volume1", size = "1 MiB" }]
group = [{ name = "Orders", lun = 3, resource = [{ name = "Orders database", type = "Database" }] }]
"""


class OldProject:
    """A project whose compose file and volumes come from the earlier commit."""

    def __init__(self, folder: Path, image: str) -> None:
        self.hvc = Hvc(folder)
        self.hvc.environment |= engine.FREE_PORTS | {"HVC_IMAGE": image, "HVC_VM2_PORT": ""}

    def compose(self, *arguments: str, image: str = EARLIER_IMAGE) -> str:
        environment = self.hvc.environment | {"HVC_IMAGE": image}
        command = ["docker", "compose", *arguments]
        return subprocess.check_output(command, cwd=self.hvc.folder, env=environment, text=True, timeout=300)

    def inside(self, *arguments: str) -> str:
        return self.compose("exec", "-T", "console", "hvc", *arguments)

    def upgrade(self) -> subprocess.CompletedProcess[str]:
        return self.hvc("up", "--compose", "--trust", timeout=300)

    def request(self, port: int, path: str, body: str | None = None) -> str:
        address = self.compose("port", "switch", str(port)).strip()
        with urlopen(f"http://{address}/{path}", body.encode() if body else None, timeout=TIMEOUT_S) as response:
            return str(response.read().decode())

    def sql(self, statement: str) -> str:
        return self.request(8082, "", json.dumps({"sql": statement}))

    def records(self) -> list[str]:
        """Return the payloads of Web. The record of a boot has none."""
        return [record["payload"] for record in json.loads(self.request(8081, "records")) if record["payload"]]

    def check_data(self) -> None:
        assert self.records() == ["before", "after"]
        assert json.loads(self.sql("select * from orders"))["rows"] == [["first"]]


def in_volume(volume: str, script: str) -> str:
    mount = f"--volume={PROJECT}_{volume}:/data"
    return run_docker("run", "--rm", "--network=none", mount, "--workdir=/data", EARLIER_IMAGE, "sh", "-ec", script)


def stored_files() -> list[str]:
    script = "find . -type f -exec cksum {} + -exec stat -c '%a %n' {} + | sort"
    return [in_volume(volume, script) for volume in ("definition", "hv1-data", "hv2-data")]


@pytest.fixture(scope="module")
def earlier_image() -> str:
    sources = subprocess.check_output(["git", "archive", EARLIER_COMMIT], cwd=engine.ROOT)
    mirror = ("--build-arg=PIP_INDEX_URL", "--build-arg=PIP_TRUSTED_HOST")
    subprocess.run(["docker", "build", *mirror, f"--tag={EARLIER_IMAGE}", "-"], input=sources, check=True)
    return EARLIER_IMAGE


@pytest.fixture
def old(tmp_path: Path, earlier_image: str, image: str) -> Iterator[OldProject]:
    (tmp_path / "lab.toml").write_text(patient(LAB))
    (tmp_path / "lab.toml").chmod(0o644)
    as_user = (f"--user={os.getuid()}", "--env=HOME=/tmp", f"--volume={tmp_path}:/files", "--workdir=/files")
    run_docker("run", "--rm", *as_user, earlier_image, "hvc", "new", "compose", "--project", PROJECT)
    project = OldProject(tmp_path, image)
    try:
        project.compose("up", "--detach")
        project.sql("create table orders as select 'first'")
        project.request(8081, "append", "before")
        project.inside("add", "checkpoint", "Web", "--name", "Monday")
        project.request(8081, "append", "after")
        yield project
    finally:
        asyncio.run(remove(PROJECT))


def test_compose_upgrades_a_running_project_with_its_old_file(old: OldProject, image: str) -> None:
    old.compose("up", "--detach", image=image)
    assert upgrade_note(EARLIER_FORMAT) in old.compose("logs", "definition")
    assert in_volume("definition", "cat *.format; find . -name 'before-upgrade*'") == str(FORMAT)
    old.check_data()
    (web,) = json.loads(old.inside("get", "vm", "Web", "--json"))
    old.compose("kill", web["owner"].lower())
    for group in ("Web", "Orders"):
        assert web["owner"] not in old.inside("wait", group)
    old.check_data()
    old.inside("checkpoint", "restore", "Web", "--name", "Monday")
    old.inside("wait", "Web")
    assert old.records() == ["before"]


def test_refusals_stop_no_container_of_a_running_project(old: OldProject) -> None:
    containers = old.compose("ps", "--quiet")

    def check_refused(done: subprocess.CompletedProcess[str], reason: str) -> None:
        assert (done.returncode, reason in done.stderr) == (Exit.REFUSED, True), done.stderr
        assert old.compose("ps", "--quiet") == containers

    def check_edit(name: str, before: str, after: str, reason: str) -> None:
        file = old.hvc.folder / name
        text = file.read_text()
        file.write_text(text.replace(before, after))
        check_refused(old.upgrade(), reason)
        file.write_text(text)

    check_refused(old.hvc("move", "Web", "--compose"), "another version")
    check_edit("compose.yaml", FORMAT_PART, "format 2", "`hvc new compose")
    check_edit("lab.toml", 'timing = "lab"', 'timing = "lab", profile = "ws2025"', "cannot be applied")
    with one_at_a_time(old.hvc.folder / "state" / "hvcluster", f"project.{PROJECT}.lock"):
        check_refused(old.upgrade(), "another `up`")
    in_volume("definition", f"printf {FORMAT + 1} >cluster.json.format")
    check_refused(old.upgrade(), "a newer version")
    in_volume("definition", f"printf {EARLIER_FORMAT} >cluster.json.format")

    # An interrupted Compose leaves the replacement of a container under this name.
    leftover = f"--name={old.compose('ps', '--quiet', 'switch')[:12]}_{PROJECT}-switch-1"
    labels = {"project": PROJECT, "project.config_files": old.hvc.folder / "compose.yaml"}
    options = [f"--label=com.docker.compose.{key}={value}" for key, value in labels.items()]
    run_docker("create", leftover, *options, EARLIER_IMAGE)
    done = old.upgrade()
    assert (done.returncode, done.stderr.count(upgrade_note(EARLIER_FORMAT))) == (Exit.OK, 1), done.stderr
    old.check_data()


@pytest.mark.parametrize(
    ("volumes", "file"), [(["array-data"], "lun-2.blocks"), (["hv1-data", "hv2-data"], "clusdb.sqlite")]
)
def test_project_that_cannot_start_stays_with_the_earlier_version(
    old: OldProject, volumes: list[str], file: str
) -> None:
    old.compose("down")
    for volume in volumes:
        in_volume(volume, f"mv {file} copy; echo damaged >{file}")
    before = stored_files()
    done = old.upgrade()
    assert done.returncode == Exit.REFUSED
    assert file in done.stderr
    assert "`hvc lun import`" in done.stderr
    assert stored_files() == before

    for volume in volumes:
        in_volume(volume, f"mv copy {file}")
    run_docker("start", f"{PROJECT}-hv1-1")  # the new version, which must not upgrade its store alone
    assert run_docker("wait", f"{PROJECT}-hv1-1").strip() != "0"
    old.compose("up", "--detach")
    old.check_data()
