"""A guest cluster on a host cluster, driven through the CLI, with real processes at both levels."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from orchestrator.driver.state import LabDir
from tests.support.hvc import Hvc, until_gone
from tests.support.nested_lab import LAB, NestedLab
from tests.support.timing import patient

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def nest(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NestedLab]:
    """One lab shared by all tests in this module."""
    folder = tmp_path_factory.mktemp("nest")
    made = NestedLab(Hvc(folder))
    (folder / "lab.toml").write_text(patient(LAB))
    LabDir(_state(folder)).make()
    LabDir(_state(folder)).nested_dir("FORMER").make()  # left by a failed start with an earlier lab file
    done = made.hvc("up", "--timeout", "120", timeout=300)
    assert done.returncode == Exit.OK, done.stderr
    assert "G1 on HyperV-1, a guest node\n" in done.stdout
    yield made
    done = made.hvc("down", "--purge", "--lab", "HOSTS")
    assert done.returncode == Exit.OK, done.stderr
    until_gone(_state(folder))


def _state(folder: Path) -> Path:
    return folder / "state" / "hvcluster" / "HOSTS"


def test_a_role_survives_the_crash_of_its_guest_node(nest: NestedLab) -> None:
    """The hosts restart the crashed VM, and its node rejoins."""
    nest.healthy()
    before, written = nest.group("GUESTS", "Orders"), nest.probe()
    other = "G2" if before["owner"] == "G1" else "G1"
    nest.ok("GUESTS", "kill", before["owner"])
    assert nest.until_owned("GUESTS", "Orders", other)["fencing_token"] > before["fencing_token"]
    assert nest.probe()["records"] > written["records"]
    nest.healthy()
    assert nest.group("GUESTS", "Orders")["owner"] == other


def test_a_guest_node_that_is_stopped_comes_back(nest: NestedLab) -> None:
    """A graceful stop moves the roles away. The hosts restart the VM, and its node rejoins."""
    nest.healthy()
    before = nest.group("GUESTS", "Orders")
    nest.ok("GUESTS", "stop", before["owner"])
    nest.until_owned("GUESTS", "Orders", "G2" if before["owner"] == "G1" else "G1")
    nest.ok("HOSTS", "status", "--wait", "120", timeout=150)
    for command in (("freeze", "switch"), ("thaw", "switch"), ("kill", "bus-A"), ("start", "bus-A")):
        nest.ok("GUESTS", *command)
    nest.healthy()


@pytest.mark.smoke
def test_a_role_survives_the_death_of_a_host(nest: NestedLab) -> None:
    """The role fails over to the other guest node, and the lost VM restarts on the other host."""
    nest.healthy()
    hosts = nest.apart()
    role, written = nest.group("GUESTS", "Orders"), nest.probe()
    other = "G2" if role["owner"] == "G1" else "G1"
    host, rest = hosts[role["owner"]], hosts[other]
    nest.ok("HOSTS", "kill", host)
    nest.until_owned("GUESTS", "Orders", other)
    assert nest.probe()["records"] > written["records"]
    nest.until_owned("HOSTS", role["owner"], rest)
    nest.ok("GUESTS", "status", "--wait", "120", timeout=150)
    nest.ok("HOSTS", "start", host)
    nest.healthy()
    nest.hvc("move", role["owner"], "--to", host, "--type", "quick", "--lab", "HOSTS", timeout=120)
    nest.until_owned("HOSTS", role["owner"], host)
    nest.healthy()


def test_guest_node_on_thawed_host_is_fenced(nest: NestedLab) -> None:
    nest.healthy()
    hosts = nest.apart()
    role, written = nest.group("GUESTS", "Orders"), nest.probe()
    host = hosts[role["owner"]]
    other = "G2" if role["owner"] == "G1" else "G1"
    nest.ok("HOSTS", "freeze", host)
    nest.until_owned("GUESTS", "Orders", other)
    nest.until_owned("HOSTS", role["owner"], "HyperV-2" if host == "HyperV-1" else "HyperV-1")
    nest.ok("HOSTS", "thaw", host)
    assert nest.probe()["records"] > written["records"]
    nest.healthy()


def test_live_migration_of_guest_node_moves_no_role(nest: NestedLab) -> None:
    nest.healthy()
    role = nest.group("GUESTS", "Orders")
    host = nest.group("HOSTS", role["owner"])["owner"]
    other = "HyperV-2" if host == "HyperV-1" else "HyperV-1"
    nest.ok("HOSTS", "move", role["owner"], "--to", other)
    assert nest.group("HOSTS", role["owner"])["owner"] == other
    nest.probe()
    assert nest.group("GUESTS", "Orders") == role


def test_probe_refuses_guest_node_with_remedy(nest: NestedLab) -> None:
    refused = nest.hvc("probe", "G1", "--lab", "HOSTS")
    assert refused.returncode == Exit.REFUSED
    assert "G1 has no client endpoint" in refused.stderr
    assert "`hvc labs`" in refused.stderr


def test_guest_lun_is_unmasked_only_for_guest_initiators(nest: NestedLab) -> None:
    rows = {row["lun"]: row["initiators"] for row in json.loads(nest.ok("GUESTS", "get", "lun", "-o", "json"))}
    assert [name.rpartition(":")[2] for name in rows[11]] == ["g1", "g2"]
    assert [name.rpartition(":")[2] for name in rows[2]] == ["hyperv-1", "hyperv-2"]
    sessions = json.loads(nest.ok("GUESTS", "get", "session", "-o", "json"))
    carried = {row["initiator"].rpartition(":")[2]: row["transport"] for row in sessions}
    assert (carried["g1"], carried["g2"]) == ("iSCSI", "iSCSI")
