"""The drill of the guide to disaster recovery that has a real VM."""

from pathlib import Path

import pytest

from tests.echo_guest import ECHO_IMAGE
from tests.support.recovery_drills import drill
from tests.support.waiting import until

pytestmark = pytest.mark.system


@pytest.mark.needs("qemu-system-x86_64", "curl")
def test_real_vm_boots_from_its_lun_in_another_lab(tmp_path: Path) -> None:
    (tmp_path / "app.img").write_bytes(ECHO_IMAGE)
    with drill("Move a LUN to another lab", tmp_path):
        # The guest prints B when it boots.
        until(lambda: any("B" in file.read_text() for file in tmp_path.glob("state/**/console/App/*")))
