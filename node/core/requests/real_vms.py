"""Refuses the operations that assume a journal, and so would not cover the image or memory of a real VM."""

from __future__ import annotations

from model import operations as op
from model.errors import Exit, Failure
from node.core.database.database import Database


def require_supported(operation: op.Operation, database: Database) -> None:
    """Raise Failure (REFUSED) if an operation with resolved names is not supported for the real VM that it names."""
    if isinstance(operation, op.TakeCheckpoint):
        what, remedy = "a checkpoint", "take it offline and copy its disk with `hvc vhd export`"
    elif isinstance(operation, op.MoveStorage):
        what, remedy = "storage migration", "export its disk with `hvc vhd export`, and add a VM with that image"
    elif isinstance(operation, op.Move) and operation.type == "quick":
        what, remedy = "quick migration", "use live migration"
    else:
        return
    group = database.groups.get(operation.vm)
    if group is not None and group.definition.is_real:
        text = f"{what} is not supported for {group.name}, which runs a real operating system"
        raise Failure(Exit.REFUSED, text, remedy)
