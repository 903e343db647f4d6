"""Checks a LUN that one VM or role has to itself: whose commands the array accepts, and in which order.

Step numbers refer to the reservation procedure in docs/explanation/fencing.md.
"""

from typing import Final

from model.cluster.definition import initiator_name
from model.cluster.force_epochs import epoch_of_fencing_token
from model.cluster.vocabulary import SPARE, FencingToken, LunId, NodeId, ReservationKey
from model.storage.scsi import Nexus
from san.core.interface import JournalEntry

from .disk_state import CheckedDisk
from .exemptions import ExcusingWorld, Exemption

_OUT: Final = "PERSISTENT RESERVE OUT "
REGISTERS: Final = frozenset((_OUT + "REGISTER", _OUT + "REGISTER AND IGNORE EXISTING KEY"))
_TAKES: Final = frozenset((_OUT + "RESERVE", _OUT + "PREEMPT", _OUT + "PREEMPT AND ABORT"))


class ReservationChecker:
    """Follows one LUN through all its users, whose fencing tokens only rise."""

    def __init__(self, world: ExcusingWorld, lun: LunId) -> None:
        self._world = world
        self._violation = world.violation
        self._lun = lun
        self._name = f"LUN {lun}"
        self._fence = 0  # the newest fencing token that has completed a takeover
        self._forgot = 0  # the value of `_fence` when an array without APTPL last lost power
        self._written = 0  # the newest fencing token that wrote
        self._held = False
        self._holders: set[int] = set()  # keys that have ever held the reservation
        self._commands = 0
        self._registered: dict[Nexus, int] = {}  # command count at registration
        self._taken: dict[str, int] = {}  # command count at each initiator's last reserve or preempt

    def _is_open_to(self, fencing_token: FencingToken) -> bool:
        """Return True if an older fencing token may take the LUN. This is the only exception to the one-writer rule.

        The exception applies when quorum was forced on one side of a network partition, and an array without APTPL has
        lost that side's reservation. The other side still has quorum and cannot know about the newer owner. A VM on the
        other side reads the claim and then writes nothing. A role has no claim, so taking its LUN is a violation.
        """
        if any(role.resources and self._lun in role.luns for role in self._world.definition.groups):
            return False
        is_older_epoch = epoch_of_fencing_token(fencing_token) < epoch_of_fencing_token(self._fence)
        return self._forgot == self._fence and is_older_epoch

    def _lost_holder(self) -> bool:
        """Note who holds the reservation. Return True if it has just lost its holder."""
        image = self._world.array.core.image_of(self._lun)
        self._holders.update(key for nexus, key in image.registrations if nexus == image.holder)
        was_held = self._held
        self._held = image.type is not None
        return was_held and not self._held

    def powered_on(self) -> None:
        """Check that an array with APTPL kept the reservation through a power loss."""
        if self._lost_holder():
            if self._world.definition.aptpl:
                raise self._violation(f"the array lost the reservation of {self._name} in a power loss")
            self._forgot = self._fence

    def wrote(self, entry: JournalEntry, use: CheckedDisk | None) -> None:
        """Check a write that the array accepted. `use` is its sender's, if the write was to a disk."""
        key = ReservationKey.decode(entry.key) if entry.key is not None else None
        if key is None:
            raise self._violation(f"a write to {self._name} was accepted from {entry.nexus}, which is not registered")
        unwritten = self._written <= key.fencing_token  # the newer owner has not written yet
        is_harmless = unwritten and use is None and self._is_open_to(key.fencing_token)
        if key.fencing_token < self._fence and not self._world.excuses(Exemption.OLDER_EPOCH_ON_LUN, when=is_harmless):
            raise self._violation(
                f"a write to {self._name} was accepted from node {key.node} with fencing token {key.fencing_token} "
                f"after the owner with token {self._fence} had completed its takeover"
            )
        self._written = max(self._written, key.fencing_token)
        if use is not None and use.disk.anchor[0] == self._lun and use.token != key.fencing_token:
            raise self._violation(
                f"a VM with fencing token {use.token} wrote to {self._name} under the registration for token "
                f"{key.fencing_token} (node {key.node})"
            )

    def executed(self, entry: JournalEntry) -> None:
        """Check a successful command that is not a write."""
        self._count(entry)
        if entry.command in _TAKES:
            self._takes(entry)
        if self._lost_holder():
            raise self._violation(
                f"{entry.command} by {entry.nexus} left {self._name} without a reservation holder, "
                "so any host can write"
            )

    def executed_on_volume(self, entry: JournalEntry) -> None:
        """Note a command from the time in which the LUN holds a volume, for the checks of its later users."""
        if entry.command.startswith(_OUT):
            self._count(entry)
            self._lost_holder()

    def _count(self, entry: JournalEntry) -> None:
        self._commands += 1
        if entry.command in REGISTERS and entry.service_key:
            self._registered[entry.nexus] = self._commands
        elif entry.command in _TAKES:
            self._taken[entry.nexus.initiator] = self._commands

    def registers(self, key: ReservationKey, use: CheckedDisk) -> None:
        """Check that step 1 precedes step 2: a node stops any earlier user of the LUN before it registers."""
        if use.token < key.fencing_token:
            raise self._violation(
                f"node {key.node} registered fencing token {key.fencing_token} of {self._name} "
                f"while it still runs the VM with token {use.vm.fencing_token}"
            )

    def _takes(self, entry: JournalEntry) -> None:
        """Check that step 3 precedes steps 4 and 5: no node takes a disk from a newer fencing token."""
        key = ReservationKey.decode(entry.key) if entry.key is not None else None
        victim = ReservationKey.decode(entry.service_key) if entry.service_key else None
        if key is None:
            return  # a foreign initiator
        if key.fencing_token < self._fence and not self._may_take_late(key, victim):
            raise self._violation(
                f"node {key.node} took {self._name} with fencing token {key.fencing_token} "
                f"after the owner with token {self._fence} had completed its takeover"
            )
        if victim is not None and victim.fencing_token > key.fencing_token:
            raise self._violation(
                f"on {self._name}, node {key.node} used fencing token {key.fencing_token} to preempt token "
                f"{victim.fencing_token} (node {victim.node})"
            )

    def _may_take_late(self, key: ReservationKey, victim: ReservationKey | None) -> bool:
        excuses = self._world.excuses
        if excuses(Exemption.SPARE_KEY, when=key.fencing_token == SPARE and victim is None):
            return True
        return excuses(Exemption.OLDER_EPOCH_ON_LUN, when=self._is_open_to(key.fencing_token))

    def online(self, name: str, node: NodeId, fencing_token: int) -> None:
        """Check that the LUN was reserved for a new user, and that earlier registrations are gone."""
        self._name = name
        self._fence = max(self._fence, fencing_token)
        mine = ReservationKey(FencingToken(fencing_token), node).encode()
        initiator = initiator_name(self._world.definition.node_name(node))
        claim = f"{name} is online on node {node} with fencing token {fencing_token}"
        if mine not in self._holders:
            raise self._violation(f"{claim}, whose key has never held the reservation")
        taken = self._taken.get(initiator, 0)
        for nexus, key in self._world.array.core.image_of(self._lun).registrations:
            ours = nexus.initiator == initiator and key == mine
            if not ours and self._registered.get(nexus, 0) < taken:
                raise self._violation(f"{claim}, but {nexus} is still registered with key {key:016x}")
