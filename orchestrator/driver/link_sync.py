"""Keeps the nodes' copies of the table of link faults up to date (decision 0056)."""

import asyncio
from collections.abc import Callable, Mapping
from typing import Final

from model.cluster.vocabulary import NodeId
from model.errors import Exit, Failure
from model.links.table import AttackRecord, LinkKind, LinkRule, LinkTable, unexpired
from model.values import replace
from runtime.process.link_store import wall_clock_us

from . import chaos
from .driver import Address, Driver
from .state import ProcessState

MAX_CONFLICTS: Final = 100
"""Enough for one simultaneous change for each node of the largest cluster."""


async def running_nodes(driver: Driver) -> dict[NodeId, Address]:
    """Return the address of each node that is neither dead nor frozen, in id order."""
    running = {member.node for member in await driver.members() if member.state is ProcessState.RUNNING}
    return {node: address for node, address in sorted((await driver.addresses()).nodes.items()) if node in running}


async def exchange(driver: Driver, nodes: Mapping[NodeId, Address]) -> dict[NodeId, Failure]:
    """Send the known table to these nodes, and keep any newer one. Return why each node that failed did so."""
    known = driver.link_store.read()
    failures: dict[NodeId, Failure] = {}

    async def with_node(node: NodeId) -> None:
        try:
            driver.link_store.offer(await chaos.sync_links(nodes[node], driver.definition.node_name(node), known))
        except Failure as failure:
            failures[node] = failure

    await asyncio.gather(*map(with_node, nodes))
    return failures


async def catch_up(driver: Driver) -> None:
    """Bring nodes that were dead or frozen up to date. One that does not reply is left to `Observer.poll`."""
    nodes = await running_nodes(driver)
    known = driver.link_store.read()
    await exchange(driver, nodes)
    if driver.link_store.read() != known:
        await exchange(driver, nodes)


async def change(
    driver: Driver, edit: Callable[[tuple[LinkRule, ...], int], tuple[LinkRule, ...]]
) -> tuple[LinkRule, ...]:
    """Replace the rules with `edit(rules, now)` on all running nodes at once, and return the earlier rules.

    Raises Failure if the lab allows no faults, or if a running node whose links change does not confirm it.
    """
    nodes = await running_nodes(driver)
    failures = await exchange(driver, nodes)
    for failure in failures.values():
        if failure.status is not Exit.UNREACHABLE:
            raise failure
    replying = {node: address for node, address in nodes.items() if node not in failures}
    if driver.link_store.file is None and not replying:
        raise Failure(Exit.UNREACHABLE, "no node replies, and the nodes store the link faults", "start a node first")
    for _ in range(MAX_CONFLICTS):
        known = driver.link_store.read()
        now = wall_clock_us()
        before = unexpired(known.rules, now)
        after = edit(before, now)
        if after == before:
            return before
        # With the time as the version, the later change wins even if it was made without knowledge of the earlier one.
        if await _commit(driver, replying, LinkTable(max(now, known.version + 1), after, known.attack), known.version):
            await _publish(driver, nodes, set(before) ^ set(after))
            return before
    raise Failure(Exit.REFUSED, "other commands keep changing the link faults", "try again")


async def change_attack(
    driver: Driver, edit: Callable[[AttackRecord | None], AttackRecord | None]
) -> AttackRecord | None:
    """Replace the record of the attack with `edit(record)`, and return the result. Raises Failure.

    While no container of a node replies, the record is kept in this process, and `catch_up` passes it on.
    """
    store = driver.link_store
    for _ in range(MAX_CONFLICTS):
        nodes = await running_nodes(driver) if store.file is None else {}
        failures = await exchange(driver, nodes)
        replying = {node: address for node, address in nodes.items() if node not in failures}
        known = store.read()
        table = replace(known, version=max(wall_clock_us(), known.version + 1), attack=edit(known.attack))
        if table.attack == known.attack:
            return table.attack
        try:
            if replying:
                is_stored = await _commit(driver, replying, table, known.version)
            else:
                is_stored = store.offer(table, known.version)
        except Failure as failure:
            if failure.status is not Exit.UNREACHABLE:
                raise
            continue  # the attack has just hit that node
        if is_stored:
            await exchange(driver, replying)
            return table.attack
    raise Failure(Exit.REFUSED, "other commands keep changing the link faults", "try again")


async def _commit(driver: Driver, nodes: Mapping[NodeId, Address], table: LinkTable, based_on: int) -> bool:
    """Store a table unless another command was faster. The lab's file decides that, or else its first node."""
    if driver.link_store.file is not None:
        return driver.link_store.offer(table, based_on)
    first = min(nodes)
    stored = await chaos.sync_links(nodes[first], driver.definition.node_name(first), table, based_on)
    driver.link_store.offer(stored)
    return stored == table


async def _publish(driver: Driver, nodes: Mapping[NodeId, Address], changed: set[LinkRule]) -> None:
    failures = await exchange(driver, nodes)
    if not failures:
        return
    affected = {rule.node for rule in changed}
    for rule in changed:
        if rule.kind is LinkKind.GUESTS:  # whichever node runs a guest applies it
            affected.update(nodes)
        if rule.impairment is not None:  # a peer applies it to what it sends
            affected.update(hop.node for hop in rule.hops())
    for node in await running_nodes(driver):
        if node in failures and node in affected:
            text = f"the change is stored, but {failures[node].text}"
            raise Failure(failures[node].status, text, "run `hvc status`, which sends it again")
