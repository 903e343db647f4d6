"""Checks that no VM starts on a host that lacks its switch, its files or the processors that it needs."""

from typing import TYPE_CHECKING

from model.cluster.definition import FIRST_DRIVE, NodeDefinition, Role
from model.cluster.identity import is_on_cluster_storage
from model.history.fact_codes import FactCode
from model.history.facts import Fact
from model.vms import vm_settings
from node.core.interface.effects import StartVm

if TYPE_CHECKING:
    from sim.world.interface import NodeProcess
    from sim.world.world import World


def lacks(role: Role, host: NodeDefinition) -> str:
    """Return what a host lacks to boot a VM, or "". This deliberately shares no code with placement."""
    if role.vm.adapter_connected and role.vm.network in host.missing_switches:
        return f"switch {role.vm.network!r}"
    if host.processors and role.vm.processors > host.processors:
        return f"{role.vm.processors} logical processors"
    for drive in vm_settings.devices(role, vm_settings.HARD_DRIVE):
        path = vm_settings.stored_path(role, drive)  # an attached disk has none
        if path and (drive == FIRST_DRIVE or role.vm.is_real or is_on_cluster_storage(path)):
            return f"the file {path}"
    return f"the file {role.vm.iso}" if role.vm.iso_hosts and host.id not in role.vm.iso_hosts else ""


def check_start(world: World, machine: NodeProcess, start: StartVm) -> None:
    """Check a VM that starts or resumes against the database from which its host took the assignment."""
    group = machine.core.replica.database.groups.get(start.group)
    if group is None or not group.runs or (group.fencing_token, group.owner) != (start.fencing_token, machine.node):
        return
    hosts = {node.id: node for node in machine.core.definition.nodes}
    role, host, first = group.definition, hosts[machine.node], hosts[group.booted_on]
    older = host.processor_generation < first.processor_generation and not role.vm.processor_compatibility
    missing = lacks(role, host)
    if older or host.processor_vendor != first.processor_vendor:
        missing = f"the processor features of {first.name}"
    if missing:
        raise world.violation(f"{role.name} starts on {host.name}, which lacks {missing}")


def check_failed_start(world: World, fact: Fact) -> None:
    """Check that a host refuses to start a VM only if it lacks a device, and never at the end of a planned move."""
    core = world.machines[fact.node].core
    group = core.replica.database.groups.get(str(fact.get("group")))
    if group is None or not group.runs or (group.fencing_token, group.owner) != (fact.get("fencing_token"), fact.node):
        return
    host = next(node for node in core.definition.nodes if node.id == fact.node)
    missing = lacks(group.definition, host)
    if not missing:
        raise world.violation(f"{group.name} fails to start on {host.name}, which has all that it needs")
    if group.resumes or group.code is FactCode.PLANNED_MOVE:
        raise world.violation(f"{group.name} was moved to {host.name}, which lacks {missing}")
