"""Measure a lab of 64 hosts and 1,000 VMs: start-up time, idle cost, and one failover.

With --nodes 3 --vms 3, it shows what an idle node of a small lab costs. Memory is the proportional set size.
"""

import asyncio
import os
import signal
import time
from collections.abc import Collection

from model.cluster.definition import EXTENT_BLOCKS, Extent, Role, VirtualDisk, make_volumes
from model.cluster.vm import Vm
from model.cluster.vocabulary import BLOCK_BYTES, FIRST_EXTENT, US_PER_S, GroupState, LunId, NodeId
from model.history.recorded import RecordedFact
from model.lab.lab import Lab, LabLun, LabVm
from model.values import replace
from orchestrator.driver.local import Local
from orchestrator.driver.state import ProcessState
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot

from .harness import BenchRun, entry, option, progress
from .labs import SETTLE_S, cpu_percent, healthy_status, make_lab, memory_mib, now_us, running, times_us

DEADLINE_S = 600.0
VMS_OF_A_VOLUME = 125


def _lab(nodes: int, vms: int, time_scale: float) -> Lab:
    """Return a lab with VMs spread over all hosts. It uses CSVs, because a target has 255 LUNs."""
    lab, volumes = make_lab(nodes, 0, time_scale), make_volumes(-(-vms // VMS_OF_A_VOLUME), LunId(2))

    def vm(at: int) -> LabVm:
        extent = Extent(FIRST_EXTENT + at % VMS_OF_A_VOLUME * EXTENT_BLOCKS, EXTENT_BLOCKS)
        owner = NodeId(at % nodes + 1)
        return LabVm(
            Role(
                f"D{at + 1}",
                VirtualDisk(volumes[at // VMS_OF_A_VOLUME].lun, extent=extent),
                owner=owner,
                vm=Vm(boot_delay_ms=0),
            )
        )

    luns = (LabLun(volume.lun, (VMS_OF_A_VOLUME + 1) * EXTENT_BLOCKS * BLOCK_BYTES) for volume in volumes)
    return replace(lab, luns=(*lab.luns, *luns), vms=tuple(map(vm, range(vms))), volumes=volumes)


async def _idle(run: BenchRun, driver: Local, seconds: float) -> None:
    await asyncio.sleep(SETTLE_S)
    members = await driver.members()
    cpu = await cpu_percent([member.pid for member in members], seconds)
    for member in members:
        usage = {"cpu_percent": cpu[member.pid], "memory_mib": memory_mib(member.pid)}
        if member.node:
            run.sample("idle host", **usage)
        else:
            run.record(f"idle {member.name}", **usage)
    run.record("idle lab", cpu_percent=sum(cpu.values()), memory_mib=sum(map(memory_mib, cpu)))


async def _kill(driver: Local, observer: Observer, victims: Collection[int]) -> tuple[int, list[RecordedFact]]:
    """Kill hosts at once and wait until every VM is online elsewhere. Return the time of the kill, and all facts."""

    def all_back(now: Snapshot) -> bool:
        return now.best is not None and all(
            g.state is GroupState.ONLINE and g.owner not in victims for g in now.best.groups
        )

    pids = [member.pid for member in await driver.members() if member.node in victims]
    killed_us = now_us()
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    await asyncio.sleep(driver.definition.timing().detection / US_PER_S + 2)  # polling would slow the failover
    await observer.until(all_back, "every VM online elsewhere", DEADLINE_S)
    return killed_us, await observer.all_facts()


async def _one_host_dies(run: BenchRun, driver: Local, observer: Observer) -> None:
    status = await healthy_status(observer, DEADLINE_S)
    victim = max(group.owner for group in status.groups if group.owner != status.leader)
    killed_us, facts = await _kill(driver, observer, {victim})
    by_leader = [fact for fact in facts if fact.node == status.leader]  # followers detect each other's failures later
    detected_us = times_us(by_leader, killed_us, "NODE_UNREACHABLE", peer=str(victim))[0]
    run.record(
        "one host dies",
        vms_moved=sum(group.owner == victim for group in status.groups),
        detection_ms=(detected_us - killed_us) / 1000,
        overhead_ms=(times_us(facts, killed_us, "VM_ONLINE")[-1] - detected_us) / 1000,
    )


async def _half_die(run: BenchRun, driver: Local, observer: Observer) -> None:
    for member in await driver.members():
        if member.state is ProcessState.DEAD:
            await driver.start(member.name)
    await observer.until_healthy(DEADLINE_S)
    await asyncio.sleep(SETTLE_S)  # until the restarted host has its vote back
    status = await healthy_status(observer, DEADLINE_S)
    hosts = sorted((node.id for node in status.nodes), key=lambda node: node != status.leader)
    victims = hosts[: len(hosts) // 2]
    killed_us, facts = await _kill(driver, observer, victims)
    run.record(
        "half of the hosts die",
        vms_moved=sum(group.owner in victims for group in status.groups),
        last_vm_s=(times_us(facts, killed_us, "VM_ONLINE")[-1] - killed_us) / US_PER_S,
        quorum_lost=sum(fact.kind == "QUORUM_LOST" for fact in facts),
    )


@entry(comparable=True)
@option("--nodes", 64, "Hosts.", minimum=2)
@option("--vms", 1000, "VMs.", minimum=2)
@option("--seconds", 30.0, "How long to watch the idle lab.")
@option("--time-scale", 1.0, "1 is the timing of Windows Server.")
@option("--storm", False, "Finally kill half of the hosts at once, including the leader.")
async def command(run: BenchRun, nodes: int, vms: int, seconds: float, time_scale: float, storm: bool) -> None:
    began = time.monotonic()
    async with running(_lab(nodes, vms, time_scale), run.folder, DEADLINE_S) as driver:
        run.record("start", healthy_after_s=time.monotonic() - began)
        progress("the lab is healthy; measuring its idle cost")
        await _idle(run, driver, seconds)
        async with Observer(driver) as observer:
            progress("killing one host")
            await _one_host_dies(run, driver, observer)
            if storm:
                progress("killing half of the hosts")
                await _half_die(run, driver, observer)
