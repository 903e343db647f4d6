"""Track which paths to the array each VM may use: those on which its key was verified since the path came up.

A failed path is removed from all VMs and must be verified again after its next login. `disk_online` verifies paths to
dedicated disks, and `volumes` verifies paths to Cluster Shared Volumes.
"""

from collections.abc import Callable
from functools import partial

from model.cluster.vocabulary import Instant, LunId, PathName
from node.core.fencing.disk_online import join_path
from node.core.interface.procedure import Paths, Procedures

from .group_run import LunAccess, Run, checking, joining
from .volumes import Volumes
from .workloads import Workloads


class RunPaths:
    """Tracks the login on each path and makes verified paths available to VMs."""

    def __init__(
        self,
        runs: dict[str, Run],
        *,
        procedures: Procedures,
        paths: Paths,
        volumes: Volumes,
        work: Workloads,
        refused: Callable[[Instant, Run], None],
    ) -> None:
        self._runs = runs
        self._procedures = procedures
        self._paths = paths
        self._volumes = volumes
        self._work = work
        self._logins: dict[PathName, int] = {}
        self.refused = refused
        """Called when a VM's reservation could not be verified on a path that is up."""

    def logged_in(self, path: PathName, login: int) -> None:
        """Record a new login on a path."""
        self._logins[path] = login

    def down(self, path: PathName) -> None:
        """Remove a failed path from all VMs."""
        self._volumes.path_down(path)
        for run in self._runs.values():
            for access in run.luns.values():
                access.paths.discard(path)
                access.verified.discard(path)
                access.dropped.add(path)
                self._procedures.cancel(joining(run, access.lun, path))

    def offer(self, now: Instant) -> None:
        """Start adding all available paths to the VMs that need them."""
        for run in tuple(self._runs.values()):
            if run.may_write:
                self.join(now, run)

    def join(self, now: Instant, run: Run) -> None:
        """Start adding the paths that a VM does not use yet, and take away those that its volumes avoid."""
        for access in tuple(run.luns.values()):
            if access.in_use:
                self._join_lun(now, run, access)

    def _join_lun(self, now: Instant, run: Run, access: LunAccess) -> None:
        lun = access.lun
        for path in self._volumes.usable(lun) if access.shared else self._paths():
            if path in access.paths:
                continue
            name = joining(run, lun, path)
            if access.shared:
                self._joined(run, access, path, now, True)
            elif not self._procedures.active(name):
                steps = join_path(path, lun, access.key)
                self._procedures.start(now, name, steps, partial(self._joined, run, access, path))
        for path in self._volumes.avoided(lun) if access.shared else ():
            if path in access.paths:
                access.paths.discard(path)
                self._work.use_path(run, lun, path, self._logins.get(path, 0), allowed=False)

    def _joined(self, run: Run, access: LunAccess, path: PathName, now: Instant, usable: bool) -> None:
        if self._runs.get(run.group) is not run or not run.may_write:
            return
        if usable:
            access.paths.add(path)
            self._work.use_path(run, access.lun, path, self._logins.get(path, 0))
        else:
            self.refused(now, run)

    def take_verified(self, run: Run) -> tuple[tuple[LunId, PathName, int], ...]:
        """Put the LUNs that were just fenced into use. Return their paths that have stayed up, with the logins."""
        taken = []
        for access in run.luns.values():
            if not access.in_use:
                access.in_use = True
                access.paths = access.verified & set(self._volumes.paths() if access.shared else self._paths())
                taken += [(access.lun, path, self._logins.get(path, 0)) for path in access.usable()]
        return tuple(taken)

    def extend(self, now: Instant, run: Run) -> None:
        """Give a VM that has already started the paths to the LUNs that were just fenced."""
        for lun, path, login in self.take_verified(run):
            self._work.use_path(run, lun, path, login)
        self.join(now, run)

    def drop_unused(self, run: Run) -> None:
        """Take away the LUNs on which a VM has no disk."""
        for lun in sorted(run.luns.keys() - run.disk_luns):
            self._stop_joining(run, lun)
            self._procedures.cancel(checking(run, lun))
            for path in run.luns.pop(lun).usable():
                self._work.use_path(run, lun, path, self._logins.get(path, 0), allowed=False)

    def leave(self, run: Run) -> None:
        """Stop adding paths to a VM that is stopping."""
        for lun in run.luns:
            self._stop_joining(run, lun)

    def _stop_joining(self, run: Run, lun: LunId) -> None:
        for path in self._logins:
            self._procedures.cancel(joining(run, lun, path))
