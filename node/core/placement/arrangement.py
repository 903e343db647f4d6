"""The places of groups in one plan of the leader: which node each group gets, and which others get a new place for it.

An `Arrangement` serves one plan. As long as each group finds a node by itself, `placement` chooses it. Where a group
that is bound, by hard rules or possible owners, finds none, `search` looks for places for several at once: first with
those of the same plan, then with groups that run and are bound to it by rules. As few of these as possible move.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from model.cluster.definition import GroupDefinition
from model.cluster.vocabulary import NO_NODE, GroupState, MigrationState, MoveKind, NodeId
from model.values import value
from node.core.database.records import Group
from node.core.interface.commands import AssignGroup, BeginMove, Command

from .placement import (
    SHARED_LIMITS,
    Bond,
    Bonds,
    Candidates,
    Choice,
    Obstacle,
    Why,
    choose,
    conflict,
    describe_obstacle,
    describe_obstacles,
    has_memory,
    obstacle,
    place_of,
    ranked,
)
from .search import MOST_LOOKS, PlacementSearch, Seeker

# ----------------------------------------------------------------------------------------------------------------------
# Finds the groups that rules bind to a group, and the moves that begin together with its own.
#
# Pure functions of what the leader knows. A group moves alone only where no rule keeps others with it.


def bound(name: str, bonds: Bonds, *, together: bool = False) -> list[str]:
    """The groups that hard rules bind to one, directly or through others; with `together`, only those that are kept
    with it.
    """
    found, ahead = {name: None}, [name]
    while ahead:
        for bond in bonds.get(ahead.pop(), ()):
            if not bond.soft and (bond.together or not together):
                new = [other for other in bond.others if other not in found]
                ahead.extend(new)
                found.update(dict.fromkeys(new))
    return list(found)[1:]


def held(group: Group, nodes: Candidates) -> str:
    """Why a group does not move for another one, "" when it does. A locked group stays as long as its node takes
    groups.
    """
    if group.leaves:
        return "is on its way already"
    if group.state is not GroupState.ONLINE or group.name not in nodes.where:
        return f"is {group.state.name.lower()}"
    if group.definition.policy.locked_from_moving and group.owner in nodes.groups:
        return "is locked from moving"
    return ""


def for_others(group: Group, target: NodeId, cause: str) -> BeginMove:
    """The move of a group for the sake of others: live, unless that has just failed."""
    kind = MoveKind.QUICK if group.migration is MigrationState.FAILURE else MoveKind.LIVE
    return BeginMove(group.name, group.generation, target, cause, kind=kind)


def seeker(group: Group, nodes: Candidates) -> Seeker:
    """A group that runs, and stays unless another one needs it to move."""
    others = ranked(group.definition, group.owner, Why.MOVE, nodes, leave=True)
    return Seeker(group.definition, (group.owner, *others), group.owner)


def moves(group: Group, move: BeginMove, nodes: Candidates, groups: Mapping[str, Group]) -> tuple[BeginMove, ...]:
    """A planned move to its target, or to the best node where it names none, with the moves of all groups that go
    along.

    The first is that of the group. Empty: no node takes them all. Soft rules keep groups together as well, where that
    is possible.
    """
    for bonds in (_firmly(nodes.bonds), nodes.bonds):
        found = _moves(group, move, replace(nodes, bonds=bonds), groups)
        if found:
            return found
    return ()


def _firmly(bonds: Bonds) -> Bonds:
    return {
        name: tuple(Bond(b.name, b.together, b.level, b.soft and not b.together, b.others) for b in each)
        for name, each in bonds.items()
    }


def _moves(group: Group, move: BeginMove, nodes: Candidates, groups: Mapping[str, Group]) -> tuple[BeginMove, ...]:
    definition = group.definition
    targets = _open(definition, (move.target,), nodes)
    if move.target == NO_NODE:
        choice = choose(definition, group.owner, Why.MOVE, nodes, leave=True)
        targets = (choice.owner,) if choice else ranked(definition, group.owner, Why.MOVE, nodes, leave=True)
    mates = [groups[name] for name in bound(group.name, nodes.bonds, together=True) if name in groups]
    running = [seeker(mate, nodes) for mate in mates if not held(mate, nodes)]
    found = PlacementSearch().find([Seeker(definition, targets), *running], nodes)
    if found is None:
        return ()
    first = BeginMove(group.name, group.generation, found[group.name], move.cause, move.home, move.kind)
    along = [groups[each.group.name] for each in running if found[each.group.name] != each.here]
    return first, *(
        BeginMove(mate.name, mate.generation, found[mate.name], _with(mate.name, group.name, nodes), kind=move.kind)
        for mate in along
    )


def _open(group: GroupDefinition, targets: Sequence[NodeId], nodes: Candidates) -> tuple[NodeId, ...]:
    """Return the targets that a search may try. The search applies memory and rules to all its groups together."""
    return tuple(node for node in targets if obstacle(group, node, nodes, SHARED_LIMITS) is None)


def _with(name: str, leader: str, nodes: Candidates) -> str:
    """The rule that keeps a group with the one that moves, or with another one that goes along."""
    bonds = [bond for bond in nodes.bonds[name] if bond.together and not bond.soft]
    direct = next((bond for bond in bonds if leader in bond.others), bonds[0])
    return f"{direct.name} keeps it with {leader}"


def refusal(group: Group, node: NodeId, nodes: Candidates, groups: Mapping[str, Group]) -> str:
    """Why a group cannot go to a node with all who would have to go along."""
    text = f"{conflict(group.name, node, nodes) or 'a rule'} forbids {group.name} on node {node}"
    for name in bound(group.name, nodes.bonds, together=True):
        mate = groups.get(name)
        if mate is None or nodes.where.get(name, node) == node:
            continue
        why = held(mate, nodes)
        found = obstacle(mate.definition, node, nodes, (Obstacle.RULE,))
        if not why and found is not None:
            why = f"may not run there: {describe_obstacle(found, mate.definition, node, nodes)}"
        if why:
            return f"{text}, for {name} would have to go along and {why}"
    along = [
        groups[name] for name in bound(group.name, nodes.bonds, together=True) if nodes.where.get(name, node) != node
    ]
    need = sum(each.definition.memory_mb for each in (group, *along))
    if along and not has_memory(need, node, nodes.room):
        return f"{text}: the groups that move together need {need} MB of memory, and {nodes.room[node]} MB are free"
    return text


# ----------------------------------------------------------------------------------------------------------------------
# One plan.

MOST_NAMED: Final = 5  # of the groups in a reason; each has a fact of its own


@value
class _Placed:
    """What a group was looking for when it was placed, and what it got."""

    group: Group
    why: Why
    leave: bool
    choice: Choice


class Arrangement:
    """The places of one plan. `nodes` has what is planned as if it were done."""

    __slots__ = (
        "_asked",
        "_groups",
        "_moves",
        "_placed",
        "_planned",
        "_ranked",
        "_search",
        "_there",
        "nodes",
    )

    def __init__(
        self,
        nodes: Candidates,
        groups: Mapping[str, Group],
        search: PlacementSearch | None = None,
    ) -> None:
        """`search`: remembers from plan to plan which groups had no placement together."""
        self.nodes = nodes
        self._groups = groups
        self._search = search or PlacementSearch()
        self._search.renew()
        self._there = frozenset(nodes.where)  # groups that ran before anything was planned
        self._asked: _Placed | None = None
        self._placed: dict[str, _Placed] = {}
        self._ranked: dict[str, tuple[NodeId, ...]] = {}  # the nodes that groups of this plan may have instead
        self._planned: set[str] = set()
        self._moves: dict[str, BeginMove] = {}  # of groups that run, for the sake of others

    @property
    def cut_short(self) -> bool:
        """Whether some group has had no search, or only a part of one; it has its turn in the next plan."""
        return self._search.exhausted

    # what is given away

    def take(self, group: Group, node: NodeId) -> None:
        """Count a plan as if it were done, for the groups that are planned after it."""
        if group.name not in self._moves:
            self._count(group.definition, node)
        if self._asked is not None and self._asked.group.name == group.name:
            self._placed[group.name] = self._asked
        self._planned.add(group.name)

    def has_placed(self, group: Group) -> bool:
        """Whether this plan has a node for a group, be it one that has to become free first."""
        return group.name in self._planned

    def goes_along(self, group: Group) -> bool:
        """Whether a group that runs moves in this plan for the sake of another one."""
        return group.name in self._moves

    def _count(self, group: GroupDefinition, node: NodeId, *, back: bool = False) -> None:
        counts, where, room = self.nodes.groups, self.nodes.where, self.nodes.room
        assert isinstance(counts, dict), "made for this plan"
        assert isinstance(where, dict), "made for this plan"
        assert isinstance(room, dict), "made for this plan"
        counts[node] = counts.get(node, 0) + (-1 if back else 1)
        if node in room:
            room[node] += group.memory_mb if back else -group.memory_mb
        if self.nodes.bonds and not back:
            where[group.name] = node

    # where to

    def choose(self, group: Group, why: Why, *, leave: bool) -> Choice | None:
        """A node for a group; others that were placed in this plan may get another one for it."""
        moved = self._moves.get(group.name)
        if moved is not None:
            return Choice(moved.target, tuple(sorted(self.nodes.groups)), moved.cause)
        choice = choose(group.definition, group.owner, why, self.nodes, leave)
        if choice is not None and why is not Why.MOVE and self.awaited(group, choice.owner):
            nodes = self.nodes
            free = {node: count for node, count in nodes.groups.items() if not self.awaited(group, node)}
            vacant = replace(nodes, groups=free)
            choice = choose(group.definition, group.owner, why, vacant, leave) or choice
        if choice is None:
            choice = self._together(group, why, leave, ())
        return self._remember(group, why, leave, choice)

    def displace(self, group: Group, why: Why, *, leave: bool) -> Choice | None:
        """A node for a group where others that run have to move, for the rules that bind them to it."""
        running = self._movable(group)
        choice = self._together(group, why, leave, running) if running else None
        return self._remember(group, why, leave, choice)

    def lead(self, group: Group, targets: Sequence[NodeId]) -> NodeId | None:
        """The first of some nodes to which a group may move, if need be with those that rules keep with it."""
        for node in targets:
            if obstacle(group.definition, node, self.nodes) is None:
                return node
        running = self._movable(group, together=True)
        seekers = [Seeker(group.definition, _open(group.definition, targets, self.nodes))]
        seekers += [seeker(other, self.nodes) for other in running]
        found = self._search.find(seekers, self.nodes) if running else None
        if found is None:
            return None
        self._displace(running, found)
        return found[group.name]

    def rejoin(self, group: Group) -> BeginMove | None:
        """The move of a group after those it belongs with, when a failed live migration has left it behind."""
        if group.migration is not MigrationState.FAILURE or group.definition.policy.locked_from_moving:
            return None
        rule = conflict(group.name, group.owner, self.nodes)
        choice = choose(group.definition, group.owner, Why.MOVE, self.nodes, leave=True) if rule else None
        if choice is None:
            return None
        return for_others(group, choice.owner, f"its live migration had failed, and {rule} binds it")

    def _remember(self, group: Group, why: Why, leave: bool, choice: Choice | None) -> Choice | None:
        if choice is not None and group.name not in self._moves:
            self._asked = _Placed(group, why, leave, choice)
        return choice

    def awaited(self, group: Group, node: NodeId) -> str:
        """Which group has to be gone from a node before another one may start there, and for which rule; "" if none."""
        nodes = self.nodes
        for bond in nodes.bonds.get(group.name, ()):
            for name in bond.others if not bond.soft and not bond.together else ():
                other = self._groups.get(name)
                if other is None or name not in self._there or not other.runs:
                    continue
                place = place_of(other.owner, bond, nodes)
                if place == place_of(node, bond, nodes) != place_of(nodes.where[name], bond, nodes):
                    return f"{name} leaves node {other.owner} first, for {bond.name}"
        return ""

    def _movable(self, group: Group, *, together: bool = False) -> list[Group]:
        names = bound(group.name, self.nodes.bonds, together=together)
        others = (self._groups[name] for name in names if name in self._groups)
        return [
            other
            for other in others
            if other.name not in self._planned and other.name not in self._moves and not held(other, self.nodes)
        ]

    def _together(self, group: Group, why: Why, leave: bool, running: Sequence[Group]) -> Choice | None:
        """A place for a group that is bound, and others anew: those that rules bind to it, then all of this plan."""
        for crowd in self._crowds(group):
            seekers, nodes = self._problem(group, why, leave, running, crowd)
            if not seekers[0].nodes:
                return None
            found = self._search.find(seekers, nodes) if len(seekers) > 1 else None
            if found is not None:
                return self._settled(group, found, running, seekers)
        return None

    def _crowds(self, group: Group) -> Iterator[list[str]]:
        """Groups of this plan that may be in the way of another one: for a rule, or for their memory."""
        hard, mine = self._hard(group.name), group.definition
        near = set(bound(group.name, self.nodes.bonds)) if hard else set()
        if hard:
            yield [name for name in self._placed if name in near]
        if mine.memory_mb and self.nodes.room and (hard or mine.possible) and not near.issuperset(self._placed):
            yield [name for name in self._placed if name != group.name]

    def _settled(
        self, group: Group, found: Mapping[str, NodeId], running: Sequence[Group], seekers: Sequence[Seeker]
    ) -> Choice:
        """Give every group the place that was found for it."""
        anew = [
            name for name, placed in self._placed.items() if found.get(name, placed.choice.owner) != placed.choice.owner
        ]
        moved = [other for other in running if found[other.name] != other.owner]
        rule = f"a place for {_names([group.name, *anew, *(other.name for other in moved)])} at once"
        rules = dict.fromkeys(bond.name for bond in self._hard(group.name))
        rule += f", after {' and '.join(rules)}" if rules else ""
        for name in anew:
            placed, node = self._placed[name], found[name]
            self._count(placed.group.definition, placed.choice.owner, back=True)
            self._count(placed.group.definition, node)
            able = tuple(sorted(self._ranked[name]))
            self._placed[name] = _Placed(placed.group, placed.why, placed.leave, Choice(node, able, rule))
        self._displace(moved, found)
        return Choice(found[group.name], tuple(sorted(seekers[0].nodes)), rule)

    def _displace(self, running: Sequence[Group], found: Mapping[str, NodeId]) -> None:
        for other in running:
            if found[other.name] != other.owner:
                self._count(other.definition, found[other.name])
                self._moves[other.name] = for_others(other, found[other.name], self._reason(other, found))

    def _problem(
        self, group: Group, why: Why, leave: bool, running: Sequence[Group], crowd: Sequence[str]
    ) -> tuple[list[Seeker], Candidates]:
        """Who is to be placed: the group, those of `crowd`, which this plan has placed, and some that run."""
        nodes, mine, room = self.nodes, group.definition, dict(self.nodes.room)
        seekers = [Seeker(mine, ranked(mine, group.owner, why, nodes, leave))]
        for name in crowd:
            placed = self._placed[name]
            definition, owner = placed.group.definition, placed.choice.owner
            if owner in room:
                room[owner] += definition.memory_mb
            if name not in self._ranked:
                self._ranked[name] = ranked(definition, placed.group.owner, placed.why, nodes, placed.leave)
            seekers.append(Seeker(definition, (owner, *(node for node in self._ranked[name] if node != owner))))
        seekers += [seeker(other, nodes) for other in running]
        return seekers, replace(nodes, room=room)

    # reasons

    def _hard(self, name: str) -> list[Bond]:
        return [bond for bond in self.nodes.bonds.get(name, ()) if not bond.soft]

    def _reason(self, group: Group, found: Mapping[str, NodeId]) -> str:
        """The rule for whose sake a group moves."""
        nodes = self.nodes
        for bond in self._hard(group.name):
            for other in bond.others:
                if other in found and bond.together:
                    return f"{bond.name} keeps it with {other}"
                if other in found and place_of(found[other], bond, nodes) == place_of(group.owner, bond, nodes):
                    return f"{bond.name} keeps it apart from {other}, which has no other node"
        return "other groups have no other node"

    def unkept(self, group: Group, why: Why, *, leave: bool) -> str:
        """The hard rules that leave a group without a node, "" where rules are not the reason. Only for a group that
        found none.
        """
        if not self._hard(group.name):
            return ""
        seekers, nodes = self._problem(group, why, leave, self._movable(group), next(self._crowds(group)))
        found = self._search.unkept(seekers, nodes) if seekers[0].nodes else None
        if found is None or not found.rules:
            return ""
        limits = "" if found.sure else f", as far as {MOST_LOOKS} looks for a placement show"
        return " and ".join(found.rules) + limits

    def why_stuck(self, group: Group) -> str:
        """Return why no other node takes a running group, as a phrase that follows "for"; "" if there is no other."""
        rules = self.unkept(group, Why.MOVE, leave=True)
        details = describe_obstacles(group.definition, self.nodes, group.owner)
        return rules or (f"lack of a suitable node: {details}" if details else "")

    # what follows

    def settle(self, commands: Sequence[Command]) -> list[Command]:
        """The commands of this plan with the nodes that were found last; moves that make way for others come first."""
        if not commands and not self._moves:
            return []
        told = {command.group for command in commands if isinstance(command, AssignGroup | BeginMove)}
        changed = (self._changed(command) for command in commands)
        moves = (move for name, move in self._moves.items() if name not in told)
        return [*moves, *(command for command in changed if command is not None)]

    def _changed(self, command: Command) -> Command | None:
        """A command with the node that was found last; None: that one has to become free first."""
        if not isinstance(command, AssignGroup | BeginMove):
            return command
        placed, move = self._placed.get(command.group), self._moves.get(command.group)
        if isinstance(command, BeginMove):
            if move is not None:
                return command if command.target == move.target else move
            return command if placed is None else replace(command, target=placed.choice.owner)
        if placed is None or placed.choice.owner == command.owner:
            return command
        if self.awaited(placed.group, placed.choice.owner):
            return None
        choice = placed.choice
        return replace(command, owner=choice.owner, candidates=choice.candidates, rule=choice.rule)


def rules_that_keep(node: NodeId, nodes: Candidates, groups: Mapping[str, Group]) -> str:
    """Return why the groups of a node cannot leave it (see `Arrangement.why_stuck`), or "" if all of them can."""
    plan = Arrangement(nodes, groups)
    here = (group for group in groups.values() if group.owner == node and group.runs)
    stuck = (group for group in here if choose(group.definition, node, Why.MOVE, nodes, leave=True) is None)
    return next(filter(None, map(plan.why_stuck, stuck)), "")


def can_leave(node: NodeId, nodes: Candidates, groups: Mapping[str, Group]) -> bool:
    """Whether anything that runs on a node is on its way, or another node could take it now."""
    plan = Arrangement(nodes, groups)
    here = [group for group in groups.values() if group.owner == node and group.runs]
    if any(group.moving_to != NO_NODE or group.state is not GroupState.ONLINE for group in here):
        return True
    choices = (plan.choose(group, Why.MOVE, leave=True) or plan.displace(group, Why.MOVE, leave=True) for group in here)
    return any(choices) or plan.cut_short


def _names(names: Sequence[str]) -> str:
    ordered = sorted(names)
    if len(ordered) == 1:
        return ordered[0]
    last = ordered[-1] if len(ordered) <= MOST_NAMED else f"{len(ordered) - MOST_NAMED + 1} more"
    return f"{', '.join(ordered[: MOST_NAMED - 1][: len(ordered) - 1])} and {last}"
