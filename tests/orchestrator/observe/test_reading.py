"""Tests that read logs, events and explanations from a running lab with one dead node."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from model.errors import Exit
from tests.orchestrator.observe.log_lines import LINE
from tests.support.hvc import Hvc
from tests.support.lab import Lab, running

pytestmark = pytest.mark.system


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    """A lab in which HyperV-1 was killed and D1 has failed over to HyperV-2."""
    with running(Lab(Hvc(tmp_path), "READ")) as made:
        made.ok("kill", "HyperV-1")
        made.until(lambda d1: d1["owner"] != "HyperV-1" and d1["state"] == "ONLINE")
        yield made


@pytest.mark.conforms("cluster-log")
def test_cluster_log_includes_a_dead_node(lab: Lab, tmp_path: Path) -> None:
    folder = tmp_path / "logs"
    folder.mkdir()
    listed = lab.ok("get", "log", "--destination", str(folder)).splitlines()
    assert listed[0].split() == ["Mode", "LastWriteTime", "Length", "Name"]
    files = sorted(folder.iterdir())
    assert [file.name for file in files] == [f"HyperV-{n}_cluster.log" for n in (1, 2, 3)]
    for file in files:
        lines = file.read_text().splitlines()
        assert len(lines) > 5
        assert all(LINE.fullmatch(line) for line in lines)
        assert not any(line.startswith("00000000.") for line in lines), "each line names its process"
    dead = files[0].read_text()
    assert "a VM is online" in dead
    assert lab.ok("get", "log", "-n", "HyperV-1") == dead
    assert "HyperV-1     INFO  [RCM] a VM is online" in lab.ok("log", "--verbose"), "hvc log reads it as well"
    assert lab.ok("get", "log", "-n", "1", "--since", "6ms") == "", "the dead node has logged nothing since"


@pytest.mark.conforms("event-log")
def test_events_have_ids_and_filter_by_id_node_and_time(lab: Lab) -> None:
    rows = [json.loads(line) for line in lab.ok("get", "event", "--json").splitlines()]
    assert {(1135, "Critical"), (1641, "Information")} <= {(row["id"], row["level"]) for row in rows}
    lost = json.loads(lab.ok("get", "event", "--json", "--id", "1135").splitlines()[0])
    assert "'HyperV-1'" in lost["message"]
    assert lost["computer"] != "HyperV-1", "a dead node cannot log its own removal"
    assert len(lab.ok("get", "event", "--channel", "System", "--last", "1").splitlines()) == 1
    assert {row["channel"] for row in rows} >= {"System", "Microsoft-Windows-FailoverClustering/Operational"}
    assert "1641" not in lab.ok("get", "event", "--channel", "system")
    assert "1135" not in lab.ok("get", "event", "--node", "HyperV-1")
    assert lab.ok("get", "event", "--since", "0s") == ""
    assert "1135" in lab.ok("get", "event", "--since", "1h")
    for arguments, status in (
        (("--id", "4711"), Exit.NOT_FOUND),
        (("--since", "soon"), Exit.USAGE),
        (("--node", "HyperV-9"), Exit.NOT_FOUND),
    ):
        assert lab.run("get", "event", *arguments).returncode == status


@pytest.mark.conforms("event-log")
def test_why_explains_a_failover_from_detection_to_vm_start(lab: Lab) -> None:
    account = json.loads(lab.ok("why", "d1", "--fencing-token", "2", "--json"))
    assert (account["trigger"], account["previous_owner"], account["owner"]) == ("node", "HyperV-1", "HyperV-2")
    assert account["candidates"] == ["HyperV-2", "HyperV-3"]
    facts = [step["fact"] for step in account["steps"]]
    wanted = ["NODE_UNREACHABLE", "NODE_DOWN", "GROUP_ASSIGNED", "DISK_PREEMPTED", "DISK_ONLINE", "VM_ONLINE"]
    assert [kind for kind in dict.fromkeys(facts) if kind in wanted] == wanted
    assert account["steps"][0]["after_us"] == 0
    assert account["unknown"] != [], "no log shows how a killed node failed"
    text = lab.ok("why", "D1", "--fencing-token", "2")
    assert text.startswith("D1 is online on HyperV-")
    assert "HyperV-1 was removed from membership" in text
    assert "when the cluster formed" in lab.ok("why", "D1", "--fencing-token", "1")
    assert lab.run("why", "D1", "--fencing-token", "9").returncode == Exit.FAILED
    assert lab.run("why", "D2").returncode == Exit.NOT_FOUND


def test_get_shows_a_dead_node_as_down(lab: Lab) -> None:
    assert lab.ok("get", "node").splitlines()[2].split() == ["HyperV-1", "1", "Down"]
    assert lab.ok("get", "node", "hyperv-2", "-o", "name") == "HyperV-2\n"
    assert json.loads(lab.ok("get", "group", "-o", "json"))[0]["owner"] == lab.d1()["owner"]
    assert lab.ok("get", "quorum").splitlines()[2].split() == [
        "READ",
        "Cluster",
        "Disk",
        "1",
        "NodeAndDiskMajority",
    ]
    assert lab.ok("get", "network").splitlines()[2:] == ["Cluster Network A Up", "Cluster Network B Up"]
    interfaces = json.loads(lab.ok("get", "networkinterface", "-o", "json"))
    assert [row["state"] for row in interfaces] == ["UNAVAILABLE"] * 2 + ["UP"] * 4
    resources = lab.ok("get", "resource", "-o", "name").splitlines()
    assert resources == ["Cluster Disk 2", "Virtual Machine Configuration D1", "Virtual Machine D1", "Cluster Disk 1"]
    assert "time_scale: 0.1" in lab.ok("get", "cluster", "-o", "yaml")
    assert lab.run("get", "node", "HyperV-7").returncode == Exit.NOT_FOUND


def test_commands_pause_move_stop_and_start(lab: Lab) -> None:
    lab.ok("drain", "HyperV-3", "--pause-only")
    assert lab.ok("get", "node", "HyperV-3").splitlines()[2].split()[2] == "Paused"
    lab.ok("resume", "HyperV-3")
    lab.ok("move", "D1", "--to", "HyperV-3", "--type", "offline-action")
    assert lab.d1()["owner"] == "HyperV-3"
    lab.ok("move", "D1", "--to", "HyperV-2")
    assert lab.d1()["owner"] == "HyperV-2"
    lab.ok("offline", "D1")
    assert json.loads(lab.ok("get", "group", "-o", "json"))[0]["effective_state"] == "OFFLINE"
    lab.ok("online", "D1", "--kind", "group")
    witness = json.loads(lab.ok("get", "quorum", "-o", "json"))[0]["witness_resource"]
    lab.ok("set", "quorum", "--disk-witness", witness)
    assert lab.run("set", "quorum", "--disk-witness", "Cluster Disk 2").returncode == Exit.REFUSED
    assert lab.d1()["state"] == "ONLINE"
    refused = lab.hvc("add", "volume", "x")
    assert refused.returncode == Exit.NOT_FOUND
    assert "there is no disk or shared volume 'x'" in refused.stderr


def test_shell_completes_commands_and_cmdlets(tmp_path: Path) -> None:
    hvc = Hvc(tmp_path)
    for shell in ("bash", "zsh", "fish"):
        assert "_HVC_COMPLETE" in hvc("completion", shell).stdout
    assert hvc("completion", "cmd").returncode == Exit.USAGE
    hvc.environment |= {"_HVC_COMPLETE": "bash_complete", "COMP_WORDS": "hvc Move-", "COMP_CWORD": "1"}
    assert hvc().stdout.split() == [
        "plain,Move-ClusterGroup",
        "plain,Move-ClusterSharedVolume",
        "plain,Move-ClusterVirtualMachineRole",
        "plain,Move-VM",
        "plain,Move-VMStorage",
    ]
    hvc.environment |= {"COMP_WORDS": "hvc get no"}
    hvc.environment |= {"COMP_CWORD": "2"}
    assert hvc().stdout.split() == ["plain,node"]


@pytest.mark.conforms("validation")
def test_validation_passes_storage_and_fails_on_a_dead_node(lab: Lab, tmp_path: Path) -> None:
    page = tmp_path / "report.html"
    # The new leader takes over the witness only after the failover.
    lab.until(lambda _: json.loads(lab.ok("status", "--json"))["luns"][0]["holder"] in ("HyperV-2", "HyperV-3"))
    before = json.loads(lab.ok("status", "--json"))["luns"]
    storage = json.loads(lab.ok("cluster", "test", "--include", "Storage", "--json", "--report", str(page)))
    assert storage["passed"]
    tested = {test["name"]: test["outcome"] for test in storage["tests"]}
    for name in ("Disk Arbitration", "Multiple Arbitration", "SCSI-3 Persistent Reservation", "Disk Failover"):
        assert tested[f"Validate {name}"] == "Success"
    skipped = [line["text"] for test in storage["tests"] for line in test["lines"] if line["outcome"] != "Success"]
    assert "LUN 2 is not tested: the online role D1 is using it" in skipped
    assert json.loads(lab.ok("status", "--json"))["luns"] == before, "no disk of the cluster was touched"
    assert "The cluster has passed validation." in page.read_text()
    whole = lab.run("cluster", "test", "--json")
    assert whole.returncode == Exit.FAILED, "HyperV-1 is dead"
    found = {test["name"]: test["outcome"] for test in json.loads(whole.stdout)["tests"]}
    assert found["Validate Required Services"] == "Failed"
    assert list((lab.folder / "reports").glob("Validation Report *.html")) != []
    assert lab.run("cluster", "test", "--include", "Sotrage").returncode == Exit.NOT_FOUND
    assert "Validate Disk Failover" in lab.ok("cluster", "test", "--list")
