"""The part of a cluster's definition that can change while it runs: its properties, hosts, groups and storage.

The cluster database holds the layout. Everything else gets the current definition from `Layout.apply_to`:

- a node's core from `Parts.definition`, and its shell from `ClusterService.definition`;
- the orchestrator and the front ends from `Driver.definition` or `Snapshot.definition`;
- the simulator from `Simulation.definition`.
"""

from model.values import Value, replace

from .definition import (
    ClusterDefinition,
    ClusterRecord,
    DiskDefinition,
    FileWitnessKind,
    NodeDefinition,
    Role,
    VirtualDisk,
    VolumeDefinition,
)
from .force_epochs import epoch_of_fencing_token
from .holds import DiskHold
from .policy import GroupSet
from .properties import Changes, with_changes
from .settings import ClusterSettings
from .vocabulary import LunId


class Layout(Value):
    """The hosts, groups, volumes, witness, group sets and settings of a cluster.

    `version` is 0 for a new cluster. It rises with every change, and forcing quorum raises it above any version that
    another partition can reach. Of two layouts, the one with the higher version is therefore the current one.
    """

    version: int = 0
    groups: tuple[Role, ...] = ()
    volumes: tuple[VolumeDefinition, ...] = ()
    witness_lun: LunId | None = None
    file_witness: FileWitnessKind | None = None
    sets: tuple[GroupSet, ...] = ()
    settings: ClusterSettings = ClusterSettings()
    changes: Changes = ()
    """The properties that operators have set."""
    witness_name: str = ""
    available: tuple[LunId, ...] = ()
    """The disks in Available Storage, which nothing uses."""
    nodes: tuple[NodeDefinition, ...] = ()
    """The hosts by id, including those outside the cluster. Empty if there is no database."""
    former_witness_luns: tuple[LunId, ...] = ()
    holds: tuple[DiskHold, ...] = ()
    """The holds on disks. They are published here so that a holder sees its hold and the disk's location together."""
    disks: tuple[DiskDefinition, ...] = ()
    detached_disks: tuple[VirtualDisk, ...] = ()
    record: ClusterRecord = ClusterRecord()
    unregistered_vms: tuple[Role, ...] = ()
    catalog_problems: tuple[tuple[LunId, str], ...] = ()

    @property
    def epoch(self) -> int:
        """The force epoch of the database, whose versions start at its first fencing token."""
        return epoch_of_fencing_token(self.version)

    def apply_to(self, initial: ClusterDefinition) -> ClusterDefinition:
        """Return the current definition of the cluster that was created as `initial`.

        The initial groups and volumes keep their order, and added ones follow.
        """
        if not self.version:
            return initial
        groups = {initial_group.name: at for at, initial_group in enumerate(initial.groups)}
        volumes = {initial_volume.name: at for at, initial_volume in enumerate(initial.volumes)}
        return replace(
            initial,
            name=self.record.name or initial.name,
            record=self.record,
            properties=with_changes(initial.properties, self.changes),
            groups=tuple(sorted(self.groups, key=lambda group: groups.get(group.name, len(groups)))),
            volumes=tuple(sorted(self.volumes, key=lambda volume: volumes.get(volume.name, len(volumes)))),
            witness_lun=self.witness_lun,
            file_witness=self.file_witness,
            sets=self.sets,
            settings=self.settings,
            available_disks=self.available,
            former_witness_luns=self.former_witness_luns,
            disks=self.disks,
            detached_disks=self.detached_disks,
            unregistered_vms=self.unregistered_vms,
            catalog_problems=self.catalog_problems,
            initial_networks=initial.networks,
            nodes=self.nodes or initial.nodes,
            preferred_site=self.settings.preferred_site_or(initial.preferred_site),
            witness_name=self.witness_name,
            witness_site=initial.witness_site if self.witness_name == initial.witness_at_site else "",
        )


def without_database(initial: ClusterDefinition) -> ClusterDefinition:
    """Return what is left of a lab once every host was wiped: bare hosts, as the lab file describes them."""
    empty = Layout(version=1, record=ClusterRecord(exists=False), settings=initial.settings.without_cluster())
    hosts = tuple(replace(host, weight=1, outside=False) for host in initial.nodes)
    return replace(empty.apply_to(initial), nodes=hosts, rules=())
