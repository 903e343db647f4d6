"""Reads `[[guest_cluster]]` of a lab file: a cluster of VMs, which is a lab within the lab.

Each such table is read as a lab without an array and buses of its own, and each of its nodes twice: as a VM of the
hosts and as a node of the guest cluster.

Checked here is what both levels must agree on: names, LUNs, transports and ports. A port can be given once in the whole
file; 0 takes a free one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from model.cluster.properties import Properties
from model.cluster.vocabulary import BLOCK_BYTES
from model.formats.diagnostics import Path as TomlPath
from model.storage.scsi import Transport

from .lab import BUS_NAMES, Lab, LabVm, format_size
from .toml_reader import Report, Section


def check(top: Section, lab: Lab, taken: dict[int, str]) -> None:
    """Complain about every port of a lab that is taken, and take the others. `taken`: what has each, changed here."""
    wanted: list[tuple[TomlPath, int, str]] = [
        *((("buses", "ports", at), port, f"bus {BUS_NAMES[at]}") for at, port in enumerate(lab.bus_ports)),
        *((("san", "ports", at), port, "the array") for at, port in enumerate(lab.san_ports)),
        (("san", "metrics_port"), lab.metrics_port, "the array's metrics"),
        (("witness", "port"), lab.witness_port, "the witness"),
        (("iscsi", "port"), 0 if lab.portal is None else lab.portal.port, "the iSCSI portal"),
        *((("vm", at, "port"), vm.port, f"{top.machine} {vm.name!r}") for at, vm in enumerate(lab.vms)),
    ]
    for path, port, what in wanted:
        if port and port in taken:
            text = f"port {port} of {what} is taken by {taken[port]}"
            top.report.add((*top.path, *path), text, "choose another, or 0 for a free one")
        taken.setdefault(port, what)


KEY: Final = "guest_cluster"
_CLUSTER_KEYS: Final = ("name", "profile", "timing", "time_scale", "preferred_site")
_NODE_KEYS: Final = ("name", "id", "weight", "transport")
"""What of a guest node's table concerns the guest cluster; everything else, and its name, concerns its VM."""
_OF_THE_HOSTS: Final = ("buses", "san", "network", "iscsi", "volume")
_WRITTEN: Final = {"vm": "role"}
MIN_DISK_BYTES: Final = 16 << 20
"""The least for the VM of a guest node: saved state is added to the VM's journal and never removed from it."""
MAX_PENDING_MS: Final = 3_600_000  # the property's own limit

ISCSI_ALONE: Final = "ws2008r2"
RULE: Final = f"a VM of {ISCSI_ALONE} reaches shared disks over iSCSI alone; virtual Fibre Channel came with ws2012"


class HostTop(Section):
    """The whole file, as the hosts see it: guest nodes are VMs."""

    def sections(self, key: str) -> list[Section]:
        """The tables as they are written; after the VMs come those of guest clusters."""
        found = super().sections(key)
        if key != "vm":
            return found
        for cluster in super().sections(KEY):
            for node in cluster.sections("node"):
                values = {name: value for name, value in node.values.items() if name not in _NODE_KEYS[1:]}
                if "volume" in values:
                    values.setdefault("size", format_size(MIN_DISK_BYTES))
                self.report.places["vm", len(found)] = node.path
                found.append(Section(self.report, node.path, values))
        return found

    def guests(self, hosts: Lab) -> list[GuestTop]:
        """The tables of guest clusters, each to be read as a lab."""
        return [GuestTop(self.report, section.path, section.values, hosts) for section in super().sections(KEY)]


class GuestTop(Section):
    """One guest cluster, as a lab of its own."""

    machine = "role"

    def __init__(self, report: Report, path: TomlPath, values: dict[str, object], hosts: Lab) -> None:
        super().__init__(report, path, values)
        self._hosts = hosts

    def header(self, key: str) -> str:
        """As it is written here."""
        return super().header(_WRITTEN.get(key, key))

    def raw(self, key: str) -> object:
        """What the hosts have already is not asked for here, so that `finish` complains about it."""
        return None if key in _OF_THE_HOSTS else super().raw(_WRITTEN.get(key, key))

    def section(self, key: str) -> Section:
        """`[cluster]` is the table itself; the array is that of the hosts."""
        if key == "cluster":
            return Section(
                self.report, self.path, {"profile": self._hosts.properties.profile, **self.picked(_CLUSTER_KEYS)}
            )
        if key == "san":
            return Section(self.report, self.path, {"paths": len(self._hosts.san_ports), "aptpl": self._hosts.aptpl})
        return super().section(key)

    def sections(self, key: str) -> list[Section]:
        """The tables as a lab has them: nodes without what concerns their VMs, and roles as VMs."""
        if key == "vm":
            found = super().sections("role")
            for at, role in enumerate(found):
                self.report.places[*self.path, "vm", at] = role.path
            return found
        found = super().sections(key)
        if key != "node":
            return found
        usual: dict[str, object] = {"transport": Transport.ISCSI.value}
        return [
            Section(
                self.report,
                node.path,
                usual | {name: value for name, value in node.values.items() if name in _NODE_KEYS and value != []},
            )
            for node in found
        ]

    def written(self, key: str, field: str, value: object) -> Section:
        """The table of the array `key` whose `field` has this value; this table itself if there is none."""
        return next((each for each in super().sections(key) if each.values.get(field) == value), self)


def lab(top: HostTop, read: Callable[[Section], Lab]) -> Lab:
    """The lab with its guest clusters, each checked against the hosts. `read`: one level of it."""
    top.raw(KEY)
    hosts = read(top)
    tables = top.guests(hosts)
    guests = [read(table) for table in tables]
    ports: dict[int, str] = {}
    for table, level in ((top, hosts), *zip(tables, guests, strict=True)):
        check(table, level, ports)
    _check_names(tables, hosts, guests)
    _check_disks(tables, hosts, guests)
    _check_paths(top, hosts, guests)
    return combine_labs(hosts, guests)


def combine_labs(hosts: Lab, guests: Sequence[Lab]) -> Lab:
    """Hosts and clusters of their VMs as one lab, where guest nodes are kept apart if that is possible."""
    cluster_of = {node.name: guest.name for guest in guests for node in guest.nodes}
    properties = hosts.properties
    if guests and properties.pending_timeout_ms == Properties().pending_timeout_ms:
        # Guest nodes are processes that start as fast as this machine lets them, whatever the time scale.
        real_time = min(MAX_PENDING_MS, round(properties.pending_timeout_ms / properties.time_scale))
        properties = replace(properties, pending_timeout_ms=real_time)
    vms = tuple(_apart(vm, cluster_of[vm.name]) if vm.name in cluster_of else vm for vm in hosts.vms)
    return replace(
        hosts, properties=properties, vms=vms, guests=tuple(replace(guest, bind=hosts.bind) for guest in guests)
    )


def _apart(vm: LabVm, cluster: str) -> LabVm:
    classes = vm.policy.anti_affinity_class_names
    named = classes if cluster in classes else (*classes, cluster)
    return replace(vm, policy=replace(vm.policy, anti_affinity_class_names=named))


def _check_names(tables: Sequence[GuestTop], hosts: Lab, guests: Sequence[Lab]) -> None:
    """Each level finds the other's processes by name: clusters are labs to `hvc`, nodes are initiators to the array."""
    clusters = {hosts.name.lower(): "the cluster of the hosts"}
    machines = {node.name.lower(): "a host" for node in hosts.nodes if node.name}
    for at, (table, guest) in enumerate(zip(tables, guests, strict=True)):
        other = clusters.setdefault(guest.name.lower(), f"guest cluster {guest.name!r}")
        again = other != f"guest cluster {guest.name!r}" or guest.name in [each.name for each in guests[:at]]
        if guest.name and again:
            remedy = "give every cluster a name of its own: `hvc --lab` finds it by that"
            table.complain("name", f"{other} is called {guest.name!r} already", remedy)
        if f"switch-{guest.name.lower()}" in machines:
            text = f"a host is named switch-{guest.name}, which is the name of this cluster's virtual switch"
            table.complain("name", text, "rename the host or the guest cluster")
        for node in guest.nodes:
            if node.name.lower() in machines:
                remedy = "give it another name: the array knows its initiators by theirs"
                what = machines[node.name.lower()]
                found = table.written("node", "name", node.name)
                found.complain("name", f"{what} is called {node.name!r} already", remedy)


def _check_disks(tables: Sequence[GuestTop], hosts: Lab, guests: Sequence[Lab]) -> None:
    """A LUN belongs to one cluster: two would fence each other, neither knowing why."""
    owners = {lun.id: "the hosts" for lun in hosts.luns}
    sizes = {lun.id: lun.size_bytes for lun in hosts.luns}
    for table, guest in zip(tables, guests, strict=True):
        for lun in guest.luns:
            if lun.id in owners:
                text = f"LUN {lun.id} is given to {owners[lun.id]} as well"
                remedy = "give it another number: a shared disk of guests is presented to them alone"
                table.written("lun", "id", lun.id).complain("id", text, remedy)
        owners.update({lun.id: f"guest cluster {guest.name!r}" for lun in guest.luns if lun.id not in owners})
        machines = {vm.name: vm for vm in hosts.vms if vm.name}
        for node in guest.nodes:
            vm = machines.get(node.name)
            if vm is None:
                continue
            size = sizes.get(vm.lun, MIN_DISK_BYTES) if vm.extent is None else vm.extent.disk_blocks * BLOCK_BYTES
            if size < MIN_DISK_BYTES:
                key, what = ("lun", f"LUN {vm.lun}") if vm.extent is None else ("size", format_size(size))
                text = f"{what} is too small for the disk of guest node {node.name!r}"
                remedy = "make it 16 MiB at least: the node's saved state lies there"
                table.written("node", "name", node.name).complain(key, text, remedy)


def _check_paths(top: HostTop, hosts: Lab, guests: Sequence[Lab]) -> None:
    """Storage in VMs, by version."""
    for section, guest in zip(top.guests(hosts), guests, strict=True):
        for node in Section(top.report, section.path, section.values).sections("node"):
            name, asked = node.values.get("name"), node.values.get("transport")
            kinds = asked if isinstance(asked, list) else [asked]
            if asked == []:
                text = f"guest node {name!r} has no path to the shared disks of its cluster"
                node.complain("transport", text, f'write "iscsi", or leave transport out: {RULE}')
            if Transport.SAS.value in kinds:
                node.complain("transport", f"guest node {name!r} asks for SAS", "no VM has a SAS path; write iscsi")
            if Transport.FC.value in kinds and guest.properties.profile == ISCSI_ALONE:
                node.complain("transport", f"guest node {name!r} asks for Fibre Channel", f'write "iscsi": {RULE}')
        if guest.file_witness is not None:
            text = f"guest cluster {guest.name!r} has a {guest.file_witness.value} witness"
            remedy = "give it a disk witness, on a LUN of its own, or none"
            top.report.add((*section.path, "witness", "kind"), text, remedy)
        if hosts.portal is not None and hosts.portal.chap is not None and guest.uses_iscsi:
            text = f"the array asks everybody on iSCSI for a secret, and the nodes of {guest.name!r} have none"
            top.report.add(("iscsi", "chap"), text, "leave it out: guest nodes have no other path")


def warnings(lab: Lab) -> Iterator[str]:
    """What a lab does not survive although it looks as if it did."""
    names = {node.id: node.name for node in lab.nodes if not node.outside}
    for guest in lab.guests:
        members = {node.name for node in guest.nodes}
        hosts = {host for vm in lab.vms if vm.name in members for host in vm.possible or names if host in names}
        if len(hosts) == 1:
            host = names[hosts.pop()]
            yield f"all nodes of {guest.name} run on {host}: it survives the failure of a VM, and not that of {host}"
