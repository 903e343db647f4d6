"""Keeps the outcome of an earlier move from meeting an expectation about the move that a step has requested."""

from typing import Final

from model import operations as op
from model.scenario.actions import Action, Submit
from model.scenario.scenario import GroupObservation, Observation
from model.values import replace

NOT_STARTED: Final = "not started"


def may_move(action: Action) -> bool:
    """Return True if an action requests a migration of a VM or of its disks."""
    kinds = op.Move | op.MoveStorage | op.Pause | op.Resume | op.Shutdown
    return isinstance(action, Submit) and isinstance(action.operation, kinds)


class RequestedMoves:
    """The state of the VMs before the latest requests to move them."""

    def __init__(self) -> None:
        self._step = 0
        self._before_step: dict[str, GroupObservation] = {}
        self._before_move: dict[str, GroupObservation] = {}
        self._before_storage_move: dict[str, GroupObservation] = {}

    def add(self, number: int, action: Action, before: Observation) -> None:
        """Note a step for which `may_move` is true."""
        self._step = number
        self._before_step = dict(before.groups)
        for name, group in before.groups.items():
            match action:
                case Submit(op.Move(vm)) if vm.lower() == name.lower():
                    self._before_move[group.key] = group
                case Submit(op.MoveStorage(vm)) if vm.lower() == name.lower():
                    self._before_storage_move[group.key] = group

    def without_earlier_outcomes(self, seen: Observation) -> Observation:
        """Return the observation with NOT_STARTED in place of each outcome that is older than its request."""
        groups = {}
        for name, group in seen.groups.items():
            current = group
            if self._has_earlier_outcome(name, group, is_answered=self._step not in seen.unanswered):
                current = replace(current, migration=NOT_STARTED)
            before = self._before_storage_move.get(group.key)
            if before is not None and before.storage_token == group.storage_token:
                current = replace(current, storage_migration=NOT_STARTED)
            groups[name] = current
        return replace(seen, groups=groups)

    def _has_earlier_outcome(self, name: str, group: GroupObservation, *, is_answered: bool) -> bool:
        # A migration that succeeds gives the VM a new fencing token. Of one that fails, only the reply tells.
        if not is_answered and group.migration in ("live", "quick", "failed", "cancelled"):
            before = self._before_step.get(name)
            if before is not None and (before.fencing_token, before.migration) == (
                group.fencing_token,
                group.migration,
            ):
                return True
        before = self._before_move.get(group.key)
        return (
            group.migration in ("live", "quick") and before is not None and before.fencing_token == group.fencing_token
        )
