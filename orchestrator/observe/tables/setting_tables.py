"""The rows of `hvc get` that need only the cluster's definition: devices, switches, descriptions and parameters."""

from collections.abc import Iterator

from model.cluster.definition import ClusterDefinition
from model.cluster.parameters import PARAMETERS
from model.vms import vm_settings
from orchestrator.observe.documents.columns import Row


def device_rows(cluster: ClusterDefinition) -> Iterator[Row]:
    """Yield the devices of each VM. `name` is the id that `hvc remove device` and `hvc set vm` take."""
    for vm in cluster.groups:
        if vm.resources:
            continue
        values = vm_settings.values(cluster, vm)
        for device in vm_settings.devices(vm):
            settings = values[device]
            yield {
                "vm": vm.name,
                "name": device,
                "type": vm_settings.kind_of(device),
                "path": settings.get("Path") or None,
                "switch": settings.get("SwitchName") or None,
                "settings": {key: [*value] if isinstance(value, tuple) else value for key, value in settings.items()},
            }


def switch_rows(cluster: ClusterDefinition) -> Iterator[Row]:
    """Yield a row for each virtual switch of each host."""
    for name in cluster.networks:
        for node in cluster.nodes:
            if name not in node.missing_switches:
                yield {"name": name, "node": node.name}


def description_rows(cluster: ClusterDefinition) -> Iterator[Row]:
    """Yield a row for each object that has a description."""
    for kind, name, text in _descriptions(cluster):
        if text:
            yield {"name": name, "kind": kind, "description": text}


def _descriptions(cluster: ClusterDefinition) -> Iterator[tuple[str, str, str]]:
    """Yield the kind, name and description of the objects that can have one."""
    settings = cluster.settings
    yield "cluster", cluster.name, settings.description
    for node in settings.nodes:
        name = cluster.node_name(node.node)
        yield "node", name, node.description
        for bus, text in node.interface_descriptions:
            yield "networkinterface", f"{name} - {settings.interface_name(bus)}", text
    for network in settings.networks:
        yield "network", network.name, network.description
    for groups in (settings.core_groups, cluster.groups):
        for group in groups:
            yield "group", group.name, group.settings.description
            for resource, text in group.settings.resource_descriptions:
                yield "resource", resource, text
    for disk in cluster.disks:
        yield "resource", disk.name, disk.description
    if cluster.file_witness is not None:
        yield "resource", cluster.file_witness.resource_name, settings.witness_description


def parameter_rows(cluster: ClusterDefinition) -> Iterator[Row]:
    """Yield the stored parameters, except those of disks that have left the cluster."""
    names = {(disk.lun, disk.id): disk.name for disk in cluster.all_disks()}
    names |= {(volume.lun, volume.id): volume.name for volume in cluster.volumes}
    for stored in cluster.settings.parameters:
        disk = next((name for key, name in names.items() if key == (stored.lun, stored.disk_id)), None)
        if stored.lun is None or disk is not None:
            why = PARAMETERS[stored.name].why_unused
            yield {"name": stored.name, "disk": disk, "value": stored.value, "no_effect_because": why}
