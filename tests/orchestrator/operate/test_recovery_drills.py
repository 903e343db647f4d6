"""The drills of the guide to disaster recovery that need neither QEMU nor containers."""

import json
from pathlib import Path

import pytest

from tests.support.hvc import Hvc
from tests.support.recovery_drills import drill

pytestmark = pytest.mark.system


@pytest.mark.needs("curl")
@pytest.mark.parametrize("heading", ["Force quorum on an outdated node", "Lose all hosts"])
def test_drill_keeps_the_data_and_ends_with_a_healthy_lab(heading: str, tmp_path: Path) -> None:
    with drill(heading, tmp_path):
        status = json.loads(Hvc(tmp_path)("status", "--json", "--wait", "60").stdout)
        assert (status["problems"], status["unregistered_vms"]) == ([], [])
