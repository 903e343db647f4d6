"""Applies the commands that create and destroy the cluster (decision 0066).

The database outlives its cluster. Tokens, keys and the past uses of LUNs carry over, so that the next cluster outranks
every reservation and every delayed write of this one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from model.cluster.definition import NO_WITNESS, ClusterRecord
from model.cluster.settings import ClusterSettings
from model.cluster.vocabulary import ObjectId
from model.values import replace
from node.core.interface.commands import CreateCluster, DestroyCluster

if TYPE_CHECKING:
    from .database import Database


def apply(database: Database, command: CreateCluster | DestroyCluster) -> bool:
    """Apply a command, and return False if it had no effect."""
    return _create(database, command) if isinstance(command, CreateCluster) else _destroy(database)


def _create(database: Database, command: CreateCluster) -> bool:
    if database.record.exists or database.members.keys().isdisjoint(command.nodes):
        return False
    database.record = ClusterRecord(True, command.name, command.address, ObjectId(database.disks.next_token()))
    for member in tuple(database.members.values()):
        left_out = member.id not in command.nodes
        database.members[member.id] = replace(member, outside=left_out, bare=left_out, losses=0)
    database.layout_changed()
    return True


def _destroy(database: Database) -> bool:
    if not database.record.exists or database.has_witness or any(role.clustered for role in database.definitions):
        return False
    database.record = ClusterRecord(exists=False)
    for member in tuple(database.members.values()):
        database.members[member.id] = replace(member.evicted(), outside=False, bare=True, weight=1, recalls=False)
    database.rules = ()
    database.sets = ()
    database.changes = ()
    database.settings = ClusterSettings(added_vm_networks=database.settings.added_vm_networks)  # the hosts' switches
    database.disks.forget_unused()
    database.replace_witness(NO_WITNESS)
    return True
