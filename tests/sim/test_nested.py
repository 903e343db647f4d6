"""A guest cluster in the VMs of a host cluster: what becomes of a VM becomes of its node, and both levels hold."""

from __future__ import annotations

import pytest

from model.cluster.vocabulary import US_PER_S
from model.scenario.faults import OWNER_OF, Fault, FaultKind
from sim.explore.campaign import Campaign, Pool, explore
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from sim.nested.labs import NestedPlan, random_nested
from sim.nested.run_seed import run_nested
from sim.nested.world import NestedLab

TWO_AND_TWO = NestedPlan(Plan(nodes=3, vms=2), Plan(nodes=2, vms=1))


class Lab:
    """A nested lab in which all is well."""

    def __init__(self, plan: NestedPlan = TWO_AND_TWO, seed: int = 1) -> None:
        self.nested = NestedLab(plan.host_definition(), plan.guest_definition(), seed, 1 * US_PER_S)
        self.hosts = FaultInjector(self.nested.hosts)
        self.nested.start()
        self.well_within(60)

    def wait(self, seconds: float) -> None:
        """Let time pass at both levels."""
        self.nested.run_until(self.nested.hosts.now + int(seconds * US_PER_S))

    def well_within(self, seconds: int) -> None:
        """Both clusters are healthy soon, and no old life goes on."""
        for _ in range(seconds):
            if not self.nested.problems():
                break
            self.wait(1)
        assert self.nested.problems() == []


def test_a_guest_node_dies_with_its_host_and_starts_again_where_its_vm_does() -> None:
    """Issue 6: the nodes of a guest cluster are VMs of the host cluster; the host's death is the node's."""
    lab = Lab()
    node = lab.nested.guests.nodes["G1"]
    before = node.saved
    lab.hosts.inject(Fault(FaultKind.KILL, OWNER_OF + "G1"))
    assert not node.alive
    lab.wait(30)
    assert node.alive
    assert node.saved.store == before.store
    assert node.saved.incarnation > before.incarnation
    lab.hosts.inject(Fault(FaultKind.START_ALL))
    lab.well_within(60)


@pytest.mark.parametrize("how", ["", "quick"])
def test_a_guest_node_that_is_migrated_goes_on_in_the_same_life(how: str) -> None:
    """Issue 6: live migration of a guest node; its service does not start again."""
    lab = Lab()
    node = lab.nested.guests.nodes["G1"]
    life, host = node.run_id, lab.hosts.machine(OWNER_OF + "G1").name
    lab.hosts.inject(Fault(FaultKind.MOVE, "G1", type=how))
    lab.wait(30)
    assert lab.hosts.machine(OWNER_OF + "G1").name != host
    assert lab.nested.counts["moved nodes"] == 1
    assert (node.run_id == life) is (how == ""), "a node that was away for long begins anew, as the same process"
    lab.well_within(60)


def test_the_old_life_of_a_guest_node_ends_with_its_first_save() -> None:
    """Issue 6: a host freezes, its guest node is taken over; when it thaws, the reservation refuses the stale node."""
    lab = Lab()
    old = lab.nested.guests.nodes["G1"]
    host = lab.hosts.machine(OWNER_OF + "G1").name
    lab.hosts.inject(Fault(FaultKind.FREEZE, host))
    lab.wait(30)
    assert lab.nested.guests.nodes["G1"] is not old
    assert lab.nested.guests.stale_nodes == [old]
    assert old.alive
    lab.hosts.inject(Fault(FaultKind.THAW, host))
    lab.wait(5)
    assert not old.alive
    assert lab.nested.guests.stale_nodes == []
    lab.well_within(60)


def test_a_guest_node_decides_nothing_while_its_disk_does_not_answer() -> None:
    """GUEST: a save is a write to the VM's disk; what follows it leaves the node once that is there."""
    lab = Lab()
    lab.hosts.inject(Fault(FaultKind.SAN_KILL))
    lab.nested.guests.machines[lab.nested.guests.nodes["G1"].node].kill()
    lab.nested.guests.nodes["G1"].start()
    saves = lab.nested.counts["saves"]
    lab.wait(3)
    assert lab.nested.counts["saves"] == saves
    assert lab.nested.guests.nodes["G1"].ticket != 0
    lab.hosts.inject(Fault(FaultKind.SAN_START))
    lab.well_within(60)
    assert lab.nested.counts["saves"] > saves


def test_the_same_nested_seed_is_the_same_history() -> None:
    """Simulator: a seed says everything, at both levels."""
    plan = random_nested(5, 1.0)
    one, two = run_nested(plan, 5), run_nested(plan, 5)
    assert one.verdict.ok, one.verdict.broken
    assert one.host_facts == two.host_facts
    assert one.guest_facts == two.guest_facts
    assert one.guest_facts


def test_nested_labs_hold_every_invariant_at_both_levels() -> None:
    """Issue 6: hosts and guests killed, frozen and migrated; `hvc sim explore --nested` runs thousands of these."""
    report = explore(Campaign(Plan(minutes=2.0), False, 1, 12, nested=True), Pool(2), None, lambda *_: None)
    assert len(report.done) == 12
    assert report.broken == []
