"""The `hvcluster_*` series, which have no equivalent in windows_exporter."""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Final

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import BLOCK_BYTES, US_PER_S, VolumeState
from model.history.facts import FactKind
from orchestrator.driver.state import ProcessState
from orchestrator.observe.documents.json_views import members
from orchestrator.observe.snapshot import Snapshot
from orchestrator.observe.tables.inventory import volume_state

from .counters import FactCounters

PREFIX: Final = "hvcluster"
DISK_EVENTS: Final = (FactKind.DISK_MISSING.event_id, FactKind.DISK_LOST.event_id)


def up(lab: bool) -> GaugeMetricFamily:
    """Return the `hvcluster_up` gauge. All other series exist only while its value is 1."""
    return GaugeMetricFamily(f"{PREFIX}_up", "1 if the console is connected to a lab.", value=int(lab))


def from_snapshot(snapshot: Snapshot) -> Iterator[Metric]:
    """Yield the gauges derived from a snapshot."""
    cluster = snapshot.definition.name
    best = None if snapshot.definition.bare else snapshot.best
    yield _one("healthy", "1 if `hvc status --check` finds no problem.", cluster, int(not snapshot.reported_problems()))
    yield _one("quorum_held", "1 if any node reports quorum.", cluster, int(best is not None and snapshot.quorum))
    if best is not None:
        yield _one("votes", "Current number of votes.", cluster, best.votes)
        yield _one("votes_needed", "Number of votes required for quorum.", cluster, best.needed)
        yield _one("term", "Raft term of the latest leader.", cluster, best.term)
    scale = snapshot.definition.properties.time_scale
    yield _one("time_scale", "Factor applied to Windows Server's durations in this lab.", cluster, scale)
    yield from _nodes(snapshot)
    yield _missed_heartbeats(snapshot)
    yield from _groups(snapshot)
    yield from _storage(snapshot)
    yield from _paths(snapshot)
    running = _gauge("process_running", "1 if the process is running, 0 if it is frozen or dead.", "role")
    for member in snapshot.members:
        running.add_metric((member.name, member.role.name.lower()), int(member.state is ProcessState.RUNNING))
    yield running


def _nodes(snapshot: Snapshot) -> Iterator[Metric]:
    leads = _gauge("node_leads", "1 if the node is the leader.")
    lag = _gauge("node_log_lag_entries", "Number of committed database entries that the node is missing.")
    routes = _gauge("route_up", "1 if the node receives heartbeats from the peer on this network.", "peer", "network")
    best = None if snapshot.definition.bare else snapshot.best
    for node in members(snapshot):
        leads.add_metric((node.name,), int(snapshot.quorum and best is not None and best.leader == node.id))
        reply = snapshot.replies.get(node.id)
        if reply is not None and best is not None:
            lag.add_metric((node.name,), max(0, best.commit - reply.commit))
        for bus, peer, is_up in snapshot.routes(node.id):
            routes.add_metric(
                (node.name, snapshot.node_name(peer), snapshot.definition.settings.network(bus).name), int(is_up)
            )
    yield from (leads, lag, routes)


def _paths(snapshot: Snapshot) -> Iterator[Metric]:
    oldest = _gauge("oldest_scsi_command_seconds", "Age of the node's oldest unanswered SCSI command.")
    paths = _gauge("path_up", "1 if the node's path to the array works.", "path")
    for node, reply in snapshot.replies.items():
        name = snapshot.node_name(node)
        oldest.add_metric((name,), reply.oldest_command_us / US_PER_S)
        for path in reply.paths:
            paths.add_metric((name, path.name), int(path.up))
    yield from (oldest, paths)


def _missed_heartbeats(snapshot: Snapshot) -> Metric:
    help_text = "Heartbeats from the peer that the node has missed on this network, including short gaps."
    missed = _counter("route_heartbeats_missed", help_text, "peer", "network")
    for node, view in sorted(snapshot.replies.items()):
        for route in view.routes:
            if route.missed_total is not None:
                network = snapshot.definition.settings.network(route.bus)
                labels = (snapshot.node_name(node), snapshot.node_name(route.peer), network.name)
                missed.add_metric(labels, route.missed_total)
    return missed


def _groups(snapshot: Snapshot) -> Iterator[Metric]:
    wanted = _gauge("group_wanted_online", "1 if the group should be online.")
    served = _gauge("group_served", "1 if a client's request that needs the group's disk completes.")
    fencing_token = _gauge("group_fencing_token", "Fencing token of the group; it increases with every assignment.")
    for row in snapshot.groups:
        wanted.add_metric((row.name,), int(row.desired_online))
        served.add_metric((row.name,), int(not snapshot.why_unserved(row.name)))
        fencing_token.add_metric((row.name,), row.fencing_token)
    yield from (wanted, served, fencing_token)


def _storage(snapshot: Snapshot) -> Iterator[Metric]:
    size = _gauge("volume_size_bytes", "Size of the Cluster Shared Volume.")
    free = _gauge("volume_free_bytes", "Free space on the Cluster Shared Volume.")
    full = _gauge("volume_full", "1 if the volume has run out of space, so that its VMs are paused.")
    for name, space in snapshot.spaces().items():
        size.add_metric((name,), space.size * BLOCK_BYTES)
        free.add_metric((name,), space.free * BLOCK_BYTES)
        full.add_metric((name,), int(space.full))
    paused = _gauge("vm_paused_critical", "1 if the VM is paused because its volume is full or its disk is lost.")
    checkpoints = _gauge("vm_checkpoints", "Number of checkpoints of the VM.")
    vms = {group.name for group in snapshot.definition.groups if not group.resources}
    for row in snapshot.groups:
        if row.name in vms:
            paused.add_metric((row.name,), int(snapshot.is_paused_critical(row)))
            checkpoints.add_metric((row.name,), len(row.checkpoints))
    yield from (size, free, full, paused, checkpoints)
    yield from _volume_states(snapshot)


def _volume_states(snapshot: Snapshot) -> Iterator[Metric]:
    online = _gauge("volume_online", "1 if the Cluster Shared Volume is online.")
    inaccessible = _gauge("volume_inaccessible_nodes", "Number of nodes on which the volume is paused or unavailable.")
    redirected = _gauge("volume_redirected_nodes", "Number of nodes on which the volume is redirected.")
    for volume in snapshot.best.volumes if snapshot.best is not None else ():
        reports = (snapshot.volume_access(node, volume.lun) for node in snapshot.replies)
        nodes = Counter(report.state for report in reports if report is not None)
        labels = (volume.name,)
        online.add_metric(labels, int(volume_state(snapshot, volume.name) == "ONLINE"))
        inaccessible.add_metric(labels, nodes[VolumeState.PAUSED] + nodes[VolumeState.UNAVAILABLE])
        redirected.add_metric(labels, nodes[VolumeState.BLOCK_REDIRECTED] + nodes[VolumeState.FILE_SYSTEM_REDIRECTED])
    yield from (online, inaccessible, redirected)


def from_counters(counters: FactCounters, definition: ClusterDefinition) -> Iterator[Metric]:
    """Yield the counters. Each series starts at 0, because PromQL's `increase` needs an initial sample."""
    elections = _counter("elections", "Number of leaders elected.")
    elections.add_metric((definition.name,), counters.elections)
    failovers = _counter("failovers", "Number of unplanned changes of the group's owner.")
    disks = _counter(
        "disk_failures", "Number of times the group's disk was missing (1034) or lost its reservation (1038).", "event"
    )
    for group in definition.groups:
        failovers.add_metric((group.name,), counters.failovers[group.name])
        for event in DISK_EVENTS:
            disks.add_metric((group.name, str(event)), counters.disk_failures[group.name, event])
    help_text = "Heartbeats from the node that were missed in a row, causing a route to go down."
    missed = _counter("heartbeats_missed", help_text, "network")
    for node in definition.nodes:
        for network in definition.cluster_networks:
            missed.add_metric((node.name, network.name), counters.missed[node.id, network.bus])
    yield from (elections, failovers, disks, missed)
    phases = HistogramMetricFamily(
        f"{PREFIX}_failover_phase_seconds", "Duration of each failover phase.", labels=("phase",)
    )
    for phase, histogram in counters.phases.items():
        phases.add_metric((phase,), histogram.buckets(), histogram.sum_s)
    yield phases


def from_array(conflicts: Mapping[int, int], uses: Mapping[int, str]) -> Iterator[Metric]:
    """Yield the number of reservation conflicts since the array started. `uses` maps each LUN to its purpose."""
    refused = CounterMetricFamily(
        f"{PREFIX}_reservation_conflicts", "Commands rejected with RESERVATION CONFLICT.", labels=("lun", "use")
    )
    for lun, count in sorted(conflicts.items()):
        refused.add_metric((str(lun), uses.get(lun, "free")), count)
    yield refused


def _gauge(name: str, help_text: str, *labels: str) -> GaugeMetricFamily:
    return GaugeMetricFamily(f"{PREFIX}_{name}", help_text, labels=("name", *labels))


def _counter(name: str, help_text: str, *labels: str) -> CounterMetricFamily:
    return CounterMetricFamily(f"{PREFIX}_{name}", help_text, labels=("name", *labels))


def _one(name: str, help_text: str, cluster: str, value: float) -> GaugeMetricFamily:
    family = _gauge(name, help_text)
    family.add_metric((cluster,), value)
    return family
