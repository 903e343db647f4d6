"""Logs of real clusters produce the same scenes and explanations as a lab."""

from pathlib import Path

import pytest

from analysis.explain.analyse import analyse
from frontends.console.state.recordings import IncidentRecording
from orchestrator.observe.why import causes, explanation
from tests.analysis.explain.inline_logs import read_lines
from tests.frontends.console.histories import LOGS, load


def test_real_failover_is_replayed_and_explained() -> None:
    """The log line reads "from HV-11 to HV-11", but the group was on the node that had just failed."""
    logs = load("owner-dies-disks-taken")
    before, after = logs.fact_log.after(logs.undisturbed), logs.scene
    assert before["groups"]["Billing"]["owner"] == "HV-12"
    assert {name: view["state"] for name, view in before["nodes"].items()} == {"HV-11": "Up", "HV-12": "Up"}
    assert after["groups"]["Billing"]["owner"] == "HV-11"
    assert {name: view["state"] for name, view in after["nodes"].items()} == {"HV-11": "Up", "HV-12": "Down"}
    assert before["cluster"]["quorum"]
    assert after["cluster"]["quorum"]
    account = causes.explain(logs.fact_log.facts, logs.definition, "Billing")
    assert account is not None
    summary = explanation.summary(account, logs.definition)
    assert "failed over from HV-12 to HV-11 because HV-12 was removed from membership: group Billing moved" in summary


def test_isolated_node_log_does_not_mark_its_peers_down() -> None:
    """The node lost contact and stopped itself. Nothing shows that its peers failed."""
    logs = load("missed-heartbeats")
    assert {name: view["state"] for name, view in logs.scene["nodes"].items()} == {
        "node 1": "Up",
        "node 2": "Up",
        "node 3": "Down",
    }


def test_group_coming_online_after_restart_implies_quorum() -> None:
    rows = (
        "10:00:00.000 ERR   [QUORUM] Node 1: Lost quorum (1)",
        "10:05:00.000 INFO  ---+ LOG BEGIN +---",
        "10:06:00.000 INFO  [RHS] Resource Mail has come online.",
    )
    logs = IncidentRecording(
        analyse([read_lines("HV-1_cluster.log", [f"00000b1c.00000a0c::2024/03/05-{row}" for row in rows])])[0].history
    )
    assert [logs.fact_log.after(at)["cluster"]["quorum"] for at in (1, 2, len(logs.fact_log.facts))] == [
        True,
        False,
        True,
    ]


def test_manual_move_is_explained_as_planned() -> None:
    lines = (
        "00000f10.00001f20::2024/03/05-10:00:00.000 INFO  [RCM] rcm::RcmApi::MoveGroup: (Mail, 2)",
        "00000f10.00001f20::2024/03/05-10:00:01.000 INFO  [RCM] move of group Mail from HV-1(1) to HV-2(2) of type "
        "MoveType::Manual is about to succeed",
    )
    logs = IncidentRecording(analyse([read_lines("HV-1_cluster.log", lines)])[0].history)
    account = causes.explain(logs.fact_log.facts, logs.definition, "Mail")
    assert account is not None
    assert "was moved from HV-1 to HV-2 as planned" in explanation.summary(account, logs.definition)


@pytest.mark.parametrize("log", sorted(LOGS.glob("*.log")), ids=lambda log: log.stem)
def test_each_evidence_line_maps_to_its_fact(log: Path) -> None:
    logs = load(log.stem)
    assert logs.causes
    for cause in logs.causes:
        evidence = logs.evidence(cause)
        assert [logs.fact_log.facts[at - 1].line for at, _ in evidence] == [line for _, line in evidence]
        assert min(at for at, _ in evidence) > logs.undisturbed
