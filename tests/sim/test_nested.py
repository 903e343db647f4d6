"""Guest clusters: each guest node follows its VM, and both levels keep their invariants."""

import pytest

from model import operations as op
from model.cluster.vocabulary import US_PER_S
from model.scenario.actions import Submit
from model.scenario.faults import FreezeProcess, KillProcess, StartProcess, ThawProcess
from model.scenario.targets import OWNER_OF
from sim.explore.campaign import Campaign, Pool, explore
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from sim.nested.labs import NestedPlan, random_nested
from sim.nested.run_seed import run_nested
from sim.nested.world import NestedLab
from tests.conftest import amount

TWO_AND_TWO = NestedPlan(Plan(nodes=3, vms=2), Plan(nodes=2, vms=1))


class Lab:
    """A healthy nested lab."""

    def __init__(self, plan: NestedPlan = TWO_AND_TWO, seed: int = 1) -> None:
        self.world = NestedLab(plan.host_definition(), plan.nested_definition(), seed, 1 * US_PER_S)
        self.hosts = FaultInjector(self.world.hosts)
        self.world.start()
        self.assert_healthy_within(60)

    def wait(self, seconds: float) -> None:
        """Advance virtual time at both levels."""
        self.world.run_until(self.world.hosts.now + int(seconds * US_PER_S))

    def assert_healthy_within(self, seconds: int) -> None:
        """Assert that within `seconds` both clusters are healthy and no stale guest node is running."""
        for _ in range(seconds):
            if not self.world.problems():
                break
            self.wait(1)
        assert self.world.problems() == []


def test_guest_node_dies_with_its_host_and_restarts_with_its_vm() -> None:
    lab = Lab()
    node = lab.world.nested.nodes["G1"]
    before = node.saved
    lab.hosts.inject(KillProcess(OWNER_OF + "G1"))
    assert not node.alive
    lab.wait(30)
    assert node.alive
    assert node.saved.store == before.store
    assert node.saved.incarnation > before.incarnation
    lab.hosts.inject(StartProcess("all"))
    lab.assert_healthy_within(60)


@pytest.mark.parametrize("how", ["live", "quick"])
def test_migrated_guest_node_keeps_running(how: op.MoveType) -> None:
    lab = Lab()
    node = lab.world.nested.nodes["G1"]
    run_id, host = node.run_id, lab.hosts.machine(OWNER_OF + "G1").name
    lab.hosts.inject(Submit(op.Move("G1", type=how)))
    lab.wait(30)
    assert lab.hosts.machine(OWNER_OF + "G1").name != host
    assert lab.world.counts["moved nodes"] == 1
    assert (node.run_id == run_id) is (how == "live"), (
        "only the long pause of a quick migration should restart the service"
    )
    lab.assert_healthy_within(60)


def test_stale_guest_node_stops_at_its_first_save() -> None:
    """Its host freezes and the VM fails over. After the thaw, the reservation rejects the stale node's write."""
    lab = Lab()
    old = lab.world.nested.nodes["G1"]
    host = lab.hosts.machine(OWNER_OF + "G1").name
    lab.hosts.inject(FreezeProcess(host))
    lab.wait(30)
    assert lab.world.nested.nodes["G1"] is not old
    assert lab.world.nested.stale_nodes == [old]
    assert old.alive
    lab.hosts.inject(ThawProcess(host))
    lab.wait(5)
    assert not old.alive
    assert lab.world.nested.stale_nodes == []
    lab.assert_healthy_within(60)


def test_guest_node_blocks_while_its_disk_is_unavailable() -> None:
    """A save is a write to the VM's disk, and later effects wait until it completes."""
    lab = Lab()
    lab.hosts.inject(KillProcess("san"))
    lab.world.nested.machines[lab.world.nested.nodes["G1"].node].kill()
    lab.world.nested.nodes["G1"].start()
    saves = lab.world.counts["saves"]
    lab.wait(3)
    assert lab.world.counts["saves"] == saves
    assert lab.world.nested.nodes["G1"].ticket != 0
    lab.hosts.inject(StartProcess("san"))
    lab.assert_healthy_within(60)
    assert lab.world.counts["saves"] > saves


def test_same_nested_seed_gives_same_history() -> None:
    plan = random_nested(5, 1.0)
    one, two = run_nested(plan, 5), run_nested(plan, 5)
    assert one.verdict.ok, one.verdict.broken
    assert one.host_facts == two.host_facts
    assert one.nested_facts == two.nested_facts
    assert one.nested_facts


@pytest.mark.search
def test_random_nested_labs_keep_invariants_at_both_levels() -> None:
    """Hosts and guests are killed, frozen and migrated, as in `hvc sim explore --nested`."""
    seeds = amount(8, 500)
    report = explore(Campaign(Plan(minutes=2.0), False, 1, seeds, nested=True), Pool(2), None, lambda *_: None)
    assert len(report.done) == seeds
    assert report.broken == []
