"""Exhaustive search of tiny labs: it is complete within its bounds, and it finds deliberate bugs in the cores."""

import json
import pickle
import random
from collections.abc import Callable, Iterator

import pytest
from click.testing import CliRunner

from model.cluster.vocabulary import NO_NODE, Incarnation, NodeId, StoreId
from node.core.fencing import disk_online
from node.core.interface.commands import Configure
from node.core.interface.events import MessageReceived
from node.core.interface.messages import PreVote
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import Steps
from node.core.leader import planner
from node.core.raft.replication import Replication
from tests.conftest import amount, nightly
from tools.exhaust import steps
from tools.exhaust.__main__ import main
from tools.exhaust.bounds import BOUNDS, Bound, start
from tools.exhaust.fingerprint import digests, fingerprint, plain
from tools.exhaust.search import Limits, Search, SearchReport

pytestmark = pytest.mark.early

BY_NAME = {bound.name: bound for bound in BOUNDS}


def _search(bound: Bound, *, states: int = 0, depth: int = 0) -> SearchReport:
    world, until = start(bound)
    return Search(bound.name, world, bound.faults, Limits(until, states, depth)).run()


@pytest.mark.search
@pytest.mark.parametrize(
    "name", ["witness-crash", *nightly("nodes-loss", "nodes-crash", "nodes-frozen", "votes-nodes")]
)
def test_every_event_order_within_bound_keeps_invariants(name: str) -> None:
    """Breadth-first search of the real cores, with two nodes and a witness or with three nodes."""
    report = _search(BY_NAME[name])
    assert report.broken == "", "\n".join([report.broken, *report.counterexample])
    assert report.cut_off == ""
    assert report.transitions >= report.states > 400
    assert report.served > 0, "the search never reached a state in which a new owner serves the VM"
    if BY_NAME[name].frozen:
        assert 0 < report.refused < report.ends, "the late write should be rejected in some runs and accepted in others"


@pytest.mark.search
@pytest.mark.parametrize("name", ["nodes-crash", "witness-frozen", "nodes-frozen", "votes-nodes"])
def test_larger_bounds_keep_invariants_up_to_state_limit(name: str) -> None:
    """Covers vote changes and a frozen owner that wakes mid-takeover. `tools.exhaust` searches further."""
    report = _search(BY_NAME[name], states=amount(150, 500))
    assert report.broken == "", "\n".join([report.broken, *report.counterexample])
    assert report.states >= amount(150, 500)


def takeover_skips_preempt(patch: pytest.MonkeyPatch) -> None:
    """Mutant: a takeover starts its VM while the old owner is still registered."""

    def take(*_: object) -> Steps[bool]:
        yield from ()
        return True

    patch.setattr(disk_online, "_take", take)
    patch.setattr(disk_online, "_alone", lambda *_: True)


def vote_is_not_saved(patch: pytest.MonkeyPatch) -> None:
    """Mutant: a vote is sent without being saved."""
    real = Outbox.save_vote

    def save_vote(self: Outbox, term: int, voted_for: NodeId) -> None:
        real(self, term, NO_NODE)

    patch.setattr(Outbox, "save_vote", save_vote)


def leader_commits_alone(patch: pytest.MonkeyPatch) -> None:
    """Mutant: a leader commits entries that no other voter has."""

    def advance(self: Replication) -> bool:
        self.state.commit = self.state.log.last_index
        return True

    patch.setattr(Replication, "advance", advance)


def vote_change_is_not_provisional(patch: pytest.MonkeyPatch) -> None:
    """Mutant: a vote change is final as soon as it is appended, as in standard Raft."""
    patch.setattr(planner, "Configure", lambda voters, reason, provisional, **more: Configure(voters, reason, **more))


@pytest.mark.search
@pytest.mark.parametrize(
    ("mutant", "name", "words"),
    [
        (vote_change_is_not_provisional, "votes-nodes", "they could not form a cluster"),
        (takeover_skips_preempt, "nodes-frozen", "whose key has never held the reservation"),
        (vote_is_not_saved, "nodes-crash", "but its store has"),
        (vote_is_not_saved, "witness-crash", "counts a vote of term 3 that node"),
        (leader_commits_alone, "witness-crash", "which no quorum of"),
        (leader_commits_alone, "nodes-loss", "which no quorum of"),
    ],
    ids=lambda value: getattr(value, "__name__", value),
)
def test_search_finds_mutant_and_prints_counterexample(
    mutant: Callable[[pytest.MonkeyPatch], None], name: str, words: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    bound = BY_NAME[name]
    world, until = start(bound)  # set up with the unmodified cores
    mutant(monkeypatch)
    report = Search(name, world, bound.faults, Limits(until)).run()
    assert words in report.broken
    assert report.counterexample[-1].strip() == f"BROKEN: {report.broken}"
    assert sum("node" in line for line in report.counterexample) >= 2


@pytest.mark.search
@pytest.mark.parametrize("bound", BOUNDS, ids=lambda bound: bound.name)
def test_state_fingerprint_is_reproducible(bound: Bound) -> None:
    """Incremental digests of a live state must equal full digests of the same state reached by replay."""
    world, until = start(bound)
    world.random = steps.Fixed()
    origin = pickle.dumps(world)
    kept = pickle.loads(origin)
    rng = random.Random(1)
    faults, parts = bound.faults, digests(kept, {}, ())
    path: list[steps.Transition] = []
    for _ in range(60):
        possible = list(steps.options(kept, faults, until))
        if not possible:
            break
        choice = rng.choice(possible)
        path.append(choice)
        faults = steps.left(faults, choice)
        changed = steps.changes(kept, choice)
        steps.apply(kept, choice)
        parts = digests(kept, parts, changed)
        again = pickle.loads(origin)
        for earlier in path:
            steps.perform(again, earlier)
        whole = digests(again, {}, ())
        assert parts == whole, f"{choice} changed more than it declared"
        assert fingerprint(kept, parts) == fingerprint(again, whole)


def test_local_variables_of_a_procedure_distinguish_states() -> None:
    def procedure(attempts: int) -> Iterator[int]:
        yield attempts

    assert plain(procedure(1), {}) == plain(procedure(1), {}) != plain(procedure(2), {})


@pytest.mark.search
def test_message_order_distinguishes_states_only_within_one_link() -> None:

    def after(*sent: tuple[int, int, int]) -> bytes:
        world, _ = start(BY_NAME["nodes-loss"])
        for sender, to, term in sent:
            event = MessageReceived(NodeId(sender), StoreId(sender), Incarnation(1), PreVote(term, 1, 1))
            world.network.send("A", NodeId(to), event)
        return fingerprint(world, digests(world, {}, ()))

    assert after((2, 3, 8), (2, 3, 9)) != after((2, 3, 9), (2, 3, 8))
    assert after((2, 3, 8), (3, 2, 9)) == after((3, 2, 9), (2, 3, 8))


@pytest.mark.search
def test_truncated_search_is_reported_as_incomplete() -> None:
    result = CliRunner().invoke(main, "nodes-woken --states 50 --json")
    assert result.exit_code == 0
    line, total = (json.loads(text) for text in result.output.splitlines())
    assert line["complete"] is False
    assert "states" in line["cut_off"]
    assert total == {"bounds": 1, "complete": 0, "broken": [], "states": line["states"]}
    result = CliRunner().invoke(main, "nodes-woken --depth 3")
    assert result.exit_code == 0
    assert "no violation found, but the search stopped at depth 3" in result.output


def test_violation_gives_exit_status_1(monkeypatch: pytest.MonkeyPatch) -> None:
    started = start(BY_NAME["nodes-loss"])  # set up with the unmodified cores
    monkeypatch.setattr("tools.exhaust.__main__.start", lambda _: started)
    leader_commits_alone(monkeypatch)
    result = CliRunner().invoke(main, "nodes-loss --json")
    assert result.exit_code == 1
    assert json.loads(result.output.splitlines()[-1])["broken"] == ["nodes-loss"]


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("nodes-los", "did you mean 'nodes-loss'"),
        ("zzz", "--list shows them all"),
        ("--losses 11", "--losses"),
        ("--seconds 0", "--seconds"),
        ("--states -1", "--states"),
    ],
)
def test_invalid_argument_is_a_usage_error(arguments: str, expected: str) -> None:
    result = CliRunner().invoke(main, arguments)
    assert result.exit_code == 2
    assert expected in result.output
