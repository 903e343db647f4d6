"""The `Driver` interface: find a lab's processes, start and stop them, and inject faults.

It is implemented by `local` (processes on this machine), `compose` and `in_container` (containers), and
`orchestrator.operate.nested.drivers` (guest clusters), so the same commands work for all of them.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from model.errors import Exit, Failure
from model.formats.suggestions import suggest
from model.links.table import LinkRule
from model.status.health import UNREACHABLE
from model.values import replace
from runtime.process.link_store import LinkStore
from runtime.security.access import AccessRole
from runtime.security.credentials import Credentials

from .host_data import HostData
from .known_layout import KnownLayout
from .owner import current
from .state import ProcessRole, ProcessState

if TYPE_CHECKING:
    import grpc.aio

    from model.lab.readiness import ReadinessProbe
    from model.vms.guest_network import FloatingAddress


@dataclass(frozen=True, slots=True)
class Address:
    """A TCP address. For a gRPC server, it also has the owner's credentials and the role of that server."""

    host: str
    port: int
    credentials: Credentials | None = field(default=None, compare=False, repr=False)
    server: AccessRole = field(default=AccessRole.NODE, compare=False, repr=False)

    def channel(self) -> grpc.aio.Channel:
        """Create a gRPC channel with the owner's credentials. Raises Failure if they cannot be used."""
        from runtime.rpc import channels  # grpc is slow to load, and many commands make no call

        return channels.channel(self.host, self.port, self.server.value, current(self.credentials))

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True)
class Addresses:
    """The addresses of the nodes' admin services, the array, and the client ports of VMs and roles.

    An endpoint that currently has no address is omitted. `ports` has the address for each port of each real VM's guest.
    `front_ends` has the pid of each process that gives access to a local lab, such as `api`. `probes` has the readiness
    probe of each real VM that has one. `resolved` has the IP address for each host name that the nodes advertise but
    that only containers can resolve. `floating` has each floating address with the VM that clients reach there, if any;
    its published ports are in `ports`, under its IP address. So are, in `contested`, the VMs that all answer for it.
    `unannounced` has the IP addresses that were taken over without a gratuitous ARP packet.

    These addresses work in this process. In a lab of containers, `published` has the address on the user's machine for
    each port of the switch that has one, and `switch_name` is the switch's host name if this process is in the project.
    """

    nodes: Mapping[NodeId, Address] = field(default_factory=dict)
    san: Address | None = None
    vms: Mapping[str, Address] = field(default_factory=dict)
    services: Mapping[str, Address] = field(default_factory=dict)
    ports: Mapping[str, Mapping[int, Address]] = field(default_factory=dict)
    front_ends: Mapping[str, int] = field(default_factory=dict)
    probes: Mapping[str, ReadinessProbe] = field(default_factory=dict)
    resolved: Mapping[str, str] = field(default_factory=dict)
    floating: Mapping[FloatingAddress, str | None] = field(default_factory=dict)
    contested: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    unannounced: tuple[str, ...] = ()
    published: Mapping[int, Address] = field(default_factory=dict)
    switch_name: str = ""

    def of(self, group: str) -> str | None:
        """Return the HOST:PORT that clients of a group connect to, or None if there is none."""
        found = self.vms.get(group) or self.services.get(group)
        return None if found is None else str(found)

    def for_users(self, definition: ClusterDefinition) -> Addresses:
        """Return `as_published` without the health check addresses of real VMs, whose clients use `ports`."""
        real = definition.real_vms
        return replace(self, vms={vm: address for vm, address in self.vms.items() if vm not in real}).as_published()

    def as_published(self) -> Addresses:
        """Return a copy with the client addresses that work from the user's machine, where there are any."""
        return self._with_clients(lambda address: self.published.get(address.port, address))

    def for_commands(self) -> Addresses:
        """Return a copy for a child of this process, with client addresses that survive a restart of the switch."""
        if self.switch_name:
            return self._with_clients(lambda address: Address(self.switch_name, address.port))
        return self.as_published()

    def _with_clients(self, convert: Callable[[Address], Address]) -> Addresses:
        vms = {vm: convert(address) for vm, address in self.vms.items()}
        services = {role: convert(address) for role, address in self.services.items()}
        ports = {}
        for name, opened in self.ports.items():
            ports[name] = {port: convert(address) for port, address in opened.items()}
        return replace(self, vms=vms, services=services, ports=ports, published={})

    def ports_of(self, group: str) -> dict[str, str]:
        """Return the HOST:PORT for each port of a real VM's guest, in the form of a JSON object."""
        return {str(port): str(address) for port, address in self.ports.get(group, {}).items()}


def describe_address(address: str | None, ports: Mapping[str, str]) -> str:
    """Return what a user connects to: a real VM's ports, as `docker ps` shows them, or else the group's address."""
    return ", ".join(f"{outside}->{port}" for port, outside in ports.items()) or address or ""


class StartMode(Enum):
    """How to start a process. Each value is a pair: the extra command-line argument and its description."""

    NORMAL = ("", "start with the original command line")
    REJOIN_EMPTY = ("--rejoin-empty", "the node sets its saved state aside and joins without it")
    FORCE_QUORUM = ("--force-quorum", "the node forms the cluster alone; its database replaces all others")
    PREVENT_QUORUM = ("--prevent-quorum", "the node may join a cluster, but does not help to form one")
    IGNORE_PERSISTENT_STATE = ("--ignore-persistent-state", "if the node forms a cluster, groups stay offline")

    @staticmethod
    def named(option: str) -> StartMode:
        """Return the mode for its spelling in a request, such as "force-quorum"."""
        return StartMode[option.upper().replace("-", "_")]

    @property
    def arguments(self) -> tuple[str, ...]:
        """The arguments to append to the command line."""
        return (self.value[0],) if self.value[0] else ()


@dataclass(frozen=True, slots=True)
class LabMember:
    """One process of a lab, and its current state."""

    name: str
    role: ProcessRole
    state: ProcessState
    node: NodeId
    pid: int = 0
    reason: str = ""
    """Why a dead process exited, if it recorded a reason."""
    is_inferred: bool = False
    """Whether the state was inferred from a port. Then a process that is only slow or cut off appears to be dead."""
    instance: str = ""
    """A text that changes whenever the process is started again, or "" if that is unknown."""
    disconnected: tuple[str, ...] = ()
    """The Docker networks that its container needs, but is not connected to."""
    is_out_of_reach: bool = False
    """Whether its container has its networks, but the container of the caller is on none of them."""

    @property
    def is_needed(self) -> bool:
        """False for the server of a witness that has been replaced."""
        return self.role is not ProcessRole.WITNESS or self.name == "witness"

    @property
    def known_state(self) -> str:
        """The state to report: "running", "frozen", "dead", or "unreachable" if it only appears to be dead."""
        return UNREACHABLE if self.is_inferred and self.state is ProcessState.DEAD else self.state.value

    @property
    def condition(self) -> str:
        """The state, followed by the exit reason if known: "dead (No space left on device)"."""
        return f"{self.known_state} ({self.reason})" if self.reason else self.known_state


class Driver(Protocol):
    """Controls the processes of one lab."""

    @property
    def hosts(self) -> Driver | None:
        """The driver of the host lab if this is a guest cluster, otherwise None."""
        ...

    @property
    def known_layout(self) -> KnownLayout:
        """The cache behind `definition`, which `Observer.poll` refreshes."""
        ...

    @property
    def link_store(self) -> LinkStore:
        """The injected link faults, as far as they are known here."""
        ...

    @property
    def host_data(self) -> HostData:
        """What scripts find on the hosts besides the cluster."""
        ...

    @property
    def initial_definition(self) -> ClusterDefinition:
        """The definition that the cluster was created with."""
        ...

    @property
    def definition(self) -> ClusterDefinition:
        """The current definition of the lab's cluster. Its groups, volumes and witness can change."""
        ...

    @property
    def credentials(self) -> Credentials | None:
        """The owner's credentials, or None for a lab that an older version started. Raises Failure."""
        ...

    async def members(self) -> tuple[LabMember, ...]:
        """Return every process with its current state."""
        ...

    async def addresses(self) -> Addresses:
        """Return the current addresses of the lab's endpoints."""
        ...

    def data_directory(self, name: str) -> Path | None:
        """Return a process's data directory, or None if it is not accessible from here."""
        ...

    async def kill(self, name: str) -> None:
        """Kill a process (SIGKILL). Does nothing if it is already dead."""
        ...

    async def start(self, name: str, how: StartMode = StartMode.NORMAL) -> None:
        """Start a process and wait until it is ready. Does nothing if it is already running."""
        ...

    async def freeze(self, name: str) -> None:
        """Suspend a process (SIGSTOP)."""
        ...

    async def thaw(self, name: str) -> None:
        """Resume a frozen process (SIGCONT)."""
        ...

    async def end(self, name: str, pid: int = 0) -> None:
        """Send SIGTERM and wait for the process to exit. If `pid` is given, act only if the process has that pid."""
        ...

    async def wipe(self, name: str) -> bool:
        """Delete the saved state of a dead node. Return False if it had none."""
        ...

    async def reconnect(self, links: Sequence[LinkRule]) -> bool:
        """Reconnect links that another tool, such as Docker, has disconnected. Return False if there were none."""
        ...


async def service_processes(driver: Driver) -> dict[str, LabMember]:
    """Return the processes other than the nodes, by their names and compose services in lower case. Raises Failure."""
    found = {}
    for process in await driver.members():
        if process.role is not ProcessRole.NODE:
            found[process.name.lower()] = found[_service_name(driver, process)] = process
    return found


def _service_name(driver: Driver, process: LabMember) -> str:
    """Return the name that a process has in a compose project. Local labs take it too."""
    if process.name == "switch" and driver.hosts is not None:
        return f"switch-{driver.initial_definition.name}".lower()
    return "array" if process.role is ProcessRole.SAN else process.name.lower()


async def member(driver: Driver, name: str, role: ProcessRole | None = None) -> LabMember:
    """Find a process by name or compose service (case-insensitive), or by node id. Raises Failure NOT_FOUND."""
    members = [m for m in await driver.members() if role is None or m.role is role]
    for found in members:
        if found.name.lower() == name.lower() or (found.node and str(found.node) == name):
            return found
    for found in members:
        if name.lower() == _service_name(driver, found):
            return found
    names = [m.name for m in members]
    what = "process" if role is None else role.name.lower()
    remedy = suggest(name, names) or f"choose from: {', '.join(names)}"
    for group in driver.definition.groups:
        if group.name.lower() == name.lower():
            remedy = f"{group.name} is a VM or role; use `hvc online`, `hvc offline`, `hvc move` or `hvc break` instead"
    raise Failure(Exit.NOT_FOUND, f"there is no {what} {name!r}", remedy)
