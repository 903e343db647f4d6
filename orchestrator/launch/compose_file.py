"""Render the compose file or the swarm stack of a lab from `templates/`.

The file has only what Docker must know: services, mounts and published ports. The containers read everything else from
the lab file when they start (`container_configs`).
"""

import hashlib
import os
import shlex
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from itertools import count, cycle
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from model.changes.keys import HOSTS
from model.cluster.addresses import is_loopback
from model.cluster.networks import heartbeat_networks
from model.errors import Exit, Failure
from model.lab import blob_account
from model.lab.lab import Lab, LabNode
from model.links.table import LinkKind
from model.storage.scsi import Transport
from model.values import replace
from orchestrator.driver import compose
from orchestrator.driver.project_record import DIRECTORY_PORT, FIRST_VM_PORT, PortUser, record_of, switch_of
from runtime.process.ports import reserve
from runtime.security import authority

from . import container_image, container_ports
from .compose_template import render_template
from .container_mounts import mounts_of

BROKER_IMAGE: Final = "eclipse-mosquitto:2"
CONSOLE_PORT: Final = 8088
FORMAT_PART: Final = "format 3"
"""Changes when the services no longer work with an earlier compose file, as when its networks get other uses."""
CHECKSUM: Final = "# hvc writes this file again only while it has the checksum "
OFFSETS: Final = range(0, 5000, 100)
MAX_OFFSET: Final = 40_000
_OTHER_SERVICES: Final = frozenset(
    {"permissions", "definition", "ready", "renewal", "orchestrator", "engine-proxy", "winrm", "prometheus", "grafana"}
)


@dataclass(frozen=True, slots=True, kw_only=True)
class ComposeOptions:
    """The options of `hvc new compose`. A `temporary` project has no console or ports, and reads ./definition.

    `trusted_lab` has the digests of what the lab may do outside itself. The containers allow nothing else.
    `ports` are the switches' ports to publish; see `container_ports.published`. With `qemu`, the image has QEMU even if
    the lab file no longer needs it. With `witness`, the same holds for the witness server.
    """

    lab_file: Path
    output: Path
    project: str = ""
    port_offset: int = 0
    swarm: bool = False
    monitoring: bool = False
    trusted_lab: str = ""
    temporary: bool = False
    ports: Mapping[PortUser, int] = field(default_factory=dict)
    qemu: bool = False
    witness: bool = False

    @property
    def build(self) -> str:
        """The build context for one of the repository's own projects, or "": any other folder may be moved."""
        folder = self.output.resolve().parent
        if folder == container_image.SOURCES:
            return "."
        return "../.." if folder.parent == container_image.SOURCES / "compose" else ""

    def relative(self, path: Path) -> str:
        """Return a path as the compose file writes it."""
        return f"./{os.path.relpath(path.resolve(), self.output.resolve().parent)}"

    def command(self) -> str:
        """Return the command that writes the file again, when run in its folder."""
        words = ["hvc", "new", "compose", self.relative(self.lab_file).removeprefix("./")]
        words += ["--destination", self.output.name]
        words += ["--project", self.project] if self.project else []
        flags = {"--swarm": self.swarm, "--monitoring": self.monitoring}
        words += [flag for flag, is_set in flags.items() if is_set]
        return shlex.join([*words, f"--port-offset={self.port_offset}", "--force"])


@dataclass(frozen=True, slots=True, kw_only=True)
class PublishedPort:
    """A group's port `target` on its switch. The environment `variable` replaces `published`."""

    group: str
    variable: str
    published: int
    target: int

    @property
    def choice(self) -> str:
        """Compose's expression for the published port."""
        return f"${{{self.variable}-{self.published}}}"


@dataclass(frozen=True, slots=True)
class SwitchService:
    cluster: str
    service: str
    ports: list[PublishedPort]


def render(lab: Lab, options: ComposeOptions) -> str:
    """Return the text of the file. Raises Failure if the lab cannot run in containers."""
    _require_supported(lab)
    mounts = [] if options.temporary else mounts_of(options.lab_file)
    if not options.swarm:  # a swarm mounts the same absolute path on every machine
        mounts = [replace(mount, source=Path(options.relative(mount.source))) for mount in mounts]
    of_bus = heartbeat_networks(lab.cluster_networks)
    ports = container_ports.published(lab, options.ports)
    added = _added_ports(ports)
    text = render_template(
        "stack.yaml.j2" if options.swarm else "compose.yaml.j2",
        lab=lab,
        options=options,
        project=options.project or lab.name.lower(),
        clusters=[cluster.name for cluster in (lab, *lab.nested)],
        image=container_image.default_tag(qemu=options.qemu or bool(lab.real_vms)),
        has_witness_server=options.witness or options.temporary or lab.own_witness is not None,
        broker_image=BROKER_IMAGE,
        lab_file=options.relative(options.lab_file),
        watch=options.relative(options.lab_file.with_name("watch")),
        regenerate=options.command(),
        published=_published(lab, options.port_offset, ports),
        added_choice=_added_choice(added, options.port_offset),
        ports=container_ports.format_ports(ports),
        settings=service_settings(lab),
        parts=[] if options.temporary else parts_of(lab, options.lab_file, swarm=options.swarm),
        hosts=[{"name": node.name, "service": node.name.lower(), "site": node.site} for node in lab.nodes],
        broker_machines=_broker_machines(lab),
        buses={bus.lower(): network for bus, network in of_bus.items()},
        heartbeats=list(dict.fromkeys(of_bus.values())),
        cluster_networks=lab.cluster_networks,
        guest_nodes=sorted(name.lower() for name in record_of(lab).guest_nodes),
        principals=_principals(lab),
        switches=switches_of(lab, options.port_offset, ports),
        mounts=mounts,
        offset=options.port_offset,
        added=added,
        guest_port_count=len(added) - container_ports.ADDED_PORTS,
        winrm=range(compose.FIRST_WINRM_PORT, compose.FIRST_WINRM_PORT + len(lab.nodes)),
    )
    return text if options.swarm or options.temporary else f"{text}{CHECKSUM}{_checksum(text)}.\n"


def _checksum(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def is_unchanged(content: str) -> bool:
    """Return True if no one has edited a compose file since it was rendered. This is no reason to trust the file."""
    rendered, _, checksum = content.rpartition(CHECKSUM)
    return checksum == f"{_checksum(rendered)}.\n"


def _published(lab: Lab, offset: int, ports: Mapping[PortUser, int]) -> str:
    """Return the switches' ports as words of the form SERVICE:TARGET:PUBLISHED, with Compose's variables."""
    added = _added_ports(ports)
    words = [f"{compose.SWITCH_SERVICE}:{added[0]}:{_added_choice(added, offset)}"]
    for switch in switches_of(lab, offset, ports):
        words += [f"{switch.service}:{port.target}:{port.choice}" for port in switch.ports]
    return " ".join(words)


def _added_choice(added: range, offset: int) -> str:
    """Return Compose's expression for the published ports of added VMs."""
    return f"${{HVC_ADDED_VM_PORTS-{added[0] + offset}-{added[-1] + offset}}}"


def _broker_machines(lab: Lab) -> list[str]:
    """Return the machine of each broker of a swarm: a host's number, "witness" or "array".

    A site or rack must not take all brokers that are in use, and a host's machine must take nothing from other hosts.
    """
    first = lab.nodes[0]
    address_buses = lab.definition("").address_buses

    def distance(node: LabNode) -> tuple[bool, bool, bool]:
        return node.site != first.site, node.rack != first.rack, node is not first

    hosts = cycle(("1", str(1 + lab.nodes.index(max(lab.nodes, key=distance)))))
    placed = {}
    for network in sorted(lab.cluster_networks, key=lambda network: not network.is_enabled):
        carries_witness = lab.file_witness is not None and LinkKind.WITNESS.value in network.carries
        if set(network.carries) - {LinkKind.WITNESS.value} or network.bus in address_buses:
            placed[network] = "array"
        elif carries_witness:
            placed[network] = "array" if lab.own_witness is None else "witness"
        else:
            placed[network] = next(hosts)
    return [placed[network] for network in lab.cluster_networks]


def parts_of(lab: Lab, lab_file: Path, *, swarm: bool) -> list[str]:
    """Return the parts of a lab that need a service, port, network or mount. None of them contains a comma."""
    parts = [FORMAT_PART, *(f"node {node.name}" for node in lab.nodes)]
    parts += [f"bus {bus} on {network}" for bus, network in heartbeat_networks(lab.cluster_networks).items()]
    for nested in lab.nested:
        parts += [f"guest node {nested.name}/{node.name}" for node in nested.nodes]
    parts += [f"published port {port} of {name}" for (_, name), port in container_ports.fixed_ports(lab).items()]
    parts += [f"{service} with {settings}" for service, settings in service_settings(lab).items()]
    if swarm and lab.own_witness is not None:
        parts.append("witness server")
    for mount in mounts_of(lab_file):
        parts.append(f"mount of {mount.written} at {mount.target}".replace(",", " "))
    return [FORMAT_PART, *sorted(parts[1:])]


def service_settings(lab: Lab) -> dict[str, str]:
    """Return the settings that services read only when they start. As labels, they make Compose restart a service."""
    settings: dict[str, list[str]] = {compose.SAN_SERVICE: [], compose.SWITCH_SERVICE: []}
    for node in lab.nodes:
        if set(node.transports) - {Transport.FC}:
            settings[node.name.lower()] = [
                f"transport {' '.join(transport.value for transport in lab.transports(node))}"
            ]
    if any(Transport.ISCSI in node.transports for node in lab.nodes):
        settings[compose.SAN_SERVICE].append("iSCSI")
    for vm, luns in sorted(lab.guest_luns.items()):
        for service in (compose.SAN_SERVICE, compose.SWITCH_SERVICE):
            settings[service].append(f"iscsi_luns {' '.join(map(str, sorted(luns)))} for {vm}")
    for floating in sorted(lab.floating_addresses, key=lambda floating: floating.name):
        text = f"floating_address {floating.name} {floating.address} {floating.network}"
        settings[compose.SWITCH_SERVICE].append(text.strip().replace(",", " "))
    return {service: " and ".join(texts) for service, texts in settings.items() if texts}


def require_parts(needed: list[str], provided: list[str], remedy: str) -> None:
    """Raise Failure (REFUSED) unless the compose file has the parts that the lab needs, and no further services."""
    changes = [f"{part} is only in the lab file" for part in needed if part not in provided]
    spare = [part for part in provided if part not in needed and part.split()[0] not in ("published", "mount")]
    changes += [f"{part} is only in the compose file" for part in spare]
    if changes:
        text = "\n".join(["the lab file no longer matches the compose file; nothing was changed", *changes])
        raise Failure(Exit.REFUSED, text, remedy)


def switches_of(lab: Lab, offset: int, ports: Mapping[PortUser, int] | None = None) -> list[SwitchService]:
    """Return the hosts' switch and those of the guest clusters. A `port` in the lab file is published as it is."""
    fixed = container_ports.fixed_ports(lab)
    taken = {CONSOLE_PORT + offset, *fixed.values()}
    candidates = (port for port in range(FIRST_VM_PORT + offset, 1 << 16) if port not in taken)
    switches = {HOSTS: SwitchService(lab.name, compose.SWITCH_SERVICE, [])}
    switches |= {nested.name: SwitchService(nested.name, switch_of(nested.name).lower(), []) for nested in lab.nested}
    numbers = count(1)
    for user, target in container_ports.published(lab, ports or {}).items():
        cluster, name = user
        if name in lab.fixed_guest_ports:
            variable = f"HVC_PORT_{fixed[user]}"
        elif container_ports.is_guest_port(target):
            continue
        else:
            number = next(numbers)
            variable = f"HVC_VM{number}_PORT" if number > 1 else "HVC_VM_PORT"
        port = PublishedPort(
            group=name, variable=variable, published=fixed.get(user) or next(candidates), target=target
        )
        if cluster in switches:
            switches[cluster].ports.append(port)
    return list(switches.values())


def _added_ports(ports: Mapping[PortUser, int]) -> range:
    first = DIRECTORY_PORT + 1
    return range(first, first + container_ports.ADDED_PORTS + sum(map(container_ports.is_guest_port, ports.values())))


def free_offset(lab: Lab, reservations: ExitStack) -> int:
    """Return the lowest offset at which the lab's ports are free on this machine. Raises Failure.

    Docker binds the ports much later, so no other call returns them until `reservations` is closed.
    """
    fixed = set(lab.fixed_guest_ports.values())
    for cluster in (lab, *lab.nested):
        fixed.update(vm.port for vm in cluster.vms)
    for offset in OFFSETS:
        wanted = {port + offset for port in (CONSOLE_PORT, *_added_ports(container_ports.published(lab, {})))}
        if not wanted.isdisjoint(fixed):
            continue
        for switch in switches_of(lab, offset):
            wanted.update(port.published for port in switch.ports)
        if (reserved := reserve(wanted - fixed)) is not None:
            reservations.enter_context(reserved)
            return offset
    raise Failure(Exit.PORT_BUSY, "found no free ports for the lab", "choose them: `hvc new compose --port-offset N`")


def _principals(lab: Lab) -> dict[str, str]:
    """Return the principal of each service and guest node."""
    services = [authority.bus(name).name for name in lab.buses]
    services += [compose.SAN_SERVICE, compose.WITNESS_SERVICE, *(switch.service for switch in switches_of(lab, 0))]
    principals = {service: service for service in services}
    for cluster in (lab, *lab.nested):
        principals |= {node.name.lower(): authority.node_name(node.name) for node in cluster.nodes}
    return principals


def _require_supported(lab: Lab) -> None:
    reserved = _OTHER_SERVICES | {switch.service for switch in switches_of(lab, 0)}
    for node in lab.nodes:
        if node.name.lower() in reserved:
            raise Failure(Exit.LAB_INVALID, f"the name {node.name} is reserved in a compose file", "rename the node")
    if lab.witness_account is not None:
        endpoint = blob_account.load(lab.witness_account).endpoint
        if is_loopback(urlsplit(endpoint).hostname or ""):
            remedy = "use an address that containers can reach, or remove `account` to get the lab's own blob service"
            raise Failure(Exit.LAB_INVALID, f"containers cannot reach the cloud witness at {endpoint}", remedy)


def differences(lab: Lab) -> Iterator[str]:
    """Yield what works differently for this lab in containers than on local processes."""
    if lab.nested:
        yield "a live migration restarts a guest node, because a process cannot move between containers"
    if lab.portal is not None:
        yield "the portal in [iscsi] is not opened in containers"
    if lab.witness_port or lab.metrics_port or any(lab.bus_ports) or any(lab.san_ports) or not is_loopback(lab.bind):
        yield "`bind` is ignored, and the ports of the buses, the array and the witness are not published"
    for vm in lab.real_vms:
        if vm.readiness is not None and vm.readiness.command:
            yield f"the readiness command of {vm.name} is not run in containers; use a TCP or HTTP probe"
    for cluster in (lab, *lab.nested):
        for role in cluster.roles:
            if any(dict(resource.properties).keys() & {"command_line", "script_file"} for resource in role.resources):
                yield f"the commands of {role.name} run in the hosts' containers; mount their files in an override file"
