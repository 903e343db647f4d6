"""Read the facts recorded by all nodes of a lab, including dead nodes.

A node's fact log outlives the node's process, so logs on this machine are read from disk. A node in a container
reads its own, or else the engine does. Running nodes are queried too, and duplicates are removed.
"""

import asyncio
import contextlib
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from model.errors import Failure
from model.history.recorded import FACT_FILES, RecordedFact, from_lines, in_time_order
from model.values import replace
from orchestrator.driver.driver import Address, Driver, LabMember
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe.documents import json_models
from orchestrator.observe.documents.json_views import fact_attributes
from orchestrator.observe.observer import MAX_FACTS, Observer
from runtime.process.link_store import wall_clock_us


@dataclass(frozen=True, slots=True)
class Records:
    """The facts of all nodes in time order, and the nodes whose logs could not be read."""

    facts: tuple[RecordedFact, ...]
    unread: tuple[NodeId, ...] = ()
    incomplete_until_us: int = 0
    """If a log is unread, the time of the attempt, in microseconds since 1970."""


async def read(observer: Observer) -> Records:
    """Read the facts of every node in the lab."""
    driver = observer.driver
    addresses = await driver.addresses()
    members = {m.node: m for m in await driver.members() if m.role is ProcessRole.NODE}

    async def read_node(node: NodeId) -> list[RecordedFact] | None:
        member, address = members.get(node), addresses.nodes.get(node)
        live = await _query(observer, member, address)
        stored = await asyncio.to_thread(from_folder, node, _folder(driver, member))
        if live is None and stored is None:
            stored = await _from_container(driver, node)
        return None if live is None and stored is None else merged([*(stored or ()), *(live or ())])

    numbers = [node.id for node in driver.definition.nodes]
    lists = await asyncio.gather(*(read_node(node) for node in numbers))
    facts = [fact for node_facts in lists for fact in node_facts or ()]
    unread = tuple(node for node, node_facts in zip(numbers, lists, strict=True) if node_facts is None)
    return Records(tuple(sorted(facts, key=in_time_order)), unread, wall_clock_us() if unread else 0)


def as_model(fact: RecordedFact, definition: ClusterDefinition) -> json_models.Fact:
    """Return a fact as a JSON document."""
    return {
        "node": definition.node_name(fact.node),
        "sequence": fact.sequence,
        "wall_us": fact.wall_us,
        "monotonic_us": fact.monotonic_us,
        "kind": fact.kind,
        "event_id": fact.event_id,
        "code": fact.code,
        "reason": fact.reason,
        "attributes": fact_attributes(fact.about, definition),
    }


def merged(facts: Iterable[RecordedFact]) -> list[RecordedFact]:
    """Return one node's facts in recording order, without duplicates."""
    unique = {(fact.sequence, fact.monotonic_us): fact for fact in reversed(list(facts))}
    return sorted(unique.values(), key=lambda fact: (fact.sequence, fact.monotonic_us))


def _folder(driver: Driver, member: LabMember | None) -> Path | None:
    return None if member is None else driver.data_directory(member.name)


async def _query(observer: Observer, member: LabMember | None, address: Address | None) -> list[RecordedFact] | None:
    if member is None or address is None or member.state is not ProcessState.RUNNING:
        return None
    node_facts: list[RecordedFact] = []
    has_no_file = observer.driver.data_directory(member.name) is None
    async for fact in observer.facts(member.node, address, earlier=has_no_file):
        node_facts.append(replace(fact, pid=member.pid))
        if len(node_facts) >= MAX_FACTS:
            break
    return node_facts or None


async def _from_container(driver: Driver, node: NodeId) -> list[RecordedFact] | None:
    """Return the facts in the volume of a node that does not respond, or None if the engine cannot be asked."""
    from orchestrator.driver.compose import Compose  # slow to load
    from orchestrator.driver.project_record import guest_node_folder, host_folder, switch_of

    name = driver.definition.node_name(node)
    try:
        if isinstance(driver, Compose):
            text = await driver.fact_log(name, host_folder(node, is_added=node in driver.record.added_hosts))
        elif isinstance(driver.hosts, Compose):
            text = await driver.hosts.fact_log(switch_of(driver.initial_definition.name), guest_node_folder(name))
        else:
            return None
    except Failure:
        return None
    return list(from_lines(node, text.splitlines()[-MAX_FACTS:]))


def from_folder(node: NodeId, folder: Path | None) -> list[RecordedFact] | None:
    """Return the facts in a node's log files, or None if no file is readable."""
    if folder is None:
        return None
    texts: list[str] = []
    for name in reversed(FACT_FILES):  # newest first, so a concurrent rotation repeats facts instead of losing them
        with contextlib.suppress(OSError):
            texts.insert(0, (folder / name).read_text(encoding="utf-8", errors="replace"))
    return [fact for text in texts for fact in from_lines(node, text.splitlines())] if texts else None
