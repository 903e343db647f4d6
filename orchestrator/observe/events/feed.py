"""What happens in a running cluster, as it happens: the nodes' facts, the processes' states, and what a client gets.

The console and `hvc log --follow` each have a feed. So that they agree, a container's change has the engine's time, and
clients are checked on the full second.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping
from typing import Final

from model.cluster.resources import HEALTH_PATH
from model.cluster.vocabulary import NO_NODE, US_PER_S, GroupState, NodeId
from model.history.recorded import FOUND_RUNNING, RecordedFact, connection_changed, observed, process_changed
from model.history.service_changes import CheckResults
from model.history.settled_events import NOTICE_US
from model.status.cluster_view import ClusterView
from model.values import replace
from orchestrator.driver.compose import EVENT_DELAY_S, Compose
from orchestrator.driver.driver import Address, LabMember
from orchestrator.driver.project_record import switch_of
from orchestrator.driver.state import ProcessState
from orchestrator.observe.client_check import CheckStage, failed_requests
from orchestrator.observe.observer import Observer
from runtime.process.link_store import wall_clock_us

from .records import Records

RETRY_S: Final = 0.5
"""The delay before reconnecting to a node, and the interval between process checks."""
GUEST_STREAM_S: Final = 2.0
"""How soon a guest node's stream is renewed. When its VM moves, the old stream may just fall silent."""
LISTING_US: Final = 10 * US_PER_S
"""How long after the end of a node's stream a busy container engine may still list the node as running."""
MAX_CHECKED: Final = 16
"""Only the first VMs and roles of a cluster get a client, so that following a large lab does not slow it down."""


class FactFeed:
    """Passes each new fact of a cluster to `deliver` once, roughly in time order.

    Attributes:
        members: The processes as they were last seen, by name.
        injecting_us: While the owner of the feed kills or freezes a local process, the time at which it began.
    """

    def __init__(self, observer: Observer, deliver: Callable[[RecordedFact], None]) -> None:
        self.members: dict[str, LabMember] = {}
        self.injecting_us = 0
        self._observer = observer
        self._driver = observer.driver
        self._deliver = deliver
        self._newest: dict[NodeId, RecordedFact] = {}
        self._fencing_tokens: dict[str, int] = {}  # by group
        self._changed_us: dict[tuple[str, str], int] = {}  # by process and network
        self._stream_ended_us: dict[NodeId, int] = {}  # until the node is heard again; 0 once the cause is known
        self._own_lost_networks: frozenset[str] = frozenset()
        self._incomplete_until_us = 0
        self._began_us = wall_clock_us()
        self._checking = asyncio.Lock()

    def skip(self, known: Records) -> None:
        """Continue after these facts."""
        self._incomplete_until_us = known.incomplete_until_us
        for fact in known.facts:
            self._remember(fact)

    def complete_until_us(self) -> int:
        """Return the present time, or else the time of a node's death that is about to be delivered."""
        now_us = wall_clock_us()
        return min((at_us for at_us in self._stream_ended_us.values() if now_us - at_us < LISTING_US), default=now_us)

    def _remember(self, fact: RecordedFact) -> None:
        self._newest[fact.node] = fact
        if fact.kind == "GROUP_ASSIGNED" and fact.wall_us >= self._incomplete_until_us:
            self._fencing_tokens[fact.about["group"]] = fact.number("fencing_token")

    def add_missing_groups(self, cluster: ClusterView, polled_us: int) -> bool:
        """Report the running groups whose assignment no fact shows, as when a dead leader has placed them.

        Return False, and do nothing, unless the facts are exactly as new as `cluster`.
        """
        for node, view in cluster.replies.items():
            if view.last_fact != (self._newest[node].sequence if node in self._newest else 0):
                return False
        names = {group.name for group in cluster.definition.groups}
        self._fencing_tokens = {name: token for name, token in self._fencing_tokens.items() if name in names}
        for group in cluster.groups if cluster.quorum else ():
            is_running = group.state is GroupState.ONLINE and group.owner in cluster.replies
            if is_running and self._fencing_tokens.get(group.name) != group.fencing_token:
                self._fencing_tokens[group.name] = group.fencing_token
                about = {"group": group.name, "owner": str(group.owner), "fencing_token": str(group.fencing_token)}
                self._deliver(observed(FOUND_RUNNING, polled_us, f"{group.name} is running", about))
        return True

    async def follow(self) -> None:
        """Follow the nodes, also those added later, until every process is dead. Raises Failure, in a group."""
        streams: dict[tuple[NodeId, Address], asyncio.Task[None]] = {}
        is_first = True
        async with asyncio.TaskGroup() as group:
            while await self.check_processes():
                wanted = (await self._driver.addresses()).nodes.items()
                async with self._checking:  # a stream must not be stopped while it reports a change
                    for key in streams.keys() - wanted:
                        streams.pop(key).cancel()  # over a lost network, it would only stay silent
                for node, address in wanted - streams.keys():
                    facts = self._stream(node, address, self._next_sequence(node) if is_first else 0)
                    streams[node, address] = group.create_task(facts, name=f"facts of node {node}")
                is_first = False
                await asyncio.sleep(RETRY_S)
            for stream in streams.values():
                stream.cancel()

    def _next_sequence(self, node: NodeId) -> int:
        return self._newest[node].sequence + 1 if node in self._newest else 0

    async def _stream(self, node: NodeId, address: Address, start: int) -> None:
        """Stream a node's facts across its restarts and partitions."""
        while True:
            try:
                async with asyncio.timeout(None if self._driver.hosts is None else GUEST_STREAM_S):
                    async for fact in self._observer.facts(node, address, follow=True, start=start):
                        self._stream_ended_us.pop(node, None)
                        last = self._newest.get(node)
                        # Sequence numbers start over on a wiped node, and a wall clock can be set back.
                        if last is None or fact.sequence > last.sequence or fact.wall_us > last.wall_us:
                            self._remember(fact)
                            self._deliver(fact)
            except TimeoutError:
                start = self._next_sequence(node)
                continue
            if self._driver.hosts is None and node in self._newest:
                self._stream_ended_us.setdefault(node, wall_clock_us())
            await self.check_processes()  # a broken stream is the first sign that the process has died
            start = 0
            await asyncio.sleep(RETRY_S)

    async def check_processes(self) -> bool:
        """Deliver what has changed about the processes, and return True if any is alive. Raises Failure."""
        async with self._checking:
            began_us = wall_clock_us()
            members = await self._driver.members()
            seen_us = self.injecting_us or began_us
            before, self.members = self.members, {member.name: member for member in members}
            for member in members:
                for fact in _changes(before.get(member.name, member), member, seen_us):
                    self._deliver(await self._with_engine_time(fact))
                if member.node and member.state is not ProcessState.RUNNING:
                    self._stream_ended_us[member.node] = 0
            for fact in self._own_changes(seen_us):
                self._deliver(await self._with_engine_time(fact))
        return any(member.state is not ProcessState.DEAD for member in members)

    def _own_changes(self, at_us: int) -> Iterator[RecordedFact]:
        """Yield the networks that this process's container has left or joined. Its clients run there."""
        driver = self._driver
        if not isinstance(driver, Compose):
            return
        before, self._own_lost_networks = self._own_lost_networks, driver.own_lost_networks
        for network in sorted(before ^ self._own_lost_networks):
            yield connection_changed(at_us, driver.own_service, network, NO_NODE, connected=network in before)

    async def _with_engine_time(self, fact: RecordedFact) -> RecordedFact:
        hosts = self._driver.hosts or self._driver
        if not isinstance(hosts, Compose) or "inferred" in fact.about:
            return fact
        process, network = fact.about["process"], fact.about.get("network", "")
        if process == "switch" and self._driver.hosts is not None:
            process = switch_of(self._driver.initial_definition.name)
        earlier_us = max(self._changed_us.get((process, key), self._began_us) for key in (network, ""))
        event_us = await hosts.changed_at(
            process, fact.about["state"], network, after_us=earlier_us, wait_s=EVENT_DELAY_S
        )
        at_us = event_us or fact.wall_us
        ended_us = self._stream_ended_us.get(NodeId(fact.number("node")), 0)
        if fact.about["state"] == ProcessState.DEAD.value and NOTICE_US < at_us - ended_us < LISTING_US:
            at_us = ended_us  # without a signal from the engine, its first event is the late one of the exit
        self._changed_us[process, network] = at_us
        return replace(fact, wall_us=at_us, monotonic_us=at_us)

    async def check_clients(self, deliver: Callable[[Iterable[CheckResults]], None]) -> None:
        """Send the client check to the VMs and roles every second, until cancelled. Raises Failure, in a group."""

        async def check(targets: Mapping[str, Address]) -> None:
            async for results in _check_all(targets):
                deliver([results])

        async with asyncio.TaskGroup() as group:
            while True:
                targets = await self._client_targets()
                await asyncio.sleep(1 - time.time() % 1)
                group.create_task(check(targets), name="check the clients")
                await asyncio.sleep(0.5)  # the addresses are then recent, and still found in time

    async def _client_targets(self) -> dict[str, Address]:
        """Return the addresses to check. The reply of a real VM would not show whether its guest is ready."""
        definition, addresses = self._driver.definition, await self._driver.addresses()
        known = {**addresses.services, **addresses.vms}
        names = [group.name for group in definition.groups if group.name not in definition.real_vms]
        return {name: known[name] for name in names[:MAX_CHECKED] if name in known}


def _changes(before: LabMember, now: LabMember, at_us: int) -> Iterator[RecordedFact]:
    """Yield the facts that lead from one state of a process to the next."""
    if before.state is not now.state:
        yield process_changed(at_us, now.name, now.known_state, now.node, inferred=now.is_inferred)
    if now.state is not ProcessState.DEAD:
        for network in sorted(set(before.disconnected) ^ set(now.disconnected)):
            yield connection_changed(at_us, now.name, network, now.node, connected=network in before.disconnected)


async def _check_all(targets: Mapping[str, Address]) -> AsyncIterator[CheckResults]:
    """Check the targets at once. Yield the results by the full second that is nearest to their end."""
    sent_s = ended_s = round(time.time())
    waiting = {name: asyncio.create_task(_error_of(name, address)) for name, address in targets.items()}
    try:
        while waiting:
            await asyncio.wait(waiting.values(), timeout=0.5 if ended_s == sent_s else 1.0)
            ended = [name for name, task in waiting.items() if task.done()]
            errors = {name: waiting.pop(name).result() for name in ended}
            yield CheckResults(sent_s * US_PER_S, ended_s * US_PER_S, errors)
            ended_s += 1
    finally:
        for task in waiting.values():
            task.cancel()


async def _error_of(name: str, address: Address) -> str:
    error = (await failed_requests({name: address}, HEALTH_PATH)).get(name)
    if error is None:
        return ""
    return "a client cannot connect to it" if error.stage is CheckStage.NOT_CONNECTED else error.text
