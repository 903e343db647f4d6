"""Defines what it means for a lab to be healthy.

`problems` is used by scenarios (simulator, processes and containers), `hvc up`, `hvc status`, the API, the metrics and
the console. Each back end only fills in a `LabState`. To add a condition, add a field here and a line to a check below.

A lab is healthy when:

- every process is running, and the array replies;
- the cluster has quorum, and that quorum is not forced;
- every node of the cluster is Up, according to both the database and the node itself, and votes if it should;
- the witness, if there is one, has its vote when the number of nodes is even;
- every group that should be online is Online, runs on its owner and nowhere else, serves a client, and has
  room on its disk;
- no Cluster Shared Volume is full.

Evicted nodes, and groups that an operator took offline, are ignored. State names are defined in `vocabulary`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Final

from .definition import ClusterDefinition


class Health(Enum):
    """The health of a lab, from best to worst. `hvc status --check` exits with the index of the value in this order."""

    HEALTHY = "healthy"
    DEGRADED = "degraded"
    DOWN = "down"


@dataclass(frozen=True, slots=True)
class HealthProblem:
    """One reason why a lab is not healthy. `subject` names a process, node or group, or is empty for the cluster.

    `needs_operator` is set if the cluster does not solve the problem by itself. The text then has the remedy.
    """

    subject: str
    text: str
    needs_operator: bool = False


NO_WITNESS_VOTE: Final = HealthProblem("", "the witness has no vote")
"""After a file share or cloud witness fails, this problem lasts for WitnessRestartInterval (default 15 minutes)."""


@dataclass(frozen=True, slots=True)
class NodeRecord:
    """A node in the cluster database. `state`: a `NodeState` name; `weight`: NodeWeight; `votes`: DynamicWeight."""

    name: str
    state: str
    weight: int = 1
    votes: int = 1
    evicted: bool = False
    quarantined: bool = False


@dataclass(frozen=True, slots=True)
class GroupRecord:
    """A group in the cluster database. `state`: a `GroupState` name; `owner`: a node name."""

    name: str
    state: str
    owner: str
    desired_online: bool = True


@dataclass(frozen=True, slots=True)
class ClusterView:
    """The cluster as seen by the node with the highest `view_rank`.

    `witness_votes` is WitnessDynamicWeight, or None without a witness. If `disk_only` is true, no node votes.
    `full_volumes` has the name and the remedy of each volume that has run out of space.
    """

    quorum: bool
    nodes: tuple[NodeRecord, ...]
    groups: tuple[GroupRecord, ...]
    witness_votes: int | None = None
    forced: bool = False
    disk_only: bool = False
    full_volumes: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class NodeReport:
    """What a node reports about itself. `service`: a `ServiceState` name; `running`: the groups that run on it.

    `full_disks`: its VMs that refuse writes because their disk is full. `paused`: its VMs that are Paused-Critical.
    """

    service: str
    running: frozenset[str] = frozenset()
    full_disks: frozenset[str] = frozenset()
    paused: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class LabState:
    """Everything that health depends on, at one moment. All mappings are keyed by name.

    `view`: None if no node replied. `reports`: only the nodes that replied. `stopped`: processes that are not running,
    each with its state ("dead", "frozen"). `client_errors`: the groups that failed a client's request, with the error.
    """

    definition: ClusterDefinition
    view: ClusterView | None
    reports: Mapping[str, NodeReport]
    stopped: Mapping[str, str] = field(default_factory=dict)
    array_replies: bool = True
    client_errors: Mapping[str, str] = field(default_factory=dict)


def view_rank(*, quorum: bool, term: int, leads: bool, commit: int) -> tuple[bool, int, bool, int]:
    """Return a key that ranks views by quorum, then term, then leadership, then commit index."""
    return quorum, term, leads, commit


def verdict(lab: LabState) -> Health:
    """Return DOWN without quorum, DEGRADED if there is any other problem, and HEALTHY otherwise."""
    if lab.view is None or not lab.view.quorum:
        return Health.DOWN
    return Health.DEGRADED if problems(lab) else Health.HEALTHY


def problems(lab: LabState) -> list[HealthProblem]:
    """Return every reason why the lab is not healthy, causes before effects. An empty list means healthy.

    A process is reported once, in its most specific state: a dead node is not also reported as down.
    """
    view = lab.view
    evicted = {node.name for node in view.nodes if node.evicted} if view is not None else set()
    found = [_is(name, state) for name, state in lab.stopped.items() if name not in evicted]
    if view is None:
        return [*found, HealthProblem("", "no node is responding")]
    if not view.quorum:
        found.append(HealthProblem("", "no quorum"))
    # Votes are still being adjusted while a node is missing, so they are not reported as a separate problem.
    found += list(_node_problems(lab, view, evicted)) or _vote_problems(view)
    if not lab.array_replies and "san" not in lab.stopped:
        found.append(HealthProblem("san", "the array is not responding"))
    found += [_lasts(name, "full, and a failover does not help", remedy) for name, remedy in view.full_volumes]
    found += _group_problems(lab, view)
    return list(dict.fromkeys(found))


def summarize(texts: Sequence[str], limit: int = 6) -> str:
    """Join the first `limit` problem texts into one line, and count the rest."""
    return "; ".join(texts[:limit]) + (f"; and {len(texts) - limit} more" if len(texts) > limit else "")


def _is(name: str, state: str) -> HealthProblem:
    return HealthProblem(name, f"{name} is {state}")


def _lasts(name: str, state: str, remedy: str) -> HealthProblem:
    return HealthProblem(name, f"{name} is {state} ({remedy})", needs_operator=True)


def _node_problems(lab: LabState, view: ClusterView, evicted: set[str]) -> Iterator[HealthProblem]:
    records = {node.name: node for node in view.nodes}
    for name in (node.name for node in lab.definition.nodes if node.name not in evicted):
        record, report = records.get(name), lab.reports.get(name)
        if record is not None and record.quarantined:
            remedy = f"end it with `hvc start {name} --clear-quarantine`"
            yield _lasts(name, "in quarantine after repeated failures", remedy)
        elif report is None:
            yield _is(name, lab.stopped.get(name, "not responding"))
        elif report.service != "UP":
            yield _is(name, report.service.lower())
        elif record is not None and record.state != "UP":
            yield _is(name, record.state.lower())


def _vote_problems(view: ClusterView) -> Iterator[HealthProblem]:
    """Yield a problem for each missing vote. A node or witness regains its vote only some time after it returns."""
    if view.forced:
        yield HealthProblem("", "quorum is still forced")
    if view.disk_only:
        return
    entitled = [node for node in view.nodes if node.weight and not node.evicted]
    waiting = [node.name for node in entitled if not node.votes]
    even = len(entitled) % 2 == 0
    if even and view.witness_votes == 0:
        yield NO_WITNESS_VOTE
    elif len(waiting) > (1 if even and view.witness_votes is None else 0):  # one node may be the tie breaker
        yield from (HealthProblem(name, f"{name} has no vote yet") for name in waiting)


def _group_problems(lab: LabState, view: ClusterView) -> Iterator[HealthProblem]:
    records = {group.name: group for group in view.groups}
    hosts: dict[str, list[str]] = {}
    for node, report in lab.reports.items():
        for name in report.running:
            hosts.setdefault(name, []).append(node)
    for group in lab.definition.groups:
        name = group.name
        if any(name in report.paused for report in lab.reports.values()) and name not in hosts:
            yield _is(name, "Paused-Critical")
        elif text := _group_problem(lab, records.get(name), hosts.get(name, [])):
            yield HealthProblem(name, f"{name} {text}")
        if any(name in report.full_disks for report in lab.reports.values()):
            remedy = "restore an earlier checkpoint, or export the VM and restore it in a lab with a larger disk"
            yield HealthProblem(name, f"the disk of {name} is full ({remedy})", needs_operator=True)


def _group_problem(lab: LabState, group: GroupRecord | None, hosts: list[str]) -> str:
    if group is None:
        return "is not known yet"
    if not group.desired_online:
        return ""
    if group.state != "ONLINE":
        return "has failed" if group.state == "FAILED" else f"is {group.state.lower().replace('_', ' ')}"
    if group.owner not in lab.reports and group.owner not in lab.stopped:
        return f"is in an unknown state, because its owner {group.owner} is not responding"
    if group.owner not in hosts:
        return f"is not running on its owner {group.owner}"
    if others := [host for host in hosts if host != group.owner]:
        return f"also runs on {', '.join(others)}"
    client_error = lab.client_errors.get(group.name)
    return "" if client_error is None else f"does not serve clients: {client_error}"
