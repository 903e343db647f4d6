"""An array without APTPL loses its reservations on power loss. A superseded owner must still not take the disk.

For owners of running VMs, see `tests/scenarios/storage/array-forgets-reservations.toml`.
"""

import pytest

from model import operations as op
from model.history.facts import FactKind
from model.lab.scenario_file import parse
from model.scenario.actions import Submit
from model.scenario.faults import FreezeProcess, KillProcess, PartitionNodes, StartProcess, ThawProcess
from node.core.disk import opening
from node.core.quorum.lease import QuorumLease
from sim.checkers.lab import CheckedWorld
from sim.faults.injector import FaultInjector
from sim.faults.labs import Plan
from sim.world.interface import InvariantViolation
from tests.sim.lab import leader, owners, running, since, wait
from tests.sim.storage.forgetful_array import LATE, _until, forget_forced_owner

ROLE_LAB = """
why = "A role has no journal."
[lab]
nodes = 5
vms = 0
witness = false
aptpl = false
[[lab.group]]
name = "Shop"
owner = 5
[[lab.group.resource]]
name = "Service"
type = "Network Name"
depends = "[Cluster Disk 2]"
[[step]]
wait_s = 1
"""


def _thaw_superseded_owner(group: str) -> CheckedWorld:
    """Freeze a node as it is assigned the group. Thaw it when another node has the disk and the array has restarted."""
    plan = Plan(nodes=5, vms=1, witness=False, aptpl=False)
    if group == "D1":
        world = running(plan, LATE)
    else:
        world = CheckedWorld(parse("role.toml", ROLE_LAB).definition, 1)
        world.start()
        wait(world, 60)
    assert leader(world).node != LATE
    inject = FaultInjector(world).inject
    inject(Submit(op.Offline(group)))
    wait(world, 20)
    inject(Submit(op.Online(group)))
    _until(world, FactKind.GROUP_ASSIGNED)
    inject(FreezeProcess(f"HyperV-{LATE}"))
    wait(world, 0.1)
    inject(PartitionNodes(side=(f"HyperV-{LATE}",)))
    _until(world, FactKind.DISK_ONLINE)
    wait(world, 0.3)
    inject(KillProcess("san"))
    inject(StartProcess("san"))
    inject(ThawProcess(f"HyperV-{LATE}"))
    return world


@pytest.mark.parametrize("group", ["D1", "Shop"])
def test_superseded_owner_never_takes_the_disk(group: str) -> None:
    """It finds the LUN free, but no leader confirms its assignment. The group comes online on another node."""
    world = _thaw_superseded_owner(group)
    thawed = world.now - 1
    wait(world, 60)
    assert LATE in {fact.node for fact in since(world, thawed, FactKind.DISK_ARBITRATING)}
    assert LATE not in {fact.node for fact in since(world, thawed, FactKind.DISK_ONLINE)}
    assert owners(world)[group] != LATE


@pytest.mark.parametrize("group", ["D1", "Shop"])
def test_checker_reports_a_superseded_owner_that_takes_the_disk(group: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without the confirmation the same faults break an invariant."""
    monkeypatch.setattr(QuorumLease, "is_current", lambda *_: True)
    world = _thaw_superseded_owner(group)
    with pytest.raises(InvariantViolation, match=f"took {group} with fencing token .* after the owner"):
        wait(world, 60)


def test_vm_of_the_unforced_side_takes_the_disk_but_writes_nothing() -> None:
    """This gap remains. The VM reads the record of the forced side's fencing token and turns itself off."""
    world = forget_forced_owner(FactKind.VM_ONLINE)
    began = world.now
    wait(world, 10)
    assert since(world, began, FactKind.DISK_ONLINE)
    stopped = since(world, began, FactKind.VM_STOPPED)[0]
    assert stopped.get("cause") == "fenced"
    assert "has already written" in stopped.reason


def test_checker_reports_a_role_of_the_unforced_side_that_takes_the_disk() -> None:
    """No record on its disk would stop the role, so that is a second writer."""
    world = CheckedWorld(parse("role.toml", ROLE_LAB).definition, 1)
    world.start()
    wait(world, 60)
    forget_forced_owner(FactKind.DISK_ONLINE, world, "Shop")
    with pytest.raises(InvariantViolation, match=r"took Shop with fencing token .* after the owner"):
        wait(world, 10)


def test_checker_reports_a_write_behind_the_forced_side(monkeypatch: pytest.MonkeyPatch) -> None:
    """Taking the forgotten disk is allowed; writing behind a newer token is not."""
    world = forget_forced_owner(FactKind.VM_ONLINE)
    monkeypatch.setattr(opening, "outranks", lambda *_: False)
    with pytest.raises(InvariantViolation, match="fencing token"):
        wait(world, 10)
