"""The changes that might help if VMs stay down for lack of memory: moves, priorities, more memory and more hosts."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import chain
from itertools import count as count_from
from math import ceil
from typing import Any, Final

from model.cluster.host_rules import default_reserve_mb
from model.cluster.policy import Priority
from model.cluster.properties import supports_priorities
from model.cluster.vocabulary import MAX_NODES, NodeId
from model.formats.counts import count
from model.formats.toml_cluster import MAX_MEMORY_MB
from model.formats.toml_groups import to_toml
from model.formats.wording import format_memory, listed
from model.lab.lab import Lab, LabNode, LabVm
from model.values import replace

from . import engine
from .changes import Change, Effort, LabEdit, Problem, group_edits, table_edits, with_groups
from .cmdlets import get_group, quote
from .move_plan import PlannedMigration, plan_moves
from .result import FailureKind

RESERVE: Final = 0.1
"""The share of memory that advised hardware leaves free after the failures that it is meant for."""
MIN_STEP_MB: Final = 256
MAX_STEP_MB: Final = 64 * 1024
"""The limits of the step in which more memory is advised."""
HOST_COUNTS_TRIED: Final = 4
MAX_RAISED: Final = 8
"""How many VMs may be given high priority. If many have it, it no longer orders them."""


def move_vms(problem: Problem) -> Iterator[Change]:
    """If the hosts have enough memory in total, move VMs until the free memory is where a failover needs it."""
    lab = problem.lab
    failures = _failures_to_plan_for(problem)
    if not failures:
        return
    placed = engine.placed(lab)
    moves = plan_moves(placed, failures)
    owners = {vm.name: target for vm, target in moves}
    # A VM without an owner in the lab file would make way for the moved ones, so the edit fixes it where it is.
    unowned = {vm.name for vm in lab.vms if vm.role.owner is None or vm.owner_assumed}
    for vm in placed.vms:
        if vm.name in unowned and vm.role.owner is not None:
            owners.setdefault(vm.name, vm.role.owner)
    if not owners:
        return

    names = {node.id: node.name for node in lab.nodes}
    if moves:
        destinations = [f"{vm.name} to {names[target]}" for vm, target in moves]
        title = f"Move {listed(destinations)}"
    else:
        title = f"Keep {listed([*owners])} on the hosts that the edit names"
        moves = tuple(PlannedMigration(vm, owners[vm.name]) for vm in lab.vms if vm.name in owners)
    change = Change(
        title,
        "The hosts have enough free memory in total, but not in gaps that are sure to fit every VM.",
        Effort.SETTING,
        tuple(
            f"{get_group(vm.name)} | Move-ClusterVirtualMachineRole -Node {quote(names[target])}"
            for vm, target in moves
        ),
        group_edits(lab, {name: {"owner": names[host]} for name, host in owners.items()}),
        with_groups(lab, {name: {"owner": host} for name, host in owners.items()}),
        "This lasts only while the VMs stay where they are. A failover or a drain can undo it.",
    )
    yield _without_balancer(change) if engine.Assessor(change.lab).balancer_moves else change


def _without_balancer(change: Change) -> Change:
    """Return a change of placement that also turns off the load balancer, which would undo it."""
    lab = change.lab
    return replace(
        change,
        title=f"{change.title}, and turn off the load balancer",
        cmdlets=("(Get-Cluster).AutoBalancerMode = 0", *change.cmdlets),
        edits=(LabEdit("[properties]", {"AutoBalancerMode": 0}), *change.edits),
        lab=replace(lab, properties=replace(lab.properties, auto_balancer_mode=0)),
        trade_off=f"{change.trade_off} A busy host is no longer relieved of VMs.",
    )


def _failures_to_plan_for(problem: Problem) -> list[set[NodeId]]:
    """Return the lost hosts of each failure that a plan of moves must consider, or none if moves cannot help."""
    all_hosts = {node.id for node in problem.hosts}
    curable = []
    for survivors in problem.survivors:
        if _shortfall_mb(problem.lab, survivors) <= 0:
            surviving = {node.id for node in survivors}
            curable.append(all_hosts - surviving)
    if not curable:
        return []
    single_hosts = [{host} for host in sorted(all_hosts)]  # the moves must not make any of these worse
    return single_hosts + curable


def largest_first(problem: Problem) -> Iterator[Change]:
    """If the hosts have enough memory in total, give high priority to the VMs that need the large gaps."""
    lab = problem.lab
    fits = any(_shortfall_mb(lab, hosts) <= 0 for hosts in problem.survivors)
    if not fits or not supports_priorities(lab.properties.profile):
        return
    for vms in _sets_to_raise(problem):
        yield Change(
            f"Raise the priority of {listed([vm.name for vm in vms])} to high",
            "The hosts have enough memory in total, but VMs that are placed earlier can take the large gaps. "
            "No drain, failover or load balancer undoes a priority.",
            Effort.SETTING,
            tuple(f"({get_group(vm.name)}).Priority = {Priority.HIGH.value}" for vm in vms),
            group_edits(lab, {vm.name: {"priority": to_toml(Priority.HIGH)} for vm in vms}),
            with_groups(lab, {vm.name: {"policy": replace(vm.role.policy, priority=Priority.HIGH)} for vm in vms}),
            "If memory is short, the cluster stops VMs of lower priority to make room for one of high priority.",
        )


def _sets_to_raise(problem: Problem) -> list[list[LabVm]]:
    """Return sets of VMs, smallest first: those that did not fit, and all VMs from each size upwards.

    The VMs that did not fit are those of one bad order, so others of their size may be next. A VM of low priority keeps
    it, because someone has decided that it matters less.
    """
    medium = [vm for vm in problem.lab.vms if vm.role.policy.priority is Priority.MEDIUM and vm.role.clustered]
    down = [vm for vm in medium if vm.name in problem.vms]
    if not down:
        return []
    sets = [down]
    sizes_mb = sorted({vm.restart_memory_mb for vm in medium}, reverse=True)
    for size_mb in sizes_mb[:MAX_RAISED]:
        large = [vm for vm in medium if vm.restart_memory_mb >= size_mb]
        if large != down and any(vm.name in problem.vms for vm in large):
            sets.append(large)
    limit = min(MAX_RAISED, len(problem.lab.vms) - 1)
    return sorted((vms for vms in sets if len(vms) <= limit), key=len)


def _needed_mb(lab: Lab, hosts: Sequence[LabNode]) -> int:
    """Return the memory that all VMs need on `hosts`. Those from other hosts need enough to restart."""
    staying = {node.id for node in hosts}
    needed_mb = 0
    for vm in lab.vms:
        if vm.role.policy.priority is not Priority.NO_AUTO_START:
            needed_mb += vm.role.vm.memory_mb if vm.role.owner in staying else vm.restart_memory_mb
    return needed_mb


def _offered_mb(hosts: Sequence[LabNode]) -> int:
    return sum(node.vm_memory_mb or MAX_MEMORY_MB for node in hosts)


def _shortfall_mb(lab: Lab, hosts: Sequence[LabNode]) -> int:
    return _needed_mb(lab, hosts) - _offered_mb(hosts)


def _explain_shortfall(problem: Problem) -> str:
    lab = problem.lab
    hosts = max(problem.survivors, key=lambda hosts: _shortfall_mb(lab, hosts), default=())
    text = "The remaining hosts have enough memory in total, but not in gaps that are sure to fit every VM."
    if hosts and _shortfall_mb(lab, hosts) > 0:
        needed = format_memory(_needed_mb(lab, hosts))
        offered = format_memory(_offered_mb(hosts))
        text = f"The VMs need {needed}, but in the worst case the remaining hosts offer {offered}."
    text += f" The advised size allows for the worst order of placement, and for a reserve of at least {RESERVE:.0%}."
    if problem.groups and all(group.policy.priority is Priority.LOW for group in problem.groups):
        text += " The VMs that stay down have low priority; if they can wait for the repair, skip this step."
    elif len(lab.vms) > 1 and len({vm.role.policy.priority for vm in lab.vms}) == 1:
        text += " All VMs have the same priority, so chance decides which stay down. Meanwhile, lower it for some."
    return text


def _with_memory(lab: Lab, memory: Mapping[str, int]) -> Lab:
    def resized(node: LabNode) -> LabNode:
        size = memory.get(node.name, node.memory_mb)
        reserve = default_reserve_mb(size) if node.reserve_assumed else node.memory_reserve_mb
        return replace(node, memory_mb=size, memory_reserve_mb=reserve)

    return replace(lab, nodes=tuple(map(resized, lab.nodes)))


def more_memory(problem: Problem) -> Iterator[Change]:
    """Add memory to the surviving hosts in round steps, from what the totals require to what is certain to fit."""
    lab = problem.lab
    surviving = {node.id for node in chain.from_iterable(problem.survivors)}
    nodes = [node for node in problem.hosts if node.memory_mb and node.id in surviving]
    if not nodes or not problem.groups:
        return
    where = "each host" if len(nodes) == len(problem.hosts) else listed([node.name for node in nodes])
    why = _explain_shortfall(problem)
    for extra_mb in _amounts_to_add_mb(problem, nodes):
        memory = {}
        usable = {}
        for node in nodes:
            new_mb = min(node.memory_mb + extra_mb, MAX_MEMORY_MB)
            memory[node.name] = new_mb
            usable[node.name] = max(node.memory_mb, int(new_mb * (1 - RESERVE)))
        yield Change(
            f"Add {format_memory(extra_mb)} of memory to {where}",
            why,
            Effort.UPGRADE,
            (),
            table_edits({name: {"memory_mb": size} for name, size in memory.items()}, lambda _: "[[node]]"),
            _with_memory(lab, memory),
            without_reserve=_with_memory(lab, usable),
        )


def _amounts_to_add_mb(problem: Problem, nodes: Sequence[LabNode]) -> Iterator[int]:
    """Yield increasing amounts of memory to add to each of `nodes`."""
    lab = problem.lab
    sizes_mb = [node.memory_mb for node in nodes]
    smallest_mb = min(sizes_mb)
    largest_mb = max(sizes_mb)
    short_per_host_mb = 0.0
    for hosts in problem.survivors:
        short_per_host_mb = max(short_per_host_mb, _shortfall_mb(lab, hosts) / len(hosts))
    affected_mb = sum(vm.restart_memory_mb for vm in lab.vms if vm.name in problem.vms)
    min_extra_mb = (smallest_mb + short_per_host_mb) / (1 - RESERVE) - smallest_mb
    ample_host_mb = (largest_mb + short_per_host_mb + 2 * affected_mb) / (1 - RESERVE)

    # Memory is sold in powers of two. The step is the largest one within an eighth of the smallest host.
    step_mb = MIN_STEP_MB
    while 2 * step_mb <= min(smallest_mb // 8, MAX_STEP_MB):
        step_mb *= 2
    steps = ceil(min_extra_mb / step_mb)
    yield steps * step_mb
    while largest_mb + steps * step_mb < min(ample_host_mb, MAX_MEMORY_MB):
        steps += max(1, steps // 8)  # large amounts grow by an eighth, so that there are few to assess
        yield steps * step_mb


class _HostTemplates:
    """The host to copy in each site or rack that needs new hosts, or a single one if the place does not matter."""

    def __init__(self, problem: Problem) -> None:
        self._lab = problem.lab
        sites = {node.site for node in problem.hosts}
        self._by_site = problem.involves(FailureKind.SITE, FailureKind.RACK, FailureKind.LINK)
        self._by_rack = problem.involves(FailureKind.RACK) and len(sites) == 1
        self.by_place: dict[tuple[str, str], LabNode] = {}
        survivors = set(chain.from_iterable(problem.survivors))
        for node in sorted(survivors or problem.hosts, key=lambda node: (-node.memory_mb, node.id)):
            as_new = replace(node, weight=1, chassis="", missing_switches=(), failed=False, paused=False)
            self.by_place.setdefault(self._place(node), as_new)

    def _place(self, node: LabNode) -> tuple[str, str]:
        site = node.site if self._by_site else ""
        rack = node.rack if self._by_rack else ""
        return site, rack

    def copies_needed(self, survivors: Sequence[LabNode]) -> int:
        """Return how many copies in each place give `survivors` enough memory in total, with the reserve."""
        missing_mb = _needed_mb(self._lab, survivors) / (1 - RESERVE) - _offered_mb(survivors)
        places = {self._place(node) for node in survivors}
        return ceil(missing_mb / _offered_mb([self.by_place[place] for place in places]))

    def title(self, copies: int) -> str:
        """Return a title such as "Add 2 hosts with 256 GB to each of London and Paris"."""
        words = ["Add", count(copies, "host")]
        sizes_mb = {node.memory_mb for node in self.by_place.values()}
        if len(sizes_mb) == 1 and (size_mb := sizes_mb.pop()):
            words += ["with", format_memory(size_mb)]
        if places := sorted(rack or site for site, rack in self.by_place if rack or site):
            words.append("to each of" if len(self.by_place) > 1 else "to")
            words.append(listed(places))
        return " ".join(words)


def _unused_names(lab: Lab) -> Iterator[str]:
    taken = {node.name.lower() for node in lab.nodes}
    for number in count_from(1):
        name = f"NEW-HOST-{number}"
        if name.lower() not in taken:
            yield name


def more_hosts(problem: Problem, why: str = "") -> Iterator[Change]:
    """Add copies of the largest host: to one site if only hosts fail, and otherwise to each surviving site or rack.

    Without `why`, the cause is memory, and the hosts must offer enough of it to leave the reserve.
    """
    lab = problem.lab
    templates = _HostTemplates(problem)
    min_copies = 1
    if not why:
        for survivors in problem.survivors:
            min_copies = max(min_copies, templates.copies_needed(survivors))
    free_ids = sorted(set(range(1, MAX_NODES + 1)) - {node.id for node in lab.nodes})
    for copies in range(min_copies, min_copies + HOST_COUNTS_TRIED):
        originals = list(templates.by_place.values()) * copies
        if len(originals) > len(free_ids):
            return
        added = []
        for original, node_id, name in zip(originals, free_ids, _unused_names(lab), strict=False):
            added.append(replace(original, id=NodeId(node_id), name=name))
        yield Change(
            templates.title(copies),
            why or _explain_shortfall(problem),
            Effort.PURCHASE,
            tuple(f"Add-ClusterNode -Name {quote(node.name)}" for node in added),
            tuple(LabEdit("[[node]]", _node_values(node)) for node in added),
            replace(lab, nodes=tuple(sorted((*lab.nodes, *added), key=lambda node: node.id))),
        )


def _node_values(node: LabNode) -> dict[str, Any]:
    """Return the keys of a host that differ from their defaults."""
    keys = ("site", "rack", "subnet", "memory_mb", "processors", "processor_vendor", "processor_generation")
    plain = LabNode(node.id, node.name)
    values: dict[str, Any] = {"name": node.name}
    for key in keys:
        if getattr(node, key) != getattr(plain, key):
            values[key] = getattr(node, key)
    if node.memory_mb and not node.reserve_assumed:
        values["memory_reserve_mb"] = node.memory_reserve_mb
    transports = [to_toml(transport) for transport in node.transports]
    if transports:
        values["transport"] = transports
    return values
