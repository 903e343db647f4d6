"""The addresses and names on a network of real VMs. Every network is a separate segment with this same subnet."""

import re
from ipaddress import IPv4Address, IPv4Network
from typing import Final

from model.values import Value

SUBNET: Final = IPv4Network("10.0.2.0/24")
GATEWAY: Final = SUBNET[2]
"""The address from which all clients of published ports appear to come. It routes nothing."""
NAME_SERVER: Final = SUBNET[3]
PORTALS: Final = {path: SUBNET[4 + index] for index, path in enumerate("ABCD")}
"""The array's iSCSI portal on each of its possible paths."""
ISCSI_PORT: Final = 3260
VM_ADDRESSES: Final = tuple(str(SUBNET[host]) for host in range(15, 200))
FLOATING_ADDRESSES: Final = tuple(str(SUBNET[host]) for host in range(200, 255))
DOMAIN: Final = "lab.internal"
ARRAY_NAMES: Final = {"array": "A"} | {f"array-{path.lower()}": path for path in PORTALS}
"""The path of each of the array's host names."""
INITIATOR_PREFIX: Final = "iqn.2026-01.lab.hvcluster:vm:"


class FixedPort(Value):
    """A TCP port of this machine that leads to a port of a guest."""

    published: int
    guest: int


class FloatingAddress(Value):
    """An address that the guests on a network pass between them."""

    name: str
    address: str
    network: str = ""
    publish: tuple[FixedPort, ...] = ()


def host_name(name: str) -> str:
    """Return the DNS label (RFC 1123) of a VM or floating address."""
    return re.sub(r"[^a-z0-9]+", "-", name.lower())[:63].strip("-")


def guest_initiator(vm: str) -> str:
    """Return the name under which the array knows a guest, whatever name the guest's initiator gives."""
    return INITIATOR_PREFIX + host_name(vm)


def guest_port_name(holder: str, guest_port: int) -> str:
    """Return the switch's name for a port of a VM's guest or of a floating address. No VM can have this name."""
    return f"{holder}:{guest_port}"


def portal_path(frame: bytes, *, outward: bool) -> str | None:
    """Return the path of the portal that an Ethernet frame is for (`outward`) or from, or None for other frames."""
    if frame[12:14] != b"\x08\x00" or len(frame) < 34:  # not IPv4
        return None
    address = IPv4Address(frame[30:34] if outward else frame[26:30])
    return next((path for path, portal in PORTALS.items() if portal == address), None)
