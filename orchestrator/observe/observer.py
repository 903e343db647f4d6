"""Query the processes of a lab, and wait for conditions.

A process that misses the deadline of a status query is left out of the snapshot. Nothing here changes the cluster.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from types import TracebackType
from typing import Final

import grpc.aio

from hvcluster.v1 import console_pb2_grpc, node_pb2, node_pb2_grpc, san_pb2, san_pb2_grpc
from model.cluster.definition import ClusterDefinition
from model.cluster.force_epochs import epoch_of
from model.cluster.layout import Layout
from model.cluster.vocabulary import NO_NODE, GroupState, NodeId
from model.errors import Exit, Failure
from model.formats import packed_layout
from model.formats.version import FORMAT, OTHER_VERSION
from model.history.recorded import RecordedFact
from model.links.table import LinkRule, unexpired
from model.status import health, served
from model.status.cluster_view import ClusterView
from model.status.view import View
from model.values import replace
from orchestrator.driver import link_sync, owner
from orchestrator.driver.driver import Address, Driver, LabMember
from orchestrator.driver.state import ProcessState
from orchestrator.waiting import ActiveWait, waiting_for
from runtime.process.link_store import wall_clock_us
from runtime.rpc import channels, view_codec

from .client_check import client_errors
from .obstacles import Blocked, Obstacles, to_health, to_quorum
from .readiness import console_tails
from .snapshot import Snapshot

STATUS_TIMEOUT_S: Final = 1.0
"""The status query timeout. A healthy process replies in milliseconds, and a frozen one must not delay the snapshot."""
BUSY_TIMEOUT_S: Final = 4.0
"""The status query timeout for a large lab, and for the retry after no node has replied in time."""
POLL_RETRIES: Final = 3
RETRY_S: Final = channels.BACKOFF_MAX_MS / 1000 / 2
"""The pause before a retry. A channel fails immediately until it reconnects, so retries must outlast its backoff."""
POLL_S: Final = 0.05
"""The initial polling interval."""
SLOW_POLL_S: Final = 0.2
"""The polling interval during long waits. It is longer because each poll takes CPU time away from the lab."""
BUSY_PAUSE_FACTOR: Final = 3
"""A wait pauses this many times as long as its last poll took, so that it spares nodes that are short of CPU time."""
MAX_PAUSE_S: Final = 1.5
OBSTACLE_S: Final = 3.0
"""How long an obstacle must last to end a wait. Its remedy may already be under way, as during a restart."""
EXPLAIN_S: Final = 1.0
"""The polling interval of a wait that polls only to show its reason."""
NO_QUORUM_S: Final = 60.0
"""How long a wait for an operation outlasts the loss of quorum."""
POLL_PER_ROUTE_S: Final = 0.0005
"""The minimum polling interval per pair of nodes. The total size of the replies grows with the number of pairs."""
MAX_GROUP_ROWS: Final = 500
"""If all replies together would exceed this many group rows, only the most authoritative node reports every group."""
REQUEST_S: Final = 60.0
"""The operator request timeout, enough for a move that boots a VM. Windows Server's 180 s is too long for a CLI."""
READ_S: Final = 10.0
MAX_PARALLEL_READS: Final = 4
"""How many nodes' facts are read at once. If dozens of nodes were read in parallel, every read would time out."""
MAX_FACTS: Final = 200_000
"""The maximum number of facts read per node, enough for a long test run. The rest are dropped to limit memory use."""


async def refresh_layout(driver: Driver) -> None:
    """Bring `driver.definition` up to date for a caller that needs no `Observer`."""
    async with Observer(driver):
        pass


class Observer:
    """A gRPC client for the processes of one lab. Use it as an async context manager.

    A lab in containers has no cached layout, so its driver starts with the lab file's VMs. Entering updates them.
    """

    def __init__(self, driver: Driver) -> None:
        self.driver = driver
        self._channels: dict[tuple[object, ...], grpc.aio.Channel] = {}
        self._reading = asyncio.Semaphore(MAX_PARALLEL_READS)
        self._has_run = False
        self._leader = NO_NODE

    async def __aenter__(self) -> Observer:
        if self.driver.known_layout.file is None:
            with contextlib.suppress(Failure):  # the caller's first query reports the error
                await self.poll()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for channel in self._channels.values():
            await channel.close()
        self._channels.clear()

    def _channel(self, address: Address) -> grpc.aio.Channel:
        credentials = owner.current(address.credentials)
        key = (address, credentials and credentials.identity.keys, credentials and credentials.tls)
        if key not in self._channels:  # an existing channel would reconnect with the certificate that it started with
            self._channels[key] = address.channel()
        return self._channels[key]

    def node_stub(self, address: Address) -> node_pb2_grpc.NodeAdminAsyncStub:
        """Return a stub for a node's admin service."""
        return node_pb2_grpc.NodeAdminStub(self._channel(address))

    def console_stub(self, address: Address) -> console_pb2_grpc.VmConsoleAsyncStub:
        """Return a stub for the consoles of a node's real VMs."""
        return console_pb2_grpc.VmConsoleStub(self._channel(address))

    async def san_address(self) -> Address:
        """Return the array's address. Raises Failure UNREACHABLE if it has none."""
        address = (await self.driver.addresses()).san
        if address is None:
            raise Failure(Exit.UNREACHABLE, "the array is unreachable", "start it with `hvc start san`")
        return address

    def san_stub(self, address: Address) -> san_pb2_grpc.SanAdminAsyncStub:
        """Return a stub for the array's admin service."""
        return san_pb2_grpc.SanAdminStub(self._channel(address))

    async def snapshot(self, *, retry: bool = False) -> Snapshot:
        """Return the result of `poll`, or of `poll_all` if `retry` is set, with a client check of each running VM."""
        return await self._with_clients(await (self.poll_all() if retry else self.poll()))

    async def _with_clients(self, snapshot: Snapshot) -> Snapshot:
        addresses = await self.driver.addresses()
        probed = frozenset(addresses.probes).intersection(served.groups_to_check(snapshot), addresses.vms)
        errors = snapshot.unconnected_guest_nodes() | await client_errors(snapshot, addresses)
        return replace(snapshot, client_errors=errors, probed=probed)

    async def poll_all(self) -> Snapshot:
        """Poll up to POLL_RETRIES more times until every running node has replied.

        Use this before drawing a conclusion from a single snapshot, because a busy node can miss one poll.
        """
        snapshot = await self.poll()
        for _ in range(POLL_RETRIES):
            if not snapshot.silent:
                break
            await asyncio.sleep(RETRY_S)
            snapshot = await self.poll()
        return snapshot

    async def poll(self, seen_by: NodeId | None = None) -> Snapshot:
        """Query the nodes and the array. If no running node replies in time, retry once with a longer timeout.

        No VM is contacted, so use `snapshot` to decide whether the lab is healthy. With `seen_by`, nodes that follow
        a different quorum than that node are left out, which can happen only after quorum was forced.
        """
        members = await self.driver.members()
        addresses = await self.driver.addresses()
        running = {m.node for m in members if m.state is ProcessState.RUNNING and m.node}
        targets = {node: address for node, address in sorted(addresses.nodes.items()) if node in running}
        definition = self.driver.definition
        brief = len(targets) * len(definition.groups) > MAX_GROUP_ROWS

        async def query_all() -> dict[NodeId, View]:
            found = await self._query_nodes(targets, BUSY_TIMEOUT_S if brief else STATUS_TIMEOUT_S, brief=brief)
            return found or await self._query_nodes(targets, BUSY_TIMEOUT_S, brief=brief)

        replies, luns = await asyncio.gather(query_all(), self._luns(addresses.san))
        if seen_by in replies:
            epoch = epoch_of(replies[seen_by].term)
            replies = {node: r for node, r in replies.items() if not r.quorum or epoch_of(r.term) == epoch}
        abridged = set(replies) if brief else set()
        while (best := ClusterView(definition, replies).best) is not None and best.node in abridged:
            node = best.node  # the most authoritative reply must list all groups
            abridged.remove(node)
            del replies[node]
            replies |= await self._query_nodes({node: targets[node]}, BUSY_TIMEOUT_S, brief=False)
        await self._refresh_layout(replies, targets)
        is_complete = await self._note_layout(ClusterView(definition, replies), targets)
        definition, self._leader = self.driver.definition, NO_NODE if best is None else best.leader
        link_faults = await self._link_faults(replies, targets)
        attack = self.driver.link_store.read().attack
        known = _without_unknown(replies, definition)
        hosts = {NO_NODE, *(host.id for host in definition.nodes)}
        members = tuple(member for member in members if member.node in hosts)  # a removed host may have a process still
        return Snapshot(
            definition, known, members, luns, link_faults=link_faults, attack=attack, is_complete=is_complete
        )

    async def _note_layout(self, cluster: ClusterView, addresses: Mapping[NodeId, Address]) -> bool:
        """Record what a poll has shown about the known layout, and return True if that is complete."""
        known = self.driver.known_layout
        known.is_lost = cluster.is_wiped
        # Without quorum, a node that has restarted does not know which entries of its log are committed.
        versions = [view.layout_version for view in cluster.replies.values() if view.quorum]
        is_current = bool(versions) and max(versions) <= known.layout.version
        known.is_complete |= is_current or cluster.is_wiped
        if not known.is_complete and cluster.best is not None:
            layout = await self._read_layout(addresses[cluster.best.node], last_known=True)
            if layout is not None and layout != known.last_known:
                known.last_known = layout
        return known.is_complete

    async def _link_faults(
        self, replies: Mapping[NodeId, View], addresses: Mapping[NodeId, Address]
    ) -> tuple[LinkRule, ...]:
        """Return the link faults. A node that another tool has started or thawed gets the changes that it missed."""
        table = self.driver.link_store.read()
        for _ in range(2):  # the first round may find a newer table, which the second passes on
            differing = [node for node, reply in replies.items() if reply.link_table_version != table.version]
            if differing:
                await link_sync.exchange(self.driver, {node: addresses[node] for node in differing})
                table = self.driver.link_store.read()
        return unexpired(table.rules, wall_clock_us())

    async def poll_leader(self) -> ClusterView:
        """Query only the last known leader, for a view without other nodes' groups. Unless it still leads, `poll`."""
        address = (await self.driver.addresses()).nodes.get(self._leader)
        if address is not None:
            replies = await self._query_nodes({self._leader: address}, STATUS_TIMEOUT_S, brief=True)
            if (view := ClusterView(self.driver.definition, replies)).has_leader:
                return view
        return await self.poll()

    async def _refresh_layout(self, replies: Mapping[NodeId, View], addresses: Mapping[NodeId, Address]) -> None:
        """Fetch the groups, volumes and witness if a node has applied a change that the driver does not know yet."""
        newest = max(replies.values(), key=lambda reply: reply.layout_version, default=None)
        if (
            newest is None
            or not newest.layout_version
            or newest.layout_version <= self.driver.known_layout.layout.version
        ):
            return
        if (layout := await self._read_layout(addresses[newest.node], last_known=False)) is not None:
            self.driver.known_layout.update(layout)

    async def _read_layout(self, address: Address, *, last_known: bool) -> Layout | None:
        request = node_pb2.StatusRequest(brief=True, layout=True, last_known=last_known)
        reply = (await channels.unary(self.node_stub(address).Status, request, BUSY_TIMEOUT_S)).reply
        if reply is None or reply.cluster_id != self.driver.definition.id:
            return None
        return packed_layout.unpack(reply.layout)

    async def _query_nodes(
        self, targets: Mapping[NodeId, Address], deadline_s: float, *, brief: bool
    ) -> dict[NodeId, View]:
        """Return the status replies that arrive in time, ignoring any that come from the wrong cluster or node.

        Raises Failure REFUSED if a node runs another version, which might misread a request.
        """
        request, cluster = node_pb2.StatusRequest(brief=brief), self.driver.definition.id
        calls = (channels.unary(self.node_stub(address).Status, request, deadline_s) for address in targets.values())
        replies = zip(targets, (result.reply for result in await asyncio.gather(*calls)), strict=True)
        found = {node: r for node, r in replies if r is not None and r.cluster_id == cluster and r.node == node}
        if others := [reply.name for reply in found.values() if reply.format != FORMAT]:
            text = f"another version of hvcluster runs {', '.join(others)}; nothing was changed"
            remedy = "use that version; or, if it is an earlier one, upgrade the lab with `hvc up --compose`"
            raise Failure(Exit.REFUSED, text, remedy, code=OTHER_VERSION)
        views = ((node, view_codec.from_proto(reply.view)) for node, reply in found.items())
        return {node: view for node, view in views if view is not None}

    async def _luns(self, address: Address | None) -> tuple[san_pb2.LunRow, ...] | None:
        if address is None:
            return None
        reply = (
            await channels.unary(self.san_stub(address).ListLuns, san_pb2.LunListRequest(), STATUS_TIMEOUT_S)
        ).reply
        return None if reply is None else tuple(reply.luns)

    async def conflicts(self) -> dict[int, int]:
        """Return each LUN's RESERVATION CONFLICT count since the array started, or {} if the array does not respond."""
        address = (await self.driver.addresses()).san
        if address is None:
            return {}
        reply = (
            await channels.unary(self.san_stub(address).Counters, san_pb2.SanCountersRequest(), STATUS_TIMEOUT_S)
        ).reply
        return {} if reply is None else {lun: tally.conflicts for lun, tally in reply.luns.items()}

    async def until(
        self,
        condition: Callable[[Snapshot], bool],
        description: str,
        deadline_s: float,
        on_snapshot: Callable[[Snapshot], None] | None = None,
        *,
        clients: bool = False,
        obstacles: Obstacles = to_quorum,
        needs_quorum: bool = False,
        since_s: float | None = None,
    ) -> Snapshot:
        """Poll until `condition` is true, and return the snapshot that satisfied it.

        Meanwhile the status line shows "waiting for `description`" and the lab's problems. If `clients` is set, the
        condition must also hold after the client check that `snapshot` performs. Waits that share one deadline pass the
        `time.monotonic()` at which the first began as `since_s`.

        Raises:
            NOT_FOUND: The lab was stopped.
            REFUSED: `obstacles` has found something for OBSTACLE_S seconds. The Failure is a `Blocked`.
            UNREACHABLE: `needs_quorum` is set, and the cluster has had no quorum for NO_QUORUM_S seconds.
            TIMEOUT: The time is up.
        """
        clock = asyncio.get_running_loop().time
        had_quorum = unobstructed = clock()
        began = had_quorum if since_s is None else since_s
        with waiting_for(description) as wait:
            while True:
                asked = clock()
                snapshot = await self.poll()
                busy_s = min(BUSY_PAUSE_FACTOR * (clock() - asked), MAX_PAUSE_S)
                # `obstacles` must see that a guest is still booting, even if the lab has another problem.
                if clients and (snapshot.definition.real_vms or condition(snapshot)):
                    snapshot = await self._with_clients(snapshot)
                if on_snapshot is not None:
                    on_snapshot(snapshot)
                if condition(snapshot):
                    return snapshot
                self.require_running(snapshot.members, description)
                now, wait.reason = clock(), _reason(snapshot)
                found = obstacles(snapshot, began + deadline_s - now)
                had_quorum, unobstructed = now if snapshot.quorum else had_quorum, unobstructed if found else now
                if found and asked - unobstructed >= OBSTACLE_S:
                    raise Blocked(description, found, snapshot)
                if needs_quorum and asked - had_quorum >= NO_QUORUM_S:
                    text = f"the cluster has had no quorum for {NO_QUORUM_S:g} s; stopped {wait}"
                    raise Failure(Exit.UNREACHABLE, text, "see `hvc status`")
                if now - began >= deadline_s:
                    consoles = console_tails(self.driver, snapshot.client_errors)
                    raise Failure(Exit.TIMEOUT, f"timed out after {deadline_s:g} s {wait}{consoles}", "see `hvc log`")
                long_wait_s = min((now - began) / 10, SLOW_POLL_S)
                await asyncio.sleep(max(POLL_S, long_wait_s, busy_s, POLL_PER_ROUTE_S * len(snapshot.replies) ** 2))

    @contextlib.asynccontextmanager
    async def explaining(self, description: str) -> AsyncIterator[None]:
        """Tell the user what `until` would, during a block that waits without polling."""

        async def explain(wait: ActiveWait) -> None:
            with contextlib.suppress(Failure):  # the block reports the error
                while True:
                    await asyncio.sleep(EXPLAIN_S)
                    wait.reason = _reason(await self.poll())

        with waiting_for(description) as wait:
            task = asyncio.create_task(explain(wait), name="explain the wait")
            try:
                yield
            finally:
                task.cancel()

    def require_running(self, members: Sequence[LabMember], goal: str) -> None:
        """Raise Failure NOT_FOUND if every process is known to have ended. A lab that is about to start passes."""
        if any(member.is_inferred or member.state is not ProcessState.DEAD for member in members):
            self._has_run = True
        elif self._has_run or any(member.pid for member in members):
            text = f"lab {self.driver.initial_definition.name!r} was stopped while this command was waiting for {goal}"
            raise Failure(Exit.NOT_FOUND, text, "start it again; `hvc status` then shows where it stands")

    async def until_healthy(
        self,
        deadline_s: float,
        on_snapshot: Callable[[Snapshot], None] | None = None,
        obstacles: Obstacles = to_health,
        *,
        since_s: float | None = None,
    ) -> Snapshot:
        """Wait until the lab is healthy, as `model.status.health` defines it. Raises Failure as `until` does."""
        goal = "a healthy lab"
        return await self.until(
            lambda now: not now.unhealthy(),
            goal,
            deadline_s,
            on_snapshot,
            clients=True,
            obstacles=obstacles,
            since_s=since_s,
        )

    async def until_online_after(self, vm: str, fencing_token: int, deadline_s: float) -> Snapshot:
        """Wait until a VM is online with a token above `fencing_token`. Raises Failure TIMEOUT."""

        def moved(snapshot: Snapshot) -> bool:
            group = snapshot.group(vm)
            return (
                snapshot.quorum
                and group is not None
                and group.fencing_token > fencing_token
                and group.state is GroupState.ONLINE
            )

        return await self.until(moved, f"{vm} to come online with a fencing token above {fencing_token}", deadline_s)

    async def facts(
        self, node: NodeId, address: Address, follow: bool = False, start: int = 0, *, earlier: bool = False
    ) -> AsyncIterator[RecordedFact]:
        """Yield a node's facts from sequence number `start`. Stop without an error if the node is unreachable.

        With `earlier`, the latest facts from before its process started come first.
        """
        request = node_pb2.FactsRequest(from_sequence=start, follow=follow, earlier=earlier)
        try:
            async with contextlib.AsyncExitStack() as stack:
                if follow:  # a channel whose peer has vanished takes over a minute to notice
                    stub = node_pb2_grpc.NodeAdminStub(await stack.enter_async_context(address.channel()))
                else:
                    stub = self.node_stub(address)
                    await stack.enter_async_context(self._reading)
                async for line in stub.Facts(request, timeout=None if follow else READ_S):
                    yield RecordedFact(
                        node=node,
                        sequence=line.sequence,
                        wall_us=line.wall_us,
                        monotonic_us=line.monotonic_us,
                        kind=line.kind,
                        reason=line.reason,
                        line=line.line,
                        event_id=line.event_id,
                        about=dict(line.about),
                    )
        except grpc.aio.AioRpcError:
            return

    async def all_facts(
        self, *, earlier: bool = False, starts: Mapping[NodeId, int] | None = None
    ) -> list[RecordedFact]:
        """Return the facts of all responding nodes, ordered by this machine's monotonic clock. See `facts`.

        `starts` has the first sequence number for the nodes whose facts are not needed from the beginning.
        """
        addresses = await self.driver.addresses()
        running = {m.node for m in await self.driver.members() if m.state is ProcessState.RUNNING}

        async def read(node: NodeId, address: Address) -> list[RecordedFact]:
            facts: list[RecordedFact] = []
            start = starts.get(node, 0) if starts else 0
            async for fact in self.facts(node, address, start=start, earlier=earlier):
                facts.append(fact)
                if len(facts) >= MAX_FACTS:
                    break
            return facts

        lists = await asyncio.gather(
            *(read(node, address) for node, address in addresses.nodes.items() if node in running)
        )
        return sorted((fact for facts in lists for fact in facts), key=lambda f: (f.monotonic_us, f.node, f.sequence))

    async def journal(self, start: int = 1) -> list[san_pb2.SanJournalRow]:
        """Return the array's journal of state-changing and rejected commands. Raises Failure UNREACHABLE."""
        rows: list[san_pb2.SanJournalRow] = []
        async for chunk in self.journal_chunks(start):
            rows += chunk
        return rows

    async def journal_chunks(self, start: int) -> AsyncIterator[Sequence[san_pb2.SanJournalRow]]:
        """Yield the journal from row `start` on, or from its oldest row. Raises Failure UNREACHABLE."""
        address = await self.san_address()
        try:
            request = san_pb2.SanJournalRequest(from_sequence=start)
            async for chunk in self.san_stub(address).ReadJournal(request, timeout=READ_S):
                yield chunk.rows
        except grpc.aio.AioRpcError as error:
            text = f"cannot read the array's journal: {error.details()}"
            raise Failure(Exit.UNREACHABLE, text, "start it with `hvc start san`") from None


def _reason(snapshot: Snapshot) -> str:
    """Return the lab's problems as one line, with the cluster's explanation for each group that is not online."""
    why = {problem.name: f": {problem.reason}" for problem in snapshot.problems()}
    return health.summarize(
        [problem.text + why.get(problem.subject, "") for problem in health.problems(snapshot.lab_state())]
    )


def _without_unknown(replies: Mapping[NodeId, View], definition: ClusterDefinition) -> dict[NodeId, View]:
    """Leave out the hosts, groups and volumes that `definition` lacks, which a node with an older database reports."""
    hosts = {host.id for host in definition.nodes}
    groups, volumes = (
        {group.name for group in definition.groups},
        {(volume.name, volume.lun) for volume in definition.volumes},
    )
    return {
        node: replace(
            view,
            nodes=tuple(row for row in view.nodes if row.id in hosts),
            groups=tuple(group for group in view.groups if group.name in groups),
            runs=tuple(run for run in view.runs if run.group in groups),
            volumes=tuple(volume for volume in view.volumes if (volume.name, volume.lun) in volumes),
        )
        for node, view in replies.items()
        if node in hosts
    }
