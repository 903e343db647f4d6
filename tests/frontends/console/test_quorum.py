"""The quorum calculator says what the cluster does: the same losses in the simulator have the same end."""

from __future__ import annotations

import random

import pytest

from analysis.study.situation import Setup, Situation, parse_setup, replay
from analysis.study.situation_table import MAX_TABLE_NODES, table
from model.cluster.vocabulary import NodeId
from sim.faults.labs import Plan
from tests.sim.lab import running, wait

NOTICED_S = 40


@pytest.mark.parametrize(
    "code",
    [
        "3-disk-ws2022_3_2", "3-none-ws2022_3_2", "4-none-ws2012r2_4_3_2", "5-disk-ws2022_5+4_3",
        "5-none-ws2008r2_5_4_3", "4-disk-ws2008r2_4_3_2", "2-disk-ws2016_2", "2-none-ws2012_2", "5-none-ws2022_5+4+3",
    ],
)  # fmt: skip
def test_the_cluster_lives_exactly_where_the_calculator_says(code: str) -> None:
    """B4: it uses the real vote code."""
    head, *steps = code.split("_")
    setup = parse_setup(head)
    situation = Situation(setup)
    world = running(Plan(nodes=setup.nodes, vms=1, witness=setup.witness != "none", profile=setup.version))
    leader = next(machine for machine in world.machines.values() if machine.core.state.leads)
    swap = {1: int(leader.node), int(leader.node): 1}  # the calculator calls the leader node 1
    for step in steps:
        situation.play(step)
        for node in step.split("+"):
            world.machines[NodeId(swap.get(int(node), int(node)))].kill()
        wait(world, NOTICED_S)
        assert any(m.alive and m.core.state.leads for m in world.machines.values()) == situation.runs, situation.history


def test_a_link_holds_the_whole_situation() -> None:
    """B4: what is written is read again; what makes no sense is the usual cluster."""
    situation = Situation(Setup(5, "file share", "ws2019", (4, 5)))
    for step in ("1", "w", "|2", "-1", "9", "x"):
        situation.play(step)
    again = replay(situation.code())
    assert (again.code(), again.history, again.seats()) == (situation.code(), situation.history, situation.seats())
    assert parse_setup("99-nothing-at-all") == Setup()


def test_the_smallest_loss_is_named() -> None:
    """B4: three of five at once; two of three votes; and the one node that votes while there is no witness."""
    assert "cluster: 3," in Situation(Setup(5, "none", "ws2022")).smallest_loss()
    assert "cluster: 2," in Situation(Setup(2, "disk", "ws2008r2")).smallest_loss()
    assert "cluster: 1, such as node 1." in Situation(Setup(2, "none", "ws2022")).smallest_loss()


@pytest.mark.parametrize("setup", [Setup(3, "disk", "ws2022"), Setup(3, "none", "ws2008r2", (2,))], ids=Setup.code)
def test_a_table_says_what_the_calculator_says(setup: Setup) -> None:
    """B4: where no Python runs, every situation was computed beforehand."""
    made, draw = table(setup), random.Random(1)
    for _ in range(40):
        situation, at = Situation(setup), 0
        for _ in range(8):
            step, (then, what, why) = draw.choice(sorted(made.entries[at]["steps"].items()))
            situation.play(step)
            at = then
            assert situation.history[-1] == (made.texts[what], [made.texts[each] for each in why])
            look = made.entries[at]
            assert [made.texts[each] for each in look["texts"]] == [situation.verdict(), situation.smallest_loss()]
            assert look["seats"] == [(seat.state, seat.votes, seat.leads) for seat in situation.seats()]
            assert look["witness"] == (situation.witness_up, situation.witness_votes)


def test_a_table_ends_where_it_would_grow_too_large() -> None:
    """B4: no step leads out of a table that was cut short; too large a cluster has none."""
    made = table(Setup(5, "disk", "ws2022"), limit=100)
    assert len(made.entries) == 100
    assert all(then < 100 for look in made.entries for then, _, _ in look["steps"].values())
    with pytest.raises(ValueError, match="at most 5 nodes, not 6"):
        table(Setup(MAX_TABLE_NODES + 1))
