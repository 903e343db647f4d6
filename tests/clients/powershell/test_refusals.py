"""What a user is told after a mistake or an operator's choice, and whether the remedy works as printed."""

import json
import re
from collections.abc import Iterator

import pytest

from frontends.api.remedies import for_powershell
from frontends.cli import run
from hvcluster_client import Lab
from tests.clients.powershell.scripts import HERE
from tests.support.client_lab import client_lab

pytestmark = [pytest.mark.system, pytest.mark.needs("pwsh")]


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with client_lab((HERE / "small.toml").read_text().replace("ws2022", "ws2012r2")) as started:
        yield started


def test_offline_cluster_group_is_shown_by_name_and_next_to_healthy(
    lab: Lab, capsys: pytest.CaptureFixture[str]
) -> None:
    def hvc(*words: str) -> str:
        assert run([*words, "--state", str(lab.state_dir)]) == 0
        return capsys.readouterr().out

    for name, note in (("Cluster Disk 1", "the witness was taken"), ("Cluster Group", "Cluster Group was taken")):
        hvc("offline", name)
        for command in (["wait"], ["status"], ["status", "--check"]):
            verdict = " ".join(hvc(*command).split("\n\n")[0].split())
            assert "is healthy" in verdict
            assert note in verdict
    for kind, name in (("group", "Cluster Group"), ("resource", "Cluster Name")):
        assert [row["effective_state"] for row in json.loads(hvc("get", kind, name, "--json"))] == ["OFFLINE"]
        assert name in hvc("get", kind, name, "-o", "wide")
    hvc("online", "Cluster Group")
    assert "offline" not in hvc("wait")


def test_property_of_a_later_version_is_refused_with_the_profile(lab: Lab) -> None:
    script = """
        foreach ($name in 'ResiliencyLevel', 'ResiliencyDefaultPeriod', 'QuarantineThreshold') {
            try { (Get-Cluster).$name = 1 } catch { "$_" }
        }"""
    errors = lab.run_powershell(script).stdout.splitlines()
    assert ["ws2012r2" in error and "profile =" in error for error in errors] == [True] * 3


def test_erasing_a_former_roles_disk_is_suggested_only_if_it_helps_and_works_as_printed(
    lab: Lab, capsys: pytest.CaptureFixture[str]
) -> None:
    script = """
        $null = Get-ClusterAvailableDisk | Add-ClusterDisk
        $null = Add-ClusterFileServerRole -Name Files -Storage 'Cluster Disk 3'
        Remove-ClusterGroup Files -Force -RemoveResources
        try { Add-ClusterSharedVolume 'Cluster Disk 3' -ErrorAction Stop } catch { "$_" }
        '---'
        try { Set-ClusterQuorum -DiskWitness 'Cluster Disk 3' -ErrorAction Stop } catch { "$_" }"""
    for error in lab.run_powershell(script, timeout=120).stdout.split("---"):
        assert "use another LUN" in error
        assert "Clear-Disk" not in error

    add_vm = ["add", "vm", "New", "--storage", "3", "--state", str(lab.state_dir)]
    assert run(add_vm) != 0
    remove, erase = re.findall("`(.*?)`", for_powershell(capsys.readouterr().err))
    done = lab.run_powershell(f"$ErrorActionPreference = 'Stop'; {remove} -Force; {erase} -Confirm:$false", timeout=120)
    assert done.returncode == 0, done.stderr
    assert run(add_vm) == 0


@pytest.mark.parametrize(
    ("command", "parameter"),
    [
        ("Remove-ClusterNode HV2", "-Force"),
        ("Checkpoint-VM Web -Passthru | Restore-VMSnapshot", "-Confirm:$false"),
    ],
)
def test_prompt_without_a_terminal_names_the_parameter_that_skips_it(lab: Lab, command: str, parameter: str) -> None:
    done = lab.run_powershell(f"try {{ {command} }} catch {{ ''; $_.FullyQualifiedErrorId; $_.Exception.Message }}")
    assert "ConfirmationRequired" in done.stdout, done.stderr
    assert parameter in done.stdout
