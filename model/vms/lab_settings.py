"""The settings of a VM that Hyper-V does not have. `SetVm` takes them under their keys in the lab file.

`network` is among them, although the switch has a Windows name: an empty SwitchName only disconnects the adapter.
"""

from collections.abc import Mapping
from typing import Any, Final

from model.cluster.definition import ClusterDefinition, Role
from model.cluster.guest_setup import ADAPTER_MODELS, DISK_BUSES, VIRTIO
from model.cluster.hardware import is_local
from model.cluster.vm import VM_FIELDS
from model.errors import Exit, Failure, find
from model.formats.toml_cluster import VM_KEYS
from model.formats.toml_reader import Key, Report, Schema, Table
from model.values import replace

DEFAULT: Final = "default"
"""The value of `resiliency_period_ms` that stands for the cluster's period."""
_FIELDS: Final = ("network", *(name for name, setting in VM_FIELDS.items() if not setting.windows_name))
_SETUP: Final = ("environment", "user_data", "disk_bus", "adapter_model")
_FOR_GUEST: Final = ("ports", *_SETUP)
"""The settings that QEMU gets when it starts."""
KEYS: Final[Schema] = {
    **{name: VM_KEYS[name] for name in _FIELDS},
    "resiliency_period_ms": Key(int, None, limits=(0, 86_400_000)),
    "iso_hosts": Key(str, (), many=True, or_one=True, unique=True),
    "ports": Key(int, (), limits=(1, 65535), many=True, or_one=True, unique=True),
    "environment": Key(str, (), many=True, or_one=True),
    "user_data": Key(str, ""),
    "disk_bus": Key(str, VIRTIO, choices=DISK_BUSES),
    "adapter_model": Key(str, VIRTIO, choices=ADAPTER_MODELS),
}


def split(settings: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the settings that have Windows names, and the checked values of the others. Raises Failure (USAGE)."""
    windows = {key: value for key, value in settings.items() if key.lower() not in KEYS}
    own = {key.lower(): value for key, value in settings.items() if key.lower() in KEYS}
    given = {}
    for key, value in own.items():
        is_empty_list = KEYS[key].many and value == ""
        if not is_empty_list and (key, value) != ("resiliency_period_ms", DEFAULT):
            given[key] = value
    report = Report()
    table = Table(report, (), given, KEYS)
    values = {key: table.get(key) for key in own}
    for problem in report.problems:
        raise Failure(Exit.USAGE, problem.text, problem.remedy)
    return windows, values


def changed(cluster: ClusterDefinition, role: Role, values: Mapping[str, Any], *, is_off: bool) -> Role:
    """Return the VM with values from `split`. Raises Failure if it cannot have one of them now."""
    vm = replace(role.vm, **{key: value for key, value in values.items() if key in _FIELDS})
    if vm.network != role.vm.network and vm.network:
        vm = replace(vm, network=find("virtual switch", vm.network, cluster.networks))
    if values.get("adapter_connected") is False and not vm.network:
        raise Failure(Exit.REFUSED, f"{role.name} has no network, and so no adapter", "set network too")
    if "iso_hosts" in values:
        if values["iso_hosts"] and not is_local(vm.iso):
            raise Failure(Exit.REFUSED, f"{role.name} has no ISO on a local drive", "set DvdDrive0.Path too")
        ids = {node.name: node.id for node in cluster.nodes}
        vm = replace(vm, iso_hosts=tuple(ids[find("node", name, ids)] for name in values["iso_hosts"]))
    if for_guest := [key for key in values if key in _FOR_GUEST]:
        if vm.setup is None:
            raise Failure(Exit.REFUSED, f"{role.name} has no image, and so no {for_guest[0]}", "leave that setting out")
        setup = replace(vm.setup, **{key: values[key] for key in _SETUP if key in values})
        vm = replace(vm, setup=setup, ports=values.get("ports", vm.ports))
        if not is_off and (vm.setup, vm.ports) != (role.vm.setup, role.vm.ports):
            text = f"{', '.join(for_guest)} cannot change unless {role.name} is off"
            raise Failure(Exit.REFUSED, text, "turn it off first (Stop-VM)")
    return replace(role, vm=vm, resiliency_period_ms=values.get("resiliency_period_ms", role.resiliency_period_ms))


def values_of(cluster: ClusterDefinition, role: Role) -> dict[str, Any]:
    """Return a VM's settings as `SetVm` takes them."""
    vm = role.vm
    values = {key: getattr(vm, key) for key in _FIELDS}
    values["resiliency_period_ms"] = DEFAULT if role.resiliency_period_ms is None else role.resiliency_period_ms
    values["iso_hosts"] = sorted(cluster.node_name(node) for node in vm.iso_hosts)
    if vm.setup is not None:
        values |= {key: getattr(vm.setup, key) for key in _SETUP}
        values["environment"] = list(vm.setup.environment)
        values["ports"] = sorted(vm.ports)
    return values
