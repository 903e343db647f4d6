"""A real VM as the Python client, the HTTP API and PowerShell show it."""

import socket
from collections.abc import Iterator

import pytest

from hvcluster_client import Lab
from tests.echo_guest import ECHO_IMAGE
from tests.support.echo_lab import LAB, echo
from tests.support.timing import REAL_VM_DETECTION_S, WAIT_S, patient

pytestmark = [pytest.mark.system, pytest.mark.needs("qemu-system-x86_64")]


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    folder = tmp_path_factory.mktemp("client")
    (folder / "lab.toml").write_text(patient(LAB, REAL_VM_DETECTION_S))
    (folder / "echo.raw").write_bytes(ECHO_IMAGE)
    with Lab.up(folder / "lab.toml", trust=True, timeout=WAIT_S) as made:
        yield made


def test_endpoint_reaches_the_guest_after_a_kill_and_a_reset(lab: Lab) -> None:
    vm, endpoint = lab.vm("Echo"), lab.endpoint("Echo", 7)
    assert vm.address is None
    assert vm.owner is not None
    lab.kill(vm.owner)
    lab.wait_until_online("Echo", not_on=vm.owner, timeout=WAIT_S)
    lab.reset(timeout=WAIT_S)
    with socket.create_connection(endpoint, WAIT_S) as connection:
        assert echo(connection, b"hello") == b"hello"


@pytest.mark.needs("pwsh")
def test_cmdlets_report_the_missing_agent_move_the_guest_and_take_a_checkpoint(lab: Lab) -> None:
    owner = lab.vm("Echo").owner
    script = """
        $vm = Get-VM Echo
        "$($vm.State) $($vm.Heartbeat) $($vm.MemoryAssigned / 1MB)"
        (Checkpoint-VM Echo running -Passthru).Name
        $null = Move-ClusterVirtualMachineRole Echo -MigrationType Live
    """
    with socket.create_connection(lab.endpoint("Echo", 7), WAIT_S) as connection:
        assert echo(connection, b"before") == b"before"
        done = lab.run_powershell(script, node=owner, timeout=240)
        assert echo(connection, b"moved") == b"moved"
    assert done.stdout.startswith("Running NoContact 32\nrunning\n"), done.stderr
    assert lab.vm("Echo").owner != owner


@pytest.mark.needs("pwsh")
def test_cmdlet_warns_of_a_power_cut(lab: Lab) -> None:
    script = "(Stop-VM Echo -TurnOff -Force 3>&1).Message; Start-VM Echo"
    done = lab.run_powershell(script, node=lab.vm("Echo").owner, timeout=240)
    assert done.stdout.startswith("Echo was turned off, not shut down"), done.stderr
