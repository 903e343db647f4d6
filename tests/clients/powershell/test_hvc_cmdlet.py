"""`hvc CMDLET` with real PowerShell. The tests share one small lab."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil
import pytest

from model.errors import Exit
from orchestrator.driver.state import MARK, marked
from runtime.process.process_table import start_time
from tests.support.hvc import Hvc
from tests.support.lab import Lab, running

pytestmark = [pytest.mark.system, pytest.mark.needs("pwsh")]

LAB = """
cluster = { name = "CMDLETS", timing = "lab" }
node = [{ name = "HV1" }, { name = "HV2" }]
lun = [{ id = 1, size = "16 MiB" }, { id = 2, size = "16 MiB" }, { id = 3, size = "16 MiB" }]
witness = { lun = 1 }
vm = [
  { name = "Web shop", lun = 2, owner = "HV1", memory_mb = 128, boot_delay_ms = 100 },
  { name = "Large", lun = 3, memory_mb = 4096, default_move_type = "quick", priority = "no-auto-start" },
]
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    """Every command gets `--lab`, which must take precedence over HVC_LAB."""
    made = Lab(Hvc(tmp_path_factory.mktemp("cmdlets")), "CMDLETS", LAB)
    try:
        made.up()
        made.hvc.environment["HVC_LAB"] = "OTHER"
        yield made
    finally:
        made.run("down", "--purge")


@pytest.mark.smoke
def test_move_clustergroup_moves_a_vm_and_prints_it(lab: Lab) -> None:
    def owner() -> str:
        return str(json.loads(lab.ok("get", "group", "Web shop", "-o", "json"))[0]["owner"])

    target = "HV2" if owner() == "HV1" else "HV1"
    table = lab.ok("Move-ClusterGroup", "Web shop", "-Node", target)
    assert table.split()[-4:] == ["Web", "shop", target, "Online"]
    assert owner() == target


def test_powershell_receives_the_values_that_were_typed(lab: Lab) -> None:
    texts = ["two words", "Bob's", "Bob\u2019s", 'a"b', "$HOME", "$(exit 3); `n", "C:\\x", ""]
    code = "Get-Date >$null; & { param([switch] $Force, $LogName) ConvertTo-Json $Force.IsPresent, $LogName, $args }"
    received = json.loads(lab.ok(code, "-Force:$false", "-LogName", "a b,c,", "2KB", *texts))
    assert received == [False, ["a b", "c", 2048], texts]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("Get-ClusterGroup Missing -ErrorAction Continue", "could not be found"),
        ("Get-ClusterGrop", "not recognized"),
        ("Get-ClusterGroup | Where-Object {", "Missing closing"),
        ("Remove-ClusterNode HV2", "NonInteractive"),
    ],
)
def test_line_that_fails_prints_the_error_and_exits_with_1(lab: Lab, line: str, message: str) -> None:
    done = lab.run(line)
    assert (done.returncode, done.stdout.strip()) == (Exit.FAILED, "")
    assert message in done.stderr


def test_first_error_ends_the_line_and_keeps_earlier_output(lab: Lab) -> None:
    done = lab.run("Get-ClusterNode HV1; Get-ClusterGroup Missing; Get-ClusterNode HV2")
    assert (done.returncode, "HV1" in done.stdout, "HV2" in done.stdout) == (Exit.FAILED, True, False)
    assert done.stderr.startswith("Get-ClusterGroup: ")


def test_file_on_a_node_outlives_the_command(lab: Lab) -> None:
    assert Path(lab.ok("Get-ClusterLog HV1 | Convert-Path").strip()).read_text()


def test_concurrent_sessions_replace_a_killed_api_process_with_one_that_status_shows(lab: Lab) -> None:
    lab.ok("Get-Cluster")
    killed = psutil.Process(json.loads(lab.ok("status", "--json"))["front_ends"]["api"])
    directory = killed.environ()[MARK]
    killed.kill()
    psutil.wait_procs([killed], timeout=30)
    assert "api" not in lab.ok("status")
    with ThreadPoolExecutor() as pool:
        assert list(pool.map(lambda _: lab.ok("(Get-Cluster).Name").strip(), range(3))) == ["CMDLETS"] * 3
    (pid,) = (pid for pid in marked(Path(directory)) if "frontends.api" in psutil.Process(pid).cmdline())
    assert f"api (pid {pid})" in lab.ok("status")


def test_help_needs_no_lab(lab: Lab) -> None:
    done = lab.hvc("help", "suspend-clusternode")
    assert (done.returncode, "-TargetNode" in done.stdout) == (Exit.OK, True), done.stderr


@pytest.mark.conforms("drain")
def test_suspend_clusternode_returns_before_the_drain_unless_wait_is_given(lab: Lab) -> None:
    """Saving the large VM takes 4 s."""
    line = """Start-ClusterGroup Large | ForEach-Object OwnerNode | ForEach-Object {
        ($_ | Suspend-ClusterNode -Drain -Wait).DrainStatus; ($_ | Resume-ClusterNode).State }
        $node = (Get-ClusterGroup Large).OwnerNode
        ($node | Suspend-ClusterNode -Drain).DrainStatus
        Wait-HvcCondition { $node.DrainStatus -eq 'Completed' }
        ($node | Resume-ClusterNode).State"""
    assert lab.ok(line).split() == ["Completed", "Up", "InProgress", "Up"]


def test_down_ends_the_api_process(tmp_path: Path) -> None:
    with running(Lab(Hvc(tmp_path), "CMDLETS", LAB)) as lab:
        lab.ok("Get-Cluster")
        pid = json.loads(lab.ok("status", "--json"))["front_ends"]["api"]
        lab.ok("down")
        assert start_time(pid) == 0
        done = lab.run("Get-Cluster")
        assert (done.returncode, "is not running" in done.stderr) == (Exit.NOT_FOUND, True)
