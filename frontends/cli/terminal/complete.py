"""Callbacks for click's `shell_complete` that complete the names of local labs and their parts."""

import contextlib
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

import click

from model.errors import Failure
from orchestrator.driver.state_home import state_home

if TYPE_CHECKING:
    from model.cluster.definition import ClusterDefinition


def nodes(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Return the node names that start with `incomplete`."""
    return _matching((node.name for cluster in _clusters() for node in cluster.nodes), incomplete)


def groups(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Return the VM and role names that start with `incomplete`."""
    return _matching((group.name for cluster in _clusters() for group in cluster.groups), incomplete)


def groups_and_nodes(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Return the VM, role and node names that start with `incomplete`."""
    return groups(ctx, param, incomplete) + nodes(ctx, param, incomplete)


def volumes(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Return the names of shared volumes that start with `incomplete`."""
    return _matching((volume.name for cluster in _clusters() for volume in cluster.volumes), incomplete)


def processes(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Return the names of nodes and other lab processes that start with `incomplete`."""
    return nodes(ctx, param, incomplete) + _matching(("san", "witness", "switch", "bus-A", "bus-B"), incomplete)


def links(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Return the kinds of link that start with `incomplete`."""
    return _matching(("bus", "adapter", "route", "peers", "array", "network", "witness"), incomplete)


def labs(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Return the lab names that start with `incomplete`."""
    return _matching((cluster.name for cluster in _clusters()), incomplete)


def nodes_and_domains(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Return the names of nodes, sites and racks that start with `incomplete`."""
    return nodes(ctx, param, incomplete) + _domains(incomplete)


def processes_and_domains(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Return the names of lab processes, sites and racks that start with `incomplete`."""
    return processes(ctx, param, incomplete) + _domains(incomplete)


def _domains(prefix: str) -> list[str]:
    from model.scenario.fault_domains import domains

    return _matching((name for cluster in _clusters() for name in domains(cluster)), prefix)


def _clusters() -> Iterator[ClusterDefinition]:
    from orchestrator.driver import state, stored

    for directory in state.labs(state_home()):
        with contextlib.suppress(Failure):  # the command itself reports an unreadable lab
            if cluster := stored.cluster(directory):
                yield cluster


def _matching(names: Iterable[str], prefix: str) -> list[str]:
    return [name for name in dict.fromkeys(names) if name.lower().startswith(prefix.lower())]
