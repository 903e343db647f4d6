"""Fence all the places that an instance is about to use, in parallel: whole LUNs, and extents of volumes."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import TypeAlias

from model.cluster.vocabulary import FencingToken, Instant, LunId, PathName, ReservationKey
from model.storage.catalog import CatalogError
from model.storage.disk_format import Claim
from model.storage.location import Location
from model.values import Value
from node.core.catalog.lun_io import CommandFailed
from node.core.database.context import NodeContext
from node.core.fencing.disk_online import DiskOutcome, bring_online
from node.core.fencing.volume_extents import ExtentRequest
from node.core.interface.outbox import Outbox, Unrecorded
from node.core.interface.procedure import Paths, Procedures, Steps

from .catalog_keeper import CatalogKeeper
from .group_run import LunAccess, Phase, Run
from .volumes import Volumes

FencingDone: TypeAlias = Callable[[Instant, DiskOutcome, LunId], None]
"""Receives ONLINE once every place is fenced, or else the first other outcome with its LUN."""


class PlaceToFence(Value):
    """A location of the disk with the id `disk`. For the flags, see `ExtentRequest`."""

    disk: int
    location: Location
    token: FencingToken
    is_new: bool = True
    is_anchor: bool = False


class RunFencing:
    """Runs the fencing procedures of this node's instances."""

    def __init__(
        self,
        context: NodeContext,
        *,
        initiator: str,
        procedures: Procedures,
        paths: Paths,
        volumes: Volumes,
        catalogs: CatalogKeeper,
        is_current: Callable[[Instant], bool],
    ) -> None:
        self._me = context.me
        self._out = context.out
        self._initiator = initiator
        self._procedures = procedures
        self._paths = paths
        self._volumes = volumes
        self._catalogs = catalogs
        self._database = context.database
        self._is_current = is_current

    def has_paths(self, places: Sequence[PlaceToFence]) -> bool:
        """Return True if every place has a path that is up."""
        return all(self._paths() if place.location.extent is None else self._volumes.paths() for place in places)

    def are_vacated(self, run: Run, places: Sequence[PlaceToFence]) -> bool:
        """Return True unless another instance on this node is still stopping, and may write to one of the places.

        Instances on one node share its registrations, so the array cannot fence one from another. This is step 1 of
        `disk_online` for a disk that has changed its user, such as that of a removed VM.
        """
        disks = {place.disk for place in places}
        own_luns = {place.location.lun for place in places if place.location.extent is None}
        for other in self._volumes.runs.values():
            if other is run or other.phase is not Phase.STOPPING:
                continue
            if disks & other.disk_ids or own_luns & other.luns.keys():
                return False
        return True

    def volumes_ready(self, places: Sequence[PlaceToFence]) -> bool:
        """Return True if this node can bring an extent online on every volume among the places."""
        return all(self._volumes.is_ready(place.location.lun) for place in places if place.location.extent is not None)

    def start(
        self, now: Instant, run: Run, places: Sequence[PlaceToFence], done: FencingDone, *, recorded: bool
    ) -> None:
        """Fence at least one place, and add the new LUNs to `run.luns`. The three conditions above must hold."""
        out = self._out if recorded else Unrecorded(self._out)
        # A LUN cannot shrink, so concurrent requests to grow it succeed only in ascending order.
        ascending = sorted(places, key=lambda place: place.location.first)
        names = [f"disk:{run.group}:{number}" for number in range(len(places))]
        run.fencing = list(names)
        for name, place in zip(names, ascending, strict=True):
            lun = place.location.lun
            key = ReservationKey(place.token, self._me)
            run.luns.setdefault(lun, LunAccess(lun, key, shared=place.location.extent is not None))
            steps = self._steps(out, run, place, key)
            self._procedures.start(now, name, steps, partial(self._fenced, run, name, place, done))

    def cancel(self, run: Run) -> None:
        """Stop fencing for an instance."""
        while run.fencing:
            self._procedures.cancel(run.fencing.pop())

    def _steps(
        self, out: Outbox, run: Run, place: PlaceToFence, key: ReservationKey
    ) -> Steps[tuple[DiskOutcome, tuple[PathName, ...]]]:
        try:
            if place.location.extent is None:
                return (yield from self._own_lun(out, run, place, key))
            return (yield from self._extent(out, run, place, key))
        except CommandFailed:
            return DiskOutcome.NO_PATH, ()
        except CatalogError as error:
            run.catalog_problem = f"LUN {place.location.lun} {error}"
            return DiskOutcome.UNKNOWN_CONTENTS, ()

    def _own_lun(
        self, out: Outbox, run: Run, place: PlaceToFence, key: ReservationKey
    ) -> Steps[tuple[DiskOutcome, tuple[PathName, ...]]]:
        """Reserve a LUN, and have its catalog list the disk before anything is written to it."""
        lun = place.location.lun
        access = run.luns[lun]
        outcome, paths = yield from bring_online(
            out, self._paths, self._initiator, run.group, lun, key, self._is_current
        )
        lags = any(state.lun == lun for state in self._database().catalogs.lagging(run.group))
        if outcome is DiskOutcome.ONLINE and not run.has_resources and (lags or place.is_new):
            yield from self._catalogs.store(run, access, lambda: tuple(sorted(set(paths) - access.dropped)))
        return outcome, paths

    def _extent(
        self, out: Outbox, run: Run, place: PlaceToFence, key: ReservationKey
    ) -> Steps[tuple[DiskOutcome, tuple[PathName, ...]]]:
        location = place.location
        assert location.extent is not None, "the place is on a volume"
        wanted = ExtentRequest(
            group=run.group,
            key=key,
            lun=location.lun,
            extent=location.extent,
            claim=Claim(place.disk, place.token, self._me),
            lab=self._catalogs.lab,
            is_new=place.is_new,
            is_anchor=place.is_anchor,
        )
        return self._volumes.online(out, wanted)

    def _fenced(
        self,
        run: Run,
        name: str,
        place: PlaceToFence,
        done: FencingDone,
        now: Instant,
        ended: tuple[DiskOutcome, tuple[PathName, ...]],
    ) -> None:
        outcome, verified = ended
        access = run.luns[place.location.lun]
        run.fencing.remove(name)
        if outcome is DiskOutcome.ONLINE:
            # `volumes` verifies each login separately
            access.verified = set(verified) if access.shared else set(verified) - access.dropped
        else:
            self.cancel(run)
        if not run.fencing:
            done(now, outcome, access.lun)
