"""Finds the root causes in a single log.

The rules run independently. The tables in this module identify causes that merely follow from another cause, and those
become part of it.
"""

import re
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import timedelta
from typing import Final

from . import node_rules as nodes
from . import resource_rules as resources
from .cause import STAYED_DOWN, Cause, Finding
from .logs.case import Case
from .logs.events import Kind, LogEvent
from .membership import rejoined
from .windows import CAUSE_WINDOW, CONSEQUENCE_WINDOW, SIMULTANEOUS, by_time, near

RULES: Final[tuple[Callable[[Case], Iterator[Cause]], ...]] = (
    nodes.stopped_on_purpose,
    nodes.quarantined,
    nodes.cut_off,
    nodes.stalled,
    nodes.stopped_unexpectedly,
    nodes.node_died,
    nodes.cannot_join,
    nodes.votes_missing,
    nodes.lost_arbitration,
    nodes.route_lost,
    resources.disk_held,
    resources.known_signature,
    resources.deadlock,
    resources.monitor_ended,
    resources.storage_lost,
    resources.volume_lost,
    resources.witness_lost,
    resources.start_failed,
    resources.resource_failed,
    resources.stayed_down,
    resources.moved_on_request,
    resources.load_balanced,
)
NODE_WIDE: Final = frozenset(
    {"storage-lost", "monitor-ended", "adapter-isolated", "volume-lost", "volume-stalled", "no-domain-controller"}
)
"""Causes that can affect any resource on a node."""
VOLUME_SYMPTOMS: Final = frozenset({"volume-lost", "volume-stalled", "volume-paused"})
"""Causes that appear in a node's log when the owner of a shared volume goes down."""
_FAILURES: Final = frozenset({"resource-failed", "start-failed"})
_DATABASE: Final = frozenset({"lease-expired", "database-silent", "database-unhealthy", "database-component"})
_SERVICE_ENDED: Final = _FAILURES | _DATABASE | {"service-failed", "monitor-ended", "reservation-lost"}
_NODE_GONE: Final = _SERVICE_ENDED | {"node-died", "cut-off", "outrun", "stood-still", "route-lost", "moved-on-request"}
_NOT_FORMED: Final = frozenset({"votes-missing", "witness-needed", "database-outdated", "service-failed"})
_SPECIFIC: Final = (
    *("bad-name", "name-elsewhere", "adapter-isolated", "account-missing", "account-password", "account-disabled"),
    *("account-not-created", "account-not-updated", "name-failed", "letter-held", "shadow-copies", "copies-missing"),
    *("address-network", "address-in-use", "address-invalid", "address-failed", "disk-missing", "disk-failed"),
    *("disk-corrupt", "reservation-lost", "migration-failed", "vm-start-failed", "vm-failed", "shares-failed"),
    *("program-failed", "guest-unhealthy", "guest-network", "anti-affinity", "volume-full", "address-elsewhere"),
    *("storage-move-failed", "guest-crashed"),
)
"""Causes that say why a resource failed."""
SUPERSEDES: Final[dict[str, frozenset[str]]] = {
    **dict.fromkeys(("cannot-join", "disk-held"), _NOT_FORMED),
    "votes-missing": _NOT_FORMED,
    **dict.fromkeys(("tls-refused", "wrong-principal"), _NOT_FORMED | {"join-refused"}),
    **dict.fromkeys(("account-missing", "account-password"), frozenset({"account-not-updated", "name-failed"})),
    **dict.fromkeys(("vm-start-failed", "migration-failed"), frozenset({"vm-failed"})),
    "load-balanced": frozenset({"moved-on-request"}),
    "bad-name": frozenset({"letter-held", "file-refused"}),
    "file-refused": frozenset({"disk-corrupt"}),
    "volume-full": frozenset({"volume-low"}),
    "name-elsewhere": frozenset({"account-password"}),
    "adapter-isolated": frozenset({"route-lost", "network-trouble"}),
    "outrun": frozenset({"node-died", "cut-off"}),
    "quarantined": frozenset({"node-died"}),
}
"""For each cause, the less specific causes that describe the same problem, regardless of which was logged first."""
EXPLAINS: Final[dict[str, frozenset[str]]] = {
    **dict.fromkeys(_SPECIFIC, _FAILURES),
    "cut-off": _SERVICE_ENDED | {"node-died", "route-lost", "storage-lost", "witness-lost"},
    "outrun": _SERVICE_ENDED,
    "no-network": _SERVICE_ENDED | {"cut-off", "node-died", "network-trouble"},
    "node-died": VOLUME_SYMPTOMS,
    "database-down": _FAILURES | _DATABASE,
    "database-component": _FAILURES | {"database-unhealthy"},
    "stood-still": _NODE_GONE,
    "stopped-on-purpose": _NODE_GONE | VOLUME_SYMPTOMS,
    "disk-held": frozenset({"cut-off", "start-failed"}),
    "no-domain-controller": _FAILURES,
    "storage-lost": _FAILURES | VOLUME_SYMPTOMS | {"witness-lost", "deadlock", "reservation-lost", "disk-failed"},
    "volume-lost": _FAILURES,
    "volume-stalled": _FAILURES | {"deadlock"},
    "left-alone": _SERVICE_ENDED | {"node-died", "storage-lost"},
    "deadlock": _FAILURES | {"witness-lost", "monitor-ended"},
    "monitor-ended": _FAILURES,
    "start-failed": frozenset({"resource-failed"}),
    "lease-expired": _FAILURES | {"database-silent", "database-unhealthy"},
    "database-silent": _FAILURES | {"database-unhealthy"},
    "database-unhealthy": _FAILURES,
}
"""For each cause, the other causes that count as its consequences if they occur soon after it."""
SYMPTOMS: Final = frozenset({STAYED_DOWN}).union(*EXPLAINS.values(), *SUPERSEDES.values())
"""The causes that can be the effect of another cause."""
_EXPLAINED_BY: Final = {
    symptom: [name for table in (SUPERSEDES, EXPLAINS) for name, symptoms in table.items() if symptom in symptoms]
    for symptom in SYMPTOMS
}
MAX_CANDIDATES: Final = 8
"""How many findings of one kind and object, on each side in time, are tried as the parent of a finding."""
_ONE_VM: Final = frozenset(
    {"migration-failed", "storage-move-failed", "vm-start-failed", "vm-failed", "guest-crashed", "guest-unhealthy"}
)
"""Causes that do not affect other VMs."""


def find(case: Case) -> list[Finding]:
    """Return the root causes in one log, in time order."""
    return roots(Finding(case, cause) for rule in RULES for cause in rule(case))


def roots(findings: Iterable[Finding]) -> list[Finding]:
    """Return the findings that follow from no other, in time order. Each covers the events of its consequences."""
    found = sorted(findings, key=by_time)
    parents = {id(finding): parent for finding, parent in _with_parents(found)}
    covered = defaultdict[int, list[LogEvent]](list)
    for member in found:
        root, path = member, set[int]()
        while id(root) in parents and id(root) not in path:
            path.add(id(root))
            root = parents[id(root)]
        if id(root) in path:  # causes that explain each other: keep one
            del parents[id(root)]
        if root is not member:
            covered[id(root)] += (*member.cause.evidence, *member.cause.covers)
    return [finding.covering(covered[id(finding)]) for finding in found if id(finding) not in parents]


def _with_parents(found: list[Finding]) -> Iterator[tuple[Finding, Finding]]:
    """Yield each consequence with the finding from which it follows."""
    index = defaultdict[tuple[str, str], list[Finding]](list)
    for finding in found:
        for subject in ("", *finding.cause.subjects):
            index[finding.cause.name, subject].append(finding)
    present = {name for name, _ in index}
    for finding in found:
        names = [name for name in _EXPLAINED_BY.get(finding.cause.name, ()) if name in present]
        alike = (index.get((name, subject), ()) for name in names for subject in ("", *finding.cause.subjects))
        candidates = [other for others in alike for other in _nearest(finding, others)]
        candidates.sort(key=lambda other: _distance(finding.cause, other.cause))
        if parent := next((other for other in candidates if _is_consequence(finding, other)), None):
            yield finding, parent


def _nearest(finding: Finding, others: Sequence[Finding]) -> Iterator[Finding]:
    """Yield the findings that start just before or after `finding`, and are recent enough to explain it."""
    at = finding.at
    position = bisect_right(others, at, key=by_time)
    for other in others[max(0, position - MAX_CANDIDATES) : position + MAX_CANDIDATES]:
        if other.at - CONSEQUENCE_WINDOW < at < other.cause.until + CONSEQUENCE_WINDOW:
            yield other


def _distance(cause: Cause, other: Cause) -> tuple[bool, timedelta]:
    """Rank the possible parents of a cause: first those about the same object, then the nearest in time."""
    return cause.subjects.isdisjoint(other.subjects), abs(cause.at - other.at)


def _is_consequence(finding: Finding, other: Finding) -> bool:
    """Return True if one finding follows from `other`, and none of the nodes lost in `other` rejoined in between."""
    if not _follows(finding.cause, other.cause, finding.case.here):
        return False
    cases, until = (finding.case, other.case), other.cause.until
    return not any(rejoined(case, node, until, finding.at) for case in cases for node in other.cause.lost)


def _related(cause: Cause, other: Cause) -> bool:
    """Return True if the resource failure `cause` concerns the same object as `other`, or may depend on that object."""
    names = {*other.subjects, *other.groups}
    if any(_is_part(one, another) or _is_part(another, one) for one in cause.subjects for another in names):
        return True
    is_other_vm = other.name in _ONE_VM and bool(names and cause.subjects)
    return not is_other_vm and bool(near(cause, other.evidence, SIMULTANEOUS))


def _is_part(name: str, longer: str) -> bool:
    """Return True if `longer` contains `name` as whole words, as the names of a role's resources often do."""
    return name in longer and bool(re.search(rf"(?<![^\W_]){re.escape(name)}(?![^\W_])", longer))


def _follows(cause: Cause, other: Cause, reporter: str) -> bool:
    """Return True if `cause`, found in the log of node `reporter`, is a consequence of `other`.

    The loss of a node explains the events that it logs and the events that its peers log about it. It does not explain
    events that concern other nodes.
    """
    supersedes = cause.name in SUPERSEDES.get(other.name, ())
    if cause.name == other.name or (cause.lost and any(event.kind is Kind.CRASHED for event in cause.evidence)):
        return False
    if other.name == "start-failed" and cause.at < other.at:
        return False
    is_local = not other.lost and other.name not in NODE_WIDE
    if cause.name in _FAILURES and is_local and not _related(cause, other):
        return False
    is_same_node = not other.lost or reporter in other.lost or (bool(cause.lost) and {*cause.lost} <= {*other.lost})
    is_volume_symptom = cause.name in VOLUME_SYMPTOMS  # a volume pauses before its owner is declared down
    is_prompt = is_volume_symptom if other.lost else cause.name in _FAILURES  # these follow at once, if at all
    window = CAUSE_WINDOW if is_prompt else CONSEQUENCE_WINDOW
    lead = CONSEQUENCE_WINDOW if supersedes else CAUSE_WINDOW if is_volume_symptom else SIMULTANEOUS
    is_after_start = other.at - lead < cause.at
    return (is_same_node or is_volume_symptom) and is_after_start and cause.at < other.until + window
