"""A lab file counts as edited only if `hvc up` would find an edit in it."""

from pathlib import Path

import pytest

from model.changes.version import LabVersion
from model.lab import lab_file
from orchestrator.driver import applied, ownership
from orchestrator.driver.described_lab import described_in
from orchestrator.launch import container_mounts

LAB = """
cluster = { name = "SHOP" }
node = [{ name = "HV-1" }, { name = "HV-2" }]
lun = [{ id = 2, size = "1 GiB" }]
san = { paths = 2 }
witness = { kind = "file-share" }
volume = [{ name = "Volume1", lun = 2 }]
vm = [{ name = "Orders", volume = "Volume1", owner = "HV-1", image = "app.raw", iso_image = "setup.iso" }]
"""


@pytest.mark.parametrize("in_containers", [False, True])
@pytest.mark.parametrize(
    ("old", "new", "is_edited"),
    [
        ("", "", False),
        ('{ name = "HV-1" }, { name = "HV-2" }', '{ name = "HV-2" }, { name = "HV-1" }', False),
        ("paths = 2", "paths = 1", True),
        ("app.raw", "other.raw", True),
    ],
)
def test_only_a_real_change_is_an_edit(
    tmp_path: Path, old: str, new: str, is_edited: bool, in_containers: bool
) -> None:
    file = tmp_path / "lab.toml"
    file.write_text(LAB)
    (tmp_path / "setup.iso").write_bytes(bytes(2048))
    lab = lab_file.load(file, container_mounts.relocate if in_containers else None)
    applied.save(tmp_path, applied.AppliedLab.created(LabVersion.of(lab, str(file))))
    ownership.save(tmp_path, ownership.OwningFile(str(file)))
    file.write_text(LAB.replace(old, new))
    assert described_in(tmp_path).is_edited is is_edited
