"""The state of a `Run`: one instance of a group, from its assignment to this node until it stops.
The `groups` module drives the state transitions.
"""

from enum import Enum

from model.cluster.definition import Extent, Role
from model.cluster.move_types import saving_us
from model.cluster.real_policy import REAL_SHUTDOWN_S
from model.cluster.vocabulary import NO_NODE, US_PER_MS, US_PER_S, Instant, LunId, PathName, ReservationKey
from model.storage.orders import FoundDisk
from model.values import replace
from model.vms.real_machine import RealMachine, machine_of
from node.core.database.database import Group
from node.core.database.records import NO_VOLUME
from node.core.fencing.disk_online import describe_holder
from node.core.interface.disk_commands import ReportDisks
from node.core.interface.disk_tasks import DiskProgress, FencedDisk, NewLeaves
from node.core.interface.effects import REAL_START_S, REAL_STATE_MB_PER_S
from node.core.interface.messages import MemoryImage


class Phase(Enum):
    """The phase of a group instance."""

    WAITING = "waiting for a start slot or a path"
    ARBITRATING = "bringing the disk online"
    BOOTING = "the VM is booting"
    RUNNING = "the VM is online"
    STOPPING = "the VM is stopping"
    DISKS_ONLY = "the VM is off, and its disks are being changed"


class LunAccess:
    """An instance's way to one LUN. `key` reserves the LUN unless it is `shared`, where the node's key counts."""

    def __init__(self, lun: LunId, key: ReservationKey, *, shared: bool) -> None:
        self.lun = lun
        self.key = key
        self.shared = shared
        self.in_use = False  # fencing has ended, and the VM has the paths
        self.dropped: set[PathName] = set()  # paths that failed while the LUN was being fenced
        self.verified: set[PathName] = set()  # paths that fencing has verified, and that have stayed up
        self.paths: set[PathName] = set()  # the paths that the VM may write to

    def usable(self) -> tuple[PathName, ...]:
        """Return the paths on which the key was verified."""
        return tuple(sorted(self.paths))


class Run:
    """One instance of a group on this node, identified by its fencing token."""

    def __init__(self, group: Group, boot_delay_us: int, *, is_stand_in: bool = False) -> None:
        self.group = group.name
        self.assigned = group  # the database record at the time of the assignment
        self.fencing_token = group.fencing_token
        self.is_stand_in = is_stand_in  # the group stands for a detached disk, so nothing is recorded about it
        self._set_disk_luns({disk.lun: disk.extent is not None for disk in group.definition.disks})
        self.luns: dict[LunId, LunAccess] = {}  # of the disks, and of the targets of an order
        self.fencing: list[str] = []  # the names of the fencing procedures that are running
        self.catalog_problem = ""  # why fencing ended with UNKNOWN_CONTENTS
        self.disks: tuple[FencedDisk, ...] = ()  # for this and the next two, see StartVm
        self.memory: Extent | None = None
        self.restore: NewLeaves | None = None
        self.report = ReportDisks(group.name, group.fencing_token)  # all that is known about the disks
        self.progress: DiskProgress | None = None
        self.boot_delay_us = 0 if group.definition.vm.is_real else boot_delay_us  # a real guest takes its own time
        self.boots = group.runs  # False if the VM stays off, and this instance only serves an order for its disks
        self.phase = Phase.WAITING
        self.priority = group.definition.policy.priority
        self.since: Instant | None = None  # when the PendingTimeout clock started; None while it is stopped
        self.paused = False  # the VM is Paused-Critical because its disk does not respond
        self.disk_full = False  # the VM refuses writes for lack of space
        self.warned = False  # the VM's volume is low on space, and that has been logged
        self.out_of_space = False  # the VM is Paused-Critical because its volume is full
        self.full_volume = ""  # the volume that last made it so
        self.awaits_volume = False  # the VM's I/O is held, because its volume is paused or lost
        self.volume_lost_at: Instant | None = None  # since when the VM is Paused-Critical because its volume is lost
        self.ended_by_volume = False  # the VM is being turned off because its volume is lost
        self.suspended = False  # an operator has paused the VM
        self.turned_off = False  # an operator has cut the power of the stopping VM
        self.planned = False  # the instance is ending for a move or at an operator's request
        self.stops_with_host = False  # its host is shutting down, and no other node has taken it
        self.image: MemoryImage | None = None  # memory to resume from, migrated from node `source`
        self.source = NO_NODE
        self.restore_us = 0  # the time needed to read a saved state
        self.start_us = 0  # the time that a healthy start may need
        self.saving_us = 0  # the time needed for the save in progress, or 0
        self.unreserved = False  # a disk was found to be missing or to have no reservation, so the instance must stop

    def _set_disk_luns(self, shared: dict[LunId, bool]) -> None:
        self.disk_luns = tuple(shared)
        self.volume_luns = tuple(lun for lun in shared if shared[lun])

    def note_disks(self, disks: tuple[FoundDisk, ...]) -> None:
        """Record the disks as the VM's core has them now."""
        self.report = replace(self.report, disks=disks)
        self._set_disk_luns({found.tree.lun: found.tree.shared for found in disks})

    @property
    def found(self) -> tuple[FoundDisk, ...]:
        """The disks, once they are open."""
        return self.report.disks

    @property
    def disk_ids(self) -> set[int]:
        """The disks that the instance has started with, or has opened since."""
        return {disk.known.disk for disk in self.disks} | {found.tree.disk for found in self.found}

    @property
    def lun(self) -> LunId:
        """The LUN of the first disk. Only a role with resources may have none."""
        return self.disk_luns[0]

    def lost_to(self, lun: LunId, holder: int | None) -> str:
        """Note that the disk was lost and describe who holds it. `holder` is the reservation's key, or None."""
        self.unreserved = holder is None
        return describe_holder(holder, lun)

    def cause(self, off: str) -> str:
        """Translate the VM's stop cause `off` into the failure cause to report to the leader."""
        if self.ended_by_volume and off == "terminated":
            return NO_VOLUME
        if self.unreserved and off == "terminated":
            return "disk"
        return "reservation" if off == "fenced" else off

    @property
    def halted(self) -> bool:
        """Whether there is any reason to keep the VM from running."""
        return self.suspended or self.out_of_space or self.awaits_volume

    @property
    def lacks_disk(self) -> bool:
        """Whether the VM is Paused-Critical because its disk does not respond or its volume is lost."""
        return self.paused or self.volume_lost_at is not None

    @property
    def may_write(self) -> bool:
        """Whether the instance may still write. A VM that is being saved or shut down does."""
        if self.phase is Phase.STOPPING:
            return self.planned
        return self.phase in (Phase.BOOTING, Phase.RUNNING, Phase.DISKS_ONLY)

    @property
    def expected_us(self) -> int:
        """The time that a healthy VM may need in the current phase. PendingTimeout starts to count after it.

        Only the VM's disk knows whether it holds a saved state, so a starting VM gets the longer of the two times.
        """
        if self.phase is Phase.BOOTING:
            return self.start_us
        if self.assigned.definition.vm.is_real and self.phase is Phase.STOPPING:
            state_s = self.assigned.definition.vm.memory_mb // REAL_STATE_MB_PER_S
            return (REAL_SHUTDOWN_S + (state_s if self.saving_us else 0)) * US_PER_S
        return self.saving_us

    @property
    def real(self) -> RealMachine | None:
        """The VM's hardware if it runs a real operating system, or else None."""
        role = self.assigned.definition
        return machine_of(role) if role.vm.is_real else None

    @property
    def has_resources(self) -> bool:
        """Whether the group is a role with resources rather than a VM."""
        return bool(self.assigned.definition.resources)


def expected_start_us(group: Role, time_scale: float) -> int:
    """Return the time that a healthy VM may need to boot, or to restore its saved state."""
    if group.vm.is_real:
        return (REAL_START_S + group.vm.memory_mb // REAL_STATE_MB_PER_S) * US_PER_S
    return max(int(group.vm.boot_delay_ms * time_scale * US_PER_MS), saving_us(group, time_scale))


def joining(run: Run, lun: LunId, path: PathName) -> str:
    """Return the name of the procedure that registers a group instance's key on a path."""
    return f"join:{run.group}:{lun}:{path}"


def checking(run: Run, lun: LunId) -> str:
    """Return the name of the procedure that checks that a group instance still holds a LUN."""
    return f"alive:{run.group}:{lun}"
