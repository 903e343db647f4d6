"""Move groups, take them offline, bring them online, and fail their resources.

All operations raise Failure if a name is unknown or the cluster refuses the request.
"""

from __future__ import annotations

import asyncio
import contextlib
import shlex
from typing import Annotated, Final, Literal, TypeAlias

from hvcluster.v1 import node_pb2
from model.cluster.definition import ClusterDefinition
from model.cluster.identity import AVAILABLE_STORAGE, CLUSTER_ADDRESS, CLUSTER_NAME, CORE_GROUP
from model.cluster.policy import Policy
from model.cluster.vocabulary import MoveKind
from model.errors import Exit, Failure, find, not_emulated
from model.formats import canonical_json
from model.formats.toml_groups import MOVE_KINDS
from orchestrator.driver.driver import Addresses, member
from orchestrator.driver.state import Role
from orchestrator.observe.inventory import NOUNS, core_owner, tenure
from orchestrator.observe.json_views import witness_holder
from orchestrator.observe.observer import REQUEST_S, Observer
from orchestrator.observe.records import with_node_names
from orchestrator.observe.snapshot import Snapshot

from .done import Done, Group, Progress, Vm, Volume, Wait, no_progress
from .requests import group_change_started, resource_change_started, wait_for_reply
from .settings import set_label
from .vm import bring_online

MoveType: TypeAlias = Literal["live", "quick", "shutdown", "shutdown-force", "turn-off", "offline-action"]
Target: TypeAlias = Annotated[str | None, "The name or id of the target node. Default: the best available node."]
PROGRESS_S: Final = 0.1
"""The polling interval for migration progress."""
_MIGRATION: Final = {
    "SETUP": "setting up",
    "DATA_TRANSFER": "copying memory",
    "MOVE": "paused for the final transfer",
}


def group_name(definition: ClusterDefinition, name: str) -> str:
    """Return the name of the group that matches `name`, ignoring case. Raises Failure NOT_FOUND."""
    return find("VM", name, (group.name for group in definition.groups))


async def move(
    observer: Observer,
    vm: Group,
    to: Target = None,
    type: Annotated[
        MoveType,
        "`live` copies the memory while the VM runs. `quick` saves the VM and resumes it on the target. "
        "`offline-action` follows the VM's policy. The other types reboot the VM.",
    ] = "live",
    ignore_locked: Annotated[bool, "Move the VM even if its policy has `locked_from_moving`."] = False,
    wait_s: Wait = None,
    progress: Progress = no_progress,
) -> Done:
    """Move a VM to another node.

    Any VMs that an affinity rule ties to this VM also move, and are listed in the result.

    Raises:
        NOT_FOUND: The lab has no such group or node.
        REFUSED: The VM is locked, busy or already there, no node can take it, the migration failed or was cancelled, or
            the cluster has no quorum.
    """
    driver = observer.driver
    if core := _core_group(driver.definition, vm):
        return await _move_core_group(observer, core, to)
    name = group_name(driver.definition, vm)
    node = 0 if to is None else (await member(driver, to, Role.NODE)).node
    before = (await observer.snapshot()).group(name) or node_pb2.GroupRow()
    how = _by_offline_action(before) if type == "offline-action" else type

    def has_started(snapshot: Snapshot) -> bool:
        row = snapshot.group(name)
        return row is not None and (
            row.moving_to not in (0, before.moving_to) or row.fencing_token > before.fencing_token
        )

    wanted = node_pb2.MoveGroupRequest(group=name, target=node, type=how, ignore_locked=ignore_locked)
    pending = observer.request(node_pb2.OperatorRequest(move_group=wanted))
    reporter = asyncio.create_task(_report_migration(observer, name, progress), name="progress")
    try:
        text = await wait_for_reply(observer, pending, wait_s, has_started)
    finally:
        reporter.cancel()
        await asyncio.wait((reporter,))
    snapshot = await observer.snapshot()
    row = snapshot.group(name)
    if row is None:
        return Done(text or "done")
    if text is None and row.moving_to:
        return Done(f"{name} is moving to {snapshot.node_name(row.moving_to)}; see `hvc get group {shlex.quote(name)}`")
    message = f"{name} is {row.state.lower()} on {snapshot.node_name(row.owner)}, fencing token {row.fencing_token}"
    companions = (text or "").partition("; ")[2]  # the groups that moved with it, and the affinity rule
    return Done("; ".join(filter(None, (message, with_node_names(companions, driver.definition)))))


def _core_group(definition: ClusterDefinition, name: str) -> str | None:
    """Return the core group with this name, unless one of the lab's own groups has the name."""
    core = next((each for each in (CORE_GROUP, AVAILABLE_STORAGE) if each.lower() == name.lower()), None)
    return None if core is None or any(each.name.lower() == name.lower() for each in definition.groups) else core


async def _move_core_group(observer: Observer, name: str, to: str | None) -> Done:
    """Make another node the owner of a core group. The leader and the witness's reservation do not move."""
    snapshot = await observer.poll()
    owner = core_owner(snapshot, name)
    if snapshot.best is None or owner is None:
        raise Failure(Exit.UNREACHABLE, "the cluster has no quorum", "see `hvc status`")
    wanted = None if to is None else (await member(observer.driver, to, Role.NODE)).name
    if wanted == owner:
        raise Failure(Exit.REFUSED, f"{name} is already on {owner}")
    able = (row for row in snapshot.best.nodes if row.state == "UP" and row.name != owner)
    target = next((row for row in able if wanted in (None, row.name)), None)
    if target is None:
        text = f"{wanted} is not up" if wanted else f"no other node can take {name}"
        raise Failure(Exit.REFUSED, text, "see `hvc get node`", code="no-candidate")
    await set_label(observer, "group", name, "OwnerNode", tenure(target))
    return Done(f"{name} is on {target.name}")


def _by_offline_action(row: node_pb2.GroupRow) -> str:
    """Return the move type that corresponds to the VM's OfflineAction."""
    action = canonical_json.load(Policy, row.policy.encode()).offline_action if row.policy else Policy().offline_action
    return next(name for name, kind in MOVE_KINDS.items() if kind is MoveKind(action))


async def _report_migration(observer: Observer, vm: str, progress: Progress) -> None:
    """Report each new phase of a VM's migration until cancelled."""
    message = ""
    while True:
        with contextlib.suppress(Failure):
            snapshot = await observer.snapshot()
            group = snapshot.group(vm)
            queued = group is not None and group.queued
            now = "queued for move" if queued else _MIGRATION.get(snapshot.migration(vm), "")
            if now and now != message:
                progress(f"{vm}: {now}")
            message = now or message
        await asyncio.sleep(PROGRESS_S)


async def cancel_move(observer: Observer, vm: Vm) -> Done:
    """Cancel a running or queued live migration. The VM stays on its current node.

    Raises:
        NOT_FOUND: The lab has no such VM.
        REFUSED: The VM has no live migration that can still be cancelled, or the cluster has no quorum.
    """
    request = node_pb2.CancelMoveRequest(group=group_name(observer.driver.definition, vm))
    return Done((await observer.request(node_pb2.OperatorRequest(cancel_move=request))).text)


async def move_volume(observer: Observer, volume: Volume, to: Target = None) -> Done:
    """Move the coordinator role of a shared volume to another node, without interrupting its VMs.

    Raises:
        NOT_FOUND: The lab has no such volume or node.
        REFUSED: The target is not available, no other node is, or the cluster has no quorum.
    """
    driver = observer.driver
    name = find("shared volume", volume, (each.name for each in driver.definition.volumes))
    node = 0 if to is None else (await member(driver, to, Role.NODE)).node
    await observer.request(node_pb2.OperatorRequest(move_volume=node_pb2.MoveVolumeRequest(volume=name, target=node)))
    snapshot = await observer.snapshot()
    rows = {row.name: row.coordinator for row in snapshot.best.volumes} if snapshot.best is not None else {}
    return Done(f"{name} is coordinated by {snapshot.node_name(rows.get(name, 0))}")


def resource_names(definition: ClusterDefinition) -> list[str]:
    """Return the resource names of all roles, excluding their disks."""
    return [each.name for group in definition.groups for each in group.resources]


def known_resource(name: str, snapshot: Snapshot) -> dict[str, str]:
    """Return the Name, OwnerGroup and ResourceType of a resource. Raises Failure for the witness or an unknown name."""
    if snapshot.best is None:
        raise Failure(Exit.UNREACHABLE, "no node is responding", "start one with `hvc start NODE`")
    rows = {str(row["Name"]): row for row in NOUNS["resource"].rows(snapshot, Addresses())}
    row = rows[find("resource", name, rows)]
    if not row["OwnerGroup"]:
        text = f"{row['Name']} is the witness and belongs to no group"
        raise Failure(Exit.REFUSED, text, "change it with `hvc set quorum`")
    return {column: str(row[column]) for column in ("Name", "OwnerGroup", "ResourceType")}


Name: TypeAlias = Annotated[str, "The name of a VM, another group or a resource (case-insensitive)."]
Kind: TypeAlias = Annotated[
    Literal["group", "resource"] | None, "What `name` means if both have that name. Default: the resource."
]


async def online(observer: Observer, name: Name, kind: Kind = None, wait_s: Wait = None) -> Done:
    """Bring a VM, group or resource online.

    A resource's dependencies are also brought online. To bring a failed witness online, pass "File Share Witness" or
    "Cloud Witness" as the name.

    Raises:
        NOT_FOUND: The lab has no such group or resource.
        REFUSED: It failed to start, or the cluster has no quorum.
    """
    return await _set_online(observer, name, kind, True, wait_s)


async def offline(observer: Observer, name: Name, kind: Kind = None, wait_s: Wait = None) -> Done:
    """Take a VM, group or resource offline until it is brought online again.

    A VM is stopped according to its offline_action, usually by saving it. A resource's dependents go offline too.

    Raises:
        NOT_FOUND: The lab has no such group or resource.
        REFUSED: It is a core group or resource, its owner is isolated, or the cluster has no quorum.
    """
    return await _set_online(observer, name, kind, False, wait_s)


async def _set_online(observer: Observer, given: str, kind: Kind, wanted: bool, wait_s: float | None) -> Done:
    definition = observer.driver.definition
    witness = definition.file_witness
    if wanted and kind != "group" and witness is not None and given.lower() == witness.resource_name.lower():
        return await _start_witness(observer, witness.resource_name, wait_s)
    if _core_group(definition, given) or given.lower() in (CLUSTER_NAME.lower(), CLUSTER_ADDRESS.lower()):
        snapshot = await observer.poll()
        rows = (*NOUNS["coregroup"].rows(snapshot, Addresses()), *NOUNS["coreresource"].rows(snapshot, Addresses()))
        row = next(row for row in rows if str(row["Name"]).lower() == given.lower())
        if row["State"] != ("Online" if wanted else "Offline"):
            raise not_emulated(f"{'starting' if wanted else 'stopping'} {row['Name']}")
        return Done(f"{row['Name']} is {str(row['State']).lower()} already")
    if kind is None:
        kind = "resource" if given.lower() in map(str.lower, resource_names(definition)) else "group"
    if kind == "resource":
        before = await observer.snapshot()
        name = known_resource(given, before)["Name"]
        message = node_pb2.SetResourceOnlineRequest(resource=name, online=wanted)
        request = node_pb2.OperatorRequest(set_resource_online=message)
        has_started = resource_change_started(before, name)
    else:
        name = group_name(definition, given)
        is_vm = any(group.name == name and not group.resources for group in definition.groups)
        if wanted and is_vm and wait_s is None:
            return Done(await bring_online(observer, name))
        request = node_pb2.OperatorRequest(set_group_online=node_pb2.SetGroupOnlineRequest(group=name, online=wanted))
        has_started = group_change_started(await observer.snapshot(), name, online=wanted)
    text = await wait_for_reply(observer, observer.request_with_retry(request), wait_s, has_started)
    return Done(text or f"{name} is being {'brought online' if wanted else 'taken offline'}")


async def _start_witness(observer: Observer, name: str, wait_s: float | None) -> Done:
    """Bring a failed file share or cloud witness online without waiting for WitnessRestartInterval."""
    message = node_pb2.SetResourceOnlineRequest(resource=name, online=True)
    reply = await observer.request_with_retry(node_pb2.OperatorRequest(set_resource_online=message))
    try:
        timeout_s = REQUEST_S if wait_s is None else wait_s
        await observer.until(lambda snapshot: witness_holder(snapshot) is not None, f"{name} to come online", timeout_s)
    except Failure:
        if wait_s is None:
            raise
        return Done(reply.text)
    return Done(f"{name} is online")


async def fail(observer: Observer, resource: Annotated[str, "A resource's name (case-insensitive)."]) -> Done:
    """Fail a resource of a role, like Test-ClusterResourceFailure. Its restart policy determines what happens next.

    Raises:
        NOT_FOUND: The lab has no such resource.
        REFUSED: The resource is not online, is the witness or part of a VM, or the cluster has no quorum.
    """
    found = known_resource(resource, await observer.snapshot())
    if found["ResourceType"].startswith("Virtual Machine"):
        remedy = f"use `hvc break vm {shlex.quote(found['OwnerGroup'])}`"
        raise Failure(Exit.REFUSED, f"{found['Name']} cannot be failed separately from its VM", remedy)
    request = node_pb2.OperatorRequest(fail_resource=node_pb2.FailResourceRequest(resource=found["Name"]))
    return Done((await observer.request(request)).text)
