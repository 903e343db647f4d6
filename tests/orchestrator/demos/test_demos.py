"""Tests for `hvc demo`: the topology drawing, the summary table, and the guest cluster demos on real processes."""

import io
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from rich.console import Console, RenderableType

from hvcluster.v1 import san_pb2
from model.cluster.definition import initiator_name
from model.cluster.vocabulary import (
    NodeId,
)
from model.errors import Exit
from model.lab.lab import Lab
from model.scenario.criteria import Criteria
from model.status.view import (
    GroupView,
    View,
)
from orchestrator.demos import lab_files, outcomes, topology
from orchestrator.demos.catalogue import DEFAULT, DEMOS, LESSONS, lab_text
from orchestrator.demos.outcomes import NO_CLUSTER, FaultOutcome
from orchestrator.demos.stage import Stage
from orchestrator.driver.driver import LabMember
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe.snapshot import Snapshot
from runs.verdict.timeline import RunTimeline
from runs.verdict.writes import compare_writes
from tests.runs.verdict.histories import ImaginedRun
from tests.support.hvc import Hvc

BOTH = lab_files.read(lab_files.BOTH)


def rendered(drawn: RenderableType) -> list[str]:
    """Return the lines that a terminal of 100 columns would show."""
    file = io.StringIO()
    Console(file=file, width=100).print(drawn)
    return file.getvalue().splitlines()


def snapshot(lab: Lab, owners: dict[str, int], dead: tuple[int, ...] = (), **holders: str) -> Snapshot:
    """Return a snapshot with the given owners, dead nodes and reservation holders (such as `lun2="HyperV-1"`)."""
    definition = lab.definition("c0ffee")
    groups = tuple(GroupView(name, owner=NodeId(owner)) for name, owner in owners.items())
    members = tuple(
        LabMember(node.name, ProcessRole.NODE, ProcessState.DEAD if node.id in dead else ProcessState.RUNNING, node.id)
        for node in definition.nodes
    )
    replies = {
        NodeId(node.id): View(node.id, leader=NodeId(2), groups=groups)
        for node in definition.nodes
        if node.id not in dead
    }
    luns = [
        san_pb2.LunRow(
            lun=int(lun.removeprefix("lun")),
            registrations=[
                san_pb2.ScsiRegistration(nexus=san_pb2.ScsiNexus(initiator=initiator_name(name)), holder=True)
            ],
        )
        for lun, name in holders.items()
    ]
    return Snapshot(definition, replies, members, (*luns, san_pb2.LunRow(lun=10)))


def test_topology_shows_owners_standbys_and_reservations() -> None:
    hosts = snapshot(BOTH, {"G1": 1, "G2": 2}, lun2="HyperV-1", lun11="G1")
    lines = rendered(topology.draw(topology.scene(hosts, snapshot(BOTH.nested[0], {"Orders": 1}))))
    first, second = lines[0].split(" +", 1)
    assert "HyperV-1: up" in first
    assert "HyperV-2: up, leader" in second
    columns = [(line[: len(first)], line[len(first) :]) for line in lines[1:4]]
    assert [unframed(left) for left, _ in columns] == [
        "* G1 VM on LUN 2",
        "* Orders role of GUESTS",
        "o G2 can fail over here",
    ]
    assert [unframed(right) for _, right in columns] == [
        "* G2 VM on LUN 3",
        "o Orders can fail over here",
        "o G1 can fail over here",
    ]
    disks = [unframed(line) for line in lines if "LUN" in line][1:]
    assert disks == [
        "* LUN 2 disk of G1 reserved by HyperV-1",
        "* LUN 11 disk of Orders reserved by G1",
        "o LUN 10 witness of GUESTS not reserved",
    ]


def unframed(line: str) -> str:
    """Return a line without its borders and padding."""
    return " ".join(line.strip("| ").split())


def test_topology_marks_everything_on_a_dead_host_as_lost() -> None:
    guests = snapshot(BOTH.nested[0], {"Orders": 2}, dead=(1,))
    late = topology.scene(snapshot(BOTH, {"G1": 1, "G2": 2}, dead=(1,), lun2="HyperV-1"), guests)
    assert [(host.state, host.rows[0].mark.name) for host in late.hosts] == [("dead", "LOST"), ("up, leader", "IN_USE")]
    assert late.disks[0].mark is topology.StatusMark.LOST
    everything = topology.scene(snapshot(BOTH, {}, dead=(1, 2)), snapshot(BOTH.nested[0], {}, dead=(1, 2)))
    marks = {(row.name, row.mark.name) for host in everything.hosts for row in host.rows}
    assert marks == {("G1", "LOST"), ("G2", "LOST"), ("Orders", "LOST")}


def test_summary_has_a_row_for_each_fault() -> None:
    rows = [
        FaultOutcome("G1 crashes", "Orders", "restarts G1", "fails over to G2", 0.9344, lost="none"),
        FaultOutcome("HyperV-1 dies", "D1", "no other host", NO_CLUSTER, 12.34, "it is started"),
    ]
    lines = [
        [cell.strip() for cell in line.strip("|").split("|")] for line in rendered(outcomes.table(rows)) if "|" in line
    ]
    assert lines[1] == ["G1 crashes", "restarts G1", "fails over to G2", "934 ms", "none"]
    assert lines[2] == ["HyperV-1 dies", "no other host", "-", "12.3 s, until it is started", "unknown"]


@pytest.mark.system
def test_help_lists_every_demo_and_show_lab_prints_a_valid_file(hvc: Hvc) -> None:
    output = hvc("demo", "--help").stdout
    assert all(f"  {name:<17}{entry.shows}" in output for name, entry in DEMOS.items())
    (hvc.folder / "lab.toml").write_text(hvc("demo", "both", "--show-lab").stdout)
    assert hvc("check").returncode == Exit.OK
    assert all(lab_files.read(lab_text(name)).properties.connection_loss_detection is False for name in DEMOS)
    assert hvc("demo", "neither").returncode == Exit.USAGE


@pytest.fixture
def hvc(tmp_path: Path) -> Hvc:
    """`hvc` in an empty directory."""
    return Hvc(tmp_path)


@pytest.mark.system
@pytest.mark.parametrize("name", [name for name in LESSONS if name != DEFAULT])
def test_guest_cluster_demo_passes_its_checks_and_cleans_up(hvc: Hvc, name: str) -> None:
    done = hvc("demo", name, timeout=400)
    assert done.returncode == Exit.OK, done.stdout + done.stderr
    assert "All checks passed" in done.stdout
    assert "Data lost" in done.stdout
    assert not any((hvc.folder / "state" / "hvcluster").iterdir())


@pytest.mark.parametrize(("error", "lost"), [("", "none"), ("no reply", "unknown")])
async def test_summary_reports_no_loss_only_if_the_data_was_read(error: str, lost: str) -> None:
    run = ImaginedRun(Criteria())
    run.fail_over()
    history = run.end(error)
    narrator = Mock()
    recorder = AsyncMock(history=history, timeline=RunTimeline(history))
    recorder.probe.verify.return_value = compare_writes(history)["D1"]
    stage = Stage(Mock(), Mock(), None, narrator, recorder, outcomes=[FaultOutcome("Kill", "D1", "", NO_CLUSTER, 1.0)])
    await stage.verify("D1")
    assert rendered(outcomes.table(stage.outcomes))[3].split("|")[-2].strip() == lost
    assert narrator.check.call_args.args[0] is (not error)
