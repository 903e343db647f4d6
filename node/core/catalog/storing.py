"""Write the database's view of a LUN to its catalog, unless the LUN holds something that the database does not know."""

from typing import Final

from model.cluster.definition import VirtualDisk
from model.cluster.force_epochs import epoch_of_fencing_token
from model.cluster.vocabulary import BLOCK_BYTES, HEADER_BLOCKS, OWN_LUN_ANCHOR
from model.storage.catalog import Catalog, CatalogError
from model.storage.catalog_format import LABEL_LBA, Label
from model.storage.disk_format import newest_slot
from model.values import replace
from node.core.database.mounts import describe_replaced
from node.core.database.records import CatalogState
from node.core.interface.procedure import Steps

from .lun_io import LunIo, listed_disks

SUPERSEDED: Final = (
    "has a newer owner: a node on which quorum was forced; let this node join that one, or force quorum here again"
)


def require_not_superseded(label: Label, lab: bytes, token: int) -> None:
    """Raise CatalogError if a later force epoch of this lab than that of `token` has taken the LUN."""
    if label.lab == lab and epoch_of_fencing_token(label.mount) > epoch_of_fencing_token(token):
        raise CatalogError(SUPERSEDED)


def describe_other_use(label: Label, lun: int) -> str:
    """Return the problem of a LUN that is wanted for something other than what it holds."""
    if label.shared:
        return f"holds a shared volume; use another LUN, or add it with `hvc add volume {lun}`"
    return f"holds another virtual disk; use another LUN, or list that disk with `hvc add disk {lun}`"


def store_on_volume(io: LunIo, lab: bytes, state: CatalogState, catalog: Catalog | None) -> Steps[int]:
    """Check a volume's label, store any `catalog` as `state.revision`, and return the revision that the volume has.

    Raises CatalogError or CommandFailed.
    """
    block = yield from io.read(LABEL_LBA)
    label = Label.decode(block)
    if label is None:
        yield from io.require_blank()
        label = Label(lab, io.lun, shared=True, mount=state.mount)
    require_not_superseded(label, lab, state.mount)
    is_ours = (label.lab, label.lun, label.shared, label.mount) == (lab, io.lun, True, state.mount)
    if not is_ours or label.revision < state.stored:
        raise CatalogError(describe_replaced(io.lun))
    if catalog is None or label.revision >= state.revision:
        return label.revision
    yield from io.commit(block, label, replace(label, revision=state.revision), catalog)
    return state.revision


def store_on_own_lun(io: LunIo, lab: bytes, token: int, disk: VirtualDisk, catalog: Catalog) -> Steps[None]:
    """Store the catalog of a LUN that is reserved for `disk` with `token`. Raises CatalogError or CommandFailed."""
    start = yield from io.read(LABEL_LBA, OWN_LUN_ANCHOR + HEADER_BLOCKS)
    block = start[:BLOCK_BYTES]
    anchor = start[OWN_LUN_ANCHOR * BLOCK_BYTES :]
    tree, _ = newest_slot(anchor)
    has_disk = tree is not None and tree.disk == disk.id
    label = Label.decode(block)
    if label is None:
        if not has_disk:
            yield from io.require_blank(OWN_LUN_ANCHOR if disk.may_have_image and disk.lun == io.lun else None)
        label = Label(lab, io.lun, shared=False, mount=token)
    require_not_superseded(label, lab, token)
    if label.shared:
        raise CatalogError(describe_other_use(label, io.lun))
    is_ours = (label.lab, label.lun) == (lab, io.lun)
    if label.length and not (has_disk and is_ours):
        for listed in listed_disks((yield from io.read_catalog(label)), {OWN_LUN_ANCHOR: anchor}):
            if listed.is_here and not (is_ours and listed.entry.disk.id == disk.id):
                raise CatalogError(describe_other_use(label, io.lun))
    yield from io.commit(block, label, replace(label, lab=lab, lun=io.lun, mount=token), catalog)
