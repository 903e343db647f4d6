"""The driver for commands that run in a container of the compose project.

If the engine proxy is available, these commands can do everything that they can do on the host. Otherwise, service
names are used as addresses and a process counts as alive if its port is open. Links can then still be cut through the
nodes' chaos services, but all other faults are refused.
"""

import asyncio
import functools
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NoReturn

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from model.errors import Exit, Failure
from model.links.table import LinkRule
from model.values import replace
from runtime.process.link_store import LinkStore
from runtime.security.access import AccessRole
from runtime.security.credentials import Credentials

from . import compose_credentials, engine, project_record
from .compose import (
    NODE_PORT,
    SAN_PORT,
    SAN_SERVICE,
    SWITCH_SERVICE,
    WITNESS_VARIABLE,
    Compose,
    accepts,
    missing_witness_server,
    port_of,
    processes_of,
    service_of,
)
from .driver import Address, Addresses, Driver, LabMember, StartMode
from .host_data import HostData
from .known_layout import KnownLayout
from .state import ProcessRole, ProcessState
from .switch_ports import SwitchPorts, declared_ports, published_addresses

REMEDY: Final = "use the `console` service (see DOCKER_SOCKET in compose.yaml), or run `docker compose` on the host"


def driver(definition: Path, project: str) -> Driver:
    """Return the driver for use inside a container of `project`, with the engine proxy if available. Raises Failure."""
    from .engine_proxy import ProxiedEngine, responds  # imports aiohttp, which most commands do not need

    inside = InContainer(definition)
    if not responds(engine.PROXY_SOCKET):
        return inside
    return Compose(project, inside.record, ProxiedEngine(engine.PROXY_SOCKET))


def node_address(name: str, credentials: Credentials | None = None) -> Address:
    """Return a node's address. Its host name resolves on any network that the node shares with the caller."""
    return Address(name.lower(), NODE_PORT, credentials)


class InContainer:
    """The `Driver` for a container without access to the Docker engine."""

    hosts = None

    def __init__(self, definition: Path) -> None:
        self.known_layout = KnownLayout()
        self.link_store = LinkStore()
        self.host_data = HostData(lambda: self.record.windows)
        self._switch_ports = SwitchPorts()
        self.folder = definition.parent
        self.record = project_record.load(self.folder)
        self.initial_definition = self.record.cluster

    @property
    def definition(self) -> ClusterDefinition:
        """The current definition of the project's cluster."""
        return self.known_layout.apply_to(self.initial_definition)

    @functools.cached_property
    def credentials(self) -> Credentials | None:
        """The owner's credentials."""
        return compose_credentials.inside()

    async def lacks_witness_server(self) -> bool:
        """Return True if the compose file gives the witness service no container."""
        return os.environ.get(WITNESS_VARIABLE) == "0"

    async def members(self) -> tuple[LabMember, ...]:
        """Return every process with its state, inferred from its port. A frozen process appears to be running."""
        processes = processes_of(self.definition, self.record)
        addresses = [Address(service_of(name, role), port_of(role)) for name, role, _ in processes]
        alive = await asyncio.gather(*map(accepts, addresses))
        members = []
        for (name, role, node), is_alive in zip(processes, alive, strict=True):
            if role is ProcessRole.WITNESS and not is_alive and await self.lacks_witness_server():
                members.append(missing_witness_server())
            else:
                state = ProcessState.RUNNING if is_alive else ProcessState.DEAD
                members.append(LabMember(name, role, state, NodeId(node), is_inferred=True))
        return tuple(members)

    async def addresses(self) -> Addresses:
        """Return the host names used on the project's networks."""
        clients = await self._switch_ports.addresses(SWITCH_SERVICE, self.record, self.definition)
        return replace(
            clients,
            nodes={node.id: node_address(node.name, self.credentials) for node in self.initial_definition.nodes},
            san=Address(SAN_SERVICE, SAN_PORT, self.credentials, AccessRole.ARRAY),
            published=await self.published(SWITCH_SERVICE),
            switch_name=SWITCH_SERVICE,
        )

    async def published(self, service: str) -> dict[int, Address]:
        """Return the address on the user's machine for each port of a switch, according to the compose file."""
        return published_addresses(declared_ports(os.environ.get("HVC_PUBLISHED", ""), service))

    async def host_of(self, name: str) -> str | None:
        """Return the host name of a node's or a switch's container."""
        return name.lower()

    def _refuse(self) -> NoReturn:
        raise Failure(Exit.REFUSED, "this container has no access to the Docker engine", REMEDY)

    def data_directory(self, name: str) -> Path | None:
        """Return None: the volumes of other containers are not accessible."""
        return None

    async def kill(self, name: str) -> None:
        """Raise Failure: this needs the Docker engine."""
        self._refuse()

    async def start(self, name: str, how: StartMode = StartMode.NORMAL) -> None:
        """Raise Failure: this needs the Docker engine."""
        self._refuse()

    async def freeze(self, name: str) -> None:
        """Raise Failure: this needs the Docker engine."""
        self._refuse()

    async def thaw(self, name: str) -> None:
        """Raise Failure: this needs the Docker engine."""
        self._refuse()

    async def end(self, name: str, pid: int = 0) -> None:
        """Raise Failure: this needs the Docker engine."""
        self._refuse()

    async def wipe(self, name: str) -> bool:
        """Raise Failure: this needs the Docker engine."""
        self._refuse()

    async def reconnect(self, links: Sequence[LinkRule]) -> bool:
        """Return False: this needs the Docker engine."""
        return False
