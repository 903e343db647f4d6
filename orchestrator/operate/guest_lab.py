"""Drives a guest cluster as a lab: its nodes are programs in the VMs of another lab on this machine.

Finds those programs by the marks in their environment, since only their hosts know them, and breaks them where they
are. What starts a guest node is its VM, so that is asked of the cluster of the hosts.

`dispensable` says whether the disk of a guest node may be replaced. A node whose disk is put back has forgotten what it
voted for and agreed to, and joins the others anew. So the others have to hold the cluster's database, and quorum
without it.
"""

from __future__ import annotations

import contextlib
import os
import signal
from dataclasses import replace
from pathlib import Path
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from orchestrator.driver import chaos, processes
from orchestrator.driver.driver import Address, Addresses, Cut, How, Member, Quality
from orchestrator.driver.local import Local
from orchestrator.driver.state import LabDir, ProcessRecord, Role, Runtime, life, marked, start_time
from orchestrator.errors import Exit, Failure
from orchestrator.observe.observer import Observer

from .vm import bring_online

SWITCH: Final = "switch"


class GuestLab:
    """Driver of one guest cluster. Raises Failure everywhere it cannot do what it was asked."""

    def __init__(self, directory: LabDir) -> None:
        hosts, runtime = directory.hosts, directory.load()
        if hosts is None or runtime is None:
            raise Failure(Exit.NOT_FOUND, f"guest cluster {directory.name!r} is not running", "start it with `hvc up`")
        self.directory = directory
        self.hosts = Local(hosts)
        self._runtime: Runtime = runtime

    @property
    def definition(self) -> ClusterDefinition:
        """The guest cluster."""
        return self._runtime.definition

    async def members(self) -> tuple[Member, ...]:
        """Its nodes wherever they run, its clients' switch, and the buses and the array of the hosts."""
        programs = self._programs()
        boot = self._runtime.boot
        found = [Member(p.spec.name, Role.NODE, life(p, boot), NodeId(p.spec.node), p.pid) for p in programs]
        around = {each.name: each for each in await self.hosts.members()}
        wires = [each for each in around.values() if each.role in (Role.BUS, Role.SAN)]
        return (*wires, *found, replace(around[self._at_the_hosts(SWITCH)], name=SWITCH))

    async def addresses(self) -> Addresses:
        """Guest nodes are reached through the switch of the hosts, wherever their VMs are."""
        around = await self.hosts.addresses()
        nodes = {NodeId(p.spec.node): Address(p.spec.host, p.spec.port) for p in self._runtime.processes}
        vms, services = (
            {each.vm: Address(each.host, each.port) for each in group}
            for group in (self._runtime.ports, self._runtime.services)
        )
        return Addresses(nodes, around.san, vms, services)

    def kept(self, name: str) -> Path | None:
        """Where a node's facts are; what it saved lies on its VM's disk."""
        record = self._runtime.process(name)
        return None if record is None else Path(record.spec.data)

    async def kill(self, name: str) -> None:
        """Its process dies, which is a crash of its VM."""
        if there := self._at_the_hosts(name):
            await self.hosts.kill(there)
            return
        record = self._program(name)
        processes.send(record, self._runtime.boot, signal.SIGKILL)
        await processes.gone(record, self._runtime.boot, processes.STOP_S)

    async def start(self, name: str, how: How = How.NORMAL) -> None:
        """Bring its VM online, which starts the node; no other way of starting it is possible."""
        if there := self._at_the_hosts(name):
            await self.hosts.start(there, how)
        elif how is How.NORMAL:
            async with Observer(self.hosts) as observer:
                try:
                    await bring_online(observer, name)
                except Failure as error:
                    remedy = f"see `hvc why {name} --lab {self.hosts.directory.name}`"
                    raise Failure(error.status, error.text, remedy) from None
        else:
            text = f"a guest node is started by its VM, which knows no {how.arguments[0]}"
            raise Failure(Exit.REFUSED, text, "start it without")

    async def freeze(self, name: str) -> None:
        """Its VM's processor stands still, and with it all that runs there."""
        if there := self._at_the_hosts(name):
            await self.hosts.freeze(there)
        else:
            self._signal_all(name, signal.SIGSTOP)

    async def thaw(self, name: str) -> None:
        """Its VM's processor goes on."""
        if there := self._at_the_hosts(name):
            await self.hosts.thaw(there)
        else:
            self._signal_all(name, signal.SIGCONT)

    async def end(self, name: str, pid: int = 0) -> None:
        """Its process ends, and its VM with that; the hosts start both again."""
        if there := self._at_the_hosts(name):
            await self.hosts.end(there, pid)
        else:
            await processes.end([self._program(name)], self._runtime.boot)

    async def wipe(self, name: str) -> None:
        """The disk is the VM's."""
        raise Failure(Exit.REFUSED, f"what {name} saved lies on its VM's disk", "start over with `hvc up --fresh`")

    async def cut(self, name: str, cut: Cut) -> None:
        """Through the node's own chaos service."""
        await chaos.cut(self._address(name), name, cut)

    async def heal(self, name: str, cut: Cut | None) -> None:
        """Through the node's own chaos service."""
        await chaos.heal(self._address(name), name, cut)

    async def degrade(self, name: str, quality: Quality) -> None:
        """Through the node's own chaos service."""
        await chaos.degrade(self._address(name), name, quality)

    def _at_the_hosts(self, name: str) -> str:
        """What the lab of the hosts calls a process that runs there; "" for a guest node."""
        if self._runtime.process(name) is not None:
            return ""
        return f"{SWITCH}-{self.directory.name}" if name == SWITCH else name

    def _address(self, name: str) -> Address:
        record = self._runtime.process(name)
        assert record is not None, f"{name} was looked up before"
        return Address(record.spec.host, record.spec.port)

    def _program(self, name: str) -> ProcessRecord:
        """The process that a node is now. Raises Failure where its VM is off."""
        record = next(p for p in self._programs() if p.spec.name == name)
        if not record.pid:
            remedy = f"ask the cluster of its host: `hvc online {name} --lab {self.hosts.directory.name}`"
            raise Failure(Exit.REFUSED, f"{name} does not run", remedy)
        return record

    def _signal_all(self, name: str, number: signal.Signals) -> None:
        """Signal a node and whatever it has started: its resource monitor and the applications of its roles."""
        mark = _environment(self._program(name).pid).get("HVC_LIFE")
        for pid in marked(self.hosts.directory.path):
            if mark is not None and _environment(pid).get("HVC_LIFE") == mark:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, number)

    def _programs(self) -> list[ProcessRecord]:
        """The record of each node with the process that is it now: that of its VM's newest generation."""
        newest: dict[str, tuple[int, int, int]] = {}
        for pid in marked(self.hosts.directory.path):
            told, started = _environment(pid), start_time(pid)
            if "HVC_VM" in told and started:
                # What a program starts has its marks too, and is younger: later, or in the same tick with a higher pid.
                here = (int(told["HVC_GENERATION"]), -started, -pid)
                newest[told["HVC_VM"]] = max(here, newest.get(told["HVC_VM"], here))
        found = []
        for record in self._runtime.processes:
            _, started, pid = newest.get(record.spec.name, (0, 0, 0))
            found.append(ProcessRecord(record.spec, -pid, -started))
        return found


def _environment(pid: int) -> dict[str, str]:
    try:
        rows = Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
    except OSError:
        return {}
    return dict(row.decode(errors="replace").split("=", 1) for row in rows if b"=" in row)
