"""The guest cluster of a scenario. Its nodes are also VMs in the host cluster."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.errors import Failure
from model.values import replace

from .actions import Action, ActionKind, Submit
from .fault_fields import OWNER_OF, StepTarget
from .faults import (
    CrashApp,
    CutArray,
    CutBuses,
    CutLinks,
    CutPeers,
    CutRoutes,
    DegradeLinks,
    Fault,
    FreezeProcess,
    HealLinks,
    KillProcess,
    PartitionNodes,
    ThawProcess,
    side_of,
    target_of,
)
from .link_changes import require_links
from .scenario import Observation

GUEST_ACTIONS: Final[tuple[ActionKind, ...]] = (
    KillProcess,
    FreezeProcess,
    ThawProcess,
    CutBuses,
    CutPeers,
    CutRoutes,
    CutArray,
    PartitionNodes,
    DegradeLinks,
    HealLinks,
    CrashApp,
    op.Pause,
    op.Resume,
    op.Move,
    op.Offline,
    op.Online,
)
"""What a step can do to a guest node itself or to its roles. Other faults and operations act on the node's VM."""
_OF_NODES: Final = (StepTarget.NODE, StepTarget.NAMED_NODE, StepTarget.NODE_OR_ALL)


def names_guest(action: Action, nodes: Collection[str], roles: Collection[str]) -> bool:
    """Return True if a fault or operation names a node or role of the guest cluster."""
    groups: Sequence[str]
    hosts: Sequence[str]
    if isinstance(action, Submit):
        groups, hosts = action.names(*{*op.Ref} - {op.Ref.NODE, op.Ref.NEW}), action.names(op.Ref.NODE)
    else:
        wanted = action.TARGET
        groups = [target_of(action)] * (wanted is StepTarget.VM)
        hosts = side_of(action) if wanted is None else [target_of(action)] * (wanted in _OF_NODES)
    is_role = any(name in roles for name in groups)
    return is_role or any(name in nodes or name.removeprefix(OWNER_OF) in roles for name in hosts)


def targets_guests(action: Action, guests: ClusterDefinition) -> bool:
    """Return True if a fault or operation applies to the guest cluster."""
    return names_guest(action, [node.name for node in guests.nodes], [group.name for group in guests.groups])


def shared_with(fault: Fault, guests: ClusterDefinition) -> Fault | None:
    """Return what a fault of the shared array or networks does to the guest cluster, or None if it does nothing."""
    if not isinstance(fault, DegradeLinks | HealLinks) or fault == HealLinks():
        return fault
    links = []
    for link in () if fault.target else fault.links:
        with suppress(Failure):  # only the hosts have this link
            require_links(guests, CutLinks("", (link,)))
            links.append(link)
    return replace(fault, links=tuple(links)) if links else None


def merge_observations(hosts: Observation, guests: Observation) -> Observation:
    """Combine the observations of both clusters. The only shared names are those of guest nodes, which are also VMs."""
    return Observation(
        groups={**hosts.groups, **guests.groups},
        nodes={**hosts.nodes, **guests.nodes},
        running={**hosts.running, **guests.running},
        refused=hosts.refused | guests.refused,
        why_unserved={**hosts.why_unserved, **guests.why_unserved},
        problems=None if hosts.problems is None or guests.problems is None else hosts.problems + guests.problems,
        silent=hosts.silent | guests.silent,
        witness=hosts.witness,
        witness_held=hosts.witness_held,
        at_us=hosts.at_us,
        logged_at_us=hosts.logged_at_us,
    )
