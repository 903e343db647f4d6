"""The phases that add and remove hosts and their virtual switches."""

from collections.abc import Iterator

from model import operations as op
from model.cluster.definition import NodeDefinition
from model.status.configuration import ClusterConfiguration

from .cluster_edit import ClusterEdit
from .steps import PresentLuns, Step


def add_hosts(edit: ClusterEdit, now: ClusterConfiguration) -> Iterator[Step]:
    known = {node.id for node in now.definition.nodes}
    for node in edit.lab.nodes:
        key = ("node", node.name)
        if node.id not in known:
            yield Step(key, f"add the host {node.name}", op.AddHost(node.name, node.id))
        if edit.covers(*key):
            yield Step(key, f"present the LUNs to {node.name}", PresentLuns(node.name), is_repeatable=True)


def join_hosts(edit: ClusterEdit, now: ClusterConfiguration) -> Iterator[Step]:
    if edit.lab.bare:  # the file does not say who is in a cluster that was created later
        return
    outside = {node.id for node in now.definition.nodes if node.outside}
    for node in edit.lab.nodes:
        if node.id in outside and not node.outside and edit.covers("node", node.name, "outside"):
            yield Step(("node", node.name), f"add {node.name} to the cluster", op.AddNode(node.name))


def resume_hosts(edit: ClusterEdit, now: ClusterConfiguration) -> Iterator[Step]:
    """Yield the steps for the hosts that an interrupted edit has drained, and that stay after all."""
    staying = {node.name for node in edit.lab.nodes if not node.outside}
    for node in now.definition.nodes:
        if node.name in edit.pending.resume and node.name in staying and not node.outside:
            yield Step(("node", node.name), f"resume {node.name}", op.Resume(node.name), is_repeatable=True)


def add_switches(edit: ClusterEdit, now: ClusterConfiguration) -> Iterator[Step]:
    """Yield the steps that create the VM networks which the edit has given to a VM."""
    known = {network.lower() for network in now.definition.networks}
    earlier = {vm.role.vm.network for vm in edit.earlier.vms}
    users = {vm.role.vm.network: vm.name for vm in edit.lab.vms if edit.covers("vm", vm.name, "network")}
    for network, vm in users.items():
        is_known = network.lower() in known
        if not network or (is_known and network in earlier):
            continue
        if not is_known:
            edit.note(f"the new network {network} has no link of its own: it fails with the link `network:default`")
        without = {node.name for node in edit.lab.nodes if network in node.missing_switches}
        for node in now.definition.nodes:  # also a host that will leave: until then, the VM may run there
            if node.name not in without and (not is_known or network in node.missing_switches):
                text = f"add the switch {network} to {node.name}"
                yield Step(("vm", vm, "network"), text, op.AddSwitch(network, node.name))


def remove_hosts(edit: ClusterEdit, now: ClusterConfiguration) -> Iterator[Step]:
    declared = {node.name: node for node in edit.lab.nodes}
    gone = edit.removed("node", declared=declared)
    for node in now.definition.nodes:
        if node.name in gone:
            yield from _evict(node, now)
            yield Step(("node", node.name), f"remove the host {node.name}", op.RemoveHost(node.name))
        elif node.name in declared and declared[node.name].outside and edit.covers("node", node.name, "outside"):
            yield from _evict(node, now)


def _evict(node: NodeDefinition, now: ClusterConfiguration) -> Iterator[Step]:
    if node.outside or now.definition.bare:
        return
    key = ("node", node.name)
    if any(condition.owner == node.id for condition in now.conditions.values()):
        yield Step(key, f"drain {node.name}", op.Pause(node.name, drain=True))
    yield Step(key, f"evict {node.name}", op.RemoveNode(node.name))
