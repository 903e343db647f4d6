"""Which calls to resources and which claims of health pass, and which do not."""

import pytest

from model import operations as op
from model.cluster.definition import resource_group
from model.cluster.resources import EntryPoint, ResourceDefinition
from model.cluster.vocabulary import GroupState, LunId, NodeId, ResourceState
from model.status.served import CHECK_TIMEOUT_US
from model.values import replace
from node.core.database.database import Database
from node.core.interface.commands import ReportGroup
from node.core.interface.effects import CallResource
from sim.checkers.exemptions import Exemption
from sim.checkers.health import UNSERVED_BOUND_US, HealthChecker
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from sim.world.vm import ClientCheck
from tests.sim.exemptions.sides import change_group, excused, leaders_database, reported, started
from tests.sim.lab import group_of, leader, perform

ADDRESS = ResourceDefinition("Address", "Network Name")
NAME = ResourceDefinition("Name", "Network Name", depends="[Address]")
SHOP = resource_group("Shop", [LunId(2)], (ADDRESS, NAME), NodeId(1))


@pytest.fixture
def world() -> CheckedWorld:
    return started(replace(Plan(nodes=1, vms=0).definition(), groups=(SHOP,)))


def call(world: CheckedWorld, entry: EntryPoint, resource: ResourceDefinition, *online: ResourceDefinition) -> None:
    token = group_of(world, "Shop").fencing_token
    others = {other.name: token for other in online}
    world.checker.resource_called(leader(world), CallResource(1, entry, "Shop", token, resource), others)


def test_only_a_stopping_node_may_start_a_removed_resource(world: CheckedWorld) -> None:
    perform(world, op.RemoveResource("Name"))
    with reported(world, "removed or changed"):
        call(world, EntryPoint.ONLINE, NAME, ADDRESS)
    change_group(world, "Shop", desired=False)
    with excused(world, Exemption.STOPPING_ROLE):
        call(world, EntryPoint.ONLINE, NAME, ADDRESS)
    with reported(world, "removed or changed"):
        call(world, EntryPoint.ONLINE, replace(NAME, name="Never defined"), ADDRESS)


def test_only_a_stopping_node_may_ignore_a_new_dependency(world: CheckedWorld) -> None:
    perform(world, op.SetResource("Name", {"depends": ""}), op.SetResource("Address", {"depends": "[Name]"}))
    with reported(world, "goes offline before Address"):
        call(world, EntryPoint.OFFLINE, NAME, ADDRESS, NAME)
    change_group(world, "Shop", desired=False)
    with excused(world, Exemption.STOPPING_ROLE):
        call(world, EntryPoint.OFFLINE, NAME, ADDRESS, NAME)


def test_state_may_differ_from_a_report_only_until_the_owner_has_followed_a_change(world: CheckedWorld) -> None:
    group = group_of(world, "Shop")
    states = (("Name", ResourceState.FAILED),)
    report = ReportGroup("Shop", group.fencing_token, GroupState.ONLINE, "", "", group.revision, states)
    world.checker.roles.reported(report)
    with reported(world, "the database has Name as ONLINE"):
        world.checker.roles.compare(leaders_database(world))
    change_group(world, "Shop", resources=tuple(replace(status, edition=1) for status in group.resources))
    world.checker.roles.reported(report)
    with excused(world, Exemption.REPORT_OF_EARLIER_EDITION):
        world.checker.roles.compare(leaders_database(world))


def test_unserved_vm_may_be_called_served_only_if_its_check_passed_on_an_erratic_link(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = started(Plan(nodes=2, vms=1).definition())
    checker = HealthChecker(world)
    world.clients._unserved_since["D1"] = 0
    with reported(world, "has acknowledged no write"):
        checker._compare(["D1"], set(), ClientCheck())
    with excused(world, Exemption.ERRATIC_LINK):
        checker._compare(["D1"], {"D1"}, ClientCheck())

    failed = ClientCheck()
    failed.errors["D1"] = "there is no reply"
    monkeypatch.setattr("model.status.served.why_unserved", lambda *_: "")
    with reported(world, "has acknowledged no write"):
        checker._compare(["D1"], {"D1"}, failed)


def test_vm_whose_check_was_slow_is_reported_if_a_second_check_finds_the_same(monkeypatch: pytest.MonkeyPatch) -> None:
    world = started(Plan(nodes=2, vms=1).definition())
    monkeypatch.setattr(world.clients, "unserved_us", lambda _: 2 * UNSERVED_BOUND_US)
    HealthChecker(world)._compare(["D1"], set(), ClientCheck(), slow={"D1"})
    with reported(world, "has acknowledged no write"):
        world.run_for(CHECK_TIMEOUT_US + 1)


# An event that applies two entries is no exemption


def start_during_two_entries(world: CheckedWorld, resource: ResourceDefinition, *online: ResourceDefinition) -> None:
    """Start a resource in an event whose first entry leaves the role as it is, and whose second removes Name."""
    replica = leader(world).core.replica
    after_first = Database(replica.database.image())
    change_group(world, "Shop", definition=replace(SHOP, resources=(ADDRESS,)))
    replica.applied += 2
    call(world, EntryPoint.ONLINE, resource, *online)
    world.checker.roles.committed(after_first, epoch=0, index=replica.applied - 1)
    world.checker.roles.committed(replica.database, epoch=0, index=replica.applied)


def test_resource_of_the_first_of_two_entries_may_start(world: CheckedWorld) -> None:
    start_during_two_entries(world, NAME, ADDRESS)
    assert world.checker.roles._waiting == []


def test_resource_of_neither_of_two_entries_is_reported(world: CheckedWorld) -> None:
    with reported(world, "removed or changed"):
        start_during_two_entries(world, replace(NAME, depends=""), ADDRESS)


def test_resource_of_the_first_of_two_entries_needs_its_dependencies(world: CheckedWorld) -> None:
    with reported(world, "is not satisfied"):
        start_during_two_entries(world, NAME)
