"""Decides the operations on a VM itself: its power state, its settings and devices, and its cluster role."""

import shlex
from typing import Final

from model import operations as op
from model.cluster.definition import Role
from model.cluster.identity import vhd_path
from model.cluster.vocabulary import NO_NODE, GroupState, OfflineAction
from model.errors import Exit, Failure, not_emulated
from model.history.fact_codes import FactCode
from model.values import replace
from model.vms import lab_settings, unclustered, vm_rules
from node.core.database import hardware
from node.core.database.database import Group
from node.core.interface.commands import AssignGroup, SetDesired, SetPaused, SetRole, StopGroup
from node.core.interface.requests import GroupSettles, Outcome, PowerSettles

from .decision import (
    Cluster,
    Decision,
    decide,
    done,
    ensured,
    failed,
    refuse_unmonitored,
    refused,
    result_of,
    succeeded,
    unchanged,
)
from .drives import change_vm, open_files
from .orders import require_no_order, require_not_held

_STOPS: Final = {
    "shut-down": OfflineAction.SHUTDOWN,
    "turn-off": OfflineAction.TURN_OFF,
    "save": OfflineAction.SAVE,
    "discard-saved-state": OfflineAction.TURN_OFF,
}
_ALLOWED: Final = {
    "start": ("off", "saved", "paused", "failed", "waiting to start", "starting", "running", "moving"),
    "shut-down": ("off", "failed", "waiting to start", "starting", "running", "stopping"),
    "turn-off": ("off", "saved", "paused", "failed", "waiting to start", "starting", "running", "stopping", "moving"),
    "save": ("saved", "paused", "running"),
    "pause": ("paused", "running"),
    "resume": ("paused", "running"),
    "reset": ("paused", "running"),
    "discard-saved-state": ("off", "saved"),
}
"""The states of `_power_state` in which each action is allowed."""


def _power_state(group: Group) -> str:
    if group.arrives or (group.runs and group.leaves):
        return "moving" if group.desired and group.moving_to != NO_NODE else "stopping"
    if group.runs:
        return "paused" if group.power.paused else "starting" if group.state is GroupState.PENDING else "running"
    if group.power.saved:
        return "saved"
    if group.state is GroupState.FAILED or group.cannot_start:
        return "failed"
    return "waiting to start" if group.desired else "off"


def require_host(cluster: Cluster, group: Group) -> None:
    """Raise Failure (REFUSED) unless the VM's host is an active member."""
    host = cluster.database.members[group.owner]
    if not host.up or host.isolated or host.outside:
        state = "is not in the cluster" if host.outside else "is down"
        remedy = f"run `hvc add node {host.name}`" if host.outside else f"run `hvc start {host.name}`"
        raise Failure(Exit.REFUSED, f"the host of {group.name}, {host.name}, {state}", remedy)


def require_role(cluster: Cluster, *names: str) -> None:
    """Raise Failure (REFUSED) if one of the groups is a VM without a cluster role."""
    for name in names:
        if name in cluster.database.groups and not cluster.database.groups[name].definition.clustered:
            raise Failure(Exit.REFUSED, f"{name} is not clustered", unclustered.REMEDY)


def require_shared_disks(vm: Role, what: str) -> None:
    """Raise Failure (REFUSED) if the VM has a hard disk on a local drive of its host."""
    if path := vm_rules.local_disk(vm):
        raise not_emulated(f"{what} a VM with a local disk", f"move {path} to C:\\ClusterStorage first")


@decide.register
def _power(operation: op.PowerVm, cluster: Cluster) -> Decision:
    group, action = cluster.database.groups[operation.vm], operation.action
    name, state = group.name, _power_state(group)
    if state not in _ALLOWED[action]:
        *others, last = _ALLOWED[action]
        return refused("refused", f"{name} is {state}; {action} needs a VM that is {', '.join(others)} or {last}")
    if (unmonitored := refuse_unmonitored(cluster, group)) is not None:
        return unmonitored
    if action in ("pause", "resume") or (action, state) == ("start", "paused"):
        paused = action == "pause"
        text = f"{name} is {'paused' if paused else 'running'}"
        return ensured(text, SetPaused(name, paused), holds=paused is group.power.paused)
    wait = PowerSettles(GroupSettles(cluster.ref(group), action not in _STOPS), saved=action == "save")
    if action == "reset":
        require_no_order(cluster, name)
        cause, rule = "an operator reset the VM", "the VM restarts on its owner"
        counts = group.restarts, group.failovers
        assign = AssignGroup(name, group.fencing_token, group.owner, cause, (group.owner,), rule, *counts)
        return Decision(wait, (replace(assign, code=FactCode.RESET),))
    if action == "start":
        return _start(cluster, group)
    if group.is_off and group.power.saved is wait.saved:
        return unchanged(f"{name} is {state}")
    return Decision(wait, (StopGroup(name, _STOPS[action]),) if group.stopped(_STOPS[action]) != group else ())


def _start(cluster: Cluster, group: Group) -> Decision:
    name = group.name
    require_not_held(cluster, name, lambda hold: hold.keeps_off)
    if not group.definition.clustered:
        require_host(cluster, group)
    if _power_state(group) == "running":
        return unchanged(f"{name} is running")
    opened = open_files(cluster, group)
    wait = GroupSettles(cluster.ref(cluster.after(*opened).groups[name]), True)
    return Decision(PowerSettles(wait, saved=False), (*opened, SetDesired(name, True)))


@result_of.register
def _power_result(wait: PowerSettles, cluster: Cluster) -> Outcome | None:
    result, group = result_of(wait.wanted, cluster), cluster.group(wait.wanted.group)
    if result is None or not result.ok:
        return result
    if wait.saved and not group.power.saved:
        return failed(f"{group.name} is off, but its state was not saved; see `hvc log {shlex.quote(group.name)}`")
    return succeeded(f"{group.name} is {'running' if wait.wanted.online else _power_state(group)}")


@decide.register
def _set_role(operation: op.AddRole | op.RemoveRole, cluster: Cluster) -> Decision:
    group, adds = cluster.database.groups[operation.vm], isinstance(operation, op.AddRole)
    name, host = group.name, cluster.name_of(group.owner)
    if adds and group.definition.clustered:
        return refused("exists", f"{name} is already clustered")
    if adds:
        require_shared_disks(group.definition, "clustering")
    else:
        require_role(cluster, name)
    require_host(cluster, group)
    if (state := _power_state(group)) in ("moving", "stopping"):
        return refused("busy", f"{name} is {state}; try again when that has finished")
    text = f"{name} is clustered" if adds else f"{name} is not clustered: it stays on {host}, and does not fail over"
    return done(text, SetRole(name, adds))


def _is_off(group: Group) -> bool:
    return not (group.runs or group.arrives or group.power.saved)


def _with_iso_hosts(group: Group, new: Role) -> Role:
    return hardware.with_iso(replace(new, vm=replace(new.vm, iso=group.definition.vm.iso)), new.vm.iso, group.owner)


def _change(cluster: Cluster, group: Group, new: Role, text: str) -> Decision:
    if why := hardware.change_refusal(group, new, cluster.database.missing_switches):
        return refused("refused", why)
    return change_vm(cluster, group, new, text)


@decide.register
def _set_vm(operation: op.SetVm, cluster: Cluster) -> Decision:
    group = cluster.database.groups[operation.name]
    windows, others = lab_settings.split(operation.settings)
    new = vm_rules.changed(cluster.definition, group.definition, windows, is_off=_is_off(group))
    new = lab_settings.changed(cluster.definition, _with_iso_hosts(group, new), others, is_off=_is_off(group))
    return _change(cluster, group, new, f"the settings of {group.name} are stored")


@decide.register
def _add_device(operation: op.AddDevice, cluster: Cluster) -> Decision:
    group, kind = cluster.database.groups[operation.vm], operation.kind
    vm = group.definition
    # The hidden disk of a VM without a first disk gives way, unless it may hold what the VM has written.
    is_unused = not cluster.database.virtual.pins(vm.name) and (vm.vm.is_real or not group.served)
    as_first = _is_off(group) and is_unused
    settings = dict(operation.settings)
    if operation.names_lun:
        user, disk = op.vhd_named(cluster.definition, settings["Path"])
        settings["Path"] = vhd_path(cluster.definition, disk, "" if user is None else user.name)
    new, device = vm_rules.added(cluster.definition, vm, kind, settings, is_off=_is_off(group), as_first=as_first)
    return _change(cluster, group, _with_iso_hosts(group, new), f"{device} is added to {group.name}")


@decide.register
def _remove_device(operation: op.RemoveDevice, cluster: Cluster) -> Decision:
    group = cluster.database.groups[operation.vm]
    new, device = vm_rules.removed(group.definition, operation.device, is_off=_is_off(group))
    return _change(cluster, group, _with_iso_hosts(group, new), f"{device} is removed from {group.name}")
