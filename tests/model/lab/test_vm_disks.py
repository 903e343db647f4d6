"""The `[[vm.disk]]` tables of a lab file."""

from typing import Final

import pytest

from model.formats.toml_reader import Report
from model.lab import lab_file
from model.lab.lab_document import document_of
from model.vms import vm_settings

LAB: Final = """cluster = { name = "LAB" }
node = [{ name = "A" }]
lun = [{ id = 1, size = "64 MiB" }, { id = 2, size = "64 MiB" }, { id = 3, size = "1 GiB" }]
witness = { lun = 3 }
volume = [{ name = "Volume1", lun = 1 }]
[[vm]]
name = "DB"
volume = "Volume1"
"""
DISKS: Final = """disk = [
  { name = "log.vhdx", volume = "Volume1", size = "127 GiB", dynamic_disk = true }, { volume = "Volume1" }, { lun = 2 },
]"""


def test_each_data_disk_has_its_own_id_path_and_location_on_the_controller() -> None:
    cluster = lab_file.parse(LAB + DISKS).definition("id")
    (vm,) = cluster.groups
    drives = [vm_settings.values(cluster, vm)[disk.drive] for disk in vm.data_disks]
    assert len({disk.id for disk in vm.disks}) == 4
    assert [drive["ControllerLocation"] for drive in drives] == [0, 1, 2]
    assert drives[0]["Path"] == r"C:\ClusterStorage\Volume1\DB\log.vhdx"
    assert drives[1]["Path"] == r"C:\ClusterStorage\Volume1\DB\DB-2.vhd"


def test_written_lab_keeps_the_data_disks() -> None:
    lab = lab_file.parse(LAB + DISKS)
    assert lab_file.read(Report("lab.toml", ""), document_of(lab)).vms == lab.vms


@pytest.mark.parametrize(
    ("disks", "problem"),
    [
        ('{ volume = "Volume9" }', "no volume"),
        ('{ volume = "Volume1", size = "127 GiB" }', "does not fit"),
        ('{ volume = "Volume1", lun = 2 }', "both a volume and a LUN"),
        ('{ volume = "Volume1", name = "db.vhd" }', "same path"),
        ('{ volume = "Volume1", name = "../a.vhd" }', "a file name"),
        ("{ lun = 1 }", "in use by volume"),
        ("{ lun = 2 }, { lun = 2 }", "in use by VM"),
        ("{ lun = 3 }", "in use by the witness"),
    ],
)
def test_invalid_disks_are_reported(disks: str, problem: str) -> None:
    with pytest.raises(lab_file.LabInvalid, match=problem):
        lab_file.parse(f"{LAB}disk = [{disks}]")
