"""The Windows objects of the API, and the modules for a host, with real PowerShell. The tests share one lab."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx2
import pytest

from frontends.cli import run
from frontends.powershell import build, table
from hvcluster_client import Lab
from node.core.requests.vhds import MAX_STORAGE_MIGRATIONS
from orchestrator.observe.tables.inventory import NOUNS
from tests.clients.powershell.scripts import HERE, assert_passes
from tests.support.client_lab import client_lab

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def shared_lab() -> Iterator[Lab]:
    with client_lab(HERE / "hosts.toml") as lab:
        yield lab


@pytest.fixture
def lab(shared_lab: Lab) -> Lab:
    shared_lab.reset(timeout=100)
    for name, host in (("Web", "HV1"), ("Solo", "HV1"), ("SQL [1]", "HV2")):  # a reset leaves VMs where they are
        if shared_lab.vm(name).owner != host:
            shared_lab.move(name, to=host)
    return shared_lab


def request(lab: Lab, path: str, values: object = None, method: str = "PATCH") -> Any:
    """Return the response to a GET of `path`, or to a request with the body `values`."""
    client: httpx2.Client = lab._http
    return client.request("GET" if values is None else method, path, json=values).json()


def error_id(lab: Lab, path: str, values: object = None, method: str = "PATCH") -> str | None:
    """Return the Windows error id of a request, or None if it succeeds."""
    reply = request(lab, path, values, method)
    return reply["windows"]["id"] if "windows" in reply else None


@pytest.mark.needs("pwsh")
def test_host_commands_have_windows_types_pipelines_and_errors(lab: Lab) -> None:
    """See hosts.ps1."""
    assert_passes(lab.run_powershell(HERE / "hosts.ps1", node="HV1", timeout=240))


@pytest.mark.needs("pwsh")
def test_host_is_described_by_its_tables_and_not_by_the_machine(lab: Lab) -> None:
    """See host_tables.ps1."""
    assert_passes(lab.run_powershell(HERE / "host_tables.ps1", node="HV1", timeout=240))


@pytest.mark.needs("pwsh")
def test_documented_pipelines_and_parameters_work_or_are_reported(lab: Lab) -> None:
    """See documented.ps1."""
    assert_passes(lab.run_powershell(HERE / "documented.ps1", node="HV1", timeout=240))


@pytest.mark.needs("pwsh")
def test_host_commands_follow_faults(lab: Lab) -> None:
    """See host_faults.ps1."""
    assert_passes(lab.run_powershell(HERE / "host_faults.ps1", node="HV1", timeout=240))


@pytest.mark.needs("pwsh")
def test_checkpoints_and_a_full_volume(lab: Lab) -> None:
    """See checkpoints.ps1."""
    assert_passes(lab.run_powershell(HERE / "checkpoints.ps1", node="HV1", timeout=240))


@pytest.mark.needs("pwsh")
def test_vms_and_volumes_are_added_moved_and_removed(lab: Lab) -> None:
    """See storage.ps1."""
    assert_passes(lab.run_powershell(HERE / "storage.ps1", node="HV1", timeout=240))


@pytest.mark.needs("pwsh")
def test_disk_files_on_a_volume_are_disks_of_the_cluster() -> None:
    """See cluster_disks.ps1, which needs the lab's only unused LUN."""
    with client_lab(HERE / "hosts.toml") as lab:
        assert_passes(lab.run_powershell(HERE / "cluster_disks.ps1", node="HV1", timeout=240))
        assert [disk.vm for disk in lab.status().vhds] == ["Web", "SQL [1]", "Solo"]


@pytest.mark.needs("pwsh")
def test_cluster_storage_is_one_tree_with_the_files_of_the_vms(lab: Lab) -> None:
    """See files.ps1."""
    assert_passes(lab.run_powershell(HERE / "files.ps1", node="HV1", timeout=240))


@pytest.mark.needs("pwsh")
def test_vm_exists_apart_from_its_role_and_keeps_its_settings(lab: Lab) -> None:
    """See vms.ps1."""
    assert_passes(lab.run_powershell(HERE / "vms.ps1", node="HV1", timeout=280))


@pytest.mark.needs("pwsh")
@pytest.mark.needs("qemu-img")
def test_disk_files_have_the_data_of_the_vm_in_formats_that_qemu_reads(lab: Lab, tmp_path: Path) -> None:
    """See disks.ps1. Each file is compared with the export that `hvc` writes."""
    assert_passes(lab.run_powershell(HERE / "disks.ps1", str(tmp_path), node="HV1", timeout=240))
    expected = tmp_path / "expected.vhd"
    assert run(["vhd", "export", "Solo", str(expected), "--state", str(lab.state_dir)]) == 0
    data = expected.read_bytes()[:-512]
    assert any(data)
    for name in ("copy.vhd", "dynamic.vhdx", "fixed.vhdx", "dynamic.vhd", "grown.vhdx"):
        size = 40 << 20 if name == "grown.vhdx" else (4 << 20) - (65 << 10)  # the LUN also has a catalog
        kind = "vhdx" if name.endswith("x") else "vpc"
        subprocess.run(["qemu-img", "convert", "-f", kind, name, "raw"], cwd=tmp_path, check=True)
        assert (tmp_path / "raw").read_bytes() == data.rstrip(b"\0").ljust(size, b"\0"), name


def test_every_host_command_is_tested() -> None:
    """Each cmdlet of these modules occurs in one of the scripts."""
    modules = {module.name: module.section("cmdlets") for module in table.read_modules(build.SOURCES)}
    tested = set(re.findall(r"\w+-\w+", "".join(script.read_text() for script in HERE.glob("*.ps1"))))
    for name in ("Hyper-V", "CimCmdlets", "ClusterAwareUpdating", "ServerManager", "Storage", "WindowsServer"):
        assert set(modules[name]) <= tested


def test_api_has_the_rows_of_hvc_get(lab: Lab, capsys: pytest.CaptureFixture[str]) -> None:
    """Every noun is served, and `hvc get --json` prints the same rows."""
    assert all(isinstance(lab.objects(noun), list) for noun in (*NOUNS, "lun", "reservation"))
    for noun in ("vm", "resource-core", "network"):
        assert run(["get", *noun.replace("-", " --").split(), "--json", "--state", str(lab.state_dir)]) == 0
        assert json.loads(capsys.readouterr().out) == lab.objects(noun)
    assert lab.get_object("volume", name="csv1")["path"] == "C:\\ClusterStorage\\Volume1"
    assert lab.get_object("cluster", name="hosts")["domain"] == "contoso.com"


def test_host_reports_the_limit_on_storage_migrations_that_nodes_enforce(lab: Lab) -> None:
    """The API may not import the nodes' constant, so it has a copy."""
    assert request(lab, "/windows/vm-host?as_node=HV1")[0]["MaximumStorageMigrations"] == MAX_STORAGE_MIGRATIONS


def test_core_group_moves_and_leaves_a_drained_node(lab: Lab) -> None:
    """A script that waits for a drained node to own no group must not wait forever."""
    target = next(name for name in ("HV3", "HV2") if request(lab, "/windows/groups/Cluster Group")["OwnerNode"] != name)
    lab.move("Cluster Group", to=target)
    assert request(lab, "/windows/resources/Cluster Name")["OwnerNode"] == target
    for name in (target, lab.status().leader or ""):
        lab.drain(name)
        assert name not in {group["OwnerNode"] for group in request(lab, "/windows/groups")}
        lab.resume(name)


def test_volume_fails_without_its_array(lab: Lab) -> None:
    """Monitoring checks read only the volume's State."""
    lab.kill("san")
    lab.wait_until(lambda _: request(lab, "/windows/shared-volumes/CSV1")["State"] == 4, "CSV1 to be Failed")
    lab.start("san")
    lab.wait_until(lambda _: request(lab, "/windows/shared-volumes/CSV1")["State"] == 2, "CSV1 to be Online")


def test_assignment_is_stored_or_refused_as_a_whole(lab: Lab) -> None:
    """The cluster's address fails while its network does not allow clients."""
    before = request(lab, "/windows/networks/Cluster Network A")
    path = f"/windows/networks/{before['Id']}"
    assert error_id(lab, path, {"Name": "Front", "Address": "10.0.0.0"}) == "NotEmulated"
    assert error_id(lab, path, {"Name": "Front", "Role": 2}) == "InvalidParameter"
    assert request(lab, path) == before
    changes = {"Name": "Front", "Role": 1, "Metric": 7, "Description": "clients"}
    assert request(lab, path, changes) == before | changes | {"AutoMetric": False}
    address = "/windows/resources/Cluster IP Address"
    lab.wait_until(lambda _: request(lab, address)["State"] == 4, "the cluster's address to be Failed")
    assert request(lab, path, {"Name": before["Name"], "Role": 3, "AutoMetric": True, "Description": ""}) == before


def test_each_node_answers_as_it_sees_the_cluster(lab: Lab) -> None:
    """A node without quorum still lists its VMs, and GUIDs survive a restart of the whole cluster."""
    ids = [group["Id"] for group in request(lab, "/windows/groups")]
    lab.cut("HV3", links=["bus", "peers", "array"])
    lab.wait_until(lambda _: error_id(lab, "/windows/nodes?as_node=HV3"), "HV3 to lose quorum")
    assert error_id(lab, "/windows/nodes?as_node=HV3") == "ClusterEndpointNotRegistered"
    assert error_id(lab, "/pause?as_node=HV3", {"name": "HV1"}, "POST") == "ClusterEndpointNotRegistered"
    assert error_id(lab, "/windows/vms?as_node=HV3") is None
    lab.reset(timeout=100)
    lab.freeze("HV3")
    assert error_id(lab, "/windows/nodes?as_node=HV3") == "ClusterRpcConnection"
    assert error_id(lab, "/windows/vms?as_node=HV3") == "HostUnavailable"
    lab.reset(timeout=100)
    lab.stop_cluster()
    assert error_id(lab, "/windows/nodes") == "ClusterRpcConnection"
    lab.start_cluster()
    lab.wait(timeout_s=100)
    assert [group["Id"] for group in request(lab, "/windows/groups")] == ids
