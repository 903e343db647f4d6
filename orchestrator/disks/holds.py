"""Hold virtual disks through the cluster while a command reads or writes them (decision 0045)."""

import contextlib
import os
import secrets
from collections.abc import AsyncIterator
from dataclasses import dataclass

from model import operations as op
from model.cluster.holds import DiskHold, Purpose
from model.cluster.layout import Layout
from model.errors import Exit, Failure
from orchestrator.observe.observer import REQUEST_S, Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.done import no_progress
from orchestrator.operate.following import send_and_follow
from orchestrator.operate.requests import send
from orchestrator.operate.steps import Caller
from orchestrator.operate.storage.vm_disk import DiskChoice, VmDisk, locate_disks


@dataclass(frozen=True, slots=True)
class HeldDisks:
    """Disks, which stay in these places for as long as the cluster has `hold`."""

    disks: tuple[VmDisk, ...]
    hold: DiskHold


@contextlib.asynccontextmanager
async def holding(observer: Observer, choice: DiskChoice, purpose: Purpose) -> AsyncIterator[HeldDisks]:
    """Hold disks for the duration of the block. Raises Failure if the cluster refuses that.

    Also raises Failure after the block if the hold did not last, so whatever was read may be torn or another VM's.
    """
    holder = f"{purpose} {secrets.token_hex(4)} (pid {os.getpid()})"
    release = op.ReleaseDisk(choice.name, holder)
    try:
        await send(observer, op.HoldDisk(choice.name, holder, purpose))
        _, _, hold = await confirm(observer, choice.name, holder)
        yield HeldDisks(await locate_disks(observer, choice), hold)
    except BaseException:
        with contextlib.suppress(Failure):  # the next command that needs the disk says how to release it
            await send(observer, release)
        raise
    try:
        await send_and_follow(release, choice.name, Caller(observer, None, no_progress))  # it waits for any merge
    except Failure as error:
        raise (broken(choice.name) if error.code in ("not-held", "unknown-group", "unknown-disk") else error) from None


async def confirm(observer: Observer, vm: str, holder: str) -> tuple[Snapshot, Layout, DiskHold]:
    """Return the cluster's state with every change that was committed before this call, and the hold in it.

    Raises Failure if the hold has been broken.
    """
    known = observer.driver.known_layout

    def is_current(snapshot: Snapshot) -> bool:
        best = snapshot.best
        return snapshot.is_settled and best is not None and known.layout.version >= best.layout_version

    snapshot = await observer.until(is_current, f"the leader to confirm the hold on {vm}", REQUEST_S)
    layout = known.layout
    hold = next((hold for hold in layout.holds if hold.holder == holder), None)
    if hold is None:
        raise broken(vm)
    return snapshot, layout, hold


def broken(vm: str) -> Failure:
    """Return the failure of a command that has lost its hold."""
    text = f"this command lost its hold on the disk of {vm}: the disk was released, {vm} removed, or quorum forced"
    return Failure(Exit.REFUSED, text, "see `hvc log`, then run the command again")
