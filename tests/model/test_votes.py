"""Quorum arithmetic, checked exhaustively for small clusters and against Microsoft's table of survivable failures."""

from collections.abc import Iterator
from itertools import chain, combinations, permutations, product

import pytest

from model.cluster.vocabulary import NodeId
from model.cluster.votes import Configuration, Electorate, needs_witness, next_vote_change
from model.values import replace
from tests.model.electorates import LEADER, electorate, voter

MODES = ((False, False), (True, False), (True, True))
"""(dynamic quorum, dynamic witness)"""
WITNESSES = ((False, False, False), (True, False, False), (True, True, False), (True, True, True))
"""Configured, usable, ready."""


def subsets(nodes: range) -> Iterator[tuple[int, ...]]:
    return chain.from_iterable(combinations(nodes, size) for size in range(len(nodes) + 1))


def all_cases(nodes: int) -> Iterator[tuple[Configuration, Electorate]]:
    """Yield every combination of configuration, electorate and quorum mode for this number of nodes."""
    others = range(2, nodes + 1)
    for voting in subsets(others):
        for up in subsets(others):
            for late in subsets(others):
                if not set(late) <= set(up):
                    continue
                entitled = tuple(voter(n) for n in (1, *up))
                ready = tuple(voter(n) for n in (1, *up) if n not in late)
                for witness, usable, caught_up in (
                    (False,) * 3,
                    (True, False, False),
                    (True, True, False),
                    (True,) * 3,
                ):
                    for counts in (False, True) if witness else (False,):
                        for dynamic, dynamic_witness in MODES:
                            yield (
                                Configuration(tuple(voter(n) for n in (1, *voting)), counts),
                                electorate(
                                    entitled, ready, witness_configured=witness, witness_usable=usable,
                                    witness_ready=caught_up,
                                    dynamic_quorum=dynamic, dynamic_witness=dynamic_witness,
                                ),
                            )  # fmt: skip


def majorities(configuration: Configuration) -> Iterator[frozenset[object]]:
    """Yield every minimal majority, counting the witness as a voter."""
    all_voters: tuple[object, ...] = (*configuration.voters, *(("witness",) if configuration.witness else ()))
    for chosen in combinations(all_voters, configuration.quorum):
        yield frozenset(chosen)


def test_each_change_affects_one_voter_and_majorities_overlap() -> None:
    """The safety condition of single-server changes (Ongaro's dissertation, 4.1)."""
    seen: set[tuple[Configuration, Configuration]] = set()
    for before, view in all_cases(4):
        step = next_vote_change(before, view)
        if step is None or (before, step.configuration) in seen:
            continue
        after = step.configuration
        seen.add((before, after))
        changed = set(before.voters) ^ set(after.voters)
        assert len(changed) + (before.witness != after.witness) == 1, step
        assert step.reason
        for old in majorities(before):
            assert all(old & new for new in majorities(after)), step
    assert len(seen) > 20


@pytest.mark.conforms("node-weight", "quorum-online")
def test_operator_changes_remove_one_vote_at_a_time() -> None:
    """Covers NodeWeight 0 and removing the witness. Only the leader may keep its vote."""
    ends = 0
    for start, view in all_cases(4):
        for weightless in subsets(range(1, 5)):
            has_weight = {"entitled": view.entitled, "ready": view.ready}
            left = {k: tuple(v for v in voters if v.node not in weightless) for k, voters in has_weight.items()}
            given_up = {f"witness_{word}": False for word in ("configured", "usable", "ready", "pending")}
            nodes = tuple(map(NodeId, weightless))
            changed_view = replace(view, **left, **given_up, weightless=nodes)  # type: ignore[arg-type]
            here = start
            while (step := next_vote_change(here, changed_view)) is not None:
                after = step.configuration
                changed = set(here.voters) ^ set(after.voters)
                assert len(changed) + (here.witness != after.witness) == 1, step
                assert voter(1) in after.voters
                here = after
            assert not here.witness
            assert {v.node for v in here.voters} & set(weightless) <= {LEADER}, f"from {start} with {changed_view}"
            ends += 1
    assert ends > 1000


def test_leader_never_removes_its_own_vote() -> None:
    """The leader must be able to commit the change."""
    for before, view in all_cases(4):
        step = next_vote_change(before, view)
        assert step is None or voter(1) in step.configuration.voters


@pytest.mark.parametrize("dynamic", [True, False])
def test_wiped_leader_removes_the_vote_of_its_old_store(dynamic: bool) -> None:
    old, new = voter(1), voter(1, disk=1)
    here = Configuration((old, voter(2), voter(3)), False)
    view = electorate((new, voter(2), voter(3)), (new, voter(2), voter(3)), dynamic_quorum=dynamic)
    first = next_vote_change(here, view)
    assert first is not None
    assert first.configuration == Configuration((voter(2), voter(3)), False)
    second = next_vote_change(first.configuration, view)
    assert second is not None
    assert second.configuration == Configuration((new, voter(2), voter(3)), False)


def test_vote_is_given_only_after_log_has_caught_up() -> None:
    """Otherwise the new voter would stall commits (Ongaro's dissertation, 4.2.1)."""
    for before, view in all_cases(4):
        step = next_vote_change(before, view)
        if step is not None:
            assert set(step.configuration.voters) - set(before.voters) <= set(view.ready)


@pytest.mark.conforms("dynamic-quorum", "dynamic-witness", "tie-breaker")
def test_changes_converge_to_an_odd_number_of_available_voters() -> None:
    for start, view in all_cases(4):
        here = start
        for _ in range(12):
            step = next_vote_change(here, view)
            if step is None:
                break
            here = step.configuration
        assert next_vote_change(here, view) is None, f"no end from {start} with {view}"
        if not view.dynamic_quorum:
            assert set(start.voters) <= set(here.voters), "static quorum takes no votes away"
            continue
        assert set(here.voters) <= set(view.entitled), "only available nodes vote"
        assert not here.witness or view.witness_usable
        if view.dynamic_witness and view.ready == view.entitled and view.witness_usable == view.witness_ready:
            assert here.votes % 2 == 1, f"even votes from {start} with {view}: {here}"
            assert len(view.entitled) - len(here.voters) <= (not view.witness_usable)


def test_static_quorum_replaces_the_vote_of_a_wiped_node() -> None:
    before = Configuration((voter(1), voter(2), voter(3)), False)
    view = electorate((voter(1), voter(2), voter(3, 1)), (voter(1), voter(2), voter(3, 1)), dynamic_quorum=False)
    first = next_vote_change(before, view)
    assert first is not None
    assert first.configuration == Configuration((voter(1), voter(2)), False)
    second = next_vote_change(first.configuration, view)
    assert second is not None
    assert second.configuration == Configuration((voter(1), voter(2), voter(3, 1)), False)
    assert next_vote_change(second.configuration, view) is None


def test_wiped_node_never_has_two_votes() -> None:
    here = Configuration((voter(1), voter(2), voter(3)), False)
    view = electorate((voter(1), voter(2), voter(3, 1)), (voter(1), voter(2), voter(3, 1)))
    while (step := next_vote_change(here, view)) is not None:
        here = step.configuration
        assert len({v.node for v in here.voters}) == len(here.voters)
    assert voter(3, 1) in here.voters


@pytest.mark.conforms("tie-breaker")
def test_tie_breaker_follows_lower_quorum_priority_node_id() -> None:
    """The leader never loses its vote."""
    four = tuple(voter(n) for n in (1, 2, 3, 4))
    for named, loser in ((3, 3), (2, 2), (1, 4), (0, 4)):
        step = next_vote_change(Configuration(four, False), electorate(four, four, lower_priority=NodeId(named)))
        assert step is not None
        assert set(four) - set(step.configuration.voters) == {voter(loser)}


def test_node_without_a_vote_remains_the_tie_breaker() -> None:
    four = tuple(voter(n) for n in (1, 2, 3, 4))
    without_2 = Configuration(tuple(v for v in four if v.node != 2), False)
    assert next_vote_change(without_2, electorate(four, four)) is None


# Survivable failures


def settled(configuration: Configuration, up: tuple[int, ...], leader: int, witness: bool) -> Configuration:
    """Return the configuration after all vote changes."""
    voters = tuple(voter(n) for n in up)
    view = electorate(
        voters,
        voters,
        leader=NodeId(leader),
        witness_configured=witness,
        witness_usable=witness,
        witness_ready=witness,
    )
    while (step := next_vote_change(configuration, view)) is not None:
        configuration = step.configuration
    return configuration


def leader_of(configuration: Configuration, up: tuple[int, ...]) -> int | None:
    """Return the leader if these nodes and the witness have quorum, or None."""
    voting = [v.node for v in configuration.voters if v.node in up]
    return voting[0] if voting and len(voting) + configuration.witness >= configuration.quorum else None


def survives(nodes: int, witness: bool, losses: tuple[tuple[int, ...], ...]) -> bool:
    """Return True if the cluster survives losing each set of nodes in turn, with vote changes in between."""
    up = tuple(range(1, nodes + 1))
    here = settled(Configuration(tuple(voter(n) for n in up), False), up, 1, witness)
    for lost in losses:
        up = tuple(n for n in up if n not in lost)
        leader = leader_of(here, up)
        if leader is None:
            return False
        here = settled(here, up, leader, witness)
    return True


TABLE = [
    # nodes, witness, one fails, one then another, two at once (wsfc.md 3.3)
    (2, False, "50/50", "no", "no"),
    (2, True, "yes", "no", "no"),
    (3, False, "yes", "50/50", "no"),
    (3, True, "yes", "yes", "no"),
    (4, False, "yes", "yes", "50/50"),
    (4, True, "yes", "yes", "yes"),
    (5, False, "yes", "yes", "yes"),
    (5, True, "yes", "yes", "yes"),
    (6, False, "yes", "yes", "yes"),
]


@pytest.mark.parametrize(("nodes", "witness", "one", "one_then_another", "two_at_once"), TABLE)
@pytest.mark.conforms("dynamic-quorum", "dynamic-witness")
def test_survival_matches_microsoft_table(
    nodes: int, witness: bool, one: str, one_then_another: str, two_at_once: str
) -> None:
    """Applies to Windows Server 2012 R2 and later."""
    everyone = range(1, nodes + 1)
    assert verdict(nodes, witness, [((n,),) for n in everyone]) == one
    pairs = list(permutations(everyone, 2))
    alone_is_enough = nodes == 2 and witness  # the table calls the second loss of two nodes a loss of the cluster
    if not alone_is_enough:
        assert verdict(nodes, witness, [((a,), (b,)) for a, b in pairs]) == one_then_another
    assert verdict(nodes, witness, [((a, b),) for a, b in pairs]) == two_at_once


def verdict(nodes: int, witness: bool, cases: list[tuple[tuple[int, ...], ...]]) -> str:
    """Return "yes", "no", or "50/50" if survival depends on which nodes fail."""
    results = {survives(nodes, witness, losses) for losses in cases}
    return "50/50" if len(results) == 2 else ("yes" if results == {True} else "no")


@pytest.mark.parametrize("dynamic", [False, True])
def test_unreachable_voter_loses_its_vote_first(dynamic: bool) -> None:
    """The reachable voter is needed to commit that change."""
    votes = Configuration((voter(1), voter(2), voter(3)), False)
    known = electorate(
        (voter(1),), (voter(1),), dynamic_quorum=dynamic, outside=(NodeId(2), NodeId(3)), unreachable=(NodeId(3),)
    )
    for left in ({1, 2}, {1}):
        step = next_vote_change(votes, known)
        assert step is not None
        votes = step.configuration
        assert {int(v.node) for v in votes.voters} == left
        assert "does not belong to the cluster" in step.reason
    assert next_vote_change(votes, known) is None


def test_quorum_counts_voters_by_store_and_only_an_available_witness() -> None:
    """A wiped node, a dead witness and a witness without a vote each add nothing."""
    pair = Configuration((voter(1), voter(2)), witness=True)
    present = {voter(1), voter(2, disk=1)}.__contains__
    assert pair.is_quorum(present, witness=True)
    assert not pair.is_quorum(present, witness=False)
    assert not pair.with_witness(False).is_quorum(present, witness=True)
    assert needs_witness((pair,), present)
    assert not needs_witness((pair, Configuration((voter(1),), witness=False)), present)


@pytest.mark.parametrize("witness", [False, True])
def test_quorum_value_is_the_highest_value_that_a_quorum_has(witness: bool) -> None:
    """`quorum_value` agrees with `is_quorum` for every assignment of log indexes to four nodes and the witness."""
    configuration = Configuration(tuple(map(voter, range(1, 5))), witness)
    for on_witness, *indexes in product(range(3), repeat=5):
        match = dict(zip(configuration.voters, indexes, strict=True))
        holders = {index: {v for v in match if match[v] >= index} for index in range(3)}
        held = [i for i in holders if configuration.is_quorum(holders[i].__contains__, witness=on_witness >= i)]
        assert configuration.quorum_value(match.__getitem__, witness=on_witness) == max(held)
