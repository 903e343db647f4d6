"""A scene is the state of a cluster at one instant, as JSON values for the browser to draw.

Scenes are built from a snapshot of a running lab (`from_snapshot`) or from recorded facts (`playback`). Both use the
same format, so pages need not know the source.
"""

from collections.abc import Iterable
from typing import TypedDict

from model.cluster.definition import ClusterDefinition, Role
from model.cluster.network_states import InterfaceState
from model.cluster.networks import ClusterNetwork
from model.cluster.vocabulary import BLOCK_BYTES, NodeId
from model.cluster.votes import majority
from model.lab.lab import votes_at_start
from model.storage.space import initial_space
from orchestrator.observe.documents import json_models, json_views
from orchestrator.observe.snapshot import Snapshot

UNKNOWN = "unknown"
GUEST_NODE = "guest node"
"""The value of `kind` for a VM that is a node of a guest cluster."""


class SceneNetwork(TypedDict):
    """A cluster network. `bus` is its letter, and `use` says what it carries."""

    bus: str
    title: str
    use: str


class ClusterSummary(TypedDict):
    """The cluster. `witness` is the kind of witness in use, or "". Quorum takes `needed` out of `votes` votes.

    `paths` are each node's paths to the array, and `networks` are the VM networks. With `bare`, there is no cluster.
    """

    name: str
    bare: bool
    profile: str
    quorum: bool
    forced: bool
    leader: str
    term: int
    votes: int
    needed: int
    witness: str
    witness_lun: int
    witness_vote: int
    witness_holder: str
    witness_site: str
    array_sites: list[str]
    paths: list[str]
    networks: list[str]
    cluster_networks: list[SceneNetwork]


class SceneLinkFault(TypedDict):
    """An `InjectedLinkFault` without its remaining time, which would change the scene at every poll."""

    links: list[str]
    cut: bool
    effect: str


class SceneNode(TypedDict):
    """A host. `process` is running, frozen, dead or unknown. `cut` lists failed links, named as in `hvc cut`.

    `memory_mb` is the memory available to VMs, or 0 if it is not limited. `no_switch` lists the VM networks for which
    the host has no virtual switch. `injected` has the faults from `hvc cut` and `hvc degrade`.
    """

    id: int
    site: str
    rack: str
    state: str
    process: str
    vote: int
    cut: list[str]
    injected: list[SceneLinkFault]
    no_switch: list[str]
    memory_mb: int


class SceneGroup(TypedDict):
    """A VM or role. `to` is the target of a move in progress. `why` is the recorded reason for its placement.

    `paused` is set while its owner reports that the VM is Paused-Critical. `note` has what else applies to a VM
    now, such as "saved" or "not clustered". `suspended` is set while an operator has paused it.
    """

    kind: str
    owner: str
    state: str
    paused: bool
    suspended: bool
    clustered: bool
    note: str
    fencing_token: int
    to: str
    luns: list[int]
    why: str
    memory_mb: int


class LunView(TypedDict):
    """A disk of the array, with its purpose and the node that holds its reservation.

    `kind` is disk, volume or witness. `size` is in bytes, or 0 if unknown. A volume also has the bytes that are
    `allocated` to VMs, and a `coordinator`, and is `full` if it has run out of space.
    """

    use: str
    holder: str
    kind: str
    size: int
    allocated: int
    coordinator: str
    full: bool


class Scene(TypedDict):
    """Everything that is drawn, keyed by name. `processes` has the states of non-node processes: san, bus-A, ..."""

    cluster: ClusterSummary
    nodes: dict[str, SceneNode]
    groups: dict[str, SceneGroup]
    luns: dict[str, LunView]
    processes: dict[str, str]


def empty(definition: ClusterDefinition) -> Scene:
    """Return the scene of a cluster whose state is not known yet."""
    witness = "disk" if definition.witness_lun is not None else ""
    if definition.file_witness is not None:
        witness = definition.file_witness.value
    _, witness_vote = votes_at_start(definition)
    votes = sum(node.weight for node in definition.nodes if not node.outside) + witness_vote
    return {
        "cluster": {
            "name": definition.name,
            "bare": definition.bare,
            "profile": definition.properties.profile,
            "quorum": False,
            "forced": False,
            "leader": "",
            "term": 0,
            "votes": votes,
            "needed": majority(votes),
            "witness": witness,
            "witness_lun": -1 if definition.witness_lun is None else definition.witness_lun,
            "witness_vote": witness_vote,
            "witness_holder": "",
            "witness_site": definition.witness_site,
            "array_sites": [*definition.array_sites],
            "paths": [*definition.paths],
            "networks": [*definition.networks],
            "cluster_networks": [
                {
                    "bus": network.bus,
                    "title": network.title,
                    "use": network_use(network),
                }
                for network in definition.cluster_networks
            ],
        },
        "nodes": {
            node.name: {
                "id": node.id,
                "site": node.site,
                "rack": node.rack,
                "state": "Evicted" if node.outside else "Down",
                "process": UNKNOWN,
                "vote": 0 if node.outside or definition.bare else node.weight,
                "cut": [],
                "injected": [],
                "no_switch": [*node.missing_switches],
                "memory_mb": node.memory_mb,
            }
            for node in definition.nodes
        },
        "groups": {
            group.name: {
                "kind": _kind(group),
                "owner": "",
                "state": "Offline",
                "paused": False,
                "suspended": False,
                "clustered": group.clustered,
                "note": "",
                "fencing_token": 0,
                "to": "",
                "luns": [*group.luns],
                "why": "",
                "memory_mb": group.vm.memory_mb,
            }
            for group in definition.groups
        },
        "luns": _luns(definition),
        "processes": dict.fromkeys(("san", *(f"bus-{bus}" for bus in definition.buses)), UNKNOWN),
    }


def network_use(network: ClusterNetwork) -> str:
    """Return what a cluster network may carry."""
    if not network.is_enabled:
        return "no cluster traffic"
    return "heartbeats, live migration" if network.live_migration else "heartbeats"


def _kind(group: Role) -> str:
    return "role" if group.resources else "VM"


def _lun(use: str, kind: str = "disk") -> LunView:
    return {"use": use, "holder": "", "kind": kind, "size": 0, "allocated": 0, "coordinator": "", "full": False}


def _luns(definition: ClusterDefinition) -> dict[str, LunView]:
    luns = {} if definition.witness_lun is None else {definition.witness_lun: _lun("witness", "witness")}
    for group, disk in definition.virtual_disks():
        if disk.extent is None:
            luns[disk.lun] = _lun(disk.file if group is None else group.name)
    luns |= {volume.lun: _lun(volume.name, "volume") for volume in definition.volumes}
    for volume in definition.volumes:
        luns[volume.lun]["allocated"] = initial_space(volume, definition.groups).used * BLOCK_BYTES
    return {str(number): lun for number, lun in sorted(luns.items())}


def from_snapshot(snapshot: Snapshot, status: json_models.Status) -> Scene:
    """Return the scene of a running lab, with the states that `hvc get` shows. `status` is the snapshot as JSON."""
    scene = empty(snapshot.definition)
    states = {process["name"]: process["state"] for process in status["processes"]}
    cluster, quorum, best = scene["cluster"], status["quorum"], snapshot.best
    cluster["leader"] = status["leader"] or ""
    cluster["term"] = status["term"] or 0
    if quorum is not None:
        cluster["quorum"], cluster["forced"] = quorum["held"], quorum["forced"]
        cluster["votes"], cluster["needed"] = quorum["votes"], quorum["votes_needed"]
        cluster["witness"] = "" if quorum["mode"] == "NodeMajority" else cluster["witness"]
        cluster["witness_vote"] = quorum["witness_vote"]
        cluster["witness_holder"] = quorum["witness_holder"] or ""
    for node in status["nodes"]:
        scene["nodes"][node["name"]]["process"] = states.get(node["name"], UNKNOWN)
    interfaces = {bus: snapshot.interface_states(bus) for bus in snapshot.definition.buses}
    for node in status["nodes"]:
        view = scene["nodes"][node["name"]]
        view["vote"] = node["vote"] or 0
        for fault in node["link_faults"]:
            view["injected"].append({"links": fault["links"], "cut": fault["cut"], "effect": fault["effect"]})
        buses = () if is_last_running(scene, node["name"]) else interfaces
        cut = (bus for bus in buses if interfaces[bus][NodeId(node["id"])] is InterfaceState.FAILED)
        view["cut"] = sorted([*(f"bus:{bus}" for bus in cut), *(f"array:{path}" for path in node["paths_down"])])
    for lun in status["luns"] or ():
        disk = scene["luns"].setdefault(str(lun["lun"]), _lun(lun["use"]))
        disk["holder"] = lun["holder"] if lun["holder"] in scene["nodes"] else ""
        disk["size"] = lun["blocks"] * BLOCK_BYTES
    scene["processes"] = {name: state for name, state in states.items() if name not in scene["nodes"]}
    if best is None:
        return scene
    names = {node.id: node.name for node in snapshot.definition.nodes}
    for member in best.nodes:
        state = "EVICTED" if member.outside else json_views.node_state(snapshot, member)
        scene["nodes"][member.name]["state"] = state.capitalize()
    for row in best.groups:
        group = scene["groups"][row.name]
        group["owner"], group["to"] = names.get(row.owner, ""), names.get(row.moving_to, "")
        group["state"] = json_views.group_state(snapshot, row).capitalize()
        group["fencing_token"], group["why"] = row.fencing_token, row.reason
        group["paused"] = snapshot.is_paused_critical(row)
        group["suspended"], group["clustered"] = row.paused, row.clustered
        notes = {"paused": row.paused, "saved": row.saved, "not clustered": not row.clustered}
        if readiness := snapshot.readiness(row.name):
            notes[readiness] = True
        elif row.name in snapshot.client_errors:
            notes["not served"] = True
        group["note"] = ", ".join(text for text, applies in notes.items() if applies)
    for volume in best.volumes:
        disk, space = scene["luns"][str(volume.lun)], snapshot.spaces()[volume.name]
        disk["coordinator"] = names.get(volume.coordinator, "")
        disk["full"] = space.full
        disk["size"], disk["allocated"] = space.size * BLOCK_BYTES, (space.size - space.free) * BLOCK_BYTES
    return scene


def is_last_running(scene: Scene, name: str) -> bool:
    """Return True if every other node is dead or frozen. Missing heartbeats then say nothing about a node's links."""
    return all(node["process"] in ("dead", "frozen") for other, node in scene["nodes"].items() if other != name)


def changes(before: Scene | None, after: Scene) -> dict[str, object]:
    """Return the entries of `after` that differ from `before`, in the structure of a scene."""
    if before is None:
        return dict(after)
    found: dict[str, object] = {}
    if before["cluster"] != after["cluster"]:
        found["cluster"] = after["cluster"]
    for part in ("nodes", "groups", "luns", "processes"):
        old, new = before[part], after[part]
        different = {name: view for name, view in new.items() if old.get(name) != view}
        if different:
            found[part] = different
    return found


def copy_scene(scene: Scene) -> Scene:
    """Return a copy of a scene. This is needed because the scene of a running lab is modified in place."""
    return {
        "cluster": {**scene["cluster"]},
        "nodes": {name: {**view} for name, view in scene["nodes"].items()},
        "groups": {name: {**view} for name, view in scene["groups"].items()},
        "luns": {name: {**view} for name, view in scene["luns"].items()},
        "processes": dict(scene["processes"]),
    }


def lab_wide_name(role: str, nested: Scene, clusters: Iterable[Scene]) -> str:
    """Return the name of a guest cluster's role, as CLUSTER/NAME if another cluster has a group of that name."""
    own = nested["cluster"]["name"]
    is_shared = any(role in other["groups"] for other in clusters if other["cluster"]["name"] != own)
    return f"{own}/{role}" if is_shared else role


def with_nested(hosts: Scene, *nested: Scene) -> Scene:
    """Merge guest clusters into the scene of their hosts. A guest cluster's groups are owned by VMs."""
    scene = copy_scene(hosts)
    for inner in nested:
        for name in inner["nodes"]:
            scene["groups"][name]["kind"] = GUEST_NODE
        roles = {lab_wide_name(name, inner, (hosts, *nested)): role for name, role in inner["groups"].items()}
        for name, group in roles.items():
            vm = scene["groups"].get(group["owner"])
            served = vm is not None and vm["state"] == "Online"
            scene["groups"][name] = {**group, "state": group["state"] if served else "Offline"}
        cluster = inner["cluster"]
        uses = {str(group["luns"][0]): name for name, group in roles.items()}
        uses[str(cluster["witness_lun"])] = f"witness of {cluster['name']}"
        for number in uses.keys() & inner["luns"].keys():
            scene["luns"][number] = {**inner["luns"][number], "use": uses[number], "kind": "disk"}
    return scene
