"""WinRM in containers: the compose profile, and restarts that would reach the machine if their guard were broken."""

import asyncio
import contextlib
import subprocess
import sysconfig
from pathlib import Path

import pytest

from frontends.powershell.build import built
from orchestrator.driver.compose import remove
from runtime.process import ports
from tests.docker import engine, restart_over_winrm
from tests.frontends.winrm.lab import ansible
from tests.support.hvc import Hvc

PROJECT = f"{engine.PREFIX}-winrm"

pytestmark = [pytest.mark.system, pytest.mark.needs("docker", "pwsh")]


@pytest.fixture(scope="module")
def pshome(image: str) -> Path:
    """Return PowerShell's folder."""
    return (built() / "bin/powershell").readlink().parent


def test_restart_computer_restarts_the_node_in_every_kind_of_shell(pshome: Path) -> None:
    """The whole lab runs in one container without privileges or a network."""
    command = ["docker", "run", "--rm", "--init", "--name", PROJECT]
    command += ["--cap-drop=ALL", "--security-opt=no-new-privileges", "--network=none"]
    command += ["--env=HVC_PWSH=/opt/powershell/pwsh", "--env=DOTNET_SYSTEM_GLOBALIZATION_INVARIANT=1"]
    mounts = {
        pshome: "/opt/powershell",
        sysconfig.get_path("purelib"): "/clients",
        restart_over_winrm.__file__: "/t.py",
    }
    command += [f"--volume={source}:{target}:ro" for source, target in mounts.items()]
    command += [engine.IMAGE, "python", "/t.py", "/clients"]
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=500, check=False)
    finally:
        subprocess.run(["docker", "rm", "--force", PROJECT], capture_output=True, timeout=60, check=False)
    assert done.stdout.split() == ["restarted"] * 4, done.stderr


def _free_range(count: int) -> str:
    first = next(port for port in ports.free(50) if all(ports.is_free(port + at) for at in range(count)))
    return f"{first}-{first + count - 1}"


def test_compose_profile_serves_ansible_and_follows_its_nodes(
    pshome: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One node is paused and one is killed. The nodes' containers cannot reach the endpoints."""
    monkeypatch.setenv("HVC_PSHOME", str(pshome))
    monkeypatch.setenv("HVC_WINRM_PORTS", _free_range(3))
    hvc = Hvc(tmp_path)
    with contextlib.ExitStack() as stack:
        stack.callback(lambda: asyncio.run(remove(PROJECT, "--profile", "winrm", "-f", f"{engine.ROOT}/compose.yaml")))
        engine.compose(PROJECT, "--profile", "winrm", "up", "-d", "--no-build", "--wait", "--wait-timeout", "240")
        listed = hvc("get", "inventory", "--compose", "--project", PROJECT)
        assert listed.returncode == 0, listed.stderr

        def run(hosts: str, script: str, *options: str) -> str:
            return ansible(hvc, "ansible", listed.stdout, hosts, "-m", "raw", "-a", script, *options).stdout

        assert "HyperV-2 of 3" in run("HyperV-2", '"$env:COMPUTERNAME of $((Get-ClusterNode).Count)"')
        connect = "exec 3<>/dev/tcp/winrm/15985"
        assert "refused" in engine.compose(PROJECT, "exec", "-T", "hyperv-1", "bash", "-c", connect, status=1)
        engine.compose(PROJECT, "pause", "hyperv-2")
        assert "timed out" in run("HyperV-2", "1", "-e", "ansible_psrp_read_timeout=2")
        engine.compose(PROJECT, "kill", "hyperv-3")
        assert "UNREACHABLE" in run("HyperV-3", "1")
        assert "HyperV-1 lives" in run("HyperV-1", '"$env:COMPUTERNAME lives"')
