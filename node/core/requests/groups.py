"""Operators' requests about groups and their moves, single resources, affinity rules and Cluster Shared Volumes.

The leader decides, and the owner of a group carries out what the database then says. Where a group runs is decided by
moves and by the leader's plans. Requests about single resources are Start-ClusterResource, Stop-ClusterResource and
Test-ClusterResourceFailure. An affinity rule binds placements to come; it moves nothing by itself. No VM notices when a
volume gets another coordinator, for each VM writes to the volume itself.
"""

from __future__ import annotations

from collections.abc import Sequence

from model.cluster.definition import GroupDefinition
from model.cluster.policy import placement_problems
from model.cluster.resources import disk_name
from model.cluster.vocabulary import NO_NODE, GroupState, MigrationState, NodeId, ResourceState
from node.core.database.database import Database, Group
from node.core.database.records import ResourceStatus
from node.core.interface.commands import (
    AssignVolume,
    BeginMove,
    ChangeGroup,
    DropRule,
    FailNow,
    MoveOffline,
    MoveTogether,
    PutRule,
    SetDesired,
    SetResource,
)
from node.core.interface.operator_requests import (
    CancelMigration,
    FailResource,
    MoveGroup,
    MoveVolume,
    RemoveAffinityRule,
    SetAffinityRule,
    SetGroup,
    SetGroupOnline,
    SetResourceOnline,
)
from node.core.migration.handover import cancelled
from node.core.placement.arrangement import Arrangement, bound, moves, refusal
from node.core.placement.placement import (
    RUNTIME_NEEDS,
    Candidates,
    Obstacle,
    choose_offline,
    describe_obstacle,
    describe_obstacles,
    describe_unavailable,
    obstacle,
)

from .decision import Decision, Outcome, Watch, refused, state_of

NO_MEMORY = "no-memory"
"""The code of a move that is refused because the target has too little memory."""
BY_OPERATOR = "an operator asked for it"


def decide(database: Database, request: SetResourceOnline | FailResource) -> Decision:
    """What to do about a request that concerns one resource."""
    for group in database.groups.values():
        if request.resource in _fixed(group.definition):
            text = f"{request.resource!r} goes online and offline with its group; say so of {group.name}"
            return Decision(Outcome(False, "refused", text))
    found = _find(database, request.resource)
    if found is None:
        return Decision(Outcome(False, "unknown-resource", f"there is no resource {request.resource!r}"))
    group, status = found
    if isinstance(request, FailResource):
        return _fail(group, status)
    return _set_online(group, status, request.online)


def _fixed(definition: GroupDefinition) -> tuple[str, ...]:
    """Resources that the group cannot be without."""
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
        return Decision(Outcome(False, "refused", f"{status.name} is {state}; only what is online can fail"))

    def watch(database: Database) -> Outcome | None:
        found = _find(database, status.name)
        if found is None or found[1].tests <= status.tests:
            return None
        return Outcome(True, "ok", f"{status.name} fails now on node {found[0].owner}; its policy says what follows")

    return Decision(None, (FailNow(group.name, status.name),), watch)


def _set_online(group: Group, status: ResourceStatus, online: bool) -> Decision:
    if online and group.state is not GroupState.ONLINE:
        text = f"its group {group.name} is {state_of(group)}; bring that online"
        return Decision(Outcome(False, "refused", text))
    wanted = ResourceState.ONLINE if online else ResourceState.OFFLINE
    tries = status.tries

    def watch(database: Database) -> Outcome | None:
        found = _find(database, status.name)
        if found is None or found[1].wanted != online:
            return None
        now = found[1]
        if now.state is wanted:
            return Outcome(True, "ok", f"{now.name} is {wanted.name.lower()}")
        if online and now.tries > tries and _has_failed(status, group, found[0]):
            return Outcome(False, "failed", f"{now.name} has failed; the cluster log of node {found[0].owner} says why")
        return None

    return Decision(None, (SetResource(group.name, status.name, online),), watch)


_ON_THEIR_WAY = (ResourceState.ONLINE_PENDING, ResourceState.OFFLINE_PENDING)

RETRY_STEPS = 3
"""Reports about a resource that had failed and fails again when it is tried: offline, on its way, failed."""


def _has_failed(was: ResourceStatus, before: Group, now: Group) -> bool:
    """Whether a resource has failed since an operator wanted it online. Earlier reports say nothing of that."""
    if next(each.state for each in now.resources if each.name == was.name) is not ResourceState.FAILED:
        return False
    anew = was.state is not ResourceState.FAILED or now.generation != before.generation
    return anew or now.revision >= before.revision + RETRY_STEPS


MAX_RULES = 1000  # more than groups that an operator can look at


def set_rule(database: Database, request: SetAffinityRule) -> Decision:
    """A rule is to be made or replaced."""
    rule = request.rule
    unknown = sorted(set(rule.groups) - set(database.groups))
    if unknown:
        return refused("unknown-group", f"there is no group {unknown[0]!r}")
    if not rule.name.strip():
        return refused("refused", "a rule has a name")
    if len(set(rule.groups)) != len(rule.groups):
        return refused("refused", "a rule names each group once")
    others = tuple(each for each in database.rules if each.name != rule.name)
    if len(others) >= MAX_RULES:
        return refused("busy", f"there are {MAX_RULES} rules; remove one first")
    wrong = placement_problems((*others, rule), ())
    if wrong:
        return refused("refused", wrong[0][1])

    def watch(database: Database) -> Outcome | None:
        if rule not in database.rules:
            return None
        whom = ", ".join(rule.groups) or "no group yet"
        return Outcome(True, "ok", f"rule {rule.name} is set: {rule.kind.value} for {whom}")

    return Decision(None, (PutRule(rule),), watch)


def remove_rule(database: Database, request: RemoveAffinityRule) -> Decision:
    """A rule is to go."""
    name = request.name
    if not any(rule.name == name for rule in database.rules):
        return refused("unknown-rule", f"there is no affinity rule {name!r}")

    def watch(database: Database) -> Outcome | None:
        if any(rule.name == name for rule in database.rules):
            return None
        return Outcome(True, "ok", f"rule {name} is removed")

    return Decision(None, (DropRule(name),), watch)


def move_volume(database: Database, request: MoveVolume, nodes: Candidates) -> Decision:
    """Another node is to coordinate a volume."""
    volume, target, able = database.volumes.get(request.volume), request.target, nodes.groups
    if volume is None:
        return refused("unknown-volume", f"there is no shared volume {request.volume!r}")
    if target == NO_NODE:
        counts = {node: 0 for node in able if node != volume.coordinator}
        for each in database.volumes.values():
            if each.coordinator in counts:
                counts[each.coordinator] += 1
        if not counts:
            return refused("no-candidate", f"no other node is able to coordinate {volume.name}")
        target = min(counts, key=lambda node: (counts[node], node))
    elif target not in database.members:
        return refused("unknown-node", f"there is no node {target}")
    elif target not in able:
        return refused("no-candidate", describe_unavailable(target, nodes))

    def watch(database: Database) -> Outcome | None:
        if database.volumes[volume.name].coordinator != target:
            return None
        return Outcome(True, "ok", f"node {target} coordinates {volume.name}")

    return Decision(None, (AssignVolume(volume.name, volume.changes, target, "an operator moved it", True),), watch)


def set_group(database: Database, request: SetGroup) -> Decision:
    """A group is to have another policy, or other owners."""
    group = database.groups.get(request.group)
    if group is None:
        return Decision(Outcome(False, "unknown-group", f"there is no group {request.group!r}"))
    unknown = sorted({*request.preferred, *request.possible} - set(database.members))
    if unknown:
        return Decision(Outcome(False, "unknown-node", f"there is no node {unknown[0]}"))
    if request.possible and not set(request.preferred) <= set(request.possible):
        text = "a preferred owner is not a possible one; make it possible, or do not prefer it"
        return Decision(Outcome(False, "refused", text))
    if request.possible and group.runs and group.owner not in request.possible:
        text = f"{group.name} is on node {group.owner}, which would not be allowed; move it first"
        return Decision(Outcome(False, "refused", text))
    if request.possible and group.moving_to not in (NO_NODE, *request.possible) and (group.runs or group.arrives):
        return refused("refused", f"{group.name} is moving to node {group.moving_to}, which would not be allowed")
    wanted = (request.policy, request.preferred, request.possible)

    def watch(database: Database) -> Outcome | None:
        found = database.groups.get(request.group)
        definition = found.definition if found is not None else None
        if definition is None or (definition.policy, definition.preferred, definition.possible) != wanted:
            return None
        return Outcome(True, "ok", f"{request.group} has these settings now")

    return Decision(None, (ChangeGroup(group.name, *wanted),), watch)


def set_online(database: Database, request: SetGroupOnline) -> Decision:
    """A group is to be online, or offline."""
    group = database.groups.get(request.group)
    if group is None:
        return Decision(Outcome(False, "unknown-group", f"there is no group {request.group!r}"))
    wanted = GroupState.ONLINE if request.online else GroupState.OFFLINE

    applied = False

    def watch(database: Database) -> Outcome | None:
        nonlocal applied
        now = database.groups[group.name]
        if now.desired != request.online:
            return (
                Outcome(False, "failed", f"a later request for {now.name} has overridden this one") if applied else None
            )
        applied = now.desired != group.desired or now.generation != group.generation
        if request.online and now.state is GroupState.FAILED and now.generation > group.generation:
            return Outcome(False, "failed", f"{now.name} does not come online: {now.reason}")
        if now.state is not wanted:
            return None
        return _all_online(group, now) if request.online else Outcome(True, "ok", f"{now.name} is {state_of(now)}")

    return Decision(None, (SetDesired(group.name, request.online),), watch, group.name if request.online else "")


def _all_online(before: Group, now: Group) -> Outcome | None:
    """What came of bringing a group online; None: a resource is on its way, or failed before and is being tried."""
    if any(each.state in _ON_THEIR_WAY for each in now.resources):
        return None
    failed = [each for each in now.resources if each.wanted and each.state is ResourceState.FAILED]
    was = {each.name: each for each in before.resources}
    if not all(_has_failed(was[each.name], before, now) for each in failed):
        return None
    if failed:
        names = ", ".join(each.name for each in failed)
        text = f"{now.name} is not all online: {names} failed; the cluster log of node {now.owner} says why"
        return Outcome(False, "failed", text)
    left = ", ".join(each.name for each in now.resources if each.state is not ResourceState.ONLINE)
    return Outcome(True, "ok", f"{left and f'except for {left}, '}{now.name} is online")


# ----------------------------------------------------------------------------------------------------------------------
# Operators' requests that a group move, and that a live migration end.
#
# The leader decides. A group that moves takes along the groups that rules keep with it, and the answer names them.


def move(database: Database, nodes: Candidates, request: MoveGroup) -> Decision:
    """A group is to go to a node, or to the best one."""
    group, target = database.groups.get(request.group), request.target
    if group is None:
        return refused("unknown-group", f"there is no group {request.group!r}")
    no = _cannot_move(database, group, request)
    if no is not None:
        return no
    # A running group may take along the groups that a rule keeps with it, so `moves` applies the rules.
    ignore = (Obstacle.RULE,) if group.runs else RUNTIME_NEEDS
    found = None if target == NO_NODE else obstacle(group.definition, target, nodes, ignore)
    if found is not None:
        code = {Obstacle.UNAVAILABLE: "no-candidate", Obstacle.MEMORY: NO_MEMORY}.get(found, "refused")
        return refused(code, describe_obstacle(found, group.definition, target, nodes))
    if not group.runs:
        return _move_offline(group, target, nodes)
    begin = BeginMove(group.name, group.generation, target, BY_OPERATOR, kind=request.kind)
    begun = moves(group, begin, nodes, database.groups)
    if begun:
        commands = begun if len(begun) == 1 else (MoveTogether(begun),)
        return Decision(None, commands, _watch(database, begun), group.name)
    if target != NO_NODE:
        return refused("refused", refusal(group, target, nodes, database.groups))
    mates = [name for name in bound(group.name, nodes.bonds, together=True) if name in nodes.where]
    stuck = Arrangement(nodes, database.groups).why_stuck(group)
    whom, why = ", ".join((group.name, *mates)), f", for {stuck}" if stuck else ""
    full = any(obstacle(group.definition, n, nodes) is Obstacle.MEMORY for n in nodes.groups if n != group.owner)
    text = f"no other node is able to take {whom}{' together' if mates else ''}{why}"
    return refused(NO_MEMORY if full else "no-candidate", text)


def _cannot_move(database: Database, group: Group, request: MoveGroup) -> Decision | None:
    """Return the refusal of a move that no target could make possible, or None."""
    if group.state is GroupState.PENDING:
        return refused("refused", f"{group.name} is pending; move it when it is online or offline")
    if group.arrives or (group.runs and group.leaves):
        doing = f"moving to node {group.moving_to}" if group.moving_to != NO_NODE else "going offline"
        return refused("refused", f"{group.name} is {doing}; move it when that has finished")
    if group.runs and database.members[group.owner].isolated:
        return refused("refused", f"{group.name} is unmonitored: its owner, node {group.owner}, is isolated")
    if group.definition.policy.locked_from_moving and not request.ignore_locked:
        return refused("locked", f"{group.name} is locked from moving; unlock it in its policy")
    if request.target != NO_NODE and request.target not in database.members:
        return refused("unknown-node", f"there is no node {request.target}")
    if request.target == group.owner:
        return refused("refused", f"{group.name} is already on node {group.owner}")
    return None


def _move_offline(group: Group, named: NodeId, nodes: Candidates) -> Decision:
    """Change the owner of an offline or failed group without starting it."""
    target = named or choose_offline(group.definition, group.owner, nodes)
    if target is None:
        why = describe_obstacles(group.definition, nodes, group.owner) or "the cluster has no other node"
        return refused("no-candidate", f"no other node is able to take {group.name}: {why}")

    def watch(database: Database) -> Outcome | None:
        now = database.groups[group.name]
        if now.owner == target:
            return Outcome(True, "ok", f"{now.name} is {state_of(now)} on node {now.owner}")
        if now.generation != group.generation:
            return Outcome(False, "failed", f"{now.name} was started on node {now.owner} in the meantime")
        return None

    return Decision(None, (MoveOffline(group.name, group.generation, target, BY_OPERATOR),), watch)


def _watch(database: Database, begun: Sequence[BeginMove]) -> Watch:
    """Answers once all have ended, and says first what became of the one that was asked for."""
    before = {each.group: database.groups[each.group].moves for each in begun}

    def watch(database: Database) -> Outcome | None:
        outcomes: list[Outcome] = []
        for each in begun:
            outcome = _ended(database, each, before[each.group])
            if outcome is None:
                return None
            outcomes.append(outcome)
        text = outcomes[0].text
        for each, outcome in zip(begun[1:], outcomes[1:], strict=True):
            if outcome.ok:
                text += f"; {each.group} went along to node {each.target}: {each.cause}"
            else:
                text += f"; {each.group} did not go along: {outcome.text}"
        wrong = next((outcome for outcome in outcomes if not outcome.ok), outcomes[0])
        return Outcome(wrong.ok, wrong.code, text)

    return watch


def _ended(database: Database, begun: BeginMove, before: int) -> Outcome | None:
    """How a planned move has ended, None while it goes on. `before`: the group's latest move before it."""
    now = database.groups.get(begun.group)
    if now is None or now.state is GroupState.PENDING:
        return None
    if now.generation == begun.seen:
        if not now.desired:
            return Outcome(False, "failed", f"{now.name} was taken offline before it had moved")
        if now.state is GroupState.FAILED:
            return Outcome(False, "failed", f"{now.name} failed before it had moved: {now.reason}")
        if now.moves == before or now.moving_to != NO_NODE or now.state is not GroupState.ONLINE:
            return None
        how = "was cancelled" if now.migration is MigrationState.CANCELED else "failed"
        return Outcome(False, "stayed", f"its live migration {how}; {now.name} stays on node {now.owner}")
    if now.state is GroupState.ONLINE and now.owner == begun.target:
        return Outcome(True, "ok", f"{now.name} is online on node {now.owner}, generation {now.generation}")
    return Outcome(False, "failed", f"{now.name} is {state_of(now)} on node {now.owner}: {now.reason}")


def cancel(database: Database, nodes: Candidates, request: CancelMigration) -> Decision:
    """The live migration of a group is to end, and with it those of the groups that go along."""
    group = database.groups.get(request.group)
    if group is None:
        return refused("unknown-group", f"there is no group {request.group!r}")
    if not group.migrates:
        return refused("refused", f"no live migration of {group.name} is under way")
    seen = group.generation
    bonded = [database.groups[name] for name in bound(group.name, nodes.bonds, together=True)]
    mates = [mate for mate in bonded if mate.migrates and mate.owner == group.owner]

    def watch(database: Database) -> Outcome | None:
        now = database.groups.get(request.group)
        if now is None or (now.generation == seen and now.moving_to != NO_NODE):
            return None
        if now.generation != seen:
            return Outcome(False, "too-late", f"{now.name} has gone to node {now.owner} meanwhile")
        text = f"{now.name} stays on node {now.owner}"
        for mate in mates:
            stays = database.groups[mate.name].generation == mate.generation
            text += f"; {mate.name} {'stays with it' if stays else 'has gone already'}"
        return Outcome(True, "ok", text)

    return Decision(None, tuple(cancelled(each) for each in (group, *mates)), watch)
