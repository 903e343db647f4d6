"""Checks that the cluster database is consistent. This deliberately shares no code with the handlers of requests."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import pairwise

from model.cluster.policy import RuleKind
from model.cluster.vocabulary import NO_NODE
from model.storage.location import Location
from node.core.database.database import Database


def problems(database: Database, *, layout: bool) -> Iterator[str]:
    """Yield what is wrong with a database. Rules, sets, names and locations are checked only if `layout` is set."""
    if not database.disk_only and not any(member.has_vote for member in database.members.values()):
        yield "no node has a vote"
    groups = database.groups
    yield from _dangling("the histories of disks", database.storage.histories, groups)
    yield from _dangling("the storage migrations", database.disks.moves, groups)
    yield from _dangling("the unverified disks", database.disks.unverified, groups)
    yield from _dangling("the holds", (each.vm for each in database.disks.holds), groups)
    for hold in database.disks.holds:
        if hold.vm in groups and ((hold.keeps_off and groups[hold.vm].runs) or database.disks.moving(hold.vm)):
            yield f"{hold.vm} runs or its disk moves, although {hold.holder} holds that disk"
    for name, history in database.storage.histories.items():
        yield from _repeated(f"checkpoints of {name}", (each.name for each in history.checkpoints))
    if layout:
        yield from _names(database)
        yield from _rules(database)
        yield from _locations(database)


def _dangling(where: str, names: Iterable[object], known: Iterable[object]) -> Iterator[str]:
    return (f"{name!r} is in {where}, but does not exist" for name in names if name not in known)


def _repeated(kind: str, names: Iterable[str]) -> Iterator[str]:
    return (f"two {kind} are named {one!r}" for one, other in pairwise(sorted(map(str.lower, names))) if one == other)


def _names(database: Database) -> Iterator[str]:
    sets, nodes = {each.name: each for each in database.sets}, {NO_NODE, *database.members}
    yield from _repeated("groups", database.groups)
    yield from _repeated("volumes", database.volumes)
    yield from _repeated("volume folders", (each.folder or each.name for each in database.volumes.values()))
    yield from _repeated("rules", (each.name for each in database.rules))
    yield from _repeated("group sets", (each.name for each in database.sets))
    for rule in database.rules:
        yield from _dangling(f"rule {rule.name}", rule.groups, database.groups)
    for each in database.sets:
        yield from _dangling(f"group set {each.name}", each.groups, database.groups)
        yield from _dangling(f"the providers of group set {each.name}", each.after, sets)
    for name, group in database.groups.items():
        owners = (group.owner, group.moving_to, group.home, *group.definition.preferred, *group.definition.possible)
        yield from _dangling(f"the owners of {name}", owners, nodes)
    while free := [name for name, each in sets.items() if sets.keys().isdisjoint(each.after)]:
        sets = {name: each for name, each in sets.items() if name not in free}
    if sets:
        yield f"the group sets {', '.join(sets)} wait for each other"


def _rules(database: Database) -> Iterator[str]:
    """Check that no hard rule separates two groups that a chain of hard rules keeps on one node."""
    hard = [rule for rule in database.rules if not rule.soft]
    mates: dict[str, frozenset[str]] = {}
    for rule in (rule for rule in hard if rule.kind is RuleKind.SAME_NODE):
        joined = frozenset(rule.groups).union(*(mates.get(name, ()) for name in rule.groups))
        mates |= dict.fromkeys(joined, joined)
    for rule in (rule for rule in hard if not rule.kind.together):
        if any(len(mates.get(name, frozenset()).intersection(rule.groups)) > 1 for name in rule.groups):
            yield f"rule {rule.name} separates groups that other rules keep on one node"


def _locations(database: Database) -> Iterator[str]:
    volumes = {volume.lun: name for name, volume in database.volumes.items()}
    users = [(Location.of(each), each.name) for each in database.definitions]
    users += [(move.target, f"the move of {name}") for name, move in database.disks.moves.items() if move.state.active]
    users += [(Location(lun), "Available Storage") for lun in database.disks.available]
    users += [] if database.witness_lun is None else [(Location(database.witness_lun), "the witness")]
    if len(volumes) < len(database.volumes):
        yield "two volumes share a LUN"
    for location, name in users:
        if (location.extent is not None) != (location.lun in volumes):
            yield f"{name} uses LUN {location.lun}, which is {volumes.get(location.lun, 'not a volume')}"
    for (one, name), (other, second) in pairwise(sorted(users, key=lambda user: (user[0].lun, user[0].first))):
        if one.overlaps(other):
            yield f"{name} and {second} share a location on LUN {one.lun}"
