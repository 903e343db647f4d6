"""Read the anchor of a fenced disk, and decide whether this is the disk (decision 0036)."""

from model.cluster.vocabulary import BLOCK_BYTES, MAX_LUN_BLOCKS
from model.storage.disk_format import SLOTS, Claim, base_footer, current_tree, encode_slot, has_lost_commit, newest_slot
from model.storage.layers import HEADER_BLOCKS, LayerTree, sectors_on_own_lun
from model.storage.scsi import Read, Write
from model.storage.vhd import footer_problem
from model.values import replace
from node.core.interface.disk_tasks import FencedDisk

from .extents import erase, lun_blocks
from .steps import DiskError, DiskSteps, LunCommand


def read_anchor(disk: FencedDisk, claim: Claim) -> DiskSteps[tuple[LayerTree, int]]:
    """Return a disk's tree, which may forward elsewhere, and the slot for its next commit. A new disk is formatted.

    Raises:
        DiskError: The disk is not there, or a newer owner has used it.
    """
    known = disk.known
    anchor: bytes = yield LunCommand(known.lun, Read(known.base.first, HEADER_BLOCKS))
    found, spare = newest_slot(anchor)
    tree = current_tree(known, found)
    before = Claim.decode(anchor[:BLOCK_BYTES])
    if tree is None:
        is_blank = not any(anchor if before is None else anchor[BLOCK_BYTES:])
        if known.generation or not (is_blank or disk.erases):
            raise DiskError(_describe_missing(known, found, is_blank=is_blank))
        return (yield from _format(disk)), 1
    if tree == found and tree.anchor == known.anchor and has_lost_commit(anchor, known.order):
        raise DiskError(_describe_missing(known, None, is_blank=False))
    if before is not None and outranks(before, claim) and not tree.restored:
        reason = f"node {before.node} has already written to the disk with fencing token {before.fencing_token}"
        raise DiskError(reason, "fenced")
    if tree != found:  # the instance that moved the disk here ended before it could confirm this anchor
        yield LunCommand(tree.lun, Write(tree.base.first + SLOTS[spare], encode_slot(tree)))
        spare = 1 - spare
    return tree, spare


def outranks(found: Claim, ours: Claim) -> bool:
    """Return True if a claim on the disk is another instance's, and not older than ours."""
    return found != ours and found.fencing_token >= ours.fencing_token


def _describe_missing(known: LayerTree, found: LayerTree | None, *, is_blank: bool) -> str:
    if found is not None:
        return f"the disk's place on LUN {known.lun} holds another disk; put the right LUN back"
    what = "is blank: there is no VHD on it" if is_blank else "is damaged, or holds other data"
    return f"the disk's place on LUN {known.lun} {what}; restore the disk from a backup"


def _format(disk: FencedDisk) -> DiskSteps[LayerTree]:
    """Write the footer, unless an image has come with one, and then the first slot."""
    tree = replace(disk.known, generation=1)
    if not tree.shared:
        capacity = yield from lun_blocks(tree.lun)
        room = sectors_on_own_lun(capacity)
        tree = replace(tree, blocks=tree.blocks or room)
        if not 1 <= tree.blocks <= room or capacity > MAX_LUN_BLOCKS:
            raise DiskError(f"a LUN of {capacity} blocks cannot hold a VHD")
    if disk.erases:
        yield from erase(tree.lun, tree.extent(tree.base)[1:])
    if any((yield LunCommand(tree.lun, Read(tree.footer(tree.base), 1)))):
        yield from check_footer(tree)
    else:
        yield LunCommand(tree.lun, Write(tree.footer(tree.base), base_footer(tree)))
    yield LunCommand(tree.lun, Write(tree.base.first + SLOTS[0], encode_slot(tree)))
    return tree


def read_footer(tree: LayerTree) -> DiskSteps[bytes]:
    """Return the VHD footer of the base. Raises DiskError if it is invalid, as after an unfinished import."""
    footer: bytes = yield LunCommand(tree.lun, Read(tree.footer(tree.base), 1))
    if problem := footer_problem(footer, tree.blocks + 1):
        raise DiskError(problem)
    return footer


def check_footer(tree: LayerTree) -> DiskSteps[None]:
    """Raise DiskError unless the base is a valid fixed VHD."""
    yield from read_footer(tree)


def write_claim(tree: LayerTree, claim: Claim) -> DiskSteps[None]:
    """Record the fencing token on a disk's own LUN, where it outlasts a reservation that the array loses."""
    yield LunCommand(tree.lun, Write(tree.base.first, claim.encode()))
