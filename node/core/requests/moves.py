"""Requests to move a group or to cancel a live migration.

A moving group takes along the groups that affinity rules keep with it, and the reply names them.
"""

from __future__ import annotations

from collections.abc import Sequence

from model.cluster.hardware import migration_remedy, start_remedy
from model.cluster.vocabulary import NO_NODE, GroupState, MigrationState, NodeId
from node.core.database.database import Database, Group
from node.core.interface.commands import BeginMove, MoveOffline, MoveTogether
from node.core.interface.operator_requests import CancelMigration, MoveGroup
from node.core.migration.handover import cancelled
from node.core.placement.arrangement import Arrangement
from node.core.placement.joint_moves import bound, moves, refusal
from node.core.placement.placement import (
    RUNTIME_NEEDS,
    Candidates,
    Obstacle,
    choose_offline,
    describe_obstacle,
    describe_obstacles,
    obstacle,
)

from .decision import Decision, RequestOutcome, Watch, failed, name_of, refuse_unmonitored, refused, state_of, succeeded

NO_MEMORY = "no-memory"
"""The error code for a move that is refused because the target has too little memory."""
INCOMPATIBLE = "incompatible"
"""The error code for a move to a host that lacks the VM's switch, ISO or processor features."""
_CODES = {Obstacle.MEMORY: NO_MEMORY, Obstacle.DEVICE: INCOMPATIBLE, Obstacle.PROCESSOR: INCOMPATIBLE}
BY_OPERATOR = "an operator requested it"


def move(database: Database, nodes: Candidates, request: MoveGroup) -> Decision:
    """Move a group to the requested node, or to the best node if none is given."""
    group, target = database.groups.get(request.group), request.target
    if group is None:
        return refused("unknown-group", f"there is no group {request.group!r}")
    if group.runs and database.disks.moving(group.name) is not None:
        return refused("busy", f"the disk of {group.name} is being moved; wait, or cancel the storage migration")
    no = _cannot_move(database, group, request)
    if no is not None:
        return no
    nodes = nodes.for_move(request.kind)
    # `moves` applies the rules, because a running group may take its affinity partners along.
    ignore = (Obstacle.RULE,) if group.runs else RUNTIME_NEEDS
    found = None if target == NO_NODE else obstacle(group.definition, target, nodes, ignore)
    if found is not None:
        code = "no-candidate" if found is Obstacle.UNAVAILABLE else _CODES.get(found, "refused")
        return refused(
            code, describe_obstacle(found, group.definition, target, nodes) + _remedy(found, group, target, nodes)
        )
    if not group.runs:
        return _move_offline(group, target, nodes)
    begin = BeginMove(group.name, group.fencing_token, target, BY_OPERATOR, kind=request.kind)
    begun = moves(group, begin, nodes, database.groups)
    if begun:
        commands = begun if len(begun) == 1 else (MoveTogether(begun),)
        return Decision(None, commands, _watch(database, begun), group.name)
    if target != NO_NODE:
        return refused("refused", refusal(group, target, nodes, database.groups))
    mates = [name for name in bound(group.name, nodes.bonds, together=True) if name in nodes.where]
    stuck = Arrangement(nodes, database.groups).why_stuck(group)
    whom, why = ", ".join((group.name, *mates)), f": {stuck}" if stuck else ""
    seen = {obstacle(group.definition, node, nodes) for node in nodes.groups if node != group.owner}
    text = f"no other node can take {whom}{' together' if mates else ''}{why}"
    return refused(next((code for each, code in _CODES.items() if each in seen), "no-candidate"), text)


def _remedy(found: Obstacle, group: Group, target: NodeId, nodes: Candidates) -> str:
    if found is Obstacle.DEVICE:
        return f"; {start_remedy(group.definition, nodes.hosts[target])}"
    if found is Obstacle.PROCESSOR:
        return f"; {migration_remedy(nodes.hosts[group.booted_on], nodes.hosts[target])}"
    return ""


def _cannot_move(database: Database, group: Group, request: MoveGroup) -> Decision | None:
    """Return a refusal if the group cannot move to any target, or None."""
    if group.state is GroupState.PENDING:
        return refused("refused", f"{group.name} is pending; move it when it is online or offline")
    if group.arrives or (group.runs and group.leaves):
        doing = f"moving to {name_of(database, group.moving_to)}" if group.moving_to != NO_NODE else "going offline"
        return refused("refused", f"{group.name} is {doing}; move it when that has finished")
    if (unmonitored := refuse_unmonitored(database, group)) is not None:
        return unmonitored
    if group.definition.policy.locked_from_moving and not request.ignore_locked:
        return refused("locked", f"{group.name} is locked against moves; unlock it in its policy")
    if request.target != NO_NODE and request.target not in database.members:
        return refused("unknown-node", f"there is no node {request.target}")
    if request.target == group.owner:
        return refused("refused", f"{group.name} is already on {name_of(database, group.owner)}")
    return None


def _move_offline(group: Group, named: NodeId, nodes: Candidates) -> Decision:
    """Change the owner of an offline or failed group without starting it."""
    target = named or choose_offline(group.definition, group.owner, nodes)
    if target is None:
        why = describe_obstacles(group.definition, nodes, group.owner) or "the cluster has no other node"
        return refused("no-candidate", f"no other node can take {group.name}: {why}")

    def watch(database: Database) -> RequestOutcome | None:
        now = database.groups.get(group.name)
        if now is None:
            return failed(f"{group.name} was removed")
        if now.owner == target:
            return succeeded(f"{now.name} is {state_of(now)} on {name_of(database, now.owner)}")
        if now.fencing_token != group.fencing_token:
            return failed(f"{now.name} was started on {name_of(database, now.owner)} before it could be moved")
        return None

    return Decision(None, (MoveOffline(group.name, group.fencing_token, target, BY_OPERATOR),), watch)


def _watch(database: Database, begun: Sequence[BeginMove]) -> Watch:
    """Return a watch that replies when all the moves have ended. The reply lists the requested move first."""
    before = {each.group: database.groups[each.group].moves for each in begun}

    def watch(database: Database) -> RequestOutcome | None:
        outcomes: list[RequestOutcome] = []
        for each in begun:
            outcome = _ended(database, each, before[each.group])
            if outcome is None:
                return None
            outcomes.append(outcome)
        text = outcomes[0].text
        for each, outcome in zip(begun[1:], outcomes[1:], strict=True):
            if outcome.ok:
                text += f"; {each.group} also moved to {name_of(database, each.target)}: {each.cause}"
            else:
                text += f"; {each.group} did not move with it: {outcome.text}"
        wrong = next((outcome for outcome in outcomes if not outcome.ok), outcomes[0])
        return RequestOutcome(wrong.ok, wrong.code, text)

    return watch


def _ended(database: Database, begun: BeginMove, before: int) -> RequestOutcome | None:
    """Return the result of a move, or None while it is in progress. `before` is the number of the previous move."""
    now = database.groups.get(begun.group)
    if now is None or now.state is GroupState.PENDING:
        return None
    if now.fencing_token == begun.seen:
        if not now.desired:
            return failed(f"{now.name} was taken offline before it moved")
        if now.state is GroupState.FAILED:
            return failed(f"{now.name} failed before it moved: {now.reason}")
        if now.moves == before or now.moving_to != NO_NODE or now.state is not GroupState.ONLINE:
            return None
        how = "was cancelled" if now.migration is MigrationState.CANCELED else "failed"
        return RequestOutcome(
            False, "stayed", f"the live migration {how}; {now.name} stays on {name_of(database, now.owner)}"
        )
    if now.state is GroupState.ONLINE and now.migration is MigrationState.FAILURE:
        return failed(f"the live migration failed; {now.name} was restarted on {name_of(database, now.owner)}")
    if now.state is GroupState.ONLINE and now.owner == begun.target:
        return succeeded(
            f"{now.name} is online on {name_of(database, now.owner)} with fencing token {now.fencing_token}"
        )
    return failed(f"{now.name} is {state_of(now)} on {name_of(database, now.owner)}: {now.reason}")


def cancel(database: Database, nodes: Candidates, request: CancelMigration) -> Decision:
    """Cancel a group's live migration, and those of the groups that accompany it."""
    group = database.groups.get(request.group)
    if group is None:
        return refused("unknown-group", f"there is no group {request.group!r}")
    if not group.migrates:
        return refused("refused", f"{group.name} has no live migration in progress")
    seen = group.fencing_token
    bonded = [database.groups[name] for name in bound(group.name, nodes.bonds, together=True)]
    mates = [mate for mate in bonded if mate.migrates and mate.owner == group.owner]

    def watch(database: Database) -> RequestOutcome | None:
        now = database.groups.get(request.group)
        if now is None or (now.fencing_token == seen and now.moving_to != NO_NODE):
            return None
        if now.fencing_token != seen:
            return RequestOutcome(False, "too-late", f"{now.name} has already moved to {name_of(database, now.owner)}")
        text = f"{now.name} stays on {name_of(database, now.owner)}"
        for mate in mates:
            stays = database.groups.get(mate.name, mate).fencing_token == mate.fencing_token
            text += f"; {mate.name} {'stays with it' if stays else 'has already moved'}"
        return succeeded(text)

    return Decision(None, tuple(cancelled(each) for each in (group, *mates)), watch)
