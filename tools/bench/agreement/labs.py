"""Generates small random lab files, with memory limits, rules, priorities, witnesses, sites and networks."""

import random
from collections.abc import Iterator
from itertools import combinations
from typing import Any, Final

from analysis.assess.cases import cases_of
from analysis.assess.result import FailureCase, FailureKind
from model.formats.toml_writer import format_value
from model.lab.lab import Lab

SITES: Final = ("East", "West")
RESILIENCY_MS: Final = 15_000
"""Replaces the 4 minutes for which Windows Server 2016 and later wait for an isolated host."""
_WEIGHTS: Final = {
    FailureKind.HOST: 6,
    FailureKind.SITE: 8,
    FailureKind.LINK: 5,
    FailureKind.DRAIN: 3,
    FailureKind.NETWORK: 5,
}
"""How often a kind of failure is chosen, relative to the others. These depend on votes, placement or networks."""

_Table = dict[str, Any]


def random_lab(seed: int) -> str:
    """Return the text of a lab file with 2 to 5 hosts. Every VM has an owner on which it can start."""
    rng = random.Random(seed)
    sited = rng.random() < 0.5
    profile = rng.choice(("ws2016", "ws2019", "ws2022", "ws2025") if sited else ("ws2012", "ws2012r2", "ws2022"))
    nodes: list[_Table] = [{"name": f"HV{number}"} for number in range(1, rng.randint(2, 5) + 1)]
    vms = [_vm(rng, number, [node["name"] for node in nodes]) for number in range(1, rng.randint(3, 7) + 1)]
    limited = rng.random() < 0.8
    for index, node in enumerate(nodes):
        used = sum(vm["memory_mb"] for vm in vms if vm["owner"] == node["name"])
        node |= {"memory_mb": max(1024, used + rng.choice((0, 1024, 2048, 4096)))} if limited else {}
        node |= {"site": SITES[2 * index // len(nodes)]} if sited else {}
    luns = [{"id": lun, "size": "64 MiB"} for lun in range(1, len(vms) + 2)]
    document: dict[str, _Table | list[_Table]] = {
        "cluster": {"name": f"RANDOM-{seed}", "profile": profile, "timing": rng.choice(("lab", "windows"))}
        | {"memory_reserve": 0},
        "properties": {"resiliency_default_period_ms": RESILIENCY_MS} if profile >= "ws2016" else {},
        "node": nodes,
        "witness": _witness(rng, profile, sited=sited),
        "san": (san := _san(rng, sited=sited)),
        "lun": luns,
        "vm": vms,
        "affinity": list(_rules(rng, vms)),
    }
    if rng.random() < 0.4:
        document["volume"] = [{"name": "Volume1", "lun": vms[0]["lun"]}]
        luns[1]["size"] = "1 TiB"
        for vm in vms[:3]:
            del vm["lun"]
            vm |= {"volume": "Volume1", "size": "100 GiB"}
    document |= _networks(random.Random(f"{seed}/networks"), paths=san["paths"])
    return "\n".join(line for name, tables in document.items() for line in _toml(name, tables))


def random_cases(lab: Lab, seed: int, number: int) -> list[FailureCase]:
    """Return up to `number` single failures of a lab, each of a different kind."""
    rng, cases, chosen = random.Random(seed), list(cases_of(lab)), list[FailureCase]()
    while cases and len(chosen) < number:
        kinds = [case.first.kind for case in cases]
        chosen += rng.choices(cases, [_WEIGHTS.get(kind, 1) / kinds.count(kind) for kind in kinds])
        cases = [case for case in cases if case.kind != chosen[-1].kind]
    return chosen


def _vm(rng: random.Random, number: int, hosts: list[str]) -> _Table:
    owner = rng.choice(hosts)
    vm: _Table = {"name": f"VM{number}", "lun": number + 1, "owner": owner, "active_mb": 4, "dirty_mb_per_s": 1}
    vm |= {"memory_mb": rng.choice((1024, 2048, 4096)), "priority": rng.choice(("low", "medium", "medium", "high"))}
    if rng.random() < 0.3:
        vm[rng.choice(("possible", "preferred"))] = list(dict.fromkeys([owner, rng.choice(hosts)]))
    return vm


def _san(rng: random.Random, *, sited: bool) -> _Table:
    return {"paths": rng.randint(1, 2), "sites": rng.choice(([], ["East"], SITES, SITES)) if sited else []}


def _networks(rng: random.Random, paths: int) -> dict[str, list[_Table]]:
    """Return the tables for one to four networks, or none for the default ones."""
    if rng.random() < 0.3:
        return {}
    networks: list[_Table] = []
    for number in range(1, rng.randint(1, 4) + 1):
        roles = ("cluster-and-client", "cluster", "none") if networks else ("cluster-and-client", "cluster")
        network = {"name": f"Net{number}", "role": rng.choice(roles), "live_migration": rng.random() < 0.8}
        networks.append(network | {"carries": []} | ({"adapter": "NIC"} if rng.random() < 0.4 else {}))
    for path in "AB"[:paths]:
        if rng.random() < 0.5:
            rng.choice(networks)["carries"].append(f"array:{path}")
    is_shared = any("adapter" in network for network in networks)
    adapters = [{"name": "NIC", "cables": rng.randint(1, 2)}] if is_shared else []
    return {"cluster_network": networks, "adapter": adapters}


def _witness(rng: random.Random, profile: str, *, sited: bool) -> _Table:
    share = {"kind": "file-share", **({"site": rng.choice((*SITES, "North"))} if sited else {})}
    choices: list[_Table] = [{}, {"lun": 1}, share, {"kind": "cloud"} if profile >= "ws2016" else share]
    return rng.choice(choices)


def _rules(rng: random.Random, vms: list[_Table]) -> Iterator[_Table]:
    """Yield up to two rules that the owners satisfy. No VM is in both."""
    for number in range(1, rng.randint(0, 2) + 1):
        if pairs := list(combinations(vms, 2)):
            one, other = rng.choice(pairs)
            kind = "same-node" if one["owner"] == other["owner"] else "different-node"
            yield {"name": f"rule{number}", "kind": kind, "groups": [one["name"], other["name"]]}
            vms = [vm for vm in vms if vm not in (one, other)]


def _toml(name: str, tables: _Table | list[_Table]) -> Iterator[str]:
    for table in filter(None, tables if isinstance(tables, list) else [tables]):
        yield f"[[{name}]]" if isinstance(tables, list) else f"[{name}]"
        yield from (f"{key} = {format_value(value)}" for key, value in table.items() if value != [])
        yield ""
