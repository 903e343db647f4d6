"""VMs that overwrite blocks, as real ones do, keep their newest data when a delayed write finally arrives."""

import pytest

from model import operations as op
from model.cluster.vocabulary import US_PER_S
from model.history.facts import FactKind
from model.scenario.actions import Action, Submit
from model.scenario.faults import BreakVm, HoldPath
from model.scenario.targets import OWNER_OF
from sim.faults.run_seed import Plan, SeedVerdict, run_history, run_seed
from sim.faults.schedule import ScheduledAction
from tests.conftest import amount
from tests.mutants.hunt import with_overwrites
from tests.mutants.in_images import write_is_repeated_without_reset
from tests.mutants.patching import applied

OWN_LUN = Plan(3, 1, paths=2, minutes=1.2, requests_every_s=0.5, real_vms=1)
VOLUME = Plan(3, 1, paths=2, minutes=1.2, requests_every_s=0.5, real_vms=1, volumes=1, on_volumes=1)
either_disk = pytest.mark.parametrize("plan", [OWN_LUN, VOLUME], ids=["own LUN", "volume"])


def delayed(plan: Plan, path: str, *then: Action) -> SeedVerdict:
    """Hold back all that D1's host sends on `path` ("" for all) for 40 s, and perform `then` two seconds into that."""
    hold = HoldPath(f"{OWNER_OF}D1", direction="both", delay_s=40.0, link=path)
    schedule = [ScheduledAction(20 * US_PER_S, hold), *(ScheduledAction(22 * US_PER_S, action) for action in then)]
    return run_history(plan, 1, schedule, keep_facts=True)


def hosts(verdict: SeedVerdict) -> list[int]:
    """Return the node of each instance of the VM."""
    return [fact.node for fact in verdict.facts if fact.kind is FactKind.VM_ONLINE]


@pytest.mark.parametrize(
    ("plan", "path"), [(OWN_LUN, "A"), (VOLUME, "A"), (VOLUME, "")], ids=["own LUN", "volume", "redirected I/O"]
)
def test_vm_continues_over_another_path_and_only_the_reset_protects_its_data(plan: Plan, path: str) -> None:
    verdict = delayed(plan, path)
    assert (verdict.broken, len(hosts(verdict))) == ("", 1)
    with applied(write_is_repeated_without_reset):
        assert "changed without a write from its guest" in delayed(plan, path).broken


@either_disk
@pytest.mark.parametrize(
    ("then", "moves"),
    [(Submit(op.Move("D1", type="live")), True), (BreakVm("D1"), False)],
    ids=["live migration", "restart"],
)
def test_array_rejects_the_delayed_write_of_an_earlier_instance(plan: Plan, then: Action, moves: bool) -> None:
    verdict = delayed(plan, "A", then)
    first, second = hosts(verdict)
    assert (verdict.broken, first != second) == ("", moves)
    assert verdict.counts["refused writes"] > 0


@pytest.mark.search
def test_random_faults_lose_no_acknowledged_write() -> None:
    for seed in range(amount(3, 2_000)):
        verdict = run_seed(with_overwrites(seed), seed)
        assert verdict.broken == ""
        assert verdict.counts["sector requests"] > 0
