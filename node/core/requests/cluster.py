"""Decides the operations on cluster properties and the witness."""

from typing import Final

from model import operations as op
from model.cluster.core_groups import ONLINE_REMEDY
from model.cluster.definition import FileWitnessKind, WitnessResource
from model.cluster.properties import LIMITS, problems, with_changes
from model.values import replace
from node.core.database.database import Database
from node.core.interface.commands import ChangeSettings, SetProperty, SingleCommand, UseWitness

from .decision import Cluster, Decision, ProbeWitness, decide, done, ensured, refused
from .fault_domains import preferred_site_commands
from .orders import lun_notes

QUORUM_RESOURCE_FAILED: Final = "error 5027, ERROR_QUORUM_RESOURCE_ONLINE_FAILED"
NOT_QUORUM_CAPABLE: Final = "error 5021, ERROR_NOT_QUORUM_CAPABLE"
_NO_VOTER: Final = "no running node has NodeWeight 1; give a node a vote first"


@decide.register
def _set_cluster(operation: op.SetCluster, cluster: Cluster) -> Decision:
    wanted = operation.properties()
    lines: list[str] = []
    commands: list[SingleCommand] = []
    if (site := operation.preferred_site()) is not None:
        commands += preferred_site_commands(site, cluster)
        lines.append(f"preferred_site is {site or 'empty'}{'' if commands else ' already'}")
    for name, value in wanted.items():
        low, high = LIMITS.get(name, (0, 1))
        if not low <= value <= high:
            return refused("refused", f"{name} must be between {low} and {high}, not {value}")
        if name == "lower_quorum_priority_node_id" and value and value not in cluster.database.members:
            return refused("unknown-node", f"there is no node {value}")
        holds = getattr(cluster.properties, name) == value
        lines.append(f"{name} is {value}{' already' if holds else ''}")
        commands += [] if holds else [SetProperty(name, value)]
    # A problem may be with a property that stays as it is.
    if found := problems(with_changes(cluster.properties, tuple(wanted.items()))):
        return refused("refused", found[0][1])
    return done("\n".join(lines), *commands)


@decide.register
def _set_quorum(operation: op.SetQuorum, cluster: Cluster) -> Decision | ProbeWitness:
    database, only = cluster.database, operation.witness == "disk-only"
    witness = operation.resource(cluster.definition, cluster.initial)
    if operation.witness == "none":
        return _remove_witness(cluster)
    if witness is None:
        text = "this cluster has no witness; specify a disk, file share or cloud witness"
        return refused("refused", "disk-only quorum requires a disk witness" if only else text)
    if witness != database.witness:
        return _replace_witness(operation, witness, cluster)
    if database.core.witness_is_stopped:
        return refused("refused", f"the witness is offline; {ONLINE_REMEDY}")
    if database.disk_only and not only and not _has_running_voter(database):
        return refused("quorum", _NO_VOTER)
    if (only or not database.has_witness) and not cluster.votes.witness_is_usable(cluster.now):
        return refused("refused", "the leader cannot use the witness; check that it is up and reachable")
    text, holds = "only the disk has a vote" if only else "the witness is used", database.disk_only == only
    return ensured(text, UseWitness(True, only), holds=holds and database.has_witness)


def _has_running_voter(database: Database) -> bool:
    return any(member.up and member.has_vote for member in database.members.values())


def _remove_witness(cluster: Cluster) -> Decision:
    database = cluster.database
    if database.disk_only and not _has_running_voter(database):
        return refused("quorum", _NO_VOTER)
    if database.has_witness and (why := cluster.votes.refusal_without_witness(cluster.now, database)) is not None:
        return refused("quorum", why)
    return ensured("only the nodes have votes", UseWitness(False), holds=not database.has_witness)


def _replace_witness(operation: op.SetQuorum, witness: WitnessResource, cluster: Cluster) -> Decision | ProbeWitness:
    """Read the new witness first. The old one stays in use if the new one is unusable."""
    if witness.lun is not None and (problem := cluster.database.disks.witness_problem(witness.lun)):
        text = f"{witness} {problem} and cannot be a witness ({NOT_QUORUM_CAPABLE})"
        return refused("refused", text, "use a free LUN", notes=lun_notes(cluster.database, witness.lun))
    if not _has_running_voter(cluster.database):
        return refused("quorum", _NO_VOTER)
    if witness not in cluster.probed:
        return ProbeWitness(witness)
    if problem := cluster.probed[witness]:
        text = f"{witness} cannot be the witness: {problem} ({QUORUM_RESOURCE_FAILED}); nothing was changed"
        return refused("refused", text)
    path = cluster.initial.settings.share_path if witness == cluster.initial.witness else ""
    if witness.kind is FileWitnessKind.FILE_SHARE and operation.name and operation.name != witness.name:
        path = operation.name  # the resource's name is normalised, but scripts compare the path as given
    settings = replace(cluster.database.settings, share_path=path, witness_description="")
    use = UseWitness(True, operation.witness == "disk-only", witness)
    changes = [] if settings == cluster.database.settings else [ChangeSettings(settings, "the settings of the witness")]
    return done(f"the witness is {witness}", use, *changes)
