"""Records what one cluster reports during a run: its condition and its nodes' facts."""

import asyncio
import time

from model.cluster.vocabulary import US_PER_S, NodeId
from model.history.recorded import RecordedFact
from orchestrator.driver.driver import Addresses
from orchestrator.observe.observer import STATUS_TIMEOUT_S, Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.waiting import RealClock
from runs.recording.cluster import RecordedCluster
from runs.verdict import records as rec
from runs.verdict.history import HistoryFile
from runtime.process.link_store import wall_clock_us

from .group_clients import GroupClients


class ClusterEvidence(RecordedCluster):
    """Follows one cluster. `snapshot` is the latest one."""

    clients: GroupClients

    def __init__(
        self, number: int, observer: Observer, clients: GroupClients, history: HistoryFile, start: Snapshot
    ) -> None:
        super().__init__(number, clients, history, RealClock())
        self.observer = observer
        self.snapshot = start
        self.silent_since_us: dict[NodeId, int] = {}
        """The nodes that did not reply to the latest poll, and the wall time at which they stopped replying."""
        self._last_facts: dict[NodeId, int] = {}
        self._facts_from_us = 0
        self._answering: dict[str, tuple[tuple[str, ...], bool]] = {}  # the latest record of each floating address
        self._moved_addresses: set[str] = set()
        self._polling = asyncio.Lock()

    def skip_earlier(self) -> None:
        """Leave out the facts from before the run."""
        self._last_facts = {node: view.last_fact for node, view in self.snapshot.replies.items()}
        self._facts_from_us = time.time_ns() // 1000  # for the nodes that are down now

    async def poll(self, hosts_allowed_s: float) -> None:
        """Record what has changed. A guest cluster may also have to wait `hosts_allowed_s`. Raises Failure."""
        async with self._polling:
            began_us = wall_clock_us()
            self.snapshot = await self.observer.poll()
            self._note_silent_nodes(began_us)
            addresses = await self.observer.driver.addresses()
            await self.clients.follow(self.snapshot, addresses)

            def extra_s(group: str) -> float:
                probe = addresses.probes.get(group)
                return hosts_allowed_s + (0.0 if probe is None else probe.boot_s)

            self._record_condition(self.snapshot.lab_state(), self.snapshot.link_faults, extra_s)
            self._record_floating_addresses(addresses)

    def _note_silent_nodes(self, began_us: int) -> None:
        """A poll first finds the running nodes, which is slow if one hangs, and then queries those."""
        queried_us = max(began_us, wall_clock_us() - int(STATUS_TIMEOUT_S * US_PER_S))
        earlier, self.silent_since_us = self.silent_since_us, {}
        for member in self.snapshot.members:
            if member.node and member.node not in self.snapshot.replies:
                asked_us = queried_us if member.name in self.snapshot.silent else began_us
                self.silent_since_us[member.node] = earlier.get(member.node, asked_us)

    def _record_floating_addresses(self, addresses: Addresses) -> None:
        for floating, holder in addresses.floating.items():
            vms = addresses.contested.get(floating.address) or ((holder,) if holder else ())
            # Only a move that this run has seen is held against the guests.
            was_seen = floating.name in self._answering
            has_moved = was_seen and vms != self._answering[floating.name][0]
            if has_moved:
                self._moved_addresses.add(floating.name)
            is_unannounced = (
                bool(vms) and floating.name in self._moved_addresses and floating.address in addresses.unannounced
            )
            if (vms, is_unannounced) != self._answering.get(floating.name):
                self._answering[floating.name] = (vms, is_unannounced)
                self._history.add(rec.FloatingAddressObserved(floating.name, vms, is_unannounced))

    async def read_facts(self) -> None:
        """Record the facts that the nodes in the latest snapshot have added."""
        addresses = self.clients.addresses.nodes
        for node, view in self.snapshot.replies.items():
            if view.last_fact < self._last_facts.get(node, 0):  # the node was wiped
                del self._last_facts[node]
            known = self._last_facts.get(node, 0)
            if view.last_fact == known or node not in addresses:
                continue
            async for fact in self.observer.facts(node, addresses[node], start=known + 1):
                # A newer fact would make this view look like a wiped node's.
                if self._last_facts.get(node, 0) < fact.sequence <= view.last_fact:
                    self._record_fact(fact)

    def _record_fact(self, fact: RecordedFact) -> None:
        self._last_facts[fact.node] = fact.sequence
        if fact.wall_us >= self._facts_from_us:
            age_s = time.time() - fact.wall_us / US_PER_S  # containers in a VM have another monotonic clock
            node = self.snapshot.node_name(fact.node)
            self._history.add(rec.FactLogged(self.number, node, fact, at_s=time.monotonic() - max(0.0, age_s)))
