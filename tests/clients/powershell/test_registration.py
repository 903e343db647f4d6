"""A volume that leaves with its VMs, and `Import-VM` in place, with real PowerShell."""

import pytest

from tests.clients.powershell.scripts import (
    HERE,
    assert_passes,
)
from tests.support.client_lab import client_lab

pytestmark = [pytest.mark.system, pytest.mark.needs("pwsh")]


def test_import_vm_registers_the_vms_of_a_volume_that_has_returned() -> None:
    with client_lab(HERE / "file_systems.toml") as lab:
        assert_passes(lab.run_powershell(HERE / "registration.ps1", node="HV1", timeout=280))
        assert lab.status().unregistered_vms == []
