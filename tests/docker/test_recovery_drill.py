"""The drill of the guide to disaster recovery that runs in containers."""

from pathlib import Path

import pytest

from tests.docker import engine
from tests.support.recovery_drills import drill

pytestmark = [pytest.mark.system, pytest.mark.needs("docker", "curl")]


def test_restored_vhd_has_only_the_records_of_the_backup(image: str, tmp_path: Path) -> None:
    with drill("Restore a VHD", tmp_path, HVC_IMAGE=image, HVC_PROJECT=f"{engine.PREFIX}-drill") as outputs:
        assert outputs[-1].split() == ["backed-up"]
