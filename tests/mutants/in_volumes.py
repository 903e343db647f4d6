"""Mutants of Cluster Shared Volumes: which keys are registered, and when a VM's previous owner is fenced."""

from collections.abc import Callable

from model.cluster.vocabulary import Instant, LunId, PathName
from model.storage.scsi import FullStatus, PersistentReserveOut, ReserveOut, Status
from model.values import replace
from node.core.database.database import Database, Group
from node.core.fencing import volume_extents
from node.core.fencing.volume_extents import KeyKind, KnownPaths, VolumeKey
from node.core.interface.commands import AssignGroup, BeginMove, CancelMigration, Preempt, ReportGroup, SetDesired
from node.core.interface.procedure import Steps, send_scsi
from node.core.owner.groups import Groups, Run
from node.core.owner.volume_state import MountRules
from node.core.owner.volumes import Volumes
from tests.mutants.patching import Mutant, Patch, breaks


@breaks("all outdated keys are removed before a VM starts on a volume")
def volume_takeover_skips_preempt(patch: Patch) -> None:
    """A takeover starts its VM without removing outdated keys."""

    def clear(*_: object) -> Steps[bool]:
        yield from ()
        return True

    patch.set(volume_extents, "_clear", clear)
    patch.set(
        volume_extents, "_verified", lambda _status, _initiator, at, _classify: at.paths if at is not None else ()
    )


@breaks("a node changes its volume key only after turning off the VMs it has lost")
def key_changes_before_old_vm_is_off(patch: Patch) -> None:
    """A node registers its new key first, and then turns off the VMs it has lost."""
    supersede, changed = Groups._supersede, Groups.volumes_changed

    def later(self: Groups, now: Instant, run: Run, group: Group | None) -> None:
        member = self._database().is_member(self._me, self._incarnation)
        if not member or all(map(self._volumes.current_key, run.volume_luns)):
            supersede(self, now, run, group)

    def first(self: Groups, now: Instant) -> None:
        changed(self, now)
        self.needs_reconcile = True

    patch.set(Volumes, "_outlived", lambda _self, _lun: False)
    patch.set(Groups, "_supersede", later)
    patch.set(Groups, "volumes_changed", first)


@breaks("reassigning a VM on a volume invalidates the previous owner's key")
def reassignment_keeps_volume_key(patch: Patch) -> None:
    """A VM is reassigned, but the previous owner's key stays valid."""
    real = Database._change_group

    def change(
        self: Database, command: AssignGroup | BeginMove | CancelMigration | Preempt | ReportGroup | SetDesired
    ) -> bool:
        before = dict(self.members)
        changed = real(self, command)
        for node, member in before.items():
            self.members[node] = member
        return changed

    patch.set(Database, "_change_group", change)


@breaks("a node with VMs on a volume must present its old key to change it")
def key_change_ignores_existing_key(patch: Patch) -> None:
    """A node whose key has been preempted simply registers again."""

    def key_on(
        path: PathName, known: KnownPaths, rows: dict[PathName, int], initiator: str, lun: LunId, mine: int
    ) -> Steps[bool]:
        command = PersistentReserveOut(ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY, service_key=mine)
        answers = yield from send_scsi(path, lun, command)
        if answers[0].status is not Status.GOOD:
            return False
        known[path] = (mine,)
        return True

    patch.set(volume_extents, "_key_on", key_on)
    patch.set(volume_extents, "_is_unbroken", lambda *_: True)


@breaks("an extent is claimed with the fencing token before its VM starts")
def extent_is_not_claimed(patch: Patch) -> None:
    """Any registered node starts its VM, however old its assignment is."""

    def stake(*_: object) -> Steps[str | None]:
        yield from ()
        return "ours"

    patch.set(volume_extents, "stake", stake)


@breaks("a volume always has a reservation holder")
def volume_is_not_reserved(patch: Patch) -> None:
    """Nodes register on a volume, but none reserves it."""

    def reserve(*_: object) -> Steps[Status]:
        yield from ()
        return Status.GOOD

    patch.set(volume_extents, "reserve", reserve)
    real = volume_extents._verified

    def verified(
        status: FullStatus | None, initiator: str, at: VolumeKey | None, classify: Callable[[int], KeyKind]
    ) -> tuple[PathName, ...]:
        if status is None:
            return ()
        held = tuple(replace(row, holder=True) for row in status.registrations)
        return real(replace(status, registrations=held), initiator, at, classify)

    patch.set(volume_extents, "_verified", verified)


@breaks("no VM writes to a volume that is offline or failed")
def offline_volume_stays_mounted(patch: Patch) -> None:
    """A node ignores the state of the volume's resource."""
    patch.edit(MountRules, "_observe", "if volume.is_down:", "if False:")


@breaks("a volume needs membership")
def isolated_node_keeps_its_volume(patch: Patch) -> None:
    """A coordinator keeps using its volume after it has lost quorum."""
    patch.edit(Groups, "follow_volumes", "isolated=self.isolated", "isolated=False")


VOLUMES: tuple[Mutant, ...] = (
    volume_takeover_skips_preempt,
    key_changes_before_old_vm_is_off,
    reassignment_keeps_volume_key,
    key_change_ignores_existing_key,
    extent_is_not_claimed,
    volume_is_not_reserved,
    offline_volume_stays_mounted,
    isolated_node_keeps_its_volume,
)
