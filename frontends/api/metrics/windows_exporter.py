"""The `windows_mscluster_*` series, with the names, labels and values of windows_exporter.

Follows the `mscluster` collector of version 0.31.8. docs/reference/metrics.md lists the omitted series.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, TypeAlias

from prometheus_client.core import GaugeMetricFamily

from frontends.api.windows.enums import GROUP_TYPES, NETWORK_STATES, NONE, UNKNOWN, UNKNOWN_TYPE
from frontends.api.windows.properties import RECOVER, VERSIONS, property_name, property_values, resource_policy
from model.cluster.core_groups import WITNESS
from model.cluster.properties import supports_sites
from model.cluster.resources import PHYSICAL_DISK, ResourcePolicy
from model.cluster.settings import CORE_GROUP
from model.cluster.vocabulary import GroupState, NodeState, ResourceState
from orchestrator.observe.documents.json_views import group_state, group_type, members, node_state, resource_state
from orchestrator.observe.snapshot import Snapshot
from orchestrator.observe.tables.inventory import core_resource, witness_name

Labels: TypeAlias = Mapping[str, str]
Values: TypeAlias = Mapping[str, float]


def gauges(prefix: str, noun: str, objects: Iterable[tuple[Labels, Values]]) -> Iterator[GaugeMetricFamily]:
    """Yield one gauge per property, with one series per object. `noun` names the objects in the help text."""
    families: dict[str, GaugeMetricFamily] = {}
    for labels, values in objects:
        for name, value in values.items():
            if name not in families:
                help_text = f"{property_name(name)} of a {noun}."
                families[name] = GaugeMetricFamily(f"{prefix}_{name}", help_text, labels=tuple(labels))
            families[name].add_metric(tuple(labels.values()), value)
    yield from families.values()


PREFIX: Final = "windows_mscluster"
RESOURCE_CLASSES: Final = {PHYSICAL_DISK: 1, "IP Address": 2, "Network Name": 2}


def families(snapshot: Snapshot) -> Iterator[GaugeMetricFamily]:
    """Yield every series that can be derived from the snapshot."""
    if snapshot.definition.bare:
        return
    cluster = {"name": snapshot.definition.name}
    yield from gauges(f"{PREFIX}_cluster", "cluster", [(cluster, property_values(snapshot))])
    yield from gauges(f"{PREFIX}_network", "cluster network", _networks(snapshot))
    yield from gauges(f"{PREFIX}_node", "node", _nodes(snapshot))
    yield from gauges(f"{PREFIX}_resource", "resource", _resources(snapshot))
    yield from gauges(f"{PREFIX}_resourcegroup", "group", _groups(snapshot))
    yield from _owners(snapshot)


def _networks(snapshot: Snapshot) -> Iterator[tuple[Labels, Values]]:
    for network in snapshot.definition.settings.networks:
        state = NETWORK_STATES[snapshot.network_state(network.bus).value]
        role = network.role.value
        yield {"name": network.name}, {"characteristics": 0, "flags": 0, "role": role, "state": state}


def _nodes(snapshot: Snapshot) -> Iterator[tuple[Labels, Values]]:
    major, minor, build = VERSIONS[snapshot.definition.properties.profile]
    version = {"major_version": major, "minor_version": minor, "build_number": build}
    for node in members(snapshot):
        values: dict[str, float] = {**version, "characteristics": 0, "flags": 0, "state": UNKNOWN}
        row = snapshot.node(node.id)
        if row is not None:
            state_name = node_state(snapshot, row)
            values["state"] = NodeState[state_name] if state_name in NodeState.__members__ else NodeState.DOWN
            if supports_sites(snapshot.definition.properties.profile):
                values["status_information"] = row.status
            values["dynamic_weight"], values["node_weight"] = row.dynamic_weight, row.weight
            values["node_drain_status"] = row.drain
            values["needs_prevent_quorum"] = int(row.needs_prevent_quorum)
        yield {"name": node.name}, values


def _groups(snapshot: Snapshot) -> Iterator[tuple[Labels, Values]]:
    properties = snapshot.properties
    definitions = {group.name: group for group in snapshot.definition.groups}
    for row in (group for group in snapshot.groups if group.clustered):
        state_name = group_state(snapshot, row)
        own_ms = definitions[row.name].resiliency_period_ms if row.name in definitions else None
        values: dict[str, float] = {
            "characteristics": 0,
            "default_owner": row.owner or NONE,
            "failover_period": properties.failover_period_ms / 3_600_000,
            "failover_threshold": properties.failover_threshold if properties.failover_threshold >= 0 else NONE,
            "flags": 0,
            "group_type": GROUP_TYPES.get(group_type([resource.type for resource in row.resources]), UNKNOWN_TYPE),
            "state": _group_number(state_name),
        }
        if supports_sites(properties.profile):
            values["cold_start_setting"] = 0
            values["resiliency_period"] = NONE if own_ms is None else own_ms / 1000
        values["auto_failback_type"] = int(row.policy.auto_failback)
        values["failback_window_start"] = _hour(row.policy.failback_window_start)
        values["failback_window_end"] = _hour(row.policy.failback_window_end)
        values["priority"] = row.policy.priority
        yield {"name": row.name}, values


def _group_number(state_name: str) -> int:
    if state_name == "UNMONITORED":  # a separate status in Windows Server; the state stays Online
        return GroupState.ONLINE
    return GroupState[state_name] if state_name in GroupState.__members__ else UNKNOWN


def _resource_number(state_name: str) -> int:
    if state_name == "UNMONITORED":
        return ResourceState.ONLINE
    return ResourceState[state_name] if state_name in ResourceState.__members__ else UNKNOWN


def _hour(hour: int) -> int:
    return hour if hour >= 0 else NONE


def _labels(kind: str, group: str, name: str) -> Labels:
    return {"type": kind, "owner_group": group, "name": name}


def _resources(snapshot: Snapshot) -> Iterator[tuple[Labels, Values]]:
    properties = snapshot.properties
    definitions = {group.name: group for group in snapshot.definition.groups}
    for row in snapshot.groups:
        for resource in row.resources:
            policy = resource_policy(resource.name, resource.type, definitions.get(row.name), row.policy, properties)
            state = _resource_number(resource_state(snapshot, row, resource))
            yield _labels(resource.type, row.name, resource.name), _resource(resource.type, policy, state)
    witness = _witness(snapshot)
    if witness is not None:
        state = core_resource(snapshot, WITNESS).state
        yield (
            witness,
            _resource(witness["type"], ResourcePolicy(pending_timeout_ms=properties.pending_timeout_ms), state),
        )


def _witness(snapshot: Snapshot) -> Labels | None:
    name = witness_name(snapshot)
    if name is None:
        return None
    return _labels(PHYSICAL_DISK if snapshot.definition.file_witness is None else name, CORE_GROUP, name)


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
    """Yield the `owner_node` series: 1 for the node that owns a group or resource, 0 for the others."""
    nodes = [node.name for node in members(snapshot)]
    labels = ("type", "owner_group", "node_name", "name")
    resources = GaugeMetricFamily(f"{PREFIX}_resource_owner_node", "1 if the node owns the resource.", labels=labels)
    groups = GaugeMetricFamily(
        f"{PREFIX}_resourcegroup_owner_node", "1 if the node owns the group.", labels=("node_name", "name")
    )
    for row in (group for group in snapshot.groups if group.clustered):
        owner = snapshot.node_name(row.owner)
        for node in nodes:
            groups.add_metric((node, row.name), int(node == owner))
            for resource in row.resources:
                resources.add_metric((resource.type, row.name, node, resource.name), int(node == owner))
    witness, holder = _witness(snapshot), snapshot.witness_holder
    for node in nodes if witness is not None else ():
        assert witness is not None
        resources.add_metric((witness["type"], CORE_GROUP, node, witness["name"]), int(node == holder))
    yield from (resources, groups)
