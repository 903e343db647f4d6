"""Decides the operations on a host's virtual switches."""

from typing import Final

from model import operations as op
from model.values import replace
from node.core.database import hardware
from node.core.interface.commands import ChangeSettings, ChangeSwitch

from .decision import Cluster, Decision, decide, done, ensured, refused

MAX_ADDED_NETWORKS: Final = 64


@decide.register
def _set_switch(operation: op.SetSwitch, cluster: Cluster) -> Decision:
    command = ChangeSwitch(cluster.node_id(operation.node), operation.name, operation.present)
    if why := hardware.switch_refusal(cluster.database.groups.values(), command):
        return refused("refused", why)
    missing = (command.node, command.name) in cluster.database.missing_switches
    text = f"{operation.node} has {'a' if command.present else 'no'} switch {command.name!r}"
    return ensured(text, command, holds=missing is not command.present)


@decide.register
def _add_switch(operation: op.AddSwitch, cluster: Cluster) -> Decision:
    database, node, name = cluster.database, cluster.node_id(operation.node), operation.name
    known = next((network for network in cluster.definition.networks if network.lower() == name.lower()), None)
    text = f"{operation.node} has a switch {known or name!r}"
    if known is not None and (node, known) not in database.missing_switches:
        return refused("exists", f"{text} already")
    if known is not None:
        return done(text, ChangeSwitch(node, known, True))
    if not name or name != name.strip() or not name.isprintable():
        return refused("refused", f"a switch cannot be named {name!r}; use printable characters, without outer spaces")
    added = (*database.settings.added_vm_networks, name)
    if len(added) > MAX_ADDED_NETWORKS:
        return refused("refused", f"the limit of {MAX_ADDED_NETWORKS} added VM networks has been reached; reuse a name")
    create = ChangeSettings(replace(database.settings, added_vm_networks=added), f"the VM networks, adding {name!r}")
    return done(text, create, *(ChangeSwitch(other, name, False) for other in database.members if other != node))
