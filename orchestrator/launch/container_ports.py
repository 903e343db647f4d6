"""The ports of the switches in a compose project, which stay the same when the lab file is edited.

A compose file lists the ports that it publishes, with their users. A VM that comes later gets one of the ports for
added VMs, which are published already, so that Docker need not create the switch again.
"""

import re
from collections.abc import Mapping
from itertools import count, filterfalse
from typing import Final

from model.changes.keys import HOSTS
from model.lab.lab import Lab
from orchestrator.driver.project_record import DIRECTORY_PORT, FIRST_VM_PORT, PortUser, SwitchPortTable, first_ports

MAX_PUBLISHED: Final = 64
"""Docker starts a process for each published port, so further VMs are published only if they have a `port`."""
ADDED_PORTS: Final = 8
FIRST_LATE_PORT: Final = 17001
"""The first port that a compose file gets after an edit. It is above those of the largest lab file."""
_ENTRY: Final = re.compile(r"([A-Za-z0-9-]*)/([A-Za-z0-9 ._()\[\]:-]+)=([0-9]{4,5})")


def _wanted(lab: Lab) -> dict[PortUser, int]:
    """Return the ports that users connect to, with the number that the lab file gives on their machine, or 0."""
    without_clients = _without_clients(lab)
    wanted: dict[PortUser, int] = {}
    for name, cluster in ((HOSTS, lab), *((nested.name, nested) for nested in lab.nested)):
        wanted |= {(name, vm.name): vm.port for vm in cluster.vms if (name, vm.name) not in without_clients}
        wanted |= {(name, service): 0 for service in cluster.services}
    return wanted | {(HOSTS, name): lab.fixed_guest_ports.get(name, 0) for name in lab.guest_ports}


def _without_clients(lab: Lab) -> list[PortUser]:
    """Return the VMs whose own port only the lab connects to."""
    names = [vm.name for vm in lab.real_vms]
    for nested in lab.nested:
        names += [node.name for node in nested.nodes]
    return [(HOSTS, name) for name in names]


def fixed_ports(lab: Lab) -> dict[PortUser, int]:
    """Return the ports on the user's machine that the lab file gives."""
    return {user: port for user, port in _wanted(lab).items() if port}


def published(lab: Lab, kept: Mapping[PortUser, int], *, all_vms: bool = False) -> dict[PortUser, int]:
    """Return the ports that a compose file publishes. `kept` are those of its earlier version, if it has one.

    Further ports are added only if the lab file fixes them, if the ports for added VMs are too few, or with `all_vms`.
    """
    wanted = _wanted(lab)
    if not kept:
        table = first_ports(lab)
        first = {user: table[user[0]][user[1]] for user in wanted}
        numbered = enumerate(first.items())
        return {
            user: port for at, (user, port) in numbered if at < MAX_PUBLISHED or wanted[user] or is_guest_port(port)
        }
    ports = dict(kept)
    late = (port for port in count(FIRST_LATE_PORT) if port not in ports.values())
    missing = [user for user in wanted if user not in kept]
    for user in missing:
        has_room = (all_vms or len(missing) > ADDED_PORTS) and len(ports) < MAX_PUBLISHED
        if wanted[user] or has_room:
            ports[user] = next(late)
    return ports


def is_guest_port(port: int) -> bool:
    """Return True for a port that is published in one range with those for added VMs."""
    return port > DIRECTORY_PORT


def of_switches(lab: Lab, listed: Mapping[PortUser, int], earlier: SwitchPortTable | None) -> SwitchPortTable:
    """Return the ports that the switches open at once: those that the compose file has `listed`, and unpublished ones.

    In a new project, which has no `earlier` table, a VM takes the published port of one that has left the lab file.
    """
    internal = _without_clients(lab)
    users = (*_wanted(lab), *internal)
    # The ports for added VMs would not suffice for a large lab.
    unpublished = users if len(listed) >= MAX_PUBLISHED else internal
    table = {}
    for cluster in (HOSTS, *(nested.name for nested in lab.nested)):
        own = {name: port for (owner, name), port in listed.items() if owner == cluster}
        names = [name for owner, name in users if owner == cluster]
        ports = _kept_ports(names, own, None if earlier is None else earlier[cluster])
        taken = {*own.values(), *ports.values()}
        free = filterfalse(taken.__contains__, count(FIRST_VM_PORT))
        for owner, name in unpublished:
            if owner == cluster and name not in ports:
                ports[name] = next(free)
        table[cluster] = ports
    return table


def _kept_ports(names: list[str], listed: Mapping[str, int], earlier: Mapping[str, int] | None) -> dict[str, int]:
    """Return the ports of one switch that the compose file or the earlier table decides."""
    ports = {name: listed[name] for name in names if name in listed}
    others = [name for name in names if name not in ports]
    taken = set(ports.values())
    if earlier is not None:
        return ports | {name: earlier[name] for name in others if name in earlier and earlier[name] not in taken}
    vacant = [port for port in listed.values() if port not in taken and not is_guest_port(port)]
    vms = [name for name in others if ":" not in name]
    return ports | dict(zip(vms, vacant, strict=False))


def format_ports(ports: Mapping[PortUser, int]) -> str:
    """Return the ports as a compose file lists them. No name has a comma."""
    return ",".join(f"{cluster}/{name}={port}" for (cluster, name), port in ports.items())


def parse_ports(text: str) -> dict[PortUser, int]:
    """Parse the result of `format_ports`. Invalid entries are left out."""
    matches = filter(None, map(_ENTRY.fullmatch, text.split(",")))
    return {(match[1], match[2]): int(match[3]) for match in matches}
