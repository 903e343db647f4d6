"""Checks Cluster Shared Volumes: whose writes to a VM's extent are accepted, and which keys outlive their VMs.

The contents of the blocks are checked in `disks`. Registrations are checked against the database that the node applied.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import TYPE_CHECKING

from model.cluster.definition import Extent
from model.cluster.vocabulary import BLOCK_BYTES, LunId, ReservationKey
from model.storage.scsi import Nexus, Status
from node.core.fencing.volume_extents import Claim
from san.core.interface import JournalEntry

from .disk_state import DiskState

if TYPE_CHECKING:
    from sim.world.world import World


_ANY_REGISTER = "PERSISTENT RESERVE OUT REGISTER"


class VolumeChecker:
    """Checks one Cluster Shared Volume and the VM disks on it."""

    def __init__(self, world: World, counts: dict[str, int], refused: set[str], lun: LunId) -> None:
        self._world = world
        self._violation = world.violation
        self._counts = counts
        self._refused = refused
        self._lun = lun
        self.extents: list[DiskState] = []
        self._firsts: list[int] = []  # first block of each extent, ascending
        self.allocated: set[Extent] = set()
        """Every extent that the cluster has given to a VM, including those that hold no VM's disk now."""
        self._claims: dict[int, set[int]] = {}  # first block -> the fencing tokens that claimed the extent
        self._held = False
        self._commands = 0
        self._registered: dict[Nexus, int] = {}

    def add(self, disk: DiskState, extent: Extent) -> None:
        """Add a VM's disk to the volume."""
        at = bisect_right(self._firsts, extent.first)
        self._firsts.insert(at, extent.first)
        self.extents.insert(at, disk)
        self.allocated.add(extent)
        disk.claims = self._claims.setdefault(extent.first, set())
        disk.claimed = max(disk.claims, default=0)

    def remove(self, disk: DiskState) -> None:
        """Remove a VM's disk from the volume."""
        at = self.extents.index(disk)
        del self._firsts[at], self.extents[at]

    def powered_on(self) -> None:
        """Check that an array with APTPL kept the reservation through a power loss."""
        held = self._world.array.core.image_of(self._lun).type is not None
        if self._held and not held and self._world.definition.aptpl:
            raise self._violation(f"the array lost the reservation of LUN {self._lun} in a power loss")
        self._held = held

    def journal(self, entry: JournalEntry) -> None:
        """Check a command that the array executed or rejected."""
        self._commands += 1
        if entry.command in ("WRITE", "COMPARE AND WRITE"):
            self._wrote(entry)
            return
        held = self._world.array.core.image_of(self._lun).type is not None
        if self._held and not held:
            raise self._violation(f"{entry.command} by {entry.nexus} left LUN {self._lun} without a holder")
        self._held = held
        if entry.status is Status.GOOD and entry.command.startswith(_ANY_REGISTER) and entry.service_key:
            self._registered[entry.nexus] = self._commands
            self._registers(ReservationKey.decode(entry.service_key))

    def _wrote(self, entry: JournalEntry) -> None:
        if entry.status is Status.RESERVATION_CONFLICT:
            self._refused.add(entry.nexus.initiator)
            self._counts["refused writes"] = self._counts.get("refused writes", 0) + 1
        if entry.status is not Status.GOOD:
            return
        disk = self._at(entry.lba)
        if disk is None:
            return
        if disk.extent is not None and entry.lba == disk.extent.first:
            disk.claimed_at = self._commands
        wrote, disk.wrote = disk.wrote, None
        key = ReservationKey.decode(entry.key) if entry.key is not None else None
        if key is None or entry.key is None or not self._held:
            raise self._violation(f"a write to {disk.group} was accepted from {entry.nexus} without a registration")
        if wrote is None:
            return
        if wrote < disk.fence:
            raise self._violation(
                f"a write with fencing token {wrote} to {disk.group} was accepted from node {key.node} "
                f"after the owner with token {disk.fence} took over the extent"
            )
        if key.node != disk.writer:
            raise self._violation(
                f"node {key.node} wrote a record to {disk.group} that names node {disk.writer} as its writer"
            )
        disk.keys[entry.key] = wrote

    def _registers(self, key: ReservationKey | None) -> None:
        """Check that a node stops its reassigned VMs before it registers with a new admission number."""
        machine = self._world.machines.get(key.node) if key is not None else None
        if machine is None or key is None or not machine.alive:
            return
        database = machine.core.replica.get()
        if database.members[key.node].admission != key.fencing_token:
            return
        for disk in self.extents:
            sim, group = machine.guests.get(disk.group), database.groups.get(disk.group)
            if sim is not None and group is not None and sim.fencing_token < group.fencing_token:
                raise self._violation(
                    f"node {key.node} registered again with admission number {key.fencing_token} "
                    f"while it still runs {disk.group} with fencing token "
                    f"{sim.fencing_token}; the current token is {group.fencing_token}"
                )

    def online(self, disk: DiskState, fencing_token: int) -> None:
        """Check that the extent was claimed with this fencing token, and that the keys of older writers are gone."""
        if fencing_token not in disk.claims:
            raise self._violation(
                f"{disk.group} (fencing token {fencing_token}) is online but has not claimed its extent"
            )
        for nexus, key in self._world.array.core.image_of(self._lun).registrations:
            wrote = disk.keys.get(key)
            if wrote is not None and wrote < disk.fence and self._registered.get(nexus, 0) < disk.claimed_at:
                raise self._violation(
                    f"{disk.group} is online with fencing token {disk.fence}, but {nexus} is still registered with "
                    f"key {key:016x}, which fencing token {wrote} used for writes"
                )

    def written(self, lba: int, data: bytes) -> DiskState | None:
        """Check that a write stays in one extent and that no claim uses an older fencing token. Return the disk."""
        disk = self._at(lba)
        if disk is None:
            if (claim := Claim.decode(data)) is not None:
                claims = self._claims.setdefault(lba, set())
                if claim.fencing_token <= max(claims, default=0):
                    raise self._violation(f"{claim} was written over a claim with fencing token {max(claims)}")
                claims.add(claim.fencing_token)
            return None
        assert disk.extent is not None, "a disk on a volume has an extent"
        if lba + len(data) // BLOCK_BYTES > disk.extent.end:
            raise self._violation(f"a write to {disk.group} extends beyond its extent")
        if lba == disk.extent.first:
            claim = Claim.decode(data)
            if claim is None or claim.vm != disk.tails[0].vm or claim.fencing_token <= disk.claimed:
                raise self._violation(
                    f"{claim} was written over the claim on {disk.group} with fencing token {disk.claimed}"
                )
            disk.claimed = claim.fencing_token
            disk.claims.add(claim.fencing_token)
        return disk

    def _at(self, lba: int) -> DiskState | None:
        before = bisect_right(self._firsts, lba)
        if before:
            disk = self.extents[before - 1]
            if disk.extent is not None and lba < disk.extent.end:
                return disk
        if any(extent.first <= lba < extent.end for extent in self.allocated):
            return None
        raise self._violation(f"block {lba} of LUN {self._lun}, which belongs to no VM, was written")
