"""Describes a running lab or a recording for the quorum calculator."""

from analysis.quorum.situation import Setup
from frontends.api.live.monitor import LiveLab
from frontends.api.live.scene import Scene
from frontends.console.state.items import STOPPED
from frontends.console.state.viewable import Viewable
from model.cluster.properties import defaults


def setup_of(lab: Viewable) -> Setup:
    """Return the lab's members, sites and witness, with its current leader and votes. Cut links are not included."""
    definition = lab.definition
    properties = definition.properties
    scene = lab.scene
    cluster = scene["cluster"]
    nodes = [node for node in definition.nodes if scene["nodes"][node.name]["state"] != "Evicted"]
    weights = {node.name: node.weight for node in nodes}
    if isinstance(lab, LiveLab) and lab.status is not None and cluster["quorum"]:
        weights |= {node["name"]: node["weight"] for node in lab.status["nodes"]}
    weightless = []
    lower_priority = 0
    for number, node in enumerate(nodes, 1):  # unlike node ids, the calculator's numbers have no gaps
        if not weights[node.name]:
            weightless.append(number)
        if node.id == properties.lower_quorum_priority_node_id:
            lower_priority = number
    if cluster["witness"] != "disk":
        witness_site = definition.witness_site
    elif len(definition.array_sites) == 1:
        witness_site = definition.array_sites[0]
    else:
        witness_site = ""
    names = tuple(node.name for node in nodes)
    sites = tuple(node.site for node in nodes)
    return Setup(
        nodes=len(nodes),
        witness=cluster["witness"].replace("-", " ") or "none",
        version=properties.profile,
        weightless=tuple(weightless),
        names=names,
        sites=sites if any(sites) else (),
        witness_site=witness_site,
        preferred_site=definition.preferred_site,
        static=defaults(properties.profile).dynamic_quorum and not properties.dynamic_quorum,
        lower_priority=lower_priority,
        start=_start(scene, names),
    )


def _start(scene: Scene, names: tuple[str, ...]) -> str:
    """Return `Setup.start`: a letter for each node, then one for the witness."""
    cluster = scene["cluster"]
    if not any(scene["nodes"][name]["vote"] for name in names):
        return ""  # the calculator has no Disk Only mode
    letters = ""
    for name in names:
        node = scene["nodes"][name]
        is_up = node["process"] not in STOPPED and node["state"] in ("Up", "Paused", "Joining")
        if is_up and node["vote"] and name == cluster["leader"]:
            letters += "L"
        else:
            letters += _letter(node["vote"], is_up=is_up)
    process = "san" if cluster["witness"] == "disk" else "witness"
    return letters + _letter(cluster["witness_vote"], is_up=scene["processes"].get(process) not in STOPPED)


def _letter(vote: int, *, is_up: bool) -> str:
    if is_up:
        return "v" if vote else "u"
    return "x" if vote else "d"
