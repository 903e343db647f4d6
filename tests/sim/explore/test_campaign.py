"""Random fault schedules: a short sample of what `hvc sim explore` runs for hours."""

import pytest

from sim.faults.labs import random_plan
from sim.faults.run_seed import Plan, run_seed
from tests.conftest import amount

pytestmark = pytest.mark.search

PLANS = {
    "five nodes, witness": Plan(),
    "two nodes, witness": Plan(nodes=2, vms=4),
    "four nodes, node majority": Plan(nodes=4, vms=6, witness=False),
    "static quorum": Plan(nodes=3, vms=4, profile="ws2008r2"),
    "two paths, connection-loss detection": Plan(nodes=3, vms=6, paths=2, connection_loss_detection=True),
    "one node": Plan(nodes=1, vms=2),
}


@pytest.mark.parametrize("name", PLANS)
def test_invariants_hold_under_random_faults(name: str) -> None:
    for seed in range(amount(1, 20)):
        verdict = run_seed(PLANS[name], seed)
        assert verdict.ok, verdict.broken
        assert verdict.counts["acknowledged"] > 20, "too few client requests were served between faults"


@pytest.mark.parametrize("seed", range(amount(6, 12)))
def test_invariants_hold_in_random_labs(seed: int) -> None:
    """The seeds are fixed. `make nightly` runs a campaign on new ones."""
    plan = random_plan(seed, Plan(minutes=3))
    verdict = run_seed(plan, seed)
    again = f"hvc sim explore --random-lab --minutes 3 --seeds 1 --first {seed}"
    assert verdict.ok, f"{verdict.broken}\n{plan.describe()}\n{again}"


def test_same_seed_gives_same_history() -> None:
    first = run_seed(Plan(nodes=3, vms=4, minutes=5), 11, keep_facts=True)
    second = run_seed(Plan(nodes=3, vms=4, minutes=5), 11, keep_facts=True)
    assert first.facts == second.facts
    assert first.events == second.events
    other = run_seed(Plan(nodes=3, vms=4, minutes=5), 12, keep_facts=True)
    assert other.facts != first.facts
