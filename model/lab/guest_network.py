"""Reads what a lab file says about the network of real VMs: fixed ports, floating addresses and the guests' LUNs."""

import re
from typing import Final

from model.formats.toml_reader import Table
from model.values import replace
from model.vms.guest_network import (
    ARRAY_NAMES,
    FLOATING_ADDRESSES,
    VM_ADDRESSES,
    FixedPort,
    FloatingAddress,
    host_name,
)

from .lab import Lab
from .storage import check_lun_exists, check_unique

_PORT_PAIR: Final = re.compile(r"([0-9]{1,5}):([0-9]{1,5})")


def read_fixed_ports(table: Table) -> tuple[FixedPort, ...]:
    """Read the `publish` key of a VM or floating address."""
    found: dict[int, FixedPort] = {}
    for index, text in enumerate(table.get("publish")):
        match = _PORT_PAIR.fullmatch(text)
        port = FixedPort(0, 0) if match is None else FixedPort(int(match[1]), int(match[2]))
        if not (0 < port.published < 65536 and 0 < port.guest < 65536):
            table.invalid("publish", text, 'give a port of this machine and one of the guest, such as "8080:80"', index)
        elif port.guest in found:
            table.error("publish", f"the guest's port {port.guest} is published twice", "keep only one", index)
        else:
            found[port.guest] = port
    return tuple(found.values())


def read_guest_network(top: Table, lab: Lab) -> Lab:
    """Return the lab with its floating addresses, and check the names and LUNs of its real VMs."""
    vm_tables = zip(top.tables("vm"), lab.vms, strict=True)
    guests = [table for table, vm in vm_tables if vm.image is not None]
    if len(guests) > len(VM_ADDRESSES):
        guests[-1].error("image", f"{len(guests)} VMs have an image", f"use at most {len(VM_ADDRESSES)}")
    floating = top.tables("floating_address")
    _check_host_names([*guests, *floating], lab)
    check_unique(floating, "address", "address")
    for table in guests:
        _check_luns(top, table, lab)
    return replace(lab, floating_addresses=tuple(_read_floating(table, lab) for table in floating))


def _check_host_names(tables: list[Table], lab: Lab) -> None:
    users = dict.fromkeys(ARRAY_NAMES if lab.guest_luns else (), "the array")
    for table in tables:
        name = table.get("name")
        label = host_name(name)
        if label and label in users:
            table.error("name", f"{users[label]} already has the host name {label!r}", "choose another name")
        users.setdefault(label, repr(name))


def _check_luns(top: Table, table: Table, lab: Lab) -> None:
    used_by_hosts = {lab.witness_lun, *(volume.lun for volume in lab.volumes)}
    for group in lab.groups:
        used_by_hosts.update(group.luns)
    defined = [lun.id for lun in lab.luns]
    for index, lun in enumerate(table.get("iscsi_luns")):
        check_lun_exists(top, table, f"VM {table.get('name')!r}", lun, defined, "iscsi_luns")
        if lun in used_by_hosts:
            table.error("iscsi_luns", f"LUN {lun} is in use by the hosts", "add a [[lun]] for the guests", index)


def _read_floating(table: Table, lab: Lab) -> FloatingAddress:
    address = table.get("address")
    if "address" in table and address not in FLOATING_ADDRESSES:
        table.invalid("address", address, f"use one from {FLOATING_ADDRESSES[0]} to {FLOATING_ADDRESSES[-1]}")
    network = table.get("network")
    if all(vm.role.vm.network != network for vm in lab.real_vms):
        where = f"the network {network!r}" if network else "the default network"
        table.error("network", f"no VM with an image is on {where}", "set network as in the VMs that share the address")
    return FloatingAddress(table.get("name"), address, network, read_fixed_ports(table))
