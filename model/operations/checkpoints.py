"""Operations on the checkpoints of a VM. The cluster stores them (decision 0034)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, TypeAlias

from model.storage.checkpoints import MAX_CHECKPOINT_NAME

from .definition import Cli, Operation, Ref, Spec, VmName, usage

_Checkpoint: TypeAlias = Annotated[
    str, Ref.CHECKPOINT, "A checkpoint's name (case-insensitive). If empty, the latest checkpoint."
]


@dataclass(frozen=True)
class TakeCheckpoint(Operation):
    """Take a checkpoint of a VM, which keeps running.

    Raises:
        NOT_FOUND: The lab has no such VM.
        REFUSED: The name is taken, the VM has 50 checkpoints, its disk is unreadable or its volume is full, or the
            cluster has no quorum.
        USAGE: The name is invalid.
    """

    vm: VmName
    name: Annotated[str, Ref.CHECKPOINT, 'The name. If empty, a name such as "Checkpoint 1".'] = ""

    SPEC = Spec("group", "checkpoint vm", {"vm": "D1", "name": "monday"})

    def _check_combination(self) -> None:
        if len(self.name) > MAX_CHECKPOINT_NAME or not self.name.isprintable() or self.name != self.name.strip():
            raise usage(
                f"a checkpoint name has up to {MAX_CHECKPOINT_NAME} printable characters and no surrounding spaces"
            )


@dataclass(frozen=True)
class RestoreCheckpoint(Operation):
    """Turn a VM off and start it from a checkpoint, discarding all later writes.

    A guest cluster node is restored only if the other guest nodes have quorum without it.

    Raises:
        NOT_FOUND: The lab has no such VM, or the VM has no such checkpoint.
        REFUSED: There are newer checkpoints and `remove_newer` is not set, the VM is busy, or quorum is missing.
    """

    vm: VmName
    name: _Checkpoint = ""
    remove_newer: Annotated[bool, "Remove newer checkpoints, which a restore cannot keep."] = False

    SPEC = Spec("group", "restore vm", {"vm": "D1", "name": "monday"})


@dataclass(frozen=True)
class RemoveCheckpoint(Operation):
    """Remove a checkpoint. The VM keeps running and keeps its data.

    Raises:
        NOT_FOUND: The lab has no such VM, or the VM has no such checkpoint.
        REFUSED: The cluster has no quorum.
        USAGE: Both `name` and `every` were given.
    """

    vm: VmName
    name: _Checkpoint = ""
    every: Annotated[bool, Cli("--all"), "Remove all checkpoints of the VM."] = False

    SPEC = Spec(
        "group",
        "checkpoint remove",
        {"vm": "D1", "name": "monday"},
        ("hvc checkpoint remove D1 --name monday", "hvc checkpoint remove D1 --all"),
    )

    def _check_combination(self) -> None:
        if self.name and self.every:
            raise usage("use either --name or --all")
