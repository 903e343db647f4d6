"""The differences whose state is too brief or too slow to reach for the scripts in tests/clients/powershell."""

from __future__ import annotations

from typing import Any

import pytest

from frontends.api.live.actions import ACTIONS
from frontends.api.windows.differences import actions
from model.cluster.vocabulary import FencingToken, NodeId
from model.errors import Exit, Failure
from model.lab import lab_file
from model.status.cluster_view import ClusterView
from model.status.view import DiskJobView, GroupView, NodeView, RunView, View
from model.storage.orders import OrderKind
from model.values import replace
from tests.repo.tree import ROOT

HV1 = NodeId(1)
DEFINITION = lab_file.parse((ROOT / "tests/clients/powershell/small.toml").read_text()).definition("lab")
WORKGROUP = replace(DEFINITION, properties=replace(DEFINITION.properties, workgroup=True))
WEB = GroupView("Web", owner=HV1)
OFF = View(HV1, leader=HV1, nodes=(NodeView(HV1, "HV1"),), groups=(WEB,))
RUNNING = replace(OFF, runs=(RunView("Web", FencingToken(0)),))


def cluster(view: View, **changes: Any) -> ClusterView:
    return ClusterView(DEFINITION, {HV1: replace(view, **changes)})


MOVING = cluster(OFF, groups=(replace(WEB, disk_job=DiskJobView(OrderKind.MOVE.value)),))
EVICTED = cluster(OFF, nodes=(NodeView(HV1, "HV1", outside=True),))
MOVE = {"vm": "web", "to": None, "type": "live"}
SUCCESSES: dict[str, tuple[str, dict[str, Any], ClusterView, ClusterView]] = {
    "forced-quorum-lasts": ("restart", {"name": "hv1"}, cluster(OFF, forced=True), cluster(OFF)),
    "cleared-node-rejoins": ("clear-node", {"name": "HV1"}, cluster(OFF), EVICTED),
    "start-ends-storage-move": ("power-vm", {"vm": "Web", "action": "start"}, MOVING, cluster(OFF)),
    "workgroup-migration": ("move", MOVE, ClusterView(WORKGROUP, {HV1: RUNNING}), cluster(RUNNING)),
}
"""An action, a cluster in which it meets the difference, and one in which it does not."""
REFUSALS = {
    "disk-is-busy": " has not ended",
    "storage-after-forced-quorum": " has not been opened since quorum was forced",
    "hosts-need-majority": " cannot be removed with so few nodes",
}
SHOWN = {*SUCCESSES, *REFUSALS}


@pytest.mark.parametrize("difference", SUCCESSES)
def test_action_meets_a_difference_only_in_its_state(difference: str) -> None:
    name, values, meeting, other = SUCCESSES[difference]
    ACTIONS[name].model(**values)
    assert [found for found, _ in actions.of_success(actions.ScriptAction(name, values, meeting))] == [difference]
    assert list(actions.of_success(actions.ScriptAction(name, values, other))) == []


@pytest.mark.parametrize(("difference", "ending"), REFUSALS.items())
def test_refusal_is_recognized_by_the_words_of_the_core(difference: str, ending: str) -> None:
    assert any(ending in file.read_text() for file in (ROOT / "node/core/requests").glob("*.py"))
    action = actions.ScriptAction("take-checkpoint", {"vm": "Web"}, cluster(OFF))
    assert list(actions.of_refusal(action, Failure(Exit.REFUSED, f"a merge of Web{ending}"))) == [difference]
