"""A host's performance counters. Those that the lab's state determines are computed, and the lab file adds others."""

import re
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final, TypeAlias

from frontends.api.windows import hyperv
from frontends.api.windows.view import Object, WindowsView
from model.cluster.vocabulary import US_PER_S
from model.errors import Exit, Failure, not_emulated
from model.lab.windows import COUNTER_PATH

from . import storage
from .entries import boot_us, entries, lacks

Instances: TypeAlias = Mapping[str, tuple[float, ...]]
"""The values of a set's counters for each instance. A set without instances has one, named ""."""
_TOTAL: Final = "_Total"
_PAGES_PER_MB: Final = 256
_PAUSED_CRITICAL: Final = 32789


@dataclass(frozen=True, slots=True)
class _Source:
    """A computed counter set. `needs` is the size that the lab file must give the host."""

    counters: tuple[str, ...]
    instances: Callable[[WindowsView], Instances]
    needs: str = ""


@dataclass(slots=True)
class CounterSet:
    """A counter set of one host. `values` is by counter, then by instance. `unset` says why they are missing."""

    name: str
    values: dict[str, dict[str, float]] = field(default_factory=dict)
    unset: str = ""


def load(view: WindowsView) -> int:
    """Return the percentage of the host's processors that its VMs use."""
    return min(
        100, sum(view.groups[name].vm.processor_load for name in hyperv.runs(view)) // (view.host.processors or 1)
    )


def _running(view: WindowsView) -> list[Object]:
    return [vm for vm in hyperv.vms(view) if vm["MemoryAssigned"]]


def _memory(view: WindowsView) -> Instances:
    total, free = hyperv.memory_mb(view)
    used = total - free
    return {"": (free, free << 10, free << 20, used << 20, total << 20, 100 * used / total)}


def _processors(view: WindowsView, prefix: str, *values: float) -> Instances:
    return dict.fromkeys((*(f"{prefix}{number}" for number in range(view.host.processors)), _TOTAL), values)


def _virtual_processors(view: WindowsView) -> Instances:
    found = {
        f"{vm['Name']}:Hv VP {number}": min(100, view.groups[vm["Name"]].vm.processor_load / vm["ProcessorCount"])
        for vm in _running(view)
        for number in range(vm["ProcessorCount"])
    }
    found[_TOTAL] = sum(found.values()) / (len(found) or 1)
    return {name: (value, value) for name, value in found.items()}


def _hypervisor(view: WindowsView) -> Instances:
    """The management operating system is a partition too, with a virtual processor for each logical one."""
    count, vms = view.host.processors, _running(view)
    return {"": (count, count + sum(vm["ProcessorCount"] for vm in vms), 1 + len(vms))}


def _health(view: WindowsView) -> Instances:
    critical = [vm["State"] == _PAUSED_CRITICAL for vm in hyperv.vms(view)]
    return {"": (critical.count(False), critical.count(True))}


def _pages(view: WindowsView) -> Instances:
    found = {vm["Name"]: vm["MemoryAssigned"] // hyperv.MB * _PAGES_PER_MB for vm in _running(view)}
    return {name: (pages,) for name, pages in (found | {_TOTAL: sum(found.values())}).items()}


def _logical_disks(view: WindowsView) -> Instances:
    found = {disk["DeviceID"]: (disk["Size"], disk["FreeSpace"]) for disk in storage.logical_disks(view)}
    found[_TOTAL] = sum(size for size, _ in found.values()), sum(free for _, free in found.values())
    return {name: (100 * free / size, free >> 20) for name, (size, free) in found.items()}


_ROOT: Final = ("% Processor Time", "% User Time", "% Privileged Time", "% Idle Time")
"""As in Windows, these leave out the VMs. The lab's hosts do no work of their own."""
_RUN_TIME: Final = ("% Total Run Time", "% Guest Run Time")
SOURCES: Final[Mapping[str, _Source]] = {
    "Memory": _Source(
        (
            *("Available MBytes", "Available KBytes", "Available Bytes"),
            *("Committed Bytes", "Commit Limit", "% Committed Bytes In Use"),
        ),
        _memory,
        "memory_mb",
    ),
    "Processor": _Source(_ROOT, lambda view: _processors(view, "", 0, 0, 0, 100), "processors"),
    "Processor Information": _Source(_ROOT, lambda view: _processors(view, "0,", 0, 0, 0, 100), "processors"),
    "System": _Source(("System Up Time",), lambda view: {"": (time.time() - boot_us(view) / US_PER_S,)}),
    "LogicalDisk": _Source(("% Free Space", "Free Megabytes"), _logical_disks),
    "Hyper-V Hypervisor": _Source(
        ("Logical Processors", "Virtual Processors", "Partitions"), _hypervisor, "processors"
    ),
    "Hyper-V Hypervisor Logical Processor": _Source(
        (*_RUN_TIME, "% Hypervisor Run Time", "% Idle Time"),
        lambda view: _processors(view, "Hv LP ", (used := load(view)), used, 0, 100 - used),
        "processors",
    ),
    "Hyper-V Hypervisor Root Virtual Processor": _Source(
        _RUN_TIME, lambda view: _processors(view, "Root VP ", 0, 0), "processors"
    ),
    "Hyper-V Hypervisor Virtual Processor": _Source(_RUN_TIME, _virtual_processors),
    "Hyper-V Virtual Machine Health Summary": _Source(("Health Ok", "Health Critical"), _health),
    "Hyper-V Dynamic Memory Balancer": _Source(
        ("Available Memory",), lambda view: {"System Balancer": (hyperv.memory_mb(view)[1],)}, "memory_mb"
    ),
    "Hyper-V Dynamic Memory VM": _Source(
        ("Physical Memory", "Guest Visible Physical Memory"),
        lambda view: {vm["Name"]: (vm["MemoryAssigned"] // hyperv.MB,) * 2 for vm in _running(view)},
    ),
    "Hyper-V VM Vid Partition": _Source(("Physical Pages Allocated",), _pages),
}


def _spelling(name: str, known: Mapping[str, object]) -> str:
    return next((candidate for candidate in known if candidate.lower() == name.lower()), name)


def _matches(name: str, pattern: str) -> bool:
    return re.fullmatch(".*".join(map(re.escape, re.split(r"\*+", pattern, maxsplit=3))), name, re.I) is not None


def counter_sets(view: WindowsView, pattern: str = "*") -> list[CounterSet]:
    """Return the counter sets whose names match `pattern`, in which `*` is a wildcard."""
    found: dict[str, CounterSet] = {}
    for name, source in SOURCES.items():
        if _matches(name, pattern):
            known = not source.needs or getattr(view.host, source.needs)
            rows = source.instances(view) if known else {}
            values = {
                counter_name: {one: row[at] for one, row in rows.items()}
                for at, counter_name in enumerate(source.counters)
            }
            unset = "" if known else f"set `{source.needs}` for {view.host.name} in the lab file"
            found[name] = CounterSet(name, values, unset)
    for entry in entries(view, "counter"):
        name, instance, counter = _parts(entry["path"])
        if _matches(name, pattern):
            values = found.setdefault(_spelling(name, found), CounterSet(name)).values
            instances = values.setdefault(_spelling(counter, values), {})
            instances[_spelling(instance, instances)] = entry["value"]
    return list(found.values())


def _parts(path: str) -> tuple[str, ...]:
    match = COUNTER_PATH.fullmatch(path)
    if match is None:
        raise Failure(Exit.USAGE, f"{path!r} is not a counter path", r"write \SET(INSTANCE)\COUNTER")
    return match.groups("")


def _path(name: str, instance: str, counter: str) -> str:
    return f"\\{name}({instance})\\{counter}" if instance else f"\\{name}\\{counter}"


def samples(view: WindowsView, path: str) -> list[Object]:
    """Return the PerformanceCounterSample objects for a path without a computer. Raises Failure."""
    name, wanted, pattern = _parts(path)
    matches = [
        (group_set, counter, values)
        for group_set in counter_sets(view, name)
        for counter, values in group_set.values.items()
        if _matches(counter, pattern)
    ]
    found = [
        {"Path": f"\\\\{view.host.name}{_path(matched.name, instance, counter)}".lower()}
        | {"InstanceName": instance.lower(), "CookedValue": value, "Status": 0}
        for matched, counter, values in matches
        for instance, value in values.items()
        if _matches(instance, wanted)
    ]
    if found:
        return found
    if unset := next((matched.unset for matched, _, _ in matches if matched.unset), ""):
        raise not_emulated(f"the counter {path}", unset)
    if any(matched.name in SOURCES and counter in SOURCES[matched.name].counters for matched, counter, _ in matches):
        raise Failure(Exit.NOT_FOUND, f"{view.host.name} has no instance for {path}", code="no-instance")
    raise lacks(f"the counter {path}", "counter")


def listing(view: WindowsView) -> list[Object]:
    """Return the CounterSet objects of `Get-Counter -ListSet`."""
    found: list[Object] = []
    for group_set in counter_sets(view):
        single = {counter: "" in values for counter, values in group_set.values.items()}
        paths = [_path(group_set.name, "" if alone else "*", counter) for counter, alone in single.items()]
        exact = [
            _path(group_set.name, one, counter) for counter, values in group_set.values.items() for one in values if one
        ]
        if any(group_set.values.values()) or not group_set.unset:
            kind = "SingleInstance" if all(single.values()) else "MultiInstance"
            row = {"CounterSetName": group_set.name, "MachineName": view.host.name, "CounterSetType": kind}
            found.append(row | {"Paths": paths, "PathsWithInstances": exact})
    return found


def formatted(name: str) -> Callable[[WindowsView], list[Object]]:
    """Return the instances of the Win32_PerfFormattedData class of a counter set."""

    def rows(view: WindowsView) -> list[Object]:
        (counter_set,) = counter_sets(view, name)
        if counter_set.unset and not any(counter_set.values.values()):
            raise not_emulated(f"the counter set {name}", counter_set.unset)
        found: dict[str, Object] = {}
        for counter, values in counter_set.values.items():
            member = re.sub(r"\W", "", counter.replace("%", "Percent").replace("/", "Per"))
            for instance, value in values.items():
                found.setdefault(instance, {"Name": instance or None})[member] = int(value)
        return list(found.values())

    return rows
