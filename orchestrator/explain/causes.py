"""Finds the causes of what one log shows, and leaves out what is only a consequence of another.

Rules see events and names, and never each other; which cause explains which is said here alone.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from datetime import timedelta
from typing import Final, TypeAlias

from . import about_nodes as nodes
from . import about_resources as resources
from .cause import AT_ONCE, LATER, QUIET, SOON, Cause, both, in_order
from .logs.case import Case
from .logs.events import Event, Kind

Rule: TypeAlias = Callable[[Case], Iterator[Cause]]
OF_THE_LOG: Final[tuple[Rule, ...]] = (
    *(nodes.stopped_on_purpose, nodes.quarantined, nodes.cut_off, nodes.stood_still),
    *(nodes.ended_without_a_word, nodes.node_died),
)
"""Rules that follow a log from its beginning to its end."""
OF_A_BUSY_TIME: Final[tuple[Rule, ...]] = (
    *(nodes.cannot_join, nodes.votes_missing, nodes.outrun, nodes.route_lost),
    *(resources.disk_held, resources.telltale, resources.deadlock, resources.monitor_ended, resources.storage_lost),
    *(resources.volume_lost, resources.witness_lost, resources.start_failed, resources.resource_failed),
    *(resources.stayed_down, resources.moved_on_request),
)
"""Rules that take what they see for one matter."""
OF_THE_WHOLE_NODE: Final = frozenset(
    {"storage-lost", "monitor-ended", "adapter-isolated", "volume-lost", "volume-stalled", "no-domain-controller"}
)
"""Troubles that any resource of a node may suffer from."""
FELT_BY_OTHERS: Final = frozenset({"volume-lost", "volume-stalled", "volume-paused"})
"""What a node notices when another one is gone: that one owned the volume."""
_FAILURES: Final = frozenset({"resource-failed", "start-failed"})
_DATABASE: Final = frozenset({"lease-expired", "database-silent", "database-unhealthy", "database-component"})
_NODE_GONE: Final = (
    _FAILURES | _DATABASE | {"node-died", "cut-off", "outrun", "stood-still", "route-lost", "moved-on-request"}
)
SAYS_MORE: Final[dict[str, frozenset[str]]] = {
    "cannot-join": frozenset({"votes-missing"}),
    "disk-held": frozenset({"votes-missing"}),
    "bad-name": frozenset({"letter-held", "file-refused"}),
    "name-elsewhere": frozenset({"account-password"}),
    "adapter-isolated": frozenset({"route-lost"}),
    "outrun": frozenset({"node-died", "cut-off"}),
    "quarantined": frozenset({"node-died"}),
}
"""What names the same trouble less well, whichever was logged first."""
EXPLAINS: Final[dict[str, frozenset[str]]] = {
    **dict.fromkeys(
        ("bad-name", "name-elsewhere", "adapter-isolated", "account-missing", "account-password"), _FAILURES
    ),
    **dict.fromkeys(("letter-held", "shadow-copies", "copies-missing", "address-network"), _FAILURES),
    "cut-off": _FAILURES | _DATABASE | {"node-died", "route-lost", "storage-lost", "witness-lost"},
    "outrun": _FAILURES | _DATABASE,
    "node-died": FELT_BY_OTHERS,
    "reservation-lost": _FAILURES,
    "database-down": _FAILURES | _DATABASE,
    "database-component": _FAILURES | {"database-unhealthy"},
    "stood-still": _NODE_GONE,
    "stopped-on-purpose": _NODE_GONE | FELT_BY_OTHERS,
    "disk-held": frozenset({"cut-off", "start-failed"}),
    "no-domain-controller": _FAILURES,
    "storage-lost": _FAILURES | FELT_BY_OTHERS | {"witness-lost", "deadlock"},
    "volume-lost": _FAILURES,
    "volume-stalled": _FAILURES | {"deadlock"},
    "left-alone": _FAILURES | _DATABASE | {"node-died", "storage-lost"},
    "deadlock": _FAILURES | {"witness-lost"},
    "monitor-ended": _FAILURES,
    "start-failed": frozenset({"resource-failed"}),
    "migration-failed": _FAILURES,
    "lease-expired": _FAILURES | {"database-silent", "database-unhealthy"},
    "database-silent": _FAILURES | {"database-unhealthy"},
    "database-unhealthy": _FAILURES,
}
"""What is only a consequence of a cause, when it comes soon after."""


def find(case: Case) -> Sequence[Cause]:
    """What went wrong, as far as one log shows it, in the order in which it is told."""
    found = [cause for rule in OF_THE_LOG for cause in rule(case)]
    found += [cause for part in busy_times(case) for rule in OF_A_BUSY_TIME for cause in rule(part)]
    roots = [cause for cause in found if not any(is_consequence(cause, other, (case,), case.here) for other in found)]
    return in_order(_once(sorted(roots, key=lambda cause: cause.begun)))


def is_consequence(cause: Cause, other: Cause, cases: Sequence[Case], reporter: str) -> bool:
    """Whether a cause follows from another, as `follows` says. What befell a node is over once it is a member again."""
    if not follows(cause, other, reporter):
        return False
    return not any(case.came_back(node, other.until, cause.at) for case in cases for node in other.lost)


def busy_times(case: Case) -> Iterator[Case]:
    """A log in parts, with long silences between them."""
    part: list[Event] = []
    for event in case.events:
        if part and event.line.at - part[-1].line.at > QUIET:
            yield replace(case, events=tuple(part))
            part = []
        part.append(event)
    yield replace(case, events=tuple(part))


def _related(cause: Cause, other: Cause) -> bool:
    """Whether a resource that failed has to do with another trouble: by its name, or because both came at once."""
    names = {*other.subjects, *other.groups}
    if any(one in another or another in one for one in cause.subjects for another in names):
        return True
    return any(abs(cause.at - event.line.at) <= AT_ONCE for event in other.evidence)


def follows(cause: Cause, other: Cause, reporter: str) -> bool:
    """Whether a cause is only a consequence of another. `reporter`: the node that tells of it.

    What befell a node explains what is said of that node, and what that node says; of others it explains nothing.
    """
    more = cause.name in SAYS_MORE.get(other.name, ())
    if cause.name == other.name or not (more or cause.name in EXPLAINS.get(other.name, ())):
        return False
    if other.name == "start-failed" and cause.at < other.at:
        return False
    is_local = not other.lost and other.name not in OF_THE_WHOLE_NODE
    if cause.name in _FAILURES and is_local and not _related(cause, other):
        return False
    of_it = not other.lost or reporter in other.lost or (bool(cause.lost) and {*cause.lost} <= {*other.lost})
    late = SOON if cause.name in _FAILURES and not other.lost else LATER  # resources drag others along at once
    is_felt = cause.name in FELT_BY_OTHERS  # and at once, while a silent node is waited for
    begun = other.at - (LATER if more else SOON if is_felt else AT_ONCE) < cause.at
    return (of_it or is_felt) and begun and cause.at < other.until + late


def _once(causes: Sequence[Cause]) -> list[Cause]:
    """The same loss may stand in two sections of a log."""
    kept: list[Cause] = []
    for cause in causes:
        same = (each for each in kept if cause.lost and (each.name, each.lost) == (cause.name, cause.lost))
        if not any(abs(each.at - cause.at) < SOON for each in same):
            kept.append(cause)
    return kept


def quorum(case: Case) -> str:
    """What became of quorum, as far as this node knows."""
    if case.of(Kind.QUORUM_LOST):
        return f"lost on {case.here}"
    if any(cause.name == "node-died" for cause in nodes.ended_without_a_word(case)):
        return "not known"
    if case.of(Kind.OUTRUN):
        return f"lost on {case.here}: the witness belonged to another node"
    tries = case.of(Kind.NO_QUORUM, Kind.GAVE_UP)
    if tries:
        return "reached at a later try" if nodes.formed_later(case, tries[-1]) else "never reached"
    for risk in case.of(Kind.ONE_OFF):
        back = [event.line.at - risk.line.at for event in case.of(Kind.QUORUM_BACK, Kind.ARBITRATED)]
        kept = [span for span in back if timedelta() <= span < SOON]
        if kept:
            return f"at risk for {kept[0] / timedelta(seconds=1):.1f} s, then kept"
    if case.of(Kind.SHARE_FAILED):
        return "kept, without the witness's vote"
    views = [event for event in case.of(Kind.VIEW) if case.missing(event)]
    if views:
        left = both(map(case.node, views[-1].numbers("left")))
        return f"kept by {left}" if left else "kept"
    return "not the cause" if case.of(Kind.SERVICE_STOPPING) else "untouched"
