"""Back up and restore cluster settings: properties, policies, owner lists, rules, votes and desired states.

A restore sends one operator request for each difference, and the cluster may refuse any of them. The current owners
and fencing tokens of groups are not settings, and are never restored.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from hvcluster.v1 import node_pb2
from model.cluster.policy import AffinityRule, FaultDomain, Policy, RuleKind
from model.cluster.properties import CHANGEABLE, Changes, Properties
from model.cluster.vocabulary import NodeId
from model.formats import canonical_json
from orchestrator.errors import Exit, Failure
from orchestrator.observe.inventory import properties_of
from orchestrator.observe.observer import Observer

FORM: Final = 1
MAX_BYTES: Final = 16 << 20


@dataclass(frozen=True, slots=True)
class GroupSettings:
    """What somebody has set for a group."""

    name: str
    policy: Policy
    preferred: tuple[NodeId, ...]
    possible: tuple[NodeId, ...]
    online: bool


@dataclass(frozen=True, slots=True)
class Backup:
    """The settings of a cluster at one moment."""

    cluster: str
    cluster_id: str
    groups: tuple[GroupSettings, ...]
    rules: tuple[AffinityRule, ...]
    voters: tuple[NodeId, ...]
    witness: bool
    form: int = FORM
    changes: Changes = ()
    disk_only: bool = False


@dataclass(frozen=True, slots=True)
class RestoreStep:
    """One difference, in words, and the request that ends it."""

    text: str
    request: node_pb2.OperatorRequest


def backup_of(status: node_pb2.StatusReply, properties: Properties) -> Backup:
    """The settings that a node tells of. Raises canonical_json.Malformed for what only a newer version can read."""
    groups = tuple(
        GroupSettings(
            row.name,
            canonical_json.load(Policy, row.policy.encode()),
            tuple(NodeId(node) for node in row.preferred),
            tuple(NodeId(node) for node in row.possible),
            row.desired_online,
        )
        for row in status.groups
    )
    rules = tuple(
        AffinityRule(row.name, RuleKind(row.kind), tuple(sorted(row.groups)), row.soft, _level(row.level))
        for row in status.rules
    )
    changes = tuple((name, int(getattr(properties, name))) for name in CHANGEABLE)
    voters = tuple(NodeId(row.id) for row in status.nodes if row.weight and not row.outside)
    return Backup(
        status.cluster,
        status.cluster_id,
        groups,
        rules,
        voters,
        status.quorum_row.mode != "NodeMajority",
        FORM,
        changes,
        status.quorum_row.mode == "DiskOnly",
    )


def save(path: Path, backup: Backup) -> None:
    """Write the file; one that is there already is kept. Raises Failure."""
    try:
        with path.open("xb") as file:
            file.write(canonical_json.dump(backup) + b"\n")
    except FileExistsError:
        raise Failure(Exit.REFUSED, f"{path} is there already", "name another file") from None
    except OSError as error:
        raise Failure(Exit.REFUSED, f"{path} cannot be written: {error.strerror}") from None


def load(path: Path) -> Backup:
    """Read the file. Raises Failure."""
    try:
        with path.open("rb") as file:
            data = file.read(MAX_BYTES + 1)
    except OSError as error:
        raise Failure(Exit.NOT_FOUND, f"{path} cannot be read: {error.strerror}") from None
    try:
        backup = canonical_json.load(Backup, data)
    except canonical_json.Malformed as error:
        raise Failure(
            Exit.USAGE, f"{path} is no backup of a cluster: {error}", "make one with `hvc checkpoint settings`"
        ) from None
    if backup.form != FORM:
        raise Failure(Exit.USAGE, f"{path} is a backup of form {backup.form}, and not {FORM}")
    return backup


def differences(backup: Backup, now: Backup) -> list[RestoreStep]:
    """What has to be asked for so that `now` is as it was, in an order in which no step hinders a later one.

    Raises Failure for a backup of another cluster, or of groups that are not there any more.
    """
    if backup.cluster_id != now.cluster_id:
        text = f"the backup is of cluster {backup.cluster} ({backup.cluster_id}), and this is {now.cluster}"
        raise Failure(Exit.REFUSED, f"{text} ({now.cluster_id})", "settings of one cluster are not those of another")
    missing = {each.name for each in backup.groups} - {each.name for each in now.groups}
    if missing:
        raise Failure(Exit.REFUSED, f"{min(missing)} is not a group of this cluster any more", "see `hvc status`")
    return [
        *_properties(backup, now), *_rules(backup, now), *_groups(backup, now), *_votes(backup, now),
        *_states(backup, now),
    ]  # fmt: skip


async def restore(observer: Observer, backup: Backup, progress: Callable[[str], None]) -> int:
    """Put the settings back; how many steps that took. Raises Failure at the first that is refused, and names what is
    left.
    """
    steps = differences(backup, await current(observer))
    for at, step in enumerate(steps):
        try:
            await observer.request_with_retry(step.request)
        except Failure as error:
            left = "; ".join(each.text for each in steps[at:][:3])
            text = f"{error.text}; not restored ({len(steps) - at} of {len(steps)}): {left}"
            raise Failure(error.status, text, error.remedy or "mend that, and restore again") from None
        progress(step.text)
    return len(steps)


async def current(observer: Observer) -> Backup:
    """The settings now, as the node to believe has them. Raises Failure."""
    snapshot = await observer.snapshot()
    best = snapshot.best
    if best is None or not best.quorum:
        raise Failure(Exit.UNREACHABLE, "no node with quorum answers", "see `hvc status`")
    return backup_of(best, properties_of(snapshot))


def _properties(backup: Backup, now: Backup) -> Iterator[RestoreStep]:
    """Steps for the properties that may change while the cluster runs."""
    for name, value in backup.changes:
        if dict(now.changes).get(name) != value:
            wanted = node_pb2.SetClusterPropertyRequest(name=name, value=value)
            yield RestoreStep(f"{name} is {value}", node_pb2.OperatorRequest(set_cluster_property=wanted))


def _level(said: str) -> FaultDomain:
    return FaultDomain(said) if said else FaultDomain.SITE


def _rules(backup: Backup, now: Backup) -> Iterator[RestoreStep]:
    wanted = {rule.name: rule for rule in backup.rules}
    for rule in now.rules:
        if rule.name not in wanted:
            request = node_pb2.RemoveAffinityRuleRequest(name=rule.name)
            yield RestoreStep(f"rule {rule.name} is removed", node_pb2.OperatorRequest(remove_affinity_rule=request))
    for rule in backup.rules:
        if rule not in now.rules:
            row = node_pb2.AffinityRuleRow(
                name=rule.name, kind=rule.kind.value, groups=rule.groups, soft=rule.soft, level=rule.level.value
            )
            request_ = node_pb2.SetAffinityRuleRequest(rule=row)
            yield RestoreStep(f"rule {rule.name} is as it was", node_pb2.OperatorRequest(set_affinity_rule=request_))


def _groups(backup: Backup, now: Backup) -> Iterator[RestoreStep]:
    there = {each.name: each for each in now.groups}
    for was in backup.groups:
        each = there[was.name]
        if (was.policy, was.preferred, was.possible) != (each.policy, each.preferred, each.possible):
            request = node_pb2.SetGroupRequest(
                group=was.name,
                policy=canonical_json.dump(was.policy).decode(),
                preferred=was.preferred,
                possible=was.possible,
            )
            yield RestoreStep(f"the policy of {was.name} is as it was", node_pb2.OperatorRequest(set_group=request))


def _votes(backup: Backup, now: Backup) -> Iterator[RestoreStep]:
    """Votes are given before they are taken away."""
    given, taken = set(backup.voters) - set(now.voters), set(now.voters) - set(backup.voters)
    if backup.disk_only != now.disk_only or (backup.witness and not now.witness):
        text = "the disk has the only vote" if backup.disk_only else "the witness is used"
        yield RestoreStep(text, _quorum(True, only=backup.disk_only))
    for node, weight in (*((node, 1) for node in sorted(given)), *((node, 0) for node in sorted(taken))):
        request = node_pb2.SetNodeWeightRequest(node=node, weight=weight)
        yield RestoreStep(f"NodeWeight of node {node} is {weight}", node_pb2.OperatorRequest(set_node_weight=request))
    if now.witness and not backup.witness:
        yield RestoreStep("the witness is given up", _quorum(False))


def _quorum(used: bool, *, only: bool = False) -> node_pb2.OperatorRequest:
    return node_pb2.OperatorRequest(set_quorum=node_pb2.SetQuorumRequest(witness=used, only=only))


def _states(backup: Backup, now: Backup) -> Iterator[RestoreStep]:
    online = {each.name: each.online for each in now.groups}
    for was in backup.groups:
        if was.online != online[was.name]:
            request = node_pb2.SetGroupOnlineRequest(group=was.name, online=was.online)
            state = "online" if was.online else "offline"
            yield RestoreStep(f"{was.name} is {state}", node_pb2.OperatorRequest(set_group_online=request))
