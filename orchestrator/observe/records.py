"""Reads what all nodes of a lab have recorded, including nodes that can no longer be asked.

A node's own file is read where it lies on this machine, because it outlives the node. A node that answers is asked as
well; a fact that both have is told once. Nodes whose record cannot be had are named, never passed over.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from orchestrator.driver.driver import Address, Driver, Member
from orchestrator.driver.state import Life, Role

from . import json_models
from .json_views import fact_attributes
from .observer import MAX_FACTS, NodeFact, Observer

if TYPE_CHECKING:
    from hvcluster.v1 import node_pb2

_NUMBERED: Final = re.compile(r"\bnode (\d+)\b")
FILES: Final = ("facts.jsonl.1", "facts.jsonl")
"""The older file first; a node begins a new one when the first is large."""


@dataclass(frozen=True, slots=True)
class RecordedFact:
    """One fact as a node recorded it; `wall_us` is microseconds since 1970, `pid` 0 where it is not known."""

    node: NodeId
    sequence: int
    wall_us: int
    monotonic_us: int
    kind: str
    reason: str
    line: str
    event_id: int = 0
    pid: int = 0
    about: Mapping[str, str] = field(default_factory=dict)

    def number(self, name: str) -> int:
        """A particular that is a number; 0 where it is missing or none."""
        text = self.about.get(name, "")
        return int(text) if text.isdigit() else 0


@dataclass(frozen=True, slots=True)
class Records:
    """What could be read, in order of time, and the nodes whose record could not."""

    facts: tuple[RecordedFact, ...]
    unread: tuple[NodeId, ...] = ()


def with_node_names(text: str, definition: ClusterDefinition) -> str:
    """A sentence with the names of nodes in place of their numbers, as people read it."""
    return _NUMBERED.sub(lambda match: definition.node_name(NodeId(int(match[1]))), text)


async def read(observer: Observer) -> Records:
    """The record of every node of the lab."""
    driver = observer.driver
    addresses = await driver.addresses()
    members = {m.node: m for m in await driver.members() if m.role is Role.NODE}

    async def of(node: NodeId) -> list[RecordedFact] | None:
        member, address = members.get(node), addresses.nodes.get(node)
        asked = await _ask(observer, member, address)
        kept = await asyncio.to_thread(from_folder, node, _folder(driver, member))
        return None if asked is None and kept is None else merged([*(kept or ()), *(asked or ())])

    numbers = [node.id for node in driver.definition.nodes]
    lists = await asyncio.gather(*(of(node) for node in numbers))
    facts = [fact for told in lists for fact in told or ()]
    unread = tuple(node for node, told in zip(numbers, lists, strict=True) if told is None)
    return Records(tuple(sorted(facts, key=_order)), unread)


def as_node_fact(fact: RecordedFact) -> NodeFact:
    """The same fact as a node tells it."""
    from hvcluster.v1 import node_pb2

    return NodeFact(
        fact.node,
        node_pb2.FactLine(
            sequence=fact.sequence,
            wall_us=fact.wall_us,
            monotonic_us=fact.monotonic_us,
            kind=fact.kind,
            node=fact.node,
            event_id=fact.event_id,
            reason=fact.reason,
            line=fact.line,
            about=fact.about,
        ),
    )


def as_model(fact: NodeFact, definition: ClusterDefinition) -> json_models.Fact:
    """Return a fact as a JSON document."""
    line = fact.line
    return {
        "node": definition.node_name(fact.node),
        "sequence": line.sequence,
        "wall_us": line.wall_us,
        "monotonic_us": line.monotonic_us,
        "kind": line.kind,
        "event_id": line.event_id,
        "reason": line.reason,
        "attributes": fact_attributes(line.about, definition),
    }


def _order(fact: RecordedFact) -> tuple[int, int, int]:
    return fact.wall_us, fact.node, fact.sequence


def merged(facts: Iterable[RecordedFact]) -> list[RecordedFact]:
    """The facts of one node, each once, in the order it recorded them."""
    once = {(fact.sequence, fact.monotonic_us): fact for fact in reversed(list(facts))}
    return sorted(once.values(), key=lambda fact: (fact.sequence, fact.monotonic_us))


def _folder(driver: Driver, member: Member | None) -> Path | None:
    return None if member is None else driver.kept(member.name)


async def _ask(observer: Observer, member: Member | None, address: Address | None) -> list[RecordedFact] | None:
    if member is None or address is None or member.life is not Life.RUNNING:
        return None
    told: list[RecordedFact] = []
    async for fact in observer.facts(member.node, address):
        told.append(_from_wire(fact.node, member.pid, fact.line))
        if len(told) >= MAX_FACTS:
            break
    return told or None


def _from_wire(node: NodeId, pid: int, line: node_pb2.FactLine) -> RecordedFact:
    return RecordedFact(
        node=node,
        sequence=line.sequence,
        wall_us=line.wall_us,
        monotonic_us=line.monotonic_us,
        kind=line.kind,
        reason=line.reason,
        line=line.line,
        event_id=line.event_id,
        pid=pid,
        about=dict(line.about),
    )


def from_folder(node: NodeId, folder: Path | None) -> list[RecordedFact] | None:
    """What a node's own files say, or None where there are none to be read."""
    if folder is None:
        return None
    texts: list[str] = []
    for name in reversed(FILES):  # the newer file first: a rotation in between then repeats facts and skips none
        with contextlib.suppress(OSError):
            texts.insert(0, (folder / name).read_text(encoding="utf-8", errors="replace"))
    return [fact for text in texts for fact in from_lines(node, text.splitlines())] if texts else None


def from_lines(node: NodeId, lines: Iterable[str]) -> Iterator[RecordedFact]:
    """Facts of a file. A line that a kill tore is none, and neither is one that makes no sense."""
    for line in lines:
        try:
            row = json.loads(line)
            yield RecordedFact(
                node=node,
                sequence=int(row["sequence"]),
                wall_us=int(row["wall_us"]),
                monotonic_us=int(row["monotonic_us"]),
                kind=str(row["kind"]),
                reason=str(row["reason"]),
                line=str(row["line"]),
                event_id=int(row.get("event_id", 0)),
                pid=int(row.get("pid", 0)),
                about={str(key): str(value) for key, value in dict(row.get("about", {})).items()},
            )
        except (ValueError, KeyError, TypeError):
            continue
