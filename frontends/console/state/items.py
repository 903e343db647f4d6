"""The objects that a visitor can select, each given as a kind and a name, with their titles, URLs and descriptions.

The kinds are node, site, rack, group, lun, witness, network (a VM network), process (san, bus-A, ...) and event.
"""

import itertools
from collections.abc import Iterable
from typing import Final, NamedTuple
from urllib.parse import quote

from frontends.api.live.monitor import LiveLab
from frontends.api.live.scene import Scene, SceneGroup, SceneNode, copy_scene, lab_wide_name, with_nested
from model.cluster.networks import NETWORK_PREFIX
from model.formats.counts import count
from model.history.brief import process_title
from model.scenario.fault_domains import rack_name
from model.scenario.targets import RACK, SITE
from model.status.health import UNREACHABLE
from orchestrator.driver.compose import Compose, processes_of, service_of
from orchestrator.driver.in_container import InContainer
from orchestrator.observe.documents.json_views import UNUSED

STOPPED: Final = ("dead", "frozen", UNREACHABLE)
"""The states of a process that is not seen to work."""
NOT_IN_CLUSTER: Final = "The hosts are not in a cluster."
ACTIVE: Final = ("Up", "Paused")
"""The states of a node that counts as up."""
_TONES: Final = {
    **dict.fromkeys(("Up", "Online", "Running", "Reserved"), "good"),
    **dict.fromkeys(
        ("Down", "Dead", "Frozen", "Failed", "Quarantined", "Critical", "Error", "Fault", "Paused-Critical", "Full"),
        "bad",
    ),
    **dict.fromkeys(("Offline", "Evicted", "Bare", "Information", "Not reserved"), "plain"),
}


def whole_scene(lab: LiveLab) -> Scene:
    """Return the scene of a lab together with its guest clusters."""
    if not lab.nested:
        return lab.scene
    nested_scenes = [nested.scene for nested in lab.nested.values()]
    return with_nested(lab.scene, *nested_scenes)


def shown_name(lab: LiveLab, level: LiveLab, group: str) -> str:
    """Return the name that a group of the cluster `level` has in the `whole_scene`."""
    if level is lab:
        return group
    return lab_wide_name(group, level.scene, [other.scene for other in (lab, *lab.nested.values())])


def locate(lab: LiveLab, kind: str, name: str) -> tuple[LiveLab, str]:
    """Return the cluster that manages an item, which may be a guest cluster, and the item's name there."""
    own_name = name.rpartition("/")[2]
    for nested in lab.nested.values():
        if kind == "node" and name in nested.scene["nodes"]:
            return nested, name
        if kind == "group" and own_name in nested.scene["groups"] and shown_name(lab, nested, own_name) == name:
            return nested, own_name
    return lab, name


def compose_services(lab: LiveLab) -> dict[str, str]:
    """Return the compose service of each process. A lab of local processes has none."""
    if not isinstance(lab.driver, Compose | InContainer):
        return {}
    return {name: service_of(name, role) for name, role, _ in processes_of(lab.definition, lab.driver.record)}


class LastMove(NamedTuple):
    """The node that a VM or role has left, and when it got its present owner."""

    source: str
    at_us: int


def last_moves(lab: LiveLab) -> dict[str, LastMove]:
    """Return the latest change of owner of each VM and role, if the facts that are kept show one."""
    moves = {}
    for level in (lab, *lab.nested.values()):
        for name, row in level.fact_log.outages.rows.items():
            placed = (bar for bar in reversed(row.bars) if bar.state.host)
            for later, earlier in itertools.pairwise(placed):
                if later.state.host != earlier.state.host:
                    moves[shown_name(lab, level, name)] = LastMove(earlier.state.host, later.start_us)
                    break
    return moves


def racks_of(scene: Scene) -> dict[str, list[SceneNode]]:
    """Return the nodes of each rack. A rack whose name occurs in several sites is named "site/rack", as in `hvc`."""
    places: dict[tuple[str, str], list[SceneNode]] = {}
    for node in scene["nodes"].values():
        if node["rack"]:
            places.setdefault((node["site"], node["rack"]), []).append(node)
    names = [rack for _, rack in places]
    return {rack_name(site, rack, names): nodes for (site, rack), nodes in places.items()}


def all_items(scene: Scene) -> list[tuple[str, str]]:
    """Return the kind and name of every item of a scene."""
    cluster = scene["cluster"]
    sites = [node["site"] for node in scene["nodes"].values()]
    sites += [cluster["witness_site"], *cluster["array_sites"]]
    names_by_kind: dict[str, Iterable[str]] = {
        "node": scene["nodes"],
        "site": [site for site in dict.fromkeys(sites) if site],
        "rack": racks_of(scene),
        "group": scene["groups"],
        "process": [name for name in scene["processes"] if name != "witness"],
        "network": cluster["networks"],
        "witness": ["witness"],
        "lun": scene["luns"],
    }
    items = []
    for kind, names in names_by_kind.items():
        items += [(kind, name) for name in names]
    return items


def lab_items(lab: LiveLab) -> list[tuple[str, str]]:
    """Return every item of a lab and its guest clusters. A guest node occurs twice: as a VM and as a node."""
    items = all_items(whole_scene(lab))
    for nested in lab.nested.values():
        items += [("node", name) for name in nested.scene["nodes"]]
    return items


def url_of(kind: str, name: str) -> str:
    """Return the path of the table that shows an item's details."""
    pages = {
        "node": "nodes",
        "site": "nodes",
        "rack": "nodes",
        "group": "vms",
        "lun": "storage",
        "witness": "storage",
        "event": "events",
    }
    page = "storage" if (kind, name) == ("process", "san") else pages.get(kind, "networks")
    prefix = {"site": SITE, "rack": RACK, "network": "network:"}.get(kind, "")
    return f"/{page}/{prefix}{quote(name, safe='')}"


def title(kind: str, name: str) -> str:
    """Return an item's display name."""
    if kind == "process":
        return process_title(name)
    if kind in ("site", "rack"):
        return f"{kind.capitalize()} {name}"
    return {"lun": f"LUN {name}", "witness": "Witness", "event": "Event"}.get(kind, name)


def link_titles(links: Iterable[str]) -> str:
    """Return the display names of links that are given as in `hvc cut`, such as "bus:A"."""
    prefixes = {"bus": NETWORK_PREFIX, "array": "SAN path ", "network": "VM network "}
    titles = []
    for link in links:
        kind, colon, name = link.partition(":")
        titles.append(prefixes.get(kind, kind + colon) + name)
    return ", ".join(titles)


def tone_of(state: str) -> str:
    """Return the style of a state's label: good, wait, bad or plain."""
    return _TONES.get(state, "wait")


def node_state(node: SceneNode) -> str:
    """Return a node's state in the cluster, or the state of its process until the cluster notices that it stopped."""
    unnoticed = node["process"] in STOPPED and node["state"] in ("Up", "Paused", "Joining", "Bare")
    return node["process"].capitalize() if unnoticed else node["state"]


def votes_present(scene: Scene) -> int:
    """Return the votes of the nodes that are active members, plus that of the witness if one of them holds it."""
    cluster = scene["cluster"]
    active = {name: node["vote"] for name, node in scene["nodes"].items() if node_state(node) in ACTIVE}
    process = scene["processes"].get("san" if cluster["witness"] == "disk" else "witness")
    held = cluster["witness_holder"] in active and process not in STOPPED
    return sum(active.values()) + (cluster["witness_vote"] if held else 0)


def group_state(group: SceneGroup, scene: Scene) -> str:
    """Return a group's state in the cluster, unless it is Online but paused, or on a host that has stopped."""
    vm = scene["groups"].get(group["owner"], group)  # a VM owns the role of a guest cluster
    host = scene["nodes"].get(group["owner"]) or scene["nodes"].get(vm["owner"])
    if group["state"] == "Online" and host is not None and host["process"] in STOPPED:
        return "Unknown" if host["process"] == UNREACHABLE else "Not running"
    if group["state"] == "Online" and group["paused"]:
        return "Paused-Critical"
    return group["state"].replace("_", " ")


def as_shown(scene: Scene) -> Scene:
    """Return a copy of a scene in which nodes and groups have the states that the tables show."""
    shown = copy_scene(scene)
    for node in shown["nodes"].values():
        node["state"] = node_state(node)
    for name, group in scene["groups"].items():
        shown["groups"][name]["state"] = group_state(group, scene)
    return shown


def describe(kind: str, name: str, scene: Scene) -> str:
    """Describe an item's state in one sentence."""
    match kind:
        case "node":
            return _describe_node(name, scene)
        case "group":
            return _describe_group(name, scene)
        case "lun":
            lun = scene["luns"][name]
            use = lun["use"].capitalize() if lun["use"] in UNUSED else f"Used by {lun['use']}"
            reservation = f"reserved by {lun['holder']}" if lun["holder"] else "not reserved"
            return f"{use}; {reservation}."
        case "site":
            return _describe_site(name, scene)
        case "rack":
            return _describe_votes(racks_of(scene)[name], scene)
        case "witness":
            return _describe_witness(scene)
        case "network":
            return _describe_network(name, scene)
        case _:
            return f"Process state: {scene['processes'].get(name, 'unknown')}."


def _describe_node(name: str, scene: Scene) -> str:
    node = scene["nodes"][name]
    parts = [f"{name} is {node['state'].lower()}"]
    if node["process"] in STOPPED:
        parts.append(f"its process is {node['process']}")
    if scene["cluster"]["leader"] == name:
        parts.append("it is the leader")
    vote = "it has a vote" if node["vote"] else "it has no vote"
    parts.append("it is not in a cluster" if scene["cluster"]["bare"] else vote)
    if node["cut"]:
        parts.append(f"links down: {link_titles(node['cut'])}")
    if node["no_switch"]:
        parts.append(f"it has no switch for {', '.join(node['no_switch'])}")
    return f"{'; '.join(parts)}."


def _describe_group(name: str, scene: Scene) -> str:
    group = scene["groups"][name]
    text = f"{name} is {group_state(group, scene).lower()}"
    if group["owner"]:
        text += f" on {group['owner']}"
    if group["note"]:
        text += f" ({group['note']})"
    text += f", fencing token {group['fencing_token']}"
    if group["to"]:
        text += f"; it is moving to {group['to']}"
    return f"{text}."


def _describe_site(name: str, scene: Scene) -> str:
    nodes = [node for node in scene["nodes"].values() if node["site"] == name]
    text = _describe_votes(nodes, scene)
    if scene["cluster"]["witness"] and scene["cluster"]["witness_site"] == name:
        text += " The witness is here."
    return text


def _describe_votes(nodes: list[SceneNode], scene: Scene) -> str:
    if scene["cluster"]["bare"]:
        return NOT_IN_CLUSTER
    up = sum(node_state(node) in ACTIVE for node in nodes)
    votes = count(sum(node["vote"] for node in nodes), "vote")
    return f"Nodes up: {up} of {len(nodes)}. They have {votes}; quorum needs {scene['cluster']['needed']}."


def _describe_witness(scene: Scene) -> str:
    cluster = scene["cluster"]
    if cluster["bare"]:
        return NOT_IN_CLUSTER
    if not cluster["witness"]:
        return "The cluster has no witness, so only its nodes vote."
    holder = cluster["witness_holder"] or "no node"
    vote = "a vote" if cluster["witness_vote"] else "no vote"
    return f"The {cluster['witness'].replace('-', ' ')} witness has {vote}; {holder} holds it."


def _describe_network(name: str, scene: Scene) -> str:
    cut = [node for node, view in scene["nodes"].items() if f"network:{name}" in view["cut"]]
    lacking = [node for node, view in scene["nodes"].items() if name in view["no_switch"]]
    text = f"This VM network is cut from {', '.join(cut) or 'no host'}."
    if lacking:
        text += f" There is no switch for it on {', '.join(lacking)}."
    return text
