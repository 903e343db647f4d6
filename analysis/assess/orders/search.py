"""Searches the orders of placement for one that leaves a VM without a host, or for one that places every VM.

The search goes depth first through the states of `moves`. When no VM can move, the next loss happens, and after the
last loss the order is complete. The moves most likely to reach the goal come first: those that waste memory for a bad
order, and the tightest fit for a good one.

Invariant: a state is skipped only if an equivalent one has been visited, or if it cannot lead to the goal. So None
means that no such order exists. A search that reaches its limit raises TooManyOrders instead.

Example: host A has 8 GB free and host B has 4 GB, and VMs of 8 GB and 4 GB wait. "4 GB to A" is a bad order, because
the large VM then fits nowhere. "8 GB to A, 4 GB to B" is a good one. Both exist, so survival depends on placement.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import chain, product
from math import inf
from typing import Final, TypeAlias

from model.cluster.definition import Role
from model.cluster.vocabulary import NO_NODE, NodeId
from model.values import replace
from node.core.placement.placement import Candidates

from .bound import endangered, lacks_memory, pending
from .moves import Kind, Moves, Need, PlacementMove, SearchState, WaitingVm
from .placement import HostLoss, Placement

MAX_EFFORT: Final = 12_000
"""A search visits two states for each displaced VM, and in addition this many divided by the number of hosts."""
MAX_FLOATING: Final = 200
"""With more floating VMs than this, only arithmetic is used, because each of them is a step of every order."""

_Ranked: TypeAlias = Callable[[SearchState], Iterator[PlacementMove] | None]
"""Returns the moves of a state, the most promising first, or None if the state cannot lead to the goal."""


class TooManyOrders(Exception):
    """The search reached its limit without an answer."""


@dataclass(frozen=True, slots=True)
class SearchStep:
    """A VM goes to `host` and preempts `victims` there. If `host` is NO_NODE, the VM is left without a host."""

    vm: Role
    need: Need
    host: NodeId
    victims: tuple[Role, ...] = ()


@dataclass(frozen=True)
class Order:
    """A sequence of steps, and the hosts after it. The VMs that are left without a host come last."""

    steps: tuple[SearchStep, ...]
    nodes: Candidates

    @cached_property
    def preempted(self) -> dict[str, str]:
        """The name of each preempted VM, with that of the VM that preempted it."""
        return {victim.name: step.vm.name for step in self.steps for victim in step.victims}


def never_short(placement: Placement, losses: Sequence[HostLoss]) -> bool:
    """Return True if arithmetic alone shows that every displaced VM finds a free host."""
    moves = Moves(placement, losses)
    return endangered(moves, moves.first_state(survivors=False)) is None


def always_fits(placement: Placement, losses: Sequence[HostLoss], max_states: int | None = None) -> bool:
    """Return True if every displaced VM finds a host, in every order and with every choice. Raises TooManyOrders."""
    moves = Moves(placement, losses)
    if lacks_memory(moves, moves.first_state(survivors=False)):
        return False
    return bad_order(placement, losses, max_states) is None


def bad_order(placement: Placement, losses: Sequence[HostLoss], max_states: int | None = None) -> Order | None:
    """Return an order that leaves a VM without a host, or None if there is none. Raises TooManyOrders."""
    if never_short(placement, losses):
        return None
    moves = Moves(placement, losses)
    found = _search(moves, lambda state: _wasteful_first(moves, state), placed_all=False, max_states=max_states)
    if found is None and moves.sizes_vary:  # the search has tried only one size of each VM
        raise TooManyOrders
    return found


def good_order(placement: Placement, losses: Sequence[HostLoss]) -> Order | None:
    """Return an order or a joint placement that finds a host for every VM, or None. Raises TooManyOrders."""
    moves = Moves(placement, losses, joint=True)
    if lacks_memory(moves, moves.first_state(survivors=moves.joint)):
        return None
    return _search(moves, lambda state: _tightest_first(moves, state), placed_all=True)


def _search(moves: Moves, ranked: _Ranked, *, placed_all: bool, max_states: int | None = None) -> Order | None:
    """Search depth first for an order that ends with all VMs placed or not, as wanted."""
    if sum(map(len, moves.placement.floating)) > MAX_FLOATING:
        raise TooManyOrders
    first = moves.first_state()
    moves.break_ties(first)
    extra = MAX_EFFORT // len(first.residents) if max_states is None else max_states
    limit = extra + 2 * pending(moves, first).total()
    seen: set[object] = set()
    path: list[PlacementMove | None] = []  # None stands for the next loss
    stack: list[Iterator[tuple[PlacementMove | None, SearchState]]] = [iter([(None, first)])]
    while stack:
        found = next(stack[-1], None)
        if found is None:
            stack.pop()
            continue
        last_move, state = found
        del path[len(stack) - 1 :]  # the moves of the branch that the search has backed out of
        path.append(last_move)
        key = moves.key(state)
        if key in seen:
            continue
        seen.add(key)
        if len(seen) > limit:
            raise TooManyOrders
        if (options := ranked(state)) is None:
            continue
        if (move := next(options, None)) is not None:
            stack.append(_successors(moves, state, move, options))
        elif state.stage < len(moves.losses):
            stack.append(iter([(None, moves.after_loss(state))]))
        elif placed_all == (not state.homeless):
            return Order(_with_names(moves, path, state), replace(state.nodes, booted_on={}))
    return None


def _successors(
    moves: Moves, state: SearchState, first: PlacementMove, others: Iterator[PlacementMove]
) -> Iterator[tuple[PlacementMove, SearchState]]:
    yield first, moves.after(state, first)
    for move in others:
        yield move, moves.after(state, move)


def _distinct_hosts(moves: Moves, state: SearchState, choices: dict[WaitingVm, tuple[NodeId, ...]]) -> list[NodeId]:
    """Return one of each set of interchangeable hosts, the fullest first."""
    hosts = sorted(set(chain.from_iterable(choices.values())), key=moves.host_rank)
    distinct = {moves.host_key(state, host): host for host in hosts}
    return sorted(distinct.values(), key=lambda host: state.nodes.room.get(host, inf))


def _wasteful_first(moves: Moves, state: SearchState) -> Iterator[PlacementMove] | None:
    """Rank the moves by how cheaply they take a host away from an endangered VM."""
    target = endangered(moves, state)
    if target is None:
        return None
    choices = moves.choices(state)
    return _moves_of(moves, state, choices, _against(target, moves, state, choices))


def _against(
    target: WaitingVm, moves: Moves, state: SearchState, choices: dict[WaitingVm, tuple[NodeId, ...]]
) -> Iterator[tuple[WaitingVm, NodeId]]:
    """Yield each VM with each host, beginning with the pairs that do most to shut `target` out."""
    if not choices:
        return
    open_to_target = set(moves.able(state, target))
    hosts = sorted(_distinct_hosts(moves, state, choices), key=lambda host: host not in open_to_target)
    vms = sorted(choices, key=moves.rank)
    vms.sort(key=moves.memory_mb)
    smallest_mb = moves.memory_mb(vms[0])
    # If several VMs like the target wait, they can shut each other out. Only the last of them is held back.
    target_goes_last = target in choices and state.waiting[target] == 1
    if target_goes_last:
        vms.remove(target)
    for host in hosts:
        spare_mb = state.nodes.room.get(host, inf) - moves.memory_mb(target)
        split = bisect_right(vms, spare_mb, key=moves.memory_mb)
        leaving_open = vms[:split]
        closing = vms[split:]
        closes_narrowly = closing and moves.memory_mb(closing[0]) <= spare_mb + smallest_mb
        if closes_narrowly:
            yield closing.pop(0), host
        for vm in chain(reversed(leaving_open), closing):
            yield vm, host
    if target_goes_last:
        for host in hosts:
            yield target, host


def _tightest_first(moves: Moves, state: SearchState) -> Iterator[PlacementMove] | None:
    """Rank the moves as best-fit decreasing does."""
    choices = moves.choices(state)
    if state.stage == len(moves.losses) and any(moves.is_hopeless(state, vm) for vm in state.homeless):
        return None
    vms = sorted(choices, key=moves.rank, reverse=True)
    vms.sort(key=lambda vm: (vm.need is Need.UNPLACED, len(choices[vm]) > 1, -moves.memory_mb(vm)))
    hosts = sorted(_distinct_hosts(moves, state, choices), key=lambda host: host in moves.lost)
    return _moves_of(moves, state, choices, product(vms, hosts))


def _moves_of(
    moves: Moves,
    state: SearchState,
    choices: dict[WaitingVm, tuple[NodeId, ...]],
    pairs: Iterable[tuple[WaitingVm, NodeId]],
) -> Iterator[PlacementMove]:
    for vm, host in pairs:
        if host in choices[vm]:
            for victims in moves.victims(state, vm, host):
                yield PlacementMove(vm, host, victims)


def _with_names(moves: Moves, path: Sequence[PlacementMove | None], last: SearchState) -> tuple[SearchStep, ...]:
    """Return the steps of a path with a real VM for each kind, followed by the VMs that are left without a host."""
    vms = _NamedVms(moves)
    losses = iter(moves.losses)
    steps = []
    for move in path:
        if move is None:
            vms.lose(next(losses))
        else:
            steps.append(vms.place(move))
    for homeless in last.homeless:
        steps += [SearchStep(vm, homeless.need, NO_NODE) for vm in vms.waiting[homeless]]
    return tuple(steps)


class _NamedVms:
    """Follows individual VMs along a path. The search knows only their kinds."""

    def __init__(self, moves: Moves) -> None:
        self._moves = moves
        self._running: dict[NodeId, dict[Kind, list[Role]]] = defaultdict(lambda: defaultdict(list))
        self.waiting: dict[WaitingVm, list[Role]] = defaultdict(list)
        for host, vms in moves.placement.running.items():
            for vm in vms:
                self._running[host][moves.kind_of(vm)].append(vm)
        for vm in moves.placement.unplaced:
            self.waiting[WaitingVm(moves.kind_of(vm), Need.UNPLACED, NO_NODE)].append(vm)
        for alike in moves.placement.floating:
            self.waiting[moves.floating(alike[0])] += alike

    def lose(self, loss: HostLoss) -> None:
        """Let the VMs of the lost hosts wait, with the memory that they need on their next host."""
        for host in sorted(loss.hosts):
            for kind, vms in self._running.pop(host, {}).items():
                displaced = self._moves.displaced(kind, host, loss)
                need_mb = self._moves.memory_mb(displaced)
                self.waiting[displaced] += [replace(vm, vm=replace(vm.vm, memory_mb=need_mb)) for vm in vms]

    def place(self, move: PlacementMove) -> SearchStep:
        """Make a move with the first VM of each kind that it involves, and return the step."""
        residents = self._running[move.host]
        victims = []
        for kind in move.victims:
            victim = residents[kind].pop(0)
            victims.append(victim)
            self.waiting[WaitingVm(kind, Need.PREEMPTED, NO_NODE)].append(victim)
        queue = self.waiting[move.vm]
        # A joint placement also moves running partners. Those are in no queue, but each is a kind of its own.
        vm = queue.pop(0) if queue else self._moves.vms[move.vm.kind]
        residents[move.vm.kind].append(vm)
        return SearchStep(vm, move.vm.need, move.host, tuple(victims))
