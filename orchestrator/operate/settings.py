"""Changes, backs up and restores a cluster's settings: policies and owners of groups, properties, quorum, rules.

Turns names and values into requests; `model.formats.toml_groups` and the leader decide what makes sense. All
functions raise Failure.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Final, Literal, TypeAlias

from hvcluster.v1 import node_pb2
from model.cluster.definition import ClusterDefinition
from model.cluster.policy import Policy
from model.cluster.properties import CHANGEABLE
from model.cluster.resources import disk_name
from model.cluster.vocabulary import MAX_LUNS, LunId, NodeId
from model.formats import canonical_json
from model.formats.suggestions import suggest
from model.formats.toml_groups import POLICY_KEYS, policy_values, read_policy
from orchestrator.driver.driver import member
from orchestrator.driver.state import Role
from orchestrator.errors import Exit, Failure, find
from orchestrator.observe.observer import Observer

from .done import Done, Group

MOST: Final = 10**9
"""No property of the product is larger."""
DEFAULT: Final = "default"
"""The value that takes a setting back."""
OWNERS: Final = ("preferred", "possible")
Witness: TypeAlias = Literal["none", "disk", "disk-only", "file-share", "cloud"]
RuleKindName: TypeAlias = Literal["same-node", "different-node", "same-fault-domain", "different-fault-domain"]
Level: TypeAlias = Literal["site", "rack", "chassis"]


async def set_group(
    observer: Observer,
    name: Group,
    settings: Annotated[
        dict[str, Any], "Keys and values of [[vm]] in a lab file, `preferred` and `possible` too; `default` takes back."
    ],
) -> Done:
    """Change the policy of a VM, its preferred or its possible owners; what is not named stays."""
    best = (await observer.snapshot()).best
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
            raise Failure(Exit.USAGE, f"{key!r} is no setting", suggest(key, known) or f"one of {', '.join(known)}")
        elif value == DEFAULT:
            values.pop(key, None)
        else:
            values[key] = value
    policy, wrong = read_policy(values)
    if wrong:
        text, _, remedy = wrong[0][1].partition("; ")
        raise Failure(Exit.USAGE, text, remedy)
    wanted = node_pb2.SetGroupRequest(group=row.name, policy=canonical_json.dump(policy).decode(), **owners)
    return Done((await observer.request_with_retry(node_pb2.OperatorRequest(set_group=wanted))).text)


def properties(settings: Mapping[str, int | bool]) -> dict[str, int]:
    """The properties that are meant, by their own names (AutoBalancerMode is auto_balancer_mode). Raises Failure."""
    known = {name.replace("_", ""): name for name in CHANGEABLE}
    found: dict[str, int] = {}
    for key, value in settings.items():
        name = known.get(key.lower().replace("_", ""))
        if name is None:
            remedy = suggest(key, CHANGEABLE) or f"these change while it runs: {', '.join(CHANGEABLE)}"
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
        said.append((await observer.request_with_retry(node_pb2.OperatorRequest(set_cluster_property=wanted))).text)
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
    return Done((await observer.request_with_retry(node_pb2.OperatorRequest(set_quorum=setting))).text)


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
    kind: Annotated[RuleKindName | None, "What it asks for; a new one needs it."] = None,
    level: Annotated[Level | None, "Of fault domains; a site where nothing is said."] = None,
    add: Annotated[Sequence[str], "These groups as well."] = (),
    drop: Annotated[Sequence[str], "These groups no more."] = (),
    soft: Annotated[bool | None, "Whether it gives way where no node fits."] = None,
) -> Done:
    """Make an affinity rule or change one. It binds placements to come, and moves nothing by itself."""
    best = (await observer.snapshot()).best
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
    return Done((await observer.request_with_retry(node_pb2.OperatorRequest(set_affinity_rule=request))).text)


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
    best = (await observer.snapshot()).best
    owners = {row.lun: NodeId(row.owner) for row in best.groups if row.state == "ONLINE"} if best is not None else {}
    named = None if node is None else (await member(observer.driver, node, Role.NODE)).node
    said: list[str] = []
    for lun in luns:
        message = node_pb2.ClearDiskReservationRequest(lun=lun)
        request = node_pb2.OperatorRequest(clear_disk_reservation=message)
        said.append((await observer.request_with_retry(request, named or owners.get(lun))).text)
    return Done("\n".join(said))


def _lun(disk: str) -> int:
    number = re.fullmatch(r"(?:cluster disk|lun)?\s*([0-9]{1,4})", disk.strip(), re.IGNORECASE)
    if number is None or int(number[1]) >= MAX_LUNS:
        raise Failure(Exit.USAGE, f"{disk!r} is no disk", "give the number of its LUN; `hvc get luns` lists them")
    return int(number[1])
