"""Changes to virtual switches and to the hardware of hosts and VMs.

The database rejects a change that would leave a running or arriving VM on a host that cannot run it. A planned move
avoids such a host, and a start on it fails, so no VM ever runs there.
"""

from collections.abc import Iterable, Mapping
from typing import TypeAlias

from model.cluster.definition import NodeDefinition, Role
from model.cluster.hardware import is_local, migration_problem, start_problem
from model.cluster.vm import Vm
from model.cluster.vocabulary import NO_NODE, NodeId
from model.values import replace
from node.core.interface.commands import ChangeSwitch

from .records import Group

MissingSwitches: TypeAlias = tuple[tuple[NodeId, str], ...]
"""Sorted pairs of a host and a VM network for which the host has no virtual switch."""


def with_iso(role: Role, iso: str, owner: NodeId) -> Role:
    """Return a VM with a file in its DVD drive. An ISO on a local drive exists only on the VM's owner."""
    return (
        role
        if iso == role.vm.iso
        else replace(role, vm=replace(role.vm, iso=iso, iso_hosts=(owner,) if is_local(iso) else ()))
    )


def _host_needs(vm: Vm) -> tuple[object, ...]:
    """Return the settings that decide which hosts can run a VM."""
    return (
        vm.memory_mb,
        vm.processors,
        vm.processor_compatibility,
        vm.iso,
        vm.iso_hosts,
        vm.network,
        vm.adapter_connected,
    )


def change_refusal(group: Group, new: Role, missing: MissingSwitches) -> str:
    """Return why a VM cannot get the processor mode, ISO and switch of the definition `new` now, or "" if it can."""
    old = group.definition
    if _host_needs(new.vm) == _host_needs(old.vm) or not (group.runs or group.arrives):
        return ""
    if new.vm.processor_compatibility != old.vm.processor_compatibility:
        return f"processor compatibility cannot change while {group.name} is running; take it offline first"
    if group.moving_to != NO_NODE:
        return f"{group.name} is moving; try again when that has finished"
    if new.vm.iso_hosts and group.owner not in new.vm.iso_hosts:
        return f"the owner of {group.name} would not have its ISO; move it to a host that has it first"
    if new.vm.adapter_connected and (group.owner, new.vm.network) in missing:
        return f"the owner of {group.name} has no switch {new.vm.network!r}; add the switch or move the VM first"
    return ""


def switch_refusal(groups: Iterable[Group], command: ChangeSwitch) -> str:
    """Return why a switch cannot be removed now, or "" if it can or if the command adds one."""
    for group in () if command.present else groups:
        here = (group.runs or group.arrives) and command.node in (group.owner, group.moving_to)
        if here and group.definition.vm.adapter_connected and group.definition.vm.network == command.name:
            return f"{group.name} is connected to switch {command.name!r}; move it or disconnect its adapter first"
    return ""


def processor_of(host: NodeDefinition) -> tuple[str, int]:
    """Return the vendor and the generation of a host's processor."""
    return host.processor_vendor, host.processor_generation


def has_features_of(host: NodeDefinition, other: NodeDefinition) -> bool:
    """Return True if a host's processor has every feature of another host's."""
    return host.processor_vendor == other.processor_vendor and host.processor_generation >= other.processor_generation


def host_refusal(groups: Iterable[Group], hosts: Mapping[NodeId, NodeDefinition], new: NodeDefinition) -> str:
    """Return why one of `hosts` cannot become `new` with the VMs that run or arrive there, or "" if it can."""
    old = hosts[new.id]
    here = [group for group in groups if (group.runs or group.arrives) and new.id in (group.owner, group.moving_to)]
    for group in here:
        role = group.definition
        if (problem := start_problem(role, new)) and not start_problem(role, old):
            return problem
        has_other_processor = processor_of(new) != processor_of(old) and not role.resources
        if has_other_processor and migration_problem(role, hosts.get(group.booted_on, old), new):
            return f"{group.name} is using processor features that {new.name} would lack"
    used_mb = sum(group.definition.vm.memory_mb for group in here if group.runs or group.moving_to == new.id)
    if new.memory_mb != old.memory_mb and 0 < new.memory_mb < used_mb:
        return f"the VMs on {new.name} use {used_mb} MB, but only {new.memory_mb} MB would be left for them"
    return ""
