"""The FailoverClusters module and `hvc pwsh`, with real PowerShell. The tests share one lab, and run in order."""

import os
import re
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from analysis.importer.export_file import SCRIPT
from frontends.cli import run
from frontends.powershell import build, table
from hvcluster_client import Lab
from hvcluster_client.process import find_hvc
from model.errors import Exit
from model.lab import lab_file
from model.values import replace
from tests.clients.powershell.sandbox import sandboxed
from tests.clients.powershell.scripts import HERE, assert_passes
from tests.repo.tree import ROOT
from tests.support.client_lab import client_lab
from tests.support.timing import patient


@pytest.fixture(scope="module")
def shared_lab() -> Iterator[Lab]:
    with client_lab(HERE / "lab.toml", trust=True) as lab:
        yield lab


@pytest.fixture
def lab(shared_lab: Lab) -> Lab:
    shared_lab.reset(timeout=120)
    for name, host in (("Web", "HV1"), ("SQL [1]", "HV2"), ("Shop", "HV4")):  # a reset leaves roles where they are
        if shared_lab.vm(name).owner != host:
            shared_lab.move(name, to=host)
    return shared_lab


@pytest.mark.system
@pytest.mark.needs("pwsh")
def test_cmdlets_that_read_have_windows_types_pipelines_and_errors(lab: Lab) -> None:
    """See read.ps1."""
    assert_passes(lab.run_powershell(HERE / "read.ps1", timeout=240))


@pytest.mark.system
@pytest.mark.needs("pwsh")
def test_export_of_a_lab_imports_as_an_equivalent_lab(lab: Lab, tmp_path: Path) -> None:
    """`hvc import` leaves out roles other than VMs, and always writes Windows' timing."""
    done = lab.run_powershell(SCRIPT, "-Path", str(tmp_path / "cluster.json"))
    gaps = {line.partition(":")[0] for line in done.stderr.splitlines()[1:]}
    assert (done.returncode, gaps) == (0, {"  The property VMHost.LogicalProcessorCount"}), "the lab file omits it"
    assert "WARNING" not in done.stdout
    assert run(["import", str(tmp_path / "cluster.json"), str(tmp_path / "lab.toml")]) == Exit.OK

    def essentials(file: Path) -> object:
        found = lab_file.parse(file.read_text())
        sizes = {lun.id: lun.size_bytes for lun in found.luns}
        return (
            found.name,
            replace(found.properties, time_scale=1.0, connection_loss_detection=False),
            found.witness_lun is None,
            [(node.id, node.name, node.weight, node.memory_mb) for node in found.nodes],
            [(volume.name, sizes[volume.lun]) for volume in found.volumes],
            sorted(
                (vm.name, vm.role.vm.memory_mb, vm.role.preferred, vm.role.possible, vm.role.policy) for vm in found.vms
            ),
            found.rules,
        )

    original = tmp_path / "original.toml"
    original.write_text(patient((HERE / "lab.toml").read_text()))
    assert essentials(tmp_path / "lab.toml") == essentials(original)


@pytest.mark.system
@pytest.mark.needs("pwsh")
def test_session_looks_like_a_node_and_passes_arguments_input_and_status(lab: Lab) -> None:
    """See session.ps1."""
    done = lab.run_powershell(HERE / "session.ps1", "-Label", "two words", "-NoLogo", node="hv2", input="from stdin\n")
    assert_passes(done, status=7)


@pytest.mark.system
@pytest.mark.needs("pwsh")
def test_hvc_pwsh_serves_the_api_itself_and_leaves_nothing_behind(lab: Lab, tmp_path: Path) -> None:
    """Without --api, the command has its own API and drive for as long as PowerShell runs."""
    command = [find_hvc(), "pwsh", "--state", str(lab.state_dir), "-NoLogo", "-c", "(Get-Cluster).Name; $env:HVC_API"]
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    done = subprocess.run(command, env=environment, input="", capture_output=True, text=True, timeout=120, check=True)
    name, api = done.stdout.split()
    assert (name, done.stderr) == ("PS", "")
    assert not list(tmp_path.glob("hvcluster-*"))
    assert run(["pwsh", "--api", api, "-c", "1"]) == Exit.UNREACHABLE


@pytest.mark.system
@pytest.mark.needs("pwsh", "docker")
def test_sandboxed_session_writes_and_reads_disk_files(lab: Lab) -> None:
    with sandboxed(lab, "HV3", "-Command", "(New-VHD /tmp/disk.vhdx 8MB).Size / 1MB") as process:
        assert process.communicate(timeout=240) == ("8\n", "")


@pytest.mark.system
@pytest.mark.needs("pwsh", "docker")
def test_no_spelling_of_restart_computer_reaches_the_machine(lab: Lab) -> None:
    """See shutdown.ps1."""
    with sandboxed(lab, "ghost", "-File", str(HERE / "shutdown.ps1")) as process:
        assert process.communicate(timeout=240) == ("done\n", "")


@pytest.mark.system
@pytest.mark.needs("pwsh", "docker")
def test_patch_night_stops_before_a_restart_if_another_host_is_killed(lab: Lab) -> None:
    """HV1 is restarted. HV3 dies while HV2 is drained, so HV2 is resumed without a restart, and no VM stays down."""
    before = {node.name: node.incarnation for node in lab.nodes()}
    script = f"& '{ROOT}/examples/powershell/Invoke-PatchNight.ps1' -Install {{ $null = [Console]::In.ReadLine() }}"
    with sandboxed(lab, "HV4", "-Command", script) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        print(file=process.stdin, flush=True)
        lines = [process.stdout.readline().strip() for _ in range(3)]
        assert lines == ["HV1 is drained", "HV1 is patched", "HV2 is drained"]
        lab.kill("HV3")
        lab.wait_until(lambda status: status.nodes[2].state == "DOWN", "HV3 to be down")
        assert process.communicate("\n", timeout=120) == ("Stopped at HV2: HV3 is not up\n", "")
        assert process.returncode == 1
    assert {node.name for node in lab.nodes() if node.incarnation != before[node.name]} == {"HV1"}
    assert lab.node("HV2").state == "UP"
    for name in ("Web", "SQL [1]"):
        lab.wait_until_online(name, not_on="HV3")


@pytest.mark.system
@pytest.mark.needs("pwsh", "docker")
def test_remote_command_that_restarts_its_own_node_returns_before_its_session_ends(lab: Lab) -> None:
    """Scripts use `Invoke-Command NODE { Restart-Computer }`, which succeeds on Windows."""
    before = lab.node("HV3").incarnation
    script = f""". '{HERE}/Assert.ps1'; $session = New-PSSession HV3
        Assert-Reported script-outlives-node {{
            Invoke-Command $session {{ Restart-Computer -Force; $null = New-PSSessionOption; 'returned' }} | Out-Host
        }}
        Wait-Until {{ $session.State -eq 'Broken' }}"""
    with sandboxed(lab, "HV3", "-Command", script) as process:
        assert process.communicate(timeout=120) == ("returned\n", "")
    lab.wait()
    assert lab.node("HV3").incarnation != before


@pytest.mark.system
@pytest.mark.needs("pwsh", "docker")
def test_scheduled_shutdown_can_be_aborted_and_outlives_its_session(lab: Lab) -> None:
    """See shutdown_timer.ps1, whose last command schedules a restart of HV3."""
    before = lab.node("HV3").incarnation
    with sandboxed(lab, "HV3", "-File", str(HERE / "shutdown_timer.ps1")) as process:
        assert process.communicate(timeout=240) == ("done\n", "")
    lab.wait_until(lambda status: status.nodes[2].incarnation not in (before, None), "HV3 to restart", timeout=120)


@pytest.mark.system
@pytest.mark.needs("pwsh")
def test_fault_cmdlets_inject_and_repair_faults(lab: Lab) -> None:
    """See faults.ps1."""
    assert_passes(lab.run_powershell(HERE / "faults.ps1", node="HV1", timeout=280))


@pytest.mark.system
@pytest.mark.needs("pwsh")
def test_cmdlets_that_act_change_the_cluster() -> None:
    """See act.ps1. It changes settings, so it has a lab of its own."""
    with client_lab(HERE / "lab.toml", trust=True) as lab:
        assert_passes(lab.run_powershell(HERE / "act.ps1", node="HV1", timeout=280))


def test_every_cmdlet_is_tested() -> None:
    modules = {module.name: module.section("cmdlets") for module in table.read_modules(build.SOURCES)}
    scripts = ("read", "act", "storage", "create_cluster", "roles")
    tested = set(re.findall(r"\w+-\w+", "".join((HERE / f"{name}.ps1").read_text() for name in scripts)))
    assert set(modules["FailoverClusters"]) <= tested


def test_missing_powershell_is_reported_with_the_install_command(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The check comes before any lab is needed."""
    monkeypatch.setenv("HVC_PWSH", "/no/such/pwsh")
    assert run(["pwsh", "-c", "1"]) == Exit.NOT_FOUND
    assert "conda-forge powershell" in capsys.readouterr().err


@pytest.mark.system
@pytest.mark.needs("pwsh")
def test_concurrent_first_uses_share_one_build(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Each caller gets the complete build, and no partial one remains."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    with ThreadPoolExecutor() as pool:
        builds = set(pool.map(lambda _: (build.built() / "bin/powershell").resolve(strict=True), range(3)))
    assert len(builds) == len(list(tmp_path.glob("hvcluster/powershell/build-*"))) == 1
