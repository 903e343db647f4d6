"""VM monitoring (Add-ClusterVMMonitoredItem): failures of monitored and unmonitored services in a VM."""

import pytest

from model.cluster.policy import Policy
from model.cluster.properties import defaults
from model.history.facts import FactKind
from model.values import replace
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.lab import leader, send_request, set_group, since, wait

SPOOLER = "spooler"


def running(*services: str, profile: str = "ws2012r2") -> CheckedWorld:
    """Start two nodes and VM D1, with the given services monitored."""
    definition = Plan(nodes=2, vms=1, profile=profile).definition()
    group = replace(definition.groups[0], policy=Policy(monitored_services=services))
    properties = replace(defaults(profile), retry_period_on_failure_ms=120_000)
    world = CheckedWorld(replace(definition, groups=(group,), properties=properties), 1)
    world.start()
    wait(world, 60)
    return world


def fail(world: CheckedWorld, service: str) -> list[str]:
    """Fail a service in D1. Return the reasons for which the host marked the VM as critical."""
    began = world.now
    for machine in world.machines.values():
        machine.break_vm("D1", f"service:{service}")
    wait(world, 30)
    return [fact.reason for fact in since(world, began, FactKind.APPLICATION_CRITICAL)]


def fencing_token(world: CheckedWorld) -> int:
    """Return D1's fencing token, which counts its assignments."""
    return leader(world).core.replica.database.groups["D1"].fencing_token


@pytest.mark.conforms("vm-monitoring")
def test_monitored_service_failure_restarts_vm() -> None:
    """Event 1250 names the service."""
    world = running("journal", SPOOLER)
    (reason,) = fail(world, SPOOLER)
    assert reason.endswith(": spooler")
    assert fencing_token(world) == 2
    assert world.checker.problems() == []


@pytest.mark.conforms("vm-monitoring")
def test_unmonitored_service_failure_is_ignored() -> None:
    """The VM restarts once an operator monitors the failed service. VM monitoring requires 2012 or later."""
    world = running("journal")
    assert fail(world, SPOOLER) == []
    group = leader(world).core.replica.database.groups["D1"]
    monitored = replace(group.definition.policy, monitored_services=(SPOOLER,))
    assert send_request(world, set_group("D1", monitored, group.definition.preferred, group.definition.possible)).ok
    wait(world, 30)
    assert fencing_token(world) == 2
    assert fail(world, "journal") == []
    assert fail(running(SPOOLER, profile="ws2008r2"), SPOOLER) == []
