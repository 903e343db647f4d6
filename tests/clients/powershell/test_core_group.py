"""Cluster Group, the witness and Invoke-CauRun, as a script and `hvc why` see them."""

import pytest

from frontends.cli import run
from tests.clients.powershell.scripts import HERE, assert_passes
from tests.support.client_lab import client_lab

pytestmark = pytest.mark.system


@pytest.mark.needs("pwsh")
def test_script_operates_cluster_group_and_updates_every_node(capsys: pytest.CaptureFixture[str]) -> None:
    """See core_group.ps1."""
    with client_lab(HERE / "small.toml") as lab:
        assert_passes(lab.run_powershell(HERE / "core_group.ps1", node="HV1", timeout=280))
        assert [fact.attributes["peer"] for fact in lab.facts(kind=["DRAIN_COMPLETED"])] == ["HV2", "HV1"]

        lab.offline("Cluster Disk 1")
        assert run(["why", "cluster group", "--state", str(lab.state_dir)]) == 0
        first, *history = capsys.readouterr().out.splitlines()
        assert first.startswith("Cluster Group is on HV1: ")
        assert "; Cluster Disk 1 is offline (an operator took it offline)" in first
        assert "the witness: OFFLINE_PENDING to OFFLINE" in history[-1]
