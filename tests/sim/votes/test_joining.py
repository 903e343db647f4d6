"""A node that reaches a leader is a member soon after, while buses die and return; and the judge of that has teeth."""

from __future__ import annotations

import random

import pytest

from model.cluster.vocabulary import US_PER_S
from model.scenario.faults import Fault, FaultKind
from node.core.leader.planner import Planner
from sim.faults.labs import Plan
from sim.faults.run_seed import run_history
from sim.faults.schedule import ScheduledFault

PLAN = Plan(nodes=3, vms=3, minutes=3)


def buses_and_nodes(seed: int) -> list[ScheduledFault]:
    """Every few seconds a bus dies, a node dies or freezes, or loses the buses; all are mended within half a minute."""
    dice = random.Random(seed)
    schedule: list[ScheduledFault] = []
    at_s = 20.0
    while (at_s := at_s + dice.expovariate(0.25)) < PLAN.minutes * 60:
        node = f"HyperV-{dice.randrange(1, 4)}"
        fault = dice.choice([
            Fault(FaultKind.BUS_KILL, "A"), Fault(FaultKind.BUS_KILL, "B"), Fault(FaultKind.KILL, node),
            Fault(FaultKind.FREEZE, node), Fault(FaultKind.CUT_BUSES, node),
        ])  # fmt: skip
        schedule.append(ScheduledFault(int(at_s * US_PER_S), fault, int(dice.uniform(0.1, 30) * US_PER_S)))
    return schedule


@pytest.mark.parametrize("seed", range(4))
def test_nodes_join_while_buses_die_and_return(seed: int) -> None:
    """Joining: what a node needs is a leader that it reaches, on whatever way."""
    verdict = run_history(PLAN, seed, buses_and_nodes(seed))
    assert verdict.ok, verdict.broken
    assert verdict.faults["BUS_KILL"] > 0


def test_a_node_that_is_left_outside_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Joining: a leader that takes nobody in is found within seconds, not at the end."""
    monkeypatch.setattr(Planner, "_joiners", lambda *_: [])
    verdict = run_history(PLAN, 1, [])
    assert "has not joined although it could reach" in verdict.broken
    assert verdict.virtual_s < 30
