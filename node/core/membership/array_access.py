"""Verify this node's paths to the array with commands, because a login does not show that a path works.

Each path gets TEST UNIT READY after its login, and then once per LooksAlive interval, so that an idle node also notices
a silent path. Any status from the array counts: a masked LUN is a failure of that disk, not of the path. Heartbeats
carry the result to the leader (decision 0050).
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

from model.cluster.vocabulary import US_PER_MS, Instant, LunId, PathName
from model.history.facts import FactKind
from model.storage.scsi import Status, TestUnitReady
from node.core.database.context import NodeContext
from node.core.interface.procedure import Procedures, ScsiBatch, Steps

from .heartbeats import NEVER
from .node_status import NodeStatusTracker

SLOW_MS: Final = 10_000
"""A command that takes longer than this (unscaled) is recorded."""


@dataclass(slots=True)
class _PathCheck:
    """The verification of one session."""

    sent_at: Instant = NEVER
    waited_us: int = 0  # counted in ticks, so that a frozen node does not blame the array
    slow: bool = False


def _is_answered(path: PathName, lun: LunId) -> Steps[bool]:
    (result,) = yield ScsiBatch(path, lun, (TestUnitReady(),))
    return result.status not in (Status.UNKNOWN, Status.BUSY)


def _procedure(path: PathName) -> str:
    return f"verify:{path}"


class ArrayAccess:
    """The direct paths that are logged in, and whether the array answers commands on them."""

    def __init__(
        self,
        context: NodeContext,
        *,
        any_lun: Callable[[], LunId],
        node_status: NodeStatusTracker,
        procedures: Procedures,
    ) -> None:
        self._any_lun = any_lun
        self._node_status = node_status
        self._procedures = procedures
        self._timing = context.timing
        self._slow_us = context.timing.of_ms(SLOW_MS)
        self._out = context.out
        self._checks: dict[PathName, _PathCheck] = {}
        self.working: set[PathName] = set()
        """The paths on which a command was answered since the login. An unanswered command ends the session."""

    def path_changed(self, now: Instant, path: PathName, *, up: bool) -> None:
        """Forget a path's previous session, and verify the new one if there is one."""
        self._procedures.cancel(_procedure(path))
        self._checks.pop(path, None)
        self.working.discard(path)
        if up:
            self._checks[path] = _PathCheck()
            self._verify(now, path)

    def tick(self, now: Instant) -> None:
        """Verify the paths that are due, and record slow commands. Call this once per heartbeat interval."""
        urgent = self._node_status.peer_lacks_array()  # the leader may be waiting to learn who else is affected
        for path, check in self._checks.items():
            if self._procedures.active(_procedure(path)):
                self._wait(path, check)
            elif urgent or path not in self.working or now - check.sent_at >= self._timing.looks_alive:
                self._verify(now, path)

    def _wait(self, path: PathName, check: _PathCheck) -> None:
        check.waited_us += self._timing.delay
        if check.waited_us > self._slow_us and not check.slow:
            check.slow = True
            reason = f"a command on path {path} has been waiting for more than {self._slow_us // US_PER_MS} ms"
            self._out.fact(FactKind.PATH_SLOW, reason, path=path)

    def _verify(self, now: Instant, path: PathName) -> None:
        check = self._checks[path]
        check.sent_at = now
        check.waited_us = 0
        steps = _is_answered(path, self._any_lun())
        self._procedures.start(now, _procedure(path), steps, partial(self._verified, path))

    def _verified(self, path: PathName, now: Instant, answered: bool) -> None:
        if not answered:
            return
        check = self._checks[path]
        self.working.add(path)
        self._node_status.reached_at = max(self._node_status.reached_at, check.sent_at)
        if check.slow and check.waited_us <= self._slow_us:
            check.slow = False
            reason = f"a command on path {path} took {(now - check.sent_at) // US_PER_MS} ms"
            self._out.fact(FactKind.PATH_RECOVERED, reason, path=path)
