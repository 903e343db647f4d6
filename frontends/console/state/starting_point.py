"""Finds the lab and the state from which the Assess and What if pages simulate."""

from collections.abc import Iterator
from typing import Final

from analysis.assess.start_state import StartState
from frontends.api.live.monitor import LiveLab
from frontends.api.live.scene import Scene
from frontends.console.state.items import ACTIVE, STOPPED, node_state
from frontends.console.state.recordings import Recording
from frontends.console.state.viewable import Viewable
from frontends.running_lab import SERVICES, lab_to_assess, read_running_lab
from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.errors import Exit, Failure
from model.lab.lab import Lab
from model.links.names import link_kind
from model.links.table import LinkKind
from model.operations.cluster import no_cluster
from model.scenario.actions import Action, Submit
from model.scenario.faults import CutLinks, KillProcess
from model.values import replace

_CUTS: Final = (LinkKind.BUS, LinkKind.ARRAY, LinkKind.NETWORK)


async def starting_point(cluster: Viewable, at: int = 0) -> tuple[Lab, StartState]:
    """Return a cluster as it was after `at` facts. Raises Failure if it had no quorum then.

    If `at` is 0, a running lab is taken as it is now, and a recording as it was before its first fault.
    """
    if isinstance(cluster, LiveLab) and not 0 < at < len(cluster.fact_log.facts):
        return await read_running_lab(cluster.observer)
    if not at and isinstance(cluster, Recording):
        at = cluster.undisturbed
    return recorded_lab(cluster.definition, cluster.fact_log.after(min(at, len(cluster.fact_log.facts))))


def recorded_lab(definition: ClusterDefinition, scene: Scene) -> tuple[Lab, StartState]:
    """Return the lab and the state that a scene shows. A scene has no settings, so those of `definition` apply."""
    nodes = scene["nodes"]
    groups = scene["groups"]
    cluster = scene["cluster"]
    up = [name for name, node in nodes.items() if node_state(node) in ACTIVE]
    if cluster["bare"]:
        raise no_cluster()
    if not cluster["quorum"] or not up:
        raise Failure(Exit.REFUSED, "the cluster had no quorum at that time", "choose another point on the timeline")
    current = _with_members_and_owners(definition, scene)
    offline = [name for name, view in groups.items() if view["state"] == "Offline"]
    # A scene does not say why a group has failed or whether it restarts, so no simulation may start it.
    failed = tuple(name for name, view in groups.items() if view["state"] == "Failed" and view["owner"] in up)
    requests = tuple(Submit(op.Offline(name, "group")) for name in (*offline, *failed))
    voters = [node.name for node in current.nodes if node.weight and node.name in up]
    leader = cluster["leader"] if cluster["leader"] in up else (voters or up)[0]
    without_vote = next((name for name in voters if not nodes[name]["vote"]), "")
    running = frozenset(name for name, view in groups.items() if view["state"] == "Online" and view["owner"] in up)
    start = StartState(requests, leader, tuple(_faults(scene, up)), without_vote, running=running, given_up=failed)
    return lab_to_assess(current), start


def _with_members_and_owners(definition: ClusterDefinition, scene: Scene) -> ClusterDefinition:
    ids = {}
    nodes = []
    for node in definition.nodes:
        ids[node.name] = node.id
        is_evicted = scene["nodes"][node.name]["state"] == "Evicted"
        nodes.append(replace(node, outside=is_evicted))
    groups = []
    for group in definition.groups:
        owner = scene["groups"][group.name]["owner"]
        groups.append(replace(group, owner=ids.get(owner)))
    return replace(definition, nodes=tuple(nodes), groups=tuple(groups))


def _faults(scene: Scene, up: list[str]) -> Iterator[Action]:
    for name, view in scene["nodes"].items():
        if view["state"] == "Paused":
            yield Submit(op.Pause(name))
        if name not in up and view["state"] != "Evicted":
            yield KillProcess(name)
    yield from (KillProcess(name) for name in SERVICES if scene["processes"].get(name) in STOPPED)
    for name in up:
        for cut in scene["nodes"][name]["cut"]:
            if link_kind(cut) in _CUTS:
                yield CutLinks(name, (cut,))
