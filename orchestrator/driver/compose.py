"""The driver for a lab in Docker Compose. It injects faults as `docker kill` and `docker pause` do.

The driver queries the engine on every call and caches no container state. It connects to the containers' own addresses,
because a published port can disappear when its network is disconnected.

This module also maps lab processes to compose services and links to networks.
"""

import asyncio
import contextlib
import functools
import itertools
import os
import signal
import socket
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.networks import heartbeat_networks
from model.cluster.vocabulary import NodeId
from model.errors import Exit, Failure
from model.links.table import LinkKind, LinkRule
from model.values import replace
from orchestrator.waiting import waiting_for
from runtime.process.link_store import LinkStore, wall_clock_us
from runtime.security.access import AccessRole
from runtime.security.credentials import Credentials

from . import compose_credentials, compose_projects
from .driver import Address, Addresses, LabMember, StartMode
from .engine import LAB_NETWORKS, PROJECT, Container, ContainerChange, ContainerEngine, Engine
from .host_data import HostData
from .known_layout import KnownLayout
from .project_record import DIRECTORY_PORT, ProjectRecord, switch_of
from .state import ProcessRole, ProcessState
from .switch_ports import SwitchPorts, published_addresses

BUS_PORT: Final = 1883
NODE_PORT: Final = 7100
SAN_PORT: Final = 7200
ISCSI_PORT: Final = 3260

SAN_SERVICE: Final = "array"
SWITCH_SERVICE: Final = "switch"
WITNESS_SERVICE: Final = "witness"
WITNESS_PORT: Final = 7300
"""The port of all file share witnesses. Cloud witnesses use the next port of the same service."""
WITNESS_VARIABLE: Final = "HVC_WITNESS"
"""The number of containers of the witness service: 0 or 1."""
NO_WITNESS_SERVER: Final = "the project runs no witness server"
ADD_WITNESS_SERVER: Final = f"add one with `echo {WITNESS_VARIABLE}=1 >>.env && docker compose up -d`"
WINRM_SERVICE: Final = "winrm"
WINRM_HOST: Final = "winrm.access"
WINRM_FOLDER: Final = "/data"
FIRST_WINRM_PORT: Final = 15985
"""The WinRM service's port for the first node. Further nodes use consecutive ports."""


def service_of(name: str, role: ProcessRole) -> str:
    """Return the compose service that runs a lab process."""
    if role is ProcessRole.SAN:
        return SAN_SERVICE
    return name.lower()


def port_of(role: ProcessRole) -> int:
    """Return the port on which a process listens inside its container."""
    known = {
        ProcessRole.BUS: BUS_PORT,
        ProcessRole.SAN: SAN_PORT,
        ProcessRole.SWITCH: DIRECTORY_PORT,
        ProcessRole.WITNESS: WITNESS_PORT,
    }
    return known.get(role, NODE_PORT)


def processes_of(definition: ClusterDefinition, record: ProjectRecord) -> tuple[tuple[str, ProcessRole, int], ...]:
    """Return (name, role, node id) for every process of the lab."""
    buses = tuple((f"bus-{name}", ProcessRole.BUS, 0) for name in definition.buses)
    is_external = record.external_witness and definition.witness == record.cluster.witness
    witness = () if definition.file_witness is None or is_external else ((WITNESS_SERVICE, ProcessRole.WITNESS, 0),)
    nodes = tuple((node.name, ProcessRole.NODE, int(node.id)) for node in definition.nodes)
    nested = tuple((switch_of(cluster.name), ProcessRole.SWITCH, 0) for cluster in record.nested)
    return (*buses, ("san", ProcessRole.SAN, 0), *witness, *nodes, ("switch", ProcessRole.SWITCH, 0), *nested)


def missing_witness_server() -> LabMember:
    """Return the server of a file share or cloud witness in a project that has no container for it."""
    reason = f"{NO_WITNESS_SERVER}; {ADD_WITNESS_SERVER}"
    return LabMember(WITNESS_SERVICE, ProcessRole.WITNESS, ProcessState.DEAD, NodeId(0), reason=reason)


def _needed_networks(definition: ClusterDefinition, name: str, role: ProcessRole) -> tuple[str, ...]:
    of_bus = heartbeat_networks(definition.cluster_networks)
    heartbeats = dict.fromkeys(of_bus.values())
    match role:
        case ProcessRole.NODE:
            return (*heartbeats, "storage", "clients")
        case ProcessRole.BUS:
            return (of_bus[name.removeprefix("bus-")],)
        case ProcessRole.SWITCH:
            return (*heartbeats, "clients")
        case _:
            return ("storage",)


def networks_of(definition: ClusterDefinition, links: LinkRule) -> tuple[str, ...]:
    """Return the Docker networks that these links need."""
    match links.kind:
        case LinkKind.BUS:
            of_bus = heartbeat_networks(definition.cluster_networks)
            return tuple(of_bus[bus] for bus in links.ends)
        case LinkKind.NETWORK:
            return ("clients",)
        case LinkKind.ARRAY | LinkKind.WITNESS:
            return ("storage",)
        case LinkKind.ROUTE | LinkKind.PEERS | LinkKind.GUESTS:
            return ()  # Docker cannot separate two containers on one network


COMMAND_TIMEOUT_S: Final = 60.0
"""Timeout for a `docker` command. A busy engine can take seconds even for a simple one."""
DOWN_TIMEOUT_S: Final = 300.0
PAUSES: Final = 5
"""How many times to try `docker pause`."""
START_TIMEOUT_S: Final = 30.0
EVENT_DELAY_S: Final = 10.0
"""How long after the engine lists a change it may record the event."""
RECENT_US: Final = 60_000_000
"""How long after the event a busy engine may list a change."""


def _entered_us(changes: Sequence[ContainerChange], state: str) -> int | None:
    """Return when a state was last entered. A death has two events, of which the first is the cause."""
    found = None
    for entered, events in itertools.groupby(changes, key=lambda change: change.state):
        if entered == state:
            found = next(events).at_us
    return found


class Compose:
    """The `Driver` for one compose project. All methods raise Failure on errors."""

    hosts = None

    def __init__(self, project: str, record: ProjectRecord | None = None, proxy: ContainerEngine | None = None) -> None:
        """Create the driver. Without `record`, it is read from the project. `proxy` reaches the Docker engine."""
        self.project = project
        self._record = record
        self.known_layout = KnownLayout()
        self.link_store = LinkStore()
        self.host_data = HostData(lambda: self.record.windows)
        self._switch_ports = SwitchPorts()
        self._engine = proxy or Engine()
        self._is_inside = proxy is not None
        self.own_service = ""
        """The service in whose container this process runs, if any. `members` sets it."""
        self.own_lost_networks: frozenset[str] = frozenset()
        """The lab's networks that this container had at an earlier call of `members`, and lacked at the latest."""
        self._own_networks: set[str] = set()
        self._network_lock = asyncio.Lock()
        """Serializes network changes. Concurrent changes can make the engine leak an endpoint, which then prevents
        removal of the network.
        """

    @property
    def definition(self) -> ClusterDefinition:
        """The current definition of the project's cluster."""
        return self.known_layout.apply_to(self.initial_definition)

    @property
    def initial_definition(self) -> ClusterDefinition:
        """The definition that the cluster was created with."""
        return self.record.cluster

    @property
    def record(self) -> ProjectRecord:
        """What the project was started with."""
        if self._record is None:
            self._record = compose_projects.read_record(self.project)
        return self._record

    def _role(self, name: str) -> ProcessRole:
        roles = {process.lower(): role for process, role, _ in processes_of(self.definition, self.record)}
        return roles.get(name.lower(), ProcessRole.NODE)

    async def host_of(self, name: str) -> str | None:
        """Return the IP address of a process's container, or None if it has none or does not exist."""
        known = await self._engine.containers(self.project)
        found = known.get(service_of(name, self._role(name)))
        return None if found is None else found.address(self._own_container(known))

    def _own_container(self, known: Mapping[str, Container]) -> Container | None:
        """Return the container of this process, if any. Docker has made the start of its id the host name."""
        if not self._is_inside:
            return None
        return next((container for container in known.values() if container.id.startswith(socket.gethostname())), None)

    async def published(self, service: str) -> dict[int, Address]:
        """Return the address on the user's machine for each published port of a service."""
        found = (await self._engine.containers(self.project)).get(service)
        return {} if found is None else published_addresses(found.ports)

    async def _container(self, name: str) -> Container:
        service = service_of(name, self._role(name))
        found = (await self._engine.containers(self.project)).get(service)
        if found is None:
            raise Failure(Exit.NOT_FOUND, f"service {service!r} has no container", "run `docker compose up -d`")
        return found

    @functools.cached_property
    def credentials(self) -> Credentials | None:
        """The owner's credentials."""
        return compose_credentials.inside() or compose_credentials.copy_from(self.project)

    async def lacks_witness_server(self) -> bool:
        """Return True if the witness service has no container, not even a stopped one."""
        return WITNESS_SERVICE not in await self._engine.containers(self.project)

    async def members(self) -> tuple[LabMember, ...]:
        """Return every process with its current state."""
        processes = processes_of(self.definition, self.record)
        known = await self._engine.containers(self.project)
        if (own := self._own_container(known)) is not None:
            self._own_networks.update(network for network in own.networks if network in LAB_NETWORKS)
            self.own_service = own.service
            self.own_lost_networks = frozenset(self._own_networks.difference(own.networks))
        members = []
        for name, role, node in processes:
            found = known.get(service_of(name, role))
            if found is None and role is ProcessRole.WITNESS:
                members.append(missing_witness_server())
            elif found is None:
                members.append(LabMember(name, role, ProcessState.DEAD, NodeId(node)))
            else:
                needed = () if found.is_new else _needed_networks(self.initial_definition, name, role)
                missing = tuple(network for network in needed if network not in found.networks)
                member = LabMember(name, role, found.state, NodeId(node), disconnected=missing)
                is_out_of_reach = found.address() is not None and found.address(own) is None and not missing
                members.append(replace(member, is_out_of_reach=is_out_of_reach))
        return tuple(members)

    async def changed_at(
        self, name: str, state: str, network: str, *, after_us: int, wait_s: float = 0.0
    ) -> int | None:
        """Return when a process has just entered a state, as in `ContainerChange`, or None if the engine does not say.

        Times are microseconds since 1970. `after_us` is the time of the previous change. An event that comes after
        the engine has listed the change is awaited for `wait_s` seconds. Some changes have no event.
        """
        full_name = network and f"{self.project}_{network}"
        since_us = max(after_us, wall_clock_us() - RECENT_US)
        with contextlib.suppress(Failure):  # the container was removed
            container = await self._container(name)
            end_s = time.monotonic() + wait_s
            while True:
                changes = await self._engine.changes(container.id, since_us)
                if at_us := _entered_us([change for change in changes if change.network == full_name], state):
                    return at_us
                if time.monotonic() >= end_s:
                    break
                await asyncio.sleep(0.1)
        return None

    async def addresses(self) -> Addresses:
        """Return the address of each container, taken from any network that the container is still connected to."""
        definition = self.definition
        known = await self._engine.containers(self.project)
        own = self._own_container(known)

        def of(service: str, port: int, server: AccessRole = AccessRole.NODE) -> Address | None:
            found = known.get(service)
            host = found.address(own) if found is not None else None
            return None if host is None else Address(host, port, self.credentials, server)

        nodes = {node.id: of(node.name.lower(), NODE_PORT) for node in definition.nodes}
        clients = Addresses(probes=self.record.probes_of(definition))
        if (switch := known.get(SWITCH_SERVICE)) is not None and (host := switch.address(own)) is not None:
            running = switch.state is ProcessState.RUNNING
            clients = await self._switch_ports.addresses(host, self.record, definition, running=running)
        return replace(
            clients,
            nodes={node: address for node, address in nodes.items() if address is not None},
            san=of(SAN_SERVICE, SAN_PORT, AccessRole.ARRAY),
            resolved={service: ip for service, container in known.items() if (ip := container.address(own))},
            published={} if switch is None else published_addresses(switch.ports),
            switch_name=SWITCH_SERVICE if self._is_inside else "",
        )

    async def fact_log(self, name: str, folder: Path) -> str:
        """Return the lines of the fact log in a folder of a process's container. Raises Failure."""
        return await self._engine.fact_log((await self._container(name)).id, str(folder))

    def data_directory(self, name: str) -> Path | None:
        """Return None: container volumes are not accessible from here."""
        return None

    async def kill(self, name: str) -> None:
        """Run `docker kill`. A paused container does not run again before that, unless the engine requires it."""
        found = await self._container(name)
        try:
            await self._engine.control(found.id, "kill")
        except Failure:
            if found.state is not ProcessState.FROZEN:
                raise
            await self._engine.control(found.id, "unpause")
            await self._engine.control(found.id, "kill")

    async def start(self, name: str, how: StartMode = StartMode.NORMAL) -> None:
        """Run `docker start` and wait until the container accepts connections."""
        if how is StartMode.REJOIN_EMPTY:
            raise Failure(
                Exit.REFUSED, "--rejoin-empty is not supported for a container", "use `hvc wipe` before `hvc start`"
            )
        if how is not StartMode.NORMAL:
            option = how.value[0]
            raise Failure(
                Exit.REFUSED,
                f"{option} cannot be passed to a container",
                "add it to the command in compose.override.yaml and recreate the container",
            )
        found = await self._container(name)
        await self._engine.control(found.id, "start")
        loop = asyncio.get_running_loop()
        end = loop.time() + START_TIMEOUT_S
        with waiting_for(f"{name} to start"):
            while loop.time() < end:
                host = await self.host_of(name)
                if host is not None and await accepts(Address(host, port_of(self._role(name)))):
                    return
                await asyncio.sleep(0.1)
        raise Failure(
            Exit.TIMEOUT,
            f"{name} did not accept connections within {START_TIMEOUT_S:g} s",
            f"see `docker logs {found.id[:12]}`",
        )

    async def freeze(self, name: str) -> None:
        """Run `docker pause`, with retries: the engine can fail to freeze a busy container and leave it running."""
        found = (await self._container(name)).id
        for left in reversed(range(PAUSES)):
            try:
                await self._engine.control(found, "pause")
            except Failure as error:
                if left == 0 or "unable to freeze" not in error.text:
                    raise
            else:
                return

    async def thaw(self, name: str) -> None:
        """Run `docker unpause`."""
        await self._engine.control((await self._container(name)).id, "unpause")

    async def end(self, name: str, pid: int = 0) -> None:
        """Run `docker stop`. `pid` is ignored, because a restarted container keeps its identity."""
        await self._engine.control((await self._container(name)).id, "stop")

    async def wipe(self, name: str) -> bool:
        """Empty the node's data volume. The volume that holds its genesis marker is kept."""
        found = await self._container(name)
        if found.state is not ProcessState.DEAD:
            raise Failure(Exit.REFUSED, f"{name} is running", f"kill it first: `hvc kill {name}`")
        return await self._engine.wipe(self.project, found)

    async def reconnect(self, links: Sequence[LinkRule]) -> bool:
        """Undo `docker network disconnect` for the networks that these links need."""
        needed: dict[str, set[str]] = {}
        for rule in links:
            docker_networks = networks_of(self.initial_definition, rule)
            needed.setdefault(self.definition.node_name(rule.node), set()).update(docker_networks)
        changed = False
        async with self._network_lock:
            for name, networks in needed.items():
                found = await self._container(name)
                for network in sorted(networks.difference(found.networks)):
                    await self._engine.connect(f"{self.project}_{network}", found.id, [found.service])
                    changed = True
        return changed


def command_for(project: str) -> tuple[str, ...]:
    """Return the start of a Compose command that ignores the working folder, whose .env may be anyone's."""
    return "compose", "--env-file", os.devnull, "-p", project


async def docker(
    *arguments: str, limit_s: float = COMMAND_TIMEOUT_S, variables: Mapping[str, str] | None = None
) -> str:
    """Run the `docker` command and return its standard output. `variables` are added to its environment.

    Raises Failure if the command fails or takes longer than `limit_s` seconds.
    """
    process = await asyncio.create_subprocess_exec(
        "docker",
        *arguments,
        env={**os.environ, **(variables or {})},
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        start_new_session=True,  # Ctrl-C must not interrupt the removal of a project
    )
    try:
        async with asyncio.timeout(limit_s):
            out, err = await process.communicate()
    except TimeoutError:
        raise Failure(Exit.TIMEOUT, f"docker {arguments[0]} timed out after {limit_s:g} s") from None
    finally:
        if process.returncode is None:  # timed out or cancelled: do not leave it running
            os.killpg(process.pid, signal.SIGKILL)
            await process.wait()
    if process.returncode:
        raise Failure(Exit.REFUSED, f"docker {arguments[0]}: {err.decode(errors='replace').strip()}")
    return out.decode(errors="replace")


async def remove(project: str, *options: str) -> list[str]:
    """Run `docker compose down -v` and return the networks that the engine failed to remove. Raises Failure.

    If a network is inspected while one of its endpoints is being removed, moby 28 can keep that endpoint in its cache
    and refuse to remove the network until the engine restarts. Removing containers one at a time makes this rare. No
    container is connected to any of the returned networks.
    """
    for left in (await docker("ps", "-aq", "--filter", f"label={PROJECT}={project}")).split():
        with contextlib.suppress(Failure):  # already being removed; `down` removes the rest
            await docker("rm", "--force", "--volumes", left)
    try:
        await docker(*command_for(project), "--parallel", "1", *options, "down", "-v", "--timeout", "0")
    except Failure as error:
        if "has active endpoints" not in error.text:
            raise
        kept = (await docker("network", "ls", "-q", "--filter", f"label={PROJECT}={project}")).split()
        inspected = await docker("network", "inspect", "--format", "{{.Name}} {{len .Containers}}", *kept)
        names, counts = inspected.split()[::2], inspected.split()[1::2]
        if set(counts) != {"0"}:  # a container outside the project is still connected
            raise
        return names
    return []


async def accepts(address: Address) -> bool:
    """Return True if a TCP connection to `address` succeeds within one second."""
    try:
        async with asyncio.timeout(1.0):
            _, writer = await asyncio.open_connection(address.host, address.port)
    except OSError:
        return False
    writer.close()
    return True
