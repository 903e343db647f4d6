"""The guest cluster of a scenario. Its nodes are also VMs in the host cluster."""

from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.errors import Failure
from model.values import replace

from .actions import Action, Submit
from .faults import BreakVm, CutLinks, DegradeLinks, Fault, HealLinks, PartitionNodes, RepairAll
from .scenario import Observation
from .targets import OWNER_OF

NESTED_OPERATIONS: Final[tuple[type[op.Operation], ...]] = (op.Pause, op.Resume, op.Move, op.Offline, op.Online)
"""What a step can ask of a guest cluster. Other operations act on a node's VM."""


def names_nested(action: Action, nodes: Collection[str], roles: Collection[str]) -> bool:
    """Return True if a fault or operation names a node or role of the guest cluster."""
    groups: Sequence[str]
    hosts: Sequence[str]
    if isinstance(action, Submit):
        groups = action.names(*{*op.Ref} - {op.Ref.NODE, op.Ref.NEW})
        hosts = action.names(op.Ref.NODE)
    else:
        groups = [action.target] if isinstance(action, BreakVm) else []
        hosts = action.nodes() if isinstance(action, PartitionNodes) else action.nodes()[:1]
    is_role = any(name in roles for name in groups)
    return is_role or any(name in nodes or name.removeprefix(OWNER_OF) in roles for name in hosts)


def targets_nested(action: Action, nested: ClusterDefinition) -> bool:
    """Return True if a fault or operation applies to the guest cluster."""
    return names_nested(action, [node.name for node in nested.nodes], [group.name for group in nested.groups])


def shared_with(action: Action, nested: ClusterDefinition) -> Fault | None:
    """Return what a repair or link fault of all hosts also does to the guest cluster, or None."""
    if isinstance(action, Fault) and action in (RepairAll(), HealLinks()):
        return action
    if not isinstance(action, DegradeLinks | HealLinks) or action.target:
        return None
    links = []
    for link in action.links:
        with suppress(Failure):  # only the hosts have this link
            CutLinks("", (link,)).require_links(nested)
            links.append(link)
    return replace(action, links=tuple(links)) if links else None


def merge_observations(hosts: Observation, nested: Observation) -> Observation:
    """Combine the observations of both clusters. The only shared names are those of guest nodes, which are also VMs."""
    return Observation(
        groups={**hosts.groups, **nested.groups},
        nodes={**hosts.nodes, **nested.nodes},
        running={**hosts.running, **nested.running},
        refused_at_us={**hosts.refused_at_us, **nested.refused_at_us},
        why_unserved={**hosts.why_unserved, **nested.why_unserved},
        problems=None if hosts.problems is None or nested.problems is None else hosts.problems + nested.problems,
        silent=hosts.silent | nested.silent,
        lacks_leader=not (hosts.nodes and nested.nodes),
        witness=hosts.witness,
        witness_held=hosts.witness_held,
        at_us=hosts.at_us,
        logged_at_us=hosts.logged_at_us,
        loss_shows_us=hosts.loss_shows_us + nested.loss_shows_us,
        incarnations={**hosts.incarnations, **nested.incarnations},
    )
