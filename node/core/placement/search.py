"""Place several groups together when placing them one at a time leaves no node for the last group.

This is a deterministic backtracking search. It picks the group with the fewest remaining nodes and tries those nodes in
the group's order of preference. If a placement satisfies all hard rules, possible owners and memory limits, the search
finds it, unless it reaches MAX_CHECKS first. In that case it sets `exhausted`, and the result is inconclusive.

Invariant: the *domain* of a group holds only nodes that agree with every choice made so far. Each choice removes the
nodes that it rules out from the other domains (forward checking), and an empty domain is a dead end.

Example: A and B must run apart. A prefers node 1 to node 2, and B can run only on node 1. Placed first, A would take
node 1. The search begins with B, which has fewer nodes, and that leaves node 2 to A.
"""

from collections.abc import Container, Iterator, Mapping, Sequence
from itertools import chain
from typing import Final, TypeAlias

from model.cluster.definition import Role
from model.cluster.vocabulary import NO_NODE, NodeId
from model.values import Value, replace

from .placement import Bond, Candidates, has_memory, place_of

MAX_CHECKS: Final = 100_000
"""The number of constraint checks allowed per plan. That many take tens of milliseconds, so no heartbeat is missed."""

Domains: TypeAlias = Mapping[str, tuple[NodeId, ...]]
"""The remaining nodes for each group, best first."""


class Seeker(Value):
    """A group to place. `nodes` are its candidates, best first. `here` is the node it runs on, if it may stay there."""

    group: Role
    nodes: tuple[NodeId, ...]
    here: NodeId = NO_NODE

    def needs(self, node: NodeId) -> int:
        """Return the additional memory in MB that the group needs on `node`: none if it already runs there."""
        return 0 if node == self.here else self.group.vm.memory_mb

    def fits(self, node: NodeId, room: Mapping[NodeId, int]) -> bool:
        """Return True if `node` has enough free memory for the group."""
        return has_memory(self.needs(node), node, room)


class _Branch:
    """One level of the search: the remaining domains, and the untried nodes of the group being placed."""

    def __init__(self, domains: Domains, unplaced: Sequence[str], room: Mapping[NodeId, int]) -> None:
        self.domains = domains
        self.room = room
        self.group = min(unplaced, key=lambda name: len(domains[name]))
        self.open = tuple(name for name in unplaced if name != self.group)
        self.nodes: Iterator[NodeId] = iter(domains[self.group])


class _Constraints:
    """The groups to place and the constraints between them.

    If groups that belong together are already running apart, a group being placed may join any of them.
    """

    def __init__(self, seekers: Sequence[Seeker], nodes: Candidates, max_moved: int) -> None:
        self._nodes = nodes
        self._max_moved = max_moved
        self.checks = 0
        self._seekers = {seeker.group.name: seeker for seeker in seekers}
        self._links: dict[str, list[tuple[str, Bond]]] = {name: [] for name in self._seekers}

    def start(self) -> Domains | None:
        """Return the initial domains, given the groups that stay put, or None if there is clearly no solution."""
        domains: dict[str, tuple[NodeId, ...]] = {}
        for name, seeker in self._seekers.items():
            allowed = seeker.nodes
            for bond in self._nodes.bonds.get(name, ()):
                if bond.soft:
                    continue
                places = self._taken(bond)
                if bond.together and (parted := self._parted(seeker, bond, places)):
                    places = parted  # the rule is already broken, so joining any part of it is enough
                else:
                    self._links[name] += [(other, bond) for other in bond.others if other in self._seekers]
                if places:
                    allowed = self._obeying(bond, allowed, places, exempt=seeker.here)
            domains[name] = tuple(node for node in allowed if seeker.fits(node, self._nodes.room))
            self.checks += len(seeker.nodes) + len(self._links[name])
        return domains if self._is_feasible(domains) else None

    def _obeying(
        self, bond: Bond, nodes: Sequence[NodeId], places: Container[object], *, exempt: NodeId
    ) -> tuple[NodeId, ...]:
        """Return those of `nodes` that are `exempt`, or on which a group obeys a bond to partners in `places`."""
        allowed = []
        for node in nodes:
            joins_partner = self._at(node, bond) in places
            if joins_partner is bond.together or node == exempt:
                allowed.append(node)
        return tuple(allowed)

    def _taken(self, bond: Bond) -> frozenset[object]:
        """Return the locations of a bond's other groups that are running and not part of this problem."""
        places = set()
        for other in bond.others:
            node = self._nodes.where.get(other)
            if node is not None and other not in self._seekers:
                places.add(self._at(node, bond))
        return frozenset(places)

    def _parted(self, seeker: Seeker, bond: Bond, taken: frozenset[object]) -> frozenset[object]:
        """Return the current locations of a bond's groups if they are in several places, otherwise an empty set."""
        places = set(taken)
        for name in (seeker.group.name, *bond.others):
            member = self._seekers.get(name)
            if member is not None and member.here != NO_NODE:
                places.add(self._at(member.here, bond))
        return frozenset(places) if len(places) > 1 else frozenset()

    def _at(self, node: NodeId, bond: Bond) -> object:
        return place_of(node, bond, self._nodes)

    def _is_feasible(self, domains: Domains) -> bool:
        """Check quickly that there are enough locations to keep the groups apart, and enough memory in total."""
        if self._is_dead_end(domains):
            return False
        # A running group can stay where it is, so it needs neither a new location nor memory.
        waiting = {name: nodes for name, nodes in domains.items() if self._seekers[name].here == NO_NODE}
        return self._has_enough_places(waiting) and self._has_enough_memory(waiting)

    def _has_enough_places(self, waiting: Domains) -> bool:
        for name, links in self._links.items():
            separating = dict.fromkeys(bond for _, bond in links if not bond.together)
            for bond in separating:
                domains = [waiting[member] for member in (name, *bond.others) if member in waiting]
                places = {self._at(node, bond) for node in chain.from_iterable(domains)}
                if len(places) < len(domains):
                    return False
        return True

    def _has_enough_memory(self, waiting: Domains) -> bool:
        room = self._nodes.room
        needed_mb = 0
        usable: set[NodeId] = set()
        for name, nodes in waiting.items():
            if all(node in room for node in nodes):  # any other node has no limit
                needed_mb += self._seekers[name].group.vm.memory_mb
                usable.update(nodes)
        return needed_mb <= sum(max(0, room[node]) for node in usable)

    def _is_dead_end(self, domains: Domains) -> bool:
        """Return True if a group has no node left, or too many running groups would have to move."""
        if not all(domains.values()):
            return True
        moved = 0
        for name, seeker in self._seekers.items():
            if seeker.here != NO_NODE and seeker.here not in domains[name]:
                moved += 1
        return moved > self._max_moved

    def after(self, branch: _Branch, node: NodeId) -> tuple[Domains, Mapping[NodeId, int]] | None:
        """Return the domains and free memory after placing the branch's group on `node`, or None at a dead end."""
        seeker = self._seekers[branch.group]
        domains = {**branch.domains, branch.group: (node,)}
        self.checks += len(domains)
        for other, bond in self._links[branch.group]:
            if other in branch.open:
                self.checks += len(domains[other])
                # Two running groups may both stay where they are, even if that breaks their rule.
                exempt = self._seekers[other].here if node == seeker.here else NO_NODE
                domains[other] = self._obeying(bond, domains[other], [self._at(node, bond)], exempt=exempt)
        room = branch.room
        need_mb = seeker.needs(node)
        if need_mb and node in room:
            room = {**room, node: room[node] - need_mb}
            for other in branch.open:
                if not self._seekers[other].fits(node, room):
                    domains[other] = tuple(candidate for candidate in domains[other] if candidate != node)
        if self._is_dead_end(domains):
            return None
        return domains, room


class BlockingRules(Value):
    """The rules that prevent a placement; empty if rules are not the cause. `sure` means the search was complete."""

    rules: tuple[str, ...]
    sure: bool

    def describe(self) -> str:
        """Return the rules as the subject of a sentence."""
        limits = "" if self.sure else f" (the search stopped after {MAX_CHECKS} checks)"
        return " and ".join(self.rules) + limits


class PlacementSearch:
    """Runs the leader's searches within a budget of checks per plan.

    An unsolvable problem is remembered and is not searched again until its inputs change. Problems left over when the
    budget runs out therefore get their turn in the next plan.
    """

    def __init__(self, checks: int = MAX_CHECKS) -> None:
        self._budget = self._left = checks
        self._unsolvable: dict[_Key, bool] = {}  # the value is True if the search was complete
        self._blamed: dict[_Key, BlockingRules] = {}
        self._used: set[_Key] = set()

    @property
    def exhausted(self) -> bool:
        """Whether this plan's budget is used up, in which case a failed search proves nothing."""
        return self._left <= 0

    def renew(self) -> None:
        """Reset the budget for a new plan, and forget the results that the last plan did not use."""
        self._unsolvable = {key: seen for key, seen in self._unsolvable.items() if key in self._used}
        self._blamed = {key: names for key, names in self._blamed.items() if key in self._used}
        self._used = set()
        self._left = self._budget

    def find(self, seekers: Sequence[Seeker], nodes: Candidates) -> dict[str, NodeId] | None:
        """Return a node for each group, moving as few running groups as possible, or None if no placement was found."""
        running = sum(seeker.here != NO_NODE for seeker in seekers)
        best = self._any(seekers, nodes, running)
        if best is None:
            return None
        for limit in range(running):
            fewer = self._search(seekers, nodes, limit)
            if fewer is not None:
                return fewer
        return best

    def _any(self, seekers: Sequence[Seeker], nodes: Candidates, running: int) -> dict[str, NodeId] | None:
        """Return any placement. Remember a failure if the search was complete or had the full budget."""
        key = _key(seekers, nodes)
        self._used.add(key)
        if key in self._unsolvable:
            return None
        had_full_budget = self._left == self._budget
        found = self._search(seekers, nodes, running)
        if found is None and (had_full_budget or not self.exhausted):
            self._unsolvable[key] = not self.exhausted
        return found

    def _search(self, seekers: Sequence[Seeker], nodes: Candidates, max_moved: int) -> dict[str, NodeId] | None:
        if self.exhausted:
            return None
        problem = _Constraints(seekers, nodes, max_moved)
        domains = problem.start()
        found = None
        if domains is not None:
            found = self._descend(problem, _Branch(domains, tuple(domains), nodes.room))
        self._left -= problem.checks
        return found

    def _descend(self, problem: _Constraints, first: _Branch) -> dict[str, NodeId] | None:
        branches = [first]
        while branches and problem.checks < self._left:
            branch = branches[-1]
            node = next(branch.nodes, None)
            if node is None:
                branches.pop()
                continue
            after = problem.after(branch, node)
            if after is None:
                continue
            domains, room = after
            if not branch.open:
                return {name: nodes[0] for name, nodes in domains.items()}
            branches.append(_Branch(domains, branch.open, room))
        return None

    def blocking_rules(self, seekers: Sequence[Seeker], nodes: Candidates) -> BlockingRules | None:
        """Return a minimal set of hard rules that prevents a placement, or None if the budget ran out.

        Call this only after `find` has failed.
        """
        key = _key(seekers, nodes)
        self._used.add(key)
        if key in self._blamed:
            return self._blamed[key]
        if self.exhausted:
            return None
        had_full_budget = self._left == self._budget
        running = sum(seeker.here != NO_NODE for seeker in seekers)
        blamed = _hard_rules(seekers, nodes)
        # Drop one rule at a time. If there is still no placement, the other rules are enough to prevent it.
        for name in tuple(blamed):
            others = [rule for rule in blamed if rule != name]
            if self._search(seekers, _bound_by(others, nodes), running) is None and not self.exhausted:
                blamed = others
        cut_off = self._left <= 0
        if cut_off and not had_full_budget:
            return None
        found = BlockingRules(tuple(blamed), not cut_off and self._unsolvable.get(key, True))
        self._blamed[key] = found
        return found


_Key: TypeAlias = tuple[object, ...]


def _key(seekers: Sequence[Seeker], nodes: Candidates) -> _Key:
    """Return a cache key with all inputs of a problem."""
    groups = []
    bonds = []
    partners: dict[str, NodeId] = {}
    for seeker in seekers:
        groups.append((seeker.group.name, seeker.group.vm.memory_mb, seeker.nodes, seeker.here))
        own_bonds = nodes.bonds.get(seeker.group.name, ())
        bonds.append(own_bonds)
        for bond in own_bonds:
            for other in bond.others:
                partners[other] = nodes.where.get(other, NO_NODE)
    needs_memory = any(seeker.group.vm.memory_mb for seeker in seekers)
    room = tuple(nodes.room.items()) if needs_memory else ()
    return tuple(groups), tuple(bonds), tuple(partners.values()), room


def _hard_rules(seekers: Sequence[Seeker], nodes: Candidates) -> list[str]:
    names = []
    for seeker in seekers:
        names += [bond.name for bond in nodes.bonds.get(seeker.group.name, ()) if not bond.soft]
    return list(dict.fromkeys(names))


def _bound_by(rules: Sequence[str], nodes: Candidates) -> Candidates:
    kept = {}
    for name, bonds in nodes.bonds.items():
        kept[name] = tuple(bond for bond in bonds if bond.name in rules)
    return replace(nodes, bonds=kept)
