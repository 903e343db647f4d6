"""Exhaustive searches of tiny labs: complete within their bounds, and a deliberate fault in the cores is found."""

from __future__ import annotations

import json
import pickle
import random
from collections.abc import Callable

import pytest

from frontends import cli
from model.cluster.vocabulary import NO_NODE, Incarnation, NodeId, StoreId
from node.core.fencing import disk_online
from node.core.interface.commands import Configure
from node.core.interface.messages import PreVote
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import Steps
from node.core.leader import planner
from node.core.raft.replication import Replication
from sim.exhaustive import steps
from sim.exhaustive.bounds import BOUNDS, Bound, start
from sim.exhaustive.fingerprint import digests, fingerprint
from sim.exhaustive.search import Limits, Search, SearchReport
from tests.conftest import WHOLE, amount

BY_NAME = {bound.name: bound for bound in BOUNDS}


def _search(bound: Bound, *, states: int = 0, depth: int = 0) -> SearchReport:
    world, until = start(bound)
    return Search(bound.name, world, bound.faults, Limits(until, states, depth)).run()


@pytest.mark.parametrize(
    "name", ["witness-crash", "nodes-loss", *(("nodes-crash", "nodes-frozen", "votes-nodes") if WHOLE else ())]
)
def test_every_order_of_events_within_the_bound_keeps_the_invariants(name: str) -> None:
    """Issue 3, a model: exhaustive breadth-first exploration of the real cores: 2 nodes and a witness, 3 nodes."""
    report = _search(BY_NAME[name])
    assert report.broken == "", "\n".join([report.broken, *report.counterexample])
    assert report.cut_off == ""
    assert report.transitions >= report.states > 400
    assert report.served > 0, "in no end a new owner served the VM: the search did not get to where it matters"
    if BY_NAME[name].frozen:
        assert 0 < report.refused < report.ends, "the late write comes too late in some histories, in time in others"


@pytest.mark.parametrize("name", ["nodes-crash", "witness-frozen", "nodes-frozen", "votes-nodes"])
def test_larger_bounds_hold_as_far_as_they_are_searched(name: str) -> None:
    """Issue 3, a model: a frozen owner wakes anywhere in the takeover; votes change. `hvc sim exhaust` goes on."""
    report = _search(BY_NAME[name], states=amount(150, 500))
    assert report.broken == "", "\n".join([report.broken, *report.counterexample])
    assert report.states >= amount(150, 500)


def nobody_is_preempted(patch: pytest.MonkeyPatch) -> None:
    """A takeover starts its VM beside the old owner's registration."""

    def take(*_: object) -> Steps[bool]:
        yield from ()
        return True

    patch.setattr(disk_online, "_take", take)
    patch.setattr(disk_online, "_alone", lambda *_: True)


def votes_are_not_saved(patch: pytest.MonkeyPatch) -> None:
    """A vote leaves before it is on the disk."""
    real = Outbox.save_vote

    def save_vote(self: Outbox, term: int, voted_for: NodeId) -> None:
        real(self, term, NO_NODE)

    patch.setattr(Outbox, "save_vote", save_vote)


def one_copy_is_enough(patch: pytest.MonkeyPatch) -> None:
    """A leader commits what it alone has."""

    def advance(self: Replication) -> bool:
        self.state.commit = self.state.log.last_index
        return True

    patch.setattr(Replication, "advance", advance)


def votes_change_at_once(patch: pytest.MonkeyPatch) -> None:
    """A change of votes counts alone from the moment it is appended, as in Raft."""
    patch.setattr(planner, "Configure", lambda configuration, reason, provisional: Configure(configuration, reason))


@pytest.mark.parametrize(
    ("mutant", "name", "words"),
    [
        (votes_change_at_once, "votes-nodes", "they could not form a cluster"),
        (nobody_is_preempted, "nodes-frozen", "whose key has never held the reservation"),
        (votes_are_not_saved, "nodes-crash", "but its store has"),
        (votes_are_not_saved, "witness-crash", "counts a vote of term 3 that node"),
        (one_copy_is_enough, "witness-crash", "which no quorum of"),
        (one_copy_is_enough, "nodes-loss", "which no quorum of"),
    ],
    ids=lambda value: getattr(value, "__name__", value),
)
def test_a_deliberate_fault_is_found_and_told(
    mutant: Callable[[pytest.MonkeyPatch], None], name: str, words: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Invariants: a search that cannot fail proves nothing. What it finds, it tells as the choices that lead there."""
    bound = BY_NAME[name]
    world, until = start(bound)  # of the cores as they are: only what follows is faulty
    mutant(monkeypatch)
    report = Search(name, world, bound.faults, Limits(until)).run()
    assert words in report.broken
    assert report.counterexample[-1].strip() == f"BROKEN: {report.broken}"
    assert sum("node" in line for line in report.counterexample) >= 2


@pytest.mark.parametrize("bound", BOUNDS, ids=lambda bound: bound.name)
def test_a_state_is_the_same_however_it_is_reached_again(bound: Bound) -> None:
    """A search that looks at states again must know them: kept, made again, and written down in parts or as a whole."""
    world, until = start(bound)
    world.random = steps.Fixed()
    origin = pickle.dumps(world)
    kept = pickle.loads(origin)
    chance = random.Random(1)
    faults, parts = bound.faults, digests(kept, {}, ())
    path: list[steps.Choice] = []
    for _ in range(60):
        possible = list(steps.options(kept, faults, until))
        if not possible:
            break
        choice = chance.choice(possible)
        path.append(choice)
        faults = steps.left(faults, choice)
        changed = steps.changes(kept, choice)
        steps.apply(kept, choice)
        parts = digests(kept, parts, changed)
        again = pickle.loads(origin)
        for earlier in path:
            steps.perform(again, earlier)
        whole = digests(again, {}, ())
        assert parts == whole, f"{choice} changed more than it says"
        assert fingerprint(kept, parts) == fingerprint(again, whole)


def test_deliveries_on_one_wire_are_not_confused_with_each_other() -> None:
    """Two worlds in which the same two messages come in another order are two states; on two wires they are one."""

    def after(*sent: tuple[int, int, int]) -> bytes:
        world, _ = start(BY_NAME["nodes-loss"])
        for sender, to, term in sent:
            message = PreVote(term, 1, 1)
            world.network.send(NodeId(sender), StoreId(sender), Incarnation(1), NodeId(to), message)
        return fingerprint(world, digests(world, {}, ()))

    assert after((2, 3, 8), (2, 3, 9)) != after((2, 3, 9), (2, 3, 8))
    assert after((2, 3, 8), (3, 2, 9)) == after((3, 2, 9), (2, 3, 8))


def test_a_search_says_where_it_was_cut_off(capsys: pytest.CaptureFixture[str]) -> None:
    """Honest results: a search that did not see everything does not claim to have."""
    assert cli.run(["sim", "exhaust", "nodes-woken", "--states", "50", "--json"]) == 0
    line, total = (json.loads(text) for text in capsys.readouterr().out.splitlines())
    assert line["complete"] is False
    assert "states" in line["cut_off"]
    assert total == {"bounds": 1, "complete": 0, "broken": [], "states": line["states"]}
    assert cli.run(["sim", "exhaust", "nodes-woken", "--depth", "3"]) == 0
    assert "no violation so far, cut off at depth 3" in capsys.readouterr().out


@pytest.mark.parametrize("arguments", ["no-such-bound", "--losses 11", "--seconds 0", "--states -1"])
def test_invalid_argument_is_a_usage_error(arguments: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.run(["sim", "exhaust", *arguments.split()]) == 2
    assert arguments.split()[0] in capsys.readouterr().err
