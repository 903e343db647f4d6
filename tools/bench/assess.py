"""Measure `hvc assess` on a cluster with a realistic mix of VM sizes and priorities."""

import random
import time
from collections import Counter
from typing import Final

from analysis.assess.engine import assess
from model.lab import lab_file
from model.lab.lab import Lab

from .harness import BenchRun, entry, option, progress

SIZES_GIB: Final = {2: 10, 4: 30, 8: 30, 16: 20, 32: 7, 64: 3}
PRIORITIES: Final = {"low": 15, "medium": 70, "high": 15}
"""Both in percent of the VMs."""
VMS_OF_A_VOLUME: Final = 50


def lab_of(nodes: int, vms: int, full_percent: int) -> Lab:
    """Return a cluster with a disk witness, two paths and shared volumes, whose hosts are evenly loaded."""
    draw, volumes = random.Random(1), -(-vms // VMS_OF_A_VOLUME)
    load, tables = [0] * nodes, []
    for vm, size in enumerate(sorted(draw.choices([*SIZES_GIB], [*SIZES_GIB.values()], k=vms), reverse=True)):
        host, (priority,) = load.index(min(load)), draw.choices([*PRIORITIES], [*PRIORITIES.values()])
        load[host] += size
        tables.append(
            f'[[vm]]\nname = "D{vm + 1}"\nvolume = "CSV{1 + vm % volumes}"\nmemory_mb = {size * 1024}\n'
            f'owner = "HV-{host + 1}"\npriority = "{priority}"'
        )
    tables += [
        '[cluster]\nname = "BENCH"\nprofile = "ws2022"\nmemory_reserve = 0\n[san]\npaths = 2\n[witness]\nlun = 0',
        *(f'[[node]]\nname = "HV-{n + 1}"\nmemory_mb = {max(load) * 100 // full_percent * 1024}' for n in range(nodes)),
        *(f'[[lun]]\nid = {n}\nsize = "16 TiB"' for n in range(volumes + 1)),
        *(f'[[volume]]\nname = "CSV{n}"\nlun = {n}' for n in range(1, volumes + 1)),
    ]
    return lab_file.parse("\n".join(tables))


@entry(comparable=True)
@option("--nodes", 16, "Hosts.", minimum=2)
@option("--vms", 500, "VMs.")
@option("--full", 60, "The memory in use on each host, in percent.")
@option("--depth", 1, "1: single failures; 2: also pairs.")
def command(run: BenchRun, nodes: int, vms: int, full: int, depth: int) -> None:
    lab = lab_of(nodes, vms, full)
    progress("assessing")
    began_s = time.process_time()
    found = assess(lab, depth=depth)
    verdicts = Counter(result.verdict.name.lower() for result in found.results)
    run.record("assess", failures=len(found.results), cpu_s=time.process_time() - began_s, **verdicts)
