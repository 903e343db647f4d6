"""The placements in one plan of the leader, including the groups that must move to make way for others.

`placement` handles each group that can be placed on its own. If hard rules or possible owners leave a group without a
node, `search` places several groups together: it first considers groups from the same plan, and then also running
groups that share a rule with the unplaced group. As few running groups as possible are moved.

Invariant: `nodes` counts every placement of the plan so far, so each choice takes the earlier ones into account. A
placement is provisional until `settle` writes its final node into the commands.

Example: A and B must run apart, and B can run only on node 1. A is placed first, on node 1. B then finds no node, so
the search places both again, and `settle` changes the command for A to node 2. Had A been running on node 1, the plan
would move it, and B would wait until it had left.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from typing import Final

from model.cluster.definition import Role
from model.cluster.vocabulary import NO_NODE, GroupState, MigrationState, MoveKind, NodeId
from model.history.fact_codes import FactCode
from model.values import Value, replace
from node.core.database.records import Group
from node.core.interface.commands import AssignGroup, BeginMove, Command

from .joint_moves import bound, for_others, held, open_targets, seeker
from .placement import (
    SHARED_LIMITS,
    Bond,
    Candidates,
    Choice,
    Obstacle,
    PlacementCause,
    choose,
    conflict,
    describe_obstacles,
    obstacle,
    place_of,
    ranked,
)
from .search import BlockingRules, PlacementSearch, Seeker

MAX_GROUPS_NAMED: Final = 5  # the maximum number of groups listed in one reason; each also has its own fact


class _Placed(Value):
    """A placement and the request that produced it."""

    group: Group
    why: PlacementCause
    leave: bool
    choice: Choice


class Arrangement:
    """The placements in one plan. `nodes` is updated as if each placement had already happened."""

    def __init__(self, nodes: Candidates, groups: Mapping[str, Group], search: PlacementSearch | None = None) -> None:
        """Create a plan. Pass the same `search` to successive plans, so that unsolvable problems are remembered."""
        self.nodes = nodes
        self._groups = groups
        self._search = search or PlacementSearch()
        self._search.renew()
        self._running_before = frozenset(nodes.where)  # the groups that were running before this plan
        self._last_choice: _Placed | None = None
        self._placed: dict[str, _Placed] = {}
        self._ranked: dict[str, tuple[NodeId, ...]] = {}  # alternative nodes for the groups placed so far
        self._planned: set[str] = set()
        self._moves: dict[str, BeginMove] = {}  # moves of running groups that make way for others
        self._abandoned: set[NodeId] = set()  # nodes whose VMs are shut down if they cannot migrate to make way

    @property
    def cut_short(self) -> bool:
        """Whether the search budget ran out. The remaining groups are handled in the next plan."""
        return self._search.exhausted

    # Bookkeeping

    def take(self, group: Group, node: NodeId) -> None:
        """Record a placement, so that the groups planned after it take it into account."""
        if group.name not in self._moves:
            self._count(group.definition, node)
        if self._last_choice is not None and self._last_choice.group.name == group.name:
            self._placed[group.name] = self._last_choice
        self._planned.add(group.name)

    def reserve(self, group: Group, node: NodeId) -> None:
        """Hold a place for a group until the groups that it preempts have left.

        Rules treat the group as if it ran there. Otherwise a preempted group could restart where a rule forces the
        waiting group to preempt it again.
        """
        self._count(group.definition, node)
        self._planned.add(group.name)

    def has_placed(self, group: Group) -> bool:
        """Return True if this plan has a node for a group, even if that node must be vacated first."""
        return group.name in self._planned

    def goes_along(self, group: Group) -> bool:
        """Return True if this plan moves a running group because of another group."""
        return group.name in self._moves

    def _count(self, group: Role, node: NodeId, *, back: bool = False) -> None:
        """Count a group on `node`, or with `back`, take back its count and its memory."""
        counts = self.nodes.without_array if node in self.nodes.without_array else self.nodes.groups
        where = self.nodes.where
        room = self.nodes.room
        added = -1 if back else 1
        assert isinstance(counts, dict), "built for this plan"
        assert isinstance(where, dict), "built for this plan"
        assert isinstance(room, dict), "built for this plan"
        if group.clustered or node in counts:  # a VM without a role also starts on a paused node
            counts[node] = counts.get(node, 0) + added
        if node in room:
            room[node] -= added * group.vm.memory_mb
        if self.nodes.bonds and not back:
            where[group.name] = node

    # Choosing nodes

    def choose(self, group: Group, why: PlacementCause, *, leave: bool) -> Choice | None:
        """Choose a node for a group, rearranging earlier placements if necessary. Return None on failure."""
        moved = self._moves.get(group.name)
        if moved is not None:
            return Choice(moved.target, tuple(sorted(self.nodes.available_to(group.definition))), moved.cause)
        choice = choose(group.definition, group.owner, why, self.nodes, leave)
        if choice is not None and why is not PlacementCause.MOVE and self.awaited(group, choice.owner):
            nodes = self.nodes
            free = {node: count for node, count in nodes.groups.items() if not self.awaited(group, node)}
            vacant = replace(nodes, groups=free)
            choice = choose(group.definition, group.owner, why, vacant, leave) or choice
        if choice is None:
            choice = self._together(group, why, leave, ())
        return self._remember(group, why, leave, choice)

    def displace(self, group: Group, why: PlacementCause, *, leave: bool) -> Choice | None:
        """Choose a node for a group by moving running groups that share a rule with it. Return None on failure."""
        running = self._movable(group)
        if not running:
            return None
        choice = self._together(group, why, leave, running)
        return self._remember(group, why, leave, choice)

    def abandon_owner(self, group: Group, why: PlacementCause) -> Choice | None:
        """Apply `displace` to a group whose owner has lost the array, and shut down VMs there that cannot migrate.

        They would boot elsewhere if the node failed altogether, so the smaller fault must not strand the group.
        """
        self._abandoned.add(group.owner)
        return self.displace(group, why, leave=True)

    def partners_on_owner(self, group: Group) -> list[Group]:
        """Return the running groups that must leave a group's owner with it, and that this plan may move."""
        return [other for other in self._movable(group, together=True) if other.owner == group.owner]

    def lead(
        self, group: Group, targets: Sequence[NodeId], code: FactCode = FactCode.NONE, kind: MoveKind = MoveKind.LIVE
    ) -> NodeId | None:
        """Return the first of `targets` that a group can move to, alone or with the groups that must accompany it.

        The moves of those groups get `code`. `kind` is how the group itself moves.
        """
        nodes = self.nodes.for_move(kind)
        for node in targets:
            if obstacle(group.definition, node, nodes) is None:
                return node
        running = self._movable(group, together=True)
        if not running:
            return None
        seekers = [Seeker(group.definition, open_targets(group.definition, targets, nodes))]
        seekers += [seeker(other, self.nodes) for other in running]
        found = self._search.find(seekers, self.nodes)
        if found is None:
            return None
        self._displace(running, found, code)
        return found[group.name]

    def rejoin(self, group: Group) -> BeginMove | None:
        """Return the move that reunites a group with its affinity partners after its live migration failed."""
        if group.migration is not MigrationState.FAILURE or group.definition.policy.locked_from_moving:
            return None
        rule = conflict(group.name, group.owner, self.nodes)
        if not rule or group.name in self.nodes.staying:
            return None
        choice = choose(group.definition, group.owner, PlacementCause.MOVE, self.nodes, leave=True)
        if choice is None:
            return None
        return for_others(group, choice.owner, f"the live migration failed, and {rule} requires a move", self.nodes)

    def _remember(self, group: Group, why: PlacementCause, leave: bool, choice: Choice | None) -> Choice | None:
        if choice is not None and group.name not in self._moves:
            self._last_choice = _Placed(group, why, leave, choice)
        return choice

    def awaited(self, group: Group, node: NodeId) -> str:
        """Return which group must leave `node` before `group` can start there, and why; "" if there is none."""
        nodes = self.nodes
        for bond in nodes.bonds.get(group.name, ()):
            if bond.soft or bond.together:
                continue
            for name in bond.others:
                other = self._groups.get(name)
                if other is None or name not in self._running_before or not other.runs:
                    continue
                place = place_of(other.owner, bond, nodes)
                is_in_the_way = place == place_of(node, bond, nodes)
                if is_in_the_way and place_of(nodes.where[name], bond, nodes) != place:
                    return f"{name} must leave {nodes.name(other.owner)} first because of {bond.name}"
        return ""

    def _movable(self, group: Group, *, together: bool = False) -> list[Group]:
        """Return the running groups that rules link to `group`, and that this plan is still free to move."""
        movable = []
        for name in bound(group.name, self.nodes.bonds, together=together):
            other = self._groups.get(name)
            has_target = name in self._planned or name in self._moves
            if other is None or has_target or held(other, self.nodes):
                continue
            if name not in self.nodes.staying or other.owner in self._abandoned:
                movable.append(other)
        return movable

    def _together(self, group: Group, why: PlacementCause, leave: bool, running: Sequence[Group]) -> Choice | None:
        """Place a group by rearranging others: first those that share a rule with it, then all in this plan."""
        for placed_names in self._blockers(group):
            seekers, nodes = self._problem(group, why, leave, running, placed_names)
            if not seekers[0].nodes:
                return None
            if len(seekers) == 1:  # there is nothing to rearrange
                continue
            found = self._search.find(seekers, nodes)
            if found is not None:
                return self._settled(group, found, running, seekers)
        return None

    def _blockers(self, group: Group) -> Iterator[list[str]]:
        """Yield the sets of placed groups that may block `group`: first because of rules, then because of memory."""
        hard = self._hard(group.name)
        linked: set[str] = set()
        if hard:
            linked.update(bound(group.name, self.nodes.bonds))
            yield [name for name in self._placed if name in linked]
        competes_for_memory = group.definition.vm.memory_mb and self.nodes.room
        is_restricted = hard or group.definition.possible
        if competes_for_memory and is_restricted and not linked.issuperset(self._placed):
            yield [name for name in self._placed if name != group.name]

    def _settled(
        self, group: Group, found: Mapping[str, NodeId], running: Sequence[Group], seekers: Sequence[Seeker]
    ) -> Choice:
        """Apply a search result to this plan and return the choice for `group`."""
        rearranged = []
        for name, placed in self._placed.items():
            if name in found and found[name] != placed.choice.owner:
                rearranged.append(name)
        moved = [other for other in running if found[other.name] != other.owner]
        moved_names = [other.name for other in moved]
        rule = f"joint placement of {_names([group.name, *rearranged, *moved_names])}"
        if rules := dict.fromkeys(bond.name for bond in self._hard(group.name)):
            rule += f", subject to {' and '.join(rules)}"
        for name in rearranged:
            placed = self._placed[name]
            node = found[name]
            self._count(placed.group.definition, placed.choice.owner, back=True)
            self._count(placed.group.definition, node)
            able = tuple(sorted(self._ranked[name]))
            self._placed[name] = _Placed(placed.group, placed.why, placed.leave, Choice(node, able, rule))
        self._displace(moved, found)
        return Choice(found[group.name], tuple(sorted(seekers[0].nodes)), rule)

    def _displace(self, running: Sequence[Group], found: Mapping[str, NodeId], code: FactCode = FactCode.NONE) -> None:
        for other in running:
            if found[other.name] != other.owner:
                self._count(other.definition, found[other.name])
                move = for_others(other, found[other.name], self._reason(other, found), self.nodes)
                if obstacle(other.definition, move.target, self.nodes, SHARED_LIMITS) is Obstacle.PROCESSOR:
                    cause = f"{move.cause}, and it cannot migrate to the processor of {self.nodes.name(move.target)}"
                    move = replace(move, kind=MoveKind.SHUTDOWN_FORCE, cause=cause)
                elif other.name in self.nodes.staying:  # its owner has lost the array
                    move = replace(move, kind=MoveKind.SHUTDOWN_FORCE, cause=f"{move.cause}, and it did not migrate")
                self._moves[other.name] = replace(move, code=code)

    def _problem(
        self, group: Group, why: PlacementCause, leave: bool, running: Sequence[Group], placed_names: Sequence[str]
    ) -> tuple[list[Seeker], Candidates]:
        """Build the search problem for `group`, the groups in `placed_names`, and the `running` groups."""
        nodes = self.nodes
        room = dict(nodes.room)
        seekers = [Seeker(group.definition, ranked(group.definition, group.owner, why, nodes, leave))]
        for name in placed_names:
            placed = self._placed[name]
            definition = placed.group.definition
            owner = placed.choice.owner
            if owner in room:  # the search places the group again, so its memory must not count twice
                room[owner] += definition.vm.memory_mb
            if name not in self._ranked:
                self._ranked[name] = ranked(definition, placed.group.owner, placed.why, nodes, placed.leave)
            alternatives = [node for node in self._ranked[name] if node != owner]
            seekers.append(Seeker(definition, (owner, *alternatives)))
        for other in running:
            kind = MoveKind.SHUTDOWN_FORCE if other.owner in self._abandoned else MoveKind.LIVE
            seekers.append(seeker(other, nodes.for_move(kind)))
        return seekers, replace(nodes, room=room)

    # Explanations

    def _hard(self, name: str) -> list[Bond]:
        return [bond for bond in self.nodes.bonds.get(name, ()) if not bond.soft]

    def _reason(self, group: Group, found: Mapping[str, NodeId]) -> str:
        """Return the rule that forces a running group to move."""
        nodes = self.nodes
        for bond in self._hard(group.name):
            for other in bond.others:
                if other in found and bond.together:
                    return f"{bond.name} keeps it with {other}"
                if other in found and place_of(found[other], bond, nodes) == place_of(group.owner, bond, nodes):
                    return f"{bond.name} keeps it apart from {other}, which cannot run elsewhere"
        return "other groups cannot run elsewhere"

    def blamed_rules(self, group: Group, why: PlacementCause, *, leave: bool) -> BlockingRules | None:
        """Return the hard rules that prevented a group's placement, or None if rules are not the reason."""
        if not self._hard(group.name):
            return None
        seekers, nodes = self._problem(group, why, leave, self._movable(group), next(self._blockers(group)))
        if not seekers[0].nodes:
            return None
        found = self._search.blocking_rules(seekers, nodes)
        return found if found is not None and found.rules else None

    def why_it_stays(self, group: Group) -> str:
        """Return why a running group has not left its owner, or "" if that is unknown."""
        if choose(group.definition, group.owner, PlacementCause.MOVE, self.nodes, leave=True) is None:
            return self.why_stuck(group)
        return describe_stay(group) if group.stayed else ""

    def why_stuck(self, group: Group) -> str:
        """Return why no other node can take a running group, or "" if there is no other node."""
        blamed = self.blamed_rules(group, PlacementCause.MOVE, leave=True)
        details = describe_obstacles(group.definition, self.nodes, group.owner)
        return details if blamed is None else f"blocked by {blamed.describe()}"

    # Results

    def settle(self, commands: Sequence[Command]) -> list[Command]:
        """Return `commands` with their final targets, preceded by the moves that make way for them."""
        if not commands and not self._moves:
            return []
        commanded = {command.group for command in commands if isinstance(command, AssignGroup | BeginMove)}
        settled: list[Command] = [move for name, move in self._moves.items() if name not in commanded]
        for command in commands:
            final = self._changed(command)
            if final is not None:
                settled.append(final)
        return settled

    def _changed(self, command: Command) -> Command | None:
        """Return a command with its final target, or None if that node must be vacated first."""
        if not isinstance(command, AssignGroup | BeginMove):
            return command
        placed = self._placed.get(command.group)
        if isinstance(command, BeginMove):
            move = self._moves.get(command.group)
            if move is not None:
                return command if command.target == move.target else move
            return command if placed is None else replace(command, target=placed.choice.owner)
        if placed is None or placed.choice.owner == command.owner:
            return command
        if self.awaited(placed.group, placed.choice.owner):
            return None
        choice = placed.choice
        return replace(command, owner=choice.owner, candidates=choice.candidates, rule=choice.rule)


def describe_stay(group: Group) -> str:
    """Return how the live migration of a VM that has `stayed` ended."""
    if group.migration is MigrationState.CANCELED:
        return "the live migration was cancelled"
    return f"the live migration failed: {group.cause}"


def why_groups_stay(node: NodeId, nodes: Candidates, groups: Mapping[str, Group]) -> str:
    """Return why the groups of a node have not left it (see `Arrangement.why_it_stays`), or ""."""
    plan = Arrangement(nodes, groups)
    here = (group for group in groups.values() if group.owner == node and group.runs and group.definition.clustered)
    explained = ((group.name, why) for group in here if (why := plan.why_it_stays(group)))
    reasons: dict[str, list[str]] = {}
    for name, why in islice(explained, MAX_GROUPS_NAMED):
        reasons.setdefault(why, []).append(name)
    if len(reasons) == 1:
        return next(iter(reasons))
    return "; ".join(f"{_names(names)}: {why}" for why, names in reasons.items())


def can_leave(node: NodeId, nodes: Candidates, groups: Mapping[str, Group]) -> bool:
    """Return True if a group on `node` is already moving or pending, or could move to another node now."""
    plan = Arrangement(nodes, groups)
    here = [group for group in groups.values() if group.owner == node and group.runs]
    if any(group.moving_to != NO_NODE or group.state is not GroupState.ONLINE for group in here):
        return True
    if here and not any(group.definition.clustered for group in here):
        return True  # they stop with their host
    for group in here:
        if group.name in nodes.staying:
            continue
        if plan.choose(group, PlacementCause.MOVE, leave=True) or plan.displace(group, PlacementCause.MOVE, leave=True):
            return True
    return plan.cut_short  # a search that was cut short does not show that they are stuck


def _names(names: Sequence[str]) -> str:
    ordered = sorted(names)
    if len(ordered) == 1:
        return ordered[0]
    if len(ordered) > MAX_GROUPS_NAMED:
        shown = ordered[: MAX_GROUPS_NAMED - 1]
        return f"{', '.join(shown)} and {len(ordered) - len(shown)} more"
    return f"{', '.join(ordered[:-1])} and {ordered[-1]}"
