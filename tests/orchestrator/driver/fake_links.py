"""The link faults of a fake lab. As in containers, each node has its own copy of the table."""

import asyncio
from collections import defaultdict
from collections.abc import Sequence

import pytest

from model.cluster.definition import ClusterDefinition
from model.links.names import describe_effect, link_names
from model.links.table import LinkRule, LinkTable
from orchestrator.driver import chaos
from orchestrator.driver.driver import Address, Addresses
from runtime.process.link_store import LinkStore


class FakeLinks:
    """The part of a `Driver` that link faults need."""

    hosts = None

    def __init__(self, definition: ClusterDefinition, monkeypatch: pytest.MonkeyPatch) -> None:
        self.definition = definition
        self.link_store = LinkStore()
        self.copies: dict[str, LinkStore] = defaultdict(LinkStore)
        monkeypatch.setattr(chaos, "sync_links", self._sync)

    async def _sync(self, _: Address, node: str, table: LinkTable, based_on: int | None = None) -> LinkTable:
        await asyncio.sleep(0)  # lets simultaneous commands overlap
        self.copies[node].offer(table, based_on)
        return self.copies[node].read()

    async def addresses(self) -> Addresses:
        return Addresses({node.id: Address(node.name, 1) for node in self.definition.nodes})

    async def reconnect(self, links: Sequence[LinkRule]) -> bool:
        return False

    def faults_at(self, node: str) -> set[str]:
        """Describe the faults that a node applies to its own links."""
        own = [rule for rule in self.copies[node].read().rules if self.definition.node_name(rule.node) == node]
        return {f"{' '.join(link_names(self.definition, rule))} {describe_effect(rule)}" for rule in own}
