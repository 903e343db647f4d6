"""Defines what it means for a lab to be healthy.

`problems` is used by scenarios (simulator, processes and containers), `hvc up`, `hvc status`, the API, the metrics and
the console. Each back end only fills in a `LabState`. To add a condition, add a line to a check below.

A lab is healthy when:

- every process is running, and the array replies;
- the cluster has quorum, and that quorum is not forced;
- every node of the cluster is Up, according to both the database and the node itself, and votes if it should;
- no node has lost a heartbeat network or a path to the array, and no group has lost its last failover target, as
  `model.status.redundancy` defines it;
- the witness, if there is one, has its vote when the number of nodes is even;
- every group that should be online is Online, runs on its owner and nowhere else, and is served, as
  `model.status.served` defines it;
- no Cluster Shared Volume is full, failed, paused or unavailable on a member, or offline while a VM needs it;
- the catalog of every LUN can be used;
- every guest cluster is healthy. Scenarios and chaos runs check each cluster separately instead.

Paused guests, cut links and groups that did not start again after a failure are not healthy either, but a recovery
does not wait for them; see `reported_problems`.
Evicted nodes, and groups that an operator took offline, are ignored. So are a witness that was taken offline
and the VMs that await registration, which `redundancy.warnings` and `model.status.unregistered` name.
Bare hosts are healthy if they could form a cluster.
"""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Final

from model.cluster.core_groups import WITNESS
from model.cluster.creation import ALL_WIPED, HOSTS_DISAGREE, REBUILD_REMEDY
from model.cluster.vocabulary import GroupState, NodeState, NodeStatus, ResourceState, ServiceState, VolumeState
from model.formats.wording import listed
from model.storage import space
from model.storage.volume_resource import online_remedy, stall_remedy

from . import redundancy
from .cluster_view import ClusterView
from .served import NOT_CONNECTED, why_unserved
from .view import GroupView, RunPhase, View, VolumeView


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


UNREACHABLE: Final = "unreachable"
"""The state of a process that cannot be inspected, and whose port does not respond. It may still be running."""
_OUT_OF_REACH: Final = "in an unknown state, because this container has left a network (see `docker network connect`)"
NO_DATABASE: Final = HealthProblem("", f"{ALL_WIPED} ({REBUILD_REMEDY})", needs_operator=True)
NO_WITNESS_VOTE: Final = HealthProblem("", "the witness has no vote")
"""After a file share or cloud witness fails, this problem lasts for WitnessRestartInterval (default 15 minutes)."""


@dataclass(frozen=True, slots=True)
class LabState:
    """Everything that health depends on, at one moment.

    `stopped`: the processes that are "dead", "frozen" or UNREACHABLE, with that state. `client_errors`: the groups
    that failed a client's request, with the error. `nested_problems`: one for each unhealthy guest cluster.
    `disconnected`: the Docker networks that each container lacks. `out_of_reach`: the processes that cannot be asked,
    because the caller's own container has left their networks. `split_guests`: the VMs that are cut off from another.
    `cut_links`: the names of the cut links that a node may not have noticed yet.
    """

    cluster: ClusterView
    stopped: Mapping[str, str] = field(default_factory=dict)
    array_replies: bool = True
    client_errors: Mapping[str, str] = field(default_factory=dict)
    nested_problems: tuple[HealthProblem, ...] = ()
    disconnected: Mapping[str, Sequence[str]] = field(default_factory=dict)
    out_of_reach: frozenset[str] = frozenset()
    split_guests: tuple[str, ...] = ()
    cut_links: str = ""


def verdict(lab: LabState) -> Health:
    """Return DOWN without quorum, DEGRADED if there is any other problem, and HEALTHY otherwise."""
    if not lab.cluster.quorum:
        return Health.DOWN
    return Health.DEGRADED if reported_problems(lab) else Health.HEALTHY


def reported_problems(lab: LabState, *, with_paused_guests: bool = True) -> list[HealthProblem]:
    """Return the `problems`, the paused guests, the cut links and the groups that a failure has left offline.

    Those serve no client, or would fail the next move, so the lab is not healthy. But no wait would end that.
    """
    found = problems(lab)
    for group in lab.cluster.groups:
        if group.desired_online and group.paused and with_paused_guests:
            found.append(_lasts(group.name, "paused", f"resume it with `hvc power {shlex.quote(group.name)} resume`"))
        elif group.left_offline:
            name = shlex.quote(group.name)
            remedy = f"start it with `hvc online {name}`, or leave it off with `hvc offline {name}`"
            found.append(_lasts(group.name, "offline, since it does not start again by itself", remedy))
    for node in lab.cluster.nodes:
        if node.migrations_hang:
            text = f"the live migrations from {node.name} hang (end that with `hvc break migration {node.name} --off`)"
            found.append(HealthProblem(node.name, text, needs_operator=True))
    if lab.split_guests:
        text = f"the guests {listed(lab.split_guests)} are split (end it with `hvc heal all guests`)"
        found.append(HealthProblem("", text, needs_operator=True))
    if lab.cut_links and not found:
        found.append(cut_links_problem(lab.cut_links))
    return found


def cut_links_problem(links: str) -> HealthProblem:
    """Return the problem for links that an operator has cut, given as `describe_cut_links` names them."""
    return HealthProblem("", f"the link from {links} is cut (end that with `hvc heal --all`)", needs_operator=True)


def problems(lab: LabState) -> list[HealthProblem]:
    """Return every reason why the lab is not healthy, causes before effects. An empty list means healthy.

    A process is reported once, in its most specific state: a dead node is not also reported as down.
    """
    view = lab.cluster.best
    evicted = {node.name for node in lab.cluster.nodes if node.outside}
    found = [_is(name, state) for name, state in lab.stopped.items() if name not in evicted]
    for name, networks in lab.disconnected.items():
        if name not in evicted:
            found.append(_is(name, f"disconnected from {', '.join(networks)} (undo it with `docker network connect`)"))
    if view is None and not lab.out_of_reach.isdisjoint(node.name for node in lab.cluster.definition.nodes):
        return [*found, HealthProblem("", f"the nodes are {_OUT_OF_REACH}")]
    if view is None:
        return [*found, HealthProblem("", "no node is responding")]
    if lab.cluster.is_wiped:
        return [*found, NO_DATABASE]
    if not view.quorum:
        found.append(HealthProblem("", HOSTS_DISAGREE if lab.cluster.definition.bare else "no quorum"))
    # Votes are still being adjusted while a node is missing, so they are not reported as a separate problem.
    found += list(_node_problems(lab, evicted)) or vote_problems(view)
    if not lab.array_replies and "san" not in lab.stopped:
        state = _OUT_OF_REACH if "san" in lab.out_of_reach else "not responding"
        found.append(HealthProblem("san", f"the array is {state}"))
    unreachable = {*lab.stopped} if lab.array_replies else {*lab.stopped, "san"}
    found += [HealthProblem(loss.subject, loss.text) for loss in redundancy.lost_links(lab.cluster, unreachable)]
    full = (volume for volume in view.volumes if volume.space.full)
    found += [_lasts(v.name, "full, and a failover does not help", space.remedy(v.name, v.space)) for v in full]
    for lun, text in lab.cluster.definition.catalog_problems:
        found.append(HealthProblem(f"LUN {lun}", text, needs_operator=True))
    for volume in view.volumes:
        found += _volume_problems(lab.cluster, volume)
    found += _group_problems(lab)
    found += [HealthProblem(loss.subject, loss.text) for loss in redundancy.lost_failover(lab.cluster)]
    found += lab.nested_problems
    return list(dict.fromkeys(found))


def summarize(texts: Sequence[str], limit: int = 6) -> str:
    """Join the first `limit` problem texts into one line, and count the rest."""
    return "; ".join(texts[:limit]) + (f"; and {len(texts) - limit} more" if len(texts) > limit else "")


def _is(name: str, state: str) -> HealthProblem:
    return HealthProblem(name, f"{name} is {state}")


def _lasts(name: str, state: str, remedy: str) -> HealthProblem:
    return HealthProblem(name, f"{name} is {state} ({remedy})", needs_operator=True)


def _node_problems(lab: LabState, evicted: set[str]) -> Iterator[HealthProblem]:
    records = {node.id: node for node in lab.cluster.nodes}
    for node in (node for node in lab.cluster.definition.nodes if node.name not in evicted):
        name, record, report = node.name, records.get(node.id), lab.cluster.replies.get(node.id)
        if record is not None and record.status is NodeStatus.QUARANTINED:
            remedy = f"end it with `hvc start {name} --clear-quarantine`"
            yield _lasts(name, "in quarantine after repeated failures", remedy)
        elif report is None:
            yield _is(name, lab.stopped.get(name, "not responding"))
        elif lab.cluster.definition.bare:
            if report.service is not ServiceState.UP or (record is not None and not record.active):
                yield _is(name, "not in contact with the other hosts")
        elif report.service is ServiceState.JOINING and lab.cluster.is_cut_off(report.node):
            yield _is(name, "cut off from other nodes")
        elif report.service is not ServiceState.UP:
            yield _is(name, report.service.name.lower())
        elif record is not None and record.state is not NodeState.UP:
            yield _is(name, record.state.name.lower())


def vote_problems(view: View) -> Iterator[HealthProblem]:
    """Yield a problem for each missing vote. A node or witness regains its vote only some time after it returns."""
    if view.forced:
        yield HealthProblem("", "quorum is still forced")
    if view.disk_only:
        return
    entitled = [node for node in view.nodes if node.weight and not node.outside]
    waiting = [node.name for node in entitled if not node.dynamic_weight]
    even = len(entitled) % 2 == 0
    has_witness = bool(view.witness) and not view.witness_is_offline
    # A failed witness keeps its vote for a moment, but can no longer cast it.
    has_failed = view.core.resource(WITNESS).state is ResourceState.FAILED
    if even and has_witness and (has_failed or not view.witness_dynamic_weight):
        yield NO_WITNESS_VOTE
    elif len(waiting) > (1 if even and not has_witness else 0):  # one node may be the tie breaker
        yield from (HealthProblem(name, f"{name} has no vote yet") for name in waiting)


def _volume_problems(cluster: ClusterView, volume: VolumeView) -> Iterator[HealthProblem]:
    name = volume.name
    if volume.resource is ResourceState.FAILED:
        yield _lasts(name, "failed", online_remedy(name))
    elif volume.resource is ResourceState.OFFLINE:
        if any(group.desired_online for group in cluster.groups_by_lun().get(volume.lun, ())):
            yield _lasts(name, "offline", online_remedy(name, bare=cluster.definition.bare))
    elif volume.stalled:
        coordinator = cluster.node_name(volume.coordinator)
        yield _lasts(name, f"stalled on its coordinator, {coordinator}", stall_remedy(name, coordinator))
    elif volume.resource is ResourceState.ONLINE_PENDING:
        yield HealthProblem(name, f"{name} has failed (its restart policy applies once a node reaches the array)")
    else:
        hosts: dict[tuple[VolumeState, str], list[str]] = {}
        for node in sorted(cluster.replies):
            access = cluster.volume_access(node, volume.lun)
            if access is not None and access.number and access.problem:
                hosts.setdefault((access.state, access.problem), []).append(cluster.node_name(node))
        for (state, problem), names in hosts.items():
            yield _is(name, f"{state.name.lower()} on {', '.join(names)} ({problem}; access returns when that ends)")


def _group_problems(lab: LabState) -> Iterator[HealthProblem]:
    cluster = lab.cluster
    runs = [(node, run) for node, view in sorted(cluster.replies.items()) for run in view.runs]
    paused = {run.group for _, run in runs if run.phase is RunPhase.PAUSED}
    full = {run.group for _, run in runs if run.disk_full}
    hosts: dict[str, list[int]] = {}
    for node, run in runs:
        if run.phase is RunPhase.RUNNING:
            hosts.setdefault(run.group, []).append(node)
    for name in (group.name for group in cluster.definition.groups):
        if name in paused and name not in hosts:
            yield _is(name, "Paused-Critical")
        elif text := _group_problem(lab, cluster.group(name), hosts.get(name, [])):
            remedy = _operators_remedy(cluster.group(name), text)
            yield HealthProblem(name, f"{name} {text}{remedy}", needs_operator=bool(remedy))
        if name in full:
            remedy = "restore an earlier checkpoint, or export the VM and restore it in a lab with a larger disk"
            yield HealthProblem(name, f"the disk of {name} is full ({remedy})", needs_operator=True)


def _operators_remedy(group: GroupView | None, problem: str) -> str:
    """Return what to do, in parentheses, if a group does not serve because an operator wants that, or ""."""
    if problem.endswith(NOT_CONNECTED):
        return " (connect it, or take the VM offline)"
    if group is None or group.state is not GroupState.PARTIAL_ONLINE:
        return ""
    stopped = next((resource.name for resource in group.resources if resource.stopped), "")
    return f" (run `hvc online {shlex.quote(stopped)} --kind resource`, or take the role offline)" if stopped else ""


def _group_problem(lab: LabState, group: GroupView | None, hosts: list[int]) -> str:
    if group is None:
        return "is not known yet"
    if not group.desired_online:
        return ""
    if group.state is not GroupState.ONLINE:
        return "has failed" if group.state is GroupState.FAILED else f"is {group.state.name.lower().replace('_', ' ')}"
    if group.owner not in hosts:
        if not lab.cluster.quorum and not hosts:  # the owner that a restarted node remembers may be an old one
            return "is not running on any node that responds"
        owner = lab.cluster.node_name(group.owner)
        if group.owner not in lab.cluster.replies and lab.stopped.get(owner, UNREACHABLE) == UNREACHABLE:
            return f"is in an unknown state, because its owner {owner} is not responding"
        return f"is not running on its owner {owner}"
    if others := [lab.cluster.node_name(host) for host in hosts if host != group.owner]:
        return f"also runs on {', '.join(others)}"
    run = lab.cluster.run(group)
    if group.paused or (run is not None and run.disk_full):  # a full disk is reported with its remedy
        return ""
    reason = why_unserved(lab.cluster, lab.client_errors, group.name)
    return reason and f"does not serve clients: {reason}"
