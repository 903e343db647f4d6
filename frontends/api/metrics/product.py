"""The series that windows_exporter serves of a real cluster: its names, its labels and the product's numbers.

Written after version 0.31.8 of its collector `mscluster`. docs/metrics.md lists what is left out.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Final, TypeAlias

from prometheus_client.core import GaugeMetricFamily

from model.cluster.definition import ClusterDefinition, GroupDefinition
from model.cluster.policy import Policy
from model.cluster.properties import PROFILES, Properties, supports_sites
from model.cluster.resources import PHYSICAL_DISK, VIRTUAL_MACHINE, ResourcePolicy
from model.cluster.vocabulary import DrainStatus, GroupState, NodeState, NodeStatus, ResourceState
from orchestrator.lab.lab import BUS_NAMES
from orchestrator.observe.inventory import (
    NETWORK_PREFIX,
    group_type,
    network_state,
    policy_of,
    properties_of,
    witness_name,
)
from orchestrator.observe.json_views import group_state, members, node_state, resource_state, witness_holder
from orchestrator.observe.snapshot import Snapshot

# ----------------------------------------------------------------------------------------------------------------------
# Families of series from objects that all have the same properties.

Labels: TypeAlias = Mapping[str, str]
Values: TypeAlias = Mapping[str, float]


def gauges(prefix: str, noun: str, objects: Iterable[tuple[Labels, Values]]) -> Iterator[GaugeMetricFamily]:
    """One gauge for each property, with one series for each object that has it. `noun`: what the objects are."""
    families: dict[str, GaugeMetricFamily] = {}
    for labels, values in objects:
        for name, value in values.items():
            if name not in families:
                words = f"{property_name(name)} of a {noun}."
                families[name] = GaugeMetricFamily(f"{prefix}_{name}", words, labels=tuple(labels))
            families[name].add_metric(tuple(labels.values()), value)
    yield from families.values()


def property_name(name: str) -> str:
    """The product's name of a property: `same_subnet_delay` is SameSubnetDelay."""
    return "".join(part.capitalize() for part in name.split("_"))


# ----------------------------------------------------------------------------------------------------------------------
# The common properties of a cluster in the product's units, as its version has them.
#
# What the emulator does not have is told with the default that is documented for the product. A property that this
# version does not have, or whose default is documented nowhere, is left out.

_SINCE: Final[Mapping[str, str]] = {
    "admin_access_point": "ws2012r2",
    "auto_assign_node_site": "ws2016",
    "auto_balancer_level": "ws2016",
    "auto_balancer_mode": "ws2016",
    "block_cache_size": "ws2012r2",
    "cluster_functional_level": "ws2016",
    "cluster_group_wait_delay": "ws2012",
    "cross_site_delay": "ws2016",
    "cross_site_threshold": "ws2016",
    "csv_balancer": "ws2012r2",
    "database_read_write_mode": "ws2012",
    "drain_on_shutdown": "ws2012r2",
    "dynamic_quorum_enabled": "ws2012",
    "group_dependency_timeout": "ws2016",
    "lower_quorum_priority_node_id": "ws2012r2",
    "minimum_never_preempt_priority": "ws2012",
    "minimum_preemptor_priority": "ws2012",
    "placement_options": "ws2012",
    "prevent_quorum": "ws2012",
    "quarantine_duration": "ws2016",
    "quarantine_threshold": "ws2016",
    "resiliency_default_period": "ws2016",
    "resiliency_level": "ws2016",
    "witness_dynamic_weight": "ws2012r2",
}
"""The first version with a property; what is not named here, all versions have."""

_DEFAULTS: Final[Mapping[str, float]] = {
    "add_evict_delay": 60,
    "auto_assign_node_site": 0,
    "backup_in_progress": 0,
    "clus_svc_hang_timeout": 60,
    "clus_svc_regroup_opening_timeout": 5,
    "clus_svc_regroup_pruning_timeout": 5,
    "clus_svc_regroup_stage_timeout": 5,
    "clus_svc_regroup_tick_in_milliseconds": 300,
    "cluster_log_level": 3,
    "cluster_log_size": 300,
    "cross_site_delay": 1000,
    "cross_site_threshold": 20,
    "cross_subnet_delay": 1000,
    "csv_balancer": 1,
    "database_read_write_mode": 0,
    "default_network_role": 2,
    "ignore_persistent_state_on_startup": 0,
    "minimum_never_preempt_priority": 3000,
    "minimum_preemptor_priority": 1,
    "placement_options": 0,
    "prevent_quorum": 0,
    "quorum_arbitration_time_max": 20,
    "quorum_arbitration_time_min": 7,
    "request_reply_timeout": 60,
    "route_history_length": 10,
    "security_level": 1,
    "witness_database_write_timeout": 300,
}
"""Documented defaults that are the same in all versions, for what the emulator does not have."""

_FUNCTIONAL_LEVELS: Final = {"ws2016": 9, "ws2019": 10, "ws2022": 11, "ws2025": 12}
_QUORUM_TYPES: Final = {"NodeMajority": 1, "NodeAndFileShareMajority": 2, "NodeAndDiskMajority": 3, "DiskOnly": 3}
"""The exporter has no number for a cloud witness."""
_UNKNOWN: Final = -1


def of_cluster(snapshot: Snapshot) -> dict[str, float]:
    """The values of all properties that this version has, by their names after `windows_mscluster_cluster_`."""
    definition, now = snapshot.definition, properties_of(snapshot)
    values = {**_DEFAULTS, **_of_version(now), **_set(now), **_seen(snapshot, definition)}
    version = PROFILES.index(now.profile)
    return {name: values[name] for name in sorted(values) if PROFILES.index(_SINCE.get(name, PROFILES[0])) <= version}


def _of_version(now: Properties) -> dict[str, float]:
    """Defaults that differ from version to version."""
    old = now.profile in ("ws2008r2", "ws2012")
    return {
        "admin_access_point": 2 if now.workgroup else 1,
        "block_cache_size": 1024 if PROFILES.index(now.profile) >= PROFILES.index("ws2019") else 0,
        "cluster_functional_level": _FUNCTIONAL_LEVELS.get(now.profile, 0),
        "cross_subnet_threshold": 5 if old else 20,
        "hang_recovery_action": 6 if supports_sites(now.profile) else 3,
        "max_number_of_nodes": 16 if now.profile == "ws2008r2" else 64,
    }


def _set(now: Properties) -> dict[str, float]:
    """What the emulator has as well; durations are those before `time_scale`, as everywhere in the product."""
    return {
        "auto_balancer_level": now.auto_balancer_level,
        "auto_balancer_mode": now.auto_balancer_mode,
        "cluster_enforced_anti_affinity": int(now.cluster_enforced_anti_affinity),
        "cluster_group_wait_delay": now.cluster_group_wait_delay_ms / 1000,
        "drain_on_shutdown": int(now.drain_on_shutdown),
        "dynamic_quorum_enabled": int(now.dynamic_quorum),
        "group_dependency_timeout": now.group_dependency_timeout_ms / 1000,
        "lower_quorum_priority_node_id": now.lower_quorum_priority_node_id,
        "quarantine_duration": now.quarantine_duration_ms / 1000,
        "quarantine_threshold": now.quarantine_threshold,
        "resiliency_default_period": now.resiliency_default_period_ms / 1000,
        "resiliency_level": now.resiliency_level,
        "same_subnet_delay": now.same_subnet_delay_ms,
        "same_subnet_threshold": now.same_subnet_threshold,
        "shutdown_timeout_in_minutes": now.shutdown_timeout_ms / 60_000,
        "witness_restart_interval": now.witness_restart_interval_ms / 60_000,
    }


def _seen(snapshot: Snapshot, definition: ClusterDefinition) -> dict[str, float]:
    """What changes by itself while the cluster runs; without a node that answers, only what it was made with."""
    known: dict[str, float] = {"enable_shared_volumes": int(bool(definition.volumes))}
    if snapshot.best is not None:
        row = snapshot.best.quorum_row
        known["fix_quorum"] = int(row.forced)
        known["quorum_type_value"] = _QUORUM_TYPES.get(row.mode, _UNKNOWN)
        known["witness_dynamic_weight"] = row.witness_dynamic_weight
    return known


# ----------------------------------------------------------------------------------------------------------------------
# The series of nodes, groups, resources and the cluster.

PREFIX: Final = "windows_mscluster"
CORE_GROUP: Final = "Cluster Group"
"""The group of the product that has the witness."""
UNKNOWN: Final = -1
NONE: Final = 0xFFFFFFFF
"""How the product writes that a number is not set."""
NETWORK_STATES: Final = {"Unavailable": 0, "Down": 1, "Partitioned": 2, "Up": 3}
NETWORK_ROLE: Final = 1
"""For the cluster alone: clients have the network of the virtual switch."""
VERSIONS: Final[Mapping[str, tuple[int, int, int]]] = {
    "ws2008r2": (6, 1, 7601),
    "ws2012": (6, 2, 9200),
    "ws2012r2": (6, 3, 9600),
    "ws2016": (10, 0, 14393),
    "ws2019": (10, 0, 17763),
    "ws2022": (10, 0, 20348),
    "ws2025": (10, 0, 26100),
}
"""Major version, minor version and build of each Windows Server."""
GROUP_TYPES: Final = {
    "FileServer": 100,
    "PrintSpooler": 101,
    "GenericApplication": 107,
    "GenericService": 108,
    "GenericScript": 109,
    "VirtualMachine": 111,
}
UNKNOWN_TYPE: Final = 9999
RESOURCE_CLASSES: Final = {PHYSICAL_DISK: 1, "IP Address": 2, "Network Name": 2}
RECOVER: Final = 2
"""EmbeddedFailureAction: an application that is critical in a VM is a failure of the VM."""


def families(snapshot: Snapshot) -> Iterator[GaugeMetricFamily]:
    """Every series of the product that this look can answer."""
    cluster = {"name": snapshot.definition.name}
    yield from gauges(f"{PREFIX}_cluster", "cluster", [(cluster, of_cluster(snapshot))])
    yield from gauges(f"{PREFIX}_network", "cluster network", _networks(snapshot))
    yield from gauges(f"{PREFIX}_node", "node", _nodes(snapshot))
    yield from gauges(f"{PREFIX}_resource", "resource", _resources(snapshot))
    yield from gauges(f"{PREFIX}_resourcegroup", "group", _groups(snapshot))
    yield from _owners(snapshot)


def _networks(snapshot: Snapshot) -> Iterator[tuple[Labels, Values]]:
    for bus in BUS_NAMES:
        state = NETWORK_STATES[network_state(snapshot, bus)]
        yield (
            {"name": f"{NETWORK_PREFIX}{bus}"},
            {"characteristics": 0, "flags": 0, "role": NETWORK_ROLE, "state": state},
        )


def _nodes(snapshot: Snapshot) -> Iterator[tuple[Labels, Values]]:
    best = snapshot.best
    rows = {row.id: row for row in best.nodes} if best is not None else {}
    major, minor, build = VERSIONS[snapshot.definition.properties.profile]
    version = {"major_version": major, "minor_version": minor, "build_number": build}
    for node in members(snapshot):
        values: dict[str, float] = {**version, "characteristics": 0, "flags": 0, "state": UNKNOWN}
        row = rows.get(node.id)
        if row is not None:
            shown = node_state(snapshot, row)
            values["state"] = NodeState[shown] if shown in NodeState.__members__ else NodeState.DOWN
            if supports_sites(snapshot.definition.properties.profile):
                values["status_information"] = NodeStatus[row.status]
            values["dynamic_weight"], values["node_weight"] = row.dynamic_weight, row.weight
            values["node_drain_status"] = DrainStatus[row.drain]
            values["needs_prevent_quorum"] = int(row.needs_prevent_quorum)
        yield {"name": node.name}, values


def _groups(snapshot: Snapshot) -> Iterator[tuple[Labels, Values]]:
    now = properties_of(snapshot)
    made = {group.name: group for group in snapshot.definition.groups}
    for row in snapshot.best.groups if snapshot.best is not None else ():
        shown = group_state(snapshot, row)
        own_ms = made[row.name].resiliency_period_ms if row.name in made else None
        values: dict[str, float] = {
            "characteristics": 0,
            "default_owner": row.owner or NONE,
            "failover_period": now.failover_period_ms / 3_600_000,
            "failover_threshold": now.failover_threshold if now.failover_threshold >= 0 else NONE,
            "flags": 0,
            "group_type": GROUP_TYPES.get(group_type([each.type for each in row.resources]), UNKNOWN_TYPE),
            "state": _group_number(shown),
        }
        if supports_sites(now.profile):
            values["cold_start_setting"] = 0
            values["resiliency_period"] = NONE if own_ms is None else own_ms / 1000
        policy = policy_of(row)
        if policy is not None:
            values["auto_failback_type"] = int(policy.auto_failback)
            values["failback_window_start"] = _hour(policy.failback_window_start)
            values["failback_window_end"] = _hour(policy.failback_window_end)
            values["priority"] = policy.priority
        yield {"name": row.name}, values


def _group_number(shown: str) -> int:
    if shown == "UNMONITORED":  # a status of its own in the product; the group stays online
        return GroupState.ONLINE
    return GroupState[shown] if shown in GroupState.__members__ else UNKNOWN


def _resource_number(shown: str) -> int:
    if shown == "UNMONITORED":
        return ResourceState.ONLINE
    return ResourceState[shown] if shown in ResourceState.__members__ else UNKNOWN


def _hour(hour: int) -> int:
    return hour if hour >= 0 else NONE


def _labels(kind: str, group: str, name: str) -> Labels:
    return {"type": kind, "owner_group": group, "name": name}


def _resources(snapshot: Snapshot) -> Iterator[tuple[Labels, Values]]:
    now = properties_of(snapshot)
    made = {group.name: group for group in snapshot.definition.groups}
    for row in snapshot.best.groups if snapshot.best is not None else ():
        of_group = policy_of(row)
        for resource in row.resources:
            policy = _policy(resource.name, resource.type, made.get(row.name), of_group, now)
            state = _resource_number(resource_state(snapshot, row, resource))
            yield _labels(resource.type, row.name, resource.name), _resource(resource.type, policy, state)
    witness = _witness(snapshot)
    if witness is not None:
        state = ResourceState.OFFLINE if witness_holder(snapshot) is None else ResourceState.ONLINE
        yield witness, _resource(witness["type"], ResourcePolicy(pending_timeout_ms=now.pending_timeout_ms), state)


def _witness(snapshot: Snapshot) -> Labels | None:
    name = witness_name(snapshot)
    if name is None:
        return None
    return _labels(PHYSICAL_DISK if snapshot.definition.file_witness is None else name, CORE_GROUP, name)


def _policy(
    name: str, kind: str, group: GroupDefinition | None, policy: Policy | None, now: Properties
) -> ResourcePolicy:
    """The common properties of a resource. A VM has those of its group, what is not named in a lab file the usual."""
    defined = next((each for each in group.resources if each.name == name), None) if group is not None else None
    if defined is not None:
        return defined.policy
    usual = ResourcePolicy(
        pending_timeout_ms=now.pending_timeout_ms,
        looks_alive_poll_interval_ms=now.looks_alive_poll_interval_ms,
        retry_period_on_failure_ms=now.retry_period_on_failure_ms,
    )
    if policy is None or kind != VIRTUAL_MACHINE:
        return usual
    return replace(
        usual,
        restart_action=policy.restart_action,
        restart_threshold=policy.restart_threshold,
        restart_period_ms=policy.restart_period_ms,
        restart_delay_ms=policy.restart_delay_ms,
    )


def _resource(kind: str, policy: ResourcePolicy, state: int) -> Values:
    return {
        "deadlock_timeout": policy.deadlock_timeout_ms,
        "embedded_failure_action": RECOVER,
        "flags": 0,
        "is_alive_poll_interval": policy.is_alive_poll_interval_ms,
        "looks_alive_poll_interval": policy.looks_alive_poll_interval_ms,
        "pending_timeout": policy.pending_timeout_ms,
        "resource_class": RESOURCE_CLASSES.get(kind, 0),
        "restart_action": policy.restart_action,
        "restart_delay": policy.restart_delay_ms,
        "restart_period": policy.restart_period_ms,
        "restart_threshold": policy.restart_threshold,
        "retry_period_on_failure": policy.retry_period_on_failure_ms or NONE,
        "state": state,
        "subclass": 0,
    }


def _owners(snapshot: Snapshot) -> Iterator[GaugeMetricFamily]:
    """For every node whether it hosts a group or resource: 1 for one node at most, 0 for the others."""
    nodes = [node.name for node in members(snapshot)]
    labels = ("type", "owner_group", "node_name", "name")
    resources = GaugeMetricFamily(f"{PREFIX}_resource_owner_node", "1 where the resource is hosted.", labels=labels)
    groups = GaugeMetricFamily(
        f"{PREFIX}_resourcegroup_owner_node", "1 where the group is hosted.", labels=("node_name", "name")
    )
    for row in snapshot.best.groups if snapshot.best is not None else ():
        owner = snapshot.node_name(row.owner)
        for node in nodes:
            groups.add_metric((node, row.name), int(node == owner))
            for resource in row.resources:
                resources.add_metric((resource.type, row.name, node, resource.name), int(node == owner))
    witness, holder = _witness(snapshot), witness_holder(snapshot)
    for node in nodes if witness is not None else ():
        assert witness is not None
        resources.add_metric((witness["type"], CORE_GROUP, node, witness["name"]), int(node == holder))
    yield from (resources, groups)
