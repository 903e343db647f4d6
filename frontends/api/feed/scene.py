"""What the pages draw: a cluster at one instant, as plain values that go to the browser as they are.

A scene comes from a look at a running lab (`of_status`), or from recorded facts (`playback`). Both say the same in the
same words, so that a page does not know which it shows.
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
"""The kind of a VM that is a node of a guest cluster."""


class ClusterLook(TypedDict):
    """The cluster. `witness`: what kind of witness counts, "" for none. `needed` of `votes` make quorum."""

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


class NodeLook(TypedDict):
    """A host. `process`: running, frozen, dead or unknown. `cut`: wires that do not work, as `hvc cut` names them."""

    id: int
    site: str
    state: str
    process: str
    vote: int
    cut: list[str]


class GroupLook(TypedDict):
    """A VM or role. `to`: the node that it is moving to. `why`: the sentence that was recorded for its place."""

    kind: str
    owner: str
    state: str
    generation: int
    to: str
    lun: int
    why: str


class LunLook(TypedDict):
    """A disk of the array: what it is for, and which host may write to it."""

    use: str
    holder: str


class Scene(TypedDict):
    """Everything that is drawn, by name. `processes`: what is no node, such as san and bus-A, and how it lives."""

    cluster: ClusterLook
    nodes: dict[str, NodeLook]
    groups: dict[str, GroupLook]
    luns: dict[str, LunLook]
    processes: dict[str, str]


def empty(definition: ClusterDefinition) -> Scene:
    """A cluster of which nothing is known yet but what it is made of."""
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
    """What each LUN is for."""
    uses: dict[int, str] = {group.lun: group.name for group in definition.groups if group.extent is None}
    uses |= {volume.lun: volume.name for volume in definition.volumes}
    return uses if definition.witness_lun is None else {definition.witness_lun: "witness", **uses}


_STATES = {"UP": "Up", "DOWN": "Down", "PAUSED": "Paused", "JOINING": "Joining"}


def of_status(status: json_models.Status, definition: ClusterDefinition) -> Scene:
    """What one look at a running lab shows."""
    scene = empty(definition)
    lives = {process["name"]: process["state"] for process in status["processes"]}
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
        look = scene["nodes"][node["name"]]
        look["process"] = lives.get(node["name"], UNKNOWN)
        look["vote"] = node["vote"] or 0
        look["state"] = node_state(node)
        look["cut"] = sorted(_cut(node, [each["name"] for each in status["nodes"]]))
    for group in status["groups"]:
        shown = scene["groups"][group["name"]]
        shown["owner"], shown["generation"] = group["owner"] or "", group["generation"]
        shown["state"] = "Unmonitored" if group["unmonitored"] else group["state"].capitalize()
        shown["to"], shown["why"] = group["moving_to"] or "", group["reason"]
    for lun in status["luns"] or ():
        held = lun["holder"] if lun["holder"] in scene["nodes"] else ""
        scene["luns"].setdefault(str(lun["lun"]), {"use": lun["use"], "holder": ""})["holder"] = held
    scene["processes"] = {name: state for name, state in lives.items() if name not in scene["nodes"]}
    return scene


def node_state(node: json_models.Node) -> str:
    """How a node is, in one word of the product's."""
    if node["evicted"]:
        return "Evicted"
    if node["status"] not in (None, "NORMAL"):
        return str(node["status"]).capitalize()
    if node["state"] == "DOWN" and node["service"] == "JOINING":
        return "Joining"
    return _STATES.get(node["state"] or "DOWN", "Down")


def _cut(node: json_models.Node, nodes: Iterable[str]) -> Iterable[str]:
    """Wires of a node that no neighbour is heard on, and its lost paths."""
    others = {name for name in nodes if name != node["name"]}
    down: dict[str, set[str]] = {}
    for route in node["routes_down"]:
        bus, _, peer = route.partition(":")
        down.setdefault(bus, set()).add(peer)
    yield from (f"bus:{bus}" for bus, peers in down.items() if peers >= others)
    yield from (f"array:{path}" for path in node["paths_down"])


def changes(before: Scene | None, after: Scene) -> dict[str, object]:
    """What a page that shows `before` needs to show `after`: whole parts that differ, by the same names."""
    if before is None:
        return dict(after)
    found: dict[str, object] = {}
    if before["cluster"] != after["cluster"]:
        found["cluster"] = after["cluster"]
    for part in ("nodes", "groups", "luns", "processes"):
        old, new = before[part], after[part]
        different = {name: look for name, look in new.items() if old.get(name) != look}
        if different:
            found[part] = different
    return found


def copied(scene: Scene) -> Scene:
    """The scene as a value of its own: those of a running lab are changed in place."""
    return {
        "cluster": {**scene["cluster"]},
        "nodes": {name: {**look} for name, look in scene["nodes"].items()},
        "groups": {name: {**look} for name, look in scene["groups"].items()},
        "luns": {name: {**look} for name, look in scene["luns"].items()},
        "processes": dict(scene["processes"]),
    }


def nested(hosts: Scene, guests: Scene | None = None) -> Scene:
    """Two levels as one scene: the groups of a guest cluster are owned by VMs of the hosts, which are its nodes."""
    scene = copied(hosts)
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
