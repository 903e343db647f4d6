"""Decides the operations on Cluster Group, its resources and Available Storage. `leader.core_groups` carries them out.

Sources: Microsoft Learn, "Understanding cluster and pool quorum" (an offline witness has no vote), and the text of
ERROR_QUORUM_RESOURCE. That the witness is kept online when quorum depends on it is our assumption.
"""

from collections.abc import Sequence

from model import operations as op
from model.cluster.core_groups import PENDING_STATES, WITNESS, CoreGroups
from model.cluster.settings import AVAILABLE_STORAGE, CLUSTER_ADDRESS, CLUSTER_NAME, CORE_GROUP
from model.cluster.vocabulary import NO_NODE, ResourceState
from model.errors import Exit, Failure, not_emulated
from model.operations.cluster import no_cluster
from model.values import replace
from node.core.database.database import Database
from node.core.interface.commands import ChangeCoreGroups
from node.core.interface.requests import CoreSettles, Outcome

from .decision import Cluster, Decision, begun, done, failed, refused, result_of, succeeded
from .names import witness_resources

BY_OPERATOR = "an operator requested it"


def is_core_resource(database: Database, name: str) -> bool:
    """Return True for the exact name of a resource of Cluster Group."""
    return name in (CLUSTER_ADDRESS, CLUSTER_NAME, *witness_resources(database))


def _require_cluster(database: Database) -> None:
    if not database.record.exists:
        raise no_cluster()


def _key_of(database: Database, resource: str) -> str:
    """Return the key of a core resource. Raises Failure for a witness that the quorum configuration does not use."""
    if resource in (CLUSTER_ADDRESS, CLUSTER_NAME):
        return resource
    if not database.has_witness:
        raise Failure(Exit.REFUSED, f"{resource} is not in use as the witness", "choose one with `hvc set quorum`")
    return WITNESS


def _affected(operation: op.Online | op.Offline, database: Database) -> Sequence[str]:
    """Return the keys of the resources that an operation starts or stops, with providers or dependents."""
    if operation.kind == "group":
        return (CLUSTER_ADDRESS, CLUSTER_NAME, WITNESS) if database.has_witness else (CLUSTER_ADDRESS, CLUSTER_NAME)
    key = _key_of(database, operation.name)
    takes_both = key == (CLUSTER_NAME if isinstance(operation, op.Online) else CLUSTER_ADDRESS)
    return (CLUSTER_ADDRESS, CLUSTER_NAME) if takes_both else (key,)


def _refuse_to_stop_witness(cluster: Cluster) -> Decision | None:
    if not cluster.database.uses_witness:
        return None
    dynamic = cluster.properties.dynamic_quorum
    why = cluster.votes.refusal_to_stop_witness(cluster.now, cluster.database, dynamic_quorum=dynamic)
    return None if why is None else refused("quorum", f"the witness must stay online: {why}")


def set_core_online(operation: op.Online | op.Offline, cluster: Cluster) -> Decision:
    """Start or stop Cluster Group or one of its resources."""
    database, online = cluster.database, isinstance(operation, op.Online)
    _require_cluster(database)
    if operation.name == AVAILABLE_STORAGE:
        raise not_emulated(f"{'starting' if online else 'stopping'} {AVAILABLE_STORAGE}")
    keys = _affected(operation, database)
    if WITNESS in keys and online:
        cluster.votes.retry_witness(cluster.now)
    elif WITNESS in keys and (refusal := _refuse_to_stop_witness(cluster)) is not None:
        return refusal
    goal = ResourceState.ONLINE if online else ResourceState.OFFLINE
    pending = ResourceState.ONLINE_PENDING if online else ResourceState.OFFLINE_PENDING
    core = database.core
    for resource in map(core.resource, keys):
        wanted = replace(resource, wanted=online, failing=False)
        core = core.with_resource(wanted if wanted.state is goal else wanted.in_state(pending, BY_OPERATOR))
    commands = () if core == database.core else (ChangeCoreGroups(core),)
    return begun(cluster, CoreSettles(operation.name, tuple(keys), online), *commands)


@result_of.register
def _core_result(wait: CoreSettles, cluster: Cluster) -> Outcome | None:
    database = cluster.database
    if not database.record.exists or (WITNESS in wait.keys and not database.has_witness):
        return failed(f"{'the witness' if database.record.exists else 'the cluster'} was removed in the meantime")
    resources = [database.core.resource(key) for key in wait.keys]
    if any(resource.wanted != wait.online for resource in resources):
        return failed(f"{wait.name} was {'taken offline' if wait.online else 'brought online'} in the meantime")
    if any(resource.state in PENDING_STATES for resource in resources):
        return None
    if not wait.online:
        return succeeded(f"{wait.name} is offline")
    for resource in resources:
        if resource.state is not ResourceState.ONLINE:
            state = "has failed" if resource.state is ResourceState.FAILED else "is offline"
            return failed(f"{wait.name} is not online, because {resource.key} {state}: {resource.reason}")
    return succeeded(f"{wait.name} is online")


def fail_core_resource(name: str, cluster: Cluster) -> Decision:
    """Fail a resource of Cluster Group, which its owner then stops and restarts."""
    core = cluster.database.core
    resource = core.resource(_key_of(cluster.database, name))
    if resource.state is not ResourceState.ONLINE:
        state = resource.state.name.lower().replace("_", " ")
        return refused("refused", f"{name} is {state}; only an online resource can be failed")
    if resource.key == WITNESS and (refusal := _refuse_to_stop_witness(cluster)) is not None:
        return refusal
    failing = replace(resource, failing=True).in_state(ResourceState.FAILED, "an operator simulated a failure")
    text = f"{name} is failing on {cluster.name_of(core.owner)} as requested; it is restarted there"
    return done(text, ChangeCoreGroups(core.with_resource(failing)))


def move_core_group(operation: op.Move, cluster: Cluster) -> Decision:
    """Give Available Storage another owner, or begin to move Cluster Group.

    A leader cannot reply once it has handed over, so the reply for Cluster Group only says that the move has begun.
    """
    database, name = cluster.database, operation.vm
    _require_cluster(database)
    core, leads = database.core, name == CORE_GROUP
    if leads and (core.moving_to != NO_NODE or core.owner != cluster.leader):
        return refused("refused", f"{name} is moving; move it when that has finished")
    owner = core.owner if leads else core.storage_owner
    if operation.to is not None and cluster.node_id(operation.to) == owner:
        return refused("refused", f"{name} is already on {operation.to}")
    obstacles = []
    for member in database.members.values():
        if member.id == owner or operation.to not in (None, member.name):
            continue
        if why := cluster.votes.obstacle_to_core_group(member, database, cluster.properties, leads=leads):
            obstacles.append(f"{member.name} {why}")
            continue
        moved: CoreGroups
        if leads:
            moved = replace(core, moving_to=member.id, reason=BY_OPERATOR)
        else:
            moved = replace(core, storage_owner=member.id, storage_reason=BY_OPERATOR)
        return done(f"{name} is {'moving to' if leads else 'on'} {member.name}", ChangeCoreGroups(moved))
    why = ", ".join(obstacles[:3]) or "the cluster has no other node"
    return refused("no-candidate", f"{name} cannot move: {why}; see `hvc get node`")
