"""Writes a VM to one file, and restores it from there on whatever hardware there is.

The VM is offline for that and no longer; how long its clients wait is measured by one of them. A checkpoint that fails
or is interrupted changes nothing. What a restore refuses, it refuses before the VM is taken offline.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from model.storage import vhd
from model.storage.damage import Damage, describe_damage
from model.storage.journal import JournalBroken, TailSearch, capacity, genesis
from orchestrator.clients.probe import Probe
from orchestrator.errors import Exit, Failure
from orchestrator.observe.observer import POLL_S, Observer
from orchestrator.operate.guest_quorum import require_quorum_without
from orchestrator.operate.vm import bring_online, state, take_offline
from orchestrator.operate.vm_disk import find_vm, locate_disk

from . import vhd_copy
from .vhd_file import Image, new, opened

FIRST_ANSWER_S: Final = 1.0
"""How long a first answer is waited for; a VM that gives none has no clients that could miss it."""
RESTARTED_S: Final = 2.0
"""A VM that has failed for so long is not restarted any more: RestartDelay is 500 ms."""
LAST_ANSWER_S: Final = 15.0
"""The virtual switch hears of a VM that is online within a heartbeat; a busy machine takes longer."""

Percent = Callable[[int], None]


@dataclass(slots=True)
class Downtime:
    """What a client saw of a VM that was offline for a while. `online`: whether it was brought online again.

    `seconds`: how long it was without the VM; None: it was so before, or still is. `before`, `after`: how many records
    the VM's journal had in the last answer before, and in the first one after, the VM's own record of going on not
    counted; None: no answer.
    """

    online: bool
    seconds: float | None = None
    before: int | None = None
    after: int | None = None


async def checkpoint(observer: Observer, vm: str, file: Path, percent: Percent, *, force: bool) -> tuple[int, Downtime]:
    """Write the disk of a VM to a file, whole or not at all; returns its bytes. `force`: over one that is there.

    Raises Failure: no such VM, a file that cannot be made, an array or a cluster that does not answer.
    """
    group = find_vm(observer, vm)

    def require_free() -> None:
        if file.exists() and not force:
            raise Failure(Exit.REFUSED, f"{file} is there already", "name another file, or replace it with --force")

    require_free()
    await locate_disk(observer, group)
    part = file.with_name(f"{file.name}.{secrets.token_hex(4)}.part")
    with new(part) as descriptor:
        async with _away(observer, group.name) as absence:
            size = await vhd_copy.fill(observer, group.name, descriptor, percent)
            require_free()  # again: the copy can take minutes
            part.replace(file)  # now: what keeps the VM from coming back is no reason to lose its checkpoint
    return size, absence


async def restore(observer: Observer, vm: str, file: Path, percent: Percent) -> tuple[int, Downtime]:
    """Replace the disk of a VM by that of a file, and bring it online; returns the bytes of the disk.

    What was written since is gone. If it fails while the disk is written, the VM stays offline.

    Raises Failure: no such VM, a file that is damaged, too large or another VM's; a guest cluster that would be lost;
    an array or a cluster that does not answer; a VM that does not start from that disk.
    """
    group = find_vm(observer, vm)
    disk = await locate_disk(observer, group)
    with opened(file) as image:
        vhd_copy.fit(disk, image, file)
        others = (each.name for each in observer.driver.definition.groups if each.name != group.name)
        owner = next((name for name in others if vhd.disk_id(name) == image.footer.unique_id), None)
        if owner is not None:
            raise Failure(Exit.REFUSED, f"{file} is the disk of {owner}, and {group.name} does not start from it")
        if (problem := _start_problem(image, group.name)) is not None:
            text = f"{group.name} does not start from {file}: {problem}"
            raise Failure(Exit.REFUSED, text, f"name another file that `hvc checkpoint vm {group.name}` wrote")
    await require_quorum_without(observer, group.name)
    begun = False

    def told(done: int) -> None:
        nonlocal begun
        begun = True
        percent(done)

    async with _away(observer, group.name, lambda: not begun, starts=True) as absence:
        try:
            size = await vhd_copy.load(observer, group.name, file, told)
        except (Failure, asyncio.CancelledError) as error:
            if not begun:
                raise
            why = error.text if isinstance(error, Failure) else "interrupted"
            text = f"{why}; {group.name} has part of a disk, and stays offline"
            raise Failure(Exit.FAILED, text, f"restore it again: `hvc restore vm {group.name} {file}`") from None
    return size, absence


def _start_problem(image: Image, vm: str) -> str | None:
    """Why a VM would not start from a disk, judged as the VM itself does; None when it would."""
    records = capacity(image.blocks + 1)  # the footer comes behind the image
    if not records:
        return None  # the whole journal lies behind the image, where the disk is blank
    search, found = TailSearch(genesis(vm), records), None
    while found is None:
        found = search.feed(image.read(*search.next_read()))
    if isinstance(found, JournalBroken):
        return found.reason
    return describe_damage(found.tail.damage) if found.tail.damage & Damage.SYSTEM else None


@contextlib.asynccontextmanager
async def _away(
    observer: Observer, vm: str, intact: Callable[[], bool] = lambda: True, *, starts: bool = False
) -> AsyncIterator[Downtime]:
    """Have a VM offline for a while. One that was offline or has failed stays so, unless it `starts` afterwards.

    `intact`: whether it can be brought back if what is done meanwhile fails. Raises Failure.
    """
    given_up = not starts and await _given_up(observer, vm)
    wanted = (await state(observer, vm)).desired_online
    absence = Downtime(online=(wanted and not given_up) or starts)
    addresses = (await observer.driver.addresses()).vms
    async with Probe({name: there for name, there in addresses.items() if name == vm}, write=False) as client:
        seen = client.stats.get(vm)
        served = seen is not None and wanted and await client.until_acknowledged(vm, 0.0, FIRST_ANSWER_S)
        leaving = asyncio.create_task(take_offline(observer, vm) if wanted else asyncio.sleep(0), name="offline")
        try:
            await asyncio.shield(leaving)
            if seen is not None and served:
                absence.before = seen.sequence
            yield absence
        except BaseException:
            await asyncio.wait((leaving,))  # or the VM could go offline after it was brought online again
            if wanted and not given_up and intact():
                await bring_online(observer, vm)
            raise
        if not absence.online:
            return
        await bring_online(observer, vm)
        if seen is not None and await client.until_acknowledged(vm, time.monotonic(), LAST_ANSWER_S):
            absence.after = seen.sequence - 1
            absence.seconds = seen.longest.seconds if served and seen.longest is not None else None


async def _given_up(observer: Observer, vm: str) -> bool:
    """Whether a VM has failed and the cluster does not restart it. Raises Failure."""
    end = time.monotonic() + RESTARTED_S
    while (await state(observer, vm)).state == "FAILED":
        if time.monotonic() >= end:
            return True
        await asyncio.sleep(POLL_S)
    return False
