"""A real cluster's logs on the pages: the same scenes, and the same answers to why, as a lab has."""

from __future__ import annotations

from pathlib import Path

import pytest

from analysis.explain.correlation import incidents
from analysis.explain.logs.case import read, read_lines
from frontends.console.feed.recordings import Logs
from orchestrator.observe import causes, explanation

LOGS = Path(__file__).parents[2] / "analysis" / "explain" / "logs"


def shown(name: str) -> Logs:
    """One log as the console has it."""
    return Logs(incidents([read(LOGS / f"{name}.log")])[0])


def test_a_failover_of_a_real_cluster_is_seen_and_explained() -> None:
    """The log says "from HV-11 to HV-11": the group was on the node that had just died."""
    logs = shown("owner-dies-disks-taken")
    before, after = logs.reel.after(logs.undisturbed), logs.scene
    assert before["groups"]["Billing"]["owner"] == "HV-12"
    assert {name: look["state"] for name, look in before["nodes"].items()} == {"HV-11": "Up", "HV-12": "Up"}
    assert after["groups"]["Billing"]["owner"] == "HV-11"
    assert {name: look["state"] for name, look in after["nodes"].items()} == {"HV-11": "Up", "HV-12": "Down"}
    assert before["cluster"]["quorum"]
    assert after["cluster"]["quorum"]
    account = causes.explain(logs.reel.facts, logs.definition, "Billing")
    assert account is not None
    told = explanation.summary(account, logs.definition)
    assert "failed over from HV-12 to HV-11 because HV-12 was removed from membership: group Billing moved" in told


def test_who_was_cut_off_does_not_speak_for_the_others() -> None:
    """It saw them go, and stopped itself; they live on as far as anybody knows."""
    logs = shown("missed-heartbeats")
    assert {name: look["state"] for name, look in logs.scene["nodes"].items()} == {
        "node 1": "Up",
        "node 2": "Up",
        "node 3": "Down",
    }


def test_a_cluster_that_formed_again_runs() -> None:
    """Both had stopped; a group that comes online shows that there is quorum."""
    rows = (
        "10:00:00.000 ERR   [QUORUM] Node 1: Lost quorum (1)",
        "10:05:00.000 INFO  ---+ LOG BEGIN +---",
        "10:06:00.000 INFO  [RHS] Resource Mail has come online.",
    )
    logs = Logs(
        incidents([read_lines("HV-1_cluster.log", [f"00000b1c.00000a0c::2024/03/05-{row}" for row in rows])])[0]
    )
    assert [logs.reel.after(at)["cluster"]["quorum"] for at in (1, 2, len(logs.reel.facts))] == [True, False, True]


def test_a_move_that_somebody_asked_for_is_no_failover() -> None:
    """A manual move has its wish before it."""
    lines = (
        "00000f10.00001f20::2024/03/05-10:00:00.000 INFO  [RCM] rcm::RcmApi::MoveGroup: (Mail, 2)",
        "00000f10.00001f20::2024/03/05-10:00:01.000 INFO  [RCM] move of group Mail from HV-1(1) to HV-2(2) of type "
        "MoveType::Manual is about to succeed",
    )
    logs = Logs(incidents([read_lines("HV-1_cluster.log", lines)])[0])
    account = causes.explain(logs.reel.facts, logs.definition, "Mail")
    assert account is not None
    assert "was moved from HV-1 to HV-2 as planned" in explanation.summary(account, logs.definition)


@pytest.mark.parametrize("log", sorted(LOGS.glob("*.log")), ids=lambda log: log.stem)
def test_every_proof_leads_to_its_instant(log: Path) -> None:
    """A click on a line shows the cluster as it was when that was written."""
    logs = shown(log.stem)
    assert logs.causes
    for cause in logs.causes:
        proofs = logs.evidence(cause)
        assert [logs.reel.facts[at - 1].line for at, _ in proofs] == [line for _, line in proofs]
        assert min(at for at, _ in proofs) > logs.undisturbed
