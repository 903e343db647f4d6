"""Drives a lab of containers: the same faults, made by the engine as `docker kill`, `pause` and `network` make them.

Asks the engine each time and remembers nothing. Containers are reached at their own addresses, because a published port
may be gone with the network that is cut. The same from this machine and from a container of the project that has the
engine proxy's socket.

Also says which service of the compose project is which process, and which network is which wire. compose.yaml and the
commands must agree on these names and numbers; a test compares them.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import os
import shutil
import signal
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NoReturn

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from model.formats import canonical_json
from orchestrator.errors import Exit, Failure
from orchestrator.lab import lab_file
from orchestrator.lab.lab import BUS_NAMES, Lab

from . import chaos, engine
from .driver import Address, Addresses, Cut, CutDirection, Driver, LinkKind, LinkQuality, Member, StartMode
from .engine import PROJECT, SERVICE, Container, ContainerEngine, Engine
from .state import ProcessState, Role

BUS_PORT: Final = 1883
NODE_PORT: Final = 7100
SAN_PORT: Final = 7200
ISCSI_PORT: Final = 3260
FIRST_VM_PORT: Final = 8081
"""The first VM of the lab file; the next ones follow. Ports of the switch inside and outside of its container."""

SAN_SERVICE: Final = "array"
SWITCH_SERVICE: Final = "switch"
WITNESS_SERVICE: Final = "witness"
WITNESS_PORT: Final = 7300
DEFINITION_SERVICE: Final = "definition"
"""It has the lab file mounted, whatever that is called."""

NETWORKS: Final = ("heartbeat-a", "heartbeat-b", "storage", "cluster")
NODE_ALIAS: Final = "cluster"
"""Peers reach node hyperv-1 at hyperv-1.cluster, a name that exists on the network `cluster` alone."""


def definition_of(lab: Lab) -> ClusterDefinition:
    """The project's cluster. Its id follows from its name, so that every command finds the same one. Raises Failure."""
    if lab.guests:
        raise Failure(Exit.REFUSED, "the compose project has no guest clusters", "start such a lab with `hvc up`")
    return lab.definition(hashlib.sha256(f"compose/{lab.name}".encode()).hexdigest()[:12])


def service_of(name: str, role: Role) -> str:
    """The compose service of a process of the lab."""
    if role is Role.SAN:
        return SAN_SERVICE
    return SWITCH_SERVICE if role is Role.SWITCH else name.lower()


def port_of(service: str) -> int:
    """Where a service takes connections in its container."""
    known = {SAN_SERVICE: SAN_PORT, SWITCH_SERVICE: FIRST_VM_PORT, WITNESS_SERVICE: WITNESS_PORT}
    return BUS_PORT if service.startswith("bus-") else known.get(service, NODE_PORT)


def processes_of(definition: ClusterDefinition) -> tuple[tuple[str, Role, int], ...]:
    """Every process as (name, role, node id)."""
    buses = tuple((f"bus-{name}", Role.BUS, 0) for name in BUS_NAMES)
    witness = () if definition.file_witness is None else ((WITNESS_SERVICE, Role.WITNESS, 0),)
    nodes = tuple((node.name, Role.NODE, int(node.id)) for node in definition.nodes)
    return (*buses, ("san", Role.SAN, 0), *witness, *nodes, ("switch", Role.SWITCH, 0))


def networks_of(wire: LinkKind, name: str) -> tuple[str, ...]:
    """The networks that carry a wire; empty where no network carries it alone (one peer, one path)."""
    if wire is LinkKind.BUS:
        return (f"heartbeat-{name.lower()}",) if name else ("heartbeat-a", "heartbeat-b")
    if name or wire in (LinkKind.WITNESS, LinkKind.NETWORK):
        return ()  # the array and the witness share a network
    return ("cluster",) if wire is LinkKind.PEERS else ("storage",)


COMMAND_S: Final = 60.0
"""`docker compose start` waits for nothing; a busy engine may still take seconds."""
PAUSES: Final = 5
"""How often an engine is asked to freeze a container."""
SERVES_S: Final = 30.0


class Compose:
    """Driver of one compose project. Raises Failure everywhere it cannot do what it was asked."""

    def __init__(
        self, project: str, definition: ClusterDefinition | None = None, proxy: ContainerEngine | None = None
    ) -> None:
        """`definition` replaces the project's lab file, and `proxy` the direct connection to the engine."""
        self.project = project
        self._definition = definition
        self._engine = proxy or Engine()
        self._wiring = asyncio.Lock()
        """One change of a network at a time: of several at once an engine may keep an endpoint for good, and with it
        the network."""

    @property
    def definition(self) -> ClusterDefinition:
        """The cluster of the project's lab file, which its service `definition` has mounted."""
        if self._definition is None:
            file = _lab_file(self.project)
            if file is None:
                text = f"compose project {self.project!r} has no container that wrote its definition"
                raise Failure(Exit.NOT_FOUND, text, "run `docker compose up -d`")
            try:
                self._definition = definition_of(lab_file.load(file))
            except FileNotFoundError:
                text = f"there is no {file} any more"
                raise Failure(Exit.NOT_FOUND, text, "the project reads its lab file from there") from None
            except lab_file.LabInvalid as error:
                raise Failure(Exit.LAB_INVALID, str(error)) from None
        return self._definition

    async def _container(self, name: str) -> Container:
        role = next((r for n, r, _ in processes_of(self.definition) if n.lower() == name.lower()), Role.NODE)
        service = service_of(name, role)
        found = (await self._engine.containers(self.project)).get(service)
        if found is None:
            raise Failure(Exit.NOT_FOUND, f"service {service!r} has no container", "run `docker compose up -d`")
        return found

    async def members(self) -> tuple[Member, ...]:
        """Every process with its life now."""
        processes = processes_of(self.definition)
        known = await self._engine.containers(self.project)
        lives = {service: found.state for service, found in known.items()}
        return tuple(
            Member(name, role, lives.get(service_of(name, role), ProcessState.DEAD), NodeId(node))
            for name, role, node in processes
        )

    async def addresses(self) -> Addresses:
        """The containers' own addresses, on any network they still have."""
        definition = self.definition
        known = await self._engine.containers(self.project)

        def of(service: str, port: int) -> Address | None:
            found = known.get(service)
            host = found.address() if found is not None else None
            return None if host is None else Address(host, port)

        nodes = {node.id: of(node.name.lower(), NODE_PORT) for node in definition.nodes}
        vms = {
            group.name: of(SWITCH_SERVICE, FIRST_VM_PORT + at)
            for at, group in enumerate(definition.groups)
            if not group.resources
        }
        return Addresses(
            nodes={node: address for node, address in nodes.items() if address is not None},
            san=of(SAN_SERVICE, SAN_PORT),
            vms={vm: address for vm, address in vms.items() if address is not None},
        )

    def data_directory(self, name: str) -> Path | None:
        """Nothing: a container's volume is not read from here."""
        return None

    async def kill(self, name: str) -> None:
        """`docker kill`; a paused container is let go first, which the engine demands."""
        found = await self._container(name)
        if found.state is ProcessState.FROZEN:
            await self._engine.control(found.id, "unpause")
        await self._engine.control(found.id, "kill")

    async def start(self, name: str, how: StartMode = StartMode.NORMAL) -> None:
        """`docker start`, then wait until it accepts connections."""
        if how is StartMode.REJOIN_EMPTY:
            raise Failure(
                Exit.REFUSED, "a container's command line is in compose.yaml", "use `hvc wipe` before `hvc start`"
            )
        if how is not StartMode.NORMAL:
            option = how.value[0]
            raise Failure(
                Exit.REFUSED, "a container's command line is in compose.yaml", f"add {option} there, and start it anew"
            )
        found = await self._container(name)
        await self._engine.control(found.id, "start")
        loop = asyncio.get_running_loop()
        end = loop.time() + SERVES_S
        while loop.time() < end:
            now = await self._container(name)
            host = now.address()
            if host is not None and await accepts(Address(host, port_of(found.service))):
                return
            await asyncio.sleep(0.1)
        raise Failure(
            Exit.TIMEOUT, f"{name} does not serve {SERVES_S:g} s after its start", f"see `docker logs {found.id[:12]}`"
        )

    async def freeze(self, name: str) -> None:
        """`docker pause`. An engine gives up on a container that is too busy to stand still, and leaves it running."""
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
        """`docker unpause`."""
        await self._engine.control((await self._container(name)).id, "unpause")

    async def end(self, name: str, pid: int = 0) -> None:
        """`docker stop`; a container that was started anew is the same one."""
        await self._engine.control((await self._container(name)).id, "stop")

    async def wipe(self, name: str) -> None:
        """Empty the node's data volume; the volume of its genesis marker stays."""
        found = await self._container(name)
        if found.state is not ProcessState.DEAD:
            raise Failure(Exit.REFUSED, f"{name} runs", f"kill it first: `hvc kill {name}`")
        await self._engine.wipe(self.project, found)

    async def cut(self, name: str, cut: Cut) -> None:
        """A whole wire both ways is a network disconnected; anything finer is asked of the node itself."""
        networks = networks_of(cut.link, cut.name) if cut.direction is CutDirection.BOTH else ()
        found = await self._container(name)
        async with self._wiring:
            for network in networks:
                if network in found.networks:
                    await self._engine.disconnect(f"{self.project}_{network}", found.id)
        if not networks:
            await chaos.cut(self._admin(found), name, cut)

    async def heal(self, name: str, cut: Cut | None) -> None:
        """Connect the networks again, with the names peers know, and heal what the node itself cut."""
        found = await self._container(name)
        networks = NETWORKS if cut is None else networks_of(cut.link, cut.name)
        async with self._wiring:
            for network in networks:
                if network not in found.networks:
                    peers = [f"{found.service}.{network}"] if network == NODE_ALIAS else []
                    await self._engine.connect(f"{self.project}_{network}", found.id, [found.service, *peers])
        if found.state is ProcessState.RUNNING:
            with contextlib.suppress(Failure):  # no cut of its own to heal, or no chaos service
                await chaos.heal(self._admin(await self._container(name)), name, cut)

    async def degrade(self, name: str, quality: LinkQuality) -> None:
        """Through the node's own chaos service."""
        await chaos.degrade(self._admin(await self._container(name)), name, quality)

    def _admin(self, container: Container) -> Address:
        host = container.address()
        if host is None:
            raise Failure(Exit.UNREACHABLE, f"{container.service} is on no network", "heal it: `hvc heal NODE`")
        return Address(host, NODE_PORT)


async def docker(*arguments: str, limit_s: float = COMMAND_S, variables: Mapping[str, str] | None = None) -> str:
    """Run the docker client; its standard output. `variables` are added to its environment.

    Raises Failure with what it said.
    """
    process = await asyncio.create_subprocess_exec(
        "docker",
        *arguments,
        env={**os.environ, **(variables or {})},
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        start_new_session=True,  # Ctrl-C is for us: what takes a project away must not end halfway
    )
    try:
        async with asyncio.timeout(limit_s):
            out, err = await process.communicate()
    except TimeoutError:
        raise Failure(Exit.TIMEOUT, f"docker {arguments[0]} did not end within {limit_s:g} s") from None
    finally:
        if process.returncode is None:  # a client that is given up must not go on in the background
            os.killpg(process.pid, signal.SIGKILL)
            await process.wait()
    if process.returncode:
        raise Failure(Exit.REFUSED, f"docker {arguments[0]}: {err.decode(errors='replace').strip()}")
    return out.decode(errors="replace")


async def remove(project: str, *options: str) -> list[str]:
    """`docker compose down -v`. Returns the networks that the engine keeps. Raises Failure.

    An engine that is asked for a network's endpoints while it takes one away may remember that one for good (moby
    28 has a cache of them), and refuses to remove the network until it is started anew. One container after the other
    makes that rare; where it happens, nothing of the project is on the network any more.
    """
    for left in (await docker("ps", "-aq", "--filter", f"label={PROJECT}={project}")).split():
        with contextlib.suppress(Failure):  # one that is being removed already; whatever is left is removed below
            await docker("rm", "--force", "--volumes", left)
    try:
        await docker("compose", "--parallel", "1", "-p", project, *options, "down", "-v", "--timeout", "0")
    except Failure as error:
        if "has active endpoints" not in error.text:
            raise
        kept = (await docker("network", "ls", "-q", "--filter", f"label={PROJECT}={project}")).split()
        on_them = await docker("network", "inspect", "--format", "{{.Name}} {{len .Containers}}", *kept)
        names, counts = on_them.split()[::2], on_them.split()[1::2]
        if set(counts) != {"0"}:  # a container of somebody else
            raise
        return names
    return []


def _lab_file(project: str) -> Path | None:
    """The lab file of a project; None if it has no container that reads one. Raises Failure.

    Asked of the command `docker`, because it is the one question that is asked outside of a loop as well.
    """
    import subprocess

    if shutil.which("docker") is None:
        raise Failure(Exit.REFUSED, "docker is not installed", "install it, or use a local lab: `hvc up`")
    filters = (f"label={PROJECT}={project}", f"label={SERVICE}={DEFINITION_SERVICE}")
    chosen = [word for each in filters for word in ("--filter", each)]
    command = ["docker", "ps", "-a", "--no-trunc", *chosen, "--format", "{{.Mounts}}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_S, check=False)
    if done.returncode:
        raise Failure(Exit.REFUSED, f"docker ps: {done.stderr.strip()}", "is the engine running?")
    return next((Path(mount) for mount in done.stdout.strip().split(",") if mount.endswith(".toml")), None)


async def accepts(address: Address) -> bool:
    """Whether somebody takes connections there, within a second."""
    try:
        async with asyncio.timeout(1.0):
            _, writer = await asyncio.open_connection(address.host, address.port)
    except OSError:
        return False
    writer.close()
    return True


# ----------------------------------------------------------------------------------------------------------------------
# Drives the compose project from one of its own containers.
#
# With the engine proxy, a container does what a command outside does. Without it, names in the project's networks
# serve as addresses and an open port is a sign of life. Wires can still be cut through the nodes themselves; all other
# faults are refused.

REMEDY: Final = "only the service `console` can, with DOCKER_SOCKET as compose.yaml says; or use `docker compose`"


def driver(definition: Path, project: str) -> Driver:
    """Return the driver for a container of `project`, with or without the engine proxy. Raises Failure."""
    from .engine_proxy import ProxiedEngine  # imports aiohttp, which most commands do not need

    inside = Inside(definition)
    if not engine.accepts_connections(engine.PROXY_SOCKET):
        return inside
    return Compose(project, inside.definition, ProxiedEngine(engine.PROXY_SOCKET))


def node_address(name: str) -> Address:
    """Where a node is, on any network that it has with whoever asks."""
    return Address(name.lower(), NODE_PORT)


class Inside:
    """Driver for a container that has no engine to ask."""

    def __init__(self, definition: Path) -> None:
        try:
            self._definition = canonical_json.load(ClusterDefinition, definition.read_bytes())
        except (OSError, canonical_json.Malformed) as error:
            raise Failure(Exit.NOT_FOUND, f"{definition}: {error}", "the service `definition` writes it") from None

    @property
    def definition(self) -> ClusterDefinition:
        """The cluster of the project."""
        return self._definition

    async def members(self) -> tuple[Member, ...]:
        """Every process with its life, as its port tells: a frozen one seems to run."""
        processes = processes_of(self._definition)
        services = [service_of(name, role) for name, role, _ in processes]
        alive = await asyncio.gather(*(accepts(Address(each, port_of(each))) for each in services))
        return tuple(
            Member(name, role, ProcessState.RUNNING if ok else ProcessState.DEAD, NodeId(node))
            for (name, role, node), ok in zip(processes, alive, strict=True)
        )

    async def addresses(self) -> Addresses:
        """Names of the project's networks."""
        return Addresses(
            nodes={node.id: node_address(node.name) for node in self._definition.nodes},
            san=Address("array.storage", SAN_PORT),
            vms={
                group.name: Address(SWITCH_SERVICE, FIRST_VM_PORT + at)
                for at, group in enumerate(self._definition.groups)
                if not group.resources
            },
        )

    def _refuse(self) -> NoReturn:
        raise Failure(Exit.REFUSED, "no Docker engine can be asked from in here", REMEDY)

    def data_directory(self, name: str) -> Path | None:
        """Nothing: a container's volume is not read from here."""
        return None

    async def kill(self, name: str) -> None:
        """Refused."""
        self._refuse()

    async def start(self, name: str, how: StartMode = StartMode.NORMAL) -> None:
        """Refused."""
        self._refuse()

    async def freeze(self, name: str) -> None:
        """Refused."""
        self._refuse()

    async def thaw(self, name: str) -> None:
        """Refused."""
        self._refuse()

    async def end(self, name: str, pid: int = 0) -> None:
        """Refused."""
        self._refuse()

    async def wipe(self, name: str) -> None:
        """Refused."""
        self._refuse()

    async def cut(self, name: str, cut: Cut) -> None:
        """Through the node's own chaos service."""
        await chaos.cut(node_address(name), name, cut)

    async def heal(self, name: str, cut: Cut | None) -> None:
        """Through the node's own chaos service."""
        await chaos.heal(node_address(name), name, cut)

    async def degrade(self, name: str, quality: LinkQuality) -> None:
        """Through the node's own chaos service."""
        await chaos.degrade(node_address(name), name, quality)
