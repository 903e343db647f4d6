"""How a VM reacts to the state of its Cluster Shared Volume on this node.

While the volume is paused, the VM waits as it would for a slow disk. Once the volume is lost, a running VM is
Paused-Critical for the storage resiliency period, and is then turned off. Before Windows Server 2016 that period is 0.

Source: Microsoft's Failover Clustering blog, "Virtual Machine Storage Resiliency in Windows Server 2016".
"""

from model.cluster.vocabulary import Instant
from model.history.facts import FactKind
from node.core.interface.effects import StopVm, SuspendVm
from node.core.interface.outbox import Outbox

from .group_run import Phase, Run
from .volume_state import MountState, VolumeMount


def follow_mount(now: Instant, run: Run, volume: str, mount: VolumeMount, resiliency_us: int, out: Outbox) -> None:
    """Hold, pause, resume or turn off a VM according to `mount`, the state of the volume named `volume`."""
    if run.ended_by_volume or not run.boots or not run.may_write:
        return
    was_critical = run.lacks_disk
    reason = f"{volume} is accessible again"
    if mount.state is MountState.INIT:
        reason = f"{volume} is not accessible: {mount.problem}"
        lost_at = now if run.volume_lost_at is None else run.volume_lost_at
        if run.phase is not Phase.RUNNING or now - lost_at >= resiliency_us:
            run.ended_by_volume = True
            out.add(StopVm(run.group, run.fencing_token, False, reason))
            return
        run.volume_lost_at = lost_at
    else:
        run.volume_lost_at = None
    if run.phase is Phase.RUNNING and run.awaits_volume != mount.holds_io:
        run.awaits_volume = mount.holds_io
        out.add(SuspendVm(run.group, run.fencing_token, run.halted))
    record_critical(run, reason, out, was_critical=was_critical)


def record_critical(run: Run, reason: str, out: Outbox, *, was_critical: bool) -> None:
    """Record that a VM has become Paused-Critical for lack of its disk, or has resumed, if that has changed."""
    if run.lacks_disk != was_critical:
        kind = FactKind.VM_PAUSED_CRITICAL if run.lacks_disk else FactKind.VM_RESUMED
        out.fact(kind, reason, group=run.group, fencing_token=run.fencing_token)
