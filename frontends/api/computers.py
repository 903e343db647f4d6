"""The lab's nodes as computers on a network: their names, addresses and versions of Windows."""

from typing import Annotated

from fastapi import APIRouter, Path
from pydantic import BaseModel

from frontends.api.live.monitor import LabMonitor, LiveLab
from frontends.api.windows import file_servers, history
from frontends.api.windows.properties import VERSIONS
from frontends.api.windows.view import host_view, last_facts
from model.cluster import identity
from model.cluster.vocabulary import NodeId
from model.errors import find
from model.lab.windows import local_drives
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe.documents.json_models import Doc


class Computer(BaseModel):
    """A node as a computer on the network."""

    name: Annotated[str, Doc("The node's name.")]
    cluster: Annotated[str, Doc("The cluster's name, or empty while the hosts are bare.")]
    domain: Annotated[str, Doc("The cluster's DNS domain.")]
    address: Annotated[str, Doc("Its emulated IP address. Nothing listens on it.")]
    version: Annotated[str, Doc("The Windows version of the lab's profile, such as 6.3.9600.")]
    running: Annotated[bool, Doc("False if its process is dead or frozen.")]
    drives: Annotated[list[str], Doc("The letters of its own drives.")]
    role_drives: Annotated[list[str], Doc("The drive letters of the file server roles, on whichever node they are.")]
    processors: Annotated[int, Doc("Its logical processors, or 0 if the lab file does not give them.")]


class HostPower(BaseModel):
    """Whether a host is on, which it also is while only its cluster service is stopped."""

    state: Annotated[str, Doc("on, frozen or off.")]
    booted_us: Annotated[int | None, Doc("When it last started, in microseconds since 1970, if known.")]


async def host_power(lab: LiveLab, name: str) -> HostPower:
    """Return whether a host is on, and when it started. Raises Failure."""
    nodes = {member.name: member for member in await lab.driver.members() if member.role is ProcessRole.NODE}
    host = nodes[find("node", name, nodes)]
    dead = host.state is ProcessState.DEAD
    facts = await last_facts(lab, host.node, host.name) if dead else lab.fact_log.facts
    if dead and not history.service_is_stopped(facts, host.node):
        return HostPower(state="off", booted_us=None)
    frozen = host.state is ProcessState.FROZEN
    return HostPower(state="frozen" if frozen else "on", booted_us=history.boot_us(facts, host.node))


async def _computers(lab: LiveLab) -> dict[NodeId, Computer]:
    definition = lab.driver.definition
    processors = {node.id: node.processors for node in definition.nodes}
    declared = lab.driver.host_data.declared()
    servers = file_servers.find_all(definition, declared, lab.driver.host_data.changes())
    return {
        member.node: Computer(
            name=member.name,
            cluster="" if definition.bare else definition.name,
            domain=definition.domain,
            address=identity.node_address(definition.settings.client_bus, member.node),
            version=".".join(map(str, VERSIONS[definition.properties.profile])),
            running=member.state is ProcessState.RUNNING,
            drives=[drive.letter for drive in local_drives(declared, member.name)],
            role_drives=[server.letter for server in servers],
            processors=processors[member.node],
        )
        for member in await lab.driver.members()
        if member.role is ProcessRole.NODE
    }


def add_routes(api: APIRouter, monitor: LabMonitor) -> None:
    """Add the routes under /computers."""

    @api.get("/computers", tags=["windows"])
    async def computers() -> list[Computer]:
        """List the nodes as computers, without contacting them.

        Returns:
            Every node of the lab file.
        """
        return list((await _computers(monitor.require_lab())).values())

    @api.get("/computers/{name}", tags=["windows"])
    async def computer(
        name: Annotated[str, Path(description="A host name, with or without the domain, or an address.")],
    ) -> Computer:
        """Return the node that responds to a name or address, which may be the cluster's.

        Returns:
            The node. The cluster's name leads to the owner of the core group.

        Raises:
            UNREACHABLE: No computer has that name, or it does not respond.
        """
        lab = monitor.require_lab()
        return (await _computers(lab))[(await host_view(lab, name)).node]

    @api.get("/computers/{name}/power", tags=["windows"])
    async def power(name: Annotated[str, Path(description="A node's name (case-insensitive).")]) -> HostPower:
        """Return whether a node's host is on, frozen or off, without contacting it.

        Returns:
            The power state and the boot time.

        Raises:
            NOT_FOUND: The lab has no such node.
        """
        return await host_power(monitor.require_lab(), name)
