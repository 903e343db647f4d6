"""Locate the virtual disk of a VM, and open a temporary session to read or write it.

The LUN is unmasked for that session only while the session is open.
"""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Final

from hvcluster.v1 import san_pb2
from model.cluster.definition import GroupDefinition
from model.cluster.vocabulary import LunId
from orchestrator.driver.initiator import Session
from orchestrator.errors import Exit, Failure
from orchestrator.observe.observer import Observer
from runtime.rpc import channels

from .vm import is_off

PREFIX: Final = "iqn.2026-01.lab.hvcluster:export-"
CHUNK_BLOCKS: Final = 1_024
"""512 KiB a command, half of the most that the array takes at once."""
ASK_S: Final = 5.0


@dataclass(frozen=True, slots=True)
class VmDisk:
    """Where the VHD of a VM lies: `blocks` from block `first` of a LUN on, the last one being its footer."""

    vm: str
    lun: LunId
    first: int
    blocks: int


def find_vm(observer: Observer, vm: str) -> GroupDefinition:
    """The VM that is meant, whatever the case of its name. Raises Failure."""
    definitions = {group.name.lower(): group for group in observer.driver.definition.groups if not group.resources}
    group = definitions.get(vm.lower())
    if group is None:
        raise Failure(Exit.NOT_FOUND, f"there is no VM {vm!r}", f"there are {', '.join(sorted(definitions))}")
    return group


async def require_offline(observer: Observer, vm: str) -> GroupDefinition:
    """A VM that is offline and is to stay so. Raises Failure: no such VM, no node answers, it may write."""
    group = find_vm(observer, vm)
    row = (await observer.snapshot()).group(group.name)
    if row is None:
        raise Failure(Exit.UNREACHABLE, "no node answers", "see `hvc status`")
    if not is_off(row):
        text = f"{group.name} is {row.state.lower()}: it may write while its disk is read or written"
        raise Failure(Exit.REFUSED, text, f"take it offline first: `hvc offline {group.name}`")
    return group


async def offline_disk(observer: Observer, vm: str) -> VmDisk:
    """The disk of a VM that is offline. Raises Failure."""
    return await locate_disk(observer, await require_offline(observer, vm))


async def locate_disk(observer: Observer, group: GroupDefinition) -> VmDisk:
    """Where the disk of a VM lies, running or not. Raises Failure: the array does not say."""
    if (await observer.driver.addresses()).san is None:
        raise Failure(Exit.UNREACHABLE, "the array cannot be reached", "start it with `hvc start san`")
    lun = (await observer.snapshot()).lun(group.lun)
    if lun is None:
        raise Failure(Exit.UNREACHABLE, "the array does not say how large its LUNs are", "see `hvc status`")
    if group.extent is None:
        return VmDisk(group.name, group.lun, 0, lun.blocks)
    return VmDisk(group.name, group.lun, group.extent.disk_first, group.extent.disk_blocks)


@contextlib.asynccontextmanager
async def session(observer: Observer, lun: LunId) -> AsyncIterator[Session]:
    """A session of a name that nobody else has, which sees this LUN alone. Raises Failure."""
    address = (await observer.driver.addresses()).san
    if address is None:
        raise Failure(Exit.UNREACHABLE, "the array cannot be reached", "start it with `hvc start san`")
    admin = observer.san_stub(address)
    name = f"{PREFIX}{secrets.token_hex(4)}"
    mask = san_pb2.LunMaskRequest(lun=lun, initiator=name)
    shown = await channels.unary(admin.UnmaskLun, mask, ASK_S)
    if shown.reply is None or not shown.reply.ok:
        said = shown.detail if shown.reply is None else shown.reply.text
        raise Failure(Exit.REFUSED, f"the array does not show LUN {lun}: {said}", "see `hvc status`")
    try:
        async with Session(address, name, str(observer.driver.definition.paths[0])) as opened:
            yield opened
    finally:
        await channels.unary(admin.MaskLun, mask, ASK_S)
