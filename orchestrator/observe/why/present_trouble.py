"""Describe what is wrong around a node now, for the first line of `hvc why`.

Only process states and the nodes' measurements are used, so faults from outside tools are explained as well.
"""

from collections.abc import Iterator
from typing import Final

from model.cluster.vocabulary import US_PER_S, NodeId
from model.formats.wording import name_list
from model.history.facts import NEAR_MISS
from model.status.redundancy import lost_links
from model.status.view import RouteView
from orchestrator.observe.snapshot import Snapshot

SLOW_COMMAND_US: Final = US_PER_S
"""A SCSI command is mentioned at this age. A working array replies within milliseconds."""


def around(snapshot: Snapshot, node: NodeId) -> list[str]:
    """Return the trouble of a node's links and of the services that all nodes share, as clauses, causes first."""
    name = snapshot.node_name(node)
    nodes = {host.name for host in snapshot.definition.nodes}
    stopped = snapshot.lab_state().stopped
    found = [f"{process} is {state}" for process, state in stopped.items() if process not in nodes]
    if snapshot.luns is None:
        found.append("the array is not responding")
    view = snapshot.replies.get(node)
    if view is not None and view.oldest_command_us >= SLOW_COMMAND_US:
        found.append(f"{name} has waited {view.oldest_command_us / US_PER_S:.1f} s for a SCSI command")
    other_nodes = nodes - {name}
    found += [loss.text for loss in lost_links(snapshot, stopped=()) if loss.subject not in other_nodes]
    found += _missed_heartbeats(snapshot, node)
    return found


def _missed_heartbeats(snapshot: Snapshot, node: NodeId) -> Iterator[str]:
    """Describe the routes to and from a node that are silent but not yet down, with one clause per direction."""
    incoming: list[RouteView] = []
    outgoing: list[RouteView] = []
    listeners: list[NodeId] = []
    for listener, view in sorted(snapshot.replies.items()):
        silent = [route for route in view.routes if route.up and route.missed >= NEAR_MISS]
        if listener == node:
            incoming = silent
        elif from_node := [route for route in silent if route.peer == node]:
            outgoing += from_node
            listeners.append(listener)
    if incoming:
        yield _misses(snapshot, [node], incoming)
    if outgoing:
        yield _misses(snapshot, listeners, outgoing)


def _misses(snapshot: Snapshot, listeners: list[NodeId], routes: list[RouteView]) -> str:
    receivers = name_list([snapshot.node_name(node) for node in listeners])
    senders = name_list([snapshot.node_name(peer) for peer in sorted({route.peer for route in routes})])
    buses = sorted({route.bus for route in routes})
    titles = [snapshot.definition.settings.network(bus).short_title for bus in buses]
    networks = f"{'network' if len(buses) == 1 else 'networks'} {name_list(titles)}"
    missed = min(route.missed for route in routes)
    return f"{receivers} missed the last {missed} heartbeats from {senders} on {networks}"
