"""The drivers for a guest cluster, whose nodes are programs in the VMs of another lab.

A driver starts a guest node by bringing its VM online. Operations on the buses, the array and the switch are passed to
the host lab.
"""

import asyncio
import contextlib
import os
import signal
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NoReturn

from model import operations as op
from model.changes.keys import HOSTS
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from model.errors import Exit, Failure
from model.links.table import LinkRule
from model.values import replace
from orchestrator.driver import chaos, front_ends, processes, stored
from orchestrator.driver.compose import Compose
from orchestrator.driver.driver import Address, Addresses, Driver, LabMember, StartMode
from orchestrator.driver.host_data import HostData
from orchestrator.driver.in_container import InContainer
from orchestrator.driver.known_layout import KnownLayout
from orchestrator.driver.local import Local
from orchestrator.driver.project_record import DIRECTORY_PORT, switch_of
from orchestrator.driver.state import (
    LabDir,
    ProcessRecord,
    ProcessRole,
    ProcessState,
    Runtime,
    VmPort,
    marked,
    process_state,
)
from orchestrator.driver.switch_ports import client_addresses
from orchestrator.observe.observer import Observer
from orchestrator.operate.requests import send
from orchestrator.switch import added_ports
from runtime.process import guest_signals
from runtime.process.link_store import LinkStore
from runtime.process.process_table import environment_of, parent_with_argument, start_time
from runtime.security.credentials import Credentials

SWITCH: Final = "switch"
HOSTS_SWITCH: Final = "host-switch"
"""The name in a guest cluster of the hosts' switch, through which its nodes call each other."""
CONNECT_S: Final = 1.0
WORKER_POLL_S: Final = 0.01
WORKER_POLLS: Final = 200


class NestedDriver:
    """What the drivers of guest clusters share. They raise Failure for what a guest node does not support."""

    hosts: Driver
    initial_definition: ClusterDefinition
    known_layout: KnownLayout
    link_store: LinkStore

    @property
    def definition(self) -> ClusterDefinition:
        """The current definition of the guest cluster."""
        return self.known_layout.apply_to(self.initial_definition)

    @property
    def credentials(self) -> Credentials | None:
        """The credentials of the host lab's owner."""
        return self.hosts.credentials

    @property
    def switch(self) -> str:
        """The name of the cluster's switch in the host lab."""
        return switch_of(self.initial_definition.name)

    async def start(self, name: str, how: StartMode = StartMode.NORMAL) -> None:
        """Start a process. For a guest node, bring its VM online; start options are not supported."""
        if host_name := self._host_lab_name(name):
            await self.hosts.start(host_name, how)
        elif how is StartMode.NORMAL:
            async with Observer(self.hosts) as observer:
                try:
                    await send(observer, op.Online(name, "group"))
                except Failure as error:
                    remedy = f"see `hvc why {name} --lab {self.hosts.definition.name}`"
                    raise error.reworded(error.text, remedy) from None
        else:
            text = f"a guest node is started by its VM, so {how.arguments[0]} is not supported"
            raise Failure(Exit.REFUSED, text, "omit the option")

    async def reconnect(self, links: Sequence[LinkRule]) -> bool:
        """Return False: a guest node has no network of its own."""
        return False

    async def wipe(self, name: str) -> bool:
        """Raise Failure: a guest node's saved state cannot be wiped separately from its VM's disk."""
        raise Failure(
            Exit.REFUSED,
            f"cannot wipe {name}: its store is on its VM's disk",
            "start over with a new lab (`hvc up --fresh`)",
        )

    async def _with_shared(self, nodes: list[LabMember]) -> tuple[LabMember, ...]:
        host_lab = {member.name: member for member in await self.hosts.members()}
        shared = [member for member in host_lab.values() if member.role in (ProcessRole.BUS, ProcessRole.SAN)]
        if host_lab[SWITCH].state is not ProcessState.RUNNING:  # no role can move, so the cluster is not healthy
            shared.append(replace(host_lab[SWITCH], name=HOSTS_SWITCH))
        return (*shared, *nodes, replace(host_lab[self.switch], name=SWITCH))

    async def _addresses_on_hosts(self) -> dict[NodeId, Address]:
        """Return the ports on their hosts of the nodes that the hosts' switch cannot reach. They still run."""
        members = await self.hosts.members()
        switch = next(member for member in members if member.name == SWITCH)
        is_switch_lost = switch.state is not ProcessState.RUNNING or "clients" in switch.disconnected
        bypassed = {member.node for member in members if is_switch_lost or "clients" in member.disconnected}
        if not bypassed:
            return {}
        async with Observer(self.hosts) as observer:
            snapshot = await observer.poll()
        hosts = (await self.hosts.addresses()).nodes
        found = {}
        for node in self.initial_definition.nodes:
            vm = snapshot.group(node.name)
            if vm is None or vm.owner not in bypassed.intersection(hosts):
                continue
            if (run := snapshot.run(vm)) is not None and run.address:
                port = int(run.address.rpartition(":")[2])
                found[node.id] = Address(hosts[vm.owner].host, port, self.credentials)
        return found

    def _host_lab_name(self, name: str) -> str:
        """Return the name that a process has in the host lab, or "" for a guest node."""
        if any(node.name.lower() == name.lower() for node in self.initial_definition.nodes):
            return ""
        return {SWITCH: self.switch, HOSTS_SWITCH: SWITCH}.get(name, name)


class LocalNestedDriver(NestedDriver):
    """The `Driver` for a guest cluster of a local lab. It finds the nodes by their environment variables."""

    hosts: Local

    def __init__(self, directory: LabDir) -> None:
        stored.require_own_processes(directory)
        hosts, runtime = directory.hosts, directory.load()
        if hosts is None or runtime is None:
            raise Failure(Exit.NOT_FOUND, f"guest cluster {directory.name!r} is not running", "start it with `hvc up`")
        self.directory = directory
        self.hosts = Local(hosts)
        self._runtime: Runtime = runtime
        self.initial_definition = self._runtime.definition
        self.known_layout = KnownLayout(directory.layout)
        self.link_store = LinkStore(directory.genesis)
        self.host_data = HostData.stored(directory.path)

    async def members(self) -> tuple[LabMember, ...]:
        """Return the host lab's buses and array, the guest nodes, and the guest cluster's switch."""
        programs = self._programs()
        boot = self._runtime.boot
        found = [
            LabMember(p.spec.name, ProcessRole.NODE, process_state(p, boot), NodeId(p.spec.node), p.pid)
            for p in programs
        ]
        return await self._with_shared(found)

    async def addresses(self) -> Addresses:
        """Return the lab's addresses. Guest nodes are reached through the host lab's switch, wherever their VMs run."""
        host_lab = await self.hosts.addresses()
        nodes = {
            NodeId(p.spec.node): Address(p.spec.host, p.spec.port, self.credentials) for p in self._runtime.processes
        }
        nodes |= await self._addresses_on_hosts()
        added = (VmPort(*port) for port in added_ports.load(self.directory.added_ports).ports)
        every = (*self._runtime.ports, *self._runtime.services, *added)
        opened = {published.vm: Address(published.host, published.port) for published in every}
        clients = client_addresses(self.definition, opened)
        return replace(clients, nodes=nodes, san=host_lab.san, front_ends=front_ends.pids(self.directory))

    def data_directory(self, name: str) -> Path | None:
        """Return the folder that holds a node's fact log. The node's saved state is on its VM's disk instead."""
        record = self._runtime.process(name)
        return None if record is None else Path(record.spec.data)

    async def kill(self, name: str) -> None:
        """Kill a process. For a guest node, this crashes its VM."""
        if host_name := self._host_lab_name(name):
            await self.hosts.kill(host_name)
            return
        record = self._program(name)
        processes.send(record, self._runtime.boot, signal.SIGKILL)
        await processes.wait_for_exit(record, self._runtime.boot, processes.STOP_S)

    async def freeze(self, name: str) -> None:
        """Freeze a process. For a guest node, freeze every process in its VM."""
        if host_name := self._host_lab_name(name):
            await self.hosts.freeze(host_name)
        elif await self._tell_worker(name, guest_signals.FREEZE, ProcessState.FROZEN) is not ProcessState.FROZEN:
            remedy = f"check its VM with `hvc status --lab {self.hosts.directory.name}`, and try again"
            raise Failure(Exit.UNREACHABLE, f"the VM of {name} has not confirmed the freeze", remedy)

    async def thaw(self, name: str) -> None:
        """Undo `freeze`. A guest node stays frozen while its VM is paused or its host is frozen."""
        if host_name := self._host_lab_name(name):
            await self.hosts.thaw(host_name)
        else:
            await self._tell_worker(name, guest_signals.THAW, ProcessState.RUNNING)

    async def end(self, name: str, pid: int = 0) -> None:
        """End a process. For a guest node this also stops its VM, which the host cluster then restarts."""
        if host_name := self._host_lab_name(name):
            await self.hosts.end(host_name, pid)
        else:
            await processes.end([self._program(name)], self._runtime.boot)

    def _program(self, name: str) -> ProcessRecord:
        """Return a guest node's current process. Raises Failure if its VM is off."""
        record = next(p for p in self._programs() if p.spec.name == name)
        if not record.pid:
            remedy = f"start its VM: `hvc online {name} --lab {self.hosts.directory.name}`"
            raise Failure(Exit.REFUSED, f"{name} is not running", remedy)
        return record

    async def _tell_worker(self, name: str, number: signal.Signals, wanted: ProcessState) -> ProcessState:
        """Signal a guest node's worker, wait briefly for the effect, and return the node's state."""
        record = self._program(name)
        # A node whose worker has died has another parent, and is about to exit.
        if worker := parent_with_argument(record.pid, guest_signals.WORKER_MODULE):
            with contextlib.suppress(ProcessLookupError):
                os.kill(worker, number)
        for _ in range(WORKER_POLLS):
            if process_state(record, self._runtime.boot) in (wanted, ProcessState.DEAD):
                break
            await asyncio.sleep(WORKER_POLL_S)
        return process_state(record, self._runtime.boot)

    def _programs(self) -> list[ProcessRecord]:
        """Return each node's current process: the one in the VM instance with the highest fencing token."""
        newest: dict[str, tuple[int, int, int]] = {}
        for pid in marked(self.hosts.directory.path):
            environment, started = environment_of(pid), start_time(pid)
            if "HVC_VM" in environment and started:
                # Children inherit the environment, so pick the oldest process. In a tie, pick the lower pid.
                rank = (int(environment["HVC_FENCING_TOKEN"]), -started, -pid)
                newest[environment["HVC_VM"]] = max(rank, newest.get(environment["HVC_VM"], rank))
        found = []
        for record in self._runtime.processes:
            _, started, pid = newest.get(record.spec.name, (0, 0, 0))
            found.append(ProcessRecord(record.spec, -pid, -started))
        return found


class ContainerNestedDriver(NestedDriver):
    """The `Driver` for a guest cluster in containers. A node's process is out of reach, inside its host's container."""

    hosts: Compose | InContainer

    def __init__(self, hosts: Compose | InContainer, definition: ClusterDefinition) -> None:
        self.hosts = hosts
        self.initial_definition = definition
        self.known_layout = KnownLayout()
        self.link_store = LinkStore()
        self.host_data = HostData()

    async def members(self) -> tuple[LabMember, ...]:
        """Return the processes as `LocalNestedDriver` does. A node is running if it accepts a gRPC connection."""
        addresses = await self._node_addresses()
        nodes = self.initial_definition.nodes
        states = await asyncio.gather(*(_state_at(addresses.get(node.id)) for node in nodes))
        found = [
            LabMember(node.name, ProcessRole.NODE, state, node.id, is_inferred=True)
            for node, state in zip(nodes, states, strict=True)
        ]
        return await self._with_shared(found)

    async def addresses(self) -> Addresses:
        """Return the nodes' ports on the hosts' switch, and the roles' ports on the cluster's own switch."""
        opened = {}
        if (host := await self.hosts.host_of(self.switch)) is not None:
            ports = self.hosts.record.ports[self.initial_definition.name]
            if any(group.name not in ports for group in self.definition.groups):
                ports = {name: port for name, _, port in (await added_ports.query(host, DIRECTORY_PORT)).ports} | ports
            opened = {role: Address(host, port) for role, port in ports.items()}
        clients = client_addresses(self.definition, opened)
        host_lab = await self.hosts.addresses()
        service = self.switch.lower()
        return replace(
            clients,
            nodes=await self._node_addresses(),
            san=host_lab.san,
            resolved=host_lab.resolved,
            published=await self.hosts.published(service),
            switch_name=service if host_lab.switch_name else "",
        )

    async def _node_addresses(self) -> dict[NodeId, Address]:
        found = {}
        if (host := await self.hosts.host_of(SWITCH)) is not None:
            ports = self.hosts.record.ports[HOSTS]
            for node in self.initial_definition.nodes:
                found[node.id] = Address(host, ports[node.name], self.credentials)
        return found | await self._addresses_on_hosts()

    def data_directory(self, name: str) -> Path | None:
        """Return None: container volumes are not accessible from here."""
        return None

    async def kill(self, name: str) -> None:
        """Kill a container, or crash a guest node's VM."""
        if host_name := self._host_lab_name(name):
            await self.hosts.kill(host_name)
            return
        async with Observer(self.hosts) as observer:
            snapshot = await observer.poll_all()
        addresses = (await self.hosts.addresses()).nodes
        owners = [host for host in snapshot.replies if host in addresses and name in snapshot.running(host)]
        if not owners:
            remedy = f"see `hvc why {name} --lab {self.hosts.definition.name}`"
            raise Failure(Exit.REFUSED, f"no reachable host runs {name}", remedy)
        for host in owners:
            await chaos.break_vm(addresses[host], snapshot.node_name(host), name, "crash")

    async def end(self, name: str, pid: int = 0) -> None:
        """Stop a container. For a guest node, crash its VM, which the host cluster then restarts."""
        if host_name := self._host_lab_name(name):
            await self.hosts.end(host_name, pid)
        elif any(found.name == name and found.state is ProcessState.RUNNING for found in await self.members()):
            await self.kill(name)

    async def freeze(self, name: str) -> None:
        """Pause a container. Raises Failure for a guest node."""
        await self.hosts.freeze(self._host_lab_name(name) or self._refuse_freeze(name))

    async def thaw(self, name: str) -> None:
        """Undo `freeze`."""
        await self.hosts.thaw(self._host_lab_name(name) or self._refuse_freeze(name))

    def _refuse_freeze(self, name: str) -> NoReturn:
        remedy = f"freeze its host, or run `hvc break vm {name} --hang --lab {self.hosts.definition.name}`"
        raise Failure(Exit.REFUSED, "in containers, a guest node cannot be frozen or thawed by itself", remedy)


async def _state_at(address: Address | None) -> ProcessState:
    """Return whether a node completes a handshake. The switch accepts the connection even if the node is down."""
    if address is not None:
        with contextlib.suppress(TimeoutError):
            async with address.channel() as channel, asyncio.timeout(CONNECT_S):
                await channel.channel_ready()
                return ProcessState.RUNNING
    return ProcessState.DEAD


def nested_drivers(driver: Driver) -> list[LocalNestedDriver | ContainerNestedDriver]:
    """Return the drivers of a running lab's guest clusters. Raises Failure."""
    if isinstance(driver, Local):
        return [LocalNestedDriver(directory) for directory in driver.directory.nested_dirs() if directory.is_started]
    if isinstance(driver, Compose | InContainer):
        return [ContainerNestedDriver(driver, definition) for definition in driver.record.nested]
    return []


def nested_driver_of(driver: Driver, vm: str) -> Driver | None:
    """Return the guest cluster that a VM is a node of, if any. Raises Failure."""
    for nested in nested_drivers(driver):
        if any(node.name.lower() == vm.lower() for node in nested.initial_definition.nodes):
            return nested
    return None
