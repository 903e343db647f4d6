"""Finds the effects in a log: a node left, quorum was lost, or a role, VM or volume failed or moved unasked."""

from collections.abc import Iterator
from datetime import datetime
from enum import Enum
from typing import Final

from model.values import Value

from .cause import WARNINGS, objects_of
from .logs import codes
from .logs.case import Case
from .logs.catalogue import UNNAMED
from .logs.events import Kind, LogEvent
from .membership import departures, unclean_starts


class Impact(Enum):
    """What happened to a node or object, most severe first. The value is a phrase for the title of an incident."""

    QUORUM_LOST = "{} lost quorum"
    QUARANTINED = "{} {was} quarantined"
    NODE_LEFT = "{} left the cluster"
    NOT_JOINED = "{} could not join or form the cluster"
    SERVICE_FAILED = "the cluster service on {} failed"
    STORAGE_LOST = "{} lost access to storage"
    VOLUME_LOST = "{} became inaccessible"
    FAILED = "{} failed"
    FAILED_OVER = "{} failed over"
    NODE_STOPPED = "{} stopped on request"
    VOLUME_PAUSED = "{} paused"
    WITNESS_FAILED = "the witness failed on {}"
    MOVE_FAILED = "the migration of {} failed"
    MOVED = "{} moved without a request"

    def phrase(self, subject: str, *, plural: bool = False) -> str:
        """Return the phrase for one subject, or for several that are joined."""
        return self.value.format(subject, was="were" if plural else "was")


RANKS: Final = {impact: rank for rank, impact in enumerate(Impact)}
SERIOUS: Final = frozenset(impact for impact in Impact if RANKS[impact] < RANKS[Impact.NODE_STOPPED])
"""The impacts that take something offline without a request."""
NODE_LOSSES: Final = frozenset({Impact.QUORUM_LOST, Impact.QUARANTINED, Impact.NODE_LEFT})
MEMBERSHIP: Final = NODE_LOSSES | {Impact.NODE_STOPPED}
ON_NODES: Final = MEMBERSHIP | {Impact.NOT_JOINED, Impact.SERVICE_FAILED, Impact.STORAGE_LOST, Impact.WITNESS_FAILED}
"""The impacts whose subject is a node."""

_BY_KIND: Final = {
    **dict.fromkeys((Kind.QUORUM_LOST, Kind.ARBITRATION_LOST), Impact.QUORUM_LOST),
    Kind.QUARANTINED: Impact.QUARANTINED,
    **dict.fromkeys((Kind.REMOVED, Kind.CRASHED), Impact.NODE_LEFT),
    **dict.fromkeys((Kind.CANNOT_JOIN, Kind.JOIN_FAILED, Kind.NO_QUORUM, Kind.START_TIMED_OUT), Impact.NOT_JOINED),
    Kind.PATH_LOST: Impact.STORAGE_LOST,
    Kind.CSV_LOST: Impact.VOLUME_LOST,
    **dict.fromkeys((Kind.RESOURCE_FAILED, Kind.START_FAILED, Kind.GROUP_DOWN, Kind.FENCED), Impact.FAILED),
    **dict.fromkeys((Kind.DEADLOCK, Kind.VICTIM, Kind.MONITOR_ENDED), Impact.FAILED),
    **dict.fromkeys((Kind.SERVICE_STOPPING, Kind.GRACEFUL, Kind.RESTART_REQUESTED), Impact.NODE_STOPPED),
    Kind.CSV_PAUSED: Impact.VOLUME_PAUSED,
    Kind.SHARE_FAILED: Impact.WITNESS_FAILED,
    Kind.BALANCING: Impact.MOVED,
}
_BY_CAUSE: Final[dict[str, Impact | None]] = {
    **dict.fromkeys((*WARNINGS, "no-network", "node-unresponsive", "adapter-isolated"), None),
    **dict.fromkeys(("no-domain-controller", "account-rights", "account-not-updated"), None),
    **dict.fromkeys(("join-refused", "version-mismatch", "tls-refused", "wrong-principal"), Impact.NOT_JOINED),
    **dict.fromkeys(("not-a-member", "witness-needed", "database-outdated", "database-unreadable"), Impact.NOT_JOINED),
    **dict.fromkeys(("evicted", "cleaned-up"), Impact.NODE_LEFT),
    "service-failed": Impact.SERVICE_FAILED,
    "storage-lost": Impact.STORAGE_LOST,
    "witness-lost": Impact.WITNESS_FAILED,
    **dict.fromkeys(("migration-failed", "storage-move-failed"), Impact.MOVE_FAILED),
}
"""The impact of a line that identifies a cause, unless it is `FAILED`. None is for a fault that may have no effect."""
_BY_ID: Final = {1153: Impact.FAILED_OVER, 1205: Impact.FAILED, 1633: Impact.FAILED, 5150: Impact.FAILED}
_BY_MOVE_TYPE: Final = {"Failover": Impact.FAILED_OVER, "NodeDown": Impact.FAILED_OVER, "Failback": Impact.MOVED}
_SNAPSHOT_STATUS: Final = 0xC0130021
"""The status of a pause caused by a backup snapshot."""


class Effect(Value):
    """The impact of one event on one node or object, the `subject`. `case` is the log that has the event."""

    at: datetime
    impact: Impact
    subject: str
    case: Case
    event: LogEvent

    @property
    def is_restart(self) -> bool:
        """True if the node logged the effect only when it started again, so that `at` is not the time of its loss."""
        return self.event.kind in (Kind.CRASHED, Kind.SERVICE_STARTED)


def effects(case: Case) -> Iterator[Effect]:
    """Yield the effects in a log, in no particular order."""
    for view, lost in departures(case):
        yield from (Effect(view.at, Impact.NODE_LEFT, node, case, view) for node in lost)
    for start in unclean_starts(case):
        yield Effect(start.at, Impact.NODE_LEFT, case.here, case, start)
    for event in case.events:
        if impact := impact_of(event):
            yield Effect(event.at, impact, _subject(case, event, impact), case, event)


def impact_of(event: LogEvent) -> Impact | None:
    """Return the impact that an event has regardless of other events, or None if it has none."""
    if event.statement is not None:
        impact = _BY_CAUSE.get(event.statement.name, Impact.FAILED)
        return Impact.FAILED if impact is None and _keeps_offline(event) else impact
    if is_snapshot_pause(event):
        return None
    if event.kind is Kind.GROUP_MOVED and "type" in event.about:
        return _BY_MOVE_TYPE.get(event.about["type"])
    return _BY_KIND.get(event.kind) or (_BY_ID.get(event.ids[0]) if event.ids else None)


def _keeps_offline(event: LogEvent) -> bool:
    """Return True if an event says that its fault, which need not have an effect, kept a resource from starting."""
    return event.ids in ((1211,), (1212,)) or "cannot be brought online" in event.line.text


def is_snapshot_pause(event: LogEvent) -> bool:
    """Return True if a backup snapshot paused a shared volume. Such a pause is harmless."""
    return event.kind is Kind.CSV_PAUSED and codes.number(event.about["status"]) == _SNAPSHOT_STATUS


def _subject(case: Case, event: LogEvent, impact: Impact) -> str:
    if impact in ON_NODES:
        is_about_peer = impact in MEMBERSHIP and event.kind in (Kind.GRACEFUL, Kind.QUARANTINED, Kind.SIGNATURE)
        return (case.name(event) if is_about_peer else "") or case.here
    if event.kind is Kind.MONITOR_ENDED:
        return "the resource host process"
    kind = "volume" if "volume" in event.about else "resource" if impact is Impact.FAILED else "group"
    return next(iter(objects_of(event)), UNNAMED[kind])
