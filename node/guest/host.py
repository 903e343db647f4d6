"""The VMs of one node: runs guest cores on the event loop, with real timers, the node's paths and a socket for each.

Performs what guests ask for, in order, and decides nothing. Every `start` is answered by exactly one `on_stopped`, and
by one `on_started` before it if the VM came online. Both may be called from within any method here, so they must do no
more than put an event into the node's inbox. All methods belong to the thread of the event loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from functools import partial
from typing import Final, TypeAlias

from hvcluster.v1 import chaos_pb2, chaos_pb2_grpc
from model.cluster.definition import ClusterDefinition, Extent
from model.cluster.vocabulary import Generation, LunId, NodeId, PathName
from model.storage.damage import CAUGHT, infection_target
from model.storage.scsi import Command, Result
from node.core.guest.guest import Guest
from node.core.guest.health import InjectedFaults
from node.core.guest.interface import Boot, Continue, Damaged, GuestEvent, Infects, Pause, PowerOff, Save, ShutDown
from node.core.interface.events import PathChanged
from node.core.interface.messages import GuestImage
from runtime.rpc import channels

from .http import GuestService
from .interface import OnFrozen, OnPaused, OnStarted, OnStopped, Placement, Submit, nobody
from .program import ProgramFile
from .vm import VirtualMachine

MAX_VMS: Final = 256
"""VMs of one node at a time: there are no more LUNs than that."""

Lend: TypeAlias = Callable[[str, Generation, LunId], str]


class VmHost:
    """All VMs of one node, one life of a VM under each (group, generation)."""

    def __init__(
        self,
        placement: Placement,
        submit: Submit,
        on_started: OnStarted,
        on_stopped: OnStopped,
        disk_timeout_us: int,
        freeze_us: int = 0,
        on_frozen: OnFrozen = lambda _group, _generation, _reason: None,
        on_paused: OnPaused = nobody,
        programs: Mapping[str, ProgramFile] | None = None,
        lend: Lend = lambda _group, _generation, _lun: "",
    ) -> None:
        """`disk_timeout_us`, `freeze_us`: as in Guest. `programs`: what runs in VMs besides their journals.

        `lend`: gives such a program an address of its VM's LUN.
        """
        self._lend = lend
        self._programs = dict(programs or {})
        self.on_paused = on_paused
        self._placement = placement
        self._submit = submit
        self._on_started = on_started
        self._on_stopped = on_stopped
        self._disk_timeout_us = disk_timeout_us
        self._freeze_us = freeze_us
        self._on_frozen = on_frozen
        self._machines: dict[tuple[str, Generation], VirtualMachine] = {}
        self._moved: dict[tuple[str, Generation], GuestService] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self.on_ill: Callable[[str, Generation, Damaged | Infects], None] = lambda _group, _generation, _what: None
        self.unplugged: frozenset[str] = frozenset()
        """VMs that clients do not reach: the cable to their network is out."""

    def start(
        self,
        group: str,
        generation: Generation,
        lun: LunId,
        boot_delay_us: int,
        paths: tuple[PathName, ...],
        format_blank: bool | None = None,
        image: GuestImage | None = None,
        restore_us: int = 0,
        extent: Extent | None = None,
    ) -> None:
        """Power a VM on. `paths`, `format_blank`, `image`, `restore_us` and `extent` as in Guest.

        The same group and generation must not have run here before.
        """
        key = (group, generation)
        assert key not in self._machines, f"{group} of generation {generation} runs already"
        if len(self._machines) >= MAX_VMS:
            self._on_stopped(group, generation, "crashed", f"this node runs {MAX_VMS} VMs already")
            return
        guest = Guest(
            group,
            lun,
            generation,
            self._placement.node,
            boot_delay_us,
            self._disk_timeout_us,
            paths,
            format_blank,
            self._freeze_us,
            image,
            restore_us,
            extent,
        )
        lend = partial(self._lend, group, generation, lun) if extent is None else str
        before = 0 if image is None else image.tail.generation
        machine = VirtualMachine(self, group, guest, self._placement, self._programs.get(group), lend, before)
        self._machines[key] = machine
        machine.feed(Boot())

    def stop(
        self,
        group: str,
        generation: Generation,
        polite: bool,
        reason: str,
        moved: bool = False,
        forced: bool = False,
    ) -> None:
        """Turn a VM off; `polite` lets it finish its writes first. Nothing happens if it is off already.

        `moved`: what it holds waits for `redirect`. `forced`: what waits in it is refused.
        """
        machine = self._machines.get((group, generation))
        if machine is not None and polite:
            machine.shut_down(ShutDown(reason, forced))
        elif machine is not None:
            machine.feed(PowerOff(reason, "moved" if moved else "terminated"))

    def save(self, group: str, generation: Generation, reason: str, lasts_us: int) -> None:
        """Save the memory of a VM on its disk, then turn it off."""
        self._feed(group, generation, Save(reason, lasts_us))

    def pause(self, group: str, generation: Generation, move: int) -> None:
        """Hold a VM between two writes; `on_paused` follows, unless it stops or goes on before."""
        self._feed(group, generation, Pause(move))

    def go_on(self, group: str, generation: Generation) -> None:
        """Let a paused VM go on."""
        self._feed(group, generation, Continue())

    def redirect(self, group: str, generation: Generation, address: str) -> None:
        """A VM that has moved is served at `address` now: pass on what its clients still ask here."""
        service = self._moved.get((group, generation))
        if service is not None:
            service.redirect(address)

    def resumed(self, group: str, generation: Generation) -> bool:
        """Whether a VM that serves here goes on from its memory, and has not booted."""
        machine = self._machines.get((group, generation))
        return machine is not None and machine.resumed

    def restored(self, group: str, generation: Generation) -> bool:
        """Whether a VM that serves here goes on from a saved state."""
        machine = self._machines.get((group, generation))
        return machine is not None and machine.restored

    def _feed(self, group: str, generation: Generation, event: GuestEvent) -> None:
        machine = self._machines.get((group, generation))
        if machine is not None:
            machine.feed(event)

    def break_vm(self, group: str, how: str) -> bool:
        """Break the VM of a group, in a way that `InjectedFaults` knows; False when none runs here."""
        found = [machine for key, machine in sorted(self._machines.items()) if key[0] == group]
        for machine in found:
            machine.inject_fault(how)
        return bool(found)

    def injected(self, group: str, generation: Generation) -> InjectedFaults | None:
        """What is wrong inside a VM, None when it is off."""
        machine = self._machines.get((group, generation))
        return machine.injected if machine is not None else None

    def kill_all(self, reason: str) -> None:
        """Turn every VM off before returning; each calls on_stopped with cause terminated."""
        for key in sorted(self._machines):
            self.stop(*key, polite=False, reason=reason)
        for service in self._moved.values():
            service.abort()

    def use_path(self, group: str, generation: Generation, path: PathName) -> None:
        """A VM may use one more path."""
        machine = self._machines.get((group, generation))
        if machine is not None:
            machine.feed(PathChanged(path, True))

    def path_lost(self, path: PathName) -> None:
        """A path to the array was lost, for every VM."""
        for key in sorted(self._machines):
            machine = self._machines.get(key)
            if machine is not None:
                machine.feed(PathChanged(path, False))

    def address(self, group: str, generation: Generation) -> str | None:
        """Where a VM serves (host:port), or None while it does not."""
        machine = self._machines.get((group, generation))
        return machine.address if machine is not None else None

    def running(self) -> tuple[tuple[str, Generation], ...]:
        """The VMs that are not off, sorted."""
        return tuple(sorted(self._machines))

    async def close(self, reason: str = "the node's VM host ends") -> None:
        """Turn every VM off and wait until the last connection is gone."""
        self.kill_all(reason)
        while self._tasks:
            await asyncio.wait(tuple(self._tasks))

    # -- for machines --------------------------------------------------------------------------------------

    def submit(self, path: PathName, lun: LunId, command: Command, answer: Callable[[Result], None]) -> None:
        """Pass a guest's command on."""
        self._submit(path, lun, command, answer)

    def came_online(self, group: str, generation: Generation, address: str) -> None:
        """A machine serves."""
        self._on_started(group, generation, address)

    def frozen(self, group: str, generation: Generation, reason: str | None) -> None:
        """A machine is frozen, or goes on."""
        self._on_frozen(group, generation, reason)

    async def linger(self, group: str, generation: Generation, service: GuestService) -> None:
        """Keep the service of a VM that has moved, for those who still ask here."""
        self._moved[(group, generation)] = service
        try:
            await service.linger()
        finally:
            del self._moved[(group, generation)]

    def went_off(self, group: str, generation: Generation, cause: str, reason: str) -> None:
        """A machine is off for good."""
        del self._machines[(group, generation)]
        self._on_stopped(group, generation, cause, reason)

    def keep(self, work: Coroutine[None, None, None], name: str) -> None:
        """Run a task of a machine; `close` waits for it."""
        task = asyncio.get_running_loop().create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


# ----------------------------------------------------------------------------------------------------------------------
# Lets a virus get from VM to VM over their network, wherever the other VM runs.
#
# It travels by the Chaos service, so the VMs of a peer that takes no chaos calls catch nothing. When an infected VM
# tries the next one is decided by its guest core.

PATIENCE_S: Final = 1.0


class Contagion:
    """Acts for the infected VMs of one node. `here`: infects a VM of this node, False where it does not run here."""

    def __init__(
        self,
        definition: ClusterDefinition,
        peers: Mapping[NodeId, tuple[str, int]],
        here: Callable[[str, str], bool],
    ) -> None:
        self._groups = definition.groups
        self._peers = dict(peers)
        self._here = here
        self._tasks: set[asyncio.Task[None]] = set()

    def infects(self, vm: str, number: int) -> None:
        """An infected VM tries the next one."""
        other = infection_target(vm, number, self._groups)
        if other is None or self._here(other, CAUGHT):
            return
        task = asyncio.get_running_loop().create_task(self._reach(other), name=f"{vm} infects {other}")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def close(self) -> None:
        """End all attempts that are under way."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _reach(self, vm: str) -> None:
        await asyncio.gather(*(self._at(vm, address) for address in self._peers.values()))

    async def _at(self, vm: str, address: tuple[str, int]) -> None:
        """The peer that runs the VM lets it be infected; all others refuse, and so does one that is no laboratory."""
        wire = channels.channel(*address)
        try:
            call = chaos_pb2_grpc.ChaosStub(wire).BreakVm
            await channels.unary(call, chaos_pb2.BreakVmRequest(group=vm, how=CAUGHT), PATIENCE_S)
        finally:
            await wire.close()
