"""The demo `patch-night`: every host's cluster service restarts, and live migration keeps the VMs running."""

import time
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Final

from model import operations as op
from model.cluster.vocabulary import NodeState, ServiceState
from model.history.facts import FactKind
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.done import OperationResult
from orchestrator.operate.faults import injection
from orchestrator.operate.operations import perform
from orchestrator.operate.procedures import rolling_update

from .outcomes import NO_CLUSTER, FaultOutcome
from .stage import HEALTHY_S, TAKEOVER_S, Stage
from .steps import DemoStep, StepAnnouncement, verify_data

HOST: Final = "HyperV-1"
OTHERS: Final = ("HyperV-2", "HyperV-3")
VM: Final = "D1"


def steps() -> tuple[DemoStep, ...]:
    """Return the steps of the demo."""
    return (
        DemoStep("Drain the first host", drain),
        DemoStep("Restart its cluster service", restart),
        DemoStep("Resume it", resume),
        DemoStep("Update the other hosts automatically", update_others),
        DemoStep("Verify the data", verify_data(VM)),
    )


async def _without_reboot(
    stage: Stage, title: str, reaction: str, operation: Callable[[], Awaitable[OperationResult]]
) -> None:
    """Run an operation that moves VMs, and check that each of them keeps its memory."""
    narrator, names = stage.narrator, [group.name for group in stage.hosts.driver.definition.groups]
    await stage.warm(VM)
    async with stage.narrating() as began_us:
        narrator.action((await operation()).text)
    for name in names:
        moves = await stage.recorded(FactKind.GROUP_ASSIGNED, name, began_us)
        cold = [move for move in moves if "resumes" not in move.about]
        served = await stage.probe.until_acknowledged(name, time.monotonic(), TAKEOVER_S)
        where = f"{name} runs on {(await stage.owner(name)).name}"
        narrator.check(
            served and not cold,
            f"{where}; live migrations: {len(moves)}, reboots: {len(cold)}",
            f"{name} was rebooted" if cold else f"{name} does not serve its client",
        )
    gap = stage.longest_outage(VM, began_us)
    stage.outcomes.append(FaultOutcome(title, VM, reaction, NO_CLUSTER, 0.0 if gap is None else gap.seconds))


async def drain(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Pause a host and move its VM away."""
    yield StepAnnouncement(
        f"Drain {HOST}",
        f"Every host needs an update and a restart tonight. `hvc drain {HOST}` (Suspend-ClusterNode -Drain) "
        "empties the first one.",
        f"{VM} is live-migrated: its memory is copied while it runs, and it pauses only for the last pages. It does "
        "not reboot.",
    )
    await _without_reboot(
        stage, f"{HOST} is drained", f"live-migrates {VM}", lambda: perform(stage.hosts, op.Pause(HOST, drain=True))
    )


async def restart(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Stop the drained host's cluster service and start it again."""
    before = await stage.owner(VM)
    yield StepAnnouncement(
        f"Restart the cluster service of {HOST}",
        f"`hvc stop {HOST}` and `hvc start {HOST}` restart only the cluster service. They stand for the reboot "
        "that installs the update.",
        f"The other hosts keep quorum, and no VM is affected. {HOST} returns in the Paused state, so it gets no VMs "
        "until you have checked it.",
    )

    def paused(snapshot: Snapshot) -> bool:
        rejoined = any(
            snapshot.node_name(n) == HOST and v.service is ServiceState.UP for n, v in snapshot.replies.items()
        )
        rows = snapshot.nodes
        return rejoined and any(row.name == HOST and row.state is NodeState.PAUSED for row in rows)

    async with stage.narrating():
        stage.narrator.action((await injection.stop(stage.hosts, HOST)).text)
        stage.narrator.action((await injection.start(stage.hosts.driver, HOST)).text)
        await stage.hosts.until(paused, f"{HOST} to rejoin in the Paused state", HEALTHY_S)
    stage.narrator.note(f"{HOST} has rejoined and is still paused.")
    stage.narrator.check(await stage.owner(VM) == before, f"{VM} was not affected", f"{VM} was restarted or moved")


async def resume(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Resume the host and fail its VM back."""
    yield StepAnnouncement(
        f"Resume {HOST}",
        f"`hvc resume {HOST} --failback immediate` (Resume-ClusterNode -Failback Immediate) ends the maintenance.",
        f"{VM} is live-migrated back to {HOST}.",
    )
    await _without_reboot(
        stage,
        f"{HOST} is resumed",
        f"live-migrates {VM} back",
        lambda: perform(stage.hosts, op.Resume(HOST, "immediate")),
    )
    owner = (await stage.owner(VM)).name
    stage.narrator.check(owner == HOST, f"{VM} is back on {HOST}", f"{VM} stayed on {owner}")
    await stage.hosts.until_healthy(HEALTHY_S)


async def update_others(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Update the remaining hosts as Cluster-Aware Updating does."""
    yield StepAnnouncement(
        "Run the update",
        f"`hvc update {' '.join(OTHERS)}` repeats the three steps for each host, as Cluster-Aware Updating does.",
        "Only one host is away at a time, and the next one waits until the cluster is healthy. No VM reboots.",
    )
    await _without_reboot(
        stage,
        "The other hosts are updated",
        "drains each in turn and restarts its cluster service",
        lambda: rolling_update.update(stage.hosts, OTHERS, stage.narrator.note),
    )
