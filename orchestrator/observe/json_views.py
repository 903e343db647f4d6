"""A snapshot as plain values, in the shapes of `json_models`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias

from model.cluster.definition import NodeDefinition, initiator_name
from model.cluster.force_epochs import format_tag
from model.cluster.vocabulary import NodeId
from orchestrator.driver.driver import Addresses

from . import json_models as models
from .snapshot import Snapshot, key_text, port_text

if TYPE_CHECKING:
    from hvcluster.v1 import node_pb2, san_pb2

Json: TypeAlias = "dict[str, Json] | list[Json] | str | int | float | bool | None"
_STATUSES: Final = ("ISOLATED", "QUARANTINED")
"""Node statuses that are shown instead of the state, because they say more than whether the node is up."""


def as_json(snapshot: Snapshot, addresses: Addresses) -> models.Status:
    """The whole snapshot."""
    best = snapshot.best
    return {
        "cluster": snapshot.definition.name,
        "cluster_id": snapshot.definition.id,
        "healthy": not snapshot.unhealthy(),
        "missing": [*snapshot.unhealthy()],
        "problems": [
            {"name": each.name, "reason": each.reason, "retry_in_s": each.retry_s, "try_now": each.remedy}
            for each in snapshot.problems()
        ],
        "quorum": _quorum(snapshot),
        "leader": None if best is None or not best.leader else snapshot.node_name(best.leader),
        "term": None if best is None else best.term,
        "paxos_tag": None if best is None else format_tag(best.term, best.commit),
        "nodes": _nodes(snapshot),
        "groups": _groups(snapshot, addresses),
        "luns": None if snapshot.luns is None else [_lun(snapshot, row) for row in snapshot.luns],
        "processes": [
            {
                "name": m.name,
                "role": m.role.name.lower(),
                "state": m.life.value,
                "pid": m.pid or None,
                "reason": m.reason or None,
            }
            for m in snapshot.members
        ],
    }


def _quorum(snapshot: Snapshot) -> models.Quorum | None:
    best = snapshot.best
    if best is None:
        return None
    row = best.quorum_row
    return {
        "held": snapshot.quorum,
        "mode": row.mode,
        "votes": row.votes,
        "needed": row.needed,
        "witness_lun": None if row.witness_lun < 0 else row.witness_lun,
        "witness": row.witness or None,
        "witness_vote": row.witness_dynamic_weight,
        "witness_holder": witness_holder(snapshot),
        "forced": row.forced,
    }


def witness_holder(snapshot: Snapshot) -> str | None:
    """The node that says it holds the witness, if any does."""
    for number, answer in sorted(snapshot.replies.items()):
        if answer.quorum_row.witness_held_here:
            return snapshot.node_name(number)
    return None


def members(snapshot: Snapshot) -> list[NodeDefinition]:
    """The nodes that belong to the cluster: none that was evicted or never added."""
    outside = snapshot.outside()
    return [node for node in snapshot.definition.nodes if node.id not in outside]


def node_state(snapshot: Snapshot, row: node_pb2.NodeRow) -> str:
    """How a member is: its status where that says more than its state, and without quorum what it says itself."""
    if row.status in _STATUSES:
        return row.status
    answer = snapshot.replies.get(NodeId(row.id))
    service = answer.service if answer is not None else ""
    if snapshot.quorum and (row.state != "DOWN" or service != "JOINING"):
        return row.state
    return service if service in ("ISOLATED", "JOINING") else "DOWN"


def group_state(snapshot: Snapshot, row: node_pb2.GroupRow) -> str:
    """How a group is. Without quorum the database is old, and its owner alone knows: UNKNOWN where that is silent."""
    if snapshot.quorum or row.state in ("OFFLINE", "FAILED"):
        return "UNMONITORED" if row.unmonitored else row.state
    owner = snapshot.replies.get(NodeId(row.owner))
    if owner is None:
        return "UNKNOWN"
    return "UNMONITORED" if row.name in [run.group for run in owner.vms] else "OFFLINE"


def resource_state(snapshot: Snapshot, row: node_pb2.GroupRow, resource: node_pb2.ResourceRow) -> str:
    """How a resource of a group is: nobody knows more of what was online than of the group."""
    shown = group_state(snapshot, row)
    return shown if resource.state == "ONLINE" and shown != row.state else resource.state


def _nodes(snapshot: Snapshot) -> list[models.Node]:
    best = snapshot.best
    rows = {row.id: row for row in best.nodes} if best is not None else {}
    found: list[models.Node] = []
    for node in snapshot.definition.nodes:
        row = rows.get(node.id)
        answer = snapshot.replies.get(node.id)
        found.append(
            {
                "id": node.id,
                "name": node.name,
                "state": None if row is None else row.state,
                "status": None if row is None else row.status,
                "outside": None if row is None else row.outside,
                "vote": None if row is None else row.dynamic_weight,
                "needs_prevent_quorum": None if row is None else row.needs_prevent_quorum,
                "weight": node.weight if row is None else row.weight,
                "incarnation": None if row is None else row.incarnation,
                "service": None if answer is None else answer.service,
                "routes_down": [
                    f"{bus}:{snapshot.node_name(peer)}" for bus, peer, up in snapshot.routes(node.id) if not up
                ],
                "paths_down": [] if answer is None else [p.name for p in answer.paths if not p.up],
                "vms": [] if answer is None else [vm.group for vm in answer.vms],
            }
        )
    return found


def _groups(snapshot: Snapshot, addresses: Addresses) -> list[models.Group]:
    best = snapshot.best
    if best is None:
        return []
    return [
        {
            "name": row.name,
            "state": row.state,
            "unmonitored": row.unmonitored,
            "owner": snapshot.node_name(row.owner) if row.owner else None,
            "generation": row.generation,
            "lun": row.lun,
            "desired_online": row.desired_online,
            "moving_to": snapshot.node_name(row.moving_to) if row.moving_to else None,
            "move_type": row.move_type or None,
            "migration": snapshot.migration(row.name),
            "queued": row.queued,
            "address": addresses.of(row.name),
            "reason": row.reason,
            "resources": [
                {"name": r.name, "type": r.type, "state": r.state, "depends": r.depends} for r in row.resources
            ],
        }
        for row in best.groups
    ]


def _lun(snapshot: Snapshot, row: san_pb2.LunRow) -> models.Lun:
    holder = next((r for r in row.registrations if r.holder), None)
    return {
        "lun": row.lun,
        "blocks": row.blocks,
        "use": lun_for(snapshot, row),
        "reservation_type": row.type or None,
        "holder": None if holder is None else holder.nexus.initiator,
        "holder_key": None if holder is None else f"{holder.key:016x}",
        "registrations": [
            {
                "initiator": r.nexus.initiator,
                "path": port_text(r.nexus),
                "key": f"{r.key:016x}",
                "meaning": key_text(r.key, is_shared(snapshot, row.lun)),
            }
            for r in row.registrations
        ],
    }


def is_shared(snapshot: Snapshot, number: int) -> bool:
    """Whether a LUN is no group's: the witness, or a volume."""
    definition = snapshot.definition
    return number == definition.witness_lun or number in {volume.lun for volume in definition.volumes}


def lun_use(snapshot: Snapshot, number: int) -> str:
    """What a LUN is for, in a word."""
    if snapshot.definition.witness_lun == number:
        return "witness"
    volume = next((volume.name for volume in snapshot.definition.volumes if volume.lun == number), None)
    return volume or next((group.name for group in snapshot.definition.groups if group.lun == number), "free")


def lun_for(snapshot: Snapshot, row: san_pb2.LunRow) -> str:
    """What a LUN is for, also where it is none of this cluster's: then who else sees it, such as `others: G1, G2`."""
    use = lun_use(snapshot, row.lun)
    ours = {initiator_name(node.name) for node in snapshot.definition.nodes}
    others = [machine(snapshot, initiator) for initiator in row.initiators if initiator not in ours]
    return f"others: {', '.join(others)}" if use == "free" and others else use


def machine(snapshot: Snapshot, initiator: str) -> str:
    """The node or VM that logs in to the array as this; a stranger is called as it calls itself."""
    definition = snapshot.definition
    names = [node.name for node in definition.nodes] + [group.name for group in definition.groups]
    known = next((name for name in names if initiator_name(name) == initiator), None)
    return known or initiator.removeprefix(initiator_name(""))
