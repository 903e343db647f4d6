"""Decides the operations that move a group or cancel a live migration.

A moving group takes along the groups that affinity rules keep with it, and the reply names them.
"""

import shlex

from model import operations as op
from model.cluster.hardware import migration_remedy, start_remedy
from model.cluster.vocabulary import NO_NODE, GroupState, MigrationState, MoveKind, NodeId
from model.errors import Exit, Failure
from model.formats.toml_groups import MOVE_KINDS
from model.history.fact_codes import FactCode
from model.history.facts import FactKind
from model.reply_codes import ReplyNote
from model.storage.orders import OrderKind
from model.vms import unclustered
from node.core.database.database import Group
from node.core.interface.commands import BeginMove, MoveOffline, MoveTogether
from node.core.interface.requests import GroupRef, MovesEnd, Outcome
from node.core.migration.handover import cancelled
from node.core.placement.arrangement import Arrangement, describe_stay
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

from .core_groups import BY_OPERATOR, move_core_group
from .decision import (
    Cluster,
    Decision,
    decide,
    done,
    failed,
    refuse_unmonitored,
    refused,
    result_of,
    state_of,
    succeeded,
    without_node,
)
from .orders import require_volumes_online
from .vms import require_host, require_shared_disks

NO_MEMORY = "no-memory"
"""The error code for a move that is refused because the target has too little memory."""
INCOMPATIBLE = "incompatible"
"""The error code for a move to a host that lacks the VM's switch, ISO or processor features."""
_CODES = {Obstacle.MEMORY: NO_MEMORY, Obstacle.DEVICE: INCOMPATIBLE, Obstacle.PROCESSOR: INCOMPATIBLE}


@decide.register
def _move(operation: op.Move, cluster: Cluster) -> Decision:
    if operation.vm not in cluster.database.groups:
        return move_core_group(operation, cluster)
    group, target = cluster.database.groups[operation.vm], cluster.node_id(operation.to)
    if not group.definition.clustered:
        if target == NO_NODE:
            return refused("refused", f"{group.name} is not clustered, so the cluster chooses no node; name the target")
        require_host(cluster, group)
        require_shared_disks(group.definition, "moving")
    if group.runs:
        require_volumes_online(cluster.database, group.definition)
    by_policy = operation.type == "offline-action"
    kind = MoveKind(unclustered.stop_action(group.definition)) if by_policy else MOVE_KINDS[operation.type]
    decision = _cannot_move(cluster, group, operation) or _place(cluster, group, target, kind)
    if isinstance(decision.result, Outcome) and decision.result.code in (NO_MEMORY, INCOMPATIBLE):
        cluster.out.fact(FactKind.VM_MOVE_FAILED, decision.result.text, group=group.name)
    return decision


def _place(cluster: Cluster, group: Group, target: NodeId, kind: MoveKind) -> Decision:
    """Move a group to `target`, or to the best node if that is NO_NODE."""
    database, nodes = cluster.database, cluster.candidates().for_move(kind)
    # `moves` applies the rules, because a running group may take its affinity partners along.
    ignore = (Obstacle.RULE,) if group.runs else RUNTIME_NEEDS
    found = None if target == NO_NODE else obstacle(unclustered.movable(group.definition), target, nodes, ignore)
    if found is not None:
        code = "no-candidate" if found is Obstacle.UNAVAILABLE else _CODES.get(found, "refused")
        return refused(
            code, describe_obstacle(found, group.definition, target, nodes) + _remedy(found, group, target, nodes)
        )
    if not group.runs:
        return _move_offline(cluster, group, target, nodes)
    begin = BeginMove(group.name, group.fencing_token, target, BY_OPERATOR, kind=kind, code=FactCode.REQUESTED)
    begun = moves(group, begin, nodes, database.groups) if group.definition.clustered else (begin,)
    if begun:
        wait = MovesEnd(tuple((cluster.ref(database.groups[move.group]), move.target, move.cause) for move in begun))
        return Decision(wait, begun if len(begun) == 1 else (MoveTogether(begun),))
    if target != NO_NODE:
        return refused("refused", refusal(group, target, nodes, database.groups))
    mates = [name for name in bound(group.name, nodes.bonds, together=True) if name in nodes.where]
    stuck = Arrangement(nodes, database.groups).why_stuck(group)
    whom, why = ", ".join((group.name, *mates)), f": {stuck}" if stuck else ""
    seen = {obstacle(group.definition, node, nodes) for node in nodes.groups if node != group.owner}
    text = f"no other node can take {whom}{' together' if mates else ''}{why}"
    return refused(next((code for obstacle, code in _CODES.items() if obstacle in seen), "no-candidate"), text)


def _remedy(found: Obstacle, group: Group, target: NodeId, nodes: Candidates) -> str:
    if found is Obstacle.DEVICE:
        return f"; {start_remedy(group.definition, nodes.hosts[target])}"
    if found is Obstacle.PROCESSOR:
        return f"; {migration_remedy(nodes.hosts[group.booted_on], nodes.hosts[target])}"
    return ""


def _cannot_move(cluster: Cluster, group: Group, operation: op.Move) -> Decision | None:
    """Return a refusal if the group cannot move to any target, or None. Raises Failure if its disk is moving."""
    order = cluster.database.virtual.open_order(group.name)
    if group.runs and order is not None and order.kind is OrderKind.MOVE:
        text, remedy = f"the disk of {group.name} is being moved", "wait, or cancel the storage migration"
        raise Failure(Exit.REFUSED, text, remedy, code="busy", notes=(ReplyNote.DISK_BUSY,), subject=group.name)
    if group.state is GroupState.PENDING:
        return refused("refused", f"{group.name} is pending; move it when it is online or offline")
    if group.arrives or (group.runs and group.leaves):
        doing = f"moving to {cluster.name_of(group.moving_to)}" if group.moving_to != NO_NODE else "going offline"
        return refused("refused", f"{group.name} is {doing}; move it when that has finished")
    if (unmonitored := refuse_unmonitored(cluster, group)) is not None:
        return unmonitored
    if group.definition.policy.locked_from_moving and not operation.ignore_locked:
        remedy = "add --ignore-locked, or turn off its `locked_from_moving`"
        return refused("locked", f"{group.name} is locked against moves", remedy)
    if cluster.node_id(operation.to) == group.owner:
        return refused("refused", f"{group.name} is already on {operation.to}")
    return None


def _move_offline(cluster: Cluster, group: Group, named: NodeId, nodes: Candidates) -> Decision:
    """Change the owner of an offline or failed group without starting it."""
    target = named or choose_offline(group.definition, group.owner, nodes)
    if target is None:
        why = describe_obstacles(group.definition, nodes, group.owner) or "the cluster has no other node"
        return refused("no-candidate", f"no other node can take {group.name}: {why}")
    text = f"{group.name} is {state_of(group)} on {cluster.name_of(target)}, fencing token {group.fencing_token}"
    if group.state is GroupState.FAILED:
        text += f"; a move does not start it, but `hvc online {shlex.quote(group.name)}` does"
    return done(text, MoveOffline(group.name, group.fencing_token, target, BY_OPERATOR))


@result_of.register
def _moves_result(wait: MovesEnd, cluster: Cluster) -> Outcome | None:
    """Return the result once all the moves have ended. The reply lists the requested move first."""
    outcomes = [found for ref, target, _ in wait.moves if (found := _ended(cluster, ref, target)) is not None]
    if len(outcomes) < len(wait.moves):
        return without_node(cluster, cluster.group(wait.moves[0][0]))
    text = outcomes[0].text
    for (ref, target, cause), outcome in zip(wait.moves[1:], outcomes[1:], strict=True):
        if outcome.ok:
            text += f"; {ref.name} also moved to {cluster.name_of(target)}: {cause}"
        else:
            text += f"; {ref.name} did not move with it: {outcome.text}"
    wrong = next((outcome for outcome in outcomes if not outcome.ok), outcomes[0])
    return Outcome(wrong.ok, wrong.code, text)


def _ended(cluster: Cluster, ref: GroupRef, target: NodeId) -> Outcome | None:
    """Return the result of a move, or None while it is in progress."""
    now = cluster.group(ref)
    owner = cluster.name_of(now.owner)
    if now.state is GroupState.PENDING:
        return None
    if now.fencing_token == ref.fencing_token:
        if not now.desired:
            return failed(f"{now.name} was taken offline before it moved")
        if now.state is GroupState.FAILED:
            return failed(f"{now.name} failed before it moved: {now.reason}")
        if now.moving_to != NO_NODE or now.state is not GroupState.ONLINE:
            return None
        return failed(f"{describe_stay(now)}; {now.name} stays on {owner}", "stayed")
    lost_on_arrival = now.definition.vm.is_real and now.move_kind is MoveKind.LIVE and not now.resumes
    if now.state is GroupState.ONLINE and (now.migration is MigrationState.FAILURE or lost_on_arrival):
        return failed(f"the live migration failed: {now.cause}; {now.name} was restarted on {owner}")
    if now.state is GroupState.ONLINE and (failure := now.resource_failure):
        return failed(f"{now.name} has moved to {owner}, but {failure}; see `hvc why {shlex.quote(now.name)}`")
    if now.state is GroupState.ONLINE and now.owner == target:
        return succeeded(f"{now.name} is online on {owner}, fencing token {now.fencing_token}{reboot_notice(now)}")
    reason = now.cause if now.state is GroupState.ONLINE else now.reason  # why it was assigned elsewhere, or is down
    return failed(f"the move to {cluster.name_of(target)} failed; {now.name} is {state_of(now)} on {owner}: {reason}")


@decide.register
def _cancel(operation: op.CancelMove, cluster: Cluster) -> Decision:
    """Cancel a group's live migration, and those of the groups that accompany it."""
    groups = cluster.database.groups
    group = groups[operation.vm]
    if not group.migrates:
        return refused("refused", f"{group.name} has no live migration in progress")
    bonded = [groups[name] for name in bound(group.name, cluster.candidates().bonds, together=True)]
    mates = [mate for mate in bonded if mate.migrates and mate.owner == group.owner]
    lines = (f"{group.name} stays on {cluster.name_of(group.owner)}", *(f"{mate.name} stays with it" for mate in mates))
    return done("; ".join(lines), *map(cancelled, (group, *mates)))


def reboot_notice(group: Group) -> str:
    """Return what to add to the result of a move that has booted a real VM's guest again, or else ""."""
    if not group.definition.vm.is_real or group.move_kind in (MoveKind.LIVE, MoveKind.QUICK):
        return ""
    return f"; {group.name} was stopped for the move, and its guest boots again"
