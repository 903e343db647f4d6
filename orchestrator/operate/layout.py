"""Add and remove VMs, disks and shared volumes while the cluster runs (decision 0036).

All operations raise Failure if a name is unknown or the cluster refuses the request.
"""

from __future__ import annotations

import asyncio
import re
import shlex
from typing import Annotated, Final, TypeAlias

from hvcluster.v1 import node_pb2
from model.cluster.identity import volume_at
from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.errors import NOT_EMULATED, Exit, Failure, find
from model.lab.lab import format_size
from orchestrator.driver.driver import member
from orchestrator.driver.local import Local
from orchestrator.driver.state import Role
from orchestrator.observe.observer import POLL_S, Observer
from orchestrator.observe.snapshot import Snapshot

from . import luns
from .done import Done, Group
from .guest_lab import GuestLab
from .settings import lun_number
from .vm import bring_online

DEFAULT_SIZE: Final = "64 MiB"
ADDRESS_TIMEOUT_S: Final = 5.0
"""How long to wait for the switch to open a new VM's port. It polls the nodes every two seconds."""
_LUN: Final = re.compile(r"(?:cluster disk|lun)?\s*[0-9]+", re.IGNORECASE)

Storage: TypeAlias = Annotated[
    str, "A shared volume's name or a path on it, or a LUN as `4`, `LUN4` or `Cluster Disk 4`. `new` is a new LUN."
]


async def current(observer: Observer) -> Snapshot:
    """Return a snapshot of a lab whose VMs and disks can be changed. Raises Failure for a guest cluster."""
    if isinstance(observer.driver, GuestLab):
        text = "VMs and disks cannot be added, removed or moved in a guest cluster"
        remedy = "change the lab file and create the lab again"
        raise Failure(Exit.REFUSED, text, remedy, code=NOT_EMULATED)
    return await observer.poll_all()


def refuse_guest_node(observer: Observer, vm: str) -> None:
    """Raise Failure if a VM is a node of a guest cluster, which the lab file defines."""
    if isinstance(observer.driver, Local) and vm in observer.driver.guest_nodes:
        raise Failure(Exit.REFUSED, f"{vm} is a node of a guest cluster", "change the lab file instead")


def lun_of(snapshot: Snapshot, storage: str) -> LunId | None:
    """Return the LUN that a value of `Storage` names, or None for `new`. The LUN may not exist yet."""
    volumes = {each.name: each.lun for each in snapshot.definition.volumes}
    name = volume.name if (volume := volume_at(snapshot.definition.volumes, storage)) else storage
    if name.lower() not in map(str.lower, volumes):
        if name.lower() == "new":
            return None
        if _LUN.fullmatch(name.strip()):
            return LunId(lun_number(name))
    return volumes[find("disk or shared volume", name, volumes)]


async def send(observer: Observer, request: node_pb2.OperatorRequest) -> str:
    """Send a request that must not be repeated, and return the reply once the driver knows the new layout."""
    text = (await observer.request(request)).text
    await observer.poll_all()
    return text


async def add_vm(
    observer: Observer,
    name: Annotated[str, "The name of the new VM."],
    storage: Annotated[
        str, "Where the disk goes: a volume, a LUN or `new`. If empty, the volume with the most free space, or `new`."
    ] = "",
    size: Annotated[
        str, 'The size of the disk, such as "64 MiB". It is ignored for an existing LUN, which the disk fills.'
    ] = DEFAULT_SIZE,
    memory: Annotated[str, 'The memory size, such as "512 MiB".'] = "1 GiB",
    node: Annotated[str | None, "The first owner. Default: the node with the fewest VMs."] = None,
    start: Annotated[bool, "Bring the VM online, and wait until it runs."] = True,
    dynamic_disk: Annotated[bool, "Whether a disk on a volume takes only the space that the VM has written."] = False,
) -> Done:
    """Create a highly available VM with an empty disk, and start it unless `start` is false.

    Whatever an earlier user left on the disk is erased before the VM first starts.

    Raises:
        NOT_FOUND: The lab has no such node or volume.
        REFUSED: The name is invalid or taken, the storage is in use or full, the new VM failed to start, or the cluster
            has no quorum or is a guest cluster.
        USAGE: A size is invalid.
    """
    blocks, memory_mb = luns.blocks_of(size), min(luns.blocks_of(memory) * BLOCK_BYTES >> 20, 1 << 31)
    snapshot = await current(observer)
    owner = 0 if node is None else (await member(observer.driver, node, Role.NODE)).node
    spaces = snapshot.spaces()
    lun = lun_of(snapshot, storage or max(spaces, key=lambda volume: spaces[volume].free, default="new"))
    async with luns.provided(observer, snapshot, lun, blocks) as lun:
        request = node_pb2.AddVmRequest(
            name=name, lun=lun, blocks=blocks, memory_mb=memory_mb, node=owner, dynamic_disk=dynamic_disk
        )
        text = await send(observer, node_pb2.OperatorRequest(add_vm=request))
    if not start:
        return Done(text, "start it", f"hvc online {shlex.quote(name)}")
    try:
        await bring_online(observer, name)
    except Failure as error:
        raise Failure(error.status, f"{text}, but {error.text}", error.remedy, code=error.code) from None
    return Done(f"{text}; it is online{await _address(observer, name)}")


async def _address(observer: Observer, vm: str) -> str:
    for _ in range(int(ADDRESS_TIMEOUT_S / POLL_S)):
        if (address := (await observer.driver.addresses()).of(vm)) is not None:
            return f" at http://{address}/"
        await asyncio.sleep(POLL_S)
    return ", but the switch has not opened a port for it"


async def remove_vm(
    observer: Observer, name: Group, force: Annotated[bool, "Turn it off if it is running."] = False
) -> Done:
    """Remove a VM or role with its disk and checkpoints.

    A LUN that it had to itself returns to Available Storage.

    Raises:
        NOT_FOUND: The lab has no such group.
        REFUSED: It is running and `force` is not set, it is a node of a guest cluster, or the cluster has no quorum or
            is a guest cluster.
    """
    group = find("VM", name, (each.name for each in (await current(observer)).definition.groups))
    refuse_guest_node(observer, group)
    request = node_pb2.RemoveGroupRequest(group=group, force=force)
    return Done(await send(observer, node_pb2.OperatorRequest(remove_group=request)))


async def add_disk(
    observer: Observer,
    disk: Annotated[str, "A LUN as `4`, `LUN4` or `Cluster Disk 4`, or `new`. A missing LUN is created."] = "new",
    size: Annotated[str, 'The size of a LUN that is created, such as "64 MiB".'] = "1 GiB",
) -> Done:
    """Add a LUN to the cluster's Available Storage.

    Raises:
        NOT_FOUND: `disk` names neither a LUN nor a volume.
        REFUSED: The LUN is already in the cluster or belongs to other hosts, or the cluster has no quorum or is a guest
            cluster.
        USAGE: The size or the LUN number is invalid.
    """
    return await _add(observer, disk, size, None)


async def add_volume(
    observer: Observer,
    disk: Annotated[str, "A LUN as `4`, `LUN4` or `Cluster Disk 4`, or `new`. A missing LUN is created."] = "new",
    size: Annotated[str, 'The size of a LUN that is created, such as "64 MiB".'] = "1 GiB",
    name: Annotated[str, "The volume's name. If empty, a name such as Volume2."] = "",
) -> Done:
    """Add a LUN to the cluster as a Cluster Shared Volume.

    Raises:
        NOT_FOUND: `disk` names neither a LUN nor a volume.
        REFUSED: The LUN is in use, the name is invalid or taken, or the cluster has no quorum or is a guest cluster.
        USAGE: The size or the LUN number is invalid.
    """
    return await _add(observer, disk, size, name)


async def _add(observer: Observer, disk: str, size: str, volume: str | None) -> Done:
    blocks, snapshot = luns.blocks_of(size), await current(observer)
    lun = lun_of(snapshot, disk)
    blocks = blocks if lun is None else luns.sizes(snapshot).get(lun, blocks)
    if volume == "":
        taken = {each.name.lower() for each in snapshot.definition.volumes}
        volume = next(f"Volume{n}" for n in range(1, len(taken) + 2) if f"volume{n}" not in taken)
    async with luns.provided(observer, snapshot, lun, blocks) as lun:
        request = node_pb2.AddDiskRequest(lun=lun, volume=volume or "", blocks=blocks)
        text = await send(observer, node_pb2.OperatorRequest(add_disk=request))
    return Done(f"{text} ({format_size(blocks * BLOCK_BYTES)})")


async def remove_disk(
    observer: Observer,
    disk: Annotated[str, "A shared volume's name or a path on it, or a LUN as `4`, `LUN4` or `Cluster Disk 4`."],
) -> Done:
    """Remove an available disk or an empty shared volume from the cluster. Its LUN stays on the array.

    Raises:
        NOT_FOUND: The cluster has no such disk or volume.
        REFUSED: A VM, a role or the witness uses the disk, or the cluster has no quorum or is a guest cluster.
        USAGE: The LUN number is invalid.
    """
    if (lun := lun_of(await current(observer), disk)) is None:
        raise Failure(Exit.NOT_FOUND, f"there is no disk or shared volume {disk!r}", "see `hvc get luns`")
    request = node_pb2.RemoveDiskRequest(lun=lun)
    return Done(await send(observer, node_pb2.OperatorRequest(remove_disk=request)))
