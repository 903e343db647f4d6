"""What if: a running lab is taken up as it is, and what came of a branch is measured from its facts."""

from __future__ import annotations

import os
import signal
from dataclasses import replace

import pytest

from frontends.api.feed.scene import Scene
from frontends.console.feed import what_if
from frontends.console.feed.recordings import History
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
TROUBLES = (
    (),
    (Fault(FaultKind.KILL, "HyperV-1"),),
    (Fault(FaultKind.KILL, "HyperV-2"), Fault(FaultKind.KILL, "HyperV-3")),
    (Fault(FaultKind.OFFLINE, "D2"), Fault(FaultKind.PAUSE, "HyperV-4"), Fault(FaultKind.KILL, "HyperV-1")),
    (Fault(FaultKind.BUS_KILL, "A"), Fault(FaultKind.FREEZE, "HyperV-3")),
    (Fault(FaultKind.CUT_ARRAY, "HyperV-2"),),
)


def places(scene: Scene) -> dict[str, tuple[str, str]]:
    return {name: (look["owner"], look["state"]) for name, look in scene["groups"].items()}


@pytest.mark.parametrize("trouble", TROUBLES, ids=str)
def test_a_lab_in_trouble_is_taken_up_as_it_is(trouble: tuple[Fault, ...]) -> None:
    """What if: from the committed state of a lab alone, a simulated one gets to the same place."""
    lab = what_if.told(play(branch_point_after(DEFINITION, trouble), Change(), US_PER_S))
    scene = lab.after(SECONDS)
    begun = branch_point_after(what_if.placed(DEFINITION, scene), what_if.deviations(scene))
    again = what_if.told(play(begun, Change(), US_PER_S)).after(SECONDS)
    assert places(again) == places(scene)
    assert {name: (look["state"], look["process"]) for name, look in again["nodes"].items()} == {
        name: (look["state"], look["process"]) for name, look in scene["nodes"].items()
    }
    assert again["cluster"]["votes"] == scene["cluster"]["votes"]


def test_terabyte_disks_on_a_volume_need_no_memory_in_the_simulator() -> None:
    scene = what_if.told(play(branch_point_after(DEFINITION, ()), Change(), US_PER_S)).after(SECONDS)
    groups = tuple(
        replace(group, lun=LunId(2), extent=Extent(1 + (index << 31), 1 << 31))
        for index, group in enumerate(DEFINITION.groups)
    )
    large = replace(DEFINITION, groups=groups, volumes=(VolumeDefinition("Volume1", LunId(2)),))
    again = what_if.told(play(branch_point_after(what_if.placed(large, scene), ()), Change(), US_PER_S)).after(SECONDS)
    assert places(again) == places(scene)


async def test_branches_of_a_history_are_played_beside_it() -> None:
    """What if: the VMs of a killed host are away for a while, those of others never."""
    start = branch_point_after(DEFINITION, ())
    history = History(play(start, Change(), US_PER_S).facts, start)
    scene = history.scene
    lost = scene["groups"]["D1"]["owner"]
    nothing, killed, dead = await what_if.play(
        history,
        len(history.reel.facts),
        [Change(), Change((Fault(FaultKind.KILL, lost),)), Change((Fault(FaultKind.KILL_ALL),))],
    )
    length = what_if.FOR_S * DEFINITION.properties.time_scale
    assert all(end.away_s == 0 for end in nothing.groups)
    for end in killed.groups:
        was = scene["groups"][end.name]["owner"]
        assert (end.away_s > 0, end.owner != was) == (was == lost, was == lost)
        assert end.away_s < length
    assert [end.away_s for end in dead.groups] == [pytest.approx(length)] * 4
    assert {end.state for end in dead.groups} == {"Away"}
    assert not dead.after(length)["cluster"]["quorum"]


async def test_a_simulator_that_dies_is_told_of(monkeypatch: pytest.MonkeyPatch) -> None:
    """What if: a page says so, and waits no more."""
    start = branch_point_after(DEFINITION, ())
    history = History(play(start, Change(), US_PER_S).facts, start)
    monkeypatch.setattr(what_if, "play_all", _killed)
    with pytest.raises(Failure, match="the simulator's process did not answer"):
        await what_if.play(history, len(history.reel.facts), [Change()])


def _killed(*_: object) -> None:
    os.kill(os.getpid(), signal.SIGKILL)


def test_branches_of_a_history_begin_where_nothing_was_wrong_yet() -> None:
    """What if: nobody has to look for the instant first."""
    start = branch_point_after(DEFINITION, [Fault(FaultKind.KILL, "HyperV-2")])
    history = History(play(start, Change(), US_PER_S).facts, start)
    reel = history.reel
    at = what_if.beginning(history)
    assert 0 < at < len(reel.facts)
    assert reel.after(at)["nodes"]["HyperV-2"]["process"] != "dead"
    assert reel.after(at + 1)["nodes"]["HyperV-2"]["process"] == "dead"
    assert what_if.interesting(history, reel.after(at), ["HyperV-2", "HyperV-3"]) == "HyperV-3"
