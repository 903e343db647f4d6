"""Operations on the checkpoints of a VM. The cluster stores them (decision 0059)."""

from typing import Annotated, TypeAlias

from model.storage.checkpoints import MAX_CHECKPOINT_NAME

from .definition import MEASURED, Cli, Operation, Ref, Spec, VmName, usage

_Checkpoint: TypeAlias = Annotated[
    str, Ref.CHECKPOINT, "A checkpoint's name (case-insensitive). If empty, the latest checkpoint."
]


def _check_name(name: str) -> None:
    if len(name) > MAX_CHECKPOINT_NAME or not name.isprintable() or name != name.strip():
        raise usage(f"a checkpoint name has up to {MAX_CHECKPOINT_NAME} printable characters and no surrounding spaces")


class TakeCheckpoint(Operation):
    """Take a checkpoint of a VM's disks and settings. The VM keeps running, and its memory is not included.

    Raises:
        NOT_FOUND: The lab has no such VM.
        REFUSED: The name is taken, the VM is busy or has 50 checkpoints, a volume is full, or the
            cluster has no quorum.
        USAGE: The name is invalid.
    """

    vm: VmName
    name: Annotated[str, Ref.CHECKPOINT, 'The name. If empty, a name such as "Checkpoint 1".'] = ""
    holder: Annotated[str, MEASURED, "The holder of a hold on the VM's disks, with which the checkpoint ends."] = ""

    SPEC = Spec("group", "add checkpoint", {"vm": "D1", "name": "monday"}, on_bare_hosts=True)

    def _check_combination(self) -> None:
        _check_name(self.name)


class RenameCheckpoint(Operation):
    """Give a checkpoint another name.

    Raises:
        NOT_FOUND: The lab has no such VM, or the VM has no such checkpoint.
        REFUSED: The new name is taken, or the cluster has no quorum.
        USAGE: The new name is invalid.
    """

    vm: VmName
    new_name: Annotated[str, Ref.CHECKPOINT, "The new name."]
    name: _Checkpoint = ""

    SPEC = Spec("group", "checkpoint rename", {"vm": "D1", "new_name": "tuesday", "name": "monday"}, on_bare_hosts=True)

    def _check_combination(self) -> None:
        if not self.new_name:
            raise usage("the new name is empty", "give a name")
        _check_name(self.new_name)


class RestoreCheckpoint(Operation):
    """Turn a VM off and start it from a checkpoint, discarding all later writes.

    This repairs damage to the VM's own disk, which a failover cannot fix.

    All checkpoints are kept. The VM gets its earlier settings, but keeps the devices and disks that it has now.
    A guest cluster node is restored only if the other guest nodes have quorum without it.

    Raises:
        NOT_FOUND: The lab has no such VM, or the VM has no such checkpoint.
        REFUSED: The VM is busy, its owner is down, or quorum is missing.
    """

    vm: VmName
    name: _Checkpoint = ""
    start: Annotated[bool, Cli("--no-start", help="Leave the VM off."), "Start the VM, and wait until it runs."] = True

    SPEC = Spec("group", "checkpoint restore", {"vm": "D1", "name": "monday"}, on_bare_hosts=True)


class RemoveCheckpoint(Operation):
    """Remove a checkpoint, and merge its differencing disks. The VM keeps running and keeps its data.

    Raises:
        NOT_FOUND: The lab has no such VM, or the VM has no such checkpoint.
        REFUSED: The checkpoint is being restored, or the cluster has no quorum.
        USAGE: Both `name` and `every` were given.
    """

    vm: VmName
    name: _Checkpoint = ""
    every: Annotated[bool, Cli("--all"), "Remove all checkpoints of the VM."] = False
    subtree: Annotated[bool, "Also remove the checkpoints that descend from it."] = False

    SPEC = Spec(
        "group",
        "remove checkpoint",
        {"vm": "D1", "name": "monday"},
        ("hvc remove checkpoint D1 --name monday", "hvc remove checkpoint D1 --all"),
        lasts=True,
        on_bare_hosts=True,
    )

    def _check_combination(self) -> None:
        if self.name and self.every:
            raise usage("use either --name or --all")
