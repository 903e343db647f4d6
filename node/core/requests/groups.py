"""Requests that concern groups, individual resources, affinity rules and Cluster Shared Volumes.

The leader decides, and the group's owner acts on the resulting change in the database. The resource requests are
Start-ClusterResource, Stop-ClusterResource and Test-ClusterResourceFailure. An affinity rule constrains future
placements but moves nothing. Changing a volume's coordinator does not affect VMs, because they write to the volume
directly.
"""

from __future__ import annotations

from model.cluster.definition import GroupDefinition
from model.cluster.policy import placement_problems
from model.cluster.resources import disk_name
from model.cluster.vocabulary import NO_NODE, GroupState, ResourceState
from node.core.database.database import Database, Group
from node.core.database.records import ResourceStatus
from node.core.interface.commands import AssignVolume, ChangeGroup, DropRule, FailNow, PutRule, SetDesired, SetResource
from node.core.interface.operator_requests import (
    FailResource,
    MoveVolume,
    RemoveAffinityRule,
    SetAffinityRule,
    SetGroup,
    SetGroupOnline,
    SetResourceOnline,
)
from node.core.placement.placement import Candidates, describe_unavailable

from .decision import Decision, RequestOutcome, failed, name_of, refuse_unmonitored, refused, state_of, succeeded


def decide(database: Database, request: SetResourceOnline | FailResource) -> Decision:
    """Decide on a request to start, stop or fail one resource."""
    for group in database.groups.values():
        if request.resource in _fixed(group.definition):
            text = f"{request.resource!r} goes online and offline with its group; start or stop {group.name} instead"
            return refused("refused", text)
    found = _find(database, request.resource)
    if found is None:
        return refused("unknown-resource", f"there is no resource {request.resource!r}")
    group, status = found
    if isinstance(request, FailResource):
        return _fail(group, status)
    return _set_online(group, status, request.online)


def _fixed(definition: GroupDefinition) -> tuple[str, ...]:
    """Return the names of the resources that cannot be controlled separately from their group."""
    disk, name = disk_name(definition.lun), definition.name
    if definition.resources:
        return (disk,)
    return disk, f"Virtual Machine Configuration {name}", f"Virtual Machine {name}"


def _find(database: Database, resource: str) -> tuple[Group, ResourceStatus] | None:
    for group in database.groups.values():
        for status in group.resources:
            if status.name == resource:
                return group, status
    return None


def _fail(group: Group, status: ResourceStatus) -> Decision:
    if group.state is not GroupState.ONLINE or status.state is not ResourceState.ONLINE:
        state = status.state.name.lower().replace("_", " ")
        return refused("refused", f"{status.name} is {state}; only an online resource can be failed")

    def watch(database: Database) -> RequestOutcome | None:
        found = _find(database, status.name)
        if found is None or found[1].tests <= status.tests:
            return None
        return succeeded(
            f"{status.name} is failing on {name_of(database, found[0].owner)} as requested; its restart policy applies"
        )

    return Decision(None, (FailNow(group.name, status.name),), watch)


def _set_online(group: Group, status: ResourceStatus, online: bool) -> Decision:
    if online and group.state is not GroupState.ONLINE:
        text = f"group {group.name} is {state_of(group)}; bring the group online first"
        return refused("refused", text)
    wanted = ResourceState.ONLINE if online else ResourceState.OFFLINE
    tries = status.tries

    def watch(database: Database) -> RequestOutcome | None:
        found = _find(database, status.name)
        if found is None or found[1].wanted != online:
            return None
        now = found[1]
        if now.state is wanted:
            return succeeded(f"{now.name} is {wanted.name.lower()}")
        if online and now.tries > tries and _has_failed(status, group, found[0]):
            return failed(f"{now.name} has failed; see the cluster log of {name_of(database, found[0].owner)}")
        return None

    return Decision(None, (SetResource(group.name, status.name, online),), watch)


_PENDING = (ResourceState.ONLINE_PENDING, ResourceState.OFFLINE_PENDING)

RETRY_STEPS = 3
"""The number of state changes when a retried resource fails again: offline, online pending, failed."""


def _has_failed(was: ResourceStatus, before: Group, now: Group) -> bool:
    """Return True if a resource has failed since the request to bring it online, ignoring earlier failures."""
    if next(each.state for each in now.resources if each.name == was.name) is not ResourceState.FAILED:
        return False
    is_new = was.state is not ResourceState.FAILED or now.fencing_token != before.fencing_token
    return is_new or now.revision >= before.revision + RETRY_STEPS


MAX_RULES = 1000  # far more rules than an operator can manage


def set_rule(database: Database, request: SetAffinityRule) -> Decision:
    """Create or replace an affinity rule."""
    rule = request.rule
    unknown = sorted(set(rule.groups) - set(database.groups))
    if unknown:
        return refused("unknown-group", f"there is no group {unknown[0]!r}")
    if not rule.name.strip():
        return refused("refused", "a rule must have a name")
    if len(set(rule.groups)) != len(rule.groups):
        return refused("refused", "a rule must not list a group twice")
    others = tuple(each for each in database.rules if each.name != rule.name)
    if len(others) >= MAX_RULES:
        return refused("busy", f"the limit of {MAX_RULES} rules has been reached; remove one first")
    wrong = placement_problems((*others, rule), ())
    if wrong:
        return refused("refused", wrong[0][1])

    def watch(database: Database) -> RequestOutcome | None:
        if rule not in database.rules:
            return None
        whom = ", ".join(rule.groups) or "no groups"
        return succeeded(f"rule {rule.name} is set: {rule.kind.value} for {whom}")

    return Decision(None, (PutRule(rule),), watch)


def remove_rule(database: Database, request: RemoveAffinityRule) -> Decision:
    """Remove an affinity rule."""
    name = request.name
    if not any(rule.name == name for rule in database.rules):
        return refused("unknown-rule", f"there is no affinity rule {name!r}")

    def watch(database: Database) -> RequestOutcome | None:
        if any(rule.name == name for rule in database.rules):
            return None
        return succeeded(f"rule {name} is removed")

    return Decision(None, (DropRule(name),), watch)


def move_volume(database: Database, request: MoveVolume, nodes: Candidates) -> Decision:
    """Move a volume to the requested coordinator, or to the node that coordinates the fewest volumes."""
    volume, target, able = database.volumes.get(request.volume), request.target, nodes.groups
    if volume is None:
        return refused("unknown-volume", f"there is no shared volume {request.volume!r}")
    if target == NO_NODE:
        counts = {node: 0 for node in able if node != volume.coordinator}
        for each in database.volumes.values():
            if each.coordinator in counts:
                counts[each.coordinator] += 1
        if not counts:
            return refused("no-candidate", f"no other node can coordinate {volume.name}")
        target = min(counts, key=lambda node: (counts[node], node))
    elif target not in database.members:
        return refused("unknown-node", f"there is no node {target}")
    elif target not in able:
        return refused("no-candidate", describe_unavailable(target, nodes))

    def watch(database: Database) -> RequestOutcome | None:
        if volume.name not in database.volumes:
            return failed(f"{volume.name} was removed")
        if database.volumes[volume.name].coordinator != target:
            return None
        return succeeded(f"{database.members[target].name} coordinates {volume.name}")

    return Decision(None, (AssignVolume(volume.name, volume.changes, target, "an operator moved it", True),), watch)


def set_group(database: Database, request: SetGroup) -> Decision:
    """Change a group's policy, preferred owners and possible owners."""
    group = database.groups.get(request.group)
    if group is None:
        return refused("unknown-group", f"there is no group {request.group!r}")
    unknown = sorted({*request.preferred, *request.possible} - set(database.members))
    if unknown:
        return refused("unknown-node", f"there is no node {unknown[0]}")
    if request.possible and not set(request.preferred) <= set(request.possible):
        text = "every preferred owner must also be a possible owner"
        return refused("refused", text)
    if request.possible and group.runs and group.owner not in request.possible:
        owner = name_of(database, group.owner)
        text = f"{group.name} is on {owner}, which would no longer be a possible owner; move it first"
        return refused("refused", text)
    if request.possible and group.moving_to not in (NO_NODE, *request.possible) and (group.runs or group.arrives):
        return refused(
            "refused",
            f"{group.name} is moving to {name_of(database, group.moving_to)}, which must remain a possible owner",
        )
    wanted = (request.policy, request.preferred, request.possible)

    def watch(database: Database) -> RequestOutcome | None:
        found = database.groups.get(request.group)
        definition = found.definition if found is not None else None
        if definition is None or (definition.policy, definition.preferred, definition.possible) != wanted:
            return None
        return succeeded(f"{request.group} has the requested settings")

    return Decision(None, (ChangeGroup(group.name, *wanted),), watch)


def set_online(database: Database, request: SetGroupOnline) -> Decision:
    """Bring a group online or take it offline."""
    group = database.groups.get(request.group)
    if group is None:
        return refused("unknown-group", f"there is no group {request.group!r}")
    if (unmonitored := refuse_unmonitored(database, group)) is not None:
        return unmonitored
    wanted = GroupState.ONLINE if request.online else GroupState.OFFLINE

    applied = False

    def watch(database: Database) -> RequestOutcome | None:
        nonlocal applied
        now = database.groups.get(group.name)
        if now is None:
            return failed(f"{group.name} was removed")
        if now.desired != request.online:
            return failed(f"a later request for {now.name} has overridden this one") if applied else None
        applied = now.desired != group.desired or now.fencing_token != group.fencing_token
        if request.online and now.state is GroupState.FAILED and now.fencing_token > group.fencing_token:
            return failed(f"{now.name} did not come online: {now.reason}")
        if now.state is not wanted:
            return None
        return _all_online(database, group, now) if request.online else succeeded(f"{now.name} is {state_of(now)}")

    return Decision(None, (SetDesired(group.name, request.online),), watch, group.name if request.online else "")


def _all_online(database: Database, before: Group, now: Group) -> RequestOutcome | None:
    """Return the result of bringing a group online, or None while a resource is pending or being retried."""
    if any(each.state in _PENDING for each in now.resources):
        return None
    broken = [each for each in now.resources if each.wanted and each.state is ResourceState.FAILED]
    was = {each.name: each for each in before.resources}
    if not all(_has_failed(was[each.name], before, now) for each in broken):
        return None
    if broken:
        names = ", ".join(each.name for each in broken)
        text = f"{now.name} is partially online: {names} failed; see the cluster log of {name_of(database, now.owner)}"
        return failed(text)
    left = ", ".join(each.name for each in now.resources if each.state is not ResourceState.ONLINE)
    return succeeded(f"{left and f'except for {left}, '}{now.name} is online")
