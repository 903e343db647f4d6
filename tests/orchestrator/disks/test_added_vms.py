"""Adding, moving and removing VMs and disks on real processes, through `hvc`."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from frontends.cli.terminal.options import LabSelector
from model import operations as op
from model.errors import Exit, Failure
from orchestrator.observe.observer import Observer
from orchestrator.operate.requests import send
from orchestrator.operate.storage import luns
from orchestrator.operate.storage.preparation import LabPreparation
from tests.orchestrator.disks.layouts import LAB
from tests.support.hvc import Hvc
from tests.support.lab import Lab

pytestmark = pytest.mark.system


def test_changes_survive_a_restart_and_expose_no_old_data(tmp_path: Path) -> None:
    """D1 moves to a new volume under load. A new VM takes its LUN, and cannot export what D1 left there."""
    lab = Lab(Hvc(tmp_path), "GROWS", LAB)
    try:
        lab.up()
        lab.probe(0.2)
        lab.ok("add", "volume", "--size", "16MiB")
        lab.ok("vm", "move-storage", "D1", "C:\\ClusterStorage\\Volume1\\D1")
        assert "http://" in lab.ok("add", "vm", "Web", "--storage", "2")
        lab.ok("remove", "vm", "Web", "--force")
        lab.ok("add", "vm", "Web", "--storage", "2", "--no-start")
        lab.ok("vhd", "export", "Web", "blank.raw")
        assert not any((tmp_path / "blank.raw").read_bytes())
        assert lab.run("add", "vm", "web", "--storage", "new").returncode == Exit.REFUSED
        assert "is on Volume1" in lab.ok("vm", "move-storage", "Web", "Volume1"), "a VM that is off can move too"
        lab.ok("vm", "move-storage", "Web", "2")
        lab.ok("online", "Web")
        lab.ok("offline", "D1")
        lab.ok("vm", "move-storage", "D1", "new")
        assert "Note: a storage migration raised the fencing token" in lab.ok("why", "D1")
        lab.ok("vm", "move-storage", "D1", "Volume1")
        lab.ok("down")
        assert "2 nodes, 1 VM online, 1 offline." in lab.hvc("up", "GROWS.toml").stdout
        lab.ok("online", "D1")
        vms = json.loads(lab.ok("get", "vm", "-o", "json"))
        assert [(vm["name"], vm["effective_state"], vm["lun"]) for vm in vms] == [
            ("D1", "ONLINE", 3),
            ("Web", "ONLINE", 2),
        ]
        assert len(json.loads(lab.ok("get", "lun", "-o", "json"))) == 4, "the refused VM left no LUN behind"
        lab.ok("probe", "D1", "Web", "--seconds", "0.2")
    finally:
        lab.run("down", "--purge")


def test_vms_added_in_parallel_get_different_luns_and_a_refusal_deletes_only_its_own(tmp_path: Path) -> None:
    """Two of the commands name the same missing LUN. The one that is refused must leave that LUN to the other."""
    lab = Lab(Hvc(tmp_path), "GROWS", LAB)
    storage = {"A": "new", "B": "new", "C": "new", "D": "new", "E": "20", "F": "20"}
    try:
        lab.up()
        with ThreadPoolExecutor(len(storage)) as pool:
            ends = pool.map(lambda vm: lab.run("add", "vm", vm, "--storage", storage[vm], "--no-start"), storage)
            assert sorted(end.returncode for end in ends) == [0, 0, 0, 0, 0, Exit.REFUSED]
        assert sorted(vm["lun"] for vm in json.loads(lab.ok("get", "vm", "-o", "json"))) == [2, 3, 4, 5, 6, 20]
        assert len(json.loads(lab.ok("get", "lun", "-o", "json"))) == 7
    finally:
        lab.run("down", "--purge")


async def test_lun_stays_if_its_request_fails_after_the_cluster_has_taken_it(tmp_path: Path) -> None:
    """No node has registered with the LUN, so the array alone would allow its deletion."""
    lab = Lab(Hvc(tmp_path), "GROWS", LAB)

    async def add_and_fail(observer: Observer) -> None:
        preparation = LabPreparation(observer, await observer.poll_all())
        prepared = await preparation.run(op.AddVm("Web", op.NEW_LUN, "1 MiB", start=False))
        async with luns.undone_if_refused(observer, prepared):
            await send(observer, prepared.operation)
            raise Failure(Exit.REFUSED, "Web did not start", code="failed")

    try:
        lab.up()
        async with Observer(LabSelector(lab.name, lab.folder.parent, False, "").driver()) as observer:
            with pytest.raises(Failure, match="did not start"):
                await add_and_fail(observer)
            assert sorted(luns.sizes(await observer.poll_all())) == [1, 2, 3]
    finally:
        lab.run("down", "--purge")


def test_dynamic_disk_that_is_larger_than_its_volume_works_like_any_other(tmp_path: Path) -> None:
    """The owner grows the LUN over iSCSI. The disk is saved, moved to a second volume, and used after a restart."""
    lab, saved = Lab(Hvc(tmp_path), "GROWS", LAB), str(tmp_path / "saved.vhd")
    add = ("add", "vm", "Web", "--dynamic-disk", "--size", "40GiB", "--no-start", "--storage")
    try:
        lab.up()
        for size in ("1GiB", "16MiB", "1MiB"):
            lab.ok("add", "volume", "--size", size)
        lab.ok(*add, "Volume1")
        assert "40 GiB" in lab.ok("vhd", "export", "Web", "blank.vhd")
        lab.ok("online", "Web")
        lab.ok("probe", "Web", "--seconds", "0.2")
        lab.ok("add", "checkpoint", "Web")
        lab.ok("volume", "grow", "Volume1", "2GiB")
        lab.ok("vm", "move-storage", "Web", "Volume2")
        lab.ok("down")
        lab.up()
        lab.ok("probe", "Web", "--seconds", "0.2")
        lab.ok("vhd", "export", "Web", saved)
        lab.ok("remove", "vm", "Web", "--force")

        lab.ok(*add, "Volume3")
        lab.ok("volume", "fill", "Volume3")
        refused = lab.run("vm", "restore", "Web", saved)
        assert (refused.returncode, "0x80070070" in refused.stderr) == (Exit.REFUSED, True), refused.stderr
        lab.ok("volume", "grow", "Volume3", "16MiB")
        lab.ok("vm", "restore", "Web", saved)
        lab.ok("probe", "Web", "--seconds", "0.2")
        sizes = [volume["size"] for volume in json.loads(lab.ok("get", "volume", "-o", "json"))]
        assert sizes == [2 << 30, 16 << 20, 16 << 20]
    finally:
        lab.run("down", "--purge")
