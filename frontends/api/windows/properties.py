"""The common properties of a cluster and its resources, in Windows Server's units.

Properties that are not emulated have their documented defaults. A property is omitted if the Windows Server version
lacks it, or if its default is not documented.
"""

from collections.abc import Mapping
from typing import Final

from model.cluster.definition import ClusterDefinition, Role
from model.cluster.policy import Policy
from model.cluster.properties import PROFILES, Properties, supports_sites
from model.cluster.resources import VIRTUAL_MACHINE, ResourcePolicy
from model.values import replace
from orchestrator.observe.snapshot import Snapshot

VERSIONS: Final[Mapping[str, tuple[int, int, int]]] = {
    "ws2008r2": (6, 1, 7601),
    "ws2012": (6, 2, 9200),
    "ws2012r2": (6, 3, 9600),
    "ws2016": (10, 0, 14393),
    "ws2019": (10, 0, 17763),
    "ws2022": (10, 0, 20348),
    "ws2025": (10, 0, 26100),
}
"""Major version, minor version and build of each Windows Server release."""
RECOVER: Final = 2
"""The EmbeddedFailureAction that treats an application in a critical state as a failure of its VM."""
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
"""The first version that has each property. Unlisted properties exist in all versions."""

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
"""The documented defaults of properties that are not emulated. They are the same in all versions."""

_FUNCTIONAL_LEVELS: Final = {"ws2016": 9, "ws2019": 10, "ws2022": 11, "ws2025": 12}
_UPGRADE_VERSIONS: Final = {"ws2016": 8, "ws2019": 3, "ws2022": 4, "ws2025": 6}
_OLD_SERVICE_VERSIONS: Final = {"ws2008r2": 6, "ws2012": 7, "ws2012r2": 8}
"""The numbers of clusapi.h."""
_QUORUM_TYPES: Final = {"NodeMajority": 1, "NodeAndFileShareMajority": 2, "NodeAndDiskMajority": 3, "DiskOnly": 3}
"""windows_exporter has no value for a cloud witness."""
_UNKNOWN: Final = -1


def property_values(snapshot: Snapshot) -> dict[str, float]:
    """Return the properties that the cluster's version has, keyed by the name after `windows_mscluster_cluster_`."""
    definition, properties = snapshot.definition, snapshot.properties
    values = {**_DEFAULTS, **_version_defaults(properties), **_emulated(properties), **_runtime(snapshot, definition)}
    stored: dict[str, int] = {parameter.name: parameter.value for parameter in definition.settings.parameters}
    values = {name: stored.get(property_name(name), value) for name, value in values.items()}
    version = PROFILES.index(properties.profile)
    return {name: values[name] for name in sorted(values) if PROFILES.index(_SINCE.get(name, PROFILES[0])) <= version}


def later_properties(profile: str) -> list[str]:
    """Return the cluster properties that only later versions have, named as in `property_values`."""
    since = {**_SINCE, "cluster_upgrade_version": "ws2016", "maximum_parallel_migrations": "ws2022"}
    return [name for name, first in since.items() if PROFILES.index(first) > PROFILES.index(profile)]


def _version_defaults(properties: Properties) -> dict[str, float]:
    """Return the defaults that depend on the version."""
    return {
        "admin_access_point": 2 if properties.workgroup else 1,
        "block_cache_size": 1024 if PROFILES.index(properties.profile) >= PROFILES.index("ws2019") else 0,
        "cluster_functional_level": _FUNCTIONAL_LEVELS.get(properties.profile, 0),
        "hang_recovery_action": 6 if supports_sites(properties.profile) else 3,
        "max_number_of_nodes": 16 if properties.profile == "ws2008r2" else 64,
    }


def _emulated(properties: Properties) -> dict[str, float]:
    """Return the emulated properties. Durations are not multiplied by `time_scale`."""
    return {
        "auto_balancer_level": properties.auto_balancer_level,
        "auto_balancer_mode": properties.auto_balancer_mode,
        "cluster_enforced_anti_affinity": int(properties.cluster_enforced_anti_affinity),
        "cluster_group_wait_delay": properties.cluster_group_wait_delay_ms / 1000,
        "cross_site_delay": properties.cross_site_delay_ms,
        "cross_site_threshold": properties.cross_site_threshold,
        "cross_subnet_delay": properties.cross_subnet_delay_ms,
        "cross_subnet_threshold": properties.cross_subnet_threshold,
        "drain_on_shutdown": int(properties.drain_on_shutdown),
        "dynamic_quorum_enabled": int(properties.dynamic_quorum),
        "group_dependency_timeout": properties.group_dependency_timeout_ms / 1000,
        "lower_quorum_priority_node_id": properties.lower_quorum_priority_node_id,
        "quarantine_duration": properties.quarantine_duration_ms / 1000,
        "quarantine_threshold": properties.quarantine_threshold,
        "resiliency_default_period": properties.resiliency_default_period_ms / 1000,
        "resiliency_level": properties.resiliency_level,
        "same_subnet_delay": properties.same_subnet_delay_ms,
        "same_subnet_threshold": properties.same_subnet_threshold,
        "shutdown_timeout_in_minutes": properties.shutdown_timeout_ms / 60_000,
        "witness_restart_interval": properties.witness_restart_interval_ms / 60_000,
    }


def _runtime(snapshot: Snapshot, definition: ClusterDefinition) -> dict[str, float]:
    """Return the properties that change at run time. Most are omitted if no node replied."""
    known: dict[str, float] = {"enable_shared_volumes": int(bool(definition.volumes))}
    if (row := snapshot.best) is not None:
        known["fix_quorum"] = int(row.forced)
        known["quorum_type_value"] = _QUORUM_TYPES.get(row.mode, _UNKNOWN)
        known["witness_dynamic_weight"] = row.witness_dynamic_weight
    return known


def service_version(profile: str) -> int:
    """Return a node's NodeHighestVersion. Its lower half is the upgrade version, or before 2016 the build."""
    if profile in _OLD_SERVICE_VERSIONS:
        return _OLD_SERVICE_VERSIONS[profile] << 16 | VERSIONS[profile][2]
    return _FUNCTIONAL_LEVELS[profile] << 16 | _UPGRADE_VERSIONS[profile]


def property_name(name: str) -> str:
    """Return the Windows name of a property: `same_subnet_delay` becomes SameSubnetDelay."""
    return "".join(part.capitalize() for part in name.split("_"))


def resource_policy(
    name: str, kind: str, group: Role | None, policy: Policy | None, properties: Properties
) -> ResourcePolicy:
    """Return a resource's policy. A VM inherits its group's restart settings; other values are defaults."""
    defined = (
        next((resource for resource in group.resources if resource.name == name), None) if group is not None else None
    )
    if defined is not None:
        return defined.policy
    default = ResourcePolicy(
        pending_timeout_ms=properties.pending_timeout_ms,
        looks_alive_poll_interval_ms=properties.looks_alive_poll_interval_ms,
        retry_period_on_failure_ms=properties.retry_period_on_failure_ms,
    )
    if policy is None or kind != VIRTUAL_MACHINE:
        return default
    return replace(
        default,
        restart_action=policy.restart_action,
        restart_threshold=policy.restart_threshold,
        restart_period_ms=policy.restart_period_ms,
        restart_delay_ms=policy.restart_delay_ms,
    )
