"""The bytes of a virtual disk's anchor and bitmaps, and a reader for a disk at rest (decision 0058).

    block 0   1        2 to 8   9 to 15
    | claim | unused | slot 0 | slot 1 |

A slot holds a `LayerTree` and its checksum. A commit overwrites the slot that does not hold the newest tree, so a torn
write leaves that tree intact. A tree whose base is elsewhere forwards to that anchor.
"""

import hashlib
import struct
from collections.abc import Callable, Iterator
from typing import Final, TypeAlias

from model.cluster.vocabulary import BLOCK_BYTES, FencingToken, LunId, NodeId
from model.values import Value

from . import vhd
from .layers import BITS_PER_BLOCK, HEADER_BLOCKS, MAX_LAYERS, Layer, LayerTree, SavedMemory

SLOT_BLOCKS: Final = 7
SLOTS: Final = (2, 2 + SLOT_BLOCKS)
"""The first block of each slot within the anchor."""

_CHECKSUM_BYTES: Final = 8
_CLAIM_MAGIC: Final = b"HVCCLAIM"
_CLAIM: Final = struct.Struct(">8sQIH482x")  # magic, disk, fencing token, node
_SLOT_MAGIC: Final = b"HVCLAYER"
_TREE: Final = struct.Struct(">8sQH?QQQQBQQH")  # magic, the fields of the tree, the number of layers
_RESTORED: Final = 1
_UNBOOTED: Final = 2
_LAYER: Final = struct.Struct(">QqQ")

assert _TREE.size + MAX_LAYERS * _LAYER.size + _CHECKSUM_BYTES <= SLOT_BLOCKS * BLOCK_BYTES
assert SLOTS[1] + SLOT_BLOCKS == HEADER_BLOCKS

ReadBlocks: TypeAlias = Callable[[LunId, int, int], bytes]
"""Returns blocks of a LUN, given the LUN, the first block and the number of blocks."""


def sealed(body: bytes) -> bytes:
    """Return `body` followed by its checksum."""
    return body + hashlib.blake2b(body, digest_size=_CHECKSUM_BYTES).digest()


class Claim(Value):
    """The first block of an extent: its disk, and the fencing token and node that may use it."""

    disk: int
    fencing_token: FencingToken
    node: NodeId

    def encode(self) -> bytes:
        """Return the claim as one block."""
        return sealed(_CLAIM.pack(_CLAIM_MAGIC, self.disk, self.fencing_token, self.node))

    @staticmethod
    def decode(block: bytes) -> Claim | None:
        """Return the claim in a block, or None if the block is not a valid claim."""
        if not block.startswith(_CLAIM_MAGIC) or sealed(block[: _CLAIM.size]) != block:
            return None
        return Claim(*_CLAIM.unpack_from(block)[1:])


def encode_slot(tree: LayerTree) -> bytes:
    """Return as many whole blocks as a tree needs."""
    flags = _RESTORED * tree.restored | _UNBOOTED * tree.unbooted
    fields = (tree.disk, tree.lun, tree.shared, tree.blocks, tree.leaf, tree.generation, tree.order, flags)
    layers = b"".join(_LAYER.pack(layer.first, layer.parent, layer.checkpoint) for layer in tree.layers)
    saved = tree.saved or SavedMemory(0, 0)
    slot = sealed(_TREE.pack(_SLOT_MAGIC, *fields, saved.first, saved.length, len(tree.layers)) + layers)
    return slot + bytes(-len(slot) % BLOCK_BYTES)


def decode_slot(blocks: bytes) -> LayerTree | None:
    """Return the tree at the start of `blocks`, or None if the slot is blank, torn or damaged."""
    if not blocks.startswith(_SLOT_MAGIC):
        return None
    _, disk, lun, shared, size, leaf, generation, order, flags, memory, length, count = _TREE.unpack_from(blocks)
    body = blocks[: _TREE.size + count * _LAYER.size]
    if not blocks.startswith(sealed(body)):
        return None
    layers = tuple(Layer(*fields) for fields in _LAYER.iter_unpack(body[_TREE.size :]))
    saved = SavedMemory(memory, length) if length else None
    restored = bool(flags & _RESTORED)
    unbooted = bool(flags & _UNBOOTED)
    tree = LayerTree(disk, lun, shared, size, layers, leaf, generation, order, restored, saved, unbooted)
    return tree if tree.is_valid else None


def newest_slot(anchor: bytes, disk: int | None = None) -> tuple[LayerTree | None, int]:
    """Return the newest tree in the HEADER_BLOCKS of an anchor, and the number of the slot for the next commit.

    If a `disk` is given, the trees of other disks are ignored.
    """
    newest = None
    spare = 0
    for number, block in enumerate(SLOTS):
        tree = decode_slot(anchor[block * BLOCK_BYTES :])
        if tree is None or disk not in (None, tree.disk):
            continue
        if newest is None or tree.generation > newest.generation:
            newest = tree
            spare = 1 - number
    return newest, spare


def has_lost_commit(anchor: bytes, order: int) -> bool:
    """Return True if the slot that has committed `order` is damaged. The other one would give stale sectors."""
    tree, spare = newest_slot(anchor)
    if tree is None or tree.order >= order or tree.restored:  # an import replaces a damaged anchor
        return False
    return decode_slot(anchor[SLOTS[spare] * BLOCK_BYTES :]) is None


def fresh_slots(tree: LayerTree) -> bytes:
    """Return both slots of a new anchor, to be written at SLOTS[0]. The first holds `tree`, and the second is blank."""
    return encode_slot(tree).ljust(2 * SLOT_BLOCKS * BLOCK_BYTES, b"\0")


def base_footer(tree: LayerTree) -> bytes:
    """Return the VHD footer of a new base layer."""
    return vhd.make_footer(tree.blocks, vhd.disk_id(str(tree.disk)))


def current_tree(known: LayerTree, found: LayerTree | None) -> LayerTree | None:
    """Return a disk's tree, given what was `found` in the anchor of `known`, or None if the disk is not there.

    The target of a move forwards to the source until it is confirmed. A newer `known` shows that the move committed.
    """
    if found is None or found.disk != known.disk:
        return None
    unconfirmed = found.anchor != known.anchor and found.generation < known.generation
    return known if unconfirmed else found


def bitmap_pages(lba: int, blocks: int) -> range:
    """Return the blocks of a bitmap that hold the bits of some sectors. Bit 0 of byte 0 is a block's first sector."""
    return range(lba // BITS_PER_BLOCK, (lba + blocks - 1) // BITS_PER_BLOCK + 1)


def bit_runs(bits: int) -> Iterator[tuple[int, int]]:
    """Yield the position and the length of each run of set bits, lowest first."""
    position = 0
    while bits:
        gap = (bits & -bits).bit_length() - 1
        bits >>= gap
        length = (bits ^ (bits + 1)).bit_length() - 1
        yield position + gap, length
        bits >>= length
        position += gap + length


def find_tree(read: ReadBlocks, known: LayerTree) -> LayerTree | None:
    """Return a disk's tree, following forwards from the anchor of `known`, or None if the disk is not there."""
    visited = set()
    while known not in visited:
        visited.add(known)
        found, _ = newest_slot(read(*known.anchor, HEADER_BLOCKS))
        tree = current_tree(known, found)
        if tree is None or tree.anchor == known.anchor:
            return tree
        known = tree
    return None


def read_sectors(read: ReadBlocks, tree: LayerTree, lba: int, blocks: int, top: Layer | None = None) -> bytes:
    """Return sectors as the guest sees them, or as they are in the checkpoint that pins the layer `top`."""
    sectors = bytearray(blocks * BLOCK_BYTES)
    missing = (1 << blocks) - 1
    pages = bitmap_pages(lba, blocks)
    for layer in tree.chain(top):
        present = missing
        if missing and not layer.is_base:
            bitmap = read(tree.lun, tree.bitmap(layer) + pages.start, len(pages))
            present &= int.from_bytes(bitmap, "little") >> lba % BITS_PER_BLOCK
        for at, count in bit_runs(present):
            sectors[at * BLOCK_BYTES : (at + count) * BLOCK_BYTES] = read(tree.lun, layer.data + lba + at, count)
        missing &= ~present
    return bytes(sectors)
