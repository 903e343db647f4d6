"""The guest cluster of a nested lab: nodes in VMs, and stale nodes: old lives whose VM was taken over.

A guest node is the same core on the same kind of machine as a host. It stands still while its VM does, and dies with
it. It has saved only what lies on the disk of its VM: until a `Save` is there, nothing that follows it leaves the node.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NO_NODE, US_PER_MS, Generation, NodeId, PathName
from model.cluster.votes import Quorums
from model.storage.scsi import FullStatus, Nexus, Registration, Result
from node.core.database.bootstrap import founded
from node.core.interface import effects as ef
from node.core.interface import events as ev
from node.core.interface.effects import saved_after
from node.core.interface.messages import Heartbeat
from node.core.interface.saved_state import SavedState
from node.core.node import NodeCore
from node.core.quorum.force_quorum import Start
from sim.checkers.lab import Lab
from sim.world.array import Link
from sim.world.interface import Vm
from sim.world.machine import Machine
from sim.world.network import Network
from sim.world.vm import Cables

from .hosts import HostedVm, HostWorld

LIVES_APART: Final = 1_000_000
"""How far the numbers of a successor's lives are from those before it: no two lives of a node have the same number."""
NOTICED_US: Final = 500 * US_PER_MS
"""A guest node that stood still for longer than this disturbs its cluster."""

Write = Callable[["GuestNode", SavedState, ef.Save], None]
"""Begin to write to the disk of a guest node's VM: `ticket` becomes the number of what was begun."""


class GuestCables(Cables):
    """What clients send to one guest node. Where its VM was taken over, its old life may still answer: a
    request for a generation that only the stale node runs goes there.
    """

    def __init__(self, world: GuestWorld, node: GuestNode) -> None:
        super().__init__(world, node)
        self._world = world
        self._node = node

    def append(self, group: str, generation: Generation, ticket: int, payload: bytes) -> bool:
        """A client's request reaches the group; False when it does not, or nothing listens."""
        if super().append(group, generation, ticket, payload):
            return True
        if self._node.stale:
            return False
        old = (stale for stale in self._world.stale_nodes if stale.node == self._node.node)
        return any(stale.cables.append(group, generation, ticket, payload) for stale in old)


class GuestNode(Machine):
    """One life after another of a guest node, in a VM (`body`)."""

    def __init__(self, world: GuestWorld, node: NodeId, saved: SavedState, write: Write) -> None:
        super().__init__(world, node, saved)
        self._guests = world
        self._write = write
        self.core = NodeCore(world.definition, node, saved)  # a stand-in until its VM has booted
        self.body: HostedVm | None = None
        self.ticket = 0
        """What is being written to its disk, 0 for nothing: until that is there, its core stands still."""
        self._saving: tuple[SavedState, ef.Save] | None = None
        self._holds: dict[str, int] = {}  # why its VM stands still, and since when
        self._stuck = False  # it was frozen itself
        self._wanted = False  # it is to start as soon as its VM goes on
        self.cables = GuestCables(world, self)

    # its VM

    @property
    def moving(self) -> bool:
        """Whether its memory is on its way: where the VM goes on, so does the node, whatever becomes of this host."""
        return "move" in self._holds

    def boot(self, body: HostedVm, saved: SavedState) -> None:
        """Its VM has booted, and its service starts with what is on the disk."""
        self.body = body
        self._holds = {}
        self._stuck = False
        self.saved = saved
        self.start()

    def resume(self, body: HostedVm) -> None:
        """Its VM goes on from its memory, perhaps on another host."""
        self.body = body
        if self._saving is not None:  # its VM left before that was written, and has taken it along
            self._write(self, *self._saving)
        since = min(self._holds.values(), default=self._world.now)
        self._holds = {}
        self._go_on_after(since)

    def hold(self, why: str) -> None:
        """Its VM stands still."""
        self._holds.setdefault(why, self._world.now)
        self.frozen = self.alive

    def release(self, why: str) -> None:
        """One reason for standing still is gone."""
        since = self._holds.pop(why, None)
        if since is not None:
            self._go_on_after(since)

    def _go_on_after(self, since: int) -> None:
        if self._holds:
            return
        if self._world.now - since > NOTICED_US:
            self._guests.disturbances.disturbed()
        self.frozen = self._stuck
        if self._wanted and not self.alive:
            self.start()
        self._work_off()

    # power

    def start(self, how: Start = Start.NORMAL) -> None:
        """Start the service, if its VM runs; else as soon as that does."""
        if self.alive:
            return
        self._wanted = True
        if self.body is not None and self.body.lives and not self._holds and not self.body.injected.failed:
            self._wanted = self._stuck = False
            super().start(how)

    def _plugged_in(self, path: PathName) -> Link:
        """Every life of the VM is a port of its own to the array: what a stale node sends is never its successor's."""
        link = super()._plugged_in(path)
        assert self.body is not None, "it starts in a VM"
        link.nexus = Nexus(link.nexus.initiator, PathName(f"{path}@{self.body.generation}"))
        return link

    def scsi_answered(self, life: int, owner: Vm | None, token: int, result: Result) -> None:
        """Pass on an answer, with the node's own ports under the plain names of their paths."""
        told = result.payload
        if type(told) is FullStatus:
            own = {link.nexus: Nexus(link.nexus.initiator, path) for path, link in self.links.items()}
            rows = [
                Registration(own.get(row.nexus, row.nexus), row.key, row.holder, row.type) for row in told.registrations
            ]
            payload = FullStatus(told.pr_generation, tuple(sorted(rows, key=lambda row: row.nexus)))
            result = Result(result.status, result.sense, payload)
        super().scsi_answered(life, owner, token, result)

    def _begin(self, how: Start) -> None:
        self._forget_saving()
        super()._begin(how)

    def _forget_saving(self) -> None:
        self.ticket, self._saving = 0, None
        self._holds.pop("writing", None)

    def kill(self) -> None:
        """The service is gone, and what it had not saved."""
        self._forget_saving()
        self._wanted = False
        super().kill()

    def freeze(self, effects: int = 0) -> None:
        """The service alone stands still."""
        super().freeze(effects)
        self._stuck = self._stuck or (self.alive and not effects)

    def _count_down(self) -> None:
        was = self.frozen
        super()._count_down()
        self._stuck = self._stuck or (self.frozen and not was)

    def thaw(self) -> None:
        """It goes on, if its VM does."""
        self._freeze_in = None
        self._stuck = False
        self.frozen = bool(self._holds)
        self._work_off()

    # its disk

    def _save(self, effect: ef.Save) -> None:
        saved = saved_after(self.saved, effect)
        self._saving = saved, effect
        self._write(self, saved, effect)
        if self.ticket:
            self._world.after(NOTICED_US, self._hangs, self.ticket)

    def _hangs(self, ticket: int) -> None:
        """Its disk is slow: after a while all that runs in the VM waits for it, except in a stale node."""
        if ticket == self.ticket and not self.stale:
            self.hold("writing")

    def saved_now(self) -> None:
        """What it saved is on the disk: it goes on."""
        assert self._saving is not None, "something is being written"
        self.saved, effect = self._saving
        self.ticket, self._saving = 0, None
        self.has_saved(effect)
        if "writing" in self._holds:
            self.release("writing")
        else:
            self._work_off()

    def has_saved(self, effect: ef.Save) -> None:
        """Tell the judge what is on the node's disk, even if the node itself never heard that it is there."""
        self._judged_as_itself(self._guests.judge.saved, self, effect)

    def _work_off(self) -> None:
        """What has waited for its VM, or for its disk, comes in order; the groups it runs do not wait for the disk."""
        life, at = self.life, 0
        while at < len(self._waiting) and self.alive and self.life == life and not self.frozen:
            kind, event = self._waiting[at]
            if kind == "guest":
                del self._waiting[at]
                event[0].handle(event[1])
            elif self.ticket:
                at += 1
            else:
                del self._waiting[at]
                if kind == "rest":
                    self._finish(*event)
                else:
                    self._event(event)

    def _event(self, event: ev.Event) -> None:
        if self.ticket:
            self.wait("node", event)
        else:
            self._judged_as_itself(super()._event, event)

    def _finish(self, core: NodeCore, effects: Sequence[ef.Effect], applied: int, votes: Quorums) -> None:
        if effects and isinstance(effects[-1], ef.Save):
            effects = (*effects, ef.CancelTimer(""))  # so that something is left to do once it is saved
        self._judged_as_itself(super()._finish, core, effects, applied, votes)

    def _perform(self, core: NodeCore, effects: Sequence[ef.Effect]) -> int:
        """As every machine does, but nothing that follows a Save is performed before that is on the disk."""
        life = self.life
        for done, effect in enumerate(effects):
            if self.crash_in is not None or self._freeze_in is not None:
                self._count_down()
            if self.life != life:
                return len(effects)
            if self.frozen or self.ticket:
                if self.batching:
                    self.sent()
                return done
            self._effect(core, effect)
        if self.batching:
            self.sent()
        return len(effects)

    # stale nodes

    @property
    def stale(self) -> bool:
        """Whether its VM was taken over, and this is its old life."""
        return self._guests.machines[self.node] is not self

    def _judged_as_itself(self, act: Callable[..., None], *arguments: Any) -> None:
        """Let a node act under its own number: a stale node is judged by its own state, not by its successor's."""
        machines = self._guests.machines
        successor = machines[self.node]
        machines[self.node] = self
        try:
            act(*arguments)
        finally:
            machines[self.node] = successor

    def successor(self, saved: SavedState) -> GuestNode:
        """The node in the VM that took over, while this one may still live."""
        successor = GuestNode(self._guests, self.node, saved, self._write)
        successor.life = self.life + LIVES_APART
        successor.links = dict(self.links)  # what is cut stays cut
        return successor


class GuestNetwork(Network):
    """The network of the guests: who speaks to a node may reach its old life, as long as that is awake."""

    def __init__(self, world: GuestWorld, buses: tuple[str, ...]) -> None:
        super().__init__(world, world.machines, buses)
        self._guests = world

    def _awake(self, node: NodeId) -> list[GuestNode]:
        return [stale for stale in self._guests.stale_nodes if stale.node == node and stale.alive and not stale.frozen]

    def _received(self, sender: NodeId, to: NodeId, event: ev.MessageReceived) -> None:
        awake = self._awake(to) if self._guests.stale_nodes else []
        if awake and self._guests.random.random() < 0.5:
            if (sender, to) not in self.peer_cut:
                awake[-1].deliver(event)
        else:
            super()._received(sender, to, event)

    def _heard(self, bus: str, sender: NodeId, beat: Heartbeat, to: NodeId) -> None:
        super()._heard(bus, sender, beat, to)
        for stale in tuple(self._guests.stale_nodes):
            if to not in (NO_NODE, stale.node):
                continue
            cut = (bus, sender, "out") in self.bus_cut or (bus, stale.node, "in") in self.bus_cut
            if self.buses[bus] and not cut and stale.alive and not stale.frozen and stale.node != sender:
                stale.deliver(ev.HeartbeatReceived(bus, beat))


class GuestWorld(Lab):
    """A guest cluster. It has no time of its own: the host cluster's clock is everybody's."""

    def __init__(
        self, definition: ClusterDefinition, seed: int, hosts: HostWorld, write: Write, append_every_us: int
    ) -> None:
        self._hosts = hosts
        super().__init__(definition, seed, append_every_us=append_every_us)
        self.stale_nodes: list[GuestNode] = []
        self.nodes: dict[str, GuestNode] = {}
        """The guest nodes by the names of their VMs."""
        for node in definition.nodes:
            made = GuestNode(self, node.id, founded(definition, node.id), write)
            self.machines[node.id] = self.nodes[node.name] = made
        self.network = GuestNetwork(self, tuple(self.network.buses))

    def at(self, when: int, run: Callable[..., None], *arguments: Any) -> None:
        """Run something at an instant, not before now."""
        self._hosts.at(when, self._run, run, arguments)

    def after(self, delay: int, run: Callable[..., None], *arguments: Any) -> None:
        """Run something later."""
        self._hosts.after(delay, self._run, run, arguments)

    def _run(self, run: Callable[..., None], arguments: tuple[Any, ...]) -> None:
        self.now = self._hosts.now
        self.events += 1
        run(*arguments)

    def start(self) -> None:
        """Switch on what is no VM: the array and the clients. Nodes start when their VMs do."""
        self.array.start()
        self.clients.start()

    def run_until(self, when: int) -> None:
        """Let time pass in both clusters."""
        self._hosts.run_until(max(when, self._hosts.now))
        self.now = self._hosts.now

    def take_over(self, old: GuestNode, saved: SavedState) -> GuestNode:
        """A VM has booted while its old life may go on one day on a frozen host."""
        successor = old.successor(saved)
        self.stale_nodes.append(old)
        self.machines[old.node] = self.nodes[old.name] = successor
        return successor
