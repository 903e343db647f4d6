"""Descriptions, the notes and services of a VM, networks and the core groups, as the leader decides them."""

import pytest

from model import operations as op
from model.cluster.networks import NetworkRole
from model.cluster.settings import ClusterSettings, GroupSettings
from model.cluster.vm import Vm
from model.values import replace
from node.core.interface import events as ev
from node.core.interface.requests import Request
from sim.checkers.lab import CheckedWorld
from sim.faults.labs import Plan
from tests.sim.groups.operations import BACK, FRONT, perform
from tests.sim.lab import database, leader, running, send_request, wait


@pytest.fixture
def world() -> CheckedWorld:
    """D1 has LUN 2."""
    return running(Plan(nodes=3, vms=1, connection_loss_detection=True))


def test_settings_survive_a_restart_and_end_with_their_vm(world: CheckedWorld) -> None:
    """The disk outlives the VM in Available Storage, and keeps its description until it leaves the cluster."""
    perform(
        world, op.SetDescription("payroll", group="d1"), op.SetDescription("guest", resource="virtual machine d1"),
        op.SetDescription("fast", resource="Cluster Disk 2"), op.SetVm("D1", {"Notes": "notes"}),
        op.SetVm("D1", {"IntegrationService.TimeSynchronization": False}),
    )  # fmt: skip
    for machine in world.machines.values():
        machine.kill()
    for machine in world.machines.values():
        machine.start()
    wait(world, 60)
    old = leader(world).core.replica.database.groups["D1"].definition
    assert (old.vm.notes, old.vm.time_sync) == ("notes", False)
    assert old.settings == GroupSettings("payroll", (("Virtual Machine D1", "guest"),))
    remove, add = op.RemoveVm("D1", force=True), op.AddVm("D1", "LUN 2", start=False)
    now = perform(world, remove, add)
    assert (now.groups[0].settings, now.disk(2).description) == (GroupSettings(), "fast")
    assert now.groups[0].vm == Vm()
    assert now.groups[0].id != old.id
    assert perform(world, remove, op.RemoveDisk("LUN 2"), add).disk(2).description == ""


def test_descriptions_of_a_node_end_with_its_eviction(world: CheckedWorld) -> None:
    node = next(n for n in world.definition.nodes if n.id not in (1, leader(world).node))
    now = perform(world, op.SetDescription("rack 4", node.name), op.SetDescription("port 7", node.name, network=BACK))
    (settings,) = now.settings.nodes
    assert (settings.description, settings.interface_descriptions) == ("rack 4", (("B", "port 7"),))
    assert send_request(world, op.RemoveNode(node.name)).ok
    assert not send_request(world, op.SetDescription("gone", node.name), seconds=1).ok
    assert world.definition.settings == ClusterSettings()


def test_changes_that_arrive_together_are_all_kept(world: CheckedWorld) -> None:
    operations = (
        op.SetVm("D1", {"IntegrationService.VSS": False}),
        op.SetVm("D1", {"IntegrationService.GuestServiceInterface": True}),
        op.SetNetwork(BACK, "Back", "cluster-and-client"),
        op.SetNetwork("back", metric=7), op.SetDescription("lab"), op.SetDescription("core", group="cluster group"),
        op.SetDescription("name", resource="Cluster Name"),
    )  # fmt: skip
    for ticket, operation in enumerate(operations, 100):
        leader(world).deliver(ev.Requested(ticket, Request(operation)))
    wait(world, 2)
    settings = world.definition.settings
    vm = world.definition.groups[0].vm
    assert (vm.guest_service, vm.vss) == (True, False)
    assert settings.network("B") == replace(
        ClusterSettings().network("B"), name="Back", role=NetworkRole.CLUSTER_AND_CLIENT, metric=7
    )
    assert settings.core_group("Cluster Group").settings == GroupSettings("core", (("Cluster Name", "name"),))
    assert settings.description == "lab"


def test_turning_auto_metric_off_keeps_the_current_metric(world: CheckedWorld) -> None:
    assert perform(world, op.SetNetwork(BACK, auto_metric=False)).settings.network("B").metric == 30385
    assert perform(world, op.SetNetwork(BACK, auto_metric=True)).settings == ClusterSettings()


def test_invalid_change_is_refused_and_changes_nothing(world: CheckedWorld) -> None:
    before, name = database(world), world.definition.node_name(leader(world).node)
    refusals: dict[op.Operation, str] = {
        op.SetDescription("x" * 2000): "invalid",
        op.SetDescription("x", name, "D1"): "invalid",
        op.SetDescription("x", resource="Cluster Disk 9"): "unknown-resource",
        op.SetNetwork(BACK, FRONT.upper()): "exists",
        op.SetNetwork(BACK, metric=-1): "invalid",
        op.SetNetwork(BACK, "a"): "invalid",
        op.Move("Cluster Group", name): "refused",
    }
    assert {refusal: send_request(world, refusal, seconds=1).code for refusal in refusals} == refusals
    assert send_request(world, op.SetVm("D1", {}), seconds=1).code == "invalid"
    assert send_request(world, op.SetVm("Cluster Group", {"Notes": "x"}), seconds=1).code == "unknown-group"
    assert database(world) == before
