"""The story `host-cluster`: VM D1 on LUN 2, its host killed, its host frozen; told from what the processes record."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncGenerator
from typing import Final

from model.cluster.definition import initiator_name
from model.cluster.properties import Timing
from model.cluster.vocabulary import NodeId, ReservationKey
from orchestrator.clients.probe import INTERVAL_S
from orchestrator.clients.stale_clients import LateWriter
from orchestrator.errors import Failure
from orchestrator.observe.array_status import accepted, conflicts, journal_line, writes
from orchestrator.observe.downtime import split_downtime
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate import faults

from .outcomes import NO_CLUSTER, FaultOutcome
from .stage import Owner, Recovery, Stage, owner_in
from .steps import DemoStep, Plan, kept, noticed

VM: Final = "D1"
BACK_S: Final = 60.0
FREEZES: Final = 3


def steps() -> tuple[DemoStep, ...]:
    """The whole story."""
    return (
        DemoStep("Who owns what", looked),
        DemoStep("The host of D1 dies", killed),
        DemoStep("The dead host returns", returned),
        DemoStep("The host of D1 freezes, and wakes up late", frozen),
        DemoStep("What the client was promised", kept(VM)),
    )


def _holder(snapshot: Snapshot) -> tuple[str, int]:
    """Who holds the reservation of LUN 2, from the array: initiator and key."""
    row = snapshot.lun(2)
    found = next((r for r in row.registrations if r.holder), None) if row is not None else None
    return ("nobody", 0) if found is None else (found.nexus.initiator, found.key)


def _tell_holder(stage: Stage, snapshot: Snapshot) -> None:
    initiator, key = _holder(snapshot)
    parts = ReservationKey.decode(key) if key else None
    meaning = f"generation {parts.generation}, node {parts.node}" if parts else "not one of ours"
    stage.narrator.note(f"LUN 2 is reserved by {initiator}, key {key:016x}: {meaning}  (the array says)")


async def looked(stage: Stage) -> AsyncGenerator[Plan, None]:
    """Who owns what, and a client that starts to write."""
    narrator, definition = stage.narrator, stage.hosts.driver.definition
    yield Plan(
        "Look at the cluster",
        f"{len(definition.nodes)} hosts share an array. A client appends to {VM} {1 / INTERVAL_S:.0f} times a second, "
        "and keeps one address to the end.",
        f"One host runs {VM}. The array lets that host alone write to LUN {definition.groups[0].lun}, its disk.",
    )
    snapshot = await stage.hosts.snapshot()
    best = snapshot.best
    assert best is not None, "the lab was healthy a moment ago"
    row, owner = best.quorum_row, owner_in(snapshot, VM)
    states = ", ".join(f"{n.name} {n.state.lower()}" for n in best.nodes)
    narrator.note(f"nodes    {states}; {snapshot.node_name(best.leader)} leads")
    witness = f"witness on LUN {row.witness_lun} (vote {row.witness_dynamic_weight})"
    narrator.note(f"quorum   {row.needed} of {row.votes} votes, {witness}")
    where = f"runs on {owner.name}, generation {owner.generation}"
    narrator.note(f"{VM}       {where}; its VHD is on LUN {definition.groups[0].lun}")
    _tell_holder(stage, snapshot)
    address = (await stage.hosts.driver.addresses()).vms[VM]
    narrator.note(f"client   appends to http://{address}/")
    await stage.warm(VM)


async def killed(stage: Stage) -> AsyncGenerator[Plan, None]:
    """Kill the owner's process and follow the VM to its next host."""
    narrator = stage.narrator
    snapshot = await stage.hosts.snapshot()
    lost = owner_in(snapshot, VM)
    leads = " and leads the cluster" if snapshot.best is not None and snapshot.best.leader == lost.node else ""
    yield Plan(
        f"Kill {lost.name}",
        f"`hvc kill {lost.name}`: it dies as in a power cut. It runs {VM}{leads}.",
        f"The other hosts miss it {noticed(stage.hosts.driver.definition.properties)}. One of them takes the disk, and "
        f"{VM} boots there. Its client finds it at the same address.",
    )
    recovery = await stage.inject(VM, lambda: faults.kill(stage.hosts.driver, lost.name))
    if recovery is None:
        return
    successor = recovery.owner
    narrator.check(
        successor.name != lost.name,
        f"{VM} runs on {successor.name}, generation {successor.generation}",
        f"{VM} is said to run on {successor.name}, which is dead",
    )
    _tell_holder(stage, await stage.hosts.snapshot())
    await _explain(stage, lost, recovery)
    stage.outcomes.append(
        FaultOutcome(
            f"{lost.name} is killed", VM, f"restarts {VM} on {successor.name}", NO_CLUSTER, recovery.gap.seconds
        )
    )


async def _explain(stage: Stage, lost: Owner, recovery: Recovery) -> None:
    narrator, properties = stage.narrator, stage.hosts.driver.definition.properties
    timing = Timing.of(properties)
    narrator.note(f"the client saw no answer for {recovery.gap.seconds * 1000:.0f} ms; from the fault on, that was:")
    facts = [told.line for told in await stage.hosts.all_facts()]
    parts = split_downtime(facts, VM, recovery.owner.generation, lost.node, recovery.fault_us, recovery.gap.end_s)
    boot_ms = stage.hosts.driver.definition.groups[0].boot_delay_ms * properties.time_scale
    silence = f"{timing.threshold} heartbeats of {timing.delay / 1000:.0f} ms missed on every route"
    if properties.connection_loss_detection:
        silence = "last will and refused probe"
    narrator.downtime(
        parts,
        {
            "detection": silence,
            "decision": "votes, leader, placement, committed by a majority",
            "reservation": "register, preempt the old key, nobody else left",
            "VM start": f"of which {boot_ms:.0f} ms is the guest's boot delay",
            "client": "found again by the switch at the same address",
        },
    )
    missing = [name for name, value in parts.steps() if value is None]
    if missing:
        narrator.check(False, "", f"no fact for: {', '.join(missing)}")


async def returned(stage: Stage) -> AsyncGenerator[Plan, None]:
    """The dead node comes back and takes nothing."""
    narrator = stage.narrator
    snapshot = await stage.hosts.snapshot()
    dead = next((m for m in snapshot.members if m.node and m.node not in snapshot.replies), None)
    if dead is None:
        return
    before = owner_in(snapshot, VM)
    yield Plan(
        f"Start {dead.name}",
        f"`hvc start {dead.name}`: the host has power again.",
        f"{dead.name} joins the cluster, and takes nothing back: {VM} stays on {before.name}.",
    )
    narrator.reset_clock()
    narrator.action((await faults.start(stage.hosts.driver, dead.name)).text)
    try:
        after = await stage.hosts.until_healthy(BACK_S)
    except Failure as error:
        narrator.check(False, "", f"{dead.name} did not rejoin: {error.text}")
        return
    best = after.best
    row = next((n for n in best.nodes if n.id == dead.node), None) if best is not None else None
    if row is not None:
        narrator.note(f"{dead.name} is {row.state.lower()} as incarnation {row.incarnation}, vote {row.dynamic_weight}")
    now = owner_in(after, VM)
    narrator.check(
        now == before,
        f"it took nothing back: {VM} stays on {now.name}, generation {now.generation}",
        f"{VM} went to {now.name}, generation {now.generation}, without a reason",
    )


async def frozen(stage: Stage) -> AsyncGenerator[Plan, None]:
    """Freeze the owner, let another take over, thaw it, and let it try to write.

    A node that wakes has two fences: its own lease, which it may look at before the first write leaves, and the array.
    Which one is met first is a matter of microseconds, so the act is repeated until the array's has been seen.
    """
    name = (await stage.owner(VM)).name
    yield Plan(
        f"Freeze {name}",
        f"`hvc freeze {name}`: it stands still, {VM} running and writes in hand. Once another host has {VM}, "
        f"`hvc thaw {name}` lets it go on where it was.",
        f"{VM} boots elsewhere. {name} wakes up and does not know that: the array refuses what it still writes, and it "
        f"turns its {VM} off.",
    )
    late: int | None = None
    for _ in range(FREEZES):
        late = await _freeze_once(stage)
        if late is None or late:
            break
        stage.narrator.note("this time its own lease ended the VM before a write left: nothing to refuse; once more")
    stage.narrator.check(
        bool(late), "its late write met RESERVATION CONFLICT", "no late write met RESERVATION CONFLICT"
    )


async def _freeze_once(stage: Stage) -> int | None:
    """One freeze and one late awakening; how many writes the array refused, None if there was no takeover."""
    narrator, driver = stage.narrator, stage.hosts.driver
    snapshot = await stage.hosts.snapshot()
    lost = owner_in(snapshot, VM)
    answer = snapshot.replies[NodeId(lost.node)]
    guest = next((vm.address for vm in answer.vms if vm.group == VM and vm.generation == lost.generation), "")
    async with LateWriter(guest) as late:
        await late.warm()
        recovery = await stage.inject(VM, lambda: faults.freeze(driver, lost.name))
        if recovery is None:
            await faults.thaw(driver, lost.name)
            return None
        successor = recovery.owner
        downtime = f"{recovery.gap.seconds * 1000:.0f} ms without an answer for the client"
        promise = f"{VM} runs on {successor.name}, generation {successor.generation}, {downtime}"
        narrator.check(successor.name != lost.name, promise, f"{VM} is still said to be on {lost.name}")
        mark = max((row.sequence for row in await stage.hosts.journal()), default=0)
        await late.replay_writes()
        narrator.note(f"now {lost.name} wakes up and does not know; an old client hands it more writes")
        async with stage.narrating():
            narrator.action((await faults.thaw(driver, lost.name)).text)
            with contextlib.suppress(Failure):
                await stage.hosts.until_healthy(BACK_S)
        acknowledged = await late.acknowledged()
    told = f"restarts {VM} on {successor.name}, and the array refuses the late write"
    refused = await _judge_late_writes(stage, lost.name, mark, acknowledged)
    if refused:
        stage.outcomes.append(
            FaultOutcome(f"{lost.name} is frozen, and wakes up", VM, told, NO_CLUSTER, recovery.gap.seconds)
        )
    return refused


async def _judge_late_writes(stage: Stage, name: str, mark: int, acknowledged: int) -> int:
    """What the array's own journal says about the frozen node, from the takeover on; how many writes it refused."""
    narrator = stage.narrator
    rows = await stage.hosts.journal(mark + 1)
    late = writes(rows, 2, initiator_name(name))
    executed = len(accepted(late))
    narrator.note(f"the array's journal after the takeover, {name} on LUN 2: {len(late)} write(s)")
    narrator.journal(journal_line(row) for row in late)
    narrator.check(not executed, f"no late write of {name} was executed", f"{executed} late writes were executed")
    told = f"{acknowledged} late writes were acknowledged"
    narrator.check(acknowledged == 0, "nothing was acknowledged to its old client", told)
    snapshot = await stage.hosts.snapshot()
    answer = next((a for a in snapshot.replies.values() if a.name == name), None)
    running = [vm.group for vm in answer.vms] if answer is not None else []
    narrator.check(not running, f"{name} turned its VM off", f"{name} still runs {', '.join(running)}")
    missing = snapshot.unhealthy()
    narrator.check(not missing, "every node is up again", f"not healthy: {'; '.join(missing)}")
    return len(conflicts(late))
