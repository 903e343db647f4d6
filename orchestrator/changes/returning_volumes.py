"""The disks on the volumes that an edit adds. A rehearsal cannot mount a LUN, so it never has them."""

from collections.abc import Collection, Mapping

from model.changes.known_disks import RememberedDisk
from model.cluster.definition import ClusterDefinition, VirtualDisk, VolumeDefinition
from model.cluster.vocabulary import LunId
from model.status.lun_survey import LunKind, LunSurvey
from model.storage.catalog import MAX_ID
from model.values import replace

from .cluster_edit import ClusterEdit


def added_volumes(edit: ClusterEdit, cluster: ClusterDefinition) -> list[VolumeDefinition]:
    absent = (volume for volume in edit.lab.volumes if cluster.volume_on(volume.lun) is None)
    return [volume for volume in absent if edit.reaches("volume", str(volume.lun))]


def as_if_mounted(
    edit: ClusterEdit, cluster: ClusterDefinition, surveys: Mapping[LunId, LunSurvey], known: Collection[RememberedDisk]
) -> ClusterDefinition:
    """Return the cluster with those added volumes that have disks, and with their disks and VMs."""
    in_cluster = {disk.id for _, disk in cluster.virtual_disks()}
    own = {(disk.id, disk.file) for disk in known if disk.id not in in_cluster}

    def with_free_id(disk: VirtualDisk) -> VirtualDisk:
        """The ids of another lab may be in use here. The mount will give such a disk a new one."""
        return disk if (disk.id, disk.file) in own else replace(disk, serial=MAX_ID + disk.id)

    volumes = list(cluster.volumes)
    disks = list(cluster.detached_disks)
    vms = list(cluster.unregistered_vms)
    for volume in added_volumes(edit, cluster):
        survey = surveys.get(volume.lun)
        if survey is None or survey.kind is not LunKind.VOLUME or not survey.disks:
            continue
        volumes.append(volume)
        for entry in (listed.entry for listed in survey.disks):
            disks.append(replace(with_free_id(entry.disk), lun=volume.lun, drive=""))
            if entry.vm is not None:
                vms.append(entry.vm.with_disks(map(with_free_id, entry.vm.disks)))
    return replace(cluster, volumes=tuple(volumes), detached_disks=tuple(disks), unregistered_vms=tuple(vms))
