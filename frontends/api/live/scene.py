"""A scene is the state of a cluster at one instant, as JSON values for the browser to draw.

Scenes are built from a snapshot of a running lab (`from_status`) or from recorded facts (`playback`). Both use the same
format, so pages need not know the source.
"""

from __future__ import annotations

from collections.abc import Iterable

from typing_extensions import TypedDict

from model.cluster.definition import ClusterDefinition, GroupDefinition
from model.cluster.votes import majority
from orchestrator.lab.lab import BUS_NAMES
from orchestrator.observe import json_models

UNKNOWN = "unknown"
GUEST_NODE = "guest node"
"""The value of `kind` for a VM that is a node of a guest cluster."""


class ClusterSummary(TypedDict):
    """The cluster. `witness` is the kind of witness in use, or "". Quorum takes `needed` out of `votes` votes."""

    name: str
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


class NodeView(TypedDict):
    """A host. `process` is running, frozen, dead or unknown. `cut` lists failed links, named as in `hvc cut`."""

    id: int
    site: str
    state: str
    process: str
    vote: int
    cut: list[str]


class GroupView(TypedDict):
    """A VM or role. `to` is the target of a move in progress. `why` is the recorded reason for its placement."""

    kind: str
    owner: str
    state: str
    generation: int
    to: str
    lun: int
    why: str


class LunView(TypedDict):
    """A disk of the array, with its purpose and the node that holds its reservation."""

    use: str
    holder: str


class Scene(TypedDict):
    """Everything that is drawn, keyed by name. `processes` has the states of non-node processes: san, bus-A, ..."""

    cluster: ClusterSummary
    nodes: dict[str, NodeView]
    groups: dict[str, GroupView]
    luns: dict[str, LunView]
    processes: dict[str, str]


def empty(definition: ClusterDefinition) -> Scene:
    """Return the scene of a cluster whose state is not known yet."""
    witness = "disk" if definition.witness_lun is not None else ""
    if definition.file_witness is not None:
        witness = definition.file_witness.value
    votes = sum(node.weight for node in definition.nodes if not node.outside) + bool(witness)
    return {
        "cluster": {
            "name": definition.name,
            "profile": definition.properties.profile,
            "quorum": False,
            "forced": False,
            "leader": "",
            "term": 0,
            "votes": votes,
            "needed": majority(votes),
            "witness": witness,
            "witness_lun": -1 if definition.witness_lun is None else definition.witness_lun,
            "witness_vote": int(bool(witness)),
            "witness_holder": "",
        },
        "nodes": {
            node.name: {
                "id": node.id,
                "site": node.site,
                "state": "Evicted" if node.outside else "Down",
                "process": UNKNOWN,
                "vote": 0 if node.outside else node.weight,
                "cut": [],
            }
            for node in definition.nodes
        },
        "groups": {
            group.name: {
                "kind": _kind(group),
                "owner": "",
                "state": "Offline",
                "generation": 0,
                "to": "",
                "lun": group.lun,
                "why": "",
            }
            for group in definition.groups
        },
        "luns": {str(lun): {"use": use, "holder": ""} for lun, use in sorted(_uses(definition).items())},
        "processes": dict.fromkeys(("san", *(f"bus-{bus}" for bus in BUS_NAMES)), UNKNOWN),
    }


def _kind(group: GroupDefinition) -> str:
    return "role" if group.resources else "VM"


def _uses(definition: ClusterDefinition) -> dict[int, str]:
    uses: dict[int, str] = {group.lun: group.name for group in definition.groups if group.extent is None}
    uses |= {volume.lun: volume.name for volume in definition.volumes}
    return uses if definition.witness_lun is None else {definition.witness_lun: "witness", **uses}


_STATES = {"UP": "Up", "DOWN": "Down", "PAUSED": "Paused", "JOINING": "Joining"}


def from_status(status: json_models.Status, definition: ClusterDefinition) -> Scene:
    """Return the scene for a snapshot of a running lab."""
    scene = empty(definition)
    states = {process["name"]: process["state"] for process in status["processes"]}
    cluster, quorum = scene["cluster"], status["quorum"]
    cluster["leader"] = status["leader"] or ""
    cluster["term"] = status["term"] or 0
    if quorum is not None:
        cluster["quorum"], cluster["forced"] = quorum["held"], quorum["forced"]
        cluster["votes"], cluster["needed"] = quorum["votes"], quorum["votes_needed"]
        cluster["witness"] = "" if quorum["mode"] == "NodeMajority" else cluster["witness"]
        cluster["witness_vote"] = quorum["witness_vote"]
        cluster["witness_holder"] = quorum["witness_holder"] or ""
    for node in status["nodes"]:
        view = scene["nodes"][node["name"]]
        view["process"] = states.get(node["name"], UNKNOWN)
        view["vote"] = node["vote"] or 0
        view["state"] = node_state(node)
        view["cut"] = sorted(_cut(node, [each["name"] for each in status["nodes"]]))
    for group in status["groups"]:
        entry = scene["groups"][group["name"]]
        entry["owner"], entry["generation"] = group["owner"] or "", group["generation"]
        entry["state"] = "Unmonitored" if group["unmonitored"] else group["state"].capitalize()
        entry["to"], entry["why"] = group["moving_to"] or "", group["reason"]
    for lun in status["luns"] or ():
        holder = lun["holder"] if lun["holder"] in scene["nodes"] else ""
        scene["luns"].setdefault(str(lun["lun"]), {"use": lun["use"], "holder": ""})["holder"] = holder
    scene["processes"] = {name: state for name, state in states.items() if name not in scene["nodes"]}
    return scene


def node_state(node: json_models.Node) -> str:
    """Return a node's state as Windows Server displays it."""
    if node["evicted"]:
        return "Evicted"
    if node["status"] not in (None, "NORMAL"):
        return str(node["status"]).capitalize()
    if node["state"] == "DOWN" and node["service"] == "JOINING":
        return "Joining"
    return _STATES.get(node["state"] or "DOWN", "Down")


def _cut(node: json_models.Node, nodes: Iterable[str]) -> Iterable[str]:
    """Yield the heartbeat networks on which a node reaches no peer, and its failed array paths."""
    others = {name for name in nodes if name != node["name"]}
    down: dict[str, set[str]] = {}
    for route in node["routes_down"]:
        bus, _, peer = route.partition(":")
        down.setdefault(bus, set()).add(peer)
    yield from (f"bus:{bus}" for bus, peers in down.items() if peers >= others)
    yield from (f"array:{path}" for path in node["paths_down"])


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


def nested(hosts: Scene, guests: Scene | None = None) -> Scene:
    """Merge a guest cluster into the scene of its hosts. The guest cluster's groups are owned by VMs."""
    scene = copy_scene(hosts)
    if guests is None:
        return scene
    for name in guests["nodes"]:
        scene["groups"][name]["kind"] = GUEST_NODE
    for name, group in guests["groups"].items():
        vm = scene["groups"].get(group["owner"])
        served = vm is not None and vm["state"] == "Online"
        scene["groups"][name] = {**group, "state": group["state"] if served else "Offline"}
    cluster = guests["cluster"]
    uses = {str(group["lun"]): name for name, group in guests["groups"].items()}
    uses[str(cluster["witness_lun"])] = f"witness of {cluster['name']}"
    for number in uses.keys() & guests["luns"].keys():
        scene["luns"][number] = {**guests["luns"][number], "use": uses[number]}
    return scene
