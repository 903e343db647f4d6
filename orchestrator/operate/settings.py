"""Changes, backs up and restores a cluster's settings: policies and owners of groups, properties, quorum, rules.

Turns names and values into requests; `model.formats.toml_groups` and the leader decide what makes sense. All
functions raise Failure.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Final, Literal, TypeAlias

from hvcluster.v1 import node_pb2
from model.cluster.definition import ClusterDefinition
from model.cluster.policy import AffinityRule, FaultDomain, Policy, RuleKind
from model.cluster.properties import CHANGEABLE, Changes, Properties
from model.cluster.resources import disk_name
from model.cluster.vocabulary import MAX_LUNS, LunId, NodeId
from model.formats import canonical_json
from model.formats.toml_groups import POLICY_KEYS, policy_values, read_policy
from orchestrator.driver.driver import member
from orchestrator.driver.state import Role
from orchestrator.errors import Exit, Failure, find
from orchestrator.lab.toml_reader import near
from orchestrator.observe.inventory import properties_of
from orchestrator.observe.observer import Observer

from .done import Done, Group

MOST: Final = 10**9
"""No property of the product is larger."""
DEFAULT: Final = "default"
"""The value that takes a setting back."""
OWNERS: Final = ("preferred", "possible")
Witness: TypeAlias = Literal["none", "disk", "disk-only", "file-share", "cloud"]
RuleWord: TypeAlias = Literal["same-node", "different-node", "same-fault-domain", "different-fault-domain"]
Level: TypeAlias = Literal["site", "rack", "chassis"]


async def set_group(
    observer: Observer,
    name: Group,
    settings: Annotated[
        dict[str, Any], "Keys and values of [[vm]] in a lab file, `preferred` and `possible` too; `default` takes back."
    ],
) -> Done:
    """Change the policy of a VM, its preferred or its possible owners; what is not named stays."""
    best = (await observer.look()).best
    if best is None:
        raise Failure(Exit.UNREACHABLE, "no node answers", "start one with `hvc start NODE`")
    rows = {row.name: row for row in best.groups}
    row = rows[find("VM", name, rows)]
    values = policy_values(canonical_json.load(Policy, row.policy.encode()))
    owners = {"preferred": list(row.preferred), "possible": list(row.possible)}
    for key, value in settings.items():
        if key in OWNERS:
            names = [] if value == DEFAULT else value if isinstance(value, list) else [value]
            owners[key] = [(await member(observer.driver, str(each), Role.NODE)).node for each in names]
        elif key not in POLICY_KEYS:
            known = (*POLICY_KEYS, *OWNERS)
            raise Failure(Exit.USAGE, f"{key!r} is no setting", near(key, known) or f"one of {', '.join(known)}")
        elif value == DEFAULT:
            values.pop(key, None)
        else:
            values[key] = value
    policy, wrong = read_policy(values)
    if wrong:
        text, _, remedy = wrong[0][1].partition("; ")
        raise Failure(Exit.USAGE, text, remedy)
    wanted = node_pb2.SetGroupRequest(group=row.name, policy=canonical_json.dump(policy).decode(), **owners)
    return Done((await observer.insist(node_pb2.OperatorRequest(set_group=wanted))).text)


def properties(settings: Mapping[str, int | bool]) -> dict[str, int]:
    """The properties that are meant, by their own names (AutoBalancerMode is auto_balancer_mode). Raises Failure."""
    known = {name.replace("_", ""): name for name in CHANGEABLE}
    found: dict[str, int] = {}
    for key, value in settings.items():
        name = known.get(key.lower().replace("_", ""))
        if name is None:
            remedy = near(key, CHANGEABLE) or f"these change while it runs: {', '.join(CHANGEABLE)}"
            raise Failure(Exit.USAGE, f"{key!r} does not change while the cluster runs", remedy)
        if abs(value) > MOST:
            raise Failure(Exit.USAGE, f"{value} is no value of {name}", "write a smaller number")
        found[name] = int(value)
    return found


async def set_cluster(
    observer: Observer, settings: Annotated[dict[str, int | bool], "Properties and their new values."]
) -> Done:
    """Change properties of the cluster that may change while it runs."""
    said: list[str] = []
    for name, value in properties(settings).items():
        wanted = node_pb2.SetClusterPropertyRequest(name=name, value=value)
        said.append((await observer.insist(node_pb2.OperatorRequest(set_cluster_property=wanted))).text)
    return Done("\n".join(said))


async def set_quorum(
    observer: Observer,
    witness: Witness,
    disk: Annotated[str | None, "The disk witness, by its LUN; the one of the lab, if left out."] = None,
) -> Done:
    """Give up the witness that the lab file names (none), or use it again; votes follow one at a time.

    disk-only: the disk has the only vote: as long as one node has it there is quorum, and no longer.
    """
    definition = observer.driver.definition
    if witness != "none":
        _has_witness(definition, witness, disk)
    setting = node_pb2.SetQuorumRequest(witness=witness != "none", only=witness == "disk-only")
    return Done((await observer.insist(node_pb2.OperatorRequest(set_quorum=setting))).text)


def _has_witness(definition: ClusterDefinition, wanted: Witness, disk: str | None) -> None:
    """Raises Failure when the lab has another witness than the one that is meant."""
    there, named = "no witness", disk
    if definition.file_witness is not None:
        there = f"a {definition.file_witness.value} witness"
        if wanted == definition.file_witness.value:
            return
    elif definition.witness_lun is not None:
        there = f"LUN{definition.witness_lun} as its disk witness"
        if wanted.startswith("disk") and (named is None or _means(named, definition.witness_lun)):
            return
    used = [group.name for group in definition.groups if named is not None and _means(named, group.lun)]
    text = f"{named} is the disk of {used[0]}, which no witness can have" if used else f"this lab has {there}"
    raise Failure(Exit.REFUSED, text, "use what its lab file names, or --node-majority")


def _means(disk: str, lun: LunId) -> bool:
    """Whether a disk that somebody names is this LUN: `Cluster Disk 1` as lists show it, `LUN1` or `1`."""
    return disk.strip().upper() in (disk_name(lun).upper(), f"LUN{lun}", str(lun))


async def set_affinity_rule(
    observer: Observer,
    name: str,
    kind: Annotated[RuleWord | None, "What it asks for; a new one needs it."] = None,
    level: Annotated[Level | None, "Of fault domains; a site where nothing is said."] = None,
    add: Annotated[Sequence[str], "These groups as well."] = (),
    drop: Annotated[Sequence[str], "These groups no more."] = (),
    soft: Annotated[bool | None, "Whether it gives way where no node fits."] = None,
) -> Done:
    """Make an affinity rule or change one. It binds placements to come, and moves nothing by itself."""
    best = (await observer.look()).best
    found = [each for each in best.rules if each.name == name] if best is not None else []
    row = found[0] if found else node_pb2.AffinityRuleRow(name=name, kind=kind or "")
    if not row.kind:
        raise Failure(Exit.NOT_FOUND, f"there is no affinity rule {name!r}", "make it with --kind")
    groups = sorted(({*row.groups} | {*add}) - {*drop})
    gives = row.soft if soft is None else soft
    rule = node_pb2.AffinityRuleRow(
        name=name, kind=kind or row.kind, groups=groups, soft=gives, level=level or row.level
    )
    request = node_pb2.SetAffinityRuleRequest(rule=rule)
    return Done((await observer.insist(node_pb2.OperatorRequest(set_affinity_rule=request))).text)


async def remove_affinity_rule(observer: Observer, name: str) -> Done:
    """Remove an affinity rule; it binds nobody any more."""
    request = node_pb2.RemoveAffinityRuleRequest(name=name)
    return Done((await observer.request(node_pb2.OperatorRequest(remove_affinity_rule=request))).text)


async def clear_disk_reservation(
    observer: Observer,
    disks: Annotated[Sequence[str], "Disks by their LUNs: `2`, `LUN2` or `Cluster Disk 2`."],
    node: Annotated[str | None, "Which node does it; its owner if left out, or the leader."] = None,
) -> Done:
    """Remove from disks what hosts outside the cluster have registered there: their keys and their reservation.

    The cluster's own keys stay, and a VM that runs keeps its disk. Whatever was cleared cannot write there any more.
    """
    luns = [_lun(disk) for disk in disks]
    best = (await observer.look()).best
    owners = {row.lun: NodeId(row.owner) for row in best.groups if row.state == "ONLINE"} if best is not None else {}
    named = None if node is None else (await member(observer.driver, node, Role.NODE)).node
    said: list[str] = []
    for lun in luns:
        message = node_pb2.ClearDiskReservationRequest(lun=lun)
        request = node_pb2.OperatorRequest(clear_disk_reservation=message)
        said.append((await observer.insist(request, named or owners.get(lun))).text)
    return Done("\n".join(said))


def _lun(disk: str) -> int:
    number = re.fullmatch(r"(?:cluster disk|lun)?\s*([0-9]{1,4})", disk.strip(), re.IGNORECASE)
    if number is None or int(number[1]) >= MAX_LUNS:
        raise Failure(Exit.USAGE, f"{disk!r} is no disk", "give the number of its LUN; `hvc san luns` lists them")
    return int(number[1])


# ----------------------------------------------------------------------------------------------------------------------
# Keeps a cluster's settings in a file, and puts them back: policies, owners, rules, votes, and what is to be online.
#
# Reads and asks as an administrator would; each step is a request of its own, which the cluster may refuse. Where
# groups run now, and their generations, are no settings and are never put back.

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
class Step:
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
        raise Failure(Exit.USAGE, f"{path} is no backup of a cluster: {error}", "make one with `hvc backup`") from None
    if backup.form != FORM:
        raise Failure(Exit.USAGE, f"{path} is a backup of form {backup.form}, and not {FORM}")
    return backup


def differences(backup: Backup, now: Backup) -> list[Step]:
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


async def restore(observer: Observer, backup: Backup, tell: Callable[[str], None]) -> int:
    """Put the settings back; how many steps that took. Raises Failure at the first that is refused, and names what is
    left.
    """
    steps = differences(backup, await current(observer))
    for at, step in enumerate(steps):
        try:
            await observer.insist(step.request)
        except Failure as error:
            left = "; ".join(each.text for each in steps[at:][:3])
            text = f"{error.text}; not restored ({len(steps) - at} of {len(steps)}): {left}"
            raise Failure(error.status, text, error.remedy or "mend that, and restore again") from None
        tell(step.text)
    return len(steps)


async def current(observer: Observer) -> Backup:
    """The settings now, as the node to believe has them. Raises Failure."""
    snapshot = await observer.look()
    best = snapshot.best
    if best is None or not best.quorum:
        raise Failure(Exit.UNREACHABLE, "no node with quorum answers", "see `hvc status`")
    return backup_of(best, properties_of(snapshot))


def _properties(backup: Backup, now: Backup) -> Iterator[Step]:
    """Steps for the properties that may change while the cluster runs."""
    for name, value in backup.changes:
        if dict(now.changes).get(name) != value:
            wanted = node_pb2.SetClusterPropertyRequest(name=name, value=value)
            yield Step(f"{name} is {value}", node_pb2.OperatorRequest(set_cluster_property=wanted))


def _level(said: str) -> FaultDomain:
    return FaultDomain(said) if said else FaultDomain.SITE


def _rules(backup: Backup, now: Backup) -> Iterator[Step]:
    wanted = {rule.name: rule for rule in backup.rules}
    for rule in now.rules:
        if rule.name not in wanted:
            request = node_pb2.RemoveAffinityRuleRequest(name=rule.name)
            yield Step(f"rule {rule.name} is removed", node_pb2.OperatorRequest(remove_affinity_rule=request))
    for rule in backup.rules:
        if rule not in now.rules:
            row = node_pb2.AffinityRuleRow(
                name=rule.name, kind=rule.kind.value, groups=rule.groups, soft=rule.soft, level=rule.level.value
            )
            request_ = node_pb2.SetAffinityRuleRequest(rule=row)
            yield Step(f"rule {rule.name} is as it was", node_pb2.OperatorRequest(set_affinity_rule=request_))


def _groups(backup: Backup, now: Backup) -> Iterator[Step]:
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
            yield Step(f"the policy of {was.name} is as it was", node_pb2.OperatorRequest(set_group=request))


def _votes(backup: Backup, now: Backup) -> Iterator[Step]:
    """Votes are given before they are taken away."""
    given, taken = set(backup.voters) - set(now.voters), set(now.voters) - set(backup.voters)
    if backup.disk_only != now.disk_only or (backup.witness and not now.witness):
        text = "the disk has the only vote" if backup.disk_only else "the witness is used"
        yield Step(text, _quorum(True, only=backup.disk_only))
    for node, weight in (*((node, 1) for node in sorted(given)), *((node, 0) for node in sorted(taken))):
        request = node_pb2.SetNodeWeightRequest(node=node, weight=weight)
        yield Step(f"NodeWeight of node {node} is {weight}", node_pb2.OperatorRequest(set_node_weight=request))
    if now.witness and not backup.witness:
        yield Step("the witness is given up", _quorum(False))


def _quorum(used: bool, *, only: bool = False) -> node_pb2.OperatorRequest:
    return node_pb2.OperatorRequest(set_quorum=node_pb2.SetQuorumRequest(witness=used, only=only))


def _states(backup: Backup, now: Backup) -> Iterator[Step]:
    online = {each.name: each.online for each in now.groups}
    for was in backup.groups:
        if was.online != online[was.name]:
            request = node_pb2.SetGroupOnlineRequest(group=was.name, online=was.online)
            state = "online" if was.online else "offline"
            yield Step(f"{was.name} is {state}", node_pb2.OperatorRequest(set_group_online=request))
