"""The health of a cluster at a past or simulated moment, for which there is no snapshot."""

from collections import defaultdict
from collections.abc import Iterator

from frontends.api.live.scene import Scene
from frontends.console.state.items import STOPPED
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NO_NODE, FencingToken, GroupState, NodeState
from model.status import health
from model.status.cluster_view import ClusterView
from model.status.view import GroupView, NodeView, PathView, RouteView, RunPhase, RunView, View
from model.values import replace


def lab_state_of(definition: ClusterDefinition, scene: Scene) -> health.LabState:
    """Return the input of the health check for a scene.

    A scene does not show whether VMs serve their clients or have a failover target, and an Offline group counts as
    taken offline on purpose.
    """
    nodes = scene["nodes"]
    processes = scene["processes"] | {name: node["process"] for name, node in nodes.items()}
    stopped = {name: state for name, state in processes.items() if state in STOPPED}
    shared = _shared_view(definition, scene)
    runs = _runs_by_owner(scene)
    all_routes = list(_routes(definition, scene))
    views = {}
    for node in definition.nodes:
        if node.name in stopped:
            continue
        cut = nodes[node.name]["cut"]
        routes = tuple(route for route in all_routes if route.peer != node.id)
        paths = tuple(PathView(path, f"array:{path}" not in cut) for path in definition.paths)
        views[node.id] = replace(shared, node=node.id, runs=tuple(runs[node.name]), routes=routes, paths=paths)
    return health.LabState(ClusterView(definition, views), stopped)


def _shared_view(definition: ClusterDefinition, scene: Scene) -> View:
    """Return the part of the view that is the same on every node."""
    cluster = scene["cluster"]
    nodes = scene["nodes"]
    ids = {}
    members = []
    for node in definition.nodes:
        ids[node.name] = node.id
        shown = nodes[node.name]
        node_state = NodeState.__members__.get(shown["state"].upper(), NodeState.DOWN)
        if shown["state"] == "Bare":
            node_state = NodeState.UP
        is_evicted = shown["state"] == "Evicted"
        members.append(
            NodeView(
                node.id, node.name, node_state, weight=node.weight, dynamic_weight=shown["vote"], outside=is_evicted
            )
        )
    groups = []
    for name, group in scene["groups"].items():
        state = GroupState.__members__.get(group["state"].upper(), GroupState.PENDING)
        owner = ids.get(group["owner"], NO_NODE)
        groups.append(GroupView(name, state, owner, desired_online=group["state"] != "Offline"))
    return View(
        NO_NODE,
        quorum=cluster["quorum"] or cluster["bare"],
        nodes=tuple(members),
        groups=tuple(groups),
        witness_lun=definition.witness_lun if cluster["witness"] else None,
        file_witness=definition.file_witness if cluster["witness"] else None,
        witness_dynamic_weight=cluster["witness_vote"],
        forced=cluster["forced"],
        disk_only=not any(node["vote"] for node in nodes.values()),
    )


def _runs_by_owner(scene: Scene) -> defaultdict[str, list[RunView]]:
    runs = defaultdict[str, list[RunView]](list)
    for name, group in scene["groups"].items():
        is_paused = group["paused"] and group["state"] == "Online"
        phase = RunPhase.PAUSED if is_paused else RunPhase.RUNNING
        runs[group["owner"]].append(RunView(name, FencingToken(group["fencing_token"]), phase))
    return runs


def _routes(definition: ClusterDefinition, scene: Scene) -> Iterator[RouteView]:
    """Yield the route from each node on each bus, as its peers see it."""
    for bus in definition.enabled_buses:
        for node in definition.nodes:
            is_up = f"bus:{bus}" not in scene["nodes"][node.name]["cut"]
            yield RouteView(bus, node.id, is_up)
