"""Limits and range checks for SCSI commands, and the command names used in the journal."""

from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES
from model.storage.scsi import (
    MAX_TRANSFER_BLOCKS,
    CompareAndWrite,
    Describe,
    DeviceCommand,
    GetLbaStatus,
    OrWrite,
    PersistentReserveIn,
    PersistentReserveOut,
    Prefetch,
    PreventRemoval,
    Read,
    ReadCapacity,
    ReleaseUnit,
    ReserveOut,
    ReserveUnit,
    ResetNexus,
    Result,
    SetCapacity,
    StartStop,
    SynchronizeCache,
    TestUnitReady,
    Unmap,
    Verify,
    Write,
    WriteSame,
)

from .sense import INVALID_FIELD, OUT_OF_RANGE

MAX_WRITE_SAME_BLOCKS: Final = 32_768  # 16 MiB per command
MAX_UNMAP_EXTENTS: Final = 256  # per command
MAX_OUTSTANDING_COMMANDS: Final = 1_024  # per session, enough for 20 VMs on a node; further commands get BUSY
MAX_NEXUSES: Final = 1_024  # 64 nodes with 16 ports each; limits the memory that other initiators can use
MAX_INITIATORS: Final = 256  # per LUN: 64 nodes, each renamed a few times

_NAMES: Final[dict[type[DeviceCommand], str]] = {
    TestUnitReady: "TEST UNIT READY",
    ReadCapacity: "READ CAPACITY",
    SetCapacity: "MODE SELECT",
    Read: "READ",
    Write: "WRITE",
    SynchronizeCache: "SYNCHRONIZE CACHE",
    CompareAndWrite: "COMPARE AND WRITE",
    PersistentReserveIn: "PERSISTENT RESERVE IN",
    OrWrite: "ORWRITE",
    Verify: "VERIFY",
    WriteSame: "WRITE SAME",
    Unmap: "UNMAP",
    Prefetch: "PRE-FETCH",
    GetLbaStatus: "GET LBA STATUS",
    StartStop: "START STOP UNIT",
    PreventRemoval: "PREVENT ALLOW MEDIUM REMOVAL",
    ReserveUnit: "RESERVE (6)",
    ReleaseUnit: "RELEASE (6)",
    ResetNexus: "RESET NEXUS",
}
NEEDS_MEDIUM: Final = frozenset(
    {
        TestUnitReady,
        ReadCapacity,
        SetCapacity,
        Read,
        Write,
        SynchronizeCache,
        CompareAndWrite,
        OrWrite,
        Verify,
        WriteSame,
        Unmap,
        Prefetch,
        GetLbaStatus,
    }
)
"""Commands that fail with NOT READY while the medium is ejected."""
_ACTION_NAMES: Final[dict[ReserveOut, str]] = {
    action: f"PERSISTENT RESERVE OUT {action.name.replace('_', ' ')}" for action in ReserveOut
}


def name_of(command: DeviceCommand) -> str:
    """Return the command's SCSI name, including the service action for PERSISTENT RESERVE OUT."""
    if type(command) is PersistentReserveOut:
        return _ACTION_NAMES[command.action]
    if type(command) is Describe:
        return command.topic.value
    return _NAMES[type(command)]


def extent_of(command: DeviceCommand) -> tuple[int, int]:
    """Return the LBA and block count that a command addresses, or (0, 0) if it has no single extent."""
    if isinstance(command, Read | Verify | WriteSame | Prefetch):
        return command.lba, command.blocks
    if isinstance(command, Write | CompareAndWrite | OrWrite):
        return command.lba, len(command.data) // BLOCK_BYTES
    if isinstance(command, Unmap) and len(command.extents) == 1:
        return command.extents[0]
    return 0, 0


def check_extent(lba: int, blocks: int, size: int, limit: int = MAX_TRANSFER_BLOCKS) -> Result | None:
    """Return the error for an extent on a LUN of `size` blocks, or None if it is valid. A length of zero is valid."""
    if blocks < 0 or blocks > limit or lba < 0:
        return INVALID_FIELD
    if lba + blocks > size:
        return OUT_OF_RANGE
    return None
