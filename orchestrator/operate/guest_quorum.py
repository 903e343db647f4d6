"""Check that a guest cluster survives the replacement of one node's disk.

A node with a restored disk has forgotten its votes and log entries, and joins as a new node. The other nodes must
therefore hold the cluster database and have quorum without it.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from orchestrator.driver.local import Local
from orchestrator.driver.state import Life, Role
from orchestrator.errors import Exit, Failure
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot

from .guest_lab import GuestLab

JOINED_S: Final = 20.0
"""A node that was just restored joins within that, and one that is left wins the witness."""


async def require_quorum_without(hosts: Observer, vm: str) -> None:
    """Return once the other nodes of the guest cluster that a VM belongs to, if any, hold quorum without it.

    Raises Failure: none of them runs, or they do not hold it.
    """
    driver = hosts.driver
    if not isinstance(driver, Local) or vm not in driver.guest_nodes:
        return
    for directory in driver.directory.guests():
        record = directory.load()
        if record is not None and record.process(vm) is not None:
            async with Observer(GuestLab(directory)) as guests:
                await _hold_quorum(guests, vm)


async def _hold_quorum(guests: Observer, vm: str) -> None:
    lab = guests.driver.definition.name
    others = [node.name for node in guests.driver.definition.nodes if node.name != vm]
    nodes = [each for each in await guests.driver.members() if each.role is Role.NODE]
    text = f"{vm} is a node of the guest cluster {lab}, which would be lost with its disk"
    online = " and ".join(f"`hvc online {node.name}`" for node in guests.driver.definition.nodes)
    remedy = f"bring online what still starts of it, {online}, and restore one after the other"
    if not others:
        raise Failure(Exit.REFUSED, f"{text}: it has no other node", "start over with `hvc up --fresh`")
    if not any(each.life is Life.RUNNING for each in nodes if each.name in others):
        raise Failure(Exit.REFUSED, f"{text}: no other node of it runs", remedy)
    try:
        await guests.until(lambda snapshot: has_quorum_without(snapshot, vm), "quorum", JOINED_S)
    except Failure:
        raise Failure(Exit.REFUSED, f"{text}: the others have no quorum without it", remedy) from None


def has_quorum_without(snapshot: Snapshot, vm: str) -> bool:
    """Whether those that are up now, and the witness, have a majority of the votes without one node."""
    mine = next(node.id for node in snapshot.definition.nodes if node.name == vm)
    up = {node: answer for node, answer in snapshot.replies.items() if node != mine and answer.service == "UP"}
    best = replace(snapshot, replies=up).best
    if best is None or not best.quorum:
        return False
    votes = sum(row.dynamic_weight for row in best.nodes if row.id in up)
    return votes + best.quorum_row.witness_dynamic_weight >= best.quorum_row.needed > 0
