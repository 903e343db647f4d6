"""Connects the driver to the buses, peers, array, VMs and resources.

The adapters execute the core's effects and turn I/O into events, without making decisions. Events that may be dropped
go to the driver through `offer`; all others go through `post`.
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Final

from model.cluster.definition import ClusterDefinition, WitnessResource, initiator_name
from model.cluster.properties import Timing, timeout_factor
from model.cluster.vocabulary import (
    US_PER_S,
    FencingToken,
    GuestHeartbeat,
    Incarnation,
    LunId,
    NodeId,
    PathName,
    StoreId,
    VmHealth,
)
from model.history.facts import Fact, FactKind
from model.links.bandwidth import MigrationBandwidth
from model.links.table import Hop, LinkKind, LinkTable, call_hops, way_back
from model.storage.damage import CAUGHT
from model.storage.scsi import UNKNOWN, Command, Result
from model.storage.witness_file import ShareReply, ShareRequest
from model.values import replace
from node.core.disk.interface import PathAllowed
from node.core.interface.disk_tasks import DiskNews
from node.core.vm.interface import Damaged, Infects, SetDiskTimeouts
from node.vm.contagion import Contagion
from node.vm.host import VmHost
from node.vm.interface import VmEnvironment, now_us
from node.vm.program import ProgramFile
from node.vm.qemu.migration import Arrivals
from node.vm.qemu.process import QemuFiles
from node.vm.unplugged import UnpluggedVms
from runtime.process import client_network
from runtime.process.logs import Logger, OncePerSender
from runtime.security import credentials, storage
from runtime.security.consent import Consent

from .addresses import NodeAddresses
from .array.disk_export import DiskExporter
from .array.initiator import Initiator
from .array.path import PathDirection, Timeouts
from .core.interface import effects as fx
from .core.interface import events as ev
from .core.interface.messages import Heartbeat, MemoryImage, Message
from .driver import ClusterService
from .net import codec
from .net.announcer import Announcer
from .net.bus import HeartbeatBus, MqttBus
from .net.codec import Delivery, KnownNodes
from .net.known_peers import KnownPeers
from .net.link_faults import NOT_CUT, Direction, LinkFaults, VmLinks
from .net.migration_stream import MemoryStreams
from .net.peers import Peers
from .net.routes import PeerRoutes
from .net.witness_client import WitnessClients
from .rhs.monitor import FAULTS as MONITOR_FAULTS
from .rhs.roles import Roles
from .state.fact_log import FactLog

ANNOUNCED_BY: Final = frozenset({
    FactKind.SERVICE_STARTED, FactKind.SERVICE_STOPPED, FactKind.QUORUM_LOST, FactKind.QUORUM_HELD, FactKind.NODE_UP,
    FactKind.NODE_DOWN, FactKind.NODE_LEAVING, FactKind.LEADER_ELECTED, FactKind.LEADER_RESIGNED,
})  # fmt: skip
"""Facts that may change the node's announcement."""
MIN_KEEPALIVE_S: Final = 1
"""The MQTT keep-alive is in whole seconds. It detects an unresponsive broker; a dead broker closes the connection."""

_ARRAY_CUTS: Final = {
    Direction.OUT: PathDirection.OUT,
    Direction.IN: PathDirection.IN,
    Direction.BOTH: PathDirection.BOTH,
}

MAX_CALL_DELAYS: Final = 5
CLIENT_LINK_POLL_S: Final = 0.5


def _peer_deadlines_s(timing: Timing, peers: int) -> tuple[float, float]:
    """Return the deadlines of a call to a peer, and of a probe."""
    probe_s = timing.delay * timeout_factor(peers) / US_PER_S
    # A peer that is only busy must not miss this deadline, because the messages of the call would be lost.
    call_s = max(probe_s, min(timing.shortest_detection / 2, MAX_CALL_DELAYS * timing.delay) / US_PER_S)
    return call_s, probe_s


class Adapters:
    """All I/O of one node. Create it before the driver, then call `attach` and `run`. Implements `EffectHandler`."""

    def __init__(
        self,
        definition: ClusterDefinition,
        node: NodeId,
        addresses: NodeAddresses,
        *,
        facts: FactLog,
        log: Logger,
        programs: Mapping[str, ProgramFile],
        qemu_files: QemuFiles,
        consent: Consent,
    ) -> None:
        timing = definition.timing()
        self._definition = definition
        self._timed = definition  # the definition whose timing the adapters have
        known = KnownPeers(node, addresses.peers, addresses.config_file)
        self._routes = PeerRoutes(known.addresses)
        self._redirections: dict[PathName, tuple[Hop, ...]] = {}  # the links to each carrier
        self._facts = facts
        self._client_network = None if addresses.vm_run else client_network.own()  # the cable is the host's
        self.admin_address = ""
        self.membership = KnownNodes(definition.id, node, known)
        self.ignored = OncePerSender(log)
        self.cuts = LinkFaults(node, definition.cluster_networks)
        self.cuts.observe(self._cut_array)
        self.cuts.observe_table(self._cut_redirections)
        self.buses: tuple[HeartbeatBus, ...] = tuple(
            self._bus(name, addresses, timing, log) for name in sorted(addresses.buses)
        )
        self._announcer = Announcer(definition, node, self.buses)
        call_s, probe_s = _peer_deadlines_s(timing, len(addresses.peers))
        self.peers = Peers(
            self._routes,
            membership=self.membership,
            cuts=self.cuts,
            ignored=self.ignored,
            log=log,
            deadline_s=call_s,
            probe_s=probe_s,
        )
        self.memory = MemoryStreams(self._routes, self.membership, self.cuts, MigrationBandwidth(definition))
        self.initiator = self._initiator(definition.node_name(node), addresses, timing)
        self._witness = WitnessClients(
            addresses.witness, addresses.witness_servers, definition.id, self.cuts, timing.witness_call / US_PER_S
        )
        self._logins: dict[PathName, int] = dict.fromkeys(addresses.paths, 0)
        self._paths: dict[PathName, int] = dict.fromkeys(addresses.paths, 0)  # current login number; 0 if down
        placement = VmEnvironment(node, definition.node_name(node), addresses.guest_bind, addresses.advertise)
        disks = DiskExporter(node, self.initiator, addresses.target, log)
        self.vms = self._vm_host(placement, timing, programs, qemu_files)
        self.arrivals = Arrivals(qemu_files, lambda vm, token, move: self.service.expects_memory(vm, token, move))
        self.vm_links = VmLinks(self.cuts, lambda: self.definition)
        self._connect_vms()
        self.contagion = Contagion(known.addresses, self.break_vm)
        self.consent = consent
        self.roles = self._roles(placement, disks, log)
        self._service: ClusterService | None = None

    def _initiator(self, name: str, addresses: NodeAddresses, timing: Timing) -> Initiator:
        return Initiator(
            initiator_name(name),
            addresses.paths,
            addresses.target,
            self._path_changed,
            transports=addresses.transports,
            credentials=addresses.credentials or storage.node_chap(credentials.own()),
            command_timeout_s=timing.scsi / US_PER_S,
            link_down_s=timing.link_down / US_PER_S,
            vm_run=addresses.vm_run,
            faults=self.cuts,
        )

    def _connect_vms(self) -> None:
        self.vms.unplugged = UnpluggedVms(lambda: self.definition, self.unplugged)
        self.vms.syncs_time = self._syncs_time
        self.vms.cross_network = self.vm_links.cross

    def _roles(self, placement: VmEnvironment, disks: DiskExporter, log: Logger) -> Roles:
        replied, died = self._resource_replied, self._monitor_died
        return Roles(placement, disks, replied, died, self._announcer.vm, log, why_forbidden=self.consent.problem)

    def _vm_host(
        self,
        placement: VmEnvironment,
        timing: Timing,
        programs: Mapping[str, ProgramFile] | None,
        qemu_files: QemuFiles | None,
    ) -> VmHost:
        return VmHost(
            placement,
            self._submit,
            on_started=self._vm_started,
            on_stopped=self._vm_stopped,
            disk_timeout_us=timing.guest_disk,
            freeze_us=timing.storage_resiliency,
            on_frozen=self._vm_frozen,
            on_paused=self._vm_paused,
            programs=programs,
            qemu_files=qemu_files,
            on_damage=self._vm_damaged,
            on_disks=self._vm_disks_changed,
        )

    def _syncs_time(self, vm: str) -> bool:
        return any(group.name == vm and group.vm.time_sync for group in self.definition.groups)

    def _follow_timing(self) -> None:
        """Give all adapters the timing of the current definition."""
        if self.definition is self._timed:
            return
        earlier = self._timed.timing()
        self._timed = self.definition
        timing = self._timed.timing()
        if timing == earlier:
            return
        for bus in self.buses:
            bus.set_keepalive(self._keepalive_s(bus.name, timing))
        self.peers.set_deadlines(*_peer_deadlines_s(timing, len(self._timed.nodes) - 1))
        self.initiator.set_timeouts(Timeouts(timing.scsi / US_PER_S, timing.link_down / US_PER_S))
        self._witness.call_s = timing.witness_call / US_PER_S
        self.vms.set_disk_timeouts(SetDiskTimeouts(timing.guest_disk, timing.storage_resiliency))

    def _keepalive_s(self, name: str, timing: Timing) -> int:
        # A silent broker is noticed after two keep-alives. Links on its network must fail before arbitration begins.
        share = 4 if self._definition.settings.network(name).carries else 2
        return max(MIN_KEEPALIVE_S, timing.detection // (share * US_PER_S))

    def _bus(self, name: str, addresses: NodeAddresses, timing: Timing, log: Logger) -> MqttBus:
        return MqttBus(
            name,
            addresses.buses[name],
            membership=self.membership,
            listener=self,
            cuts=self.cuts,
            ignored=self.ignored,
            log=log,
            scale=self._definition.properties.time_scale,
            keepalive_s=self._keepalive_s(name, timing),
            has_own_address=addresses.address_per_network,
        )

    def restore_link_faults(self, table: LinkTable) -> None:
        """Apply the stored faults. Call it once, before the driver starts and asks for the unplugged networks."""
        self.cuts.apply(table)
        self.cuts.observe(self._cut_network)
        self.cuts.observe_table(lambda: self.service.post(ev.InterfacesChanged(self.disconnected())))

    def attach(self, service: ClusterService) -> None:
        """Set the driver that receives events."""
        self._service = service

    @property
    def service(self) -> ClusterService:
        assert self._service is not None, "call attach() first"
        return self._service

    @property
    def definition(self) -> ClusterDefinition:
        """The current definition of the cluster, according to this node's database."""
        return self.service.definition

    async def run(self) -> None:
        """Keep all links connected until cancelled, then disconnect gracefully."""
        try:
            await self._run()
        finally:
            await self._witness.close()

    async def _run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.peers.run(), name="peers")
            tasks.create_task(self.initiator.run(), name="initiator")
            for bus in self.buses:
                tasks.create_task(bus.run(), name=f"bus {bus.name}")
            if self._client_network is not None:
                tasks.create_task(self._follow_client_link(self._client_network), name="link to the clients")
            try:
                await asyncio.get_running_loop().create_future()  # until cancelled
            finally:
                await self.memory.close()
                await self.contagion.close()

    async def _follow_client_link(self, network: client_network.ClientNetwork) -> None:
        """Take down the links to all VM networks while Docker has disconnected this host from its clients."""
        while True:
            is_connected = await network.is_connected()
            self.cuts.set_pulled_vm_links(() if is_connected else self._definition.vm_links)
            await asyncio.sleep(CLIENT_LINK_POLL_S)

    # Effects (driver.EffectHandler)

    def identify(self, store: StoreId, incarnation: Incarnation) -> None:
        """Use this identity for all further messages."""
        self.peers.identify(store, incarnation)
        for bus in self.buses:
            bus.identify(incarnation)

    def publish(self, effect: fx.Publish) -> None:
        """Publish a heartbeat on every bus in use."""
        payload = codec.heartbeat_bytes(self._definition.id, effect.heartbeat)
        for bus in self.buses:
            if bus.name not in effect.unused:
                bus.publish(payload, effect.to)
        self._follow_timing()  # the core sends a heartbeat when it starts, and whenever its timing changes

    def set_routes(self, effect: fx.SetRoutes) -> None:
        self._routes.set(effect)

    def send(self, to: NodeId, message: Message) -> None:
        """Send a message to a peer on its best route."""
        self.peers.send(to, message)

    def probe(self, node: NodeId, callback: Callable[[ev.ProbeOutcome], None]) -> None:
        """Try to connect to a peer's port."""
        self.peers.probe(node, callback)

    def submit(self, path: PathName, lun: LunId, command: Command, callback: Callable[[Result], None]) -> None:
        """Send a SCSI command on a path. A path without a configured address counts as down."""
        if path in self._paths:
            self.initiator.submit(path, lun, command, callback)
        else:
            asyncio.get_running_loop().call_soon(callback, UNKNOWN)

    _submit = submit

    def redirect(self, effect: fx.OpenRedirection) -> None:
        """Open a redirected path to the array through a peer."""
        self._logins.setdefault(effect.path, 0)
        self._paths[effect.path] = 0
        self._redirections[effect.path] = call_hops(self.cuts.node, effect.carrier, effect.network)
        address = self._routes.address(effect.carrier, effect.network)
        self.initiator.open(effect.path, address, effect.carrier, effect.network)
        self._cut_redirections()

    def end_redirection(self, path: PathName) -> None:
        self._paths.pop(path, None)
        self._redirections.pop(path, None)
        self.initiator.close(path)

    def end_routes(self) -> None:
        """Forget the routes to all peers, and close the redirected paths."""
        self._routes.clear()
        for path in tuple(self._redirections):
            self.end_redirection(path)

    def call_witness(
        self, witness: WitnessResource, request: ShareRequest, callback: Callable[[ShareReply], None]
    ) -> None:
        """Read or write the witness's file."""
        self._witness.call(witness, request, callback)

    def start_vm(self, effect: fx.StartVm) -> None:
        paths = tuple((lun, path, login) for lun, path, login in effect.paths if self._paths.get(path) == login)
        arrival = self.arrivals.take(effect.group, 0 if effect.image is None else effect.image.tail.fencing_token)
        self.vms.start(replace(effect, paths=paths), arrival)

    def use_path(self, effect: fx.UsePath) -> None:
        """Allow or forbid a VM to use a path, unless the path has logged in again since the effect was issued."""
        if self._paths.get(effect.path) == effect.login:
            self.vms.use_path(effect.group, effect.fencing_token, PathAllowed(effect.lun, effect.path, effect.allowed))

    def instruct_disks(self, effect: fx.InstructDisks) -> None:
        self.vms.instruct_disks(effect.group, effect.fencing_token, effect.instruction)

    def stop_vm(self, effect: fx.StopVm) -> None:
        """Save, shut down or power off a VM."""
        if effect.saving_us:
            self.vms.save(effect.group, effect.fencing_token, effect.reason, effect.saving_us)
        else:
            self.vms.stop(
                effect.group, effect.fencing_token, effect.graceful, effect.reason, effect.moved, effect.forced
            )

    def call_resource(self, effect: fx.CallResource) -> None:
        """Call a resource entry point through the resource monitor."""
        self.roles.call(effect, lambda name: next(g.lun for g in self.service.view().groups if g.name == name))

    def restart_monitor(self, reason: str) -> None:
        """Kill the resource monitor. The next call starts a new one."""
        self.roles.monitor.restart(reason)

    def migrate_vm(self, effect: fx.PauseVm | fx.ContinueVm | fx.SuspendVm | fx.RedirectVm) -> None:
        """Pause or resume a VM, or forward the pending requests of a migrated VM to its new owner."""
        match effect:
            case fx.PauseVm(group, fencing_token, move):
                self.vms.pause(group, fencing_token, move)
            case fx.ContinueVm(group, fencing_token):
                self.vms.resume(group, fencing_token)
            case fx.SuspendVm(group, fencing_token, suspended):
                self.vms.suspend(group, fencing_token, suspended=suspended)
            case fx.RedirectVm(group, fencing_token, address):
                self.vms.redirect(group, fencing_token, address)

    def send_memory(self, effect: fx.SendMemory, callback: Callable[[bool, str], None]) -> None:
        """Send a VM's memory to a peer."""
        self.memory.send(effect, callback, self.vms.departure(effect.group, effect.fencing_token))

    def cancel_memory(self, token: int) -> None:
        self.memory.cancel(token)

    def check_vm(self, effect: fx.CheckVm) -> None:
        """Report a VM's health to the core, if the VM is running."""
        injected = self.vms.injected(effect.group, effect.fencing_token)
        if injected is not None:
            qemu = self.vms.qemu(effect.group, effect.fencing_token)
            health = VmHealth.SILENT if qemu is not None and qemu.heartbeat is GuestHeartbeat.LOST else injected.health
            self.service.post(ev.VmChecked(effect.group, effect.fencing_token, health, injected.failed))

    def break_vm(self, group: str, fault: str) -> bool:
        """Inject a fault into a VM or the resource monitor. Return False if the target is not running."""
        if fault == CAUGHT and group in self.vms.unplugged:
            return False
        return self.roles.monitor.inject_fault(fault) if fault in MONITOR_FAULTS else self.vms.break_vm(group, fault)

    def why_no_effect(self, group: str, fault: str) -> str:
        """Return why `break_vm` would leave its running target as it is, or "" if it would not."""
        if fault in MONITOR_FAULTS:
            return "the resource monitor already hangs" if fault == "hang-monitor" and self.roles.monitor.hangs else ""
        return self.vms.why_no_effect(group, fault)

    def end_vms(self, reason: str) -> None:
        """Power off all VMs and kill the resource monitor."""
        self.vms.kill_all(reason)
        self.roles.end()

    async def stop_guest(self, group: str, fencing_token: FencingToken) -> None:
        """Shut down a real VM's guest, and record the result. The core is not told, so the VM stays online."""
        obeyed = await self.vms.stop_guest(group, fencing_token)
        if obeyed is None:
            return
        reason = "the guest shut down" if obeyed else "the guest was paused, or did not obey the power button in time"
        about = (("group", group), ("fencing_token", fencing_token), ("cause", "shutdown" if obeyed else "terminated"))
        self.record(Fact(FactKind.GUEST_STOPPED, now_us(), self.service.view(brief=True).node, reason, about))

    def announce(self, group: str, fencing_token: FencingToken) -> None:
        """Publish a VM's address as a retained message on every bus, unless the VM has stopped."""
        address = self.vms.address(group, fencing_token)
        if address is None:
            return
        resumed, ports = self.vms.resumed(group, fencing_token), self.vms.ports(group, fencing_token)
        is_real = self.vms.qemu(group, fencing_token) is not None
        self._announcer.vm(group, fencing_token, address, resumed, ports, is_real=is_real)

    def paths(self) -> Mapping[PathName, int]:
        """Return each path's current login number, or 0 if the path is down."""
        return self._paths

    def record(self, fact: Fact) -> None:
        """Record a fact and update the node's announcement if necessary."""
        self._facts.record(fact)
        if fact.kind in ANNOUNCED_BY:
            self.announce_node()

    def announce_node(self) -> None:
        """Publish the node's state as a retained message if it changed."""
        view = self.service.view(brief=True)
        self._announcer.node(view.service.name, view.incarnation, self.admin_address)

    # Callbacks (bus.Listener, peers.Receiver, the initiator, the VM host and the resource monitor)

    def heartbeat(self, bus: str, heartbeat: Heartbeat) -> None:
        self.service.offer(ev.HeartbeatReceived(bus, heartbeat))

    def will(self, bus: str, node: NodeId, incarnation: Incarnation) -> None:
        self.service.offer(ev.LastWillReceived(bus, node, incarnation))

    def address(self, bus: str, node: NodeId, host: str) -> None:
        self._routes.announced(node, bus, host)

    def message(self, delivery: Delivery) -> None:
        self.service.offer(ev.MessageReceived(delivery.sender, delivery.store, delivery.incarnation, delivery.message))

    def _path_changed(self, path: PathName, up: bool) -> None:
        self._logins[path] += up
        if path in self._paths:
            self._paths[path] = self._logins[path] if up else 0
        self.service.post(ev.PathChanged(path, up, self._logins[path] if up else 0))
        if not up:
            self.vms.path_lost(path)

    def _vm_started(self, group: str, fencing_token: FencingToken, address: str) -> None:
        resumed, restored = self.vms.resumed(group, fencing_token), self.vms.restored(group, fencing_token)
        self.service.post(ev.VmStarted(group, fencing_token, resumed, address, restored))

    def _vm_paused(self, group: str, fencing_token: FencingToken, move: int, image: MemoryImage) -> None:
        self.service.post(ev.VmPaused(group, fencing_token, move, image))

    def _vm_frozen(self, group: str, fencing_token: FencingToken, reason: str | None) -> None:
        thawed = ev.VmThawed(group, fencing_token)
        self.service.post(thawed if reason is None else ev.VmFrozen(group, fencing_token, reason))

    def _vm_damaged(self, group: str, fencing_token: FencingToken, effect: Damaged | Infects) -> None:
        if isinstance(effect, Damaged):
            self.service.post(ev.VmDamaged(group, fencing_token, effect.damage))
        elif group not in self.vms.unplugged:
            self.contagion.spread(group, effect.number, self.definition.groups)

    def _vm_disks_changed(self, group: str, fencing_token: FencingToken, news: DiskNews) -> None:
        self.service.post(ev.VmDisksChanged(group, fencing_token, news))

    def _vm_stopped(self, group: str, fencing_token: FencingToken, cause: str, reason: str) -> None:
        self.service.post(ev.VmStopped(group, fencing_token, cause, reason))

    def _resource_replied(self, token: int, ok: bool, reason: str) -> None:
        self.service.post(ev.ResourceReplied(token, ok, reason))

    def _monitor_died(self, reason: str) -> None:
        self.service.post(ev.MonitorDied(reason))

    def _cut_array(self, kind: LinkKind, name: str, direction: Direction) -> None:
        if kind is LinkKind.ARRAY and PathName(name) in self._paths:
            self._cut_path(PathName(name), direction)

    def _cut_redirections(self) -> None:
        for path, hops in self._redirections.items():
            outward = Direction.OUT if self.cuts.cuts_any(hops) else NOT_CUT
            inward = Direction.IN if self.cuts.cuts_any(way_back(hops)) else NOT_CUT
            self._cut_path(path, outward | inward)

    def _cut_path(self, path: PathName, direction: Direction) -> None:
        if direction:
            self.initiator.cut(path, _ARRAY_CUTS[direction])
        else:
            self.initiator.heal(path)

    def unplugged(self) -> tuple[str, ...]:
        """Return the VM networks from which this node is disconnected."""
        return self.cuts.cut_ends(LinkKind.NETWORK)

    def disconnected(self) -> tuple[str, ...]:
        """Return the cluster networks to which this node has no link."""
        return self.cuts.disconnected_buses()

    def _cut_network(self, kind: LinkKind, name: str, direction: Direction) -> None:
        """Treat a cut in either direction as an unplugged cable."""
        if kind is LinkKind.NETWORK:
            self.service.post(ev.LinkChanged(name, not direction))
