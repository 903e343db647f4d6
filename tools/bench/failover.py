"""Time a failover after a host is killed, by phase, and its lower bound.

All VMs are moved to the victim first, and every second victim is the leader. There are two series: with heartbeats
only, and with connection-loss detection. `overhead_ms` runs from detection until the last VM is online, and `client_ms`
from the kill until every probed VM responds again.
"""

import asyncio
from collections.abc import Sequence

from model import operations as op
from model.cluster.vocabulary import GroupState, NodeId
from model.history.recorded import RecordedFact
from orchestrator.clients.probe import Probe
from orchestrator.driver.driver import Driver
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.faults import injection
from orchestrator.operate.requests import send

from . import floor
from .harness import BenchRun, entry, option
from .labs import DEADLINE_S, healthy_status, make_lab, now_us, running, times_us

PROBED = 4
"""Number of VMs with a client. More clients would distort the result on two cores."""
PROBE_S = 0.02
QUIET_S = 1.0  # for votes, witness and clients to settle before the next kill


async def timed_kill(driver: Driver, observer: Observer, probe: Probe, victim: NodeId) -> dict[str, float]:
    """Kill the owner of all VMs, and return the phases of the failover."""
    fencing_tokens = {group.name: group.fencing_token for group in (await healthy_status(observer)).groups}
    await asyncio.sleep(QUIET_S)
    killed_us = now_us()
    await injection.kill(driver, driver.definition.node_name(victim))

    def all_online(now: Snapshot) -> bool:
        return now.best is not None and all(
            g.state is GroupState.ONLINE and g.fencing_token > fencing_tokens[g.name] and g.owner != victim
            for g in now.best.groups
        )

    await observer.until(all_online, "every VM online elsewhere", DEADLINE_S)
    await asyncio.sleep(0.3)  # let the clients record their last responses
    return _phases(await observer.all_facts(), probe, killed_us, victim)


def _phases(facts: Sequence[RecordedFact], probe: Probe, killed_us: int, victim: NodeId) -> dict[str, float]:
    detected = times_us(facts, killed_us, "NODE_UNREACHABLE", peer=str(victim))[0]
    decided, reserved, online = (
        times_us(facts, killed_us, kind)[-1] for kind in ("GROUP_ASSIGNED", "DISK_ONLINE", "VM_ONLINE")
    )
    gaps = [gap for seen in probe.stats.values() for gap in seen.gaps if gap.begin_s < online / 1e6]
    return {
        "detection_ms": (detected - killed_us) / 1000,
        "decision_ms": (decided - detected) / 1000,
        "reservation_ms": (reserved - decided) / 1000,
        "start_ms": (online - reserved) / 1000,
        "overhead_ms": (online - detected) / 1000,
        "client_ms": max([0.0, *(gap.end_s * 1000 - killed_us / 1000 for gap in gaps)]),
    }


async def one_failover(driver: Driver, observer: Observer, probe: Probe, victim: NodeId) -> dict[str, float]:
    """Move all VMs to `victim`, kill it and start it again. Return the phases of the failover."""
    away = [group.name for group in (await healthy_status(observer)).groups if group.owner != victim]
    await asyncio.gather(*(send(observer, op.Move(name, str(victim), "shutdown")) for name in away))
    phases = await timed_kill(driver, observer, probe, victim)
    await injection.start(driver, driver.definition.node_name(victim))
    return phases


@entry(comparable=True)
@option("--nodes", 3, "Hosts.", minimum=2)
@option("--vms", 20, "VMs.")
@option("--kills", 20, "Kills in each series.")
@option("--time-scale", 0.1, "1 is the timing of Windows Server.")
async def command(run: BenchRun, nodes: int, vms: int, kills: int, time_scale: float) -> None:
    for series, loss in (("heartbeats", False), ("connection loss", True)):
        lab = make_lab(nodes, vms, time_scale, connection_loss_detection=loss)
        async with running(lab, run.folder) as driver, Observer(driver) as observer:
            probed = list((await driver.addresses()).vms.items())[:: max(1, vms // PROBED)][:PROBED]
            async with Probe(dict(probed), PROBE_S, write=False) as probe:
                for number in range(kills):
                    status = await healthy_status(observer)
                    others = [node.id for node in status.nodes if node.id != status.leader]
                    victim = others[number // 2 % len(others)] if number % 2 else status.leader
                    phases = await one_failover(driver, observer, probe, NodeId(victim))
                    run.sample(series, **phases)
                    role = "follower" if number % 2 else "leader"
                    run.sample(f"{series}, {role} killed", overhead_ms=phases["overhead_ms"])
    await floor.measure(run, vms)
