"""A node that can reach a leader joins promptly, even while buses fail, and the checker detects when it does not."""

import random

import pytest

from model.cluster.vocabulary import US_PER_S
from model.scenario.faults import CutLinks, FreezeProcess, KillProcess
from node.core.leader.planner import Planner
from sim.faults.labs import Plan
from sim.faults.run_seed import run_history
from sim.faults.schedule import ScheduledAction

PLAN = Plan(nodes=3, vms=3, minutes=3)


def buses_and_nodes(seed: int) -> list[ScheduledAction]:
    """Return a schedule that every few seconds kills a bus or kills, freezes or cuts off a node, for up to 30 s."""
    rng = random.Random(seed)
    schedule: list[ScheduledAction] = []
    at_s = 20.0
    while (at_s := at_s + rng.expovariate(0.25)) < PLAN.minutes * 60:
        node = f"HyperV-{rng.randrange(1, 4)}"
        fault = rng.choice([
            KillProcess("bus-A"), KillProcess("bus-B"), KillProcess(node),
            FreezeProcess(node), CutLinks(node, ("bus",)),
        ])  # fmt: skip
        schedule.append(ScheduledAction(int(at_s * US_PER_S), fault, int(rng.uniform(0.1, 30) * US_PER_S)))
    return schedule


@pytest.mark.search
@pytest.mark.parametrize("seed", range(4))
def test_nodes_join_while_buses_fail_and_recover(seed: int) -> None:
    verdict = run_history(PLAN, seed, buses_and_nodes(seed))
    assert verdict.ok, verdict.broken
    assert verdict.faults["kill-bus"] > 0


def test_checker_detects_node_that_is_never_admitted(monkeypatch: pytest.MonkeyPatch) -> None:
    """It must do so within seconds, not only at the end of the run."""
    monkeypatch.setattr(Planner, "_joiners", lambda *_: [])
    verdict = run_history(PLAN, 1, [])
    assert "has not joined although it could reach" in verdict.broken
    assert verdict.virtual_s < 30
