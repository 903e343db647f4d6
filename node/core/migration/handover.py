"""The leader's decisions about live moves: it hands the VM over, or ends the move; nobody else decides.

Pure functions that read the database and who is able, and return a command. Every command names the move, so that only
the first of them to be committed has an effect.

`admitted` says which live moves may go on now, and which wait for their turn. It depends on the database alone, so that
every node answers alike without asking. The order is that in which the moves were begun: an older one is never held up
by a newer one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping

from model.cluster.properties import Properties
from model.cluster.vocabulary import Incarnation, MigrationState, NodeId
from node.core.database.database import Database
from node.core.database.records import Group
from node.core.interface.commands import AssignGroup, CancelMove
from node.core.interface.messages import MoveReport


def admitted(groups: Mapping[str, Group], properties: Properties) -> frozenset[str]:
    """Names of the groups whose live move may go on. `groups`: all of the database."""
    at_host: Counter[NodeId] = Counter()
    pairs: Counter[frozenset[NodeId]] = Counter()
    chosen: list[str] = []
    for group in _by_age(groups.values()):
        pair = frozenset((group.owner, group.moving_to))
        if properties.maximum_parallel_migrations and len(chosen) >= properties.maximum_parallel_migrations:
            break
        if properties.profile == "ws2008r2":
            allowed = pairs[pair] < 1  # that version: one between two nodes, in either direction
        else:
            allowed = all(at_host[node] < properties.maximum_virtual_machine_migrations for node in pair)
        if allowed:
            chosen.append(group.name)
            pairs[pair] += 1
            at_host.update(pair)
    return frozenset(chosen)


def _by_age(groups: Iterable[Group]) -> list[Group]:
    return sorted((group for group in groups if group.migrates), key=lambda group: (group.moves, group.name))


def decide(
    database: Database, able: Iterable[NodeId], sender: NodeId, incarnation: Incarnation, report: MoveReport
) -> AssignGroup | CancelMove | None:
    """What to propose after a source's report; None when it is not the owner's or no longer news.

    `able`: the nodes that may take a group now.
    """
    group = database.groups.get(report.group)
    if group is None or group.owner != sender or not database.is_member(sender, incarnation):
        return None
    if not _under_way(group, report):
        return None
    if not report.handed:
        return _end(group, report.reason)
    nodes = tuple(sorted(able))
    if report.target != group.moving_to or report.target not in nodes:
        return _end(group, f"node {report.target} is not able to take it any more")
    if not database.is_member(report.target, report.holder):
        return _end(group, f"node {report.target} has restarted since it got the memory")
    rule = f"live migration: node {report.target} has the memory of the paused VM"
    return AssignGroup(
        group.name, group.generation, report.target, group.cause, nodes, rule, group.restarts, group.failovers,
        group.moves, report.holder,
    )  # fmt: skip


def _under_way(group: Group, report: MoveReport) -> bool:
    return group.migrates and (group.generation, group.moves) == (report.generation, report.move)


def lost(group: Group) -> CancelMove:
    """End a live move whose target cannot take the VM any more."""
    return _end(group, f"node {group.moving_to} is not able to take it any more")


def cancelled(group: Group) -> CancelMove:
    """End a live move because an operator wants that."""
    return CancelMove(group.name, group.generation, group.moves, MigrationState.CANCELED, "an operator cancelled it")


def _end(group: Group, reason: str) -> CancelMove:
    return CancelMove(group.name, group.generation, group.moves, MigrationState.FAILURE, reason)
