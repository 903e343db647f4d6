"""Small lab files for the tests of `hvc assess`: designs written by hand, and random ones."""

import random
from collections.abc import Sequence

from analysis.assess.engine import assess
from analysis.assess.result import CaseOutcome, CaseResult, FailureCase, FailureKind, PairOrder, SingleFailure, VmFate
from model.lab.lab import Lab
from model.lab.lab_file import parse

SHARE = '[witness]\nkind = "file-share"'
DISK = "[witness]\nlun = 1"


def design_text(nodes: Sequence[str], vms: Sequence[str], *tables: str, profile: str = "ws2012r2") -> str:
    """Return a lab file with the hosts H1, H2... and the VMs V1, V2... Each item holds further keys, with commas.

    A VM is on the volume CSV1 unless it names CSV2. `tables` follow the keys of [cluster].
    """
    hosts = (", ".join(filter(None, (f'name = "H{n}"', keys))) for n, keys in enumerate(nodes, 1))
    volume = ['volume = "CSV1"' * ("volume =" not in keys) for keys in vms]
    guests = (", ".join(filter(None, (f'name = "V{n}"', volume[n - 1], keys))) for n, keys in enumerate(vms, 1))
    luns = (f'id = {n}, size = "64 MiB"' for n in (1, 2, 3))
    arrays = {"node": hosts, "vm": guests, "lun": luns, "volume": (f'name = "CSV{n}", lun = {n + 1}' for n in (1, 2))}
    lines = [f"{key} = [{', '.join(f'{{ {item} }}' for item in items)}]" for key, items in arrays.items()]
    reserve = [] if any(table.startswith("memory_reserve") for table in tables) else ["memory_reserve_mb = 0"]
    return "\n".join([*lines, "[cluster]", 'name = "DESIGN"', *reserve, f'profile = "{profile}"', *tables, ""])


def design(nodes: Sequence[str], vms: Sequence[str], *tables: str, profile: str = "ws2012r2") -> Lab:
    """Parse `design_text`."""
    return parse(design_text(nodes, vms, *tables, profile=profile))


def case(first: str, second: str = "", order: PairOrder = PairOrder.TOGETHER) -> FailureCase:
    """Return the case of one or two failures, each written like "host H1"."""
    parts = [SingleFailure(FailureKind(text.split()[0]), text.split(" ", 1)[1]) for text in (first, second) if text]
    return FailureCase(parts[0], parts[1] if second else None, order)


def result_of(lab: Lab, first: str, second: str = "", order: PairOrder = PairOrder.TOGETHER) -> CaseResult:
    """Assess one case."""
    return assess(lab, [case(first, second, order)]).results[0]


def reasons(outcome: CaseOutcome, fate: VmFate = VmFate.DOWN) -> dict[str, str]:
    """Return the reason of each VM with this fate, as it appears in JSON."""
    return {vm.name: vm.reason.name.lower() for vm in outcome.with_fate(fate) if vm.reason}


def random_design(seed: int) -> Lab:
    """Return 2 to 5 hosts and 2 to 6 VMs, with random memory, sites, witness, rules, priorities and waits."""
    draw = random.Random(seed)
    profile = draw.choice(("ws2008r2", "ws2012", "ws2012r2", "ws2016", "ws2022", "ws2025"))
    count, has_sites = draw.randint(2, 5), profile >= "ws2016" and draw.random() < 0.7
    memory = draw.choice((0, 3072, 4096))
    nodes = [
        f"memory_mb = {memory}, weight = {int(n < 2 or draw.random() < 0.8)}" + f', site = "{"AB"[n % 2]}"' * has_sites
        for n in range(count)
    ]
    vms = [_random_vm(draw, count, resilient=profile >= "ws2016") for _ in range(draw.randint(2, 6))]
    witness = draw.choice(("", DISK, SHARE, SHARE + '\nsite = "A"' * has_sites))
    array = (
        f"[san]\npaths = {draw.randint(1, 2)}"
        + draw.choice(("", '\nsites = ["A"]', '\nsites = ["A", "B"]')) * has_sites
    )
    tables = [witness, array]
    if draw.random() < 0.4:
        kind = draw.choice(("same-node", "different-node"))
        tables.append(f'[[affinity]]\nname = "rule"\nkind = "{kind}"\ngroups = ["V1", "V2"]')
    if draw.random() < 0.3:
        tables.append('[[set]]\nname = "one"\ngroups = ["V1"]\n[[set]]\nname = "two"\ngroups = ["V2"]\nafter = ["one"]')
    if draw.random() < 0.2:
        tables.append("[properties]\ndynamic_quorum = false\ndynamic_witness = false")
    return design(nodes, vms, *tables, profile=profile)


def random_drain_design(seed: int) -> Lab:
    """Return 2 to 4 hosts and 2 to 5 VMs, with random values of the settings that decide how a drain goes."""
    draw = random.Random(seed)
    profile = draw.choice(("ws2012", "ws2012r2", "ws2016", "ws2022", "ws2025"))
    count = draw.randint(2, 4)
    nodes = [f"memory_mb = {draw.choice((0, 4096, 6144))}"] * count
    vms = []
    for _ in range(draw.randint(2, 5)):
        keys = [_random_vm(draw, count, resilient=False), f"dirty_mb_per_s = {draw.choice((8, 8, 60, 900))}"]
        if draw.random() < 0.3:
            keys.append(f'default_move_type = "{draw.choice(("live", "quick", "shutdown", "turn-off"))}"')
        vms.append(", ".join(keys))
    properties = ["[properties]", f"move_type_threshold = {draw.choice((1000, 2000, 2000, 3001))}"]
    if profile >= "ws2016" and draw.random() < 0.3:
        properties.append("workgroup = true")
    migration = draw.choice(("", "", "live_migration = false", 'migration_limit = "200 Mbit"'))
    tables = [draw.choice(("", DISK, SHARE)), "\n".join(properties), f'[[cluster_network]]\nname = "LAN"\n{migration}']
    if draw.random() < 0.3:
        kind = draw.choice(("same-node", "different-node"))
        tables.append(f'[[affinity]]\nname = "rule"\nkind = "{kind}"\ngroups = ["V1", "V2"]')
    if draw.random() < 0.3:
        tables.append('[[set]]\nname = "one"\ngroups = ["V1"]\n[[set]]\nname = "two"\ngroups = ["V2"]\nafter = ["one"]')
    return design(nodes, vms, *tables, profile=profile)


def _random_vm(draw: random.Random, hosts: int, *, resilient: bool) -> str:
    keys = [
        f'volume = "CSV{draw.randint(1, 2)}"',
        f"memory_mb = {draw.choice((1024, 2048))}",
        f'priority = "{draw.choice(("low", "medium", "medium", "high"))}"',
        f"boot_delay_ms = {draw.choice((1000, 1000, 40_000))}",
    ]
    if draw.random() < 0.2:
        keys.append(f"possible = {[f'H{n}' for n in sorted(draw.sample(range(1, hosts + 1), 2))]}")
    if draw.random() < 0.2:
        keys.append('network = "Production"')
    if resilient and draw.random() < 0.3:
        keys.append(f"resiliency_period_ms = {draw.choice((0, 60_000))}")
    return ", ".join(keys)
