"""The quorum calculator agrees with the simulator."""

from typing import Any
from urllib.parse import parse_qsl

import pytest

from analysis.quorum.situation import Setup, Situation, parse_setup, replay
from model.cluster.vocabulary import NodeId
from model.values import replace
from sim.faults.labs import Plan
from tests.sim.lab import running, wait

NOTICED_S = 40


@pytest.mark.search
@pytest.mark.parametrize(
    "code",
    [
        "3-disk-ws2022_3_2", "3-none-ws2022_3_2", "4-none-ws2012r2_4_3_2", "5-disk-ws2022_5+4_3",
        "5-none-ws2008r2_5_4_3", "4-disk-ws2008r2_4_3_2", "2-disk-ws2016_2", "2-none-ws2012_2", "5-none-ws2022_5+4+3",
    ],
)  # fmt: skip
def test_calculator_predicts_whether_the_simulated_cluster_survives(code: str) -> None:
    head, *steps = code.split("_")
    setup = parse_setup(head)
    situation = Situation(setup)
    world = running(Plan(nodes=setup.nodes, vms=1, witness=setup.witness != "none", profile=setup.version))
    leader = next(machine for machine in world.machines.values() if machine.core.state.leads)
    swap = {1: int(leader.node), int(leader.node): 1}  # in the calculator, node 1 is the leader
    for step in steps:
        situation.play(step)
        for node in step.split("+"):
            world.machines[NodeId(swap.get(int(node), int(node)))].kill()
        wait(world, NOTICED_S)
        assert any(m.alive and m.core.state.leads for m in world.machines.values()) == situation.runs, situation.history


def test_situation_round_trips_through_its_code() -> None:
    """An invalid code gives the default cluster."""
    situation = Situation(Setup(5, "file share", "ws2019", (4, 5)))
    for step in ("1", "w", "|2", "-1", "9", "x"):
        situation.play(step)
    again = replay(situation.code())
    assert (again.code(), again.history, again.seats()) == (situation.code(), situation.history, situation.seats())
    assert parse_setup("99-nothing-at-all") == Setup()


SITES = Setup(4, "file share", "ws2022", names=("A1", "A2", "B1", "B2"), sites=("A", "A", "B", "B"))


@pytest.mark.parametrize(
    ("changes", "step", "up", "reason"),
    [
        ({}, "|3+4", [1, 2], "Both sides reach the witness, but the leader, A1, already holds it."),
        ({"start": "vvLvv"}, "|3+4", [3, 4], "A1 and A2 lose quorum with 2 of 5 votes; 3 needed."),
        ({"witness_site": "B"}, "|3+4", [3, 4], "The witness is in B, on the other side of the cut."),
        ({"witness_site": "A"}, "1+2+w", [], "The witness is down."),
        ({"witness": "none"}, "|3+4", [1, 2], "Dynamic quorum had removed the vote of B2 to break a tie."),
        ({"witness": "none", "preferred_site": "B"}, "|3+4", [3, 4], "There is no witness to add a vote."),
        ({"witness": "none", "static": True}, "|3+4", [], "B1 and B2 lose quorum with 2 of 4 votes; 3 needed."),
        ({"weightless": (4,)}, "|3+4", [1, 2], "NodeWeight is 0 for B2."),
        ({"start": "Lvvdu"}, "1+2", [], "The witness has no vote, because the number of voting nodes is odd."),
    ],
)
def test_losing_side_is_explained(changes: dict[str, Any], step: str, up: list[int], reason: str) -> None:
    """The URL restores the same cluster and the same explanation."""
    situation = Situation(replace(SITES, **changes))
    situation.play(step)
    assert [seat.node for seat in situation.seats() if seat.state == "up"] == up
    assert reason in situation.why
    again = replay(situation.code(), dict(parse_qsl(situation.query())))
    assert (again.setup, again.why) == (situation.setup, situation.why)


def test_details_that_do_not_fit_the_cluster_are_ignored() -> None:
    assert (
        replay("3-disk-ws2022", {"names": "A,B", "sites": "X", "start": "uuuv", "lower_priority": "9"}).setup == Setup()
    )


def test_smallest_fatal_loss_is_reported() -> None:
    assert "cluster: 3," in Situation(Setup(5, "none", "ws2022")).smallest_loss()
    assert "cluster: 2," in Situation(Setup(2, "disk", "ws2008r2")).smallest_loss()
    assert "cluster: 1, such as node 1." in Situation(Setup(2, "none", "ws2022")).smallest_loss()
