"""Report the progress of a drain, and the VMs that it has left down, turned off, paused or resumed."""

import asyncio
import contextlib
import math
import shlex
from collections.abc import AsyncIterator, Sequence
from typing import Final

from model.cluster.vocabulary import GroupState, MoveKind, NodeId
from model.errors import Failure
from model.formats.wording import listed
from model.status.view import GroupView
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.steps import Caller
from orchestrator.operate.vms.groups import blocked_volumes

PROGRESS_S: Final = 5.0
"""How often a drain is looked at. One that ends sooner reports no progress."""
ARRIVAL_S: Final = 10.0
"""How long the stop of a node waits for its roles to start elsewhere. Slower ones are reported as pending."""


def online_roles(snapshot: Snapshot, node: NodeId) -> list[GroupView]:
    """Return the clustered groups that are online on a node."""
    return [row for row in snapshot.groups if row.owner == node and row.clustered and is_online(row)]


def is_online(row: GroupView) -> bool:
    """Return True if a group is at least partially online."""
    return row.state in (GroupState.ONLINE, GroupState.PARTIAL_ONLINE)


def is_changing(row: GroupView) -> bool:
    """Return True if a group is moving, or is pending without a known obstacle."""
    return bool(row.moving_to) or (row.state is GroupState.PENDING and not row.problem)


@contextlib.asynccontextmanager
async def reporting_progress(caller: Caller, node: NodeId, roles: Sequence[GroupView]) -> AsyncIterator[None]:
    """Report which of a node's `roles` its drain is waiting for, whenever that has changed."""

    async def report() -> None:
        reported = ""
        while True:
            await asyncio.sleep(PROGRESS_S)
            with contextlib.suppress(Failure):  # the request itself reports what goes wrong
                waiting = _describe_wait(await caller.observer.poll(), node, roles)
                if waiting and waiting != reported:
                    caller.progress(waiting)
                    reported = waiting

    reporter = asyncio.create_task(report(), name="progress")
    try:
        yield
    finally:
        reporter.cancel()
        await asyncio.wait((reporter,))


def _describe_wait(snapshot: Snapshot, node: NodeId, roles: Sequence[GroupView]) -> str:
    found = (snapshot.group(role.name) for role in roles)
    rows = [row for row in found if row is not None and row.desired_online]
    parts = []
    if leaving := [row.name for row in rows if row.owner == node]:
        parts.append(f"for {listed(leaving)} to leave")
    if starting := [row.name for row in rows if row.owner != node and not is_online(row)]:
        parts.append(f"for {listed(starting)} to come online")
    return f"{snapshot.node_name(node)}: waiting {', and '.join(parts)}" if parts else ""


async def after_arrivals(observer: Observer, roles: Sequence[GroupView]) -> Snapshot:
    """Return a snapshot in which none of `roles` is starting, or the one after ARRIVAL_S."""
    clock = asyncio.get_running_loop().time
    end = clock() + ARRIVAL_S

    def have_arrived(now: Snapshot) -> bool:
        rows = filter(None, (now.group(role.name) for role in roles))
        is_starting = any(map(is_changing, rows))
        return not is_starting or not now.quorum or clock() >= end

    return await observer.until(have_arrived, "the roles to come online", math.inf)


def harm(snapshot: Snapshot, roles: Sequence[GroupView]) -> list[str]:
    """Describe what a drain has done to a node's `roles` besides moving them. `roles` are as they were before it."""
    texts = []
    for before in roles:
        row = snapshot.group(before.name)
        if row is None:
            continue
        name, owner = shlex.quote(row.name), snapshot.node_name(row.owner)
        if not row.desired_online:
            texts.append(f"{row.name} is offline on {owner}, and stays so until `hvc online {name}`")
        elif not is_online(row):
            texts.append(f"{row.name} is {row.state.name.lower()} on {owner}; see `hvc why {name}`")
        elif blocked := blocked_volumes(snapshot, row):
            texts += blocked
        elif snapshot.is_paused_critical(row):
            texts.append(f"{row.name} is Paused-Critical on {owner}; see `hvc why {name}`")
        elif row.move_kind is MoveKind.TURN_OFF and row.policy.default_move_type is not MoveKind.TURN_OFF:
            texts.append(f"{row.name} did not migrate, so it was turned off and has booted on {owner}")
        elif before.paused and not row.paused:
            texts.append(f"{row.name} was paused, and runs on {owner}; only a live migration keeps a VM paused")
    return texts
