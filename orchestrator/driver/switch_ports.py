"""The client ports of the virtual switch: those of real VMs' guests, and all those of a lab in containers."""

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from model.changes.keys import HOSTS
from model.cluster.definition import ClusterDefinition
from model.values import replace
from model.vms.guest_network import FloatingAddress, guest_port_name
from orchestrator.switch import added_ports
from runtime.process.ports import LOOPBACK

from .driver import Address, Addresses
from .project_record import DIRECTORY_PORT, ProjectRecord


def guest_ports(definition: ClusterDefinition, opened: Mapping[str, Address]) -> dict[str, dict[int, Address]]:
    """Return the address for each port of each real VM's guest. `opened` has the switch's ports by name."""
    return {
        group.name: {
            port: opened[name] for port in group.vm.ports if (name := guest_port_name(group.name, port)) in opened
        }
        for group in definition.groups
        if group.vm.ports
    }


def floating_ports(
    addresses: Iterable[FloatingAddress], opened: Mapping[str, Address]
) -> dict[str, dict[int, Address]]:
    """Return the same as `guest_ports` for floating addresses, by IP address."""
    found = {}
    for floating in addresses:
        names = {port.guest: guest_port_name(floating.name, port.guest) for port in floating.publish}
        found[floating.address] = {port: opened[name] for port, name in names.items() if name in opened}
    return found


def client_addresses(definition: ClusterDefinition, opened: Mapping[str, Address]) -> Addresses:
    """Return the addresses of the VMs, the roles with a service and the guests. `opened` is as for `guest_ports`."""
    vms = {}
    services = {}
    for group in definition.groups:
        if group.name not in opened:
            continue
        if not group.resources:
            vms[group.name] = opened[group.name]
        elif group.service:
            services[group.name] = opened[group.name]
    return Addresses(vms=vms, services=services, ports=guest_ports(definition, opened))


def published_addresses(ports: Sequence[tuple[int, str, int]]) -> dict[int, Address]:
    """Return the address on the user's machine for each port of a container. `ports` is as in `Container`.

    A guest's fixed port is also published as part of a range, whose ports share one offset. The fixed one is chosen.
    """
    offsets = Counter(outside - inside for inside, _, outside in ports)
    found: dict[int, Address] = {}
    for inside, host, outside in sorted(ports, key=lambda port: (":" in port[1], offsets[port[2] - port[0]], port[2])):
        reachable = {"": LOOPBACK, "0.0.0.0": LOOPBACK, "::": "::1"}.get(host, host)
        found.setdefault(inside, Address(reachable, outside))
    return found


def declared_ports(declared: str, service: str) -> list[tuple[int, str, int]]:
    """Return a service's ports from the words SERVICE:PORT:PUBLISHED of a compose file's HVC_PUBLISHED.

    PUBLISHED is a port or a range. It is empty or 0 if Docker chooses the port, which is then left out.
    """
    ports = []
    for name, inside, first, last in re.findall(r"(\S+):(\d+):([1-9]\d*)(?:-(\d+))?", declared):
        if name == service:
            outside = range(int(first), int(last or first) + 1)
            ports += [(target, LOOPBACK, port) for target, port in enumerate(outside, int(inside))]
    return ports


class SwitchPorts:
    """Finds the addresses of VMs. The switch is queried only for an unknown name, or for floating addresses."""

    def __init__(self) -> None:
        self._added: dict[str, int] = {}

    async def addresses(
        self, host: str, record: ProjectRecord, current: ClusterDefinition, *, running: bool = True
    ) -> Addresses:
        """Return the addresses on the switch at `host`. An added VM has none until it first starts."""
        vms = [group.name for group in current.groups if group.service or not group.resources]
        fixed = record.ports[HOSTS]
        guests = [guest_port_name(group.name, port) for group in current.groups for port in group.vm.ports]
        has_unknown = any(name not in fixed and name not in self._added for name in (*vms, *guests))
        floating: dict[FloatingAddress, str | None] = dict.fromkeys(record.floating_addresses)
        contested: dict[str, tuple[str, ...]] = {}
        unannounced: tuple[str, ...] = ()
        if running and (has_unknown or floating):
            reply = await added_ports.query(host, DIRECTORY_PORT)
            self._added |= {vm: port for vm, _, port in reply.ports}
            floating.update(reply.floating)
            contested.update(reply.contested)
            unannounced = reply.unannounced
        opened = {name: Address(host, port) for name, port in (self._added | fixed).items()}
        for vm in record.guest_nodes:  # their ports lead to a cluster service, not to a journal
            del opened[vm]
        clients = client_addresses(current, opened)
        ports = {**floating_ports(floating, opened), **clients.ports}
        return replace(
            clients,
            ports=ports,
            floating=floating,
            contested=contested,
            unannounced=unannounced,
            probes=record.probes_of(current),
        )
