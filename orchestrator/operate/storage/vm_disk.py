"""Locate virtual disks, and open a temporary session to read or write them.

The LUN is unmasked for that session only while the session is open.
"""

import contextlib
import secrets
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Final

from hvcluster.v1 import san_pb2
from model import operations as op
from model.cluster import identity
from model.cluster.definition import FIRST_DRIVE, Role, VirtualDisk
from model.cluster.missing_files import file_problem
from model.cluster.vocabulary import LunId
from model.errors import Exit, Failure
from model.storage.layers import LayerTree
from model.storage.location import initial_tree
from model.values import replace
from orchestrator.driver.initiator import ArraySession
from orchestrator.observe.documents.disk_tables import vhd_blocks
from orchestrator.observe.observer import Observer
from runtime.process.config import COPY_INITIATOR_PREFIX
from runtime.rpc import channels

TIMEOUT_S: Final = 5.0


@dataclass(frozen=True, slots=True)
class DiskChoice:
    """The disks that a command names: all those of `vm`, or `only` the one with this id.

    `name` is the VM's name, or the path of a detached disk.
    """

    name: str
    vm: Role | None
    only: int | None = None


@dataclass(frozen=True, slots=True)
class VmDisk:
    """A virtual disk as the cluster database has it.

    Attributes:
        user: The name of its VM, or its path if it is detached.
        path: Its full path.
        definition: Its entry in the layout.
        blank: Its tree if it was never used. Otherwise, the anchor of this tree has the real one.
        was_opened: A node has found the disk in this place.
        used: The blocks that it takes on its volume.
    """

    user: str
    path: str
    definition: VirtualDisk
    blank: LayerTree
    was_opened: bool = False
    used: int = 0

    @property
    def lun(self) -> LunId:
        """The LUN that holds all its layers."""
        return self.definition.lun

    @property
    def title(self) -> str:
        """The words for the disk in a message."""
        return f"the disk of {self.user}" if self.definition.drive == FIRST_DRIVE else self.path


def find_vm(observer: Observer, vm: str) -> Role:
    """Return the VM with this name, ignoring case. Raises Failure NOT_FOUND."""
    definitions = {group.name: group for group in observer.driver.definition.groups if not group.resources}
    return definitions[observer.driver.known_layout.find("VM", vm, definitions)]


async def choose_disks(observer: Observer, name: str) -> DiskChoice:
    """Return the disks of the VM with this name, or the disk with this path or file name. Raises Failure NOT_FOUND."""
    cluster = (await observer.poll()).definition
    is_vm = any(group.name.lower() == name.lower() for group in cluster.groups)
    if is_vm or not name.lower().endswith((".vhd", ".vhdx")):
        role = find_vm(observer, name)
        if problem := file_problem(role):
            raise Failure(Exit.NOT_FOUND, f"{role.name} lacks a disk: {problem}", "create it with `hvc add vhd`")
        return DiskChoice(role.name, role)
    vm, disk = op.vhd_named(cluster, name)
    return DiskChoice(identity.vhd_path(cluster, disk) if vm is None else vm.name, vm, disk.id)


async def locate_disks(observer: Observer, choice: DiskChoice) -> tuple[VmDisk, ...]:
    """Return where the chosen disks are now. Raises Failure if they are gone or the array does not respond."""
    await observer.san_address()
    snapshot = await observer.poll()
    cluster = snapshot.definition
    views = snapshot.vhds()
    found = []
    for vm, disk in cluster.virtual_disks():
        if _vm_identity(vm) != _vm_identity(choice.vm) or choice.only not in (None, disk.id):
            continue
        blocks = vhd_blocks(snapshot, disk)
        if blocks is None:
            raise Failure(Exit.UNREACHABLE, f"the array did not report the size of LUN {disk.lun}", "see `hvc status`")
        if disk.id not in views:
            raise Failure(Exit.UNREACHABLE, f"no node has reported the disks of {choice.name}", "see `hvc status`")
        path = identity.vhd_path(cluster, disk, choice.name)
        blank = replace(initial_tree(disk), blocks=blocks - 1)
        if vm is not None or path == choice.name:
            found.append(VmDisk(choice.name, path, disk, blank, views[disk.id].opened, views[disk.id].used))
    if not found:
        raise Failure(Exit.REFUSED, f"another operator has removed or changed {choice.name}", "see `hvc get vhd`")
    return tuple(found)


def _vm_identity(vm: Role | None) -> tuple[str, int] | None:
    return None if vm is None else (vm.name, vm.id)


@contextlib.asynccontextmanager
async def session(observer: Observer, lun: LunId) -> AsyncIterator[ArraySession]:
    """Open a session under a unique initiator name, with access only to `lun`. Raises Failure."""
    address = await observer.san_address()
    admin = observer.san_stub(address)
    name = f"{COPY_INITIATOR_PREFIX}{secrets.token_hex(4)}"
    mask = san_pb2.LunMaskRequest(lun=lun, initiator=name)
    result = await channels.unary(admin.UnmaskLun, mask, TIMEOUT_S)
    if result.reply is None or not result.reply.ok:
        reason = result.detail if result.reply is None else result.reply.text
        raise Failure(Exit.REFUSED, f"cannot unmask LUN {lun}: {reason}", "see `hvc status`")
    try:
        async with ArraySession(address, name, str(observer.driver.definition.paths[0])) as opened:
            yield opened
    finally:
        await channels.unary(admin.MaskLun, mask, TIMEOUT_S)
