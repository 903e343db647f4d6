"""Which events are logged, on which nodes and when, in scenarios with a published Windows Server outcome.

Each test runs a scenario file in the simulator, for the versions that the publication covers.
"""

import pytest

from model.cluster.properties import defaults
from model.cluster.vocabulary import US_PER_S, NodeId
from model.history.facts import Fact, FactKind
from model.lab.scenario_file import parse
from model.values import replace
from sim.scenario.run import run
from tests.scenarios.files import find

STATIC, MODERN = "ws2008r2", "ws2016"


def facts_of(name: str, profile: str) -> tuple[Fact, ...]:
    """Run a scenario on the given version without a resiliency period, assert that it passes, and return its facts."""
    scenario = parse(name, find(name).read_text(encoding="utf-8"))
    lab = replace(scenario.lab, properties=replace(defaults(profile), resiliency_default_period_ms=0))
    outcome = run(replace(scenario, lab=lab))
    assert outcome.problem == ""
    return outcome.facts


def nodes(facts: tuple[Fact, ...], kind: FactKind, event: int = 0) -> set[NodeId]:
    """Return the nodes that recorded this kind of fact, and assert that its Windows event id is `event`."""
    assert kind.event_id == event
    return {fact.node for fact in facts if fact.kind is kind}


def first(facts: tuple[Fact, ...], kind: FactKind, node: NodeId, since: int = 0) -> int:
    """Return when a node first recorded this kind of fact, at or after `since`."""
    return min(fact.at for fact in facts if fact.kind is kind and fact.node == node and fact.at >= since)


@pytest.mark.parametrize("profile", [STATIC, MODERN])
@pytest.mark.conforms("case-5", "disk-arbitration")
def test_live_holder_defends_witness_and_challenger_stops(profile: str) -> None:
    """Reference case 5: the holder defends within 3 s. The challenger gets status 170, logs 1177 and stops."""
    facts = facts_of("two-nodes-cut-apart", profile)
    (holder,) = nodes(facts, FactKind.WITNESS_DEFENDED)
    other = NodeId(3 - holder)
    challenged = first(facts, FactKind.WITNESS_CHALLENGED, other)
    assert 0 < first(facts, FactKind.WITNESS_DEFENDED, holder) - challenged <= 3.1 * US_PER_S
    assert nodes(facts, FactKind.WITNESS_REFUSED) == {other}
    assert nodes(facts, FactKind.QUORUM_LOST, 1177) == {other}


@pytest.mark.parametrize("profile", [STATIC, MODERN])
@pytest.mark.conforms("case-4", "disk-arbitration")
def test_dead_holders_witness_is_won_after_seven_seconds(profile: str) -> None:
    """Reference case 4: the survivor waits 2 x DiskArbInterval + 1 s, preempts, and keeps quorum."""
    facts = facts_of("witness-holder-killed", profile)
    (survivor,) = nodes(facts, FactKind.WITNESS_CHALLENGED)
    began = first(facts, FactKind.WITNESS_CHALLENGED, survivor)
    took_s = (first(facts, FactKind.WITNESS_HELD, survivor, began) - began) / US_PER_S
    assert 7 <= took_s < 8
    assert nodes(facts, FactKind.QUORUM_LOST, 1177) == set()


@pytest.mark.parametrize(
    ("name", "profile", "lost"),
    [("two-nodes-static", STATIC, True), ("tie-breaker-lost", MODERN, True), ("tie-breaker-won", MODERN, False)],
)
@pytest.mark.conforms("case-3")
def test_survivor_of_two_nodes_without_witness_stops_unless_it_has_the_only_vote(
    name: str, profile: str, lost: bool
) -> None:
    """Reference case 3: the survivor logs 1177 with two static votes, or if the other node had the only vote."""
    facts = facts_of(name, profile)
    assert len(nodes(facts, FactKind.QUORUM_LOST, 1177)) == lost


@pytest.mark.conforms("event-log")
def test_node_loss_is_logged_with_windows_event_ids() -> None:
    """Each survivor logs 1135 for the dead node, and 1641 is logged once for each moved group."""
    facts = facts_of("node-killed", MODERN)
    lost = [(int(fact.node), fact.get("peer")) for fact in facts if fact.kind.event_id == 1135]
    assert sorted(lost) == [(2, 1), (3, 1)]
    died = next(fact.at for fact in facts if fact.kind.event_id == 1135)
    assert sorted(str(f.get("group")) for f in facts if f.kind.event_id == 1641 and f.at >= died) == ["D1", "D3"]


@pytest.mark.conforms("case-15", "force-quorum")
def test_side_with_quorum_yields_to_forced_side() -> None:
    """Reference case 15 since 2012 R2: both nodes of the majority log 5396 and rejoin as new incarnations."""
    facts = facts_of("quorum-forced-beside-quorum", MODERN)
    assert nodes(facts, FactKind.QUORUM_FORCED) == {NodeId(1)}
    assert nodes(facts, FactKind.QUORUM_YIELDED, 5396) == {NodeId(2), NodeId(3)}
    forced = first(facts, FactKind.QUORUM_FORCED, NodeId(1))
    joined = {fact.get("peer") for fact in facts if fact.kind is FactKind.NODE_UP and fact.at >= forced}
    assert joined == {1, 2, 3}
    ended = first(facts, FactKind.FORCED_ENDED, NodeId(1))
    votes = [fact.get("nodes") for fact in facts if fact.kind is FactKind.VOTES_CHANGED and fact.at >= ended]
    assert votes[-1] == "1,2,3"


@pytest.mark.conforms("case-15")
def test_before_2012_r2_both_sides_run_until_one_restarts_with_prevented_quorum() -> None:
    """Reference case 15 on 2008 R2: neither side yields when the network is restored."""
    facts = facts_of("quorum-forced-without-resiliency", STATIC)
    assert nodes(facts, FactKind.QUORUM_YIELDED, 5396) == set()
    forced = first(facts, FactKind.QUORUM_FORCED, NodeId(1))
    refused = [fact for fact in facts if fact.kind is FactKind.DISK_SUPERSEDED and fact.at > forced]
    assert {fact.node for fact in refused} <= {NodeId(2), NodeId(3)}
    assert refused, "the reservation should reject the other side's attempt to take D1 back"
    ended = first(facts, FactKind.FORCED_ENDED, NodeId(1))
    votes = [fact.get("nodes") for fact in facts if fact.kind is FactKind.VOTES_CHANGED and fact.at >= ended]
    assert votes[-1] == "1,2,3", "all static votes should be restored"


@pytest.mark.conforms("force-quorum")
def test_forced_state_ends_when_majority_is_present() -> None:
    """With five nodes, that is when the third one joins."""
    facts = facts_of("quorum-forced-on-a-minority", MODERN)
    ended = first(facts, FactKind.FORCED_ENDED, NodeId(1))
    forced = first(facts, FactKind.QUORUM_FORCED, NodeId(1))
    while_forced = [f for f in facts if f.kind is FactKind.VOTES_CHANGED and forced < f.at < ended]
    assert [fact.get("nodes") for fact in while_forced] in ([], ["1"]), "only the forced node should vote"
    third = min(f.at for f in facts if f.kind is FactKind.NODE_UP and f.get("peer") == 3 and f.at > forced)
    assert third <= ended


@pytest.mark.parametrize("profile", [STATIC, MODERN])
@pytest.mark.conforms("case-6", "usb-witness", "file-share-majority")
def test_even_split_is_won_by_side_with_file_share_lock(profile: str) -> None:
    """Reference case 6: the other side waits 6 s, is refused (1564), logs 1177 and stops."""
    facts = facts_of("even-split-file-share", profile)
    (holder,) = nodes(facts, FactKind.WITNESS_DEFENDED)
    stopped = nodes(facts, FactKind.QUORUM_LOST, 1177)
    assert len(stopped) == 2
    assert holder not in stopped
    assert nodes(facts, FactKind.WITNESS_NOT_WON, 1564) <= stopped
    refused = next(fact.node for fact in facts if fact.kind is FactKind.WITNESS_NOT_WON)
    challenged = first(facts, FactKind.WITNESS_CHALLENGED, refused)
    waited_us = first(facts, FactKind.WITNESS_NOT_WON, refused) - challenged
    assert 6 * US_PER_S <= waited_us < 6.1 * US_PER_S
    assert first(facts, FactKind.QUORUM_LOST, refused) > challenged


@pytest.mark.conforms("case-7")
def test_dead_file_share_costs_quorum_only_with_static_votes() -> None:
    """Reference case 7: the witness dies, then one of three nodes. On 2008 R2, two of four votes are not enough."""
    old = facts_of("file-share-lost-static", STATIC)
    assert len(nodes(old, FactKind.QUORUM_LOST, 1177)) == 2
    new = facts_of("file-share-lost-then-a-node", MODERN)
    assert not nodes(new, FactKind.QUORUM_LOST, 1177)
    for facts in (old, new):
        assert len(nodes(facts, FactKind.WITNESS_CHECK_FAILED, 1562)) == 1


@pytest.mark.parametrize("profile", [STATIC, MODERN])
@pytest.mark.conforms("case-9")
def test_stale_node_cannot_form_cluster_with_file_share(profile: str) -> None:
    """Reference case 9: the share records that a newer database exists, so the stale node logs 1561 and waits."""
    facts = facts_of("partition-in-time-file-share", profile)
    stale = nodes(facts, FactKind.WITNESS_NEWER, 1561)
    assert stale == {NodeId(1)}
    since = first(facts, FactKind.WITNESS_NEWER, NodeId(1))
    back = max(fact.at for fact in facts if fact.kind is FactKind.SERVICE_STARTED and fact.node == NodeId(2))
    formed = [fact for fact in facts if fact.kind is FactKind.LEADER_ELECTED and fact.at > since]
    assert all(fact.at > back for fact in formed)


def test_unreachable_file_share_while_forming_logs_1573() -> None:
    assert nodes(facts_of("file-share-lost-static", STATIC), FactKind.WITNESS_MISSING, 1573)


@pytest.mark.conforms("cloud-witness")
def test_even_split_is_won_by_side_with_blob_lease() -> None:
    """The cloud witness arbitrates like a file share, but does not log the file share's event ids."""
    facts = facts_of("even-split-cloud", MODERN)
    assert len(nodes(facts, FactKind.QUORUM_LOST, 1177)) == 2
    assert not nodes(facts, FactKind.WITNESS_NOT_WON, 1564)
    assert nodes(facts, FactKind.WITNESS_REFUSED)
