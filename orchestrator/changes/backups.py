"""Back up and restore a cluster's settings, with the same comparisons and the same rehearsal as an edited lab file.

A backup has the whole configuration, so a new setting needs no change here. The owners of groups are not settings, and
are never restored.
"""

import json
import os
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from model import operations as op
from model.cluster.definition import NO_WITNESS, ClusterDefinition, DiskDefinition, Role, WitnessResource
from model.cluster.policy import AffinityRule, GroupSet
from model.cluster.properties import Changes, with_changes
from model.cluster.settings import ClusterSettings
from model.cluster.vocabulary import NO_NODE, NodeId
from model.errors import Exit, Failure
from model.formats import canonical_json, upgrades
from model.operations.cluster import require_cluster
from model.status.configuration import ClusterConfiguration, GroupActivity
from model.values import Value, replace
from model.vms.renaming import renamed_vm
from orchestrator.observe.observer import Observer
from orchestrator.operate.operations import perform

from . import leader, settings
from .planning import LeaderCopy, Planning
from .steps import RefusedStep, Step

FORM: Final = 6
"""The shape of a backup. `upgrades` reads the types in it, so a change of those needs no new number."""
OLDEST_FORM: Final = 3
"""That of the oldest lab that can be upgraded."""
MAX_BYTES: Final = 64 << 20
_COMPARISONS: Final[tuple[settings.Comparison, ...]] = (
    settings.hosts,
    settings.properties,
    settings.preferred_site,
    settings.parameters,
    settings.cluster_roles,
    settings.resources,
    settings.rules,
    settings.sets,
    settings.policies,
    settings.votes,
    settings.descriptions,
    settings.networks,
    settings.stops,
    settings.vms,
    settings.starts,
)


class Backup(Value):
    """The settings of a cluster at one moment."""

    configuration: ClusterConfiguration
    form: int = FORM

    @property
    def cluster(self) -> str:
        return self.configuration.definition.name

    @property
    def cluster_id(self) -> str:
        return self.configuration.definition.instance_id


class FlatBackup(Value):
    """A backup of an earlier form, which has only the settings that operators could change then.

    `voters` are the members with a vote, and `offline` the groups whose desired state is Offline.
    """

    cluster: str
    cluster_id: str
    groups: tuple[Role, ...]
    rules: tuple[AffinityRule, ...]
    voters: tuple[NodeId, ...]
    witness: bool
    form: int
    changes: Changes = ()
    disk_only: bool = False
    witness_resource: WitnessResource | None = None
    sets: tuple[GroupSet, ...] = ()
    settings: ClusterSettings = ClusterSettings()
    disks: tuple[DiskDefinition, ...] = ()
    offline: tuple[str, ...] = ()

    def over(self, now: ClusterDefinition) -> ClusterConfiguration:
        """Return the configuration in which all that the backup lacks stays as it is `now`."""
        witness = self.witness_resource or NO_WITNESS
        nodes = (node if node.outside else replace(node, weight=int(node.id in self.voters)) for node in now.nodes)
        definition = replace(
            now,
            nodes=tuple(nodes),
            groups=self.groups,
            rules=self.rules,
            sets=self.sets,
            properties=with_changes(now.properties, self.changes),
            settings=self.settings,
            disks=self.disks,
            witness_lun=witness.lun,
            file_witness=witness.kind,
            witness_name=witness.name,
        )
        conditions = {role.name: GroupActivity(NO_NODE, role.name not in self.offline) for role in self.groups}
        return ClusterConfiguration(definition, conditions, self.witness, self.disk_only)


def save(path: Path, backup: Backup) -> None:
    """Write a backup to a new, private file. Raises Failure if the file exists or cannot be written."""
    try:
        with open(path, "xb", opener=partial(os.open, mode=0o600)) as file:  # it has the guests' passwords
            file.write(canonical_json.dump(backup) + b"\n")
    except FileExistsError:
        raise Failure(Exit.REFUSED, f"{path} already exists", "choose another file name") from None
    except OSError as error:
        raise Failure(Exit.REFUSED, f"cannot write {path}: {error.strerror}") from None


def load(path: Path) -> Backup | FlatBackup:
    """Read a backup. Raises Failure if the file is unreadable or invalid."""
    try:
        with path.open("rb") as file:
            data = file.read(MAX_BYTES + 1)
    except OSError as error:
        raise Failure(Exit.NOT_FOUND, f"cannot read {path}: {error.strerror}") from None
    form = _form(data)
    if not OLDEST_FORM <= form <= FORM:
        text = f"{path} has backup format {form}; this version reads formats {OLDEST_FORM} to {FORM}"
        raise Failure(Exit.USAGE, text, "restore it with the version that wrote it")
    try:
        return upgrades.load(Backup, data) if form == FORM else upgrades.load(FlatBackup, data)
    except canonical_json.Malformed as error:
        remedy = "make one with `hvc settings save`; or, if a newer version wrote it, use that version"
        raise Failure(Exit.USAGE, f"{path} is not a cluster backup: {error}", remedy) from None


def _form(data: bytes) -> int:
    try:
        return int(json.loads(data)["form"])
    except ValueError, OverflowError, RecursionError, KeyError, TypeError:
        return FORM  # decoding says what is wrong


async def current(observer: Observer) -> Backup:
    """Return the cluster's current settings. Raises Failure if it has no leader."""
    async with leader.rehearsal(observer) as rehearsal:
        configuration = await rehearsal.configuration()
    require_cluster(configuration.definition)
    return Backup(configuration)


async def plan_restore(rehearsal: LeaderCopy, backup: Backup | FlatBackup) -> list[Step]:
    """Return the steps that restore a backup.

    Raises Failure if the backup is from another cluster or has a group that no longer exists, or if the cluster would
    refuse a step.
    """
    planning = Planning(rehearsal)
    now = (await planning.configuration()).definition
    require_cluster(now)
    if backup.cluster_id != now.instance_id:
        text = f"the backup is from cluster {backup.cluster} ({backup.cluster_id}), but this is {now.name}"
        raise Failure(Exit.REFUSED, f"{text} ({now.instance_id})", "use a backup of this cluster")
    wanted = backup.configuration if isinstance(backup, Backup) else backup.over(now)
    wanted = _with_present_names(wanted, now)
    try:
        await planning.add([partial(comparison, wanted) for comparison in _COMPARISONS])
    except RefusedStep as step:
        raise step.error.reworded(f"nothing was restored: {step}", step.error.remedy) from None
    return planning.steps


def _with_present_names(saved: ClusterConfiguration, now: ClusterDefinition) -> ClusterConfiguration:
    """Return saved settings for the same groups under their present names. Raises Failure if one is gone."""
    present = {group.key: group.name for group in now.groups}
    cluster = saved.definition
    names = {}
    groups = []
    for group in cluster.groups:
        if group.key not in present:
            is_reused = group.name in present.values()
            other = f"; the current {group.name} is a new VM with the same name" if is_reused else ""
            text = f"group {group.name} is in the backup but no longer exists{other}"
            raise Failure(Exit.REFUSED, text, "use a backup that was made after it was removed")
        name = names[group.name] = present[group.key]
        groups.append(group if name == group.name else renamed_vm(cluster, group, name))

    def renamed(members: tuple[str, ...]) -> tuple[str, ...]:
        return tuple(names.get(name, name) for name in members)

    definition = replace(
        cluster,
        groups=tuple(groups),
        rules=tuple(replace(rule, groups=renamed(rule.groups)) for rule in cluster.rules),
        sets=tuple(replace(found, groups=renamed(found.groups)) for found in cluster.sets),
    )
    conditions = {names.get(name, name): condition for name, condition in saved.conditions.items()}
    return replace(saved, definition=definition, conditions=conditions)


async def restore(
    observer: Observer, backup: Backup | FlatBackup, progress: Callable[[str], None], *, dry_run: bool = False
) -> int:
    """Restore the settings and return the number of steps. With `dry_run`, only report them to `progress`.

    Raises Failure as `plan_restore` does, or at the first step that fails; the message then lists the remaining steps.
    """
    async with leader.rehearsal(observer) as rehearsal:
        steps = await plan_restore(rehearsal, backup)
    for at, step in enumerate(steps):
        assert isinstance(step.action, op.Operation), "only operations change settings"
        try:
            if not dry_run:
                await perform(observer, step.action)
        except Failure as error:
            left = "; ".join(step.text for step in steps[at:][:3])
            text = f"{error.text}; not restored ({len(steps) - at} of {len(steps)}): {left}"
            raise error.reworded(text, error.remedy or "fix the problem and restore again") from None
        progress(step.text)
    return len(steps)
