"""The simulated transfer of a VM's memory. It models time only; no bytes are copied.

A chunk is transferred only while both machines and the links between them are up. A stream fails if it stalls for one
second, or if its route goes down. A slow link only makes it slow.
"""

from collections.abc import Callable
from typing import Any

from model.cluster.vocabulary import US_PER_S
from model.links.bandwidth import MigrationBandwidth
from model.links.impairment import HEADER_BYTES, Traffic
from model.links.table import LinkRule, call_hops, way_back
from node.core.interface import effects as ef
from node.core.interface import events as ev
from node.core.interface.routes import NO_MIGRATION_NETWORK
from node.core.vm import interface as gio

from .vm import Datacenter, SimulatedHost

BYTES_PER_S = 100 << 20  # 1 Gbit/s
CHUNK_US = 20_000
MIN_TRANSFER_US = 200  # minimum duration of a transfer
STALL_US = US_PER_S


class MemoryStream:
    """One `SendMemory` effect in progress."""

    def __init__(
        self,
        world: Datacenter,
        machine: SimulatedHost,
        effect: ef.SendMemory,
        streams: dict[int, MemoryStream],
        bandwidth: MigrationBandwidth,
    ) -> None:
        self._bandwidth = bandwidth
        self._streams = streams
        self._world = world
        self._machine = machine
        self._run_id = machine.run_id
        self._token = effect.token
        self._to = effect.to
        self._left_us = max(MIN_TRANSFER_US, effect.size * US_PER_S // BYTES_PER_S)
        self._stalled_us = 0
        self._over = False
        self._bus = machine.routes.for_migration(effect.to)
        self._hops = call_hops(machine.node, effect.to, self._bus)
        self._next()

    def _next(self) -> None:
        part_us = min(CHUNK_US, self._left_us)
        added = self._impaired_us(part_us) if self._world.shaper.rules else 0
        if added is None:
            self._world.after(STALL_US, self._time_out)
        else:
            self._wait(max(self._sending_us(part_us), added), part_us, self._world.shaper.rules)

    def _sending_us(self, part_us: int) -> int:
        """Return how long a part takes to send. `part_us` is that time on an adapter whose speed is not stated."""
        queued_us = self._bandwidth.reserve(self._bus, part_us * BYTES_PER_S // US_PER_S, self._world.now)
        return max(1, queued_us) if self._bandwidth.has_speed(self._bus) else max(part_us, queued_us)

    def _wait(self, left_us: int, part_us: int, rules: tuple[LinkRule, ...]) -> None:
        """Wait for a part in steps. A link can be so slow that it is repaired or lost before the part arrives."""
        if rules != self._world.shaper.rules or not self._machine.routes.is_up(self._to, self._bus):
            self._world.after(CHUNK_US, self._moved, 0)
        elif left_us <= STALL_US:
            self._world.after(left_us, self._moved, part_us)
        elif not self._over:
            self._world.after(STALL_US, self._wait, left_us - STALL_US, part_us, rules)

    def _impaired_us(self, part_us: int) -> int | None:
        """Return how long a part takes on an impaired link, or None if it is lost. The last also waits for a reply."""
        shaper = self._world.shaper
        sending = shaper.stream_delay(self._hops, part_us * BYTES_PER_S // US_PER_S, Traffic.BULK)
        if sending is None or part_us < self._left_us:
            return sending
        round_trip = shaper.stream_delay((*self._hops, *way_back(self._hops)), HEADER_BYTES)
        return None if round_trip is None else sending + round_trip

    def _time_out(self) -> None:
        if self._machine.run_id == self._run_id:
            self.end(False, "the transfer made no progress (check the network's packet loss and MTU)")

    def _moved(self, part_us: int) -> None:
        if self._over or self._machine.run_id != self._run_id:
            return
        sender = self._machine
        target = self._world.hosts[self._to]
        if not target.alive:
            self.end(False, "the connection was refused or lost")
            return
        if not sender.routes.is_up(self._to, self._bus):
            self.end(False, NO_MIGRATION_NETWORK)
            return
        if sender.frozen or target.frozen or not self._world.network.connects(self._bus, sender.node, self._to):
            self._stalled_us += CHUNK_US
            if self._stalled_us >= STALL_US and not sender.frozen:
                self.end(False, "the transfer stalled for one second")
                return
            self._world.after(CHUNK_US, self._moved, 0)
            return
        self._stalled_us = 0
        self._left_us -= part_us
        if self._left_us <= 0:
            self.end(True, "")
        else:
            self._next()

    def end(self, ok: bool, reason: str) -> None:
        """Report the result, at most once."""
        if not self._over:
            self._over = True
            self._streams.pop(self._token, None)
            self._machine.deliver(ev.MemorySent(self._token, ok, reason))


class MigrationStreams:
    """Executes a machine's live migration effects."""

    def __init__(self, world: Datacenter, machine: SimulatedHost) -> None:
        self._world = world
        self._machine = machine
        self.streams: dict[int, MemoryStream] = {}
        self._bandwidth = MigrationBandwidth(world.initial)

    def performs(self) -> dict[type, Callable[[Any], None]]:
        """Return the handler for each effect type."""
        return {
            ef.PauseVm: self._pause,
            ef.ContinueVm: self._resume,
            ef.RedirectVm: self._redirect,
            ef.SendMemory: self._send,
            ef.CancelMemory: self._cancel,
        }

    def _to_vm(self, effect: ef.PauseVm | ef.ContinueVm, event: gio.VmEvent) -> None:
        sim = self._machine.vms.get(effect.group)
        if sim is not None and sim.fencing_token == effect.fencing_token:
            sim.handle(event)

    def _pause(self, effect: ef.PauseVm) -> None:
        self._to_vm(effect, gio.PauseForMigration(effect.move))

    def _resume(self, effect: ef.ContinueVm) -> None:
        self._world.watcher.vm_continued(effect.group, effect.fencing_token)
        self._to_vm(effect, gio.Continue())

    def _redirect(self, effect: ef.RedirectVm) -> None:
        self._world.clients.redirected(effect.group)

    def _send(self, effect: ef.SendMemory) -> None:
        self.streams[effect.token] = MemoryStream(self._world, self._machine, effect, self.streams, self._bandwidth)

    def _cancel(self, effect: ef.CancelMemory) -> None:
        stream = self.streams.get(effect.token)
        if stream is not None:
            stream.end(False, "the transfer was cancelled")
