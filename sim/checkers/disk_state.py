"""The checkers' model of a virtual disk: plain maps of sectors, without layers."""

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from model.cluster.vocabulary import LunId
from model.storage.journal import decode
from sim.world.medium import ZEROS
from sim.world.overwriter import STAMP

from .stored_disk import CURRENT, StoredDisk

if TYPE_CHECKING:
    from sim.world.interface import VmInstance


@dataclass(slots=True)
class DiskContents:
    """The sectors that are not blank, the length of the journal in them, and its last acknowledged record."""

    sectors: dict[int, bytes] = field(default_factory=dict)
    records: int = 0
    acknowledged: int = 0

    def copy(self) -> DiskContents:
        return DiskContents(dict(self.sectors), self.records, self.acknowledged)

    def sector(self, number: int) -> bytes:
        return self.sectors.get(number, ZEROS)


class DiskState:
    """What one disk must contain, and who may change it."""

    def __init__(self, name: str, anchor: tuple[LunId, int]) -> None:
        self.name = name
        self.anchor = anchor
        self.stored: StoredDisk | None = None  # None until it is formatted, and once its blocks are reused
        self.views = {CURRENT: DiskContents()}
        self.removed = False
        self.overwritten = False  # another disk took some of its blocks after it was removed
        self.orders: set[int] = set()  # the orders that it has committed
        self.fence = 0  # the newest fencing token with which an instance got the disk
        self.last_instance = 0  # the fencing token of the last guest that ran on these contents
        self.keys: dict[int, int] = {}  # key on a volume -> the newest fencing token that wrote with that key

    @property
    def current(self) -> DiskContents:
        """The contents that a guest sees. A restore replaces this object."""
        return self.views[CURRENT]

    def describe(self, view: int) -> str:
        return self.name if view == CURRENT else f"checkpoint {view} of {self.name}"


@dataclass(slots=True)
class CheckedDisk:
    """One instance's use of one disk.

    Attributes:
        token: The fencing token of the instance, or of the order that attached or moved the disk.
        contents: The contents that the instance last changed. Its replies may arrive after a successor's restore.
        unwritten: The sectors that its guest has sent, and that the disk does not show yet.
    """

    vm: VmInstance
    disk: DiskState
    token: int
    contents: DiskContents
    unwritten: dict[int, bytes] = field(default_factory=dict)

    @property
    def is_current(self) -> bool:
        """Whether the disk is still this instance's. A fenced one may read anything, but can write nothing."""
        return self.token >= self.disk.fence and not self.disk.removed


def describe_sector(data: bytes) -> str:
    """Say which write a sector's contents come from."""
    if data.startswith(STAMP):
        return data.decode(errors="replace").rstrip()
    if (record := decode(data)) is not None:
        return f"record {record.sequence} with fencing token {record.fencing_token}"
    return "zeros" if data == ZEROS else "data that no guest wrote"
