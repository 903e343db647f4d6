"""Tiny random clusters, and a search of all their orders of placement that shares no code with `assess`."""

import json
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from itertools import combinations, permutations, product

from model.lab.lab import Lab
from model.lab.lab_file import parse
from model.values import replace

PRIORITIES = ("low", "medium", "high")
HIGH = PRIORITIES.index("high")


@dataclass(frozen=True)
class Vm:
    """A VM of `size` GiB. Hosts are numbered from 0."""

    size: int
    priority: int
    owner: int
    possible: tuple[int, ...] = ()
    preferred: tuple[int, ...] = ()
    owner_known: bool = True


@dataclass(frozen=True)
class Rule:
    """Keeps two VMs together or apart, by host or by site."""

    vms: tuple[int, int]
    together: bool
    by_site: bool
    soft: bool


@dataclass(frozen=True)
class Tiny:
    """A cluster whose VMs all start on their owners."""

    memory: tuple[int, ...]
    sites: tuple[str, ...]
    vms: tuple[Vm, ...]
    rules: tuple[Rule, ...] = ()

    def satisfies(self, rule: Rule, one: int, other: int) -> bool:
        """Return True if the rule's VMs may run on these hosts."""
        return (self.sites[one] == self.sites[other] if rule.by_site else one == other) == rule.together

    def lab(self, hosts: Sequence[str], vms: Sequence[str], order: random.Random | None = None) -> Lab:
        """Return the lab with these names. With `order`, its VMs and, unless their ids matter, hosts are shuffled."""
        host_tables = [
            {"name": name, "memory_mb": 1024 * size, **({"site": site} if site else {})}
            for name, size, site in zip(hosts, self.memory, self.sites, strict=True)
        ]
        vm_tables = [
            {"name": name, "volume": "CSV", "memory_mb": 1024 * vm.size, "priority": PRIORITIES[vm.priority]}
            | ({"owner": hosts[vm.owner]} if vm.owner_known else {})
            | {key: [hosts[at] for at in ids] for key in ("possible", "preferred") if (ids := getattr(vm, key))}
            for name, vm in zip(vms, self.vms, strict=True)
        ]
        rule_tables = [
            {"name": f"rule{at}", "groups": [vms[vm] for vm in rule.vms], "soft": rule.soft}
            | {"kind": f"{'same' if rule.together else 'different'}-{'fault-domain' if rule.by_site else 'node'}"}
            for at, rule in enumerate(self.rules)
        ]
        if order is not None:
            order.shuffle(vm_tables)
            if not any(vm.preferred for vm in self.vms):
                order.shuffle(host_tables)
        lines = ['[cluster]\nname = "TINY"\nprofile = "ws2022"\nmemory_reserve = 0\n[witness]\nkind = "cloud"']
        lines += ["[properties]\nauto_balancer_mode = 0"]  # the search starts from the given placement
        lines += ['[[lun]]\nid = 1\nsize = "1 TiB"\n[[volume]]\nname = "CSV"\nlun = 1']
        for header, tables in (("node", host_tables), ("vm", vm_tables), ("affinity", rule_tables)):
            for table in tables:
                lines += [f"[[{header}]]", *(f"{key} = {json.dumps(value)}" for key, value in table.items())]
        return parse("\n".join(lines))


def random_tiny(seed: int) -> Tiny:
    """Return 3 to 5 hosts that have little free memory, with 3 to 8 VMs and up to two rules."""
    draw = random.Random(seed)
    hosts = range(draw.choice((3, 3, 4, 5, 5)))
    sited, mixed, limits = (draw.random() < share for share in (0.3, 0.6, 0.4))
    vms = []
    for _ in range(draw.randint(3, 8)):
        vm = Vm(draw.choice((1, 2, 2, 3, 4)), draw.randrange(3) if mixed else 1, draw.choice((0, 0, 1, *hosts)))
        owners = tuple(dict.fromkeys((vm.owner, *draw.sample(hosts, 2))))
        if limits and draw.random() < 0.4:
            vm = replace(vm, possible=owners) if draw.random() < 0.5 else replace(vm, preferred=owners)
        vms.append(vm)
    memory = (max(1, sum(vm.size for vm in vms if vm.owner == host) + draw.randint(0, 7)) for host in hosts)
    tiny = Tiny(tuple(memory), tuple("AB"[host % 2] * sited for host in hosts), tuple(vms))
    for pair in draw.sample(list(combinations(range(len(vms)), 2)), draw.choice((0, 0, 1, 2))):
        rule = Rule(pair, together=True, by_site=sited and draw.random() < 0.5, soft=draw.random() < 0.2)
        rule = replace(rule, together=tiny.satisfies(rule, *(vms[vm].owner for vm in pair)))
        tiny = replace(tiny, rules=(*tiny.rules, replace(rule, soft=rule.soft and not rule.together)))
    return tiny


def without_owners(tiny: Tiny, draw: random.Random, at_most: int) -> Tiny:
    """Leave out the owners of some VMs. Those with preferred owners keep theirs."""
    chosen = draw.sample(range(len(tiny.vms)), draw.randint(1, at_most))
    vms = (replace(vm, owner_known=at not in chosen or bool(vm.preferred)) for at, vm in enumerate(tiny.vms))
    return replace(tiny, vms=tuple(vms))


def first_placements(tiny: Tiny) -> Iterator[Tiny]:
    """Yield the cluster with each choice of the unknown owners that memory and hard rules allow."""
    hosts = range(len(tiny.memory))
    for owners in product(*((vm.owner,) if vm.owner_known else vm.possible or hosts for vm in tiny.vms)):
        vms = tuple(replace(vm, owner=owner) for vm, owner in zip(tiny.vms, owners, strict=True))
        fits = all(sum(vm.size for vm in vms if vm.owner == host) <= tiny.memory[host] for host in hosts)
        if fits and all(rule.soft or tiny.satisfies(rule, *(owners[vm] for vm in rule.vms)) for rule in tiny.rules):
            yield replace(tiny, vms=vms)


Hosts = tuple[int | None, ...]
"""The host of each VM, or None while it waits."""
Sources = tuple[int | None, ...]
"""The host that each waiting VM has lost, or None if it was preempted."""


def endings(tiny: Tiny, losses: Sequence[tuple[int, ...]], *, drain: bool = False) -> set[bool]:
    """Lose each set of hosts in turn. Return whether every VM runs in the end, for all orders and choices."""

    @cache
    def search(stage: int, hosts: Hosts, sources: Sources) -> frozenset[bool]:
        up = [host for host in range(len(tiny.memory)) if not any(host in lost for lost in losses[:stage])]
        waiting = [vm for vm, host in enumerate(hosts) if host is None]
        # Until a preempted VM is saved, its host is still full, so the others cannot count on their preferences.
        homes = (None,) * len(hosts) if any(sources[vm] is None for vm in waiting) else sources
        moves = {vm: found for vm in waiting if (found := list(_moves(tiny, vm, homes[vm], hosts, up, drain)))}
        results: set[bool] = set()
        for vm, options in moves.items():
            rivals = (other for other in moves if sources[other] == sources[vm] is not None)
            if all(tiny.vms[other].priority <= tiny.vms[vm].priority for other in rivals):
                for target, victims in options:
                    after = tuple(target if at == vm else None if at in victims else on for at, on in enumerate(hosts))
                    results |= search(stage, after, tuple(None if at == vm else s for at, s in enumerate(sources)))
        if moves or stage == len(losses):
            return frozenset(results or {not waiting})
        lost = losses[stage]
        left = tuple(host if host in lost else source for host, source in zip(hosts, sources, strict=True))
        return search(stage + 1, tuple(None if host in lost else host for host in hosts), left)

    return set(search(0, tuple(vm.owner for vm in tiny.vms), (None,) * len(tiny.vms)))


def _moves(
    tiny: Tiny, vm: int, source: int | None, hosts: Hosts, up: list[int], drain: bool
) -> Iterator[tuple[int, frozenset[int]]]:
    """Yield each host that a VM may go to, with the VMs that it preempts there."""
    mine = tiny.vms[vm]

    def obeys(rule: Rule, host: int) -> bool:
        partner = hosts[sum(rule.vms) - vm] if vm in rule.vms else None
        return partner is None or tiny.satisfies(rule, host, partner)

    def free(host: int) -> int:
        return tiny.memory[host] - sum(tiny_vm.size for tiny_vm, on in zip(tiny.vms, hosts, strict=True) if on == host)

    allowed = [h for h in up if h in (mine.possible or up) and all(r.soft or obeys(r, h) for r in tiny.rules)]
    if roomy := [host for host in allowed if free(host) >= mine.size]:
        if source is not None:
            for rule in tiny.rules:
                roomy = [host for host in roomy if obeys(rule, host)] or roomy
            roomy = _preferred(tiny, mine, source, roomy, drain)
        yield from ((host, frozenset()) for host in roomy)
        return
    for host in () if drain else allowed:
        lower = [at for at, on in enumerate(hosts) if on == host and tiny.vms[at].priority < min(mine.priority, HIGH)]
        for order in permutations(lower):
            victims = sorted(order, key=lambda at: tiny.vms[at].priority)
            prefixes = (victims[:count] for count in range(len(victims) + 1))
            enough = (some for some in prefixes if free(host) + sum(tiny.vms[at].size for at in some) >= mine.size)
            if (found := next(enough, None)) is not None:
                yield host, frozenset(found)


def _preferred(tiny: Tiny, vm: Vm, source: int, hosts: list[int], drain: bool) -> list[int]:
    if not vm.preferred:
        return [host for host in hosts if tiny.sites[host] == tiny.sites[source]] or hosts
    if drain:
        return [host for host in vm.preferred if host in hosts][:1] or hosts
    ring = [*vm.preferred, *(host for host in hosts if host not in vm.preferred)]
    at = ring.index(source) if source in ring else -1
    return [host for host in (*ring[at + 1 :], *ring) if host in hosts][:1]
