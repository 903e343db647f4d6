"""The Cluster Shared Volumes as this node uses them: keeps its key on each, for as long as it is a member.

That key carries the number that the database gave the node. A node takes a new number only once every VM is off there
that the database has given to somebody else (decision 0016). The steps that bring a key to a volume are in
`volume_extents`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

from model.cluster.definition import VolumeDefinition
from model.cluster.vocabulary import (
    IMPORT_KEY,
    NO_NODE,
    Generation,
    GroupState,
    Incarnation,
    Instant,
    LunId,
    NodeId,
    PathName,
    ReservationKey,
    VolumeState,
)
from model.history.facts import FactKind
from model.storage.scsi import Keys, Status
from node.core.database.database import Database
from node.core.database.records import NEVER_ADMITTED
from node.core.fencing.disk_online import DiskOutcome
from node.core.fencing.reservation import READ_KEYS, preempt
from node.core.fencing.volume_extents import (
    OVER,
    Adopted,
    Known,
    VolumeKey,
    Wanted,
    Whose,
    adopt,
    bring_extent_online,
    claim_for,
    removed,
    whose,
)
from node.core.interface.effects import StopVm
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import Paths, Procedures, Steps, send_on_any_path
from node.core.interface.view import VolumeView

from .group_run import Phase, Run
from .redirected_io import is_redirected

_NOTES = {
    VolumeState.DIRECT: (FactKind.VOLUME_DIRECT, "a path of its own has this node's key again"),
    VolumeState.BLOCK_REDIRECTED: (
        FactKind.VOLUME_REDIRECTED,
        "no path of its own is up; another node carries its I/O",
    ),
    VolumeState.PAUSED: (FactKind.VOLUME_PAUSED, "no path is up, and no other node carries its I/O yet"),
    VolumeState.UNAVAILABLE: (FactKind.VOLUME_LOST, "no path is up, and no VM of this node waits for one"),
}
_USES = (Phase.BOOTING, Phase.RUNNING, Phase.STOPPING)
_OFF = (GroupState.OFFLINE, GroupState.FAILED)
_REPLACED = "it has registered a newer one"


class _Volume:
    __slots__ = ("fresh", "known", "name", "partly", "state")

    def __init__(self, name: str) -> None:
        self.name = name
        self.state = VolumeState.UNAVAILABLE  # as it was last noted
        self.known: Known = {}
        self.fresh: dict[PathName, int] = {}  # paths whose key was looked at since they came up, and the key
        self.partly = False  # an older key of ours may be there: a path did not answer, or the key was seen


class Volumes:
    """All volumes, by LUN."""

    __slots__ = (
        "_database",
        "_incarnation",
        "_initiator",
        "_me",
        "_out",
        "_procedures",
        "_volumes",
        "changed",
        "ending",
        "paths",
        "runs",
    )

    def __init__(
        self,
        volumes: tuple[VolumeDefinition, ...],
        me: NodeId,
        incarnation: Incarnation,
        initiator: str,
        database: Callable[[], Database],
        procedures: Procedures,
        paths: Paths,
        out: Outbox,
    ) -> None:
        self._me = me
        self._incarnation = incarnation
        self._initiator = initiator
        self._database = database
        self._procedures = procedures
        self.paths = paths
        """The paths to volumes that are up, the one through another node among them."""
        self._out = out
        self._volumes = {volume.lun: _Volume(volume.name) for volume in volumes}
        self.runs: dict[str, Run] = {}
        """All runs of this node."""
        self.ending: set[tuple[str, int, LunId]] = set()
        """VMs that were told to stop and whose run is forgotten: group, generation, LUN."""
        self.changed: Callable[[Instant], None] = lambda _: None
        """More paths have our key."""

    def _mine(self) -> int | None:
        """Our key on every volume, None while we are no member."""
        database = self._database()
        if not database.is_member(self._me, self._incarnation):
            return None
        return ReservationKey(database.members[self._me].admission, self._me).encode()

    def has(self, lun: LunId) -> bool:
        """Whether a LUN is a volume."""
        return lun in self._volumes

    def _users(self, lun: LunId) -> list[Run]:
        return [run for run in self.runs.values() if run.lun == lun and run.phase in _USES]

    def _idle(self, lun: LunId) -> bool:
        return not self._users(lun) and not any(lun == other for _, _, other in self.ending)

    def _outlived(self, lun: LunId) -> bool:
        """Whether a VM that is no longer ours is not yet off on a volume."""
        groups = self._database().groups
        for run in self._users(lun):
            group = groups.get(run.group)
            if group is None or group.owner != self._me or group.generation != run.generation:
                return True
        return any(lun == other for _, _, other in self.ending)

    def standing(self, lun: LunId) -> VolumeKey | None:
        """Our key on a volume and the paths that have it; None when it has to be brought there first."""
        volume, mine = self._volumes[lun], self._mine()
        if mine is None or self._procedures.active(procedure_on(lun)):
            return None
        paths = tuple(path for path in self.paths() if volume.fresh.get(path) == mine)
        return VolumeKey(mine, paths) if paths else None

    def usable(self, lun: LunId) -> tuple[PathName, ...]:
        """The paths that VMs on a volume may use."""
        volume = self._volumes[lun]
        return tuple(path for path in self.paths() if path in volume.fresh)

    def online(self, run: Run) -> Steps[tuple[DiskOutcome, tuple[PathName, ...]]]:
        """The steps that bring a run's extent online."""
        assert run.extent is not None
        claim = claim_for(run.group, run.generation, self._me)
        wanted = Wanted(run.group, run.key, run.lun, run.extent, claim)
        judge = self._judge
        return bring_extent_online(self._out, wanted, self._initiator, partial(self.standing, run.lun), judge)

    def _judge(self, key: int) -> Whose:
        return whose(self._database(), self._me, key)

    def views(self) -> Iterable[VolumeView]:
        """How this node reaches each volume."""
        database = self._database()
        member = database.is_member(self._me, self._incarnation)
        number = database.members[self._me].admission if member else NEVER_ADMITTED
        for lun, volume in self._volumes.items():
            state = self._state(lun) if member else VolumeState.UNAVAILABLE
            known = database.volumes.get(volume.name)
            yield VolumeView(volume.name, lun, state, number, NO_NODE if known is None else known.coordinator)

    def _state(self, lun: LunId) -> VolumeState:
        paths = self.usable(lun)
        if any(not is_redirected(path) for path in paths):
            return VolumeState.DIRECT
        if paths:
            return VolumeState.BLOCK_REDIRECTED
        return VolumeState.PAUSED if self._users(lun) else VolumeState.UNAVAILABLE

    def all_direct(self) -> bool:
        """Whether every volume is reached without another node."""
        return all(self._state(lun) is VolumeState.DIRECT for lun in self._volumes)

    def any_redirected(self) -> bool:
        """Whether a volume is reached through another node."""
        return any(is_redirected(path) for lun in self._volumes for path in self.usable(lun))

    def note(self) -> None:
        """Record how volumes are reached where that has changed; not that they are reached for the first time."""
        if not self._volumes or self._mine() is None:
            return
        for lun, volume in self._volumes.items():
            before, volume.state = volume.state, self._state(lun)
            if volume.state is before or (volume.state, before) == (VolumeState.DIRECT, VolumeState.UNAVAILABLE):
                continue
            kind, reason = _NOTES[volume.state]
            about: dict[str, str] = {}
            if volume.state is VolumeState.BLOCK_REDIRECTED:
                about["path"] = self.usable(lun)[0]
            self._out.fact(kind, reason, volume=volume.name, lun=lun, **about)

    def look(self, now: Instant) -> None:
        """Bring our key to where it is missing or has an older number."""
        mine = self._mine() if self._volumes else None
        if mine is None:
            return
        paths = self.paths()
        for lun, volume in self._volumes.items():
            if not volume.partly and all(volume.fresh.get(path) == mine for path in paths):
                continue
            name = procedure_on(lun)
            if not self._procedures.active(name) and not self._outlived(lun):
                steps = adopt(volume.known, self.paths, self._initiator, lun, mine, partial(self._idle, lun))
                self._procedures.start(now, name, steps, partial(self._adopted, lun, mine))

    def _adopted(self, lun: LunId, mine: int, now: Instant, ended: tuple[Adopted, tuple[PathName, ...]]) -> None:
        how, paths = ended
        volume = self._volumes[lun]
        volume.partly = how is Adopted.PARTLY
        if how is Adopted.LOST:
            volume.fresh.clear()
            for run in self._users(lun):
                self._lost(run)
            return
        up = self.paths()
        new = tuple(path for path in paths if path in up and volume.fresh.get(path) != mine)
        volume.fresh.update(dict.fromkeys(new, mine))
        if new:
            reason = f"this node may write to volume {volume.name}"
            generation = ReservationKey.decode(mine)
            assert generation is not None
            self._out.fact(
                FactKind.VOLUME_JOINED, reason,
                volume=volume.name, lun=lun, generation=generation.generation, paths=",".join(sorted(new)),
            )  # fmt: skip
        self.changed(now)

    def stops(self, run: Run) -> None:
        """The VM of a run was told to stop, and the run is forgotten."""
        if run.extent is not None:
            self.ending.add((run.group, run.generation, run.lun))

    def stopped(self, group: str, generation: Generation) -> None:
        """A VM is off."""
        self.ending = {one for one in self.ending if one[:2] != (group, generation)}

    def doubt(self, lun: LunId) -> None:
        """Our key was not found where it should be: look again before anything else."""
        self._volumes[lun].fresh.clear()

    def path_down(self, path: PathName) -> None:
        """What was looked at on a path says nothing of its next login."""
        for volume in self._volumes.values():
            volume.fresh.pop(path, None)

    def keep(self, run: Run) -> Steps[tuple[int, ...] | None]:
        """Read the keys on the volume of a VM that runs, and remove those that nobody answers for; None: no answer.

        Such a key was registered late. This node's own keys on its other paths are left to `adopt`.
        """
        (answer,) = yield from send_on_any_path(self.paths, run.lun, READ_KEYS)
        if not isinstance(answer.payload, Keys):
            return None
        keys = answer.payload.keys
        for key in sorted(set(keys)):
            kind = self._judge(key)
            if kind is not Whose.STALE and not (kind is Whose.LATE and self._left_behind(key, run.lun, keys)):
                continue
            if key == IMPORT_KEY and self._may_be_restored(run.lun):
                continue
            at, parts = self.standing(run.lun), ReservationKey.decode(key)
            if at is None or parts is None or parts.node == self._me:
                continue
            if (yield from preempt(at.paths[0], run.lun, at.key, key)) is Status.GOOD:
                removed(self._out, run.group, run.lun, key, OVER if kind is Whose.STALE else _REPLACED)
        return keys

    def _may_be_restored(self, lun: LunId) -> bool:
        """Return True if an operator has taken a VM on the volume offline, as every restore does first."""
        return any(group.definition.lun == lun and not group.desired for group in self._database().groups.values())

    def _left_behind(self, key: int, lun: LunId, keys: tuple[int, ...]) -> bool:
        """Whether an older key of a member stands beside its current one, on a volume where it runs nothing.

        A member with VMs there sees the key itself. It alone knows whether one of them still writes under it.
        """
        parts, database = ReservationKey.decode(key), self._database()
        assert parts is not None, "it is a member's"
        if ReservationKey(database.members[parts.node].admission, parts.node).encode() not in keys:
            return False
        return all(group.definition.lun != lun or group.state in _OFF for group in database.owned_by(parts.node))

    def alive(self, run: Run, now: Instant, keys: tuple[int, ...] | None) -> None:
        """The keys on a volume, as just read: one of them must be ours, or its VMs cannot write."""
        if keys is None or self.runs.get(run.group) is not run:
            return
        volume, mine = self._volumes[run.lun], self._mine()
        ours = {key for known in volume.known.values() for key in known}
        if ours.isdisjoint(keys):
            self._lost(run)
        elif any(key != mine and self._is_own(key) for key in keys):
            volume.partly = True
            self.look(now)

    def _is_own(self, key: int) -> bool:
        parts = ReservationKey.decode(key)
        return parts is not None and parts.node == self._me

    def _lost(self, run: Run) -> None:
        """A VM must go off: its node is not registered any more."""
        if run.phase in (Phase.BOOTING, Phase.RUNNING):
            run.unreserved = True
            reason = f"this node is no longer registered on volume {self._volumes[run.lun].name}"
            self._out.fact(FactKind.DISK_LOST, reason, group=run.group, lun=run.lun, generation=run.generation)
            self._out.add(StopVm(run.group, run.generation, False, reason))


def procedure_on(lun: LunId) -> str:
    """The name of whatever changes this node's keys on a volume: one at a time."""
    return f"volume:{lun}"
