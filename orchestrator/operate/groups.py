"""Moves groups, takes them offline and online, and lets their resources fail: what the cluster does when it is asked.

Finds what is meant, asks, and says what came of it. All functions raise Failure.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import Final, Literal, TypeAlias

from hvcluster.v1 import node_pb2
from model.cluster.definition import ClusterDefinition
from model.cluster.policy import Policy
from model.cluster.vocabulary import MoveKind
from model.formats import canonical_json
from model.formats.toml_groups import MOVE_KINDS
from orchestrator.driver.driver import Addresses, member
from orchestrator.driver.state import Role
from orchestrator.errors import Exit, Failure, find
from orchestrator.observe.inventory import NOUNS
from orchestrator.observe.json_views import witness_holder
from orchestrator.observe.observer import REQUEST_S, Observer
from orchestrator.observe.records import with_node_names
from orchestrator.observe.snapshot import Snapshot

from .done import Done, Group, Node, Progress, Vm, Wait, no_progress
from .requests import answered, group_under_way, resource_under_way
from .vm import bring_online

MoveType: TypeAlias = Literal["live", "quick", "shutdown", "shutdown-force", "turn-off", "offline-action"]
PROGRESS_S: Final = 0.1
"""Seconds between two looks at a migration that somebody waits for."""
_MIGRATION: Final = {
    "SETUP": "setting up",
    "DATA_TRANSFER": "copying memory",
    "MOVE": "paused for the last of it",
}


def group_name(definition: ClusterDefinition, name: str) -> str:
    """The group that is meant. Raises Failure."""
    return find("VM", name, (group.name for group in definition.groups))


async def move(
    observer: Observer,
    vm: Group,
    to: Node | None = None,
    type: MoveType = "live",
    ignore_locked: bool = False,
    wait_s: Wait = None,
    progress: Progress = no_progress,
) -> Done:
    """Move a VM to another node, the best if none is named.

    live: its memory travels while it runs; quick: it is saved and goes on there; after the others it boots.
    offline-action: as its policy says. VMs that an affinity rule keeps with it go along, and the answer names them.
    """
    driver = observer.driver
    name = group_name(driver.definition, vm)
    node = 0 if to is None else (await member(driver, to, Role.NODE)).node
    before = (await observer.snapshot()).group(name) or node_pb2.GroupRow()
    how = _by_offline_action(before) if type == "offline-action" else type

    def under_way(snapshot: Snapshot) -> bool:
        row = snapshot.group(name)
        return row is not None and (row.moving_to not in (0, before.moving_to) or row.generation > before.generation)

    wanted = node_pb2.MoveGroupRequest(group=name, target=node, type=how, ignore_locked=ignore_locked)
    asking = observer.request(node_pb2.OperatorRequest(move_group=wanted))
    showing = asyncio.create_task(_show_migration(observer, name, progress), name="progress")
    try:
        text = await answered(observer, asking, wait_s, under_way)
    finally:
        showing.cancel()
        await asyncio.wait((showing,))
    snapshot = await observer.snapshot()
    row = snapshot.group(name)
    if row is None:
        return Done(text or "done")
    if text is None and row.moving_to:
        return Done(f"{name} is on its way to {snapshot.node_name(row.moving_to)}; see `hvc get group {name}`")
    said = f"{name} is {row.state.lower()} on {snapshot.node_name(row.owner)}, generation {row.generation}"
    along = (text or "").partition("; ")[2]  # who was moved with it, and for which rule
    return Done("; ".join(filter(None, (said, with_node_names(along, driver.definition)))))


def _by_offline_action(row: node_pb2.GroupRow) -> str:
    """How a VM moves that is taken offline as its policy says, and brought online again elsewhere."""
    action = canonical_json.load(Policy, row.policy.encode()).offline_action if row.policy else Policy().offline_action
    return next(name for name, kind in MOVE_KINDS.items() if kind is MoveKind(action))


async def _show_migration(observer: Observer, vm: str, progress: Progress) -> None:
    """Say how far the migration of a VM is, as often as that changes."""
    said = ""
    while True:
        with contextlib.suppress(Failure):
            snapshot = await observer.snapshot()
            group = snapshot.group(vm)
            queued = group is not None and group.queued
            now = "queued for move" if queued else _MIGRATION.get(snapshot.migration(vm), "")
            if now and now != said:
                progress(f"{vm}: {now}")
            said = now or said
        await asyncio.sleep(PROGRESS_S)


async def cancel_move(observer: Observer, vm: Vm) -> Done:
    """End a live migration that is under way or queued; the VM stays where it is."""
    request = node_pb2.CancelMoveRequest(group=group_name(observer.driver.definition, vm))
    return Done((await observer.request(node_pb2.OperatorRequest(cancel_move=request))).text)


async def move_volume(observer: Observer, volume: str, to: Node | None = None) -> Done:
    """Let another node coordinate a shared volume, the best if none is named; its VMs notice nothing."""
    driver = observer.driver
    name = find("shared volume", volume, (each.name for each in driver.definition.volumes))
    node = 0 if to is None else (await member(driver, to, Role.NODE)).node
    await observer.request(node_pb2.OperatorRequest(move_volume=node_pb2.MoveVolumeRequest(volume=name, target=node)))
    snapshot = await observer.snapshot()
    rows = {row.name: row.coordinator for row in snapshot.best.volumes} if snapshot.best is not None else {}
    return Done(f"{name} is coordinated by {snapshot.node_name(rows.get(name, 0))}")


def resource_names(definition: ClusterDefinition) -> list[str]:
    """The resources of all roles, their disks left out."""
    return [each.name for group in definition.groups for each in group.resources]


def known_resource(name: str, snapshot: Snapshot) -> dict[str, str]:
    """The resource that is meant, of those that `hvc get resource` lists, with its columns there. Raises Failure."""
    if snapshot.best is None:
        raise Failure(Exit.UNREACHABLE, "no node answers", "start one with `hvc start NODE`")
    rows = {str(row["Name"]): row for row in NOUNS["resource"].rows(snapshot, Addresses())}
    row = rows[find("resource", name, rows)]
    if not row["OwnerGroup"]:
        text = f"{row['Name']} is the witness, and in no group"
        raise Failure(Exit.REFUSED, text, "`hvc set quorum` gives it up, or takes another")
    return {column: str(row[column]) for column in ("Name", "OwnerGroup", "ResourceType")}


Kind: TypeAlias = Literal["group", "resource"] | None


async def online(observer: Observer, name: Group, kind: Kind = None, wait_s: Wait = None) -> Done:
    """Bring a VM, a group or a resource online again that an operator took offline.

    A failed file share or cloud witness can be brought online too ("File Share Witness", "Cloud Witness").
    A resource brings along what it depends on. `kind`: what has that name; whichever does, if left out.
    """
    return await _set_online(observer, name, kind, True, wait_s)


async def offline(observer: Observer, name: Group, kind: Kind = None, wait_s: Wait = None) -> Done:
    """Take a VM offline as its offline_action says (saved, usually), or a group or a resource.

    Only `online` brings it back. A resource takes along what depends on it.
    """
    return await _set_online(observer, name, kind, False, wait_s)


async def _set_online(observer: Observer, meant: str, kind: Kind, wanted: bool, wait_s: float | None) -> Done:
    definition = observer.driver.definition
    witness = definition.file_witness
    if wanted and kind != "group" and witness is not None and meant.lower() == witness.resource_name.lower():
        return await _start_witness(observer, witness.resource_name, wait_s)
    if kind is None:
        kind = "resource" if meant.lower() in map(str.lower, resource_names(definition)) else "group"
    if kind == "resource":
        before = await observer.snapshot()
        name = known_resource(meant, before)["Name"]
        message = node_pb2.SetResourceOnlineRequest(resource=name, online=wanted)
        request = node_pb2.OperatorRequest(set_resource_online=message)
        seen = resource_under_way(before, name)
    else:
        name = group_name(definition, meant)
        is_vm = any(group.name == name and not group.resources for group in definition.groups)
        if wanted and is_vm and wait_s is None:
            return Done(await bring_online(observer, name))
        request = node_pb2.OperatorRequest(set_group_online=node_pb2.SetGroupOnlineRequest(group=name, online=wanted))
        seen = group_under_way(await observer.snapshot(), name, online=wanted)
    text = await answered(observer, observer.request_with_retry(request), wait_s, seen)
    return Done(text or f"{name} is being {'brought online' if wanted else 'taken offline'}")


async def _start_witness(observer: Observer, name: str, wait_s: float | None) -> Done:
    """Bring a failed file share or cloud witness online without waiting for WitnessRestartInterval."""
    message = node_pb2.SetResourceOnlineRequest(resource=name, online=True)
    reply = await observer.request_with_retry(node_pb2.OperatorRequest(set_resource_online=message))
    try:
        timeout_s = REQUEST_S if wait_s is None else wait_s
        await observer.until(lambda snapshot: witness_holder(snapshot) is not None, f"{name} online", timeout_s)
    except Failure:
        if wait_s is None:
            raise
        return Done(reply.text)
    return Done(f"{name} is online")


async def fail(observer: Observer, resource: str) -> Done:
    """Have a resource of a role fail (Test-ClusterResourceFailure); its policies say what follows."""
    found = known_resource(resource, await observer.snapshot())
    if found["ResourceType"].startswith("Virtual Machine"):
        remedy = f"`hvc break vm {found['OwnerGroup']}` lets that crash or hang"
        raise Failure(Exit.REFUSED, f"{found['Name']} fails when its VM does", remedy)
    request = node_pb2.OperatorRequest(fail_resource=node_pb2.FailResourceRequest(resource=found["Name"]))
    return Done((await observer.request(request)).text)
