"""A host's own drive does not depend on the cluster, with real PowerShell."""

import pytest

from tests.clients.powershell.scripts import (
    HERE,
    assert_passes,
)
from tests.support.client_lab import client_lab

pytestmark = [pytest.mark.system, pytest.mark.needs("pwsh")]


def test_vm_on_an_own_drive_outlives_volumes_the_cluster_and_wiped_hosts() -> None:
    with client_lab(HERE / "own_drive.toml") as lab:
        assert_passes(lab.run_powershell(HERE / "own_drive.ps1", node="HV1", timeout=280))
        hosts = ("HV1", "HV2", "HV3")
        for step in (lab.kill, lab.wipe, lab.start):
            for host in hosts:
                step(host)
        lab.new_cluster("Rebuilt")
        assert [vm.name for vm in lab.status().unregistered_vms] == ["Local"]


def test_file_on_an_own_drive_has_its_current_data_without_quorum_and_after_forced_quorum() -> None:
    with client_lab(HERE / "own_drive.toml") as lab:
        assert_passes(lab.run_powershell(HERE / "own_drive_recovery.ps1", node="HV1", timeout=280))
