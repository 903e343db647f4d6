"""Operations on a virtual disk, which they name by its path. `AddDevice`, `SetVm` and `RemoveDevice` attach one."""

from typing import Annotated, TypeAlias

from model.cluster.identity import UNC_PATH

from .definition import MEASURED, Cli, Operation, Ref, Spec
from .storage import MIN_VHD_BYTES, blocks_of

_Vhd: TypeAlias = Annotated[
    str, Ref.VHD, "The virtual disk's path, or its file name if that is unique, or the LUN that it has to itself."
]
_LocalLun: TypeAlias = Annotated[int | None, MEASURED, "The LUN that the lab provides for a disk with a UNC path."]


def is_external_path(path: str) -> bool:
    """Return True for the UNC path of a .vhd or .vhdx file."""
    return UNC_PATH.fullmatch(path) is not None and path.lower().endswith((".vhd", ".vhdx"))


def vhd_blocks(size: str) -> int:
    """Return the blocks of a VHD whose guest sees `size`: one more, for the footer. Raises Failure USAGE."""
    return blocks_of(size, MIN_VHD_BYTES) + 1


class AddVhd(Operation):
    """Create an empty virtual disk that no VM uses yet (New-VHD).

    Attach it with `hvc add device VM HardDrive --set Path=PATH`. A drive that has this path already gets it at once.

    Raises:
        NOT_FOUND: The lab has no such volume.
        REFUSED: The file exists, the storage is in use or full, or the cluster has no quorum.
        USAGE: The size or the file name is invalid.
    """

    path: Annotated[
        str, Ref.DISK, "The path of a .vhd or .vhdx file on a volume, or its UNC path, or a volume, a LUN or `new`."
    ]
    size: Annotated[
        str, Ref.SIZE, 'The size, such as "64 MiB". It is ignored for an existing LUN, which the disk fills.'
    ] = "64 MiB"
    dynamic: Annotated[bool, "On a volume, take only the space that has been written."] = False
    local_lun: _LocalLun = None
    file_name: Annotated[str, "The name of the file, if only a volume or a LUN is given."] = ""

    SPEC = Spec(
        "volume",
        "add vhd",
        {"path": "C:/ClusterStorage/Volume1/data.vhdx", "size": "16MiB"},
        ("hvc add vhd C:/ClusterStorage/Volume1/data.vhdx --size 127GiB --dynamic", "hvc add vhd new --size 1GiB"),
        on_bare_hosts=True,
    )

    def _check_combination(self) -> None:
        vhd_blocks(self.size)


class GrowVhd(Operation):
    """Grow a virtual disk (Resize-VHD). Its VM may keep running if the disk is on a SCSI controller.

    Raises:
        NOT_FOUND: The cluster has no such disk.
        REFUSED: The disk would shrink, has checkpoints or fills a LUN, the volume is full, the VM is busy or saved, or
            the cluster has no quorum.
        USAGE: The size is invalid.
    """

    path: _Vhd
    size: Annotated[str, Ref.SIZE, 'The new size, such as "64 MiB".']
    local_lun: _LocalLun = None

    SPEC = Spec("volume", "vhd grow", {"path": "data.vhdx", "size": "32MiB"}, lasts=True, on_bare_hosts=True)

    def _check_combination(self) -> None:
        vhd_blocks(self.size)


class MoveVhd(Operation):
    """Move or rename one virtual disk, with its checkpoints. Its VM keeps running or stays off.

    Raises:
        NOT_FOUND: The cluster has no such disk or volume.
        REFUSED: The target is too small or in use, the VM is busy, the move failed or was cancelled, or the cluster has
            no quorum.
        USAGE: The LUN number or the file name is invalid.
    """

    path: _Vhd
    to: Annotated[
        str,
        Ref.DISK,
        Cli(metavar="TARGET"),
        "The path of a .vhd or .vhdx file on a volume, or its UNC path, or a volume, a LUN or `new`.",
    ]
    file_only: Annotated[bool, "Leave the old path in the VM's drive, as Move-Item does. The VM must be off."] = False
    source_lun: Annotated[int | None, MEASURED, "The LUN that had the disk when it was measured."] = None
    blocks: Annotated[int, MEASURED, "The size of the disk."] = 0
    local_lun: _LocalLun = None

    SPEC = Spec(
        "volume",
        "vhd move",
        {"path": "data.vhdx", "to": "C:/ClusterStorage/Volume1/old/data.vhdx"},
        lasts=True,
        on_bare_hosts=True,
    )


class RemoveVhd(Operation):
    """Delete a virtual disk. Its data is lost.

    The drive of a VM that is off keeps the path. That VM cannot start until a disk is at the path again.

    Raises:
        NOT_FOUND: The cluster has no such disk.
        REFUSED: The disk's VM runs, is saved or has a checkpoint of it, or the cluster has no quorum.
    """

    path: _Vhd

    SPEC = Spec("volume", "remove vhd", {"path": "data.vhdx"}, on_bare_hosts=True)
