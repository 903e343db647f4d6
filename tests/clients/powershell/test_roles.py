"""Roles with resources, created and changed by scripts."""

import pytest

from tests.clients.powershell.scripts import HERE, assert_passes
from tests.support.client_lab import client_lab

pytestmark = [pytest.mark.system, pytest.mark.needs("pwsh")]


def test_file_server_that_is_built_from_bare_hosts_keeps_its_file() -> None:
    """See file_server.ps1."""
    with client_lab(HERE.parents[2] / "examples/labs/bare-hosts.toml") as lab:
        assert_passes(lab.run_powershell(HERE / "file_server.ps1", node="HyperV-1", timeout=280))


def test_script_changes_resources_and_files_but_cannot_run_a_command() -> None:
    """See roles.ps1."""
    with client_lab(HERE / "bare.toml") as lab:
        assert_passes(lab.run_powershell(HERE / "roles.ps1", node="HV1", timeout=280))


def test_sessions_that_share_files_of_a_file_server_lose_no_write() -> None:
    """See role_files.ps1."""
    with client_lab(HERE / "bare.toml") as lab:
        assert_passes(lab.run_powershell(HERE / "role_files.ps1", node="HV1", timeout=280))
