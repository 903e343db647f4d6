"""A guest cluster on a host cluster, driven through the CLI, with real processes at both levels."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from model.errors import Exit
from orchestrator.driver.state import LabDir
from tests.frontends.cli.test_cli import Hvc, Seen, until_gone

pytestmark = pytest.mark.system

LAB = """[cluster]
name = "HOSTS"
timing = "lab"
[[node]]
name = "HyperV-1"
[[node]]
name = "HyperV-2"
[[lun]]
id = 1
size = "16 MiB"
[[lun]]
id = 2
size = "64 MiB"
[[lun]]
id = 3
size = "64 MiB"
[witness]
lun = 1

[[guest_cluster]]
name = "GUESTS"
timing = "lab"
witness.lun = 10
[[guest_cluster.node]]
name = "G1"
lun = 2
owner = "HyperV-1"
boot_delay_ms = 15000  # a system takes longer to boot than a cluster to fail over
[[guest_cluster.node]]
name = "G2"
lun = 3
owner = "HyperV-2"
boot_delay_ms = 15000  # a system takes longer to boot than a cluster to fail over
[[guest_cluster.lun]]
id = 10
size = "16 MiB"
[[guest_cluster.lun]]
id = 11
size = "16 MiB"
[[guest_cluster.role]]
name = "Orders"
lun = 11
owner = "G1"
boot_delay_ms = 0
"""
WAIT_S = 120.0


class NestedLab:
    """Runs `hvc` against the host lab and the guest lab."""

    def __init__(self, hvc: Hvc) -> None:
        self.hvc = hvc

    def ok(self, lab: str, *arguments: str, timeout: float = 120) -> str:
        done = self.hvc(*arguments, "--lab", lab, timeout=timeout)
        assert done.returncode == Exit.OK, f"{arguments}: {done.stderr}{done.stdout}"
        return done.stdout

    def group(self, lab: str, name: str) -> dict[str, Any]:
        """Return a group's status. Right after a crash no guest node may reply; the fields are then empty."""
        done = self.hvc("status", "--json", "--lab", lab)
        assert done.returncode in (Exit.OK, Exit.UNREACHABLE), done.stderr
        groups = json.loads(done.stdout)["groups"]
        return next(
            (group for group in groups if group["name"] == name), {"owner": "", "state": "", "fencing_token": 0}
        )

    def healthy(self) -> None:
        """Wait until the host cluster and then the guest cluster are healthy."""
        for lab in ("HOSTS", "GUESTS"):
            self.ok(lab, "status", "--wait", "120", timeout=150)

    def until_owned(self, lab: str, name: str, owner: str) -> dict[str, Any]:
        """Wait until a group is online on `owner`."""
        end = time.monotonic() + WAIT_S
        while (group := self.group(lab, name))["owner"] != owner or group["state"] != "ONLINE":
            assert time.monotonic() < end, f"{name} is not online on {owner}: {group}"
        return group

    def probe(self) -> Seen:
        """Write to the role and verify its journal."""
        return self.hvc.probe("Orders", "GUESTS", 1)

    def apart(self) -> dict[str, str]:
        """Put the guest nodes on different hosts and return the hosts. Earlier tests move them."""
        hosts = {name: str(self.group("HOSTS", name)["owner"]) for name in ("G1", "G2")}
        if len({*hosts.values()}) == 1:
            hosts["G1"] = "HyperV-2" if hosts["G2"] == "HyperV-1" else "HyperV-1"
            self.ok("HOSTS", "move", "G1", "--to", hosts["G1"], "--type", "quick")
            self.healthy()
        return hosts


@pytest.fixture(scope="module")
def nest(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NestedLab]:
    """One lab shared by all tests in this module."""
    folder = tmp_path_factory.mktemp("nest")
    made = NestedLab(Hvc(folder))
    (folder / "lab.toml").write_text(LAB)
    LabDir(_state(folder)).make()
    LabDir(_state(folder)).guest("FORMER").make()  # left by a failed start with an earlier lab file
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
    rows = {row["LUN"]: row["Initiators"] for row in json.loads(nest.ok("GUESTS", "get", "luns", "-o", "json"))}
    assert [name.rpartition(":")[2] for name in rows[11].split(", ")] == ["g1", "g2"]
    assert [name.rpartition(":")[2] for name in rows[2].split(", ")] == ["hyperv-1", "hyperv-2"]
    sessions = json.loads(nest.ok("GUESTS", "get", "sessions", "-o", "json"))
    carried = {row["Initiator"].rpartition(":")[2]: row["Transport"] for row in sessions}
    assert (carried["g1"], carried["g2"]) == ("iSCSI", "iSCSI")
