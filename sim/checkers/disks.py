"""Judges LUNs and shared volumes: one writer, no lost write, one VM per generation, no reservation left behind.

Looks at what the array executed, guests were told and was committed, not at what a node believes. The steps that it
speaks of are those of the reservation procedure in ARCHITECTURE.md.
"""

from __future__ import annotations

from bisect import bisect_right
from mmap import mmap
from typing import TYPE_CHECKING

from model.cluster.definition import Extent, initiator_name
from model.cluster.force_epochs import epoch_of_generation
from model.cluster.vocabulary import BLOCK_BYTES, NO_NODE, Generation, LunId, NodeId, ReservationKey
from model.history.facts import Fact
from model.storage.journal import JOURNAL_LBA, Tail, decode, follow_problem, genesis, tail_after
from model.storage.scsi import Nexus, Status
from node.core.fencing.disk_online import SPARE
from node.core.fencing.volume_extents import Claim
from node.core.interface.effects import StartVm
from san.core.interface import JournalEntry

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from node.core.database.database import Group, Member
    from sim.world.interface import Broken, NodeProcess, Vm
    from sim.world.world import World

    from .resources import RoleJudge


_OUT = "PERSISTENT RESERVE OUT "
_REGISTERS = frozenset((_OUT + "REGISTER", _OUT + "REGISTER AND IGNORE EXISTING KEY"))
_TAKES = frozenset((_OUT + "RESERVE", _OUT + "PREEMPT", _OUT + "PREEMPT AND ABORT"))


class Disks:
    """All groups' LUNs of one world."""

    def __init__(
        self, world: World, broken: Callable[[str], Broken], counts: dict[str, int], refused: set[str], roles: RoleJudge
    ) -> None:
        self._world = world
        self._broken = broken
        self._counts = counts
        self._refused = refused
        self._roles = roles
        groups = world.definition.groups
        self._by_group = {group.name: JudgedDisk(group.name, group.extent) for group in groups}
        self._disks = {group.lun: self._by_group[group.name] for group in groups if group.extent is None}
        self._volumes = {
            volume.lun: JudgedVolume(world, broken, counts, refused, volume.lun) for volume in world.definition.volumes
        }
        for group in groups:
            if group.extent is not None:
                self._volumes[group.lun].add(self._by_group[group.name], group.extent)
        self._lives: dict[tuple[str, int], NodeId] = {}
        self._ended: set[tuple[str, int]] = set()
        self._commands = 0

    def powered_on(self) -> None:
        """The array is back after a loss of power. If it can keep reservations it must have: all nodes ask for it."""
        for lun, disk in self._disks.items():
            held = self._world.array.core.image_of(lun).type is not None
            if disk.reserved and not held and self._world.definition.aptpl:
                raise self._broken(f"the array has lost the reservation of {disk.group} with its power")
            if disk.reserved and not held:
                disk.forgot = disk.fence
            disk.reserved = held
            self._see_holder(disk, lun)  # it may have died between saving a command and telling of it
        for volume in self._volumes.values():
            volume.powered_on()

    # one writer

    def journal(self, entry: JournalEntry) -> None:
        """The array executed or refused a command."""
        if entry.lun in self._volumes:
            self._volumes[entry.lun].journal(entry)
            return
        disk = self._disks.get(entry.lun)
        if disk is None:
            return
        if entry.command in ("WRITE", "COMPARE AND WRITE"):
            self._written(disk, entry)
        elif entry.status is Status.GOOD:
            self._reserved(disk, entry)

    def _written(self, disk: JudgedDisk, entry: JournalEntry) -> None:
        wrote, disk.wrote = disk.wrote, None
        if entry.status is Status.RESERVATION_CONFLICT:
            self._refused.add(entry.nexus.initiator)
            self._counts["refused writes"] = self._counts.get("refused writes", 0) + 1
        if entry.status is not Status.GOOD:
            return
        key = ReservationKey.decode(entry.key) if entry.key is not None else None
        if key is None:
            raise self._broken(f"a write to {disk.group} was accepted from {entry.nexus}, which is not registered")
        unwritten = max(disk.generations, default=0) <= key.generation  # the newer one had not begun to write
        if key.generation < disk.fence and not (unwritten and disk.is_open_to(key.generation)):
            raise self._broken(
                f"a write to {disk.group} was accepted from generation {key.generation} (node {key.node}) "
                f"after generation {disk.fence} had completed step 5"
            )
        if wrote is not None and wrote != key.generation:
            raise self._broken(
                f"a record of generation {wrote} of {disk.group} was written under the registration of generation "
                f"{key.generation} (node {key.node})"
            )

    # reservations

    def _reserved(self, disk: JudgedDisk, entry: JournalEntry) -> None:
        """A PERSISTENT RESERVE OUT was carried out."""
        self._commands += 1
        nexus = entry.nexus
        if entry.command in _REGISTERS and entry.service_key:
            disk.registered[nexus] = self._commands
            self._registers(disk, ReservationKey.decode(entry.service_key))
        elif entry.command in _TAKES:
            disk.taken[nexus.initiator] = self._commands
            self._takes(disk, entry)
        held = self._world.array.core.image_of(entry.lun).type is not None
        if disk.reserved and not held:
            raise self._broken(f"{entry.command} by {nexus} left {disk.group} without a holder: anybody may write")
        disk.reserved = held
        self._see_holder(disk, entry.lun)

    def _see_holder(self, disk: JudgedDisk, lun: LunId) -> None:
        image = self._world.array.core.image_of(lun)
        disk.holders.update(key for nexus, key in image.registrations if nexus == image.holder)

    def _registers(self, disk: JudgedDisk, key: ReservationKey | None) -> None:
        """Step 1 before step 2: whoever registers runs no older VM of the group."""
        machine = self._world.machines.get(key.node) if key is not None else None
        sim = machine.guests.get(disk.group) if machine is not None else None
        if key is not None and sim is not None and sim.generation < key.generation:
            raise self._broken(
                f"node {key.node} registered generation {key.generation} of {disk.group} "
                f"while its VM of generation {sim.generation} runs"
            )

    def _takes(self, disk: JudgedDisk, entry: JournalEntry) -> None:
        """Step 3 before steps 4 and 5: nobody takes a disk that a newer generation has, or is taking."""
        key = ReservationKey.decode(entry.key) if entry.key is not None else None
        victim = ReservationKey.decode(entry.service_key) if entry.service_key else None
        if key is None or (key.generation == SPARE and (victim is None or key.node == NO_NODE)):
            return  # a host outside the cluster, a node that clears the disk of one, or an operator who restores it
        if key.generation < disk.fence and not disk.is_open_to(key.generation):
            raise self._broken(
                f"generation {key.generation} (node {key.node}) took {disk.group} "
                f"after generation {disk.fence} had completed step 5"
            )
        if victim is not None and victim.generation > key.generation:
            raise self._broken(
                f"generation {key.generation} (node {key.node}) of {disk.group} preempted generation "
                f"{victim.generation} (node {victim.node})"
            )

    def online(self, fact: Fact) -> None:
        """A node says that a disk is reserved for it alone: whoever was registered before its last step is gone."""
        disk = self._by_group[str(fact.get("group"))]
        generation = int(fact.get("generation") or 0)
        disk.fence = max(disk.fence, generation)
        disk.online.add(generation)
        if disk.extent is not None:
            self._volumes[LunId(int(fact.get("lun") or 0))].online(disk, generation)
            return
        mine = ReservationKey(Generation(generation), fact.node).encode()
        initiator = initiator_name(self._world.definition.node_name(fact.node))
        if mine not in disk.holders:
            raise self._broken(
                f"{disk.group} is online on node {fact.node} under generation {generation}, "
                "whose key has never held the reservation"
            )
        taken = disk.taken.get(initiator, 0)
        for nexus, key in self._world.array.core.image_of(LunId(int(fact.get("lun") or 0))).registrations:
            ours = nexus.initiator == initiator and key == mine
            if not ours and disk.registered.get(nexus, 0) < taken:
                raise self._broken(
                    f"{disk.group} is online on node {fact.node} under generation {generation}, "
                    f"but {nexus} is still registered with key {key:016x}"
                )

    def forgotten(self, group: Group, members: Mapping[NodeId, Member]) -> list[str]:
        """Keys that should be gone from the LUN of a group that is online: their generation or number is over."""
        lun = group.definition.lun
        current = {ReservationKey(group.generation, group.owner).encode()}
        if group.definition.extent is not None:
            current = {ReservationKey(member.admission, member.id).encode() for member in members.values() if member.up}
        found = self._world.array.core.image_of(lun).registrations
        return [
            f"{nexus} is still registered on LUN {lun} of {group.name} with key {key:016x}"
            for nexus, key in found
            if key not in current and ReservationKey.decode(key) is not None
        ]

    # one chain

    def written(self, lun: LunId, lba: int, data: bytes, medium: mmap) -> None:
        """Blocks are about to be written."""
        blocks = len(medium) // BLOCK_BYTES
        if lun in self._volumes:
            disk = self._volumes[lun].written(lba, data)
            disk.wrote = None
            assert disk.extent is not None, "found by its extent"
            if lba == disk.extent.first:
                return
            lba, blocks = lba - disk.extent.disk_first, disk.extent.disk_blocks
        elif lun in self._disks:
            disk = self._disks[lun]
        else:
            return
        disk.wrote = None
        for at in range(0, len(data), BLOCK_BYTES):
            block = lba + at // BLOCK_BYTES
            if block < JOURNAL_LBA or block + 1 >= blocks:
                continue
            self._record(disk, block - JOURNAL_LBA + 1, data[at : at + BLOCK_BYTES])

    def _record(self, disk: JudgedDisk, sequence: int, block: bytes) -> None:
        record = decode(block)
        if record is None:
            raise self._broken(f"what was written to {disk.group} as record {sequence} is not a record")
        disk.wrote, disk.writer = record.generation, record.node
        disk.generations.add(record.generation)
        if sequence < len(disk.tails):
            if disk.tails[sequence] == tail_after(record):
                return
            if sequence <= disk.acknowledged:
                raise self._broken(f"acknowledged record {sequence} of {disk.group} was overwritten by another")
            del disk.tails[sequence:]
            del disk.payloads[sequence:]
        if record.generation <= disk.handed:
            raise self._broken(
                f"generation {record.generation} of {disk.group} wrote record {sequence} "
                f"after it was handed over to generation {disk.handed + 1}"
            )
        if sequence > len(disk.tails):
            raise self._broken(f"record {sequence} of {disk.group} follows a gap after {len(disk.tails) - 1}")
        problem = follow_problem(disk.tails[-1], record)
        if problem is not None:
            raise self._broken(f"record {sequence} of {disk.group} breaks the chain: {problem}")
        disk.tails.append(tail_after(record))
        disk.payloads.append(record.payload)

    def acknowledged(self, group: str, sequence: int, payload: bytes) -> None:
        """A client was told that its record is on the LUN."""
        disk = self._by_group[group]
        if sequence >= len(disk.tails) or disk.payloads[sequence] != payload:
            raise self._broken(f"record {sequence} of {group} was acknowledged but is not on the LUN")
        disk.acknowledged = max(disk.acknowledged, sequence)

    def records(self, group: str) -> int:
        """How many records the journal of a VM has."""
        return len(self._by_group[group].tails) - 1

    def restored(self, group: str, records: int) -> None:
        """An operator has put the disk of a VM back to when it had so many records: what came later is forgotten."""
        disk = self._by_group[group]
        del disk.tails[records + 1 :]
        del disk.payloads[records + 1 :]
        disk.acknowledged = min(disk.acknowledged, records)

    # one life

    def vm_started(self, machine: NodeProcess, start: StartVm) -> None:
        """A VM boots: a generation has one life, on one node, after its disk was reserved for it.

        A newer generation may have its disk by then: a node that was frozen between the two goes on where it was, and
        the array refuses what its VM writes.
        """
        life = (start.group, start.generation)
        if life in self._lives:
            raise self._broken(f"generation {start.generation} of {start.group} boots on node {machine.node} again")
        self._lives[life] = machine.node
        if start.generation not in self._by_group[start.group].online:
            raise self._broken(
                f"generation {start.generation} of {start.group} starts on node {machine.node} "
                "before its disk is reserved for it"
            )

    def handed_over(self, fact: Fact) -> None:
        """The database gives a paused VM to a new owner: its old one has written its last record."""
        if not fact.get("resumes"):
            return
        disk = self._by_group[str(fact.get("group"))]
        disk.handed = max(disk.handed, int(fact.get("generation") or 0) - 1)
        for machine in self._world.machines.values():
            sim = machine.guests.get(disk.group)
            if sim is not None and sim.generation == disk.handed and sim.guest.serves and not sim.guest.paused:
                raise self._broken(f"{disk.group} is handed over, and its VM still runs on node {machine.node}")

    def paused(self, sim: Vm) -> None:
        """A VM says that it is paused."""
        if not sim.guest.paused:
            raise self._broken(f"{sim.group} says that it is paused, with a write under way")

    def continued(self, group: str, generation: Generation) -> None:
        """A paused VM goes on where it was."""
        if generation <= self._by_group[group].handed:
            raise self._broken(f"generation {generation} of {group} goes on after it was handed over")

    def ended(self, group: str, generation: Generation) -> None:
        """An owner reports that a generation is over."""
        self._ended.add((group, generation))

    def begun(self, fact: Fact) -> None:
        """A node begins to bring a disk online: not for a generation that it has reported as over."""
        life = (str(fact.get("group")), int(fact.get("generation") or 0))
        if life in self._ended:
            raise self._broken(f"node {fact.node} begins generation {life[1]} of {life[0]} again, which is over")

    def has_booted(self, group: str, generation: Generation) -> bool:
        """Whether a generation has left a record on its disk: the first one is that of its boot."""
        if self._roles.has_disk(group, generation):
            return True
        return generation in self._by_group[group].generations


# ----------------------------------------------------------------------------------------------------------------------
# Judges Cluster Shared Volumes: whose writes into the blocks of a VM are accepted, and which keys outlive their VMs.
#
# Looks at what the array executed; `Disks` judges what is in the blocks. Whether a node may register is judged by the
# database that it has applied, which is the cluster's, not by what the node makes of it.

_ANY_REGISTER = "PERSISTENT RESERVE OUT REGISTER"


class JudgedDisk:
    """What the judge knows of one group's LUN."""

    __slots__ = (
        "acknowledged",
        "claimed",
        "claimed_at",
        "claims",
        "extent",
        "fence",
        "forgot",
        "generations",
        "group",
        "handed",
        "holders",
        "keys",
        "online",
        "payloads",
        "registered",
        "reserved",
        "tails",
        "taken",
        "writer",
        "wrote",
    )

    def __init__(self, group: str, extent: Extent | None) -> None:
        self.group = group
        self.extent = extent
        self.claimed = 0  # the newest generation that claimed its extent
        self.claims: set[int] = set()  # generations that ever did
        self.claimed_at = 0  # when, counted in commands of its volume
        self.keys: dict[int, int] = {}  # keys under which it was written, each with the newest generation that did
        self.holders: set[int] = set()  # keys that have ever held its reservation
        self.fence = 0
        self.forgot = 0
        """The fence when an array that keeps no reservations lost its power."""
        self.online: set[int] = set()  # generations that had it for themselves
        self.handed = 0  # the newest generation whose paused VM was handed over
        self.tails: list[Tail] = [genesis(group)]
        self.payloads: list[bytes] = [b""]
        self.acknowledged = 0
        self.generations: set[Generation] = set()  # that wrote
        self.wrote: Generation | None = None  # of the records that are being written
        self.writer: NodeId | None = None  # who wrote them, by what they say
        self.reserved = False
        self.registered: dict[Nexus, int] = {}  # when, counted in commands of all LUNs
        self.taken: dict[str, int] = {}  # when an initiator last reserved or preempted

    def is_open_to(self, generation: Generation) -> bool:
        """Return True if an older generation may take the disk: the one exception to a single writer.

        It needs both forced quorum and an array without APTPL that has forgotten the forced side's reservation. The
        other side still has quorum and cannot know of the newer owner. Its VM reads the journal and writes nothing; a
        role has no journal and is not protected.
        """
        return self.forgot == self.fence and epoch_of_generation(generation) < epoch_of_generation(self.fence)


class JudgedVolume:
    """One volume, with the disks of VMs on it."""

    __slots__ = (
        "_broken",
        "_commands",
        "_counts",
        "_firsts",
        "_held",
        "_lun",
        "_refused",
        "_registered",
        "_world",
        "extents",
    )

    def __init__(
        self,
        world: World,
        broken: Callable[[str], Broken],
        counts: dict[str, int],
        refused: set[str],
        lun: LunId,
    ) -> None:
        self._world = world
        self._broken = broken
        self._counts = counts
        self._refused = refused
        self._lun = lun
        self.extents: list[JudgedDisk] = []
        self._firsts: list[int] = []  # where each of them begins, in rising order
        self._held = False
        self._commands = 0
        self._registered: dict[Nexus, int] = {}

    def add(self, disk: JudgedDisk, extent: Extent) -> None:
        """The disk of a VM lies here."""
        at = bisect_right(self._firsts, extent.first)
        self._firsts.insert(at, extent.first)
        self.extents.insert(at, disk)

    def powered_on(self) -> None:
        """The array is back after a loss of power. If it can keep reservations it must have: all nodes ask for it."""
        held = self._world.array.core.image_of(self._lun).type is not None
        if self._held and not held and self._world.definition.aptpl:
            raise self._broken(f"the array has lost the reservation of LUN {self._lun} with its power")
        self._held = held

    def journal(self, entry: JournalEntry) -> None:
        """The array executed or refused a command."""
        self._commands += 1
        if entry.command in ("WRITE", "COMPARE AND WRITE"):
            self._wrote(entry)
            return
        held = self._world.array.core.image_of(self._lun).type is not None
        if self._held and not held:
            raise self._broken(f"{entry.command} by {entry.nexus} left LUN {self._lun} without a holder")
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
        if disk.extent is not None and entry.lba == disk.extent.first:
            disk.claimed_at = self._commands
        wrote, disk.wrote = disk.wrote, None
        key = ReservationKey.decode(entry.key) if entry.key is not None else None
        if key is None or entry.key is None or not self._held:
            raise self._broken(f"a write to {disk.group} was accepted from {entry.nexus} without a registration")
        if wrote is None:
            return
        if wrote < disk.fence:
            raise self._broken(
                f"a write of generation {wrote} to {disk.group} was accepted from node {key.node} "
                f"after generation {disk.fence} had its extent for itself"
            )
        if key.node != disk.writer:
            raise self._broken(f"node {key.node} wrote to {disk.group} what says that it is of node {disk.writer}")
        disk.keys[entry.key] = wrote

    def _registers(self, key: ReservationKey | None) -> None:
        """A node registers its newest number only once its VMs are off that the same database has assigned anew."""
        machine = self._world.machines.get(key.node) if key is not None else None
        if machine is None or key is None or not machine.alive:
            return
        database = machine.core.replica.get()
        if database.members[key.node].admission != key.generation:
            return
        for disk in self.extents:
            sim, group = machine.guests.get(disk.group), database.groups.get(disk.group)
            if sim is not None and group is not None and sim.generation < group.generation:
                raise self._broken(
                    f"node {key.node} is registered anew, as number {key.generation}, while its VM of generation "
                    f"{sim.generation} of {disk.group} runs, which is now generation {group.generation}"
                )

    def online(self, disk: JudgedDisk, generation: int) -> None:
        """A generation has claimed its extent and has it for itself: no key is left under which an older one wrote."""
        if generation not in disk.claims:
            raise self._broken(
                f"generation {generation} of {disk.group} has not claimed the extent that it says it has"
            )
        for nexus, key in self._world.array.core.image_of(self._lun).registrations:
            wrote = disk.keys.get(key)
            if wrote is not None and wrote < disk.fence and self._registered.get(nexus, 0) < disk.claimed_at:
                raise self._broken(
                    f"{disk.group} is online under generation {disk.fence}, but {nexus} is still registered with "
                    f"key {key:016x}, under which generation {wrote} wrote"
                )

    def written(self, lba: int, data: bytes) -> JudgedDisk:
        """Blocks are about to be written: those of one VM, or its claim."""
        disk = self._at(lba)
        assert disk.extent is not None, "found by its extent"
        if lba + len(data) // BLOCK_BYTES > disk.extent.end:
            raise self._broken(f"a write to {disk.group} reaches into blocks that are not its own")
        if lba == disk.extent.first:
            claim = Claim.decode(data)
            if claim is None or claim.vm != disk.tails[0].vm or claim.generation <= disk.claimed:
                raise self._broken(f"{claim} was written over the claim of generation {disk.claimed} of {disk.group}")
            disk.claimed = claim.generation
            disk.claims.add(claim.generation)
        return disk

    def _at(self, lba: int) -> JudgedDisk:
        before = bisect_right(self._firsts, lba)
        if before:
            disk = self.extents[before - 1]
            if disk.extent is not None and lba < disk.extent.end:
                return disk
        raise self._broken(f"block {lba} of LUN {self._lun}, which belongs to no VM, was written")
