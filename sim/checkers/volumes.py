"""Checks Cluster Shared Volumes: whose writes to an extent are accepted, and which keys outlive their VMs.

The contents of the blocks are checked in `sectors`. Registrations are checked against the node's own database.
"""

from collections.abc import Container
from typing import TYPE_CHECKING

from model.cluster.vocabulary import LunId, ReservationKey
from model.storage.disk_format import SLOTS, Claim
from model.storage.scsi import Nexus
from san.core.interface import JournalEntry

from .disk_state import CheckedDisk
from .exemptions import ExcusingWorld, Exemption
from .reservations import REGISTERS

if TYPE_CHECKING:
    from sim.world.interface import MediumChange


class VolumeChecker:
    """Checks one Cluster Shared Volume and the claims on it."""

    def __init__(self, world: ExcusingWorld, lun: LunId) -> None:
        self._world = world
        self._violation = world.violation
        self._lun = lun
        self._claims: dict[int, list[Claim]] = {}  # an extent's first block -> its claims, oldest first
        self._claimed_at: dict[int, int] = {}  # the command count at the latest of them
        self._used: dict[int, int] = {}  # the token of the latest of them under which the extent was written
        self._held = False
        self._commands = 0
        self._registered: dict[Nexus, int] = {}

    def powered_on(self) -> None:
        """Check that an array with APTPL kept the reservation through a power loss."""
        held = self._world.array.core.image_of(self._lun).type is not None
        if self._held and not held and self._world.definition.aptpl:
            raise self._violation(f"the array lost the reservation of LUN {self._lun} in a power loss")
        self._held = held

    def executed(self, entry: JournalEntry) -> None:
        """Check a successful command that is not a write."""
        self._commands += 1
        held = self._world.array.core.image_of(self._lun).type is not None
        if self._held and not held:
            raise self._violation(f"{entry.command} by {entry.nexus} left LUN {self._lun} without a holder")
        self._held = held
        if entry.command in REGISTERS and entry.service_key:
            self._registered[entry.nexus] = self._commands

    def wrote(self, entry: JournalEntry, use: CheckedDisk | None) -> None:
        """Check a write that the array accepted. `use` is its sender's, if the write was to a disk."""
        name = f"LUN {self._lun}" if use is None else use.disk.name
        key = ReservationKey.decode(entry.key) if entry.key is not None else None
        if key is None or not self._held:
            raise self._violation(f"a write to {name} was accepted from {entry.nexus} without a registration")
        if use is None:
            return
        if use.token < use.disk.fence:
            raise self._violation(
                f"a write with fencing token {use.token} to {name} was accepted from node {key.node} "
                f"after the owner with token {use.disk.fence} took over the extent"
            )
        if key.node != use.vm.node:
            raise self._violation(f"node {use.vm.node} wrote to {name} with the key of node {key.node}")
        if use.disk.anchor[0] == self._lun:
            use.disk.keys[key.encode()] = use.token

    def registers(self, key: ReservationKey, use: CheckedDisk) -> None:
        """Check that a node stops its reassigned VMs before it registers with a new admission number."""
        database = self._world.machines[key.node].core.replica.get()
        group = database.groups.get(use.vm.group)
        if group is None or database.members[key.node].admission != key.fencing_token:
            return
        if use.vm.fencing_token < group.fencing_token:
            raise self._violation(
                f"node {key.node} registered again with admission number {key.fencing_token} "
                f"while it still runs {group.name} with fencing token "
                f"{use.vm.fencing_token}; the current token is {group.fencing_token}"
            )

    def online(self, use: CheckedDisk, first: int) -> None:
        """Check that the extent at `first` was claimed for a disk's new user, and that older writers' keys are gone."""
        disk = use.disk
        if not any(claim.fencing_token == use.token for claim in self._claims.get(first, ())):
            raise self._violation(f"{disk.name} (fencing token {use.token}) is online but has not claimed its extent")
        if disk.anchor != (self._lun, first):
            return
        for nexus, key in self._world.array.core.image_of(self._lun).registrations:
            wrote = disk.keys.get(key)
            if wrote is not None and wrote < use.token and self._registered.get(nexus, 0) <= self._claimed_at[first]:
                raise self._violation(
                    f"{disk.name} is online with fencing token {use.token}, but {nexus} is still registered with "
                    f"key {key:016x}, which fencing token {wrote} used for writes"
                )

    def claimed(self, change: MediumChange) -> None:
        """Check that the cluster service writes only claims, and never with an older fencing token."""
        first = change.blocks.start
        if any(first - slot in self._claims for slot in SLOTS):
            return  # a mount confirms a move, which `sectors` checks
        claim = Claim.decode(self._world.array.media[self._lun].block(first))
        if claim is None or len(change.blocks) > 1:
            raise self._violation(f"the cluster service wrote something other than a claim to LUN {self._lun}")
        claims = self._claims.setdefault(first, [])
        if claims and claim.fencing_token <= claims[-1].fencing_token:
            raise self._violation(f"{claim} was written over a claim with fencing token {claims[-1].fencing_token}")
        claims.append(claim)
        self._claimed_at[first] = self._commands

    def prepared(self, change: MediumChange, disks: Container[int]) -> None:
        """Check that a VM writes outside its layers only to an extent that is claimed for one of its `disks`.

        An extent's next user claims it, fences the previous one, and then erases it. So the late writes of a removed
        disk are harmless until that user's first write.
        """
        first = max((first for first in self._claims if first < change.blocks.start), default=None)
        if first is not None:
            claims = self._claims[first]
            valid = [claim for claim in claims if claim.fencing_token >= self._used.get(first, 0)]
            own = [claim.fencing_token for claim in valid if claim.disk in disks]
            if claims[-1].disk in disks or self._world.excuses(Exemption.LATE_WRITE_TO_EXTENT, when=bool(own)):
                self._used[first] = max(own)
                return
        raise self._violation(
            f"a VM wrote to an extent that is not claimed for it: block {change.blocks.start} of LUN {self._lun}"
        )
