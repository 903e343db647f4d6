"""What every request has to do with the catalogs on the LUNs (decision 0070).

A request may not change a LUN whose contents the database does not know, and its reply waits until the LUNs have
recorded it.
"""

from collections.abc import Sequence
from typing import Final

from model.cluster.vocabulary import NO_NODE
from model.errors import Exit, Failure
from model.reply_codes import ReplyNote
from model.storage.catalog_format import max_catalog_bytes, pack
from node.core.database.database import Database
from node.core.database.records import CatalogState
from node.core.interface.catalog_commands import RemountLun
from node.core.interface.commands import ChangeVm, SingleCommand
from node.core.interface.disk_commands import (
    DiskCommand,
    DiskUserCommand,
    DropGroup,
    DropVhd,
    PutGroup,
    PutVhd,
)
from node.core.interface.storage_commands import ChangeVolume

CATALOG_BUSY: Final = "catalog-busy"
"""The code of a refusal that the leader first tries to wait out."""
NOT_RECORDED: Final = "; the storage has not recorded this yet, so forced quorum may undo it"
_RESERVE_BYTES: Final = 2048
"""Room for the changes that need no request, such as the end of a move."""


def changes_storage(commands: Sequence[SingleCommand]) -> bool:
    """Return True if one of the commands may change a catalog."""
    return any(isinstance(command, DiskCommand | ChangeVm | ChangeVolume | RemountLun) for command in commands)


def require_usable_catalogs(database: Database, commands: Sequence[SingleCommand]) -> None:
    """Raise Failure if commands change a catalog that is unread, unusable or full."""
    if not any(isinstance(command, PutGroup | PutVhd | ChangeVm | DiskUserCommand) for command in commands):
        return
    catalogs = database.catalogs
    after = database.after(commands)
    only_removes = all(isinstance(command, DropGroup | DropVhd) for command in commands)
    for state in after.catalogs.states.values():
        if state.revision <= catalogs.revision:
            continue
        if state.problem and only_removes:
            continue  # the cluster must be able to give up a LUN that it cannot read
        if problem := catalogs.problem(state.lun):
            raise Failure(Exit.REFUSED, problem)
        if state.shared and state.mount and not state.stored:  # an added volume may turn out to have a catalog
            text = f"no node has checked the catalog of LUN {state.lun} yet"
            raise Failure(Exit.REFUSED, text, "see `hvc status`, and try again", code=CATALOG_BUSY)
        if catalogs.scans:
            text = "no node has reached the array since quorum was forced"
            raise Failure(Exit.REFUSED, text, "see `hvc status`", notes=(ReplyNote.ARRAY_NOT_SEARCHED,))
        size = len(pack(after.disks.catalog(state.lun)))
        is_full = size > max_catalog_bytes(shared=state.shared) - _RESERVE_BYTES
        if is_full and size > len(pack(database.disks.catalog(state.lun))):
            remedy = "remove checkpoints, or use another shared volume"
            raise Failure(Exit.REFUSED, f"the catalog of LUN {state.lun} is full", remedy, code="no-space")


def is_mounting(database: Database) -> bool:
    """Return True if the database is about to learn what some LUNs hold."""
    catalogs = database.catalogs
    return catalogs.scans or any(not state.problem for state in catalogs.unmounted)


def unrecorded(database: Database, revisions: range) -> list[CatalogState]:
    """Return the catalogs that have yet to store some of the revisions."""
    changed = (state for state in database.catalogs.states.values() if revisions and state.revision >= revisions.start)
    return [state for state in changed if state.stored < min(state.revision, revisions[-1])]


def is_recording(database: Database, revisions: range) -> bool:
    """Return True if a node is working on storing some of the revisions, or on erasing a disk that they deleted."""
    virtual = database.virtual
    for name in virtual.stand_ins:
        is_awaited = virtual.of(name).deleted and database.catalogs.revision_of(name) >= revisions.start
        if revisions and is_awaited and virtual.open_order(name) is not None:
            return True
    return any(_has_writer(database, state) for state in unrecorded(database, revisions))


def _has_writer(database: Database, state: CatalogState) -> bool:
    if state.shared or not state.mounted:
        return not state.problem
    for user in map(database.virtual.user, database.disks.users(state.lun)):
        has_instance = user.runs or database.virtual.open_order(user.name) is not None
        if has_instance and database.disk_changes.worker_for(user) != NO_NODE:
            return True
    return False
