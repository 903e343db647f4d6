"""Checks writes to the witness: one vote per term, terms that never decrease, and no rollback to older entries.

The checkers read the LUN of a disk witness, or the file of a file share or cloud witness, just as a node would after
winning arbitration. The database image on a disk witness must also be complete.
"""

import struct
import zlib
from typing import TYPE_CHECKING, ClassVar, Protocol

from model.cluster.definition import WitnessResource
from model.cluster.force_epochs import epoch_of
from model.cluster.vocabulary import BLOCK_BYTES, NO_NODE, LunId, NodeId
from model.cluster.votes import Configuration
from model.storage.scsi import Nexus
from node.core.quorum.disk_witness_layout import RECORD_MAGIC, Header, decode_snapshot, record_bytes
from node.core.quorum.file_arbitration import Tag, TagRecord
from sim.world.medium import SparseMedium

if TYPE_CHECKING:
    from collections.abc import Callable

    from sim.world.interface import InvariantViolation


class WitnessContents(Protocol):
    """The contents of any kind of witness, as needed by the Raft and vote checkers."""

    has_copy: ClassVar[bool]
    """True if the witness stores a copy of the log."""

    @property
    def votes(self) -> dict[int, NodeId]:
        """The node that the witness voted for in each term."""
        ...

    @property
    def last(self) -> tuple[int, int]:
        """Term and index of the newest entry that the witness records."""
        ...

    def held(self, index: int, term: int) -> bool:
        """Return True if the witness counts toward the quorum for this entry."""
        ...


class FileWitnessChecker:
    """Checks each version of the file on a file share or cloud witness."""

    has_copy: ClassVar[bool] = False

    def __init__(self, violation: Callable[[str], InvariantViolation]) -> None:
        self._violation = violation
        self._record = TagRecord.blank()
        self._tags: dict[int, Tag] = {}  # newest tag of each force epoch
        self.votes: dict[int, NodeId] = {}

    @property
    def last(self) -> tuple[int, int]:
        return self._record.tag

    def held(self, index: int, term: int) -> bool:
        """Return True if the witness's tag reached this entry during the force epoch of `term`."""
        return (term, index) <= self._tags.get(epoch_of(term), (0, 0))

    def written(self, data: bytes) -> None:
        """Check a new version of the file."""
        old, new = self._record, TagRecord.decode(data)
        if new is None:
            raise self._violation("the witness file was overwritten with invalid data")
        if new.term < old.term:
            raise self._violation(f"the witness went back from term {old.term} to {new.term}")
        if new.tag < old.tag:
            raise self._violation(f"the witness's tag decreased from {old.tag} to {new.tag}")
        if new.vote and self.votes.setdefault(new.term, new.vote) != new.vote:
            raise self._violation(f"the witness voted for {self.votes[new.term]} and for {new.vote} in term {new.term}")
        self._record = new
        self._tags[epoch_of(new.tag_term)] = new.tag


_HEAD = struct.Struct(">IQQQ")  # record header: magic, epoch, index, term


class DiskWitnessChecker:
    """Checks each write to a disk witness."""

    has_copy: ClassVar[bool] = True

    def __init__(self, violation: Callable[[str], InvariantViolation]) -> None:
        self._violation = violation
        self._header: Header | None = None
        self._last = (0, 0)  # term and index of the newest entry
        self._split = (0, 0)  # the block after the last append, and the bytes of its last record that are still to come
        self._stored: dict[int, dict[int, int]] = {}  # force epoch -> index -> term, for every entry ever stored
        self._snapshot_index: dict[int, int] = {}  # by force epoch
        self._given_up: dict[Nexus, int] = {}  # failed path -> time it failed
        self._newest: tuple[int, Nexus | None] = (0, None)  # time and nexus of the last write
        self.votes: dict[int, NodeId] = {}

    @property
    def last(self) -> tuple[int, int]:
        return self._last

    def held(self, index: int, term: int) -> bool:
        """Return True if the entry, or a snapshot covering it, was stored during the force epoch of `term`."""
        epoch = epoch_of(term)
        return index <= self._snapshot_index.get(epoch, 0) or self._entries(epoch).get(index) == term

    def _entries(self, epoch: int) -> dict[int, int]:
        return self._stored.setdefault(epoch, {})

    def written(self, lba: int, data: bytes, medium: SparseMedium) -> None:
        """Check blocks that are about to be written."""
        if lba == 0:
            header = Header.decode(data[:BLOCK_BYTES])
            if header is None:
                raise self._violation("the witness header was overwritten with invalid data")
            self._new_header(header, medium)
        elif self._header is not None and self._header.start <= lba < self._header.log_start:
            if medium.read(lba, len(data) // BLOCK_BYTES) != data:
                raise self._violation(f"image {self._header.epoch} of the witness, which is in use, was overwritten")
        elif self._header is not None and self._header.log_start <= lba < self._header.end:
            self._appended(self._header, lba, data)

    def executed(self, now: int, nexus: Nexus) -> None:
        """Check that a write on an abandoned path is never executed after a newer write (decision 0006)."""
        given_up = self._given_up.get(nexus)
        if given_up is not None and self._newest[0] > given_up and self._newest[1] != nexus:
            raise self._violation(f"an abandoned write to the witness on {nexus} was executed after a newer one")
        self._newest = (now, nexus)

    def path(self, now: int, nexus: Nexus, up: bool) -> None:
        """Record that a node logged in on a path, or abandoned the path and its outstanding commands."""
        if up:
            self._given_up.pop(nexus, None)
        else:
            self._given_up[nexus] = now

    def _new_header(self, new: Header, medium: SparseMedium) -> None:
        old = self._header
        if old is not None and (new.term, new.epoch) < (old.term, old.epoch):
            raise self._violation(f"the witness went back from term {old.term} to {new.term} (image {new.epoch})")
        if new.vote and self.votes.setdefault(new.term, new.vote) != new.vote:
            raise self._violation(f"the witness voted for {self.votes[new.term]} and for {new.vote} in term {new.term}")
        self._header = new
        if new.snapshot_bytes and (old is None or new.voted(0, NO_NODE) != old.voted(0, NO_NODE)):
            last = max(medium.used(range(new.start, new.end)), default=new.start)
            end = min(new.end, last + 2)  # the last bytes of a record's checksum may be zeros in the next block
            self._new_image(new, medium.read(new.start, end - new.start))

    def _new_image(self, header: Header, area: bytes) -> None:
        snapshot = decode_snapshot(header, area[: header.snapshot_bytes])
        if snapshot is None:
            raise self._violation(f"the witness header points to image {header.epoch}, which does not exist")
        last = (snapshot.term, snapshot.index)
        force_epoch = epoch_of(header.term)
        entries = self._entries(force_epoch)
        offset = (header.log_start - header.start) * BLOCK_BYTES
        while (found := _record(area, offset)) is not None and found[0] == header.epoch and found[1] == last[1] + 1:
            last = (found[2], found[1])
            entries[found[1]] = found[2]
            offset += found[3]
        if last < self._last:
            raise self._violation(
                f"image {header.epoch} of the witness ends at {last[0]}:{last[1]}, "
                f"the one before it at {self._last[0]}:{self._last[1]}"
            )
        self._last = last
        self._snapshot_index[force_epoch] = max(self._snapshot_index.get(force_epoch, 0), snapshot.index)

    def _appended(self, header: Header, lba: int, data: bytes) -> None:
        """Check records appended to the current image. A long append takes several writes, which can split a record."""
        next_lba, rest = self._split
        offset = rest if lba == next_lba else 0
        entries = self._entries(epoch_of(header.term))
        while (found := _record(data, offset)) is not None:
            epoch, index, term, size = found
            if epoch != header.epoch:
                raise self._violation(f"a record of image {epoch} was written into image {header.epoch} of the witness")
            if index > self._last[1] + 1:
                raise self._violation(f"the witness is missing entries between {self._last[1]} and {index}")
            if index == self._last[1] + 1:
                self._last = (term, index)
            elif entries.get(index, term) != term:
                raise self._violation(f"entry {index} on the witness was overwritten by another")
            entries[index] = term
            offset += size
        self._split = (lba + len(data) // BLOCK_BYTES, max(0, offset - len(data)))


class WitnessCheckers:
    """One checker for each witness that a cluster has had. A replaced witness keeps its contents and its checker."""

    def __init__(self, first: WitnessResource | None, violation: Callable[[str], InvariantViolation]) -> None:
        self.first = first
        self._violation = violation
        self.disks: dict[LunId, DiskWitnessChecker] = {}
        self._files: dict[WitnessResource, FileWitnessChecker] = {}
        self._none = DiskWitnessChecker(violation)
        self.named(first)

    def named(self, resource: WitnessResource | None) -> WitnessContents:
        """Return the checker of a witness, and start to check the witness if it is new."""
        if resource is None:
            return self._none
        if resource.lun is None:
            return self.file(resource)
        if resource.lun not in self.disks:
            self.disks[resource.lun] = DiskWitnessChecker(self._violation)
        return self.disks[resource.lun]

    def file(self, resource: WitnessResource) -> FileWitnessChecker:
        """Return the checker of a file share or cloud witness."""
        if resource not in self._files:
            self._files[resource] = FileWitnessChecker(self._violation)
        return self._files[resource]

    def of(self, configuration: Configuration) -> WitnessContents:
        """Return the only witness whose vote counts in a voter set."""
        return self.named(configuration.named_witness(self.first))


def _record(data: bytes, offset: int) -> tuple[int, int, int, int] | None:
    """Return the epoch, index, term and size of the record at `offset`, or None if there is none."""
    size = record_bytes(data, offset)
    if size is None:
        return None
    head = data[offset : offset + _HEAD.size + 8]
    if zlib.crc32(head) != struct.unpack_from(">I", data, offset + len(head))[0]:
        return None
    magic, epoch, index, term = _HEAD.unpack_from(data, offset)
    assert magic == RECORD_MAGIC
    return epoch, index, term, size
