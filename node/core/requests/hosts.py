"""Decides the operations that add, change and forget hosts (decision 0079)."""

import shlex
from typing import Any

from model import operations as op
from model.cluster.definition import NodeDefinition, initial_store_id
from model.cluster.host_rules import BrokenRule, default_reserve_mb, fault_domain_rule, reserve_rule
from model.cluster.vocabulary import NodeId
from model.errors import Exit, Failure
from model.operations.cluster import no_cluster
from model.values import replace
from node.core.database import hardware
from node.core.database.records import Member
from node.core.interface.commands import EvictMember, PutHost, RetireHost, SetProperty, SetWeight, SingleCommand
from node.core.interface.requests import HostLeaves, Outcome

from .decision import Cluster, Decision, decide, done, failed, refused, result_of, succeeded, unchanged


def require(broken: BrokenRule | None) -> None:
    """Raise Failure (REFUSED) if a rule is broken."""
    if broken is not None:
        raise Failure(Exit.REFUSED, *broken)


def put_host(cluster: Cluster, host: NodeDefinition, what: str) -> PutHost:
    """Return the command that adds or changes a host."""
    return PutHost(host, initial_store_id(cluster.initial.id, host.id), what)


@decide.register
def _set_node(operation: op.SetNode, cluster: Cluster) -> Decision:
    database, member = cluster.database, cluster.member(operation.name)
    values = operation.values()
    del values["name"]
    weight = values.pop("weight", None)
    lines: list[str] = []
    commands: list[SingleCommand] = []
    if weight is not None:
        _require_vote_change(cluster, member, weight)
        lines.append(f"NodeWeight of {member.name} is {weight}")
        commands += [] if weight == member.weight else [SetWeight(member.id, weight)]

    old = database.hosts.definitions[member.id]
    new = _with_values(old, values)
    if any(new.place):
        require(fault_domain_rule(cluster.initial.properties.profile))
    if problem := hardware.host_refusal(database.groups.values(), database.hosts.definitions, new):
        remedy = "turn off its VMs first"
        if database.record.exists and all(group.definition.clustered for group in database.owned_by(member.id)):
            remedy = f"drain it first with `hvc drain {shlex.quote(member.name)}`"
        return refused("in-use", f"{member.name} cannot be changed now: {problem}; {remedy}")
    if values:
        described = ", ".join(f"{key} = {value!r}" for key, value in values.items())
        lines.append(f"{member.name} has {described}")
        if (new, new.reserve_assumed) != (old, old.reserve_assumed):
            commands.append(put_host(cluster, new, f"set {described} on {member.name}"))

    if not commands:
        return unchanged("; ".join(lines))
    preferred = database.settings.preferred_site_or(cluster.initial.preferred_site)
    sites = {host.site for host in database.layout.nodes if host.id != new.id} | {new.site}
    if preferred and preferred == old.site and preferred not in sites:
        lines.append(f"no node is left in the preferred site, {preferred}")
    return done("; ".join(lines), *commands)


def _require_vote_change(cluster: Cluster, member: Member, weight: int) -> None:
    """Raise Failure (REFUSED) if the node must keep its vote."""
    if weight or not member.has_vote:
        return
    if not cluster.database.record.exists:
        raise no_cluster()
    if (why := cluster.votes.refusal_without(cluster.now, cluster.database, member.id)) is not None:
        raise Failure(Exit.REFUSED, why, code="quorum")


def _with_values(host: NodeDefinition, values: dict[str, Any]) -> NodeDefinition:
    """Return a host with new values, which mean what they mean in the lab file. Raises Failure (REFUSED)."""
    installed_mb = values.get("memory_mb", host.installed_memory_mb)
    has_own_reserve = bool(host.memory_mb) and not host.reserve_assumed
    is_assumed = False
    if "memory_reserve_mb" in values:
        reserve_mb = values["memory_reserve_mb"]
    elif has_own_reserve and installed_mb:
        reserve_mb = host.memory_reserve_mb
    else:
        reserve_mb = default_reserve_mb(installed_mb)
        is_assumed = bool(installed_mb)
    require(reserve_rule(installed_mb, reserve_mb))
    memory = {"memory_mb": installed_mb - reserve_mb, "memory_reserve_mb": reserve_mb, "reserve_assumed": is_assumed}
    return replace(host, **values | memory)


def _host_named(cluster: Cluster, name: str) -> Member | None:
    return next((host for host in cluster.database.members.values() if host.name.lower() == name.lower()), None)


@decide.register
def _add_host(operation: op.AddHost, cluster: Cluster) -> Decision:
    database, node = cluster.database, NodeId(operation.node_id)
    text = f"{operation.name} is a host of the lab"
    if (known := _host_named(cluster, operation.name)) is not None:
        if known.id == node:
            return unchanged(text)
        return refused("exists", f"{known.name} has the id {known.id}; keep that id, or choose another name")
    if node in database.members:
        return refused("exists", f"{cluster.name_of(node)} has the id {node}; choose another id")
    if node in database.hosts.removed:
        # Only `hvc up` sends this operation, and it knows the hosts that finished edits have removed.
        remedy = "remove it from the lab file again and run `hvc up`, and then put it back"
        return refused("exists", f"an interrupted edit has already removed the host with the id {node}; {remedy}")
    return done(text, put_host(cluster, NodeDefinition(node, operation.name), f"added the host {operation.name}"))


@decide.register
def _remove_host(operation: op.RemoveHost, cluster: Cluster) -> Decision:
    database, member = cluster.database, _host_named(cluster, operation.name)
    if member is None:
        return unchanged(f"{operation.name} is not a host of the lab")
    if database.record.exists and not member.outside:
        remedy = f"evict it with `hvc remove node {shlex.quote(member.name)}`"
        return refused("in-use", f"{member.name} is a member of the cluster; {remedy}")
    if problem := database.hosts.removal_problem(member.id):
        return refused("in-use", problem)
    commands: list[SingleCommand] = []
    if not member.outside:  # a bare host has a vote, which it gives up as an evicted node does
        if not database.has_other_member(member.id):
            return refused("quorum", f"{member.name} is the last host that is up; start another one first")
        if (why := cluster.votes.refusal_to_evict(cluster.now, database, member)) is not None:
            return refused("quorum", why)
        commands.append(EvictMember(member.id))
    if cluster.properties.lower_quorum_priority_node_id == member.id:
        commands.append(SetProperty("lower_quorum_priority_node_id", 0))
    return Decision(HostLeaves(member.id, member.name), (*commands, RetireHost(member.id)))


@result_of.register
def _removal_result(wait: HostLeaves, cluster: Cluster) -> Outcome | None:
    member = cluster.database.members.get(wait.node)
    if member is None:
        return succeeded(f"{wait.name} is not a host of the lab any more")
    if not member.retiring:
        return failed(f"{wait.name} was not removed, because the cluster changed before it had left; try again")
    if problem := cluster.database.hosts.removal_problem(member.id):
        return failed(f"{wait.name} is removed only when no VM depends on it, but {problem}", "in-use")
    return None
