"""Commands report the true outcome of a full disk, a failback, an outage, a shared volume and a large disk."""

import http.client
import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from frontends.cli.cluster.checkpoints import records_in
from frontends.cli.terminal.options import LabSelector
from model import operations as op
from model.cluster.vocabulary import GroupState
from model.errors import Exit
from model.lab import lab_file
from model.lab.template import render
from model.storage.journal import client_capacity
from orchestrator.clients.probe import INTERVAL_S
from orchestrator.disks import imports
from orchestrator.images import vhd_file
from orchestrator.observe.observer import Observer
from orchestrator.operate.operations import perform
from orchestrator.operate.procedures import rolling_update
from tests.support.hvc import Hvc
from tests.support.lab import Lab, running

pytestmark = pytest.mark.system

ROOT = Path(__file__).parents[3]
LAB = """
cluster = { name = "REPORTS", timing = "lab" }
node = [{ name = "HyperV-1" }, { name = "HyperV-2" }]
lun = [{ id = 1, size = "16 MiB" }, { id = 2, size = "1024 GiB" }, { id = 3, size = "16 MiB" }]
witness = { lun = 1 }
volume = [{ name = "Volume1", lun = 3 }]
vm = [
    { name = "D1", lun = 2, owner = "HyperV-1", memory_mb = 1024, active_mb = 256 },
    { name = "Small", volume = "Volume1", size = "128 KiB", owner = "HyperV-2" },
    { name = "Other", volume = "Volume1", owner = "HyperV-1" },
]
"""


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    with running(Lab(Hvc(tmp_path), "REPORTS", LAB)) as made:
        yield made


def group(lab: Lab, name: str) -> Any:
    """Return the row of a group in `hvc get group`."""
    return next(row for row in json.loads(lab.ok("get", "group", "-o", "json")) if row["name"] == name)


@pytest.mark.parametrize("file", ["", "compose/lab.toml", "examples/labs/two-nodes.toml"])
def test_default_vm_disks_hold_a_week_of_probe_writes(file: str) -> None:
    """The lab of `hvc new lab`, and those of the compose project."""
    made = lab_file.load(ROOT / file) if file else lab_file.parse(render("A", "lab.toml"))
    blocks = {lun.id: lun.blocks for lun in made.luns}
    assert min(client_capacity(blocks[vm.role.disk.lun]) for vm in made.vms) > 7 * 86_400 / INTERVAL_S


def test_full_disk_is_reported_until_it_is_restored(lab: Lab, tmp_path: Path) -> None:
    """The journal fills to its reported capacity. Status, log and probe name the cause, even after a move."""
    file = str(tmp_path / "Small.vhd")
    lab.ok("vhd", "export", "Small", file)
    lab.ok("status", "--wait", "30")
    client = http.client.HTTPConnection(group(lab, "Small")["address"].removeprefix("http://"), timeout=10)
    statuses = []
    for _ in range(256):
        client.request("POST", "/append", b"x")
        reply = client.getresponse()
        reply.read()
        statuses.append(reply.status)
    client.request("GET", "/?check=no")
    about = json.load(client.getresponse())
    client.close()
    assert (statuses[-1], about["sequence"]) == (507, about["most"])
    assert "its disk is full" in lab.ok("log", "-k", "VM_HARMED")
    lab.ok("move", "Small", "--type", "shutdown")
    checked = lab.run("status", "--check")
    assert (checked.returncode, "the disk of Small is full" in checked.stdout) == (1, True)
    probed = lab.run("probe", "Small", "--seconds", "1")
    assert (probed.returncode, "no gap" in probed.stdout) == (Exit.FAILED, False)
    assert "HTTP 507: its disk is full" in probed.stdout
    lab.ok("vm", "restore", "Small", file)
    lab.ok("status", "--wait", "30")


def test_checkpoint_and_restore_of_a_large_disk_copy_only_its_data(lab: Lab, tmp_path: Path) -> None:
    """Reading every block of 1 TiB would take an hour. Records written after the checkpoint are gone."""
    file = tmp_path / "D1.vhd"
    lab.ok("vhd", "export", "D1", str(file))
    kept = records_in(file)
    assert (file.stat().st_size > 1 << 40, file.stat().st_blocks * 512 < 1 << 20) == (True, True)
    lab.ok("probe", "D1", "--seconds", "0.5", "--interval-ms", "1")
    restored = json.loads(lab.ok("vm", "restore", "D1", str(file), "--json"))
    file.unlink()
    assert restored["records_after"] == kept < restored["records_before"]
    lab.ok("probe", "D1", "--seconds", "0.2")


async def test_running_vms_do_not_fence_a_long_restore_on_their_volume(lab: Lab, tmp_path: Path) -> None:
    """Their hosts remove stale keys at every LooksAlive poll, which is 0.5 s here."""
    file = tmp_path / "blank.vhd"
    vhd_file.create(file, 64 << 10)
    async with Observer(LabSelector(lab.name, lab.folder.parent, False, "").driver()) as observer:
        await perform(observer, op.Offline("Small"))
        await imports.load(observer, "Small", file, lambda percent: time.sleep(0 if percent else 1.5))
        await perform(observer, op.Online("Small"))
        await observer.until_healthy(30)


def test_shared_volume_is_not_a_resource_of_its_vms(lab: Lab) -> None:
    """As on Windows Server, it is listed once, by Get-ClusterSharedVolume, with its coordinator."""
    rows = json.loads(lab.ok("get", "resource", "-o", "json"))
    disks = [row["name"] for row in rows if row["type"] == "Physical Disk"]
    assert disks == ["Cluster Disk 2", "Cluster Disk 1"]
    assert "Cluster Disk 3" not in lab.ok("get", "resourcedependency") + lab.ok("get", "ownernode")
    assert [row["lun"] for row in json.loads(lab.ok("get", "volume", "-o", "json"))] == [3]


async def test_update_returns_when_the_vms_are_back(lab: Lab) -> None:
    """Runs in this process, so that no migration can finish between the return and the next snapshot."""
    async with Observer(LabSelector(lab.name, lab.folder.parent, False, "").driver()) as observer:
        before = await observer.until_healthy(30)
        owner = (before.group("D1") or pytest.fail("no D1")).owner
        await rolling_update.update(observer, [before.node_name(owner)])
        after = (await observer.snapshot()).group("D1") or pytest.fail("no D1")
    assert (after.owner, after.state, after.moving_to) == (owner, GroupState.ONLINE, 0)


def test_resume_fails_when_a_vm_cannot_fail_back(lab: Lab) -> None:
    """The node is resumed, and the error names the VM that stayed away."""
    owner = group(lab, "D1")["owner"]
    lab.ok("drain", owner)
    other = group(lab, "D1")["owner"]
    lab.ok("set", "group", "D1", f"possible={other}")
    resumed = lab.run("resume", owner, "--failback", "immediate")
    lab.ok("set", "group", "D1", "possible=HyperV-1,HyperV-2")
    assert (resumed.returncode, f"D1 is online on {other}" in resumed.stderr) == (Exit.FAILED, True)
    lab.ok("status", "--wait", "30")
