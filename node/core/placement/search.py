"""Finds places for several groups at once, where placing one after the other leaves none for the last.

Backtracking, and deterministic: the group with the fewest nodes left comes first, and tries them in the order in which
it would like them. The search finds a placement that keeps all hard rules, possible owners and memory wherever there is
one, unless it comes to MOST_LOOKS before; then it says so (`exhausted`), and nothing is known.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final, TypeAlias

from model.cluster.definition import GroupDefinition
from model.cluster.vocabulary import NO_NODE, NodeId
from model.values import value

from .placement import Bond, Candidates, has_memory, place_of

MOST_LOOKS: Final = 100_000
"""How often all searches of one plan may look whether a group fits on a node. That takes some hundredths of a second,
less than a heartbeat may be late."""

Domains: TypeAlias = Mapping[str, tuple[NodeId, ...]]
"""The nodes that are left for each group, best first."""


@value
class Seeker:
    """A group that looks for a node. `nodes`: that may take it, best first. `here`: it runs there, and may stay."""

    group: GroupDefinition
    nodes: tuple[NodeId, ...]
    here: NodeId = NO_NODE

    def needs(self, node: NodeId) -> int:
        """The memory in MB that it takes on a node; what it has where it runs is counted there already."""
        return 0 if node == self.here else self.group.memory_mb

    def fits(self, node: NodeId, room: Mapping[NodeId, int]) -> bool:
        """Whether there is memory enough for it; a node whose memory is not counted always has enough."""
        return has_memory(self.needs(node), node, room)


class _Branch:
    """One step of the search: what is left for whom, and which nodes of the next group have not been tried."""

    __slots__ = ("domains", "group", "nodes", "open", "room")

    def __init__(self, domains: Domains, unplaced: Sequence[str], room: Mapping[NodeId, int]) -> None:
        self.domains = domains
        self.room = room
        self.group = min(unplaced, key=lambda name: len(domains[name]))
        self.open = tuple(name for name in unplaced if name != self.group)
        self.nodes: Iterator[NodeId] = iter(domains[self.group])


class _Problem:
    """Who looks for a node, and what the rules say about each pair of them.

    Where groups that belong together run apart already, whoever is placed joins any of them.
    """

    __slots__ = ("_links", "_most_moved", "_nodes", "_seekers", "looks")

    def __init__(self, seekers: Sequence[Seeker], nodes: Candidates, most_moved: int) -> None:
        self._nodes = nodes
        self._most_moved = most_moved
        self.looks = 0
        self._seekers = {seeker.group.name: seeker for seeker in seekers}
        self._links: dict[str, list[tuple[str, Bond]]] = {name: [] for name in self._seekers}

    def start(self) -> Domains | None:
        """The nodes that are left for each group beside the groups that stay where they are; None when one has none."""
        domains: dict[str, tuple[NodeId, ...]] = {}
        for name, seeker in self._seekers.items():
            left = seeker.nodes
            for bond in self._nodes.bonds.get(name, ()):
                if bond.soft:
                    continue
                taken = self._taken(bond)
                parted = self._parted(seeker, bond, taken) if bond.together else frozenset()
                taken = parted or taken
                if taken:
                    left = tuple(n for n in left if n == seeker.here or (self._at(n, bond) in taken) is bond.together)
                if not parted:
                    self._links[name] += [(other, bond) for other in bond.others if other in self._seekers]
            domains[name] = tuple(n for n in left if seeker.fits(n, self._nodes.room))
            self.looks += len(seeker.nodes) + len(self._links[name])
        return domains if self._may_hold(domains) else None

    def _taken(self, bond: Bond) -> frozenset[object]:
        """Where those other groups of a rule run that are not to be placed."""
        where, seekers = self._nodes.where, self._seekers
        return frozenset(self._at(where[o], bond) for o in bond.others if o in where and o not in seekers)

    def _parted(self, seeker: Seeker, bond: Bond, taken: frozenset[object]) -> frozenset[object]:
        """All places where groups of a rule run now, if there are several."""
        running = (seeker, *(self._seekers[other] for other in bond.others if other in self._seekers))
        places = taken | {self._at(each.here, bond) for each in running if each.here != NO_NODE}
        return places if len(places) > 1 else frozenset()

    def _at(self, node: NodeId, bond: Bond) -> object:
        return place_of(node, bond, self._nodes)

    def _may_hold(self, domains: Domains) -> bool:
        """Whether a placement is possible at a glance: no more groups to keep apart than places, and enough memory."""
        if not all(domains.values()) or not self._few_move(domains):
            return False
        for name, links in self._links.items():
            for bond in dict.fromkeys(bond for _, bond in links if not bond.together):
                apart = [name, *(other for other in bond.others if other in domains)]
                apart = [each for each in apart if self._seekers[each].here == NO_NODE]
                places = {self._at(node, bond) for each in apart for node in domains[each]}
                if len(places) < len(apart):
                    return False
        room = self._nodes.room
        counted = [
            name
            for name, nodes in domains.items()
            if self._seekers[name].here == NO_NODE and all(node in room for node in nodes)
        ]
        offered = {node: max(0, room[node]) for name in counted for node in domains[name]}
        return sum(self._seekers[name].group.memory_mb for name in counted) <= sum(offered.values())

    def _few_move(self, domains: Domains) -> bool:
        moved = sum(s.here != NO_NODE and s.here not in domains[name] for name, s in self._seekers.items())
        return moved <= self._most_moved

    def after(self, branch: _Branch, node: NodeId) -> tuple[Domains, Mapping[NodeId, int]] | None:
        """What is left once the next group is put on a node; None when another one has nothing left."""
        name, domains, room = branch.group, dict(branch.domains), branch.room
        self.looks += len(domains)
        here = self._seekers[name].here
        domains[name] = (node,)
        for other, bond in self._links[name]:
            if other in branch.open:
                self.looks += len(domains[other])
                place, stays = self._at(node, bond), self._seekers[other].here if node == here else NO_NODE
                domains[other] = tuple(
                    n for n in domains[other] if (self._at(n, bond) == place) is bond.together or n == stays
                )
        need = self._seekers[name].needs(node)
        if need and node in room:
            room = {**room, node: room[node] - need}
            for other in branch.open:
                if not self._seekers[other].fits(node, room):
                    domains[other] = tuple(n for n in domains[other] if n != node)
        return (domains, room) if all(domains.values()) and self._few_move(domains) else None


@value
class Unkept:
    """Rules that leave groups without a placement; none where it is not for rules. `sure`: every placement was seen."""

    rules: tuple[str, ...]
    sure: bool


class PlacementSearch:
    """The searches of a leader, and how often those of one plan may still look.

    A problem without an answer is searched once: as long as nothing about it changes, the answer is known. So what is
    left over when a plan has looked MOST_LOOKS times has its turn in the next one.
    """

    __slots__ = ("_blamed", "_hopeless", "_left", "_most", "_used")

    def __init__(self, looks: int = MOST_LOOKS) -> None:
        self._most = self._left = looks
        self._hopeless: dict[_Key, bool] = {}  # whether all placements were seen
        self._blamed: dict[_Key, Unkept] = {}
        self._used: set[_Key] = set()

    @property
    def exhausted(self) -> bool:
        """Whether the bound has ended a search of this plan, so that nothing found does not mean that there is none."""
        return self._left <= 0

    def renew(self) -> None:
        """A new plan begins. What the last one did not ask any more is forgotten."""
        self._hopeless = {key: seen for key, seen in self._hopeless.items() if key in self._used}
        self._blamed = {key: names for key, names in self._blamed.items() if key in self._used}
        self._used = set()
        self._left = self._most

    def find(self, seekers: Sequence[Seeker], nodes: Candidates) -> dict[str, NodeId] | None:
        """A node for each, with as few as possible leaving the one where they run; None when none was found."""
        running = sum(seeker.here != NO_NODE for seeker in seekers)
        best = self._any(seekers, nodes, running)
        for most in range(running if best is not None else 0):
            fewer = self._search(seekers, nodes, most)
            if fewer is not None:
                return fewer
        return best

    def _any(self, seekers: Sequence[Seeker], nodes: Candidates, running: int) -> dict[str, NodeId] | None:
        """Some placement. It is remembered when there is none, and when a search that had all looks of a plan found
        none.
        """
        key = _key(seekers, nodes)
        self._used.add(key)
        if key in self._hopeless:
            return None
        whole = self._left == self._most
        found = self._search(seekers, nodes, running)
        if found is None and (whole or not self.exhausted):
            self._hopeless[key] = not self.exhausted
        return found

    def _search(self, seekers: Sequence[Seeker], nodes: Candidates, most_moved: int) -> dict[str, NodeId] | None:
        if self.exhausted:
            return None
        problem = _Problem(seekers, nodes, most_moved)
        domains = problem.start()
        found = None if domains is None else self._descend(problem, _Branch(domains, tuple(domains), nodes.room))
        self._left -= problem.looks
        return found

    def _descend(self, problem: _Problem, first: _Branch) -> dict[str, NodeId] | None:
        branches = [first]
        while branches and problem.looks < self._left:
            branch = branches[-1]
            node = next(branch.nodes, None)
            if node is None:
                branches.pop()
                continue
            after = problem.after(branch, node)
            if after is None:
                continue
            if not branch.open:
                return {name: left[0] for name, left in after[0].items()}
            branches.append(_Branch(after[0], branch.open, after[1]))
        return None

    def unkept(self, seekers: Sequence[Seeker], nodes: Candidates) -> Unkept | None:
        """Hard rules that together leave no placement, and none of which can be left out; only after `find` has found
        none.

        None: this plan has no looks left for that.
        """
        key = _key(seekers, nodes)
        self._used.add(key)
        if key in self._blamed:
            return self._blamed[key]
        if self.exhausted:
            return None
        whole = self._left == self._most
        running = sum(seeker.here != NO_NODE for seeker in seekers)
        blamed = list(dict.fromkeys(b.name for s in seekers for b in nodes.bonds.get(s.group.name, ()) if not b.soft))
        for name in tuple(blamed):
            others = [each for each in blamed if each != name]
            if self._search(seekers, _bound_by(others, nodes), running) is None and not self.exhausted:
                blamed = others
        cut_off = self._left <= 0
        if cut_off and not whole:
            return None
        found = Unkept(tuple(blamed), not cut_off and self._hopeless.get(key, True))
        self._blamed[key] = found
        return found


_Key: TypeAlias = tuple[object, ...]


def _key(seekers: Sequence[Seeker], nodes: Candidates) -> _Key:
    """All that the answer to a problem depends on."""
    bonds = [nodes.bonds.get(seeker.group.name, ()) for seeker in seekers]
    others = dict.fromkeys(other for each in bonds for bond in each for other in bond.others)
    return (
        tuple((seeker.group.name, seeker.group.memory_mb, seeker.nodes, seeker.here) for seeker in seekers),
        tuple(bonds),
        tuple(nodes.where.get(other, NO_NODE) for other in others),
        tuple(nodes.room.items()) if any(seeker.group.memory_mb for seeker in seekers) else (),
    )


def _bound_by(rules: Sequence[str], nodes: Candidates) -> Candidates:
    bonds = {name: tuple(bond for bond in found if bond.name in rules) for name, found in nodes.bonds.items()}
    return replace(nodes, bonds=bonds)
