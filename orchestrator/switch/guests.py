"""The virtual network of a cluster's real VMs.

    guest -- owner node -- GuestCable -- Segments -- GuestCable -- owner node -- guest
                                            |
             client --TCP--> HubPort ----- Hub -- ArrayTunnel -- array

Each VM has one cable and one hub, which stay in the switch when the VM moves. Only the owner with the highest fencing
token is connected to the cable, so a stale copy of a VM reaches nothing.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

import grpc.aio

from model.values import replace
from model.vms.guest_network import ARRAY_NAMES, PORTALS, VM_ADDRESSES, FloatingAddress
from runtime.process import ports
from runtime.process.config import GuestNetworkConfig
from runtime.process.logs import Logger
from runtime.rpc import channels
from runtime.security.access import AccessRole

from .array_tunnel import ArrayTunnel
from .cable import GuestCable
from .hub import Hub
from .routes import Backend
from .segments import FROM_SWITCH, Segments, Station

IDLE_S: Final = 60.0
"""How long a hub outlives its VM. A live migration needs it until the next owner announces itself."""
PROBE_S: Final = 1.0


class NoFreeAddress(Exception):
    """Every address of the subnet belongs to a running VM or to one of the lab file."""


@dataclass(slots=True)
class _Attachment:
    address: str
    cable: GuestCable
    hub: Hub
    owner: Backend | None = None
    link: asyncio.Task[None] | None = None


class RealVmNetwork:
    """Connects each real VM's current instance to the other guests, to its clients and to the array."""

    def __init__(
        self,
        config: GuestNetworkConfig,
        added_addresses: dict[str, str],
        channel_to: Callable[[int], Awaitable[grpc.aio.Channel]],
        moved: Callable[[FloatingAddress, str], None],
        log: Logger,
    ) -> None:
        """Create the network without starting anything.

        Args:
            config: What the lab file says.
            added_addresses: The addresses of the other VMs. `follow` changes it, and the caller stores it.
            channel_to: Opens a channel to the node with the given id, or raises OSError.
            moved: Called with a floating address and the VM that has taken it.
            log: The switch's log.
        """
        self._config = config
        self._added_addresses = added_addresses
        self._channel_to = channel_to
        self._log = log
        self._attached: dict[str, _Attachment] = {}
        array_hosts = {name: str(PORTALS[path]) for name, path in ARRAY_NAMES.items() if path in config.paths}
        self._segments = Segments(array_hosts, config.floating, moved)
        # The lab file's names resolve even before their VMs have started.
        for (vm, network), address in zip(config.networks.items(), VM_ADDRESSES, strict=False):
            self._attach(vm, address, network)

    def follow(
        self, vm: str, owner: Backend, guest_ports: tuple[int, ...], tasks: asyncio.TaskGroup, *, resumed: bool
    ) -> None:
        """Connect `owner` in place of the VM's previous one. A `resumed` guest keeps its connections.

        Raises NoFreeAddress.
        """
        attachment = self._attached.get(vm) or self._attach(vm, self._address_for(vm), None)
        attachment.owner = owner
        if attachment.link is not None:
            attachment.link.cancel()
        if not resumed:
            attachment.hub.stop()
            attachment.cable.forget()
        targets = [(attachment.address, port) for port in guest_ports]
        for floating in self._config.floating:
            targets += [(floating.address, port.guest) for port in floating.publish]
        attachment.hub.start(tuple(targets), tasks)
        attachment.link = tasks.create_task(self._connect(attachment, owner), name=f"network of {vm}")

    def disconnect(self, vm: str) -> None:
        """End a VM's connection and its hub, if it has them."""
        attachment = self._attached.get(vm)
        if attachment is not None and attachment.link is not None:
            attachment.link.cancel()
            attachment.hub.stop()

    def close(self) -> None:
        for vm in self._attached:
            self.disconnect(vm)

    def backend(self, name: str, guest_port: int) -> Backend | None:
        """Return where to connect for a port of a VM or floating address, with the fencing token. None if nowhere."""
        address = next((floating.address for floating in self._config.floating if floating.name == name), None)
        vm = name if address is None else self._segments.holder(address)
        attachment = None if vm is None else self._attached.get(vm)
        if attachment is None or attachment.owner is None:
            return None
        port = attachment.hub.port_for(address or attachment.address, guest_port)
        return None if port is None else replace(attachment.owner, host=ports.LOOPBACK, port=port)

    async def watch_floating_addresses(
        self, report: Callable[[dict[str, str], dict[str, tuple[str, ...]], tuple[str, ...]], None]
    ) -> None:
        """Keep asking who has each floating address.

        `report` gets `Segments.live_holders`, `contested` and `unannounced`.
        """
        while True:
            report(self._segments.live_holders(), self._segments.contested(), self._segments.unannounced())
            self._segments.probe()
            await asyncio.sleep(PROBE_S)

    async def _connect(self, attachment: _Attachment, owner: Backend) -> None:
        await attachment.cable.connect(owner)
        await asyncio.sleep(IDLE_S)
        attachment.hub.stop()

    def _attach(self, vm: str, address: str, network: str | None) -> _Attachment:
        cable = GuestCable(vm, self._channel_to, self._segments.forward)
        open_tunnel = None
        if vm in self._config.initiators and self._config.array is not None:
            channel_to_array = partial(channels.channel, *self._config.array, AccessRole.ARRAY.value)
            open_tunnel = partial(ArrayTunnel, vm, self._config.paths, channel_to_array)
        hub = Hub(vm, partial(cable.send, source=FROM_SWITCH), open_tunnel, self._log)
        self._segments.stations[vm] = Station(vm, address, network, cable.send, hub.send)
        self._attached[vm] = _Attachment(address, cable, hub)
        return self._attached[vm]

    def _address_for(self, vm: str) -> str:
        """Return an added VM's earlier address, or else an unused one, or else that of a VM that is not running."""
        assigned = self._added_addresses
        if vm not in assigned:
            usable = VM_ADDRESSES[len(self._config.networks) :]
            unused = next((address for address in usable if address not in assigned.values()), None)
            assigned[vm] = unused or self._reclaim_address()
        return assigned[vm]

    def _reclaim_address(self) -> str:
        for vm in self._added_addresses:
            attachment = self._attached.get(vm)
            if attachment is None:
                return self._added_addresses.pop(vm)
            if attachment.link is None or attachment.link.done():
                del self._attached[vm]
                self._segments.stations.pop(vm).network = None  # also invalidates what was learned about it
                return self._added_addresses.pop(vm)
        raise NoFreeAddress(f"all {len(VM_ADDRESSES)} addresses are in use; take another VM with an image offline")
