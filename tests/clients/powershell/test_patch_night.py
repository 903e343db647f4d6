"""Drains, updates and the example script when live migrations fail or hang, with real PowerShell."""

import subprocess
import textwrap
from collections.abc import Iterator
from pathlib import Path

import pytest

from hvcluster_client import Lab
from hvcluster_client.process import find_hvc
from model.cluster.properties import PROFILES
from tests.clients.powershell.sandbox import sandboxed
from tests.clients.powershell.scripts import HERE, assert_passes
from tests.repo.tree import ROOT
from tests.support.client_lab import client_lab
from tests.support.patch_night import (
    FOLLOWS_ITS_VOLUME,
    allow_live_migration,
    assert_at_rest,
    incarnations,
    patch_lab,
    restarted_since,
)

pytestmark = [pytest.mark.system, pytest.mark.needs("pwsh")]

SCRIPT = f"& '{ROOT}/examples/powershell/Invoke-PatchNight.ps1'"
EXAMPLE = f"{SCRIPT} -TimeoutSeconds 8"


@pytest.fixture
def lab() -> Iterator[Lab]:
    with patch_lab() as started:
        yield started


@pytest.mark.needs("docker")
@pytest.mark.parametrize(
    ("fault", "reason"), [("fails", "the drain failed"), ("hangs", "timed out waiting for the drain")]
)
def test_example_stops_safely_if_a_migration_from_the_second_host_fails_or_hangs(
    lab: Lab, fault: str, reason: str
) -> None:
    """The VM of HV1 is moved away first, so that the fault can be there from the start."""
    lab.move("Web", to="HV3")
    if fault == "hangs":
        lab.hang_migrations("HV2")
    else:
        allow_live_migration(lab, allowed=False)
    before, vms = incarnations(lab), [(vm.owner, vm.fencing_token) for vm in lab.groups()]
    with sandboxed(lab, "HV3", "-Command", EXAMPLE) as process:
        assert process.communicate(timeout=120) == (f"HV1 is drained\nHV1 is patched\nStopped at HV2: {reason}\n", "")
        assert process.returncode == 1
    assert_at_rest(lab)
    assert restarted_since(lab, before) == {"HV1"}
    assert [(vm.owner, vm.fencing_token) for vm in lab.groups()] == vms


@pytest.mark.needs("docker")
def test_example_stops_safely_if_the_failback_from_the_second_host_hangs(lab: Lab) -> None:
    lab.set_group("Web", settings={"possible": ["HV1", "HV2"]})
    lab.hang_migrations("HV2")
    with sandboxed(lab, "HV3", "-Command", EXAMPLE) as process:
        assert process.communicate(timeout=120) == (
            "HV1 is drained\nStopped at HV1: timed out waiting for the failback\n",
            "",
        )
    assert_at_rest(lab)


@pytest.mark.needs("docker")
def test_example_fails_if_a_vm_cannot_return(lab: Lab) -> None:
    """The VM moves once more after the drain, so only the script tries to move it back."""
    restrict = "Get-ClusterResource 'Virtual Machine Web' | Set-ClusterOwnerNode -Owners HV2, HV3"
    install = f"{{ {restrict}; $null = Move-ClusterVirtualMachineRole Web }}"
    with sandboxed(lab, "HV3", "-Command", f"{SCRIPT} -Install {install}") as process:
        output, _ = process.communicate(timeout=120)
    assert (process.returncode, output.startswith("HV1 is drained\nStopped at HV1: ")) == (1, True), output
    assert "possible owner" in output
    assert_at_rest(lab)


@pytest.mark.needs("docker")
def test_example_fails_if_a_failback_is_cancelled_and_its_own_move_hangs(lab: Lab) -> None:
    lab.set_group("Web", settings={"possible": ["HV1", "HV2"]})
    lab.hang_migrations("HV2")
    with sandboxed(lab, "HV3", "-Command", f"{SCRIPT} -TimeoutSeconds 15") as process:
        lab.wait_until(lambda _: lab.vm("Web").moving_to == "HV1", "the failback of Web", timeout=120)
        lab.cancel_move("Web")
        output = "HV1 is drained\nStopped at HV1: timed out waiting for Web to return\n"
        assert (process.communicate(timeout=120), process.returncode) == ((output, ""), 1)
    assert_at_rest(lab)


@pytest.mark.needs("docker")
@pytest.mark.parametrize(("good_starts", "status"), [(2, 1), (100, 0)])
def test_example_checks_a_role_that_is_partly_online(tmp_path: Path, good_starts: int, status: int) -> None:
    """The role's third start is that of its failback."""
    script = tmp_path / "service.py"
    script.write_text(
        textwrap.dedent(f"""
        def online(properties):
            with open({str(tmp_path / "starts")!r}, "a") as starts:
                starts.write("x")
                return starts.tell() <= {good_starts}
        """)
    )
    text = f"""
    cluster = {{ name = "PARTLY", profile = "ws2022", timing = "lab" }}
    node = [{{ name = "HV1" }}, {{ name = "HV2" }}, {{ name = "HV3" }}]

    [[group]]
    name = "Agent"
    lun = []
    owner = "HV3"
    resource = [
      {{ name = "Service", type = "Generic Script", properties = {{ script_file = "{script}" }} }},
      {{ name = "Spare", type = "Network Name" }},
    ]
    """
    with client_lab(textwrap.dedent(text), trust=True) as lab:
        lab.offline("Spare")
        with sandboxed(lab, "HV1", "-Command", f"{SCRIPT} -TimeoutSeconds 60") as process:
            output, _ = process.communicate(timeout=240)
    assert (process.returncode, "HV2 is patched" in output, "Stopped at HV3" in output) == (status, True, status == 1)


@pytest.mark.needs("docker")
@pytest.mark.parametrize("profile", PROFILES[1:])
def test_example_patches_the_owner_of_the_built_in_groups_in_every_version_with_drains(profile: str) -> None:
    text = f"""
    cluster = {{ name = "VERSIONS", profile = "{profile}", timing = "lab" }}
    node = [{{ name = "HV1" }}, {{ name = "HV2" }}]
    witness = {{ kind = "file-share" }}
    lun = [{{ id = 1, size = "1 GiB" }}]
    volume = [{{ name = "Volume1", lun = 1 }}]
    vm = [{{ name = "Web", volume = "Volume1", size = "16 MiB", memory_mb = 128, owner = "HV2" }}]
    """
    move = "if ((Get-ClusterGroup 'Cluster Group').OwnerNode.Name -ne 'HV2') { Move-ClusterGroup 'Cluster Group' }"
    with client_lab(textwrap.dedent(text)) as lab:
        assert lab.run_powershell(move).returncode == 0
        with sandboxed(lab, "HV1", "-Command", f"{SCRIPT} -TimeoutSeconds 60") as process:
            output, _ = process.communicate(timeout=240)
        assert (process.returncode, output, lab.vm("Web").owner) == (0, "HV2 is drained\nHV2 is patched\n", "HV2")


@pytest.mark.needs("docker")
def test_example_moves_back_a_vm_that_has_followed_its_volume_since_the_drain() -> None:
    in_east = "(Get-ClusterGroup App).OwnerNode.Name -like 'E*'"
    install = f"{{ Wait-HvcCondition {{ {in_east} }} -TimeoutSeconds 100 }}"
    with client_lab(FOLLOWS_ITS_VOLUME) as lab:
        with sandboxed(lab, "W1", "-Command", f"{SCRIPT} -Install {install}") as process:
            output = "E1 is drained\nE1 is patched\nE2 is drained\nE2 is patched\n"
            assert (process.communicate(timeout=240), process.returncode) == ((output, ""), 0)
        assert lab.vm("App").owner == "E1"


@pytest.mark.needs("docker")
@pytest.mark.parametrize(("runs_on", "state"), [("HV1", "Paused"), ("HV3", "Paused"), ("HV3", "Unavailable")])
def test_example_moves_no_vm_while_a_coordinator_is_stalled(lab: Lab, runs_on: str, state: str) -> None:
    """All VMs are on the coordinator, so only the volume's `state` on the other nodes shows the fault."""
    lab.move("Mail", to="HV1")
    lab.move("SQL", to="HV1")
    lab.move_csv("Volume1", to="HV1")
    before = incarnations(lab)
    lab.stall_coordinator("Volume1")
    wait = f"Wait-HvcCondition {{ (Get-ClusterSharedVolumeState).StateInfo -contains '{state}' }} -TimeoutSeconds 100"
    assert lab.run_powershell(wait, timeout=120).stderr == ""
    with sandboxed(lab, runs_on, "-Command", EXAMPLE) as process:
        output, _ = process.communicate(timeout=120)
    assert (process.returncode, output.endswith("timed out waiting for the storage to work\n")) == (1, True)
    assert restarted_since(lab, before) == set()
    web = next(group for group in lab.status().groups if group.name == "Web")
    assert (web.owner, web.served) == ("HV1", True)


@pytest.mark.needs("docker")
@pytest.mark.parametrize("link", ["network", "bus:B"])
def test_example_moves_no_vm_while_a_host_has_a_disconnected_adapter(lab: Lab, link: str) -> None:
    """HV3 has no VM, and the VMs have no network of their own, so nothing but the adapter shows the fault."""
    before = incarnations(lab)
    lab.cut("HV3", links=[link])
    noticed = "(Get-NetAdapter -CimSession HV3).Status -contains 'Disconnected'"
    assert lab.run_powershell(f"Wait-HvcCondition {{ {noticed} }} -TimeoutSeconds 100", timeout=120).stderr == ""
    with sandboxed(lab, "HV2", "-Command", EXAMPLE) as process:
        output = "Stopped at HV1: timed out waiting for the network adapters to connect\n"
        assert (process.communicate(timeout=120), process.returncode) == ((output, ""), 1)
    assert restarted_since(lab, before) == set()
    assert lab.vm("Web").owner == "HV1"
    assert_at_rest(lab)


@pytest.mark.needs("docker")
def test_example_restarts_no_host_on_which_a_vm_without_a_role_runs(lab: Lab) -> None:
    add = [find_hvc(), "add", "vm", "Solo", "--no-role", "--node", "HV1", "--set", "Memory.Startup=64MB"]
    subprocess.run([*add, "--state", str(lab.state_dir)], timeout=120, check=True)
    before = incarnations(lab)
    with sandboxed(lab, "HV3", "-Command", SCRIPT) as process:
        output = "Stopped at HV1: a restart would stop Solo\n"
        assert (process.communicate(timeout=120), process.returncode) == ((output, ""), 1)
    assert restarted_since(lab, before) == set()
    assert_at_rest(lab)


@pytest.mark.needs("docker")
@pytest.mark.parametrize(
    ("action", "reason"),
    [("Start-VM Solo -ComputerName HV1", "a restart would stop Solo"), ("Resume-ClusterNode HV1", "no longer drained")],
)
def test_example_restarts_no_host_that_was_put_to_use_during_the_installation(
    lab: Lab, action: str, reason: str
) -> None:
    add = [find_hvc(), "add", "vm", "Solo", "--no-role", "--no-start", "--node", "HV1", "--set", "Memory.Startup=64MB"]
    subprocess.run([*add, "--state", str(lab.state_dir)], timeout=120, check=True)
    before = incarnations(lab)
    with sandboxed(lab, "HV3", "-Command", f"{SCRIPT} -Install {{ $null = {action} }}") as process:
        output, _ = process.communicate(timeout=120)
    assert (process.returncode, output.endswith(f"{reason}\n")) == (1, True), output
    assert restarted_since(lab, before) == set()


@pytest.mark.needs("docker")
@pytest.mark.parametrize(("nodes", "dynamic", "restarted"), [(2, 0, set()), (2, 1, {"HV1"}), (3, 0, {"HV1", "HV3"})])
def test_example_restarts_only_hosts_whose_vote_can_be_spared(nodes: int, dynamic: int, restarted: set[str]) -> None:
    with patch_lab(nodes, "" if dynamic else "dynamic_quorum = false\ndynamic_witness = false") as lab:
        before = incarnations(lab)
        with sandboxed(lab, "HV2", "-Command", SCRIPT) as process:
            _, errors = process.communicate(timeout=180)
        assert (process.returncode, errors) == (0 if restarted else 1, "")
        assert restarted_since(lab, before) == restarted
        assert_at_rest(lab)


def test_cmdlets_show_a_drain_that_fails_or_hangs(lab: Lab) -> None:
    """See failed_drain.ps1."""
    lab.hang_migrations("HV2")
    assert_passes(lab.run_powershell(HERE / "failed_drain.ps1", node="HV3", timeout=240))


def test_cau_cmdlets_restart_hosts_and_report_each_run(lab: Lab) -> None:
    """See cau.ps1."""
    assert_passes(lab.run_powershell(HERE / "cau.ps1", node="HV3", timeout=240))
    assert_at_rest(lab)


def test_session_sees_the_update_of_another_process_until_that_is_killed(lab: Lab) -> None:
    def output_of(script: str) -> list[str]:
        done = lab.run_powershell(script, node="HV3")
        assert (done.returncode, done.stderr) == (0, "")
        return done.stdout.splitlines()

    lab.hang_migrations("HV1")
    with subprocess.Popen([find_hvc(), "update", "--state", str(lab.state_dir), "HV1", "HV2"]) as update:
        try:
            lab.wait_until(lambda _: lab.vm("Web").moving_to, "the migration of Web")
            script = '"$((Get-CauRun -WaitForStart).NodeStatusNotifications)"; @(Get-CauReport).Count'
            assert output_of(script) == ["HV1: Suspending HV2: Waiting", "0"]
        finally:
            update.kill()
    script = '"$(Get-CauRun)"; (Get-CauReport -Detailed).ClusterResult | % { $_.Status; "$($_.NodeResults)" }'
    assert output_of(script) == ["RunNotInProgress", "Canceled", "HV1: Canceled HV2: Canceled"]
