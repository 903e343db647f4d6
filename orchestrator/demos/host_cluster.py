"""The demo `host-cluster`: the host of VM D1 is killed, restarted and frozen while a client writes to the VM."""

import contextlib
from collections.abc import AsyncGenerator
from typing import Final

from model.cluster.definition import initiator_name
from model.cluster.properties import Timing
from model.cluster.vocabulary import NodeId, ReservationKey
from model.errors import Failure
from model.history.outages import Outages
from model.history.recorded import process_changed
from model.values import replace
from orchestrator.clients.probe import INTERVAL_S
from orchestrator.clients.stale_clients import LateWriter
from orchestrator.driver.state import ProcessState
from orchestrator.observe.snapshot import Snapshot
from orchestrator.observe.tables.array_status import accepted, conflicts, journal_line, writes
from orchestrator.operate.faults import injection

from .outcomes import NO_CLUSTER, FaultOutcome
from .stage import Owner, Recovery, Stage, owner_in
from .steps import DemoStep, StepAnnouncement, detection_phrase, verify_data

VM: Final = "D1"
REJOIN_S: Final = 60.0
FREEZES: Final = 3


def steps() -> tuple[DemoStep, ...]:
    """Return the steps of the demo."""
    return (
        DemoStep("The starting point", inspect),
        DemoStep("The host of D1 dies", kill_host),
        DemoStep("The dead host returns", restart_host),
        DemoStep("The host of D1 freezes and wakes up too late", freeze_host),
        DemoStep("Verify the data", verify_data(VM)),
    )


def _holder(snapshot: Snapshot) -> tuple[str, int]:
    """Return the initiator and key that hold the reservation on LUN 2."""
    row = snapshot.lun(2)
    found = next((r for r in row.registrations if r.holder), None) if row is not None else None
    return ("no initiator", 0) if found is None else (found.nexus.initiator, found.key)


def _show_holder(stage: Stage, snapshot: Snapshot) -> None:
    initiator, key = _holder(snapshot)
    parts = ReservationKey.decode(key) if key else None
    meaning = f"fencing token {parts.fencing_token}, node {parts.node}" if parts else "not an hvcluster key"
    stage.narrator.note(f"array    LUN 2 is reserved by {initiator} with key {key:016x} ({meaning})")


async def inspect(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Describe the cluster and check that the VM responds to its client."""
    narrator, definition = stage.narrator, stage.hosts.driver.definition
    yield StepAnnouncement(
        "Inspect the cluster",
        (
            f"{len(definition.nodes)} hosts share a SAN array. A client appends {1 / INTERVAL_S:.0f} records "
            f"per second to the VM {VM}."
        ),
        (
            f"One host runs {VM}. The array allows only that host to write to the VM's disk, LUN "
            f"{definition.groups[0].disk.lun}."
        ),
    )
    snapshot = await stage.hosts.snapshot()
    best = snapshot.best
    assert best is not None, "the lab was healthy a moment ago"
    owner = owner_in(snapshot, VM)
    lun = definition.groups[0].disk.lun
    narrator.note(f"{VM} runs on {owner.name} with fencing token {owner.fencing_token}; its VHD is on LUN {lun}.")
    with narrator.details():
        states = ", ".join(f"{n.name} {n.state.name.lower()}" for n in best.nodes)
        narrator.note(f"nodes    {states}; {snapshot.node_name(best.leader)} is the leader")
        witness = f"the witness on LUN {best.witness_lun} has {'a' if best.witness_dynamic_weight else 'no'} vote"
        narrator.note(f"quorum   {best.needed} of {best.votes} votes needed; {witness}")
        _show_holder(stage, snapshot)
        address = (await stage.hosts.driver.addresses()).vms[VM]
        narrator.note(f"client   appends to http://{address}/")
    await stage.warm(VM)


async def kill_host(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Kill the host that owns the VM, and show how the VM fails over to another host."""
    narrator = stage.narrator
    snapshot = await stage.hosts.snapshot()
    lost = owner_in(snapshot, VM)
    leads = " and is the leader" if snapshot.best is not None and snapshot.best.leader == lost.node else ""
    yield StepAnnouncement(
        f"Kill {lost.name}",
        f"`hvc kill {lost.name}` simulates a power failure. {lost.name} runs {VM}{leads}.",
        (
            f"The other hosts detect the failure {detection_phrase(stage.hosts.driver.definition.properties)}. One of "
            f"them takes over the disk and boots {VM}. The client reconnects to the same address."
        ),
    )
    recovery = await stage.inject(VM, lambda: injection.kill(stage.hosts.driver, lost.name))
    if recovery is None:
        return
    successor = recovery.owner
    narrator.check(
        successor.name != lost.name,
        f"{VM} runs on {successor.name} with fencing token {successor.fencing_token}",
        f"{VM} is still assigned to {successor.name}, which is dead",
    )
    with narrator.details():
        _show_holder(stage, await stage.hosts.snapshot())
    await _show_downtime(stage, lost, recovery)
    stage.outcomes.append(
        FaultOutcome(
            f"{lost.name} is killed", VM, f"restarts {VM} on {successor.name}", NO_CLUSTER, recovery.gap.seconds
        )
    )


async def _show_downtime(stage: Stage, lost: Owner, recovery: Recovery) -> None:
    narrator, properties = stage.narrator, stage.hosts.driver.definition.properties
    timing = Timing.of(properties)
    narrator.note(f"The client got no reply for {recovery.gap.seconds * 1000:.0f} ms. The downtime by phase:")
    outages = Outages(stage.hosts.driver.definition)
    outages.assume_serving(VM, lost.name, lost.fencing_token, 0)
    outages.apply(process_changed(recovery.fault_us, lost.name, "dead"))
    for fact in await stage.hosts.all_facts():
        if fact.monotonic_us >= recovery.fault_us:
            outages.apply(replace(fact, wall_us=fact.monotonic_us))  # the clock of the fault and of the client
    outage = outages.rows[VM].outage_at(recovery.fault_us)
    if outage is None:
        narrator.check(False, "", f"no node recorded that {VM} came online")
        return
    parts = {name: us / 1e6 for name, us in outage.failover_parts().items()}
    parts["client"] = recovery.gap.end_s - (outage.start_us + outage.length_us) / 1e6
    boot_ms = stage.hosts.driver.definition.groups[0].vm.boot_delay_ms * properties.time_scale
    detection = f"{timing.threshold} missed heartbeats, {timing.delay / 1000:.0f} ms apart, on every network"
    if properties.connection_loss_detection:
        detection = "connection lost, and a probe was refused"
    explained = {
        "detection": detection,
        "decision": "elect a leader if needed, commit the new owner",
        "reservation": "register a new key, preempt the old one",
        "start": f"includes the guest's boot delay of {boot_ms:.0f} ms",
        "client": "reconnect through the switch",
    }
    narrator.downtime(parts, explained)
    if missing := [name for name in explained if name not in parts]:
        narrator.check(False, "", f"these phases were not recorded: {', '.join(missing)}")


async def restart_host(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Start the dead host, and check that the VM does not fail back."""
    narrator = stage.narrator
    snapshot = await stage.hosts.snapshot(retry=True)
    dead = next((m for m in snapshot.members if m.node and m.state is ProcessState.DEAD), None)
    if dead is None:
        return
    before = owner_in(snapshot, VM)
    yield StepAnnouncement(
        f"Start {dead.name}",
        f"`hvc start {dead.name}` powers the host on.",
        f"{dead.name} rejoins the cluster. Failback is off, so {VM} stays on {before.name}.",
    )
    narrator.reset_clock()
    with narrator.details():
        narrator.action((await injection.start(stage.hosts.driver, dead.name)).text)
    try:
        after = await stage.hosts.until_healthy(REJOIN_S)
    except Failure as error:
        narrator.check(False, "", f"{dead.name} did not rejoin: {error.text}")
        return
    row = after.node(dead.node)
    if row is not None:
        state = row.state.name.lower()
        with narrator.details():
            narrator.note(f"{dead.name} is {state} (incarnation {row.incarnation}, vote {row.dynamic_weight}).")
    now = owner_in(after, VM)
    narrator.check(
        now == before,
        f"{VM} stayed on {now.name} with fencing token {now.fencing_token}",
        f"{VM} moved to {now.name} unexpectedly (fencing token {now.fencing_token})",
    )


async def freeze_host(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Freeze the owner until another host takes over, then thaw the old owner and let it try to write.

    Two mechanisms fence the thawed node: its expired lease and the array's reservation. Either can act first, so the
    step is repeated, up to FREEZES times, until the array has rejected a write.
    """
    name = (await stage.owner(VM)).name
    yield StepAnnouncement(
        f"Freeze {name}",
        f"`hvc freeze {name}` stalls the host in mid-write; `hvc thaw` resumes it after the failover.",
        (
            f"{VM} boots on another host. {name} wakes up believing that it still owns {VM}. The array rejects "
            f"its late writes, and it turns off its copy of {VM}."
        ),
    )
    late: int | None = None
    for _ in range(FREEZES):
        late = await _freeze_once(stage)
        if late is None or late:
            break
        stage.narrator.note("The host's expired lease stopped the VM before it could write. Trying the new owner.")
    stage.narrator.check(
        bool(late),
        "the array rejected a late write with RESERVATION CONFLICT",
        "the array did not reject any write from the previous owner",
    )


async def _freeze_once(stage: Stage) -> int | None:
    """Freeze and thaw the VM's owner once. Return the number of rejected writes, or None if there was no failover."""
    narrator, driver = stage.narrator, stage.hosts.driver
    snapshot = await stage.hosts.snapshot(retry=True)
    lost = owner_in(snapshot, VM)
    reply = snapshot.replies[NodeId(lost.node)]
    guest = next((vm.address for vm in reply.runs if vm.group == VM and vm.fencing_token == lost.fencing_token), "")
    async with LateWriter(guest) as late:
        await late.warm()
        with narrator.details():
            recovery = await stage.inject(VM, lambda: injection.freeze(driver, lost.name))
        if recovery is None:
            await injection.thaw(driver, lost.name)
            return None
        successor = recovery.owner
        downtime = f"the client got no reply for {recovery.gap.seconds * 1000:.0f} ms"
        success = f"{VM} runs on {successor.name} with fencing token {successor.fencing_token}; {downtime}"
        narrator.check(successor.name != lost.name, success, f"{VM} is still assigned to {lost.name}")
        mark = max((row.sequence for row in await stage.hosts.journal()), default=0)
        await late.replay_writes()
        narrator.note(f"{lost.name} now wakes up, unaware of the failover, and an old client sends it more writes.")
        with narrator.details():
            async with stage.narrating():
                narrator.action((await injection.thaw(driver, lost.name)).text)
                with contextlib.suppress(Failure):
                    await stage.hosts.until_healthy(REJOIN_S)
        acknowledged = await late.acknowledged()
    text = f"restarts {VM} on {successor.name}; fences {lost.name}"
    with narrator.details():
        refused = await _check_late_writes(stage, lost.name, mark, acknowledged)
    if refused:
        stage.outcomes.append(
            FaultOutcome(f"{lost.name} freezes, then wakes up", VM, text, NO_CLUSTER, recovery.gap.seconds)
        )
    return refused


async def _check_late_writes(stage: Stage, name: str, mark: int, acknowledged: int) -> int:
    """Check that the thawed node was fenced. Return how many of its writes the array rejected."""
    narrator = stage.narrator
    rows = await stage.hosts.journal(mark + 1)
    late = writes(rows, 2, initiator_name(name))
    executed = len(accepted(late))
    narrator.note(f"Writes from {name} to LUN 2 after the failover, according to the array's journal: {len(late)}")
    narrator.journal(journal_line(row) for row in late)
    narrator.check(
        not executed, f"no late write from {name} reached the disk", f"{executed} late writes reached the disk"
    )
    text = f"{acknowledged} late writes were acknowledged"
    narrator.check(acknowledged == 0, "no late write was acknowledged to the old client", text)
    snapshot = await stage.hosts.snapshot(retry=True)
    reply = next((a for a in snapshot.replies.values() if snapshot.node_name(a.node) == name), None)
    running = [vm.group for vm in reply.runs] if reply is not None else []
    narrator.check(not running, f"{name} turned off its copy of {VM}", f"{name} still runs {', '.join(running)}")
    problems = snapshot.unhealthy()
    narrator.check(not problems, "the cluster is healthy again", f"the cluster is not healthy: {'; '.join(problems)}")
    return len(conflicts(late))
