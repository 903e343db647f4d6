"""Finds the redundancy that a cluster has lost, and the redundancy that it lacks by configuration (decision 0054).

Only a loss makes a lab degraded. Everything here comes from the nodes' views, so the cause of a fault does not matter.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from model.cluster.core_groups import ONLINE_REMEDY, WITNESS
from model.cluster.network_states import InterfaceState, NetworkState, network_state
from model.cluster.settings import CLUSTER_ADDRESS, CLUSTER_NAME, CORE_GROUP
from model.cluster.vocabulary import NodeId, ServiceState
from model.formats.wording import name_list

from .cluster_view import ClusterView
from .view import View


class RedundancyLoss(NamedTuple):
    """One loss. `subject` names the node or process to repair."""

    subject: str
    text: str


def lost_links(cluster: ClusterView, stopped: Collection[str]) -> list[RedundancyLoss]:
    """Return the heartbeat networks and array paths that active nodes have lost.

    `stopped` names the processes that are reported already, such as "san" or "bus-A". Links to them are left out.
    """
    views = {}
    for node in cluster.nodes:
        view = cluster.replies.get(node.id)
        if node.active and view is not None and view.service is ServiceState.UP:
            views[node.id] = view
    buses = [bus for bus in cluster.definition.enabled_buses if f"bus-{bus}" not in stopped]
    found = [*_lost_networks(cluster, views, buses), *_blocked_calls(cluster)]
    if "san" not in stopped:
        found += _lost_paths(cluster, views)
    return found


def lost_failover(cluster: ClusterView) -> list[RedundancyLoss]:
    """Return the groups that have nowhere to fail over until a node or its network is repaired."""
    return [RedundancyLoss(cluster.node_name(target), text) for target, text in _stranded(cluster) if target]


def warnings(cluster: ClusterView) -> list[str]:
    """Describe the redundancy that is missing even if every node works. It does not affect health."""
    found = [note] if (note := offline_note(cluster)) else []
    found += [text for target, text in _stranded(cluster) if not target]
    unclustered = [group.name for group in cluster.groups if not group.clustered]
    if unclustered and not cluster.definition.bare:
        found.append(nowhere_to_fail_over(unclustered, "not clustered; change that with `hvc vm cluster VM`"))
    return found


def offline_note(cluster: ClusterView, separator: str = "") -> str:
    """Return `separator` and what an operator has taken offline in Cluster Group, or "" if there is nothing."""
    best = cluster.best
    if best is None or cluster.definition.bare:
        return ""
    stopped = [key for key in (CLUSTER_ADDRESS, CLUSTER_NAME) if not best.core.resource(key).wanted]
    if len(stopped) == 2 and (best.witness_is_offline or not best.witness):
        text = f"{CORE_GROUP} was taken offline" + (", and the witness has no vote" if best.witness else "")
    elif best.witness_is_offline and not stopped:
        text = "the witness was taken offline, and has no vote"
    elif stopped:
        stopped += [WITNESS] if best.witness_is_offline else []
        text = f"{name_list(stopped)} {'was' if len(stopped) == 1 else 'were'} taken offline"
    else:
        return ""
    return f"{separator}{text} ({ONLINE_REMEDY})"


def warning_line(cluster: ClusterView) -> str:
    """Return the first of the `warnings` and the number of the others, or "" if there is none."""
    found = warnings(cluster)
    more = f", and {len(found) - 1} more like it" if len(found) > 1 else ""
    return f"warning: {found[0]}{more}" if found else ""


def nowhere_to_fail_over(groups: Sequence[str], reason: str) -> str:
    """Return the message for groups that lack a failover target for the same reason."""
    return f"{name_list(groups)} {'has' if len(groups) == 1 else 'have'} nowhere to fail over ({reason})"


def _stranded(cluster: ClusterView) -> Iterator[tuple[NodeId, str]]:
    alike: dict[tuple[NodeId, str], list[str]] = {}
    for stranded in cluster.stranded:
        alike.setdefault((stranded.lost_target, stranded.reason), []).append(stranded.group)
    for (target, reason), groups in alike.items():
        yield target, nowhere_to_fail_over(groups, reason)


def _lost_networks(cluster: ClusterView, views: Mapping[NodeId, View], buses: list[str]) -> Iterator[RedundancyLoss]:
    views = {node: view for node, view in views.items() if view.routes}
    if len(views) < 2:
        return
    lost: dict[tuple[NodeId, InterfaceState], list[str]] = {}
    for bus in buses:
        title = cluster.definition.settings.network(bus).short_title
        states = cluster.interface_states(bus, among=views.keys())
        if network_state(states[node] for node in views) is NetworkState.DOWN:
            yield RedundancyLoss(f"bus-{bus}", f"no two nodes reach each other on network {title}")
            continue
        for node in views:
            if states[node] is not InterfaceState.UP:
                lost.setdefault((node, states[node]), []).append(title)
    for (node, state), networks in lost.items():
        name = cluster.node_name(node)
        noun = "network" if len(networks) == 1 else "networks"
        loss = "has lost heartbeat" if state is InterfaceState.FAILED else "reaches only some nodes on"
        yield RedundancyLoss(name, f"{name} {loss} {noun} {name_list(networks)}")


def _blocked_calls(cluster: ClusterView) -> Iterator[RedundancyLoss]:
    for node in () if cluster.best is None else cluster.best.unanswering:
        name = cluster.node_name(node)
        yield RedundancyLoss(name, f"{name} sends heartbeats, but does not answer the leader's calls")


def _lost_paths(cluster: ClusterView, views: Mapping[NodeId, View]) -> Iterator[RedundancyLoss]:
    own_paths = cluster.definition.paths  # a view also lists the paths through other nodes
    for node, view in views.items():
        down = [path.name for path in view.paths if not path.up and path.name in own_paths]
        if not down:
            continue
        name = cluster.node_name(node)
        if len(down) == len(own_paths):
            yield RedundancyLoss(name, f"{name} has no path to the array")
        else:
            noun = "path" if len(down) == 1 else "paths"
            yield RedundancyLoss(name, f"{name} has lost {noun} {name_list(down)} to the array")
