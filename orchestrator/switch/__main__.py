"""The virtual switch process (`hvc --module orchestrator.switch`).

The switch forwards each VM's port to the owner with the highest fencing token. It finds owners through announcements on
the buses and by polling the nodes. Because the switch outlives the orchestrator, it also rotates a local lab's logs
and renews its certificates. When its configuration is written again, it follows the ports and nodes in it.
`guests` describes the network of real VMs.
"""

import argparse
import asyncio
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final, TypeAlias

import aiomqtt
import grpc.aio
from google.protobuf.message import DecodeError

from hvcluster.v1 import heartbeat_pb2, node_pb2, node_pb2_grpc
from model.cluster.definition import MAX_GUEST_PORTS, OBJECT_NAME
from model.values import replace
from model.vms.guest_network import FloatingAddress, guest_port_name
from runtime.broker.client import MqttClient
from runtime.broker.login import client_options
from runtime.process import client_network, log_rotation, logs, loop, parent, ports, python_child, ready, termination
from runtime.process.config import BadConfig, GuestNetworkConfig, SwitchConfig, load
from runtime.process.config import add_argument as add_config
from runtime.process.logs import Logger
from runtime.rpc import channels
from runtime.security import credentials
from runtime.security.access import node_server_name

from . import acknowledgement, added_ports, assignments
from .guests import NoFreeAddress, RealVmNetwork
from .hub import HubPort
from .relay import Port, connection_limit
from .routes import Backend, RouteChange, Routes, split_address

USAGE_EXIT_STATUS: Final = 2
BUSY_EXIT_STATUS: Final = 3
RECONNECT_S: Final = 0.25
"""The delay between attempts to connect to a bus, so that reconnecting takes about one heartbeat interval."""
POLL_S: Final = 2.0
"""The poll interval while both buses are up. Polling finds nodes that serve VMs but are cut off from the buses."""
FAST_POLL_S: Final = 0.2
"""Poll interval while a bus is down."""
MIN_POLL_GAP_S: Final = 0.05
"""Minimum time between polls, so that a burst of refused clients does not flood the nodes with requests."""
POLL_TIMEOUT_S: Final = 0.5
RELOAD_S: Final = 0.5
"""How often to check whether the configuration has changed."""
RENEW_RETRY_S: Final = 3600.0
MAX_PAYLOAD_BYTES: Final = 4096
"""The maximum size of an announcement, which contains only a few names and numbers."""

MAX_ADDED_PORTS: Final = 1024
"""The limit on ports for added VMs and for guests. A removed VM keeps its ports until the switch restarts."""

_Announcement: TypeAlias = heartbeat_pb2.VmAnnouncement | node_pb2.Serving
_Caller: TypeAlias = "channels.PeerClient[node_pb2_grpc.NodeAdminAsyncStub]"


@dataclass(frozen=True, slots=True)
class NamedAddress:
    """The address of a VM, node or bus."""

    name: str
    host: str
    port: int

    @property
    def number(self) -> int:
        """The name as a node id, or 0 if it is not a number."""
        return int(self.name) if self.name.isdecimal() else 0


@dataclass(frozen=True, slots=True)
class AddedVms:
    """Where the switch opens the ports of added VMs, and the file that records them.

    If `directory_port` is set, the switch serves the record there, and the VMs get the ports that follow it. Otherwise,
    they get any free ports.
    """

    host: str
    file: Path
    directory_port: int = 0

    def recorded(self) -> dict[str, int]:
        return {name: port for name, _, port in added_ports.load(self.file).ports}

    def record(self, numbers: Mapping[str, int]) -> None:
        """Replace the recorded ports. Raises OSError."""
        entries = tuple((name, self.host, port) for name, port in numbers.items())
        added_ports.save(self.file, replace(added_ports.load(self.file), ports=entries))

    def record_holders(
        self,
        addresses: Sequence[FloatingAddress],
        holders: Mapping[str, str],
        contested: Mapping[str, tuple[str, ...]],
        unannounced: tuple[str, ...],
    ) -> None:
        """Record the floating addresses, if they have changed. `holders` has the VMs by address. Raises OSError."""
        recorded = added_ports.load(self.file)
        entries = tuple((floating, holders.get(floating.address)) for floating in addresses)
        changed = replace(recorded, floating=entries, contested=tuple(contested.items()), unannounced=unannounced)
        if changed != recorded:
            added_ports.save(self.file, changed)

    def port_for(self, vm: str, recorded: Mapping[str, int], earlier: Mapping[str, int]) -> int:
        """Return the port to open for a VM. After a restart, this is the VM's earlier port if possible."""
        if self.directory_port:
            return recorded.get(vm) or max(recorded.values(), default=self.directory_port) + 1
        if vm in earlier and ports.is_free(earlier[vm], self.host):
            return earlier[vm]
        return ports.free(1, self.host)[0]


class Switch:
    """The switch's ports, its routes, and the tasks that keep the routes up to date."""

    def __init__(
        self,
        cluster_id: str,
        vms: Sequence[NamedAddress],
        nodes: Sequence[NamedAddress],
        log: Logger,
        added: AddedVms | None = None,
        guests: GuestNetworkConfig | None = None,
    ) -> None:
        """Create the switch. Without `added`, it serves only `vms`."""
        self._added = added
        self._directory: asyncio.Server | None = None
        self._new_ports: asyncio.Queue[str] = asyncio.Queue()
        self._nodes = {node.number: node for node in nodes}
        self._assigned = assignments.Assignments() if added is None else assignments.load(added.file)
        self._guest_config = guests or GuestNetworkConfig()
        self._guests = RealVmNetwork(
            self._guest_config, self._assigned.addresses, self._channel_to, self._address_moved, log
        )
        self._tasks = asyncio.TaskGroup()
        self._cluster_id = cluster_id
        self._vms = vms
        self._log = log
        self._bad = logs.OncePerSender(log)
        self.routes = Routes(vm.name for vm in vms)
        self._limit = limit = connection_limit(len(vms), len(nodes))
        self._ports = {vm.name: Port(partial(self.routes.owner, vm.name), self._poll_soon, limit) for vm in vms}
        self._fixed = {vm.name: vm.port for vm in vms} | self._guest_config.ports
        self._changing_ports = asyncio.Lock()
        self._buses_down: set[str] = set()
        self._poll_requested = asyncio.Event()

    async def listen(self) -> dict[str, int]:
        """Open every port and return the actual port numbers by VM. Raises ports.PortBusy or OSError."""
        found: dict[str, int] = {}
        for vm in self._vms:
            found[vm.name] = await self._listen(vm.name, vm.host, vm.port)
        if (added := self._added) is not None:
            await self._open_fixed_ports(added)
            self._record_holders({}, {}, ())
            if added.directory_port:
                self._directory = await added_ports.serve(added.file, added.host, added.directory_port)
        return found

    async def _listen(self, name: str, host: str, port: int) -> int:
        try:
            return await self._ports[name].listen(host, port)
        except OSError as error:
            raise (ports.busy(host, port) if ports.is_busy(error) else error) from None

    async def _open_fixed_ports(self, added: AddedVms) -> None:
        """Open and record the guests' ports that the configuration names, in place of earlier users of those ports."""
        fixed = self._guest_config.ports
        if not fixed:
            return
        for name, port in fixed.items():
            self._port_named(name)
            await self._listen(name, added.host, port)
        others = {name: port for name, port in added.recorded().items() if port not in fixed.values()}
        added.record(others | fixed)

    async def run(self, buses: Sequence[NamedAddress], log_folders: Sequence[Path]) -> None:
        """Listen to the buses, query the nodes and rotate the logs, until cancelled."""
        self._buses_down = {bus.name for bus in buses}
        try:
            async with self._tasks as group:
                for bus in buses:
                    group.create_task(self._subscribe(bus), name=f"bus {bus.name}")
                group.create_task(self._poll_nodes(), name="poll the nodes")
                if self._added is not None:
                    group.create_task(self._open_ports(self._added), name="ports of added VMs")
                if self._guest_config.floating:
                    watch = self._guests.watch_floating_addresses(self._record_holders)
                    group.create_task(watch, name="floating addresses")
                if (own := credentials.own()) is not None:
                    group.create_task(own.watch(), name="credentials")
                for folder in log_folders:
                    group.create_task(log_rotation.keep_rotating(folder), name="rotate logs")
        finally:
            if self._directory is not None:
                self._directory.close()
            self._guests.close()
            for port in self._ports.values():
                await port.close()

    async def _open_ports(self, added: AddedVms) -> None:
        """Open and record a port for each added VM, and for each port of a guest, when it is first announced."""
        while True:
            vm = await self._new_ports.get()
            async with self._changing_ports:
                if vm in self._fixed or vm not in self._ports:  # the configuration has changed meanwhile
                    continue
                numbers = added.recorded()
                try:
                    port = added.port_for(vm, numbers, self._assigned.ports)
                    numbers[vm] = await self._ports[vm].listen(added.host, port)
                    added.record(numbers)
                    self._assigned.remember_port(vm, numbers[vm])
                    assignments.save(added.file, self._assigned)
                except OSError as error:
                    self._log.error("cannot open a port", vm=vm, error=str(error))

    async def reconfigure(self, config: SwitchConfig) -> None:
        """Follow the nodes and the fixed ports of a new configuration. Other ports keep their connections."""
        self._nodes.clear()
        self._nodes.update({node: NamedAddress(str(node), *address) for node, address in config.nodes.items()})
        fixed = config.ports | ({} if config.guests is None else config.guests.ports)
        async with self._changing_ports:
            numbers = {} if self._added is None else self._added.recorded()
            opened = numbers | self._fixed
            changed = {
                name: port for name, port in fixed.items() if opened.get(name) != port or name not in self._ports
            }
            dropped = self._fixed.keys() - fixed.keys()
            self._fixed = fixed
            for name in self._ports.keys() & {*changed, *dropped}:
                self._ports[name].stop_listening()  # all first, because two VMs may swap their ports
                numbers.pop(name, None)
            for name in dropped:
                await self._release(name)
            for name, port in changed.items():
                try:
                    numbers[name] = await self._port_named(name).listen(config.bind, port)
                except OSError as error:
                    self._log.error("cannot open a port", vm=name, error=str(error))
            if self._added is not None and (changed or dropped):
                self._added.record(numbers)  # for the commands that have read the lab's ports before

    async def _release(self, name: str) -> None:
        """Handle a port that is no longer fixed. A VM gets another one if it is announced again."""
        if _guest_port(name) is None:
            await self._ports.pop(name).close()
        else:
            self._new_ports.put_nowait(name)

    def _port_named(self, name: str) -> Port:
        if name not in self._ports and (guest := _guest_port(name)) is not None:
            self._ports[name] = self._hub_port(*guest)
        elif name not in self._ports:
            self.routes.add(name)
            self._ports[name] = Port(partial(self.routes.owner, name), self._poll_soon, self._limit)
        return self._ports[name]

    def _poll_soon(self) -> None:
        self._poll_requested.set()

    async def _subscribe(self, bus: NamedAddress) -> None:
        """Receive announcements from one bus, reconnecting whenever the connection is lost."""
        topic = f"hvcluster/{self._cluster_id}/vm/"
        while True:
            try:
                async with MqttClient(
                    bus.host,
                    bus.port,
                    identifier=f"switch-{self._cluster_id}-{bus.name}",
                    protocol=aiomqtt.ProtocolVersion.V311,
                    timeout=2.0,
                    keepalive=5,
                    **client_options(credentials.own()),
                ) as client:
                    await client.subscribe(topic + "+", qos=1)
                    self._buses_down.discard(bus.name)
                    self._log.info("connected to bus", bus=bus.name)
                    async for message in client.messages:
                        if message.topic.value.startswith(topic):
                            self._message(bus.name, message.topic.value[len(topic) :], message.payload)
            except (aiomqtt.MqttError, OSError) as error:
                if bus.name not in self._buses_down:
                    self._log.warning("lost connection to bus", bus=bus.name, error=str(error))
                self._buses_down.add(bus.name)
                self._poll_soon()
            await asyncio.sleep(RECONNECT_S)

    def _message(self, bus: str, vm: str, payload: object) -> None:
        if not isinstance(payload, bytes | bytearray) or len(payload) > MAX_PAYLOAD_BYTES:
            self._bad.report("announcement too large", bus)
            return
        if not payload:
            return  # a retained message was cleared; the route stays as it is
        try:
            announcement = heartbeat_pb2.VmAnnouncement.FromString(bytes(payload))
        except DecodeError:
            self._bad.report("malformed announcement", bus)
            return
        if announcement.cluster_id != self._cluster_id or announcement.vm != vm:
            self._bad.report("announcement for another cluster or VM", f"{bus} {announcement.cluster_id[:40]}")
            return
        self._update_route(announcement, announcement.node, f"bus {bus}")

    def _may_add(self, name: str) -> bool:
        room = len(self._ports) < len(self._fixed) + MAX_ADDED_PORTS
        return name not in self._ports and self._added is not None and room

    def _add(self, name: str, port: Port) -> None:
        self._ports[name] = port
        self._new_ports.put_nowait(name)

    def _update_route(self, announcement: _Announcement, node: int, source: str) -> None:
        vm, fencing_token, address = announcement.vm, announcement.fencing_token, announcement.address
        added = self._may_add(vm) and OBJECT_NAME.fullmatch(vm)
        if added:
            self.routes.add(vm)
        change = self.routes.update(vm, fencing_token, node, address)
        if change is RouteChange.NEW and (owner := self.routes.owner(vm)) is not None:
            self._connect_guest(announcement, owner, source)
        if added:  # after the guest's ports, so that those are recorded once the VM responds
            self._add(vm, Port(partial(self.routes.owner, vm), self._poll_soon, self._limit))
        if change is RouteChange.NEW:
            # After a live migration, the old host forwards pending requests and closes its connections itself.
            port = None if announcement.resumed else self._ports.get(vm)
            dropped = 0 if port is None else port.drop_older(fencing_token)
            if announcement.resumed and vm in self._ports:
                self._ports[vm].drop_unanswered()  # the VM may have moved because the old host has lost its link
            self._log.info(
                "new owner",
                vm=vm,
                fencing_token=fencing_token,
                node=node,
                address=address,
                source=source,
                dropped=dropped,
            )
        elif change in (RouteChange.UNKNOWN_VM, RouteChange.BAD_ADDRESS):
            self._bad.report(change.value, source, vm[:64])

    def _connect_guest(self, announcement: _Announcement, owner: Backend, source: str) -> None:
        """Connect a real VM's new owner to the network, and open the guest's ports if they are new."""
        vm, guest_ports = announcement.vm, tuple(dict.fromkeys(announcement.ports))
        if not announcement.is_real:
            self._guests.disconnect(vm)  # a real VM may have had this name
            return
        valid = len(guest_ports) <= MAX_GUEST_PORTS and all(0 < port < 65536 for port in guest_ports)
        if not valid or owner.node not in self._nodes:
            self._bad.report("announcement with invalid ports or from an unknown node", source, vm)
            return
        addresses = dict(self._assigned.addresses)
        try:
            self._guests.follow(vm, owner, guest_ports, self._tasks, resumed=announcement.resumed)
            if self._added is not None and addresses != self._assigned.addresses:
                assignments.save(self._added.file, self._assigned)
        except (NoFreeAddress, OSError) as error:
            self._log.error("cannot assign an address", vm=vm, error=str(error))
        for guest_port in guest_ports:
            name = guest_port_name(vm, guest_port)
            if self._may_add(name):
                self._add(name, self._hub_port(vm, guest_port))
            elif name in self._ports and not announcement.resumed:
                self._ports[name].drop_older(owner.fencing_token)

    def _hub_port(self, holder: str, guest_port: int) -> HubPort:
        return HubPort(partial(self._guests.backend, holder, guest_port), self._poll_soon, self._limit)

    def _address_moved(self, floating: FloatingAddress, vm: str) -> None:
        self._log.info("floating address moved", address=floating.address, vm=vm)
        for port in floating.publish:
            self._port_named(guest_port_name(floating.name, port.guest)).drop_all()

    def _record_holders(
        self, holders: Mapping[str, str], contested: Mapping[str, tuple[str, ...]], unannounced: tuple[str, ...]
    ) -> None:
        if self._added is None:
            return
        try:
            self._added.record_holders(self._guest_config.floating, holders, contested, unannounced)
        except OSError as error:
            self._log.error("cannot record the floating addresses", error=str(error))

    async def _channel_to(self, number: int) -> grpc.aio.Channel:
        node = self._nodes[number]
        host = await client_network.address_of(node.host)
        return channels.channel(host, node.port, node_server_name(self._cluster_id, number))

    async def _poll_nodes(self) -> None:
        """Call NodeAdmin.Serving on all nodes periodically, and more often while a bus is down."""
        callers: dict[NamedAddress, _Caller] = {}
        try:
            while True:
                began = time.monotonic()
                nodes = list(self._nodes.values())
                for node in nodes:
                    if node not in callers:
                        server = node_server_name(self._cluster_id, node.number)
                        callers[node] = channels.PeerClient(node.host, node.port, node_pb2_grpc.NodeAdminStub, server)
                await asyncio.gather(*(self._poll_node(node, callers[node]) for node in nodes))
                await asyncio.sleep(max(0.0, MIN_POLL_GAP_S - (time.monotonic() - began)))
                try:
                    async with asyncio.timeout(FAST_POLL_S if self._buses_down else POLL_S):
                        await self._poll_requested.wait()
                except TimeoutError:
                    pass
                self._poll_requested.clear()
        finally:
            for caller in callers.values():
                await caller.close()

    async def _poll_node(self, node: NamedAddress, caller: _Caller) -> None:
        number = node.number
        if credentials.is_locked_out(self._cluster_id, number):
            return
        result = await caller.unary(lambda stub: stub.Serving, node_pb2.ServingRequest(), POLL_TIMEOUT_S)
        if result.reply is None:
            return
        for vm in result.reply.vms:
            if split_address(vm.address) is not None:
                self._update_route(vm, number, f"node {node.name}")


def _guest_port(name: str) -> tuple[str, int] | None:
    """Return the holder and the port in a result of `guest_port_name`, or None for the name of a VM."""
    holder, colon, port = name.rpartition(":")
    return (holder, int(port)) if colon else None


async def _follow_config(file: Path, switch: Switch, log: Logger) -> None:
    """Pass each new version of the configuration to the switch. `hvc up` writes one when it applies an edit."""
    seen = None
    while True:
        await asyncio.sleep(RELOAD_S)
        try:
            status = file.stat()
            if (status.st_ino, status.st_mtime_ns) != seen:
                seen = (status.st_ino, status.st_mtime_ns)
                config = load(SwitchConfig, file)
                await switch.reconfigure(config)
                acknowledgement.save(config)
        except FileNotFoundError:  # the lab is being stopped
            continue
        except (OSError, BadConfig) as error:
            log.error("cannot follow the configuration", error=str(error))


def _arguments(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="hvc --module orchestrator.switch",
        description="The lab's virtual switch. Forwards one port per VM to the VM's current owner.",
    )
    add_config(parser, SwitchConfig)
    parser.add_argument("--log", type=Path, help="log file (default: standard error)")
    credentials.add_argument(parser)
    ready.add_arguments(parser)
    parent.add_arguments(parser)
    termination.add_argument(parser)
    loop.add_argument(parser)
    return parser.parse_args(arguments)


async def _keep_renewing(root: Path | None, log: Logger) -> None:
    """Renew the lab's certificates whenever ours is due. A child process does it, so the CA's key is never in ours."""
    own = credentials.own()
    while root is not None and own is not None:
        await asyncio.sleep(credentials.RELOAD_S)
        if own.is_due:
            command = python_child.command("orchestrator.operate.access", str(root), "renew")
            status = await (await asyncio.create_subprocess_exec(*command)).wait()
            log.info("certificates renewed" if status == 0 else "cannot renew the certificates", status=status)
            await asyncio.sleep(RENEW_RETRY_S)


async def _serve(options: argparse.Namespace, config: SwitchConfig) -> int:
    log = logs.configure("switch", cluster=config.cluster_id, file=options.log)
    stop = loop.install()
    added = None if config.added_ports is None else AddedVms(config.bind, config.added_ports, config.directory_port)
    vms = [NamedAddress(vm, config.bind, port) for vm, port in config.ports.items()]
    nodes = [NamedAddress(str(node), *address) for node, address in config.nodes.items()]
    buses = [NamedAddress(bus, *address) for bus, address in config.buses.items()]
    switch = Switch(config.cluster_id, vms, nodes, log, added, config.guests)
    try:
        found = await switch.listen()
    except OSError as error:
        log.error("cannot listen", error=str(error))
        print(f"switch: {error}", file=sys.stderr)
        return BUSY_EXIT_STATUS
    log.info("listening", ports=found)
    ready.announce(options.ready_fd, options.ready_file, found)
    async with asyncio.TaskGroup() as tasks:
        renewal = tasks.create_task(_keep_renewing(config.renew, log), name="renew certificates")
        reloading = tasks.create_task(_follow_config(options.config, switch, log), name="configuration")
        await loop.until_stopped(stop, switch.run(buses, config.rotate_logs), "switch")
        reloading.cancel()
        renewal.cancel()
    return 0


def main(arguments: Sequence[str] | None = None) -> int:
    """Serve until SIGTERM or SIGINT. Return the exit status: 0, 2 for bad options, or 3 if a port cannot be opened."""
    options = _arguments(arguments)
    parent.tie(options.die_with_parent, options.parent_fd)
    termination.install(options.termination_file)
    try:
        config = load(SwitchConfig, options.config)
    except BadConfig as error:
        termination.report(str(error))
        print(f"switch: {error}", file=sys.stderr)
        return USAGE_EXIT_STATUS
    credentials.adopt_or_exit(options.credentials, config.bind)
    return loop.run(_serve(options, config), options.loop)


if __name__ == "__main__":
    sys.exit(main())
