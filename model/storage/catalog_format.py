"""The bytes of a LUN's label and catalog, and a reader for a LUN at rest (decision 0070).

    block 0   1                              FIRST_EXTENT or OWN_LUN_ANCHOR
    | label | half 0         | half 1        | extents

One half holds the catalog as compressed JSON. A writer fills the other half, and commits it with COMPARE AND WRITE on
the label, which has the catalog's checksum. So a torn write leaves the last committed catalog.
"""

import hashlib
import struct
import zlib
from collections.abc import Callable
from typing import Final

from model.cluster.vocabulary import BLOCK_BYTES, FIRST_EXTENT, HEADER_BLOCKS, OWN_LUN_ANCHOR, LunId
from model.formats import upgrades
from model.formats.canonical_json import Malformed, dump
from model.formats.version import USE_NEWER_VERSION
from model.values import Value, replace

from .catalog import Catalog, CatalogError, ListedDisk, after_moves, check_catalog, check_disks, damaged
from .disk_format import sealed

VOLUME_FORMAT: Final = 1
"""The version of the binary layout of the label, the catalog and the anchors. `upgrades` reads the catalog's JSON."""
LABEL_LBA: Final = 0
MAX_JSON_BYTES: Final = 256 << 20

_MAGIC: Final = b"HVCLABEL"
_LABEL: Final = struct.Struct(">8sH16sH?IQQBI16s434x")  # magic, format, the fields of the label
_STAMP: Final = struct.Struct(">Q")
_PAYLOAD_BYTES: Final = BLOCK_BYTES - _STAMP.size


class Label(Value):
    """Block 0 of a LUN that holds virtual disks.

    Attributes:
        lab, lun: Where the LUN was last used (see `lab_signature`). Its ids and tokens mean nothing anywhere else.
        shared: The LUN is a Cluster Shared Volume.
        mount: The token with which a cluster database has taken the LUN. An earlier force epoch may change nothing.
        revision: The state of that database which the catalog reflects.
        attempt: The number of writers that have begun. Each stamps its blocks with its number.
        half, length, checksum: The committed catalog. `length` is in bytes, and 0 before the first commit.
    """

    lab: bytes
    lun: LunId
    shared: bool
    mount: int = 0
    revision: int = 0
    attempt: int = 0
    half: int = 0
    length: int = 0
    checksum: bytes = bytes(16)

    def encode(self) -> bytes:
        """Return the label as one block."""
        owner = (self.lab, self.lun, self.shared, self.mount, self.revision)
        return sealed(_LABEL.pack(_MAGIC, VOLUME_FORMAT, *owner, self.attempt, self.half, self.length, self.checksum))

    @staticmethod
    def decode(block: bytes) -> Label | None:
        """Return the label in a block, or None if it has none, which does not mean that the LUN is blank.

        Raises:
            CatalogError: The label is damaged, or has another format.
        """
        if not block.startswith(_MAGIC):
            return None
        if len(block) != BLOCK_BYTES or sealed(block[: _LABEL.size]) != block:
            raise damaged("the label does not match its checksum")
        _, version, *fields = _LABEL.unpack_from(block)
        if version != VOLUME_FORMAT:
            raise CatalogError(f"has volume format {version}, not {VOLUME_FORMAT}; use the hvcluster that wrote it")
        label = Label(*fields)
        if label.half > 1 or label.length > max_catalog_bytes(shared=label.shared) or label.attempt >> 63:
            raise damaged("the label is invalid")
        return label

    @property
    def blocks(self) -> range:
        """The blocks of the LUN that hold the catalog."""
        first = 1 + self.half * _half_blocks(shared=self.shared)
        return range(first, first + -(-self.length // _PAYLOAD_BYTES))

    def committing(self, packed: bytes) -> Label:
        """Return the label that makes `packed`, in the other half, the catalog."""
        return replace(self, half=1 - self.half, length=len(packed), checksum=_digest(packed))


def lab_signature(lab_id: str) -> bytes:
    """Return what a label stores of `ClusterDefinition.id`."""
    return _digest(lab_id.encode())


def _digest(data: bytes) -> bytes:
    return hashlib.blake2b(data, digest_size=16).digest()


def _half_blocks(*, shared: bool) -> int:
    return ((FIRST_EXTENT if shared else OWN_LUN_ANCHOR) - 1) // 2


def max_catalog_bytes(*, shared: bool) -> int:
    """Return the limit for a packed catalog."""
    return _half_blocks(shared=shared) * _PAYLOAD_BYTES


def pack(value: Value) -> bytes:
    """Return a value as compressed JSON."""
    return zlib.compress(dump(value))


def unpack[T](kind: type[T], packed: bytes) -> T:
    """Return the value that `pack` was given. Raises CatalogError."""
    try:
        return upgrades.load(kind, zlib.decompressobj().decompress(packed, MAX_JSON_BYTES))
    except zlib.error as error:
        raise damaged(str(error)) from None
    except Malformed as error:  # the checksum matches, so this is what was written
        raise CatalogError(f"has a catalog that this version cannot read ({error}); {USE_NEWER_VERSION}") from None


def stamped(packed: bytes, attempt: int) -> bytes:
    """Return a catalog as whole blocks, each of which differs from whatever an earlier attempt has written."""
    stamp = _STAMP.pack(attempt)
    payloads = (packed[at : at + _PAYLOAD_BYTES] for at in range(0, len(packed), _PAYLOAD_BYTES))
    return b"".join(stamp + payload.ljust(_PAYLOAD_BYTES, b"\0") for payload in payloads)


def decode_catalog(label: Label, blocks: bytes) -> Catalog:
    """Return the catalog, given the contents of `label.blocks`. Raises CatalogError."""
    if not label.length:
        return Catalog()
    payloads = (blocks[at + _STAMP.size : at + BLOCK_BYTES] for at in range(0, len(blocks), BLOCK_BYTES))
    packed = b"".join(payloads)[: label.length]
    if _digest(packed) != label.checksum:
        raise damaged("it does not match its checksum")
    catalog = unpack(Catalog, packed)
    check_catalog(catalog, label.lun, shared=label.shared)
    return catalog


class LunContents(Value):
    """A labelled LUN. `disks` has every entry of `catalog`, including the places that their disks have left."""

    label: Label
    catalog: Catalog
    disks: tuple[ListedDisk, ...]


def read_lun(read: Callable[[int, int], bytes]) -> LunContents | None:
    """Return what a LUN holds, or None if it has no label.

    Args:
        read: Returns blocks, given the first block and their number. Blocks beyond the LUN's end are zeros.

    Raises:
        CatalogError: The label or the catalog is damaged, or has another format.
    """
    label = Label.decode(read(LABEL_LBA, 1))
    if label is None:
        return None
    catalog = decode_catalog(label, read(label.blocks.start, len(label.blocks)))
    disks = after_moves([ListedDisk.at(entry, read(entry.disk.anchor, HEADER_BLOCKS)) for entry in catalog.entries])
    check_disks(catalog, disks, shared=label.shared)
    return LunContents(label, catalog, tuple(disks))
