"""Reads the settings and state of a running lab, so that an assessment or a scenario can start from them."""

import shlex
from collections.abc import Container, Iterator, Sequence
from typing import TYPE_CHECKING, Final

from analysis.assess.start_state import StartState
from model import operations as op
from model.cluster.definition import ClusterDefinition, FileWitnessKind, initiator_name
from model.cluster.identity import share_server
from model.cluster.networks import BUS_LETTERS
from model.cluster.policy import Priority
from model.cluster.properties import with_values
from model.cluster.settings import CORE_GROUP
from model.cluster.vocabulary import BLOCK_BYTES, GroupState, NodeId, NodeState
from model.errors import Exit, Failure
from model.formats.wording import listed
from model.lab.embedded import at_time_scale
from model.lab.guest_clusters import combine_labs
from model.lab.lab import Assumption, Lab, LabNode
from model.lab.lab_document import lab_of
from model.lab.scenario_file import Scenario
from model.links.names import describe_links
from model.links.table import LinkKind
from model.operations.cluster import require_cluster
from model.scenario.actions import Action, Submit
from model.scenario.faults import CutLinks, Fault, HideLun, KillProcess, target_of
from model.scenario.link_changes import cuts_of
from model.scenario.targets import ARRAY, BUS, WITNESS
from model.status.view import GroupView, View
from model.storage.volume_resource import DOWN_STATES
from model.values import replace
from orchestrator.driver.described_lab import described_lab
from orchestrator.driver.driver import Driver
from orchestrator.driver.state import ProcessState
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.nested.drivers import nested_drivers
from orchestrator.operate.storage import luns
from orchestrator.recording.process_faults import links_on

if TYPE_CHECKING:
    from orchestrator.chaos.run import ChaosResult
    from runs.chaos.design import AssessedDesign

SERVICES: Final = (*(BUS + bus for bus in BUS_LETTERS), WITNESS, ARRAY)
"""The processes other than nodes that a simulation has."""


async def read_running_lab(observer: Observer) -> tuple[Lab, StartState]:
    """Query a running lab, and return its `running_lab`. Raises Failure if the lab has no leader."""
    snapshot = await observer.poll_all()
    guest_clusters = [guests.definition for guests in nested_drivers(observer.driver)]
    lab, start = running_lab(snapshot, list(_cuts(snapshot)), guest_clusters)
    if (hosts := observer.driver.hosts) is not None:
        from analysis.assess.acceptance import for_guest_cluster

        lab = for_guest_cluster(lab, hosts.definition.accepted_failures)
    return lab, start


def _cuts(snapshot: Snapshot) -> Iterator[Fault]:
    """Yield the nodes' links that pass nothing, whether `hvc` or Docker has cut them."""
    cluster = snapshot.definition
    for rule in snapshot.link_faults:
        if rule.is_cut and rule.node in snapshot.replies:
            yield from cuts_of(cluster, replace(rule, impairment=None))
    for member in snapshot.members:
        for network in member.disconnected if member.node in snapshot.replies else ():
            if links := links_on(cluster, network):
                yield from CutLinks(member.name, links).parts(cluster)


def running_lab(
    snapshot: Snapshot, cuts: Sequence[Fault] = (), guest_clusters: Sequence[ClusterDefinition] = ()
) -> tuple[Lab, StartState]:
    """Return a lab with the current settings and placement of a running lab, and the rest of its state.

    `cuts` are the nodes' cut links, and `guest_clusters` those that run on the nodes. A node that is frozen, isolated
    or quarantined counts as dead. Raises Failure if the lab has no leader.
    """
    best, cluster = snapshot.best, snapshot.definition
    require_cluster(cluster)
    if best is None or not snapshot.has_leader or best.leader not in snapshot.replies:
        remedy = "wait for it with `hvc wait`, or assess its lab file"
        raise Failure(Exit.UNREACHABLE, f"{cluster.name} has no leader with quorum", remedy)
    nodes, groups = {row.id: row for row in best.nodes}, {group.name: group for group in cluster.groups}
    if groups.keys() != {row.name for row in best.groups}:
        raise Failure(Exit.REFUSED, "a VM was added or removed while the lab was read", "try again")
    owners = {row.name: row.owner for row in best.groups}
    # A lab names no coordinators, so the site of the present one stands in for a volume's preferred site.
    sites = {row.lun: row.affinity_site for row in best.volumes}
    current = replace(
        cluster,
        volumes=tuple(replace(volume, site=sites.get(volume.lun) or volume.site) for volume in cluster.volumes),
        rules=best.rules,
        nodes=tuple(
            replace(n, weight=nodes[n.id].weight, outside=nodes[n.id].outside) for n in cluster.nodes if n.id in nodes
        ),
        groups=tuple(replace(groups[group.name], owner=owners[group.name]) for group in cluster.groups),
    )
    up = {row.id for row in best.nodes if row.state is not NodeState.DOWN and row.id in snapshot.replies}
    placed = {
        row.name for row in best.groups if row.owner in up and row.state not in (GroupState.OFFLINE, GroupState.FAILED)
    }
    # A group that waits for a node stays offline until the faults are in place, so that it displaces no other.
    requests = [Submit(op.Offline(name, "group")) for name in groups if name not in placed]
    manual = [name for name, group in groups.items() if group.policy.priority is Priority.NO_AUTO_START]
    requests += [Submit(op.Online(name, "group")) for name in manual if name in placed]
    is_disk_only = best.mode == "DiskOnly"
    if cluster.has_witness and (is_disk_only or not best.witness):
        requests.append(Submit(op.SetQuorum("disk-only" if is_disk_only else "none")))
    elif best.witness_is_offline:
        requests.append(Submit(op.Offline(CORE_GROUP, "group")))
    offline = {row.name for row in best.groups if not row.desired_online}
    given_up = tuple(row.name for row in best.groups if _is_given_up(row))
    settled = {*offline, *placed, *given_up}
    waiting = (Submit(op.Online(name, "group")) for name in groups if name not in settled)
    spare = (row.name for row in best.nodes if row.id in up and row.weight and not (row.outside or row.dynamic_weight))
    without_vote = "" if is_disk_only else next(spare, "")
    links = (cut for cut in cuts if any(nodes[node].name == target_of(cut) for node in up))
    faults = (*_faults(snapshot, up), *links, *waiting)
    lab = _with_link_assumptions(lab_to_assess(current), snapshot)
    lab = replace(lab, measured_spaces=tuple((row.lun, row.space) for row in best.volumes))
    lab = replace(lab, unknowns=tuple(_unmodelled_faults(best, up)))
    leader = snapshot.node_name(best.leader)
    running = frozenset(placed - offline)
    start = StartState(tuple(requests), leader, faults, without_vote, running=running, given_up=given_up)
    start = replace(start, booted_on=tuple(_booted_elsewhere(current, best, running)), manual=frozenset(manual))
    doubt = _witness_doubt(cluster, lab, guest_clusters)
    return lab, replace(start, witness_doubt=doubt, has_unmodelled_faults=bool(lab.unknowns))


def _booted_elsewhere(cluster: ClusterDefinition, view: View, running: Container[str]) -> Iterator[tuple[str, str]]:
    """Yield each running VM that uses the features of an older processor than its owner's, and where it booted."""
    hosts = {node.id: node for node in cluster.nodes}
    for row in view.groups:
        first = hosts.get(row.booted_on)
        if row.name not in running or first is None:
            continue
        if first.processor_generation < hosts[row.owner].processor_generation:
            yield row.name, first.name


def _witness_doubt(cluster: ClusterDefinition, lab: Lab, guest_clusters: Sequence[ClusterDefinition]) -> str:
    """Return a sentence if the server of the witness share was removed or is in a guest cluster, or else ""."""
    from analysis.assess.assumptions import guest_witness_doubt

    if cluster.file_witness is not FileWitnessKind.FILE_SHARE or lab.witness_server:
        return ""
    if server := share_server(cluster):
        return f"The witness share is on {server}, which the lab no longer has. Move the share."
    return guest_witness_doubt(cluster.settings.share_path, guest_clusters)


def _is_given_up(group: GroupView) -> bool:
    """Return True if a group stays Failed until an operator acts, or until RetryPeriodOnFailure has passed."""
    is_failed = group.desired_online and group.state is GroupState.FAILED
    return is_failed and group.problem is not None and group.problem.retry_us != 0


def _unmodelled_faults(view: View, up: set[NodeId]) -> Iterator[Assumption]:
    """Yield the injected faults that an assessment cannot start from, and the cases that they affect."""
    for node in view.nodes:
        if node.migrations_hang and node.id in up:
            command = f"hvc break migration {shlex.quote(node.name)} --off"
            yield Assumption(f"The live migrations from {node.name} hang. End that with `{command}`.", ("drain",))
    for volume in view.volumes:
        if volume.stalled:
            command = f"hvc break coordinator {shlex.quote(volume.name)} --off"
            yield Assumption(f"The coordinator of {volume.name} is stalled. End that with `{command}`.")


def _with_link_assumptions(lab: Lab, snapshot: Snapshot) -> Lab:
    """Return the lab with assumptions that name its cut and degraded links."""
    texts = []
    if cut := [rule for rule in snapshot.link_faults if rule.is_cut]:
        links = describe_links(snapshot.definition, cut)
        texts.append(f"These links stay cut, which a node may notice only at the cluster's next change: {links}.")
    if degraded := [rule for rule in snapshot.link_faults if not rule.is_cut]:
        links = describe_links(snapshot.definition, degraded)
        texts.append(f"The delay, loss and other limits of degraded links are ignored: {links}.")
    return replace(lab, assumptions=(*lab.assumptions, *map(Assumption, texts)))


def design_of(driver: Driver, snapshots: Sequence[Snapshot]) -> AssessedDesign:
    """Assess a healthy lab for a chaos run, given a snapshot of each of its clusters. Raises Failure."""
    from analysis.assess.chaos import assessed_design
    from analysis.assess.lab_forms import LabForm, ignored_keys

    hosts, *guests = snapshots
    clusters = [running_lab(hosts, guest_clusters=[guest.definition for guest in guests]), *map(running_lab, guests)]
    lab = _combined([cluster for cluster, _ in clusters])
    running = LabForm(lab, {cluster.name: start for cluster, start in clusters})
    ignored = ignored_keys(hosts.definition)
    described = described_lab(driver)
    if described is None:  # the definitions still have the first owners
        defined = _combined([lab_of(snapshot.definition) for snapshot in snapshots])
        design = assessed_design(running, defined)
    else:
        design = assessed_design(running, described.applied)
    if described is None and ignored:
        return replace(design, unknown=f"the lab file sets {listed(ignored)}, which a running lab ignores")
    if described is not None and described.is_invalid:  # a typo must not hide the edits next to it
        return replace(design, unknown=design.unknown or described.unread)
    if described is not None and described.is_edited:  # together with an operator's changes, any edit can do harm
        return replace(design, unknown=design.unknown or "the lab file has edits that `hvc up` has not applied")
    unread = "the lab's record cannot be read" if described is None else described.unread
    if unread:
        return replace(design, notes=(*design.notes, f"only the running lab was assessed, because {unread}"))
    return design


def _combined(clusters: Sequence[Lab]) -> Lab:
    return combine_labs(clusters[0], clusters[1:])


def lab_for_scenarios(snapshots: Sequence[Snapshot]) -> Lab:
    """Return a running lab as a scenario holds it, given a snapshot of its hosts and one of each guest cluster.

    A VM with an image becomes a built-in VM. Raises Failure if a cluster has no leader, or the array did not reply.
    """
    blocks = luns.sizes(snapshots[0])
    labs = []
    for snapshot in snapshots:
        lab, _ = running_lab(snapshot)
        sized = tuple(replace(lun, size_bytes=blocks[lun.id] * BLOCK_BYTES) for lun in lab.luns)
        nodes = tuple(_with_transports(node, snapshot) for node in lab.nodes)
        labs.append(
            replace(lab, nodes=nodes, luns=sized, assumptions=(), unknowns=(), witness_server="", measured_spaces=())
        )
    return at_time_scale(_combined(labs), 1.0)


def scenario_of(name: str, result: ChaosResult) -> Scenario:
    """Return the scenario that replays a chaos run."""
    from analysis.assess.engine import misplaced
    from runs.chaos.thresholds import relaxed_values

    lab = lab_for_scenarios(result.start)
    if not result.criteria.watch:  # no step can relax the thresholds of a guest cluster
        nested = []
        for cluster in lab.nested:
            values = relaxed_values(cluster.properties, len(cluster.nodes))
            nested.append(replace(cluster, properties=with_values(cluster.properties, values)))
        lab = replace(lab, nested=tuple(nested))
    why = f"Recorded by `hvc chaos`, whose verdict was: {result.verdict.headline}"
    interval_s = min((stats.interval_s for stats in result.verdict.timeline.clients.values()), default=1.0)
    every_s = max(0.01, round(interval_s / result.start[0].definition.properties.time_scale, 2))
    criteria = result.criteria
    if moved := [group for snapshot in result.start for group in misplaced(*running_lab(snapshot))]:
        omitted = f"the first placement of {listed(moved)}, which a new cluster would not choose"
        criteria = replace(criteria, omits=(*criteria.omits, omitted))
    return Scenario(name, why, lab, result.steps, requests_every_s=every_s, criteria=criteria)


def _with_transports(node: LabNode, snapshot: Snapshot) -> LabNode:
    """Return a node with the transports that it reports, which the cluster's definition lacks."""
    paths = snapshot.replies[node.id].paths if node.id in snapshot.replies else ()
    transports = tuple(path.transport for path in paths if path.transport)
    return replace(node, transports=transports or node.transports)


def lab_to_assess(definition: ClusterDefinition) -> Lab:
    """Return the lab of a running or recorded cluster. Each verdict will say which keys of its lab file it lacks."""
    lab = lab_of(definition)
    if not definition.omitted_keys:
        return lab
    text = (
        f"The lab file sets {listed(definition.omitted_keys, limit=8)}, which a running or recorded lab ignores. For "
        "verdicts on the real cluster, assess the lab file: `hvc assess FILE`."
    )
    return replace(lab, assumptions=(Assumption(text),))


def _faults(snapshot: Snapshot, up: set[NodeId]) -> Iterator[Action]:
    assert snapshot.best is not None
    rows = [row for row in snapshot.best.nodes if not row.outside]
    # A broker, the array and the witness server each need one Docker network, and are of no use without it.
    stopped = [m.name for m in snapshot.members if m.state is not ProcessState.RUNNING or m.disconnected]
    yield from (Submit(op.Pause(row.name)) for row in rows if row.state is NodeState.PAUSED)
    yield from (Submit(op.FillVolume(name)) for name, space in snapshot.spaces().items() if space.full)
    for volume in snapshot.best.volumes:
        if volume.resource in DOWN_STATES:
            yield Submit(op.OfflineVolume(volume.name, force=True))
        if volume.redirected:
            yield Submit(op.RedirectVolume(volume.name))
    if "witness" in stopped:  # before the nodes, because the last two of them may keep quorum only in this order
        yield KillProcess(WITNESS)
    yield from (KillProcess(row.name) for row in rows if row.id not in up)
    yield from (KillProcess(name) for name in SERVICES if name in stopped and name != WITNESS)
    cluster = snapshot.definition
    used = {
        cluster.witness_lun,
        *(disk.lun for _, disk in cluster.virtual_disks()),
        *(volume.lun for volume in cluster.volumes),
    }
    initiators = {initiator_name(row.name) for row in rows}
    masked = (row.lun for row in snapshot.luns or () if row.lun in used and initiators.isdisjoint(row.initiators))
    yield from (HideLun(lun=lun) for lun in masked)
    for row in (row for row in rows if row.id in up and "san" not in stopped):
        paths = snapshot.replies[row.id].paths
        yield from (CutLinks.of(row.name, LinkKind.ARRAY, p.name) for p in paths if p.transport and not p.up)
