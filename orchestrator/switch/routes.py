"""The switch's routing table: the current owner of each VM. Performs no I/O.

A route's fencing token never decreases, so a late announcement from a previous owner is ignored.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum


@dataclass(frozen=True, slots=True)
class Backend:
    """The node and address that serve a VM under one fencing token."""

    fencing_token: int
    node: int
    host: str
    port: int


class RouteChange(Enum):
    """The effect of an announcement on the routes."""

    NEW = "new owner"
    SAME = "owner is already known"
    OLD = "ignored an announcement from a previous owner"
    UNKNOWN_VM = "ignored an announcement for an unknown VM"
    BAD_ADDRESS = "ignored an announcement with an invalid address"


class Routes:
    """The most recent owner of each VM."""

    def __init__(self, vms: Iterable[str]) -> None:
        self._owners: dict[str, Backend | None] = dict.fromkeys(sorted(vms))

    def add(self, vm: str) -> None:
        """Start routing to a VM that was added to the running cluster."""
        self._owners.setdefault(vm, None)

    def owner(self, vm: str) -> Backend | None:
        """Return the VM's current owner, or None if none has been announced."""
        return self._owners[vm]

    def update(self, vm: str, fencing_token: int, node: int, address: str) -> RouteChange:
        """Apply an announcement received from a bus or from a polled node."""
        if vm not in self._owners:
            return RouteChange.UNKNOWN_VM
        place = split_address(address)
        if place is None:
            return RouteChange.BAD_ADDRESS
        known = self._owners[vm]
        owner = Backend(fencing_token, node, *place)
        if known is not None and fencing_token < known.fencing_token:
            return RouteChange.OLD
        if owner == known:
            return RouteChange.SAME
        self._owners[vm] = owner
        return RouteChange.NEW


def split_address(address: str) -> tuple[str, int] | None:
    """Parse `host:port` or `[IPv6]:port`. Return None for any other text."""
    host, colon, port = address.rpartition(":")
    if not colon or not host or not port.isascii() or not port.isdigit() or not 0 < int(port) < 65536:
        return None
    return host.removeprefix("[").removesuffix("]"), int(port)
