"""A drive holds a path: a missing file fails the start, and a replaced file is used."""

import pytest

from model import operations as op
from model.cluster.identity import find_vhd
from model.scenario.faults import KillProcess, StartProcess
from model.vms import vm_settings
from tests.sim.lab import owners
from tests.sim.storage.data_vhd import ATTACH, DATA
from tests.sim.storage.disk_operator import Operator
from tests.sim.storage.layouts import database_of

SYSTEM = r"C:\ClusterStorage\Volume1\D1\D1.vhd"
NOT_FOUND = "0x80070002"


@pytest.fixture(params=[False, True], ids=["journal", "real"])
def lab(request: pytest.FixtureRequest) -> Operator:
    """D1 is off, and has a data disk."""
    lab = Operator(2, real=request.param)
    lab.perform(op.AddVhd(DATA, "1 MiB"), ATTACH, op.PowerVm("D1", "turn-off"))
    return lab


def paths(lab: Operator) -> list[str]:
    cluster = lab.world.definition
    parts = vm_settings.values(cluster, cluster.groups[0])
    return [parts[drive]["Path"] for drive in ("HardDrive0", "HardDrive1")]


def disk_ids(lab: Operator) -> list[int]:
    return [disk.id for disk in lab.world.definition.groups[0].disks]


@pytest.mark.parametrize("path", [SYSTEM, DATA])
def test_vm_without_a_file_keeps_its_path_and_starts_only_with_a_new_disk_there(lab: Operator, path: str) -> None:
    lab.perform(op.RemoveVhd(path), op.SetVm("D1", {"Notes": "other settings can change"}))
    assert paths(lab) == [SYSTEM, DATA]
    for operation in (op.Online("D1"), op.PowerVm("D1", "start"), op.TakeCheckpoint("D1")):
        assert NOT_FOUND in lab.send(operation, 0.2).text
    lab.perform(op.AddVhd(path, "2 MiB"))
    assert lab.world.definition.detached_disks == ()
    lab.perform(op.Online("D1"))


@pytest.mark.parametrize("volume", ["Volume1", "Volume2"])
def test_file_that_is_moved_away_and_back_is_the_same_disk(lab: Operator, volume: str) -> None:
    before = disk_ids(lab)
    away = rf"C:\ClusterStorage\{volume}\away.vhd"
    lab.perform(op.MoveVhd(SYSTEM, away, file_only=True))
    assert paths(lab) == [SYSTEM, DATA]
    assert NOT_FOUND in lab.send(op.Online("D1"), 0.2).text
    lab.perform(op.MoveVhd(away, SYSTEM), op.PowerVm("D1", "start"))
    assert disk_ids(lab) == before


def test_vm_does_not_take_the_file_at_its_path_from_another_vm(lab: Operator) -> None:
    lab.perform(op.RemoveVhd(DATA), op.AddVm("Other", DATA, "1 MiB"))
    assert lab.send(op.Online("D1"), 0.2).code == "in-use"
    lab.perform(op.RemoveDevice("D1", "HardDrive1"), op.Online("D1"))


def test_automatic_start_fails_without_the_file(lab: Operator) -> None:
    lab.perform(op.RemoveRole("D1"), op.SetVm("D1", {"AutomaticStartAction": "Start"}), op.RemoveVhd(SYSTEM))
    host = lab.world.definition.node_name(database_of(lab).groups["D1"].owner)
    lab.do(KillProcess(host), seconds=20)
    lab.do(StartProcess(host), seconds=20)
    assert owners(lab.world) == {}
    assert NOT_FOUND in database_of(lab).groups["D1"].reason
    lab.perform(op.AddVhd(SYSTEM, "1 MiB"), op.PowerVm("D1", "start"))


def test_file_that_a_checkpoint_needs_is_not_deleted(lab: Operator) -> None:
    lab.perform(op.TakeCheckpoint("D1"))
    assert lab.send(op.RemoveVhd(SYSTEM), 0.2).code == "in-use"
    assert find_vhd(lab.world.definition, SYSTEM) is not None


def test_first_disk_is_deleted_on_a_full_volume(lab: Operator) -> None:
    lab.perform(op.FillVolume("Volume1"), op.RemoveVhd(SYSTEM))
    assert find_vhd(lab.world.definition, SYSTEM) is None
