"""Refuses a scenario that could leave a VM of a running lab damaged, with no checkpoint to restore."""

import shlex
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from model import operations as op
from model.errors import Exit, Failure
from model.formats.wording import listed

from .actions import Submit, describe_action
from .faults import BreakVm
from .scenario import OK, ScenarioStep


@dataclass(slots=True)
class _Vm:
    """What is certain about a VM after the steps so far. `name` is the one that it has before the run."""

    name: str
    has_checkpoint: bool
    is_damaged: bool = False
    has_damaged_checkpoint: bool = False
    is_near_virus: bool = False
    """Another VM may infect it again after a restore."""

    @property
    def is_lost(self) -> bool:
        return self.is_damaged and not self.has_checkpoint


def require_restorable(
    name: str, steps: Sequence[ScenarioStep], has_checkpoint: Mapping[str, bool], guest_nodes: Collection[str] = ()
) -> None:
    """Raise Failure (REFUSED) unless each damaged VM keeps a checkpoint until it is restored.

    `has_checkpoint` has the lab's VMs. Those that the steps add hold nothing of the user's. The VMs in
    `guest_nodes` cannot be restored.
    """
    vms = [_Vm(vm, has_one) for vm, has_one in has_checkpoint.items()]
    names = {vm.name.lower(): [vm] for vm in vms}
    for number, step in enumerate(steps, 1):
        _follow(step, vms, names)
        if step.action is None:
            continue
        cause = f"{name}: step {number}: `{describe_action(step.action)}` could leave"
        if lost := [vm.name for vm in vms if vm.is_damaged and vm.name in guest_nodes]:
            text = f"{cause} {listed(lost)} damaged, and a guest node cannot be restored; nothing was started"
            raise Failure(Exit.REFUSED, text, "omit --running")
        if lost := [vm.name for vm in vms if vm.is_lost]:
            text = f"{cause} {listed(lost)} damaged, with no checkpoint to restore; nothing was started"
            remedy = (
                f"run `hvc add checkpoint {shlex.quote(lost[0])}` first, or omit --running. A checkpoint step counts "
                "only with `retry = true`. Once the VM is damaged, "
                "take and remove no checkpoint until a `restore_checkpoint` with `retry = true`, and after a virus not "
                "at all"
            )
            raise Failure(Exit.REFUSED, text, remedy)


def _follow(step: ScenarioStep, vms: Sequence[_Vm], names: dict[str, list[_Vm]]) -> None:
    """Apply a step. `names` has the VMs that each name may mean, because a renaming may have been refused."""
    action = step.action
    # Only then has an operation succeeded by the next step.
    is_certain = isinstance(action, Submit) and action.retry and step.reply == (OK,)
    match action:
        case BreakVm(target, fault) if action.damages_disk:
            for vm in vms if fault == "virus" else names.get(target.lower(), ()):
                vm.is_damaged = True
                vm.is_near_virus |= fault == "virus"
        case Submit(op.RenameVm(old, new)):
            renamed = names.pop(old.lower(), []) if is_certain else names.get(old.lower(), [])
            names[new.lower()] = [*names.get(new.lower(), ()), *renamed]
        case Submit(op.RemoveVm(target, keep_disks=False)) if is_certain:
            names.pop(target.lower(), None)
        case Submit(op.RemoveCheckpoint(target) | op.RemoveVm(target)):
            for vm in names.get(target.lower(), ()):
                vm.has_checkpoint = False
        case Submit(op.RemoveCluster()):
            for vm in vms:
                vm.has_checkpoint = False
        case Submit(op.TakeCheckpoint(target)):
            meant = names.get(target.lower(), [])
            for vm in meant:
                vm.has_damaged_checkpoint |= vm.is_damaged
                vm.has_checkpoint |= len(meant) == 1 and not vm.is_damaged
                vm.has_checkpoint &= is_certain  # one that is still being taken blocks a restore
        case Submit(op.RestoreCheckpoint(target)) if is_certain and len(names.get(target.lower(), ())) == 1:
            (vm,) = names[target.lower()]
            vm.is_damaged = vm.has_damaged_checkpoint or vm.is_near_virus
