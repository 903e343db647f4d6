"""The console's pages, `hvc status`, `hvc get` and the metrics show the same state of one simulated lab."""

import re
from types import SimpleNamespace
from typing import Any, cast

import pytest

from frontends.api.live.monitor import LiveLab
from frontends.api.live.playback import FactHistory
from frontends.api.live.scene import from_snapshot
from frontends.api.metrics import emulator
from frontends.api.metrics.counters import FactCounters
from frontends.console.pages.overview import latest_failover, tiles
from frontends.console.state.commands import command
from frontends.console.state.history import history_of
from frontends.console.state.items import as_shown
from frontends.console.state.notices import notices
from frontends.console.state.recordings import recorded
from frontends.console.state.rows import group_rows, lun_rows, node_rows
from frontends.console.state.scene_health import lab_state_of
from hvcluster.v1 import san_pb2
from model import operations as op
from model.cluster.definition import initiator_name
from model.cluster.vocabulary import NO_NODE, US_PER_S
from model.lab import lab_file
from model.scenario.actions import Action, Submit
from model.scenario.faults import CutLinks, HealLinks, KillProcess
from model.status.health import verdict
from orchestrator.driver.driver import Addresses, LabMember
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe.documents.json_views import as_json
from orchestrator.observe.snapshot import Snapshot
from sim.checkers.lab_state import cluster_view
from sim.faults.schedule import ScheduledAction
from sim.scenario.cluster import simulated_lab
from tests.support.snapshots import format_status, table_rows

LAB = """cluster = { name = "SCREENS", profile = "ws2022" }
node = [{ name = "A" }, { name = "B" }, { name = "C" }]
lun = [{ id = 2, size = "64 MiB" }, { id = 3, size = "16 MiB" }]
volume = [{ name = "Volume1", lun = 2 }]
vm = [
  { name = "OnA", volume = "Volume1", size = "8 MiB", owner = "A", boot_delay_ms = 1000 },
  { name = "OnB", volume = "Volume1", size = "8 MiB", owner = "B", boot_delay_ms = 1000 },
  { name = "OnC", lun = 3, owner = "C", boot_delay_ms = 1000 },
]
"""
CASES: dict[str, tuple[Action, int]] = {
    "healthy": (HealLinks(), 1),
    "isolated host": (KillProcess("A"), 30),
    "failed over": (KillProcess("A"), 270),
    "drained host": (Submit(op.Pause("A", drain=True)), 60),
    "array lost": (KillProcess("san"), 90),
    "volume offline": (Submit(op.OfflineVolume("Volume1", force=True)), 20),
    "volume full": (Submit(op.FillVolume("Volume1")), 20),
}
"""A fault, and the seconds after which the screens are compared."""


def monitored(fault: Action, after_s: int, *others: Action) -> tuple[LiveLab, Snapshot]:
    """Return a lab that has received the facts of a simulation, and its snapshot. A holds the volume's reservation."""
    simulation = simulated_lab(lab_file.parse(LAB), requests_every_s=5)
    simulation.start()
    simulation.run_until(20 * US_PER_S)
    performed = [ScheduledAction(simulation.now, simulation.inject(action)) for action in (fault, *others)]
    simulation.run_until(simulation.now + after_s * US_PER_S)
    world = simulation.hosts.world
    lab = LiveLab(cast("Any", SimpleNamespace(driver=SimpleNamespace(definition=world.definition, hosts=None))))
    lab._apply(recorded(world.definition, simulation.facts(), performed))
    states = {True: ProcessState.RUNNING, False: ProcessState.DEAD}
    members = [
        LabMember(machine.name, ProcessRole.NODE, states[machine.alive], machine.node)
        for machine in world.machines.values()
    ]
    members.append(LabMember("san", ProcessRole.SAN, states[world.array.alive], NO_NODE))
    holder = san_pb2.ScsiRegistration(nexus=san_pb2.ScsiNexus(initiator=initiator_name("A"), port="A"), holder=True)
    luns = (san_pb2.LunRow(lun=2, registrations=[holder]),) if world.array.alive else None
    return lab, Snapshot(world.definition, cluster_view(world).replies, tuple(members), luns)


def states_of(rows: list[Any], key: str = "Name") -> dict[str, str]:
    return {row[key]: row["State"] for row in rows}


@pytest.mark.parametrize("case", CASES)
def test_screens_show_the_same_state(case: str) -> None:
    """The console shows the scene from the facts until a snapshot replaces it, so both must agree with `hvc`."""
    lab, snapshot = monitored(*CASES[case])
    status = as_json(snapshot, Addresses())
    lab._show(snapshot, status)
    got = {noun: states_of(table_rows(noun, snapshot)) for noun in ("node", "group", "volume")}
    samples = (sample for family in emulator.from_snapshot(snapshot) for sample in family.samples)
    paused = {
        sample.labels["name"] for sample in samples if sample.name == "hvcluster_vm_paused_critical" and sample.value
    }
    assert bool(paused) == (case in ("array lost", "volume full", "volume offline"))
    groups = got["group"] | dict.fromkeys(paused, "Paused-Critical")
    counts = re.findall(r"\d of \d(?= nodes up| VMs online)", format_status(snapshot, 200))
    for scene in (lab.scene, from_snapshot(snapshot, status)):
        lab._live.replace_scene(scene)
        assert states_of(node_rows(lab)) == got["node"]
        assert states_of(group_rows(lab)) == groups
        assert {name: group["state"] for name, group in as_shown(scene)["groups"].items()} == groups
        volume = "Full" if case == "volume full" else got["volume"]["Volume1"]
        assert states_of(lun_rows(lab), "Used by")["Volume1"] == volume
        assert re.findall(r">(\d of \d)<", tiles(lab)) == counts
        assert verdict(lab_state_of(lab.definition, scene)) is snapshot.verdict()
    rows = history_of(lab.fact_log).rows
    serving = {name for name in groups if rows[f"group {name}"].bars[-1].state.phase is None}
    assert serving == {name for name, state in groups.items() if state == "Online"}


@pytest.mark.parametrize(("case", "failovers"), [("failed over", 1), ("drained host", 0)])
def test_overview_timeline_and_metrics_show_the_same_failover(case: str, failovers: int) -> None:
    lab, _ = monitored(*CASES[case])
    now_us = lab.fact_log.facts[-1].wall_us + 60 * US_PER_S
    (outage,) = history_of(lab.fact_log).rows["group OnA"].outages(0, now_us, now_us)
    counters = FactCounters(lab.definition)
    counters.read(lab.fact_log, now_us)
    seconds = failovers * outage.length_us / US_PER_S
    assert counters.failovers.total() == failovers
    assert sum(phase.sum_s for phase in counters.phases.values()) == pytest.approx(seconds)
    assert latest_failover(lab) == ("OnA" if failovers else "", seconds)


@pytest.mark.parametrize(("after_s", "state"), [(30, "Isolated"), (290, "Down")])
def test_host_that_is_cut_off_is_nowhere_called_joining(after_s: int, state: str) -> None:
    lab, snapshot = monitored(CutLinks("A", ("bus",)), after_s)
    status = as_json(snapshot, Addresses())
    lab._show(snapshot, status)
    assert "is joining" not in format_status(snapshot, 200)
    assert history_of(lab.fact_log).rows["node A"].bars[-1].state.label == state
    for scene in (lab.scene, from_snapshot(snapshot, status)):
        lab._live.replace_scene(scene)
        assert states_of(node_rows(lab)) == {"A": state, "B": "Up", "C": "Up"}
        assert notices(lab)[0].headline.startswith("A is cut off")
    assert [snapshot.is_cut_off(node.id) for node in snapshot.nodes] == [True, False, False]


@pytest.mark.parametrize(("after_s", "state"), [(30, "Isolated"), (290, "Down")])
def test_dead_brokers_come_before_their_effects(after_s: int, state: str) -> None:
    lab, snapshot = monitored(KillProcess("bus-A"), after_s, KillProcess("bus-B"))
    status = as_json(snapshot, Addresses())
    lab._show(snapshot, status)
    cause, *effects = notices(lab)
    assert [command.text for command in cause.commands] == ["hvc start bus-A", "hvc start bus-B"]
    assert effects
    assert not any("Heal" in notice.remedy for notice in effects)
    assert history_of(lab.fact_log).rows["node A"].bars[-1].state.label == state
    for scene in (lab.scene, from_snapshot(snapshot, status)):
        lab._live.replace_scene(scene)
        assert set(states_of(node_rows(lab)).values()) == {state}


def test_timeline_gives_a_dynamic_witness_no_vote_beside_three_nodes() -> None:
    simulation = simulated_lab(
        lab_file.parse(LAB.replace("lun = [", 'witness = { lun = 1 }\nlun = [{ id = 1, size = "16 MiB" }, '))
    )
    simulation.start()
    simulation.run_until(20 * US_PER_S)
    definition = simulation.hosts.world.definition
    fact_log = FactHistory(definition, recorded(definition, simulation.facts(), []))
    assert history_of(fact_log).rows["cluster Quorum"].bars[-1].state.label == "3 votes, 2 needed"


def test_floating_address_is_shown_with_the_vm_that_holds_it() -> None:
    lab, snapshot = monitored(HealLinks(), 1)
    status = as_json(snapshot, Addresses())
    status["floating_addresses"] = [
        {
            "name": "shop",
            "address": "10.0.2.200",
            "holder": "OnB",
            "contested_by": [],
            "ports": {"80": "127.0.0.1:8080"},
        },
        {"name": "spare", "address": "10.0.2.201", "holder": None, "contested_by": [], "ports": {}},
    ]
    lab._show(snapshot, status)
    shown = {row["Name"]: row["Address"] for row in group_rows(lab)}
    assert shown == {"OnA": "", "OnB": "floating address shop at 127.0.0.1:8080->80", "OnC": ""}


def test_screens_show_bare_hosts_without_leader_or_votes() -> None:
    lab, snapshot = monitored(Submit(op.RemoveCluster(force=True)), 20)
    status = as_json(snapshot, Addresses())
    lab._show(snapshot, status)
    assert (status["bare"], status["healthy"], status["leader"], status["quorum"]) == (True, True, None, None)
    assert {(node["state"], node["vote"]) for node in status["nodes"]} == {("BARE", 0)}
    assert "3 of 3 hosts up, no cluster" in format_status(snapshot, 200)
    for scene in (lab.scene, from_snapshot(snapshot, status)):
        lab._live.replace_scene(scene)
        assert set(states_of(node_rows(lab)).values()) == {"Bare"}
        assert "Quorum" not in tiles(lab)
        assert notices(lab)[0].commands[0].action == "new-cluster"
        drain = command(lab, "node", "A", "Drain")
        assert drain is not None
        assert "not in a cluster" in drain.refusal
    assert history_of(lab.fact_log).rows["cluster Quorum"].bars[-1].state.label == "No cluster"
