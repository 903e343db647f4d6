"""Writes the lab file of a cluster that is planned for a list of VMs."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from model.cluster.definition import MAX_VMS
from model.cluster.hardware import lacks_processors
from model.cluster.host_rules import DEFAULT_RESERVE_MB
from model.cluster.vm import round_up_memory
from model.cluster.vocabulary import MAX_NODES
from model.formats.control_characters import escape_controls
from model.formats.suggestions import suggest
from model.formats.wording import format_names
from model.values import replace

from . import remarks
from .draft import Draft, Value
from .export_file import ExportInvalid
from .names import Names, Naming
from .vm_list import ListedHost, ListedVm, VmList
from .volumes import ImportedVolumes

CLUSTER_NAME: Final = "PLANNED"
_SHARED_VOLUME: Final = "Volume1"


@dataclass(frozen=True, slots=True)
class PlannedCluster:
    """The planned cluster. A value of 0 is taken from the hosts in the file.

    Attributes:
        hosts: The number of hosts.
        memory_mb, processors: The memory and the logical processors of each host.
        clusters: The clusters in the file whose VMs it will run; empty means all.
    """

    hosts: int = 0
    memory_mb: int = 0
    processors: int = 0
    clusters: tuple[str, ...] = ()


def plan_cluster(listed: VmList, plan: PlannedCluster, naming: Naming) -> Draft:
    """Return the lab file for these VMs on the planned hosts. Raises ExportInvalid if the plan is incomplete."""
    draft = Draft()
    names = Names(draft, naming)
    listed = _select(listed, plan)
    hosts = _hosts(listed, plan)
    vms = {names.new("VM", vm.name): vm for vm in listed.vms}
    running = {name: vm for name, vm in vms.items() if vm.is_workload and not vm.is_off}
    if len(running) > MAX_VMS:
        raise ExportInvalid(f"{len(running):,} VMs run, but a cluster has at most {MAX_VMS:,}", "choose a --cluster")
    draft.remark(remarks.PLANNED)
    if not plan.hosts and not plan.memory_mb:
        draft.remark(remarks.SAME_HOSTS)
    comments = _report_unread(draft, names, listed.unread)
    draft.table("[cluster]", {"name": _cluster_name(listed, names), "profile": "ws2025"}, comments)
    nodes = {names.new("Host", _short_name(host.name)): host for host in hosts}
    for name, host in nodes.items():
        draft.table("[[node]]", {"name": name, "memory_mb": host.memory_mb, "processors": host.processors or ""})
        if host.in_maintenance and not plan.hosts:
            draft.remark(remarks.IN_MAINTENANCE, name)
    volumes = ImportedVolumes(draft, names, len(vms))
    draft.table("[witness]", {"kind": "disk", "lun": volumes.add_lun(comment="The witness disk.")})
    draft.table("[san]", {"paths": 2})
    owners = _place(running, nodes, draft)
    # If the hosts are new or not clustered yet, roles and shared storage are part of the plan.
    is_existing_cluster = not plan.hosts and any(vm.is_clustered for vm in listed.vms)
    for name, vm in vms.items():
        if vm.is_workload:
            owner = owners.get(name, "")
            stays = bool(owner) and nodes[owner].name.lower() == vm.host.lower()
            role = _role(draft, name, vm, owner, is_unchanged=is_existing_cluster and stays)
            _write_vm(draft, volumes, name, vm, role)
        else:
            draft.remark(remarks.NOT_MIGRATED, name)
    _write_rules(draft, names, running)
    draft.remark(remarks.NO_TIES)
    draft.remark(remarks.NO_NETWORKS)
    return draft


def _report_unread(draft: Draft, names: Names, unread: Sequence[str]) -> list[str]:
    """Add the remark about unused columns, which is abridged, and return a comment that lists them all."""
    for title in unread:
        draft.remark(remarks.UNREAD, "" if names.anonymous else title)  # a custom heading may contain a name
    return [escape_controls(f"Not read: {', '.join(unread)}.")] if unread and not names.anonymous else []


def _cluster_name(listed: VmList, names: Names) -> str:
    """Return the name of the cluster that the VMs come from, or CLUSTER_NAME if there is not exactly one."""
    clusters = {vm.cluster for vm in listed.vms if vm.cluster}
    return names.of("Cluster", clusters.pop()) if len(clusters) == 1 else CLUSTER_NAME


def _select(listed: VmList, plan: PlannedCluster) -> VmList:
    """Return the VMs and hosts of the chosen clusters. Several clusters are merged only on request."""
    known = sorted({vm.cluster for vm in listed.vms} - {""})
    if not plan.clusters:
        if len(known) > 1 and not plan.hosts:
            remedy = "choose one or more with --cluster, or plan one cluster for all VMs with --hosts"
            raise ExportInvalid(f"the file has {len(known)} clusters: {format_names(known)}", remedy)
        return replace(listed, hosts=tuple(host for host in listed.hosts if not known or host.cluster in ("", *known)))
    for name in plan.clusters:
        if name.lower() not in map(str.lower, known):
            others = f"use one of {format_names(known)}" if known else "remove --cluster"
            raise ExportInvalid(f"the file has no VM in a cluster {name!r}", suggest(name, known) or others)
    chosen = {name.lower() for name in plan.clusters}
    return VmList(
        tuple(vm for vm in listed.vms if vm.cluster.lower() in chosen),
        tuple(host for host in listed.hosts if host.cluster.lower() in chosen),
        listed.unread,
    )


def _hosts(listed: VmList, plan: PlannedCluster) -> list[ListedHost]:
    """Return the planned hosts. Unless the plan says otherwise, a new host is like the smallest in the file."""
    hosts = list(listed.hosts) or [ListedHost(name) for name in dict.fromkeys(vm.host for vm in listed.vms) if name]
    if plan.hosts:
        smallest = min(hosts, key=lambda host: host.memory_mb, default=ListedHost(""))
        hosts = [replace(smallest, name=f"HV{number}") for number in range(1, plan.hosts + 1)]
    hosts = [
        replace(host, memory_mb=plan.memory_mb or host.memory_mb, processors=plan.processors or host.processors)
        for host in hosts
    ]
    if not hosts or not all(host.memory_mb for host in hosts):
        text = "the file does not give the memory of every host" if hosts else "the file lists no hosts"
        raise ExportInvalid(text, "describe the planned hosts, as in --hosts 4 --host-memory 512GB")
    if len(hosts) > MAX_NODES:
        raise ExportInvalid(f"the file has {len(hosts)} hosts, but a cluster has at most {MAX_NODES}", "use --hosts")
    return hosts


def _short_name(host: str) -> str:
    """Return a host's name without its domain. An IP address is kept whole."""
    return host if re.fullmatch(r"[0-9.]+", host) else host.partition(".")[0] or host


def _place(vms: dict[str, ListedVm], nodes: dict[str, ListedHost], draft: Draft) -> dict[str, str]:
    """Return each VM's host: the one in the file if it has room, or else the one with the most free memory.

    The largest VMs choose first. A VM with a rule that must move gets no host, so that the cluster applies the rule.
    """
    free = {name: host.memory_mb - DEFAULT_RESERVE_MB for name, host in nodes.items()}
    by_real_name = {_short_name(host.name).lower(): name for name, host in nodes.items()}
    largest_first = sorted(vms.items(), key=lambda entry: -entry[1].memory_mb)
    owners: dict[str, str] = {}
    for name, vm in largest_first:
        host = by_real_name.get(_short_name(vm.host).lower())
        if host is not None and host in _wide_enough(vm, nodes) and free[host] >= vm.memory_mb:
            owners[name] = host
            free[host] -= vm.memory_mb
    for name, vm in largest_first:
        if name in owners or vm.rules:
            continue
        host = max(_wide_enough(vm, nodes), key=free.__getitem__, default=None)
        if host is None:
            draft.remark(remarks.TOO_WIDE, name)
        elif free[host] >= vm.memory_mb:
            draft.remark(remarks.SPREAD)
            owners[name] = host
            free[host] -= vm.memory_mb
        else:
            draft.remark(remarks.NO_ROOM, name)
    return owners


def _wide_enough(vm: ListedVm, nodes: dict[str, ListedHost]) -> list[str]:
    """Return the hosts that have enough logical processors for a VM."""
    return [name for name, host in nodes.items() if not lacks_processors(vm.processors, host.processors)]


def _role(draft: Draft, name: str, vm: ListedVm, owner: str, *, is_unchanged: bool) -> dict[str, Value]:
    """Return the keys for a VM's owners and priority. An unchanged VM keeps what ties it to its host."""
    values: dict[str, Value] = {"owner": owner, "priority": "low" if vm.priority == "disabled" else vm.priority}
    if vm.is_off:
        return values
    if vm.is_clustered is False:
        if is_unchanged and not vm.rules:
            draft.remark(remarks.NO_ROLE, name)
            return {"owner": owner, "clustered": False}
        draft.remark(remarks.GETS_ROLE, name)
    if vm.has_local_files and is_unchanged:
        draft.remark(remarks.LOCAL_CONFIGURATION, name)
        values["possible"] = [owner]
    elif vm.has_local_files:
        draft.remark(remarks.GETS_SHARED_STORAGE, name)
    return values


def _write_vm(draft: Draft, volumes: ImportedVolumes, name: str, vm: ListedVm, role: dict[str, Value]) -> None:
    values: dict[str, Value] = {"name": name, **volumes.of_vm(vm.volumes or [_SHARED_VOLUME])}
    values["memory_mb"] = round_up_memory(vm.memory_mb) if vm.memory_mb else ""
    values["startup_memory_mb"] = "" if vm.startup_memory_mb in (0, vm.memory_mb) else vm.startup_memory_mb
    values["processors"] = vm.processors if vm.processors > 1 else ""
    values |= role
    draft.table("[[vm]]", values, ["This VM was off."] if vm.is_off else [], on=not vm.is_off)
    if vm.is_off:
        draft.remark(remarks.OFF, name)
        return
    draft.remark(remarks.VOLUMES if vm.volumes else remarks.ONE_VOLUME)
    for caveat in vm.caveats:
        draft.remark(caveat, name)
    if not vm.memory_mb:
        draft.remark(remarks.VM_MEMORY, name)
    if vm.priority == "disabled":
        draft.remark(remarks.NOT_RESTARTED, name)


def _write_rules(draft: Draft, names: Names, vms: dict[str, ListedVm]) -> None:
    members: dict[tuple[str, str, str], list[str]] = {}
    for name, vm in vms.items():
        for rule, kind in dict.fromkeys(vm.rules):
            members.setdefault((vm.cluster, rule, kind), []).append(name)
    for (_, rule, kind), groups in members.items():
        _write_rule(draft, names.new("Rule", rule), kind, groups)


def _write_rule(draft: Draft, name: str, kind: str, groups: Sequence[str]) -> None:
    if not kind:
        draft.remark(remarks.RULE_TYPE, name)
    elif len(groups) < 2:
        draft.remark(remarks.RULE, name)
    else:
        draft.table("[[affinity]]", {"name": name, "kind": kind, "groups": groups})
