"""Describe the current state of a group and the reason for it. This is the first line of `hvc why`."""

from __future__ import annotations

import shlex

from hvcluster.v1 import node_pb2
from model.cluster.policy import Policy, Priority
from model.cluster.vocabulary import NodeId
from model.formats import canonical_json
from model.storage.space import remedy

from .json_views import group_state
from .records import with_node_names
from .snapshot import Snapshot, group_problem


def describe(snapshot: Snapshot, name: str) -> str:
    """Return one sentence with the group's state, owner and fencing token, and the cause of any problem."""
    row = snapshot.group(name)
    if row is None:
        return f"The state of {name} is unknown: no responding node has a record of it."
    if not snapshot.quorum:
        return f"{name} is {_without_quorum(snapshot, name)}: the cluster has no quorum."
    state = group_state(snapshot, row).lower().replace("_", " ")
    cause = with_node_names(_cause(snapshot, row), snapshot.definition)
    owner = snapshot.node_name(row.owner)
    return f"{name} is {state} on {owner}, fencing token {row.fencing_token}{cause and f': {cause}'}."


def _without_quorum(snapshot: Snapshot, name: str) -> str:
    """Infer a group's state from what each node is running, because the database may be stale without quorum."""
    for node, reply in sorted(snapshot.replies.items()):
        if any(run.group == name for run in reply.vms):
            return f"unmonitored on {snapshot.node_name(node)}"
    return "offline" if len(snapshot.replies) == len(snapshot.definition.nodes) else "offline on every responding node"


def _cause(snapshot: Snapshot, row: node_pb2.GroupRow) -> str:
    if row.unmonitored:
        return "its owner is isolated; it will fail over when the resiliency period ends"
    if not row.desired_online:
        return _why_left_offline(row)
    if row.problem:
        return group_problem(row)
    if row.moving_to and row.state != "FAILED":
        return f"it is moving to node {row.moving_to}"
    return _why_impaired(snapshot, row) or ("" if row.state == "ONLINE" else _last_change(row))


def _why_left_offline(row: node_pb2.GroupRow) -> str:
    if row.state in ("ONLINE", "PENDING"):
        return "it is being taken offline at an operator's request"
    start = f"start it with `hvc online {shlex.quote(row.name)}`"
    if row.policy and canonical_json.load(Policy, row.policy.encode()).priority is Priority.NO_AUTO_START:
        return f"its priority is No Auto Start ({row.reason}); {start}"
    return f"it was left offline by an operator, a forced drain or --ignore-persistent-state; {start}"


def _why_impaired(snapshot: Snapshot, row: node_pb2.GroupRow) -> str:
    """Return what is wrong inside a group that is running on its owner, or ""."""
    owner = snapshot.replies.get(NodeId(row.owner))
    if owner is None:
        return "its owner is not responding" if row.state in ("ONLINE", "PENDING") else ""
    if not any(run.group == row.name for run in owner.vms):
        return ""
    volume = next((each.name for each in owner.volumes if each.lun == row.lun), "")
    if any(run.group == row.name and run.out_of_space for run in owner.vms) and volume in snapshot.spaces():
        ways = remedy(volume, snapshot.spaces()[volume])
        return f"its VM is Paused-Critical because {volume} is full; a failover does not help; {ways}"
    if snapshot.is_paused_critical(row):
        return "its VM is Paused-Critical because its disk is not responding"
    resources = next((each.resources for each in owner.groups if each.name == row.name), ())
    down = [each for each in resources if each.state in ("FAILED", "OFFLINE") and row.state != "PENDING"]
    found = [f"{each.name} is {each.state.lower()}{each.problem and f' ({each.problem})'}" for each in down]
    if any(run.group == row.name and run.disk_full for run in owner.vms):
        found.append("its disk is full")
    if row.name in snapshot.client_errors:
        found.append(f"it is not serving clients ({snapshot.client_errors[row.name]})")
    if snapshot.luns is None:
        found.append("the array is not responding")
    return "; ".join(found)


def _last_change(row: node_pb2.GroupRow) -> str:
    return f"it is being brought online ({row.reason})" if row.state == "PENDING" else row.reason
