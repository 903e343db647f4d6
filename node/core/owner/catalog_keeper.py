"""Decides which catalogs this node writes or mounts, and reports the results to the leader.

A volume's coordinator writes its catalog. That of a disk's own LUN is written by the instance that has reserved it.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from model.cluster.definition import VirtualDisk
from model.cluster.vocabulary import Instant, LunId, PathName
from model.storage.catalog import CatalogError
from model.storage.catalog_format import pack
from model.storage.location import Location
from model.storage.scsi import UNKNOWN, Status
from node.core.catalog.lun_io import CommandFailed, LunIo
from node.core.catalog.storing import store_on_own_lun, store_on_volume
from node.core.database.context import NodeContext
from node.core.interface.catalog_commands import EndMount, MountResult, ReportCatalog
from node.core.interface.messages import CatalogReport
from node.core.interface.procedure import Paths, Procedures, Steps, Wait

from .group_run import LunAccess, Run
from .mounting import Mounter
from .volumes import Volumes

_MOUNT: Final = "catalog:mount"
FIRST_PAUSE_US: Final = 10_000
"""The pause after a failed attempt. It doubles, up to one heartbeat interval."""


class CatalogKeeper:
    """This node's work on catalogs, and its reports that the database does not reflect yet."""

    def __init__(
        self,
        context: NodeContext,
        *,
        lab: bytes,
        procedures: Procedures,
        volumes: Volumes,
        mounter: Mounter,
        send: Callable[[CatalogReport], None],
    ) -> None:
        self._me = context.me
        self._incarnation = context.incarnation
        self._database = context.database
        self._timing = context.timing
        self.lab = lab
        self._procedures = procedures
        self._volumes = volumes
        self._mounter = mounter
        self._send = send
        self._mount_token = 0
        self._checked: set[LunId] = set()  # the volumes whose labels this incarnation has seen
        self.reports: dict[str, CatalogReport] = {}
        """By the name of their procedure."""

    def reconcile(self, now: Instant, _: None = None) -> None:
        """Start the work that the database asks of this node."""
        database = self._database()
        catalogs = database.catalogs
        if self.reports:
            self.reports = {name: report for name, report in self.reports.items() if catalogs.is_new(report.command)}
        is_member = database.is_member(self._me, self._incarnation)
        token = catalogs.mount_token if is_member and catalogs.mounter == self._me else 0
        if token != self._mount_token:
            self._mount_token = token
            self._procedures.cancel(_MOUNT)
        if token:
            self._start(now, _MOUNT, self._mount)
        for lun, state in tuple(catalogs.states.items()):
            if state.shared and self._must_write_volume(lun):
                self._start(now, _storing(lun), partial(self._write_volume, lun))
            elif not state.shared and state.stored < state.revision and self._holder(lun) is not None:
                self._start(now, _storing(lun), partial(self._write_own_lun, lun))

    def path_down(self, now: Instant) -> None:
        """Begin any mount again, because its reservations were verified only for the logins that it began with."""
        if self._procedures.active(_MOUNT):
            self._procedures.cancel(_MOUNT)
            self.reconcile(now)

    def _start(self, now: Instant, name: str, attempt: Callable[[], Steps[None]]) -> None:
        if name not in self.reports and not self._procedures.active(name):
            self._procedures.start(now, name, self._until_done(attempt), self.reconcile)

    def _until_done(self, attempt: Callable[[], Steps[None]]) -> Steps[None]:
        """Repeat an attempt, which must first check that it is still wanted."""
        pause_us = FIRST_PAUSE_US
        while True:
            try:
                return (yield from attempt())
            except (CommandFailed, CatalogError) as error:
                if isinstance(error, CommandFailed) and error.result.status is Status.RESERVATION_CONFLICT:
                    self._volumes.verify_keys()
            yield Wait(pause_us)
            pause_us = min(2 * pause_us, self._timing.delay)

    def _report(self, name: str, command: EndMount | ReportCatalog) -> None:
        if self._database().catalogs.is_new(command):
            self.reports[name] = CatalogReport(command)
            self._send(self.reports[name])

    def _mount(self) -> Steps[None]:
        token = self._mount_token
        result = yield from self._mounter.mount()
        catalogs = self._database().catalogs
        known = tuple(sorted((state.lun, state.problem) for state in catalogs.unmounted))
        if result == MountResult(problems=known) and not catalogs.scans:
            yield Wait(self._timing.looks_alive)
        else:
            self._report(_MOUNT, EndMount(token, pack(result)))

    def _must_write_volume(self, lun: LunId) -> bool:
        database = self._database()
        state = database.catalogs.states.get(lun)
        if state is None or (state.stored == state.revision and lun in self._checked):
            return False
        volume = database.disks.volume_on(lun)
        if volume is None or volume.coordinator != self._me or database.catalogs.problem(lun):
            return False
        return bool(self._volumes.registered_paths(lun))

    def _write_volume(self, lun: LunId) -> Steps[None]:
        if not self._must_write_volume(lun):
            return
        state = self._database().catalogs.states[lun]
        catalog = self._database().disks.catalog(lun) if state.stored < state.revision else None
        io = LunIo(lun, partial(self._volumes.registered_paths, lun))
        try:
            report = ReportCatalog(lun, state.mount, (yield from store_on_volume(io, self.lab, state, catalog)))
        except CatalogError as error:
            report = ReportCatalog(lun, state.mount, problem=str(error))
        self._checked.add(lun)
        self._report(_storing(lun), report)

    def _holder(self, lun: LunId) -> Run | None:
        """Return the current instance that may write to an own LUN, if it is on this node."""
        for run in self._volumes.runs.values():
            if lun in run.luns and run.luns[lun].in_use and run.may_write and self._disk_of(run, lun) is not None:
                return run
        return None

    def _disk_of(self, run: Run, lun: LunId) -> VirtualDisk | None:
        """Return the disk for which the database gives a LUN to an instance."""
        virtual = self._database().virtual
        user = self._database().disk_user(run.group)
        if user is None or user.fencing_token != run.fencing_token:
            return None
        order = virtual.open_order(run.group)
        arriving = [part.disk for part in (order.parts if order else ()) if part.target == Location(lun)]
        return next((disk for disk in user.definition.disks if disk.lun == lun or disk.id in arriving), None)

    def _write_own_lun(self, lun: LunId) -> Steps[None]:
        run = self._holder(lun)
        if run is not None:
            access = run.luns[lun]

            def paths() -> tuple[PathName, ...]:
                return access.usable() if self._holder(lun) is run and run.luns[lun] is access else ()

            yield from self.store(run, access, paths)

    def store(self, run: Run, access: LunAccess, paths: Paths) -> Steps[None]:
        """Write the catalog of an own LUN that an instance has reserved. Raises CatalogError or CommandFailed."""
        lun = access.lun
        disk = self._disk_of(run, lun)
        if disk is None:
            raise CommandFailed(UNKNOWN)  # the instance is about to end
        state = self._database().catalogs.states[lun]
        catalog = self._database().disks.catalog(lun)
        yield from store_on_own_lun(LunIo(lun, paths), self.lab, access.key.fencing_token, disk, catalog)
        self._report(_storing(lun), ReportCatalog(lun, state.mount, state.revision))


def _storing(lun: LunId) -> str:
    return f"catalog:{lun}"
