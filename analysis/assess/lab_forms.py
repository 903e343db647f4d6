"""Lists the forms of a lab that a chaos run assesses, because the running lab can hide a weakness of its design."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from itertools import chain

from model import operations as op
from model.cluster.definition import ClusterDefinition, Role
from model.cluster.policy import Priority
from model.cluster.properties import forbids_failover
from model.cluster.vocabulary import NO_NODE, NodeId
from model.formats.wording import listed
from model.lab.lab import Lab
from model.scenario.actions import Action, Submit
from model.values import replace

from .real_cluster import with_failed_parts, with_ignored_keys
from .start_state import StartState


@dataclass(frozen=True, slots=True)
class LabForm:
    """A lab in one state.

    Attributes:
        starts: The state of the hosts and of each guest cluster, by the cluster's name. Any other has just formed.
        difference: How it differs from the running lab, as a phrase that begins with "with", or "".
    """

    lab: Lab
    starts: Mapping[str, StartState] = field(default_factory=dict)
    difference: str = ""


def ignored_keys(definition: ClusterDefinition) -> list[str]:
    """Return the keys of a lab file that a running lab ignores, and that can change a verdict."""
    return [key for key in definition.omitted_keys if key != "[[assumption]]"]


def other_forms(running: LabForm, described: Lab) -> Iterator[LabForm]:
    """Yield the forms that differ from a running lab. They keep the operator's other changes.

    Args:
        running: The lab, with each group's `owner` set to where it runs.
        described: The lab of the file that the last `hvc up` has read.
    """
    form = _with_stopped_groups(running)
    if form.difference:
        yield form
    if keys := ignored_keys(described.definition("")):
        form = _with_ignored_keys(form, described)
        yield replace(form, difference=f"with {listed(keys)} from the lab file, which a running lab ignores")
    if (unsized := _with_unsized_disks(form.lab, described)) is not None:
        yield LabForm(unsized, form.starts, "with the data disks whose size the lab file does not give")
    lab = _with_first_owners(form.lab, described)
    if _owners(lab) != _owners(form.lab):
        starts = {
            name: replace(start, is_placed=False, running=frozenset(), booted_on=())
            for name, start in form.starts.items()
        }
        yield LabForm(lab, starts, "with the VMs placed as in the lab file")


def why_programs_are_untried(running: LabForm) -> str:
    """Return why a run cannot crash a program that a role of the design has, or ""."""
    for group in chain.from_iterable(_stopped_groups(running).values()):
        for resource in group.resources:
            if resource.runs_program:
                return f"{group.name} is offline, so the run cannot show that {resource.name!r} survives a crash"
    return ""


def why_storage_loss_is_untried(running: LabForm) -> str:
    """Return why a run cannot cut a group that needs it from the array, or ""."""
    untried = "so the run cannot show that it survives when its host loses the array"
    stopped = _stopped_groups(running)
    for cluster in (running.lab, *running.lab.nested):
        for group in stopped.get(cluster.name, ()):
            if group.clustered and forbids_failover(group.policy, cluster.properties):
                return f"{group.name} is offline and its policy forbids a failover, {untried}"
    return ""


def _stop_of(group: Role) -> Action:
    return Submit(op.Offline(group.name, "group"))


def _stopped_groups(form: LabForm) -> dict[str, list[Role]]:
    """Return the groups that are offline although they start with their cluster, by the cluster's name."""
    stopped: dict[str, list[Role]] = {name: [] for name in form.starts}
    for cluster in (form.lab, *form.lab.nested):
        if (start := form.starts.get(cluster.name)) is None:
            continue
        for group in cluster.groups:
            if _stop_of(group) in start.requests and group.policy.priority is not Priority.NO_AUTO_START:
                stopped[cluster.name].append(group)
    return stopped


def stopped_names(form: LabForm) -> list[str]:
    """Return the groups of every cluster that are offline, although they start with their cluster."""
    return [group.name for group in chain.from_iterable(_stopped_groups(form).values())]


def _with_stopped_groups(form: LabForm) -> LabForm:
    """Return a form in which the groups run that are offline, although they start with their cluster."""
    stopped = _stopped_groups(form)
    starts = {}
    for name, start in form.starts.items():
        stops = set(map(_stop_of, stopped[name]))
        kept = tuple(request for request in start.requests if request not in stops)
        starts[name] = replace(start, requests=kept)
    names = stopped_names(form)
    return LabForm(form.lab, starts, f"with {listed(names)} running again" if names else "")


def _with_ignored_keys(form: LabForm, described: Lab) -> LabForm:
    lab = with_ignored_keys(form.lab, described)
    starts = dict(form.starts)
    start = starts.get(lab.name)
    failed = with_failed_parts(lab, None)
    if start is not None and failed is not None:
        starts[lab.name] = replace(start, leader=failed.leader, faults=(*start.faults, *failed.faults), without_vote="")
    return LabForm(lab, starts)


def _with_unsized_disks(running: Lab, described: Lab) -> Lab | None:
    """Return a lab that knows which disks on growing volumes have only a default size, or None if there is none."""
    definition = running.definition("")
    growing = {volume.lun for volume in running.volumes if running.space_of(volume).grows}
    unsized = {definition.present_name(vm.name): vm.unsized_luns for vm in described.vms}
    vms = []
    for vm in running.vms:
        luns = tuple(lun for lun in unsized.get(vm.name, ()) if lun in growing and lun in vm.role.luns)
        vms.append(replace(vm, unsized_luns=luns))
    return replace(running, vms=tuple(vms)) if any(vm.unsized_luns for vm in vms) else None


def _with_first_owners(running: Lab, described: Lab) -> Lab:
    """Return a cluster and its guest clusters with the `owner` that the lab file gives to each group, or without one.

    A group stays where it is if the file lacks it, or if it can no longer run on that owner.
    """
    definition = running.definition("")
    ids = {node.name: node.id for node in running.nodes if not node.outside}
    present_ids = {node.id: ids.get(node.name, NO_NODE) for node in described.nodes}
    owners = {}
    for group in described.groups:
        owners[definition.present_name(group.name)] = None if group.owner is None else present_ids[group.owner]
    assumed = {definition.present_name(vm.name) for vm in described.vms if vm.owner_assumed}

    def moved(group: Role) -> Role:
        owner = owners.get(group.name, group.owner)
        is_possible = owner is None or owner in (group.possible or ids.values())
        return replace(group, owner=owner) if group.clustered and is_possible else group

    vms = (replace(vm, role=moved(vm.role), owner_assumed=vm.name in assumed) for vm in running.vms)
    first_clusters = {cluster.name: cluster for cluster in described.nested}
    nested = (_with_first_owners(cluster, first_clusters.get(cluster.name, cluster)) for cluster in running.nested)
    return replace(running, vms=tuple(vms), roles=tuple(map(moved, running.roles)), nested=tuple(nested))


def _owners(lab: Lab) -> list[NodeId | None]:
    """Return the known owner of each group of the hosts and of the guest clusters."""
    owners: list[NodeId | None] = []
    for cluster in (lab, *lab.nested):
        assumed = {vm.name for vm in cluster.vms if vm.owner_assumed}
        owners += [None if group.name in assumed else group.owner for group in cluster.groups]
    return owners
