"""Applies the commands that create and destroy the cluster (decision 0066).

The database outlives its cluster. Tokens, keys and the past uses of LUNs carry over, so that the next cluster outranks
every reservation and every delayed write of this one.
"""

from typing import Protocol

from model.cluster.core_groups import CoreGroups
from model.cluster.definition import NO_WITNESS, ClusterRecord, WitnessResource
from model.cluster.policy import AffinityRule, GroupSet
from model.cluster.properties import Changes
from model.cluster.settings import ClusterSettings
from model.cluster.vocabulary import ObjectId
from model.values import replace
from node.core.interface.commands import CreateCluster, DestroyCluster

from .disks import Disks
from .tables import Tables


class ClusterTables(Tables, Protocol):
    """The parts of the database that begin or end with a cluster. `Database` implements this."""

    core: CoreGroups
    disks: Disks
    rules: tuple[AffinityRule, ...]
    sets: tuple[GroupSet, ...]
    changes: Changes
    settings: ClusterSettings

    @property
    def has_witness(self) -> bool:
        """Whether the quorum configuration uses a witness."""

    def replace_witness(self, new: WitnessResource) -> None:
        """Configure another witness, or NO_WITNESS."""


def apply(database: ClusterTables, command: CreateCluster | DestroyCluster) -> bool:
    """Apply a command, and return False if it had no effect."""
    return _create(database, command) if isinstance(command, CreateCluster) else _destroy(database)


def _create(database: ClusterTables, command: CreateCluster) -> bool:
    if database.record.exists or database.members.keys().isdisjoint(command.nodes):
        return False
    database.record = ClusterRecord(True, command.name, command.address, ObjectId(database.disks.next_token()))
    for member in tuple(database.members.values()):
        left_out = member.id not in command.nodes
        database.members[member.id] = replace(member, outside=left_out, bare=left_out, losses=0, retiring=False)
    database.layout_changed()
    return True


def _destroy(database: ClusterTables) -> bool:
    if not database.record.exists or database.has_witness or any(role.clustered for role in database.definitions):
        return False
    database.record = ClusterRecord(exists=False)
    for member in tuple(database.members.values()):
        host = replace(member.evicted(), outside=False, bare=True, weight=1, recalls=False, retiring=False)
        database.members[member.id] = host
    database.rules = ()
    database.sets = ()
    database.changes = ()
    database.settings = database.settings.without_cluster()
    database.disks.forget_unused()
    database.replace_witness(NO_WITNESS)
    database.core = CoreGroups()
    return True
