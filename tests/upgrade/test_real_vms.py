"""An upgrade costs a real VM neither its saved state nor its power.

A saved state depends on the version of QEMU, so none is frozen. These labs are given the marks of an earlier format.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from model.formats.version import FORMAT, OLDEST_FORMAT
from orchestrator.driver.state import LabDir, marked
from tests.boot_image import boot_image
from tests.support.guest_lab import GuestLab
from tests.support.hvc import Hvc

from .archives import checksums

pytestmark = [pytest.mark.system, pytest.mark.needs("qemu-system-x86_64")]

LAB = """
cluster = { name = "REAL", timing = "lab" }
node = [{ name = "HV-1" }]
lun = [{ id = 2, size = "256 MiB" }]
volume = [{ name = "Volume1", lun = 2 }]
vm = [{ name = "Guest", volume = "Volume1", memory = "32 MiB", image = "boot.raw" }]
"""


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[GuestLab]:
    lab = GuestLab(Hvc(tmp_path), "REAL")
    (tmp_path / "boot.raw").write_bytes(boot_image())
    try:
        assert lab.hvc("up", "--trust", str(lab.write_file(LAB))).returncode == Exit.OK
        yield lab
    finally:
        lab.run("down", "--purge")


def without_record(directory: LabDir) -> bytes:
    """Make a stopped lab look like one of the oldest format, and return its record."""
    record = directory.applied.read_bytes()
    directory.applied.unlink()
    directory.format.write_text(str(OLDEST_FORMAT))
    return record


def test_lab_with_an_old_saved_state_is_refused_until_the_vm_was_started(lab: GuestLab) -> None:
    directory = LabDir(lab.folder)
    lab.ok("power", "Guest", "save")
    lab.ok("down")
    record = without_record(directory)
    before = checksums(directory.path)
    refused = lab.hvc("up", "REAL.toml")
    assert (refused.returncode, "the saved state of Guest" in refused.stderr) == (Exit.REFUSED, True)
    assert checksums(directory.path) == before

    directory.applied.write_bytes(record)
    assert lab.hvc("up", "REAL.toml").returncode == Exit.OK
    lab.ok("power", "Guest", "start")
    lab.ok("down")
    without_record(directory)
    (lab.hvc.folder / "boot.raw").unlink()  # the disk has its copy
    upgraded = lab.hvc("up", "--trust", "REAL.toml")
    assert upgraded.returncode == Exit.OK, upgraded.stderr


def test_guests_of_another_version_lose_their_power_only_on_request(lab: GuestLab) -> None:
    LabDir(lab.folder).format.write_text(str(FORMAT - 1))
    refused = lab.run("down")
    assert (refused.returncode, "--turn-off" in refused.stderr) == (Exit.REFUSED, True)
    assert marked(lab.folder)
    lab.ok("down", "--turn-off")
    assert marked(lab.folder) == []
