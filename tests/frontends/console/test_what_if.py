"""What-if branches start from the lab's state, and their outcomes are measured from facts."""

from __future__ import annotations

import os
import signal
from dataclasses import replace

import pytest

from frontends.api.live.scene import Scene
from frontends.console.state import what_if
from frontends.console.state.recordings import SimulatorRun
from model.cluster.definition import ClusterDefinition, Extent, GroupDefinition, NodeDefinition, VolumeDefinition
from model.cluster.properties import defaults
from model.cluster.vocabulary import US_PER_S, LunId, NodeId
from model.scenario.faults import Fault, FaultKind
from orchestrator.errors import Failure
from sim.scenario.branches import Change, branch_point_after, play

SECONDS = 60

DEFINITION = ClusterDefinition(
    "LAB",
    "lab",
    tuple(NodeDefinition(NodeId(number), f"HyperV-{number}") for number in range(1, 5)),
    tuple(GroupDefinition(f"D{number}", LunId(number + 1)) for number in range(1, 5)),
    LunId(1),
    properties=replace(defaults("ws2016"), time_scale=0.1),
)
FAULT_SETS = (
    (),
    (Fault(FaultKind.KILL, "HyperV-1"),),
    (Fault(FaultKind.KILL, "HyperV-2"), Fault(FaultKind.KILL, "HyperV-3")),
    (Fault(FaultKind.OFFLINE, "D2"), Fault(FaultKind.PAUSE, "HyperV-4"), Fault(FaultKind.KILL, "HyperV-1")),
    (Fault(FaultKind.BUS_KILL, "A"), Fault(FaultKind.FREEZE, "HyperV-3")),
    (Fault(FaultKind.CUT_ARRAY, "HyperV-2"),),
)


def places(scene: Scene) -> dict[str, tuple[str, str]]:
    return {name: (view["owner"], view["state"]) for name, view in scene["groups"].items()}


@pytest.mark.parametrize("trouble", FAULT_SETS, ids=str)
def test_simulator_recreates_a_degraded_lab_from_its_scene(trouble: tuple[Fault, ...]) -> None:
    lab = what_if.to_result(play(branch_point_after(DEFINITION, trouble), Change(), US_PER_S))
    scene = lab.after(SECONDS)
    begun = branch_point_after(what_if.with_current_owners(DEFINITION, scene), what_if.deviations(scene))
    again = what_if.to_result(play(begun, Change(), US_PER_S)).after(SECONDS)
    assert places(again) == places(scene)
    assert {name: (view["state"], view["process"]) for name, view in again["nodes"].items()} == {
        name: (view["state"], view["process"]) for name, view in scene["nodes"].items()
    }
    assert again["cluster"]["votes"] == scene["cluster"]["votes"]


def test_terabyte_disks_on_a_volume_need_no_memory_in_the_simulator() -> None:
    scene = what_if.to_result(play(branch_point_after(DEFINITION, ()), Change(), US_PER_S)).after(SECONDS)
    groups = tuple(
        replace(group, lun=LunId(2), extent=Extent(1 + (index << 31), 1 << 31))
        for index, group in enumerate(DEFINITION.groups)
    )
    large = replace(DEFINITION, groups=groups, volumes=(VolumeDefinition("Volume1", LunId(2)),))
    again = what_if.to_result(
        play(branch_point_after(what_if.with_current_owners(large, scene), ()), Change(), US_PER_S)
    ).after(SECONDS)
    assert places(again) == places(scene)


async def test_only_vms_of_killed_hosts_have_downtime() -> None:
    start = branch_point_after(DEFINITION, ())
    history = SimulatorRun(play(start, Change(), US_PER_S).facts, start)
    scene = history.scene
    lost = scene["groups"]["D1"]["owner"]
    nothing, killed, dead = await what_if.play(
        history,
        len(history.fact_log.facts),
        [Change(), Change((Fault(FaultKind.KILL, lost),)), Change((Fault(FaultKind.KILL_ALL),))],
    )
    length = what_if.BRANCH_LENGTH_S * DEFINITION.properties.time_scale
    assert all(end.downtime_s == 0 for end in nothing.groups)
    for end in killed.groups:
        was = scene["groups"][end.name]["owner"]
        assert (end.downtime_s > 0, end.owner != was) == (was == lost, was == lost)
        assert end.downtime_s < length
    assert [end.downtime_s for end in dead.groups] == [pytest.approx(length)] * 4
    assert {end.state for end in dead.groups} == {"Unavailable"}
    assert not dead.after(length)["cluster"]["quorum"]


async def test_dead_simulator_process_raises_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    start = branch_point_after(DEFINITION, ())
    history = SimulatorRun(play(start, Change(), US_PER_S).facts, start)
    monkeypatch.setattr(what_if, "play_all", _killed)
    with pytest.raises(Failure, match="the simulator process failed"):
        await what_if.play(history, len(history.fact_log.facts), [Change()])


def _killed(*_: object) -> None:
    os.kill(os.getpid(), signal.SIGKILL)


def test_recording_branches_before_its_first_fault_by_default() -> None:
    start = branch_point_after(DEFINITION, [Fault(FaultKind.KILL, "HyperV-2")])
    history = SimulatorRun(play(start, Change(), US_PER_S).facts, start)
    fact_log = history.fact_log
    at = what_if.default_branch_point(history)
    assert 0 < at < len(fact_log.facts)
    assert fact_log.after(at)["nodes"]["HyperV-2"]["process"] != "dead"
    assert fact_log.after(at + 1)["nodes"]["HyperV-2"]["process"] == "dead"
    assert what_if.default_host(history, fact_log.after(at), ["HyperV-2", "HyperV-3"]) == "HyperV-3"
