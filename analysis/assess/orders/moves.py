"""The steps that the documented rules allow while VMs wait for a host.

- Of the VMs that leave one host at one time, those of higher priority are placed first. Any other order is possible.
- A VM goes to its next preferred owner. Without a list, it may go to any host that `choose` considers, in its own site
  if it can.
- A VM that finds no memory preempts VMs on any host where that makes room, lowest priority first. They then wait for a
  host themselves. A drain preempts nothing.
- A preempted VM holds its memory until it is saved, so the preferred host of another VM may still be full. While a
  preempted VM waits, preferences therefore decide nothing.
- A floating VM may already run on any host that can take it, or be on a lost one. It waits from the first loss, and
  may go anywhere at any time, which covers both.

`placement` in the node's core decides whether a host can take a VM.

A state counts kinds of VMs instead of naming VMs: ten equal VMs that wait for one host have one order, not 10!.
States are never changed, so the search can return to any of them.
"""

from bisect import insort
from collections import Counter
from collections.abc import Hashable, Iterator, Mapping, Sequence
from enum import IntEnum
from functools import cached_property
from itertools import chain
from typing import NamedTuple, TypeAlias

from model.cluster.definition import NodeDefinition, Role
from model.cluster.hardware import lacks_processors, processors_differ
from model.cluster.move_types import leaving_by
from model.cluster.policy import FaultDomain
from model.cluster.properties import resiliency_us, supports_priorities
from model.cluster.vocabulary import NO_NODE, NodeId
from model.values import Value, replace
from node.core.placement.joint_moves import bound
from node.core.placement.placement import (
    SHARED_LIMITS,
    Candidates,
    Obstacle,
    PlacementCause,
    choose,
    eligible,
    has_memory,
    may_preempt,
)

from .numbering import Edge, Label, canonical_numbers
from .placement import HostLoss, Placement, lost_hosts

Kind: TypeAlias = int
"""A set of VMs that placement cannot tell apart. A VM that is bound by a rule is a kind of its own."""


class Need(IntEnum):
    """Why a VM waits for a host."""

    FAILOVER = 0
    DRAIN = 1
    PREEMPTED = 2
    UNPLACED = 3
    """It had no host before the failure, so the failure is survived without it."""


class WaitingVm(NamedTuple):
    """A VM of some kind that waits for a host, and the host that it ran on."""

    kind: Kind
    need: Need
    source: NodeId


class PlacementMove(NamedTuple):
    """One step: a waiting VM goes to `host`, where it preempts `victims`."""

    vm: WaitingVm
    host: NodeId
    victims: tuple[Kind, ...] = ()


class SearchState(Value):
    """The cluster after `stage` losses and some moves. `residents` has the VMs that can still matter, sorted."""

    stage: int
    nodes: Candidates
    residents: Mapping[NodeId, tuple[Kind, ...]]
    waiting: Mapping[WaitingVm, int]

    @property
    def homeless(self) -> list[WaitingVm]:
        """The waiting VMs that must find a host."""
        return [vm for vm in self.waiting if vm.need is not Need.UNPLACED]


def _migrated_vms(placement: Placement) -> dict[str, NodeId]:
    """Return the host of each VM that has booted on another one, and so may use the features of an older processor."""
    booted_on = placement.nodes.booted_on
    return {name: host for name, host in placement.owners().items() if booted_on.get(name, host) != host}


class Moves:
    """The states and moves of one placement and a sequence of losses.

    With `joint`, VMs that have hard rules or possible owners are placed as hvcluster's leader can: together with the
    other VMs, regardless of order and preferences, and by moving their running partners.
    """

    def __init__(self, placement: Placement, losses: Sequence[HostLoss], *, joint: bool = False) -> None:
        self.placement = placement
        self.losses = losses
        self._nodes = placement.nodes
        self._properties = placement.properties
        self.lost = lost_hosts(losses)
        self.survivors = [host for host in self._nodes.groups if host not in self.lost]
        self.processors_differ = processors_differ(tuple(self._nodes.hosts.values()))
        self._migrated = _migrated_vms(placement) if self.processors_differ else {}
        self._host_widths = {host.processors for host in self._nodes.hosts.values()}
        self._floating = [alike[0] for alike in placement.floating]
        displaced: list[Role] = []
        for host in self.lost:
            displaced += placement.running[host]
        displaced += self._floating
        self._at_best = joint
        self.sizes_vary = any(vm.name in placement.restart_mb for vm in self._floating)
        """True if a floating VM may need less memory than it is counted with."""
        self.joint = joint and any(vm.possible or bound(vm.name, self._nodes.bonds) for vm in displaced)
        top = max((*displaced, *placement.unplaced), key=lambda vm: (vm.clustered, vm.policy.priority), default=None)
        self._preempts = supports_priorities(self._properties.profile)
        self._top = top if self._preempts else None  # what this VM cannot preempt, no waiting VM can
        self._kinds: dict[object, Kind] = {}
        self.vms: list[Role] = []
        """One VM of each kind."""
        self._kind_traits: list[Label] = []
        self._numbers: Mapping[Hashable, int] = {}  # of hosts and of `_constraints`, set by `break_ties`
        self._limits: dict[tuple[WaitingVm, int], Candidates] = {}

    def kind_of(self, vm: Role) -> Kind:
        """Return the kind of a VM."""
        traits = self._traits(vm)
        key = traits, self._constraints(vm)
        if key not in self._kinds:
            self._kinds[key] = len(self.vms)
            self.vms.append(vm)
            self._kind_traits.append(traits)
        return self._kinds[key]

    def memory_mb(self, vm: WaitingVm) -> int:
        """Return the memory that a waiting VM needs."""
        return self.vms[vm.kind].vm.memory_mb

    def _total_mb(self, kinds: Sequence[Kind]) -> int:
        return sum(self.vms[kind].vm.memory_mb for kind in kinds)

    def _constraints(self, role: Role) -> Hashable:
        """Return what links a VM to certain hosts or to other VMs."""
        is_singular = role.name in self._nodes.bonds or role.name in self._migrated
        return role.possible, role.preferred, role.vm.iso_hosts, is_singular and role.name

    def _traits(self, role: Role) -> Label:
        """Return what placement knows of a VM, apart from the names of VMs and hosts. The result can be sorted."""
        bonds = sorted((b.soft, b.together, str(b.level), len(b.others)) for b in self._nodes.bonds.get(role.name, ()))
        return (
            role.policy.priority,
            role.vm.memory_mb,
            self._restart_mb(role),
            (len(role.possible), len(role.preferred), len(role.vm.iso_hosts), *bonds),
            resiliency_us(self._properties, role.resiliency_period_ms),
            role.name in self.placement.delayed,
            (self._nodes.storage_site(role), role.policy.site),
            (
                role.vm.network,
                role.vm.processor_compatibility,
                bool(role.resources),
                role.policy.locked_from_moving,
                role.clustered,
            ),
            leaving_by(role.policy, self._properties).name,
            # VMs with different processor counts are alike if the same hosts are too small for them.
            sum(lacks_processors(role.vm.processors, logical) for logical in self._host_widths),
        )

    def _restart_mb(self, role: Role) -> int:
        return self.placement.restart_mb.get(role.name, role.vm.memory_mb)

    def displaced(self, kind: Kind, source: NodeId, loss: HostLoss) -> WaitingVm:
        """Return a VM that has to leave `source`. If that host failed, the VM needs enough memory to boot."""
        if source not in loss.failed:
            return WaitingVm(kind, Need.DRAIN, source)
        return WaitingVm(self.booting(kind), Need.FAILOVER, source)

    def displaced_by(self, loss: HostLoss, state: SearchState) -> Iterator[WaitingVm]:
        """Yield each VM that has to leave one of the lost hosts."""
        for host in loss.hosts:
            for kind in state.residents[host]:
                yield self.displaced(kind, host, loss)

    def floating(self, vm: Role) -> WaitingVm:
        """Return a floating VM as it waits. At best it already runs on its host, and at worst it has to boot."""
        kind = self.kind_of(vm)
        if any(loss.failed for loss in self.losses) and not self._at_best:
            kind = self.booting(kind)
        if any(loss.drained for loss in self.losses):
            return WaitingVm(kind, Need.DRAIN, NO_NODE)
        return WaitingVm(kind, Need.FAILOVER, NO_NODE)

    def booting(self, kind: Kind) -> Kind:
        """Return the kind that a VM becomes when it restarts."""
        role = self.vms[kind]
        need_mb = self._restart_mb(role)
        return (
            kind
            if need_mb == role.vm.memory_mb
            else self.kind_of(replace(role, vm=replace(role.vm, memory_mb=need_mb)))
        )

    def can_preempt(self, vm: WaitingVm) -> bool:
        """Return True if the cluster has a VM that `vm` may preempt."""
        others = chain(self._floating, self.placement.running_vms())
        return self._preempts and any(may_preempt(self.vms[vm.kind], other) for other in others)

    def can_matter(self, vm: Role, host: NodeId) -> bool:
        """Return True if more than the memory of a VM on `host` can affect later moves."""
        return self._is_preemptable(vm) or host in self.lost or vm.name in self._nodes.bonds

    def _is_preemptable(self, vm: Role) -> bool:
        return self._top is not None and may_preempt(self._top, vm)

    def first_state(self, *, survivors: bool = True) -> SearchState:
        """Return the state after the first loss. Without `survivors`, it omits their residents, which is faster."""
        residents = {}
        for host, vms in self.placement.running.items():
            if survivors or host in self.lost:
                kinds = [self.kind_of(vm) for vm in vms if self.can_matter(vm, host)]
                residents[host] = tuple(sorted(kinds))
        waiting = Counter(WaitingVm(self.kind_of(vm), Need.UNPLACED, NO_NODE) for vm in self.placement.unplaced)
        for alike in self.placement.floating:
            waiting[self.floating(alike[0])] += len(alike)
        where = {name: host for name, host in self._nodes.where.items() if name in self._nodes.bonds}
        return self.after_loss(SearchState(0, replace(self._nodes, where=where), residents, waiting))

    def after_loss(self, state: SearchState) -> SearchState:
        """Return the state after the next loss."""
        loss = self.losses[state.stage]
        waiting = Counter(state.waiting)
        waiting.update(self.displaced_by(loss, state))
        nodes = replace(
            state.nodes,
            groups={host: count for host, count in state.nodes.groups.items() if host not in loss.hosts},
            where={name: host for name, host in state.nodes.where.items() if host not in loss.hosts},
        )
        state = SearchState(state.stage + 1, nodes, {**state.residents, **dict.fromkeys(loss.hosts, ())}, waiting)
        return self._with_partners_lifted(state) if self.joint else state

    def _with_partners_lifted(self, state: SearchState) -> SearchState:
        """Let the running VMs that share a hard rule with a waiting VM wait too, so that they can go elsewhere."""
        partners: set[str] = set()
        for vm in state.waiting:
            partners.update(bound(self.vms[vm.kind].name, self._nodes.bonds))
        for host in state.nodes.groups:
            lifted = []
            for kind in state.residents[host]:
                resident = self.vms[kind]
                is_held = resident.policy.locked_from_moving or self.placement.fails_to_migrate(resident)
                if resident.name in partners and not is_held:
                    lifted.append(kind)
            state = self._evicted(state, host, lifted)
        return state

    def after(self, state: SearchState, move: PlacementMove) -> SearchState:
        """Return the state after a move."""
        host = move.host
        role = self.vms[move.vm.kind]
        state = self._evicted(state, host, move.victims)
        waiting = dict(state.waiting)
        waiting[move.vm] -= 1
        if not waiting[move.vm]:
            del waiting[move.vm]
        here = list(state.residents[host])
        if self.can_matter(role, host):
            insort(here, move.vm.kind)
        where = state.nodes.where
        if role.name in self._nodes.bonds:  # only rules ask where a VM runs
            where = {**where, role.name: host}
        nodes = replace(state.nodes, room=_with_room(state.nodes, host, -role.vm.memory_mb), where=where)
        return SearchState(state.stage, nodes, {**state.residents, host: tuple(here)}, waiting)

    def _evicted(self, state: SearchState, host: NodeId, kinds: Sequence[Kind]) -> SearchState:
        """Return the state in which these residents of `host` have stopped, and wait as preempted VMs."""
        if not kinds:
            return state
        where = dict(state.nodes.where)
        staying = list(state.residents[host])
        waiting = Counter(state.waiting)
        for kind in kinds:
            where.pop(self.vms[kind].name, None)
            staying.remove(kind)
            waiting[WaitingVm(kind, Need.PREEMPTED, NO_NODE)] += 1
        room = _with_room(state.nodes, host, self._total_mb(kinds))
        nodes = replace(state.nodes, room=room, where=where)
        return SearchState(state.stage, nodes, {**state.residents, host: tuple(staying)}, waiting)

    # Which VM is next

    def precedes(self, one: WaitingVm, other: WaitingVm) -> bool:
        """Return True if `one` is placed before `other`, provided that it finds a host."""
        first = self.vms[one.kind]
        second = self.vms[other.kind]
        if self.joint or not self._preempts or first.policy.priority <= second.policy.priority:
            return False
        if one.source != other.source or one.source == NO_NODE or first.name in self.placement.delayed:
            return False
        if one.need is Need.DRAIN:
            return True
        # A VM with a shorter resiliency period fails over earlier, whatever its priority.
        first_wait_us = resiliency_us(self._properties, first.resiliency_period_ms)
        second_wait_us = resiliency_us(self._properties, second.resiliency_period_ms)
        return first_wait_us <= second_wait_us

    def choices(self, state: SearchState) -> dict[WaitingVm, tuple[NodeId, ...]]:
        """Return the VMs that can be placed next, each with its hosts. On a host that lacks memory, it preempts."""
        found: dict[WaitingVm, tuple[NodeId, ...]] = {}
        for vm in sorted(state.waiting, key=lambda vm: -self.vms[vm.kind].policy.priority):
            if any(self.precedes(other, vm) for other in found):
                continue
            if hosts := self._hosts(state, vm):
                found[vm] = hosts
        return found

    # Where it can go

    def able(self, state: SearchState, vm: WaitingVm, ignore: tuple[Obstacle, ...] = ()) -> tuple[NodeId, ...]:
        """Return the hosts that can take a VM now, whether or not they are preferred."""
        return eligible(self.vms[vm.kind], NO_NODE, self._view(state, vm), leave=False, ignore=ignore)

    def _hosts(self, state: SearchState, vm: WaitingVm) -> tuple[NodeId, ...]:
        definition = self.vms[vm.kind]
        if self.joint or vm.source == NO_NODE or any(other.need is Need.PREEMPTED for other in state.waiting):
            hosts = self.able(state, vm)
        else:
            why = PlacementCause.MOVE if vm.need is Need.DRAIN else PlacementCause.NODE_FAILURE
            choice = choose(definition, vm.source, why, self._view(state, vm), leave=True)
            if choice and definition.preferred and (vm.need is Need.FAILOVER or choice.owner in definition.preferred):
                return (choice.owner,)
            hosts = choice.candidates if choice else ()
            site = self._nodes.storage_site(definition)
            if choice and site not in ("", self._nodes.site_of(choice.owner)):
                hosts = self.able(state, vm)  # its volume may get a coordinator in any other site
        if hosts or vm.need is Need.DRAIN:
            return hosts
        full = self.able(state, vm, (Obstacle.MEMORY,))
        return tuple(host for host in full if next(self.victims(state, vm, host), None) is not None)

    def is_hopeless(self, state: SearchState, vm: WaitingVm) -> bool:
        """Return True if no host could take a VM, even after every VM that can be preempted had left."""
        if self.able(state, vm):
            return False
        if self._top is None or all(other.need is Need.DRAIN for other in state.waiting):
            return True
        for host in self.able(state, vm, SHARED_LIMITS):
            preemptable = [kind for kind in state.residents[host] if self._is_preemptable(self.vms[kind])]
            room = _with_room(state.nodes, host, self._total_mb(preemptable))
            if has_memory(self.memory_mb(vm), host, room):
                return False
        return True

    def _view(self, state: SearchState, vm: WaitingVm) -> Candidates:
        """Return the hosts as they appear to one VM: without those that could never take it."""
        if (vm, state.stage) not in self._limits:
            definition = self.vms[vm.kind]
            nodes = replace(state.nodes, booted_on={})
            migrates = vm.need is Need.DRAIN and vm.source != NO_NODE and not definition.resources
            if migrates and self.processors_differ:
                has_stayed = self._migrated.get(definition.name) == vm.source
                booted_on = self._nodes.booted_on[definition.name] if has_stayed else vm.source
                nodes = replace(nodes, booted_on={definition.name: booted_on})
                nodes = nodes.for_move(leaving_by(definition.policy, self._properties))
            hosts = eligible(definition, NO_NODE, nodes, leave=False, ignore=SHARED_LIMITS)
            # Only the preference for the same site is documented, not that for the same rack.
            places = {**nodes.places, vm.source: nodes.places.get(vm.source, ())[:1]}
            groups = dict.fromkeys(hosts, 0)
            self._limits[vm, state.stage] = replace(nodes, groups=groups, places=places, booted_on={})
        view = self._limits[vm, state.stage]
        return Candidates(
            view.groups, state.nodes.where, view.bonds, view.places, state.nodes.room, volume_sites=view.volume_sites
        )

    def victims(self, state: SearchState, vm: WaitingVm, host: NodeId) -> Iterator[tuple[Kind, ...]]:
        """Yield each set of VMs whose preemption makes room for `vm`, largest first. It is empty if there is room."""
        mine = self.vms[vm.kind]
        short_mb = mine.vm.memory_mb - state.nodes.room.get(host, mine.vm.memory_mb)
        if short_mb <= 0:
            yield ()
            return
        if not self._preempts:
            return
        by_priority: dict[int, list[Kind]] = {}
        for kind, count in Counter(state.residents[host]).items():
            resident = self.vms[kind]
            if may_preempt(mine, resident):
                by_priority.setdefault(resident.policy.priority, []).extend([kind] * count)
        # All VMs of one priority go before any of the next, so there is a choice only within the last priority.
        taken: list[Kind] = []
        for priority in sorted(by_priority):
            kinds = sorted(by_priority[priority], key=self._kind_rank, reverse=True)
            freed_mb = self._total_mb(kinds)
            if freed_mb >= short_mb:
                for subset in self._enough(kinds, short_mb):
                    yield (*taken, *subset)
                return
            taken += kinds
            short_mb -= freed_mb

    def _enough(self, kinds: Sequence[Kind], short_mb: int) -> Iterator[tuple[Kind, ...]]:
        """Yield the subsets of `kinds` (sorted, largest first) that free `short_mb`, but not without their largest."""
        sizes = [self.vms[kind].vm.memory_mb for kind in kinds]
        stack: list[tuple[tuple[int, ...], int]] = []  # positions in `kinds`, and the memory that those VMs free

        def push_extensions(chosen: tuple[int, ...], freed_mb: int, start: int) -> None:
            for at in reversed(range(start, len(kinds))):
                repeats_kind = at > start and kinds[at] == kinds[at - 1]
                if not repeats_kind:
                    stack.append(((*chosen, at), freed_mb + sizes[at]))

        push_extensions((), freed_mb=0, start=0)
        while stack:
            chosen, freed_mb = stack.pop()
            start = chosen[-1] + 1
            largest_is_needless = freed_mb - sizes[chosen[0]] >= short_mb
            if largest_is_needless or freed_mb + sum(sizes[start:]) < short_mb:
                continue
            if freed_mb >= short_mb:
                yield tuple(kinds[at] for at in chosen)
            push_extensions(chosen, freed_mb, start)

    # Symmetry

    @cached_property
    def _host_labels(self) -> Mapping[NodeId, object]:
        """Equal labels for hosts that only their memory and residents tell apart. Use it after `first_state`."""
        unique = set(self.lost)
        for role in self.vms:
            unique.update(role.possible, role.vm.iso_hosts)
        if self._host_ids_matter():
            unique.update(self._nodes.hosts)
        labels: dict[NodeId, object] = {}
        for host, node in self._nodes.hosts.items():
            labels[host] = host if host in unique else (node.place, _hardware_of(node))
        return labels

    def _host_ids_matter(self) -> bool:
        """Return True if a VM has preferred owners, because the other hosts follow those in the order of their ids."""
        return any(vm.preferred for vm in self.vms)

    def host_key(self, state: SearchState, host: NodeId) -> object:
        """Return a value that is equal for hosts that are interchangeable in this state."""
        return self._host_labels[host], state.nodes.room.get(host), state.residents[host]

    def key(self, state: SearchState) -> object:
        """Return a value that is equal for states that differ only by interchangeable hosts."""
        hosts = Counter(self.host_key(state, host) for host in state.nodes.groups)
        return state.stage, frozenset(state.waiting.items()), frozenset(hosts.items())

    # Sort keys

    def rank(self, vm: WaitingVm) -> Label:
        """Return a sort key for a waiting VM, by priority and then by size."""
        return *self._kind_rank(vm.kind), vm.need, self.host_rank(vm.source)

    def _kind_rank(self, kind: Kind) -> Label:
        return self._kind_traits[kind], self._numbers.get(self._constraints(self.vms[kind]), 0)

    def host_rank(self, host: NodeId) -> int:
        """Return a sort key for a host."""
        return self._numbers.get(host, 0)

    def break_ties(self, first: SearchState) -> None:
        """Make the sort keys distinct. A search may stop early, so its order must not follow the lab file."""
        # Hosts, fault domains, constraints and rules form a graph, which is numbered by its structure alone.
        nodes = first.nodes
        by_id = self._host_ids_matter()
        constraints = [self._constraints(role) for role in self.vms]
        colours: dict[Hashable, Label] = {NO_NODE: ("no host",)}
        edges: list[Edge] = []
        for host, node in nodes.hosts.items():
            losses = [(host in loss.failed, host in loss.drained) for loss in self.losses]
            devices = repr(_hardware_of(node))
            host_id = host if by_id else 0
            colours[host] = ("host", host_id, host in nodes.groups, losses, nodes.room.get(host, -1), devices)
            for level in FaultDomain:
                if domain := level.of(node.place):
                    colours[level, domain] = ("domain", level.value)
                    edges.append((host, ("is in",), (level, domain)))
        for host, kinds in first.residents.items():
            for kind, count in Counter(kinds).items():
                edges.append((host, ("runs", self._kind_traits[kind], count), constraints[kind]))
        for (kind, need, source), count in first.waiting.items():
            edges.append((source, ("waits", self._kind_traits[kind], need, count), constraints[kind]))
        for vertex, role in dict(zip(constraints, self.vms, strict=True)).items():
            colours[vertex] = "constraints", role.preferred
            edges += ((vertex, ("may run on",), host) for host in role.possible)
            edges += ((vertex, ("has its ISO file on",), host) for host in role.vm.iso_hosts)
            for bond in nodes.bonds.get(role.name, ()):
                colours[bond.name] = "rule", bond.soft, bond.together, str(bond.level)
                edges.append((vertex, ("obeys",), bond.name))
        self._numbers = canonical_numbers(colours, edges)


def _hardware_of(host: NodeDefinition) -> Hashable:
    return host.processor_vendor, host.processor_generation, host.missing_switches, host.processors


def _with_room(nodes: Candidates, host: NodeId, freed_mb: int) -> Mapping[NodeId, int]:
    return {**nodes.room, host: nodes.room[host] + freed_mb} if host in nodes.room else nodes.room
