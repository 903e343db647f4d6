"""Decides where each frame of a guest goes. Performs no I/O.

Each VM network is one Ethernet segment. The switch learns MAC addresses, and floods broadcasts and frames for unknown
ones. It answers DHCP and DNS itself. Frames for the gateway and the array go only to the sender's own hub.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from model.vms.guest_network import FloatingAddress, host_name

from . import packets

MAX_LEARNED: Final = 4096
"""The size of the MAC address table. A full one is emptied, and learned again."""
MISSED_PROBES: Final = 3
"""After this many ARP requests without a reply, a floating address goes to any other guest that has it."""
CONTESTED_PROBES: Final = 10
"""An address is contested if several guests answer for this long. During a handover, two seem to for a moment."""


class FrameSource(NamedTuple):
    """The guest that has sent a frame, and the id of its node."""

    vm: str
    node: int


FROM_SWITCH: Final = FrameSource("", 0)


@dataclass(slots=True)
class Station:
    """A guest as the switch sees it."""

    vm: str
    address: str
    network: str | None
    """None until the VM's owner has reported it."""
    to_guest: Callable[[bytes, FrameSource], None]
    to_hub: Callable[[Sequence[bytes]], None]


@dataclass(slots=True)
class _Floating:
    definition: FloatingAddress
    holder: Station | None = None
    missed: int = 0
    answering: dict[str, int] = field(default_factory=dict)
    """The guests that have claimed it lately, each with the probes since."""
    contested_probes: int = 0
    silent_probes: int | None = None
    """The probes since the holder took it from another guest, unless it has announced that."""


class Segments:
    """All VM networks of one cluster. `stations` has the guests by VM name."""

    def __init__(
        self,
        array_hosts: Mapping[str, str],
        floating: Iterable[FloatingAddress],
        moved: Callable[[FloatingAddress, str], None],
    ) -> None:
        """`array_hosts` has the portals' addresses by name. `moved` receives a floating address's new holder."""
        self.stations: dict[str, Station] = {}
        self._array_hosts = array_hosts
        self._floating = {definition.address: _Floating(definition) for definition in floating}
        self._moved = moved
        self._learned: dict[tuple[str, bytes], Station] = {}

    def forward(self, vm: str, node: int, network: str, frames: Iterable[bytes]) -> None:
        """Pass on the frames that a guest on `node` has sent. `network` is where its adapter is connected now."""
        sender = self.stations[vm]
        sender.network = network
        source = FrameSource(vm, node)
        for_hub = []
        for frame in frames:
            if len(frame) < packets.HEADER_BYTES:
                continue
            self._learn(sender, network, frame)
            if (port := packets.service_port(frame)) is not None:
                self._answer(sender, port, frame)
            elif frame.startswith(packets.HUB_PREFIX):
                for_hub.append(frame)
            else:
                if frame.startswith(packets.BROADCAST):
                    for_hub.append(frame)
                for receiver in self._receivers(network, frame[:6]):
                    if receiver is not sender:
                        receiver.to_guest(frame, source)
        if for_hub:
            sender.to_hub(for_hub)

    def holder(self, address: str) -> str | None:
        """Return the VM that had a floating address last, or None if no VM on its network has claimed it."""
        floating = self._floating[address]
        if floating.holder is None or floating.holder.network != floating.definition.network:
            return None
        return floating.holder.vm

    def live_holders(self) -> dict[str, str]:
        """Return the VM for each floating address whose holder still replies to ARP requests."""
        holders = {}
        for address, floating in self._floating.items():
            if floating.missed < MISSED_PROBES and (vm := self.holder(address)) is not None:
                holders[address] = vm
        return holders

    def contested(self) -> dict[str, tuple[str, ...]]:
        """Return the VMs for each floating address that several guests keep answering for."""
        found = {}
        for address, floating in self._floating.items():
            if floating.contested_probes >= CONTESTED_PROBES:
                found[address] = tuple(sorted(floating.answering))
        return found

    def unannounced(self) -> tuple[str, ...]:
        """Return the floating addresses that were taken over without an announcement, which real clients need."""
        found = []
        for address, floating in self._floating.items():
            # A guest may answer a probe just before it announces the address.
            if (floating.silent_probes or 0) >= MISSED_PROBES and address in self.live_holders():
                found.append(address)
        return tuple(found)

    def probe(self) -> None:
        """Ask who has each floating address, since a guest need not announce it. Call this at regular intervals."""
        for address, floating in self._floating.items():
            floating.missed += 1
            floating.answering = {vm: missed + 1 for vm, missed in floating.answering.items() if missed < MISSED_PROBES}
            floating.contested_probes = floating.contested_probes + 1 if len(floating.answering) > 1 else 0
            if floating.silent_probes is not None:
                floating.silent_probes += 1
            request = packets.who_has(address)
            for station in self._members(floating.definition.network):
                station.to_guest(request, FROM_SWITCH)

    def _members(self, network: str | None) -> list[Station]:
        return [station for station in self.stations.values() if station.network == network]

    def _receivers(self, network: str, mac: bytes) -> list[Station]:
        known = self._learned.get((network, mac))
        return [known] if known is not None and known.network == network else self._members(network)

    def _learn(self, sender: Station, network: str, frame: bytes) -> None:
        is_group_address = frame[6] & 1
        if not is_group_address:
            if len(self._learned) >= MAX_LEARNED:
                self._learned.clear()
            self._learned[network, frame[6:12]] = sender
        claim = packets.address_claim(frame)
        if claim is None:
            return
        floating = self._floating.get(claim.address)
        if floating is None or floating.definition.network != network:
            return
        floating.answering[sender.vm] = 0
        # A fenced guest may keep the address and still reply, so a reply does not take it from a live holder.
        is_free = floating.holder is None or floating.missed >= MISSED_PROBES
        if floating.holder is not sender and (claim.is_announcement or is_free):
            floating.silent_probes = None if floating.holder is None else 0
            floating.holder = sender
            self._moved(floating.definition, sender.vm)
        if floating.holder is sender:
            floating.missed = 0
            if claim.is_announcement:
                floating.silent_probes = None

    def _answer(self, sender: Station, port: int, frame: bytes) -> None:
        if port == packets.DHCP_PORT:
            reply = packets.dhcp_reply(frame, host_name(sender.vm), sender.address)
        else:
            reply = packets.dns_reply(frame, self._hosts(sender.network))
        if reply is not None:
            sender.to_guest(reply, FROM_SWITCH)

    def _hosts(self, network: str | None) -> dict[str, str]:
        hosts = dict(self._array_hosts)
        for address, floating in self._floating.items():
            if floating.definition.network == network:
                hosts[host_name(floating.definition.name)] = address
        for station in self._members(network):
            hosts.setdefault(host_name(station.vm), station.address)
        return hosts
