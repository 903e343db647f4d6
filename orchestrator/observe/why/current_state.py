"""Describe the current state of a group and the reason for it. This is the first line of `hvc why`."""

import shlex

from model.cluster.policy import Priority
from model.cluster.vocabulary import GroupState, ResourceState
from model.history.brief import with_node_names
from model.status.cluster_view import group_problem
from model.status.health import summarize
from model.status.redundancy import nowhere_to_fail_over
from model.status.view import GroupView
from model.storage.space import remedy
from model.storage.volume_resource import DOWN_STATES, describe_down
from model.vms import start_space
from orchestrator.observe.documents.json_views import group_state
from orchestrator.observe.snapshot import Snapshot

from . import present_trouble


def describe(snapshot: Snapshot, name: str) -> str:
    """Return one sentence with the group's state, owner and fencing token, and the cause of any problem."""
    row = snapshot.group(name)
    if row is None:
        stopped = [f"{process} is {state}" for process, state in snapshot.lab_state().stopped.items()]
        return f"The state of {name} is unknown: {summarize(['no responding node has a record of it', *stopped])}."
    trouble = present_trouble.around(snapshot, row.owner) if row.desired_online else []
    if not snapshot.quorum:
        return f"{name} is {_without_quorum(snapshot, name)}: {'; '.join(['the cluster has no quorum', *trouble])}."
    for stranded in snapshot.stranded:
        if stranded.group == name and stranded.lost_target:
            trouble.append(nowhere_to_fail_over(["it"], stranded.reason))
    state = group_state(snapshot, row).lower().replace("_", " ")
    own_cause = with_node_names(_cause(snapshot, row), snapshot.definition)
    cause = "; ".join([own_cause, *trouble] if own_cause else trouble)
    owner = snapshot.node_name(row.owner)
    return f"{name} is {state} on {owner}, fencing token {row.fencing_token}{cause and f': {cause}'}."


def _without_quorum(snapshot: Snapshot, name: str) -> str:
    """Infer a group's state from what each node is running, because the database may be stale without quorum."""
    for node, reply in sorted(snapshot.replies.items()):
        if any(run.group == name for run in reply.runs):
            return f"unmonitored on {snapshot.node_name(node)}"
    return "offline" if len(snapshot.replies) == len(snapshot.definition.nodes) else "offline on every responding node"


def _cause(snapshot: Snapshot, row: GroupView) -> str:
    if row.unmonitored:
        return _why_unmonitored(snapshot, row)
    if not row.desired_online:
        return _why_left_offline(snapshot, row)
    if row.problem:
        return group_problem(row)
    if row.moving_to and row.state is not GroupState.FAILED:
        return f"it is moving to node {row.moving_to}"
    return _why_impaired(snapshot, row) or ("" if row.state is GroupState.ONLINE else _last_change(row))


def _why_unmonitored(snapshot: Snapshot, row: GroupView) -> str:
    outlook = "its owner is isolated; it will fail over when the resiliency period ends"
    if not row.clustered:
        outlook = "its host is isolated; it is not clustered, so it stops when the resiliency period ends"
    impairment = _why_impaired(snapshot, row) if row.owner in snapshot.replies else ""
    return f"{outlook}; {impairment}" if impairment else outlook


def _why_left_offline(snapshot: Snapshot, row: GroupView) -> str:
    if row.state in (GroupState.ONLINE, GroupState.PENDING):
        return "it is being taken offline at an operator's request"
    start = f"start it with `hvc online {shlex.quote(row.name)}`"
    if (shortage := _start_shortage(snapshot, row)) is not None:
        reason, ways = shortage
        start = f"it cannot start, because {reason}; {ways}"
    if not row.clustered:
        return f"it is not clustered, and an operator or its automatic start action left it off; {start}"
    if row.policy.priority is Priority.NO_AUTO_START:
        return f"its priority is No Auto Start ({row.reason}); {start}"
    return f"it was left offline by an operator, a forced drain or --ignore-persistent-state; {start}"


def _start_shortage(snapshot: Snapshot, row: GroupView) -> tuple[str, str] | None:
    cluster = snapshot.definition
    vm = next((role for role in cluster.groups if role.name == row.name), None)
    if vm is None:
        return None
    spaces = snapshot.spaces()
    known = [volume for volume in cluster.volumes if volume.lun in vm.luns and volume.name in spaces]
    volumes = [(volume.name, volume.lun, spaces[volume.name]) for volume in known]
    return start_space.shortage(vm, volumes, cluster.properties.profile, is_saved=row.saved)


def _volume_problem(snapshot: Snapshot, row: GroupView, *, out_of_space: bool) -> str:
    """Return which of a running VM's volumes is full or unavailable on its owner, or ""."""
    luns = next((role.luns for role in snapshot.definition.groups if role.name == row.name), ())
    volumes = [volume for volume in snapshot.definition.volumes if volume.lun in luns]
    spaces = snapshot.spaces()
    if out_of_space and (names := [volume.name for volume in volumes if volume.name in spaces]):
        full = max(names, key=lambda name: spaces[name].full)
        ways = remedy(full, spaces[full])
        return f"its VM is Paused-Critical because {full} is full; a failover does not help; {ways}"
    effect = "is Paused-Critical" if snapshot.is_paused_critical(row) else "waits for its disk"
    for volume in volumes:
        access = snapshot.volume_access(row.owner, volume.lun)
        if access is None or not access.problem:
            continue
        if access.resource in DOWN_STATES:
            return f"its VM {effect} because {describe_down(volume.name, access.resource)}"
        return f"its VM {effect} because {volume.name} is {access.state.name.lower()} on that node: {access.problem}"
    return ""


def _why_impaired(snapshot: Snapshot, row: GroupView) -> str:
    """Return what is wrong inside a group that is running on its owner, or ""."""
    if row.owner not in snapshot.replies:
        return "its owner is not responding" if row.state in (GroupState.ONLINE, GroupState.PENDING) else ""
    run, own = snapshot.run(row), snapshot.on_owner(row)
    if run is None:
        return ""
    if problem := _volume_problem(snapshot, row, out_of_space=run.out_of_space):
        return problem
    if snapshot.is_paused_critical(row):
        return "its VM is Paused-Critical because its disk is not responding"
    if row.paused:
        return f"an operator paused its VM; resume it with `hvc power {shlex.quote(row.name)} resume`"
    found = [
        f"{resource.name} is {resource.state.name.lower()}"
        + (f" ({resource.problem.reason})" if resource.problem else "")
        for resource in (own.resources if own is not None and row.state is not GroupState.PENDING else ())
        if resource.state in (ResourceState.FAILED, ResourceState.OFFLINE)
    ]
    if run.disk_full:
        found.append("its disk is full")
    if row.name in snapshot.client_errors:
        found.append(f"it is not serving clients ({snapshot.client_errors[row.name]})")
    return "; ".join(found)


def _last_change(row: GroupView) -> str:
    return f"it is being brought online ({row.reason})" if row.state is GroupState.PENDING else row.reason
