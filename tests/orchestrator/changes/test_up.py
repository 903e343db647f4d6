"""`hvc up` with an edited lab file, on real processes."""

import json
import re
import shlex
import signal
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest

from model.errors import Exit
from orchestrator.driver.state import LabDir
from runtime.process import ports
from tests.frontends.cli import preloaded
from tests.support.hvc import Hvc
from tests.support.timing import TIMEOUT_S, patient

pytestmark = pytest.mark.system

WEB = '{ name = "Web", volume = "Volume1", size = "16 MiB", boot_delay_ms = 0 }'
MAIL = '{ name = "Mail", volume = "Volume1", boot_delay_ms = 0 }'


@pytest.fixture
def hvc(tmp_path: Path) -> Iterator[Hvc]:
    hvc = Hvc(tmp_path)
    yield hvc
    hvc("down", "--purge", "--lab", "EDIT")


def write(hvc: Hvc, *vms: str, hosts: str = "HV1 HV2", more: str = "") -> None:
    nodes = ", ".join(f'{{ name = "{name}" }}' for name in hosts.split())
    text = f"""cluster = {{ name = "EDIT", profile = "ws2019", timing = "lab" }}
node = [{nodes}]
lun = [{{ id = 1, size = "1 GiB" }}]
volume = [{{ name = "Volume1", lun = 1 }}]
vm = [{", ".join(vms)}]
{more}
"""
    (hvc.folder / "lab.toml").write_text(patient(text))


def up(hvc: Hvc, *options: str) -> dict[str, Any]:
    done = hvc("up", "--json", *options)
    assert done.returncode == Exit.OK, done.stderr
    return dict(json.loads(done.stdout))


def address(result: dict[str, Any], vm: str) -> str:
    return str(next(group["address"] for group in result["groups"] if group["name"] == vm))


def append(at: str, text: str) -> None:
    urlopen(f"http://{at}/append", text.encode(), timeout=TIMEOUT_S).close()


def records(at: str) -> str:
    with urlopen(f"http://{at}/records", timeout=TIMEOUT_S) as response:
        return str(response.read().decode())


def pids(hvc: Hvc) -> dict[str, int]:
    runtime = LabDir(hvc.folder / "state/hvcluster/EDIT").load()
    assert runtime is not None
    return {record.spec.name: record.pid for record in runtime.processes}


def test_new_vm_and_host_restart_nothing_and_the_old_vm_keeps_its_data_and_address(hvc: Hvc) -> None:
    write(hvc, WEB)
    web = address(up(hvc), "Web")
    append(web, "before-the-edit")
    before = pids(hvc)
    (port,) = ports.free(1, ports.LOOPBACK)
    write(hvc, MAIL.replace(" }", f', port = {port}, owner = "HV3" }}'), WEB, hosts="HV3 HV2 HV1")

    planned = up(hvc, "--dry-run")
    assert [(edit["line"], edit["text"]) for edit in planned["edits"]] == [(3, "add node HV3"), (6, "add vm Mail")]
    assert pids(hvc) == before
    result = up(hvc)
    assert result["steps"] == planned["steps"]
    assert (address(result, "Web"), address(result, "Mail")) == (web, f"127.0.0.1:{port}")
    assert "before-the-edit" in records(web)
    append(address(result, "Mail"), "on the new host")
    assert {group["name"]: group["owner"] for group in result["groups"]}["Mail"] == "HV3"
    assert before.items() < pids(hvc).items()
    assert (up(hvc)["edits"], up(hvc)["steps"]) == ([], [])

    write(hvc, WEB, hosts="HV2 HV3")
    up(hvc)
    assert pids(hvc).keys() == {*before, "HV3"} - {"HV1"}
    assert "before-the-edit" in records(web)

    assert hvc("down").returncode == Exit.OK
    write(hvc, WEB, MAIL, hosts="HV1 HV2 HV3")
    result = up(hvc)
    assert "on the new host" in records(address(result, "Mail"))
    assert "before-the-edit" in records(address(result, "Web"))


def test_refused_edit_names_its_line_and_leaves_the_lab_as_it_was(hvc: Hvc) -> None:
    write(hvc, WEB)
    web = address(up(hvc), "Web")
    before = pids(hvc)
    write(hvc, WEB.replace("16 MiB", "8 MiB"), MAIL, hosts="HV1 HV2 HV3")
    done = hvc("up")
    assert (done.returncode, "lab.toml:6: " in done.stderr, "--erase Volume1/Web/Web.vhd" in done.stderr) == (
        Exit.REFUSED,
        True,
        True,
    )
    with socket.create_server((ports.LOOPBACK, 0)) as busy:
        write(hvc, WEB, MAIL.replace(" }", f", port = {busy.getsockname()[1]} }}"))
        assert hvc("up").returncode == Exit.PORT_BUSY
    assert (pids(hvc), hvc("get", "vm", "-o", "name").stdout.split()) == (before, ["Web"])
    append(web, "still there")
    write(hvc, WEB)
    assert up(hvc)["steps"] == []


def test_killed_up_is_finished_by_the_next_one(hvc: Hvc) -> None:
    write(hvc, WEB)
    web = address(up(hvc), "Web")
    append(web, "before-the-edit")
    write(hvc, WEB.replace(" }", ", processors = 2 }"), MAIL)
    with subprocess.Popen(
        [preloaded.PROGRAM, "up"],
        cwd=hvc.folder,
        env=hvc.environment,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
    ) as first:
        assert first.stderr is not None
        assert any("set processors = 2 on Web" in line for line in first.stderr)
        first.send_signal(signal.SIGKILL)
    result = up(hvc)
    assert "start Mail" in result["steps"]
    assert {group["state"] for group in result["groups"]} == {"online"}
    assert "before-the-edit" in records(web)


def test_only_the_processes_that_read_a_key_restart(hvc: Hvc) -> None:
    write(hvc, WEB)
    append(address(up(hvc), "Web"), "before-the-edit")
    before = pids(hvc)
    text = (hvc.folder / "lab.toml").read_text()
    (hvc.folder / "lab.toml").write_text(text.replace('"HV1"', '"HV1", transport = "iscsi"'))
    assert up(hvc)["steps"] == ["restart san", "restart HV1"]
    assert {name for name, pid in pids(hvc).items() if before[name] != pid} == {"san", "HV1"}

    write(hvc, WEB, MAIL, more="network = { secure = true }")
    result = up(hvc)
    assert result["steps"][0] == "restart the whole lab"
    assert "before-the-edit" in records(address(result, "Web"))


def test_number_of_storage_paths_changes_and_the_data_stays(hvc: Hvc) -> None:
    nodes = 'node = [{ name = "G1", volume = "Volume1" }, { name = "G2", volume = "Volume1" }]'
    guests = f'guest_cluster = [{{ name = "Guests", timing = "lab", {nodes} }}]'
    write(hvc, WEB, more=guests)
    append(address(up(hvc), "Web"), "with-one-path")

    write(hvc, WEB, more=f"{guests}\nsan = {{ paths = 2 }}")
    result = up(hvc)
    assert result["steps"] == ["restart the whole lab"]
    assert hvc("assess", "--only=path", "--require=paths").returncode == Exit.OK
    assert hvc("cut", "G1", "array:B", "--lab", "Guests").returncode == Exit.OK
    for host in ("HV1", "HV2"):
        assert hvc("cut", host, "array:A").returncode == Exit.OK
    append(address(result, "Web"), "on-path-b")

    write(hvc, WEB, more=guests)
    stored = records(address(up(hvc), "Web"))
    assert "with-one-path" in stored
    assert "on-path-b" in stored


def test_guest_cluster_gets_a_role_and_a_property(hvc: Hvc) -> None:
    nodes = 'node = [{ name = "G1", volume = "Volume1" }, { name = "G2", volume = "Volume1" }]'
    guests = f'guest_cluster = [{{ name = "Guests", timing = "lab", {nodes}, %s }}]'
    write(hvc, more=guests % "properties = { same_subnet_threshold = 40 }")
    up(hvc)
    role = 'lun = [{ id = 7, size = "16 MiB" }], role = [{ name = "Orders", lun = 7 }]'
    write(hvc, more=guests % f"properties = {{ same_subnet_threshold = 50 }}, {role}")
    assert "in Guests: add Orders" in up(hvc)["steps"]
    assert hvc.probe("Orders", "Guests")["acknowledged"] > 0


def guests_with(*roles: str) -> str:
    """Return a guest cluster of one node, with up to two roles."""
    tables = ", ".join(f'{{ name = "{name}", lun = {lun} }}' for lun, name in enumerate(roles, 7))
    luns = 'lun = [{ id = 7, size = "16 MiB" }, { id = 8, size = "16 MiB" }]'
    nodes = 'node = [{ name = "G1", volume = "Volume1" }]'
    return f'guest_cluster = [{{ name = "Guests", timing = "lab", {nodes}, {luns}, role = [{tables}] }}]'


def test_name_of_a_disk_to_erase_must_be_unique_among_hosts_and_guests(hvc: Hvc) -> None:
    write(hvc, WEB, more=guests_with("Web", "Orders"))
    append(address(up(hvc), "Web"), "kept")
    write(hvc, more=guests_with())
    for _ in ("leaving", "kept"):
        for name in ("Web", "Web.vhd"):
            done = hvc("up", "--erase", name)
            assert done.returncode == Exit.USAGE
            assert "Volume1/Web/Web.vhd, LUN7/Web/Web.vhd" in done.stderr
        up(hvc)
    assert up(hvc, "--erase", "Orders")["steps"] == ["in Guests: erase LUN8/Orders/Orders.vhd"]
    assert up(hvc, "--erase", "LUN7/Web/Web.vhd")["steps"] == ["in Guests: erase LUN7/Web/Web.vhd"]
    write(hvc, WEB, more=guests_with())
    assert "kept" in records(address(up(hvc), "Web"))


def test_up_names_the_guest_node_that_an_operator_has_left_off(hvc: Hvc) -> None:
    write(hvc, more=guests_with())
    up(hvc)
    assert hvc("offline", "G1").returncode == Exit.OK
    for guests in (guests_with(), guests_with("Orders")):
        write(hvc, more=guests)
        done = hvc("up")
        assert (done.returncode, "`hvc online G1`" in done.stderr) == (Exit.REFUSED, True)
    assert hvc("online", "G1").returncode == Exit.OK
    assert "in Guests: add Orders" in up(hvc)["steps"]


@pytest.mark.parametrize(
    ("meanwhile", "reason"),
    [
        (("set", "cluster", "QuarantineThreshold=9"), "set quarantine_threshold = 7"),
        (("add", "checkpoint", "Web"), "another operator"),
    ],
)
def test_up_fails_if_an_operator_crosses_its_plan(hvc: Hvc, meanwhile: tuple[str, ...], reason: str) -> None:
    """The plan sets the property, removes Mail, and only then removes Web."""
    write(hvc, WEB, MAIL)
    up(hvc)
    write(hvc, more="properties = { quarantine_threshold = 7 }")
    command = [preloaded.PROGRAM, "up"]
    with subprocess.Popen(command, cwd=hvc.folder, env=hvc.environment, stderr=subprocess.PIPE, text=True) as first:
        assert first.stderr is not None
        assert any("shut down Mail" in line for line in first.stderr)
        first.send_signal(signal.SIGSTOP)
        done = hvc(*meanwhile)
        first.send_signal(signal.SIGCONT)
        assert done.returncode == Exit.OK, done.stderr
        assert reason in first.stderr.read()
    assert first.returncode == Exit.REFUSED


def test_up_prints_the_port_that_the_switch_keeps(hvc: Hvc) -> None:
    """The switch reads its configuration only twice a second, and these edits take less time."""
    write(hvc, WEB, hosts="HV1")
    up(hvc)
    for port in ports.free(4, ports.LOOPBACK):
        write(hvc, WEB, MAIL.replace(" }", f", port = {port} }}"), hosts="HV1")
        assert address(up(hvc), "Mail") == f"127.0.0.1:{port}"
        append(f"127.0.0.1:{port}", "at once")


def test_up_names_the_edits_that_forced_quorum_has_undone(hvc: Hvc) -> None:
    write(hvc, WEB)
    up(hvc)
    for command in ("set node HV2 --weight 0", "cut HV2 bus", "wait Web"):
        assert hvc(*command.split()).returncode == Exit.OK
    write(hvc, WEB.replace(" }", ', priority = "high" }'))
    assert "set priority" in hvc("up", "--timeout", "5").stderr
    for command in ("kill HV1", "kill HV2", "heal --all", "start HV2 --force-quorum", "start HV1"):
        assert hvc(*command.split()).returncode == Exit.OK
    notes = "\n".join(up(hvc)["notes"])
    assert "priority" in notes
    for command in re.findall("`hvc (.*?)`", notes):
        assert hvc(*shlex.split(command)).returncode == Exit.OK
    assert up(hvc)["notes"] == []
