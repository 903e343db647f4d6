"""Compares a whole cluster with its file after a disaster, which can undo edits that were applied.

The differences are only reported, because they may just as well be what operators have done to recover.
"""

from collections.abc import Collection, Iterator
from typing import Final

from model.changes.edits import TouchedKeys
from model.changes.keys import HOSTS
from model.changes.known_disks import declared_disks
from model.changes.states import PendingWork
from model.cluster.definition import ClusterDefinition
from model.cluster.force_epochs import epoch_of
from model.cluster.vocabulary import INITIAL_ID
from model.lab.lab import Lab
from model.operations import Operation
from model.status.configuration import ClusterConfiguration
from model.vms.vm_settings import HARD_DRIVE
from orchestrator.driver.driver import Driver
from orchestrator.observe.observer import Observer
from orchestrator.operate.nested.drivers import nested_drivers
from orchestrator.operate.nested.lab_health import for_guest_cluster

from . import leader, settings
from .cluster_edit import ClusterEdit

_COMPARISONS: Final = (
    settings.hosts, settings.properties, settings.preferred_site, settings.networks, settings.switches,
    settings.cluster_roles, settings.policies, settings.resources, settings.vms, settings.rules, settings.sets,
    settings.votes,
)  # fmt: skip


async def notes_on(driver: Driver, lab: Lab) -> list[str]:
    """Return the notes about a running lab and its guest clusters, whose file was applied as `lab`. Raises Failure."""
    notes = await _notes_on_cluster(driver, lab)
    described = {nested.name: nested for nested in lab.nested}
    for nested in nested_drivers(driver):
        name = nested.initial_definition.name
        found = await _notes_on_cluster(nested, described[name])
        notes += [f"in {name}: {for_guest_cluster(note, nested)}" for note in found]
    return notes


async def _notes_on_cluster(driver: Driver, lab: Lab) -> list[str]:
    async with Observer(driver) as observer:
        snapshot = await observer.poll()
        if snapshot.best is None or not snapshot.has_leader:
            return []
        if snapshot.definition.record.id != INITIAL_ID and not lab.bare:
            cause = "the cluster was created again"
        elif epoch_of(snapshot.best.term):
            cause = "quorum was forced"
        else:
            return []
        async with leader.rehearsal(observer) as rehearsal:
            found = list(differences(lab, driver.initial_definition, await rehearsal.configuration()))
    return [f"{cause}, which can undo edits of the lab file; these differences stay:", *found] if found else []


def differences(lab: Lab, initial: ClusterDefinition, now: ClusterConfiguration) -> Iterator[str]:
    """Yield each difference between a cluster and its description."""
    cluster = now.definition
    members = ([node.name for node in side.nodes if not node.outside] for side in (lab, cluster))
    if not lab.bare:
        yield from _on_one_side("node", *members)
    for kind, field in (("group", "groups"), ("volume", "volumes"), ("affinity rule", "rules"), ("group set", "sets")):
        yield from _on_one_side(kind, *([item.name for item in getattr(side, field)] for side in (lab, cluster)))
    yield from _other_storage(lab, cluster)
    everything = ClusterEdit(
        cluster=HOSTS,
        lab=lab,
        earlier=lab,
        touched=TouchedKeys([(HOSTS,)]),
        initial=initial,
        pending=PendingWork(),
        earlier_sizes={},
    )
    wanted = everything.wanted(now)
    for comparison in _COMPARISONS:
        for step in comparison(wanted, now):
            assert isinstance(step.action, Operation), "only operations change settings"
            yield f"the file would {step.text} (`{step.action.command_line()}`)"


def _on_one_side(kind: str, described: Collection[str], present: Collection[str]) -> Iterator[str]:
    for name in sorted(set(described) ^ set(present)):
        yield f"the {kind} {name} is only in the {'file' if name in described else 'cluster'}"


def _other_storage(lab: Lab, cluster: ClusterDefinition) -> Iterator[str]:
    for volume in lab.volumes:
        if (present := cluster.volume_on(volume.lun)) is not None and present.blocks < volume.blocks:
            yield f"the volume {present.name} is smaller than in the file"
    groups = {group.name: group for group in cluster.groups}
    for vm in lab.vms:
        if vm.name not in groups:
            continue
        described = sorted(disk.shape.lun for disk in declared_disks(vm))
        attached = sorted(disk.lun for disk in groups[vm.name].disks if disk.drive.startswith(HARD_DRIVE))
        if described != attached:
            yield f"the disks of {vm.name} differ in number or place (see `hvc get vhd`)"
