"""A scene built from facts alone matches the cluster's own state."""

import pytest

from frontends.api.live import playback
from frontends.api.live.playback import FactHistory
from frontends.api.live.scene import Scene
from model.values import replace
from orchestrator.observe.documents.columns import state_name
from sim.faults.labs import Plan, random_plan
from tests.conftest import amount
from tests.frontends.console.histories import played

MINUTES = 1.0


def owners(scene: Scene) -> dict[str, tuple[str, int, str]]:
    """Return each group's owner, fencing token and state."""
    return {name: (view["owner"], view["fencing_token"], view["state"]) for name, view in scene["groups"].items()}


@pytest.mark.search
@pytest.mark.parametrize("seed", range(amount(4, 40)))
def test_replayed_scene_matches_the_leaders_database(seed: int) -> None:
    lab, fact_log = played(random_plan(seed, replace(Plan(), minutes=MINUTES)), seed)
    scene = fact_log.after(len(fact_log.facts))
    leader = max((m for m in lab.machines.values() if m.alive and m.core.state.leads), key=lambda m: m.core.state.term)
    database = leader.core.replica.database
    bare = not database.record.exists  # a random operator may have removed the cluster
    assert scene["cluster"]["leader"] == ("" if bare else leader.name)
    assert (scene["cluster"]["bare"], scene["cluster"]["quorum"]) == (bare, not bare)
    shown = owners(scene)
    assert shown == {
        group.name: (
            lab.definition.node_name(group.owner) if group.owner else "",
            # Work on the disks of a VM that does not run takes tokens that are not assignments.
            group.fencing_token if group.runs else min(group.fencing_token, shown[group.name][1]),
            state_name(group.state.name),
        )
        for group in database.groups.values()
    }
    up = {lab.definition.node_name(node): not member.outside for node, member in database.members.items()}
    running = ("Bare",) if bare else ("Up", "Paused")
    assert {name: view["state"] in running for name, view in scene["nodes"].items()} == up


def test_limited_fact_log_drops_old_facts_and_keeps_the_scenes(monkeypatch: pytest.MonkeyPatch) -> None:
    """The console's memory is bounded; positions, scenes and streams stay correct for the facts that remain."""
    monkeypatch.setattr(playback, "KEYFRAME", 10)
    _, whole = played(replace(Plan(), minutes=MINUTES), 1)
    limited, streamed, seen = FactHistory(whole.definition, limit=30), [], 0
    for fact in whole.facts:
        limited.extend([fact])
        streamed += limited.since(seen)
        seen = limited.total
    assert streamed == whole.facts
    assert 30 <= len(limited.facts) < 40 < len(whole.facts)
    assert limited.number(whole.facts[0]) == 0
    for at, fact in enumerate(limited.facts, 1):
        assert limited.number(fact) == at
        assert limited.after(at) == whole.after(limited.dropped + at)
