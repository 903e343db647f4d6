"""The recorder of a simulated lab.

recorder = SimulatedRecorder([world], options)
recorder.begin()
...  # run the world, and pass each fault or operation to `injecting`
await recorder.finish()
verdict = await recorder.verdict()
"""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from model.cluster.vocabulary import US_PER_S
from model.formats.wording import listed
from model.scenario.actions import Action
from model.scenario.faults import KillProcess
from model.scenario.injection import GroupStop
from model.scenario.nested import targets_nested
from model.scenario.replies import PollReply
from model.status import health, served
from runs.clock import run_in_virtual_time
from runs.recording.array import RecordedArray
from runs.recording.conditions import onset_s
from runs.recording.groups import guest_node_names
from runs.recording.recorder import POLL_S, Recorder, RecorderOptions
from runs.recording.visible_faults import VisibleFault
from runs.verdict import records as rec
from runs.verdict.history import RunHistory
from sim.checkers.lab import CheckedWorld
from sim.checkers.lab_state import cluster_view

from .clients import RecordedClients
from .cluster import RecordedWorld
from .faults import seen_broken, visible_faults

POLL_US: Final = round(POLL_S * US_PER_S)


class VirtualClock:
    """The `runs.clock.Clock` of a simulated lab. `worlds` has the host cluster first."""

    def __init__(self, worlds: Sequence[CheckedWorld]) -> None:
        self._hosts = worlds[rec.HOSTS]
        self._run_until = worlds[-1].run_until  # a guest cluster also runs its hosts

    def now_s(self) -> float:
        return self._hosts.now / US_PER_S

    async def sleep(self, seconds: float) -> None:
        self._run_until(self._hosts.now + round(seconds * US_PER_S))


class SimulatedRecorder(Recorder):
    """Records a lab from `begin` until `finish`. `worlds` has the host cluster first.

    Create it before the lab starts, because it needs the array's whole journal. Without `watch_faults`, the run must
    record its own faults. A lab is `undersized` if its volumes are meant to run out of space.
    """

    clusters: list[RecordedWorld]

    def __init__(
        self,
        worlds: Sequence[CheckedWorld],
        options: RecorderOptions,
        progress: Callable[[str], None] | None = None,
        *,
        watch_faults: bool = True,
        undersized: bool = False,
    ) -> None:
        super().__init__(VirtualClock(worlds), options, progress)
        self.history = RunHistory()
        self.clusters = []
        self._watches_faults = watch_faults
        self._is_undersized = undersized
        self._in_force: dict[str, int] = {}  # the number of each visible fault, by its text
        guest_nodes = guest_node_names([world.definition for world in worlds])
        for number, world in enumerate(worlds):
            clients = RecordedClients(
                world,
                self.history,
                self.timeline,
                self.clock,
                cluster=number,
                choice=options.clients,
                guest_nodes=guest_nodes,
                request_s=options.request_s,
            )
            self.clusters.append(RecordedWorld(number, world, clients, self.history, self.clock))
        self._array = RecordedArray(self.history, self.clock, [cluster.layout for cluster in self.clusters])

    def begin(self) -> None:
        """Begin the run: follow the clients, and poll the clusters. A second call does nothing."""
        if self.timeline.clusters:
            return
        self._record_start([cluster_view(cluster.world) for cluster in self.clusters], unix_time=self.clock.now_s())
        for cluster in self.clusters:
            cluster.start_clients()
        self._tick()

    def _tick(self) -> None:
        if self.timeline.ended is not None:
            return
        self.clusters[-1].world.after(POLL_US, self._tick)
        self._poll()
        for cluster in self.clusters:
            cluster.clients.end_overdue()
            cluster.clients.record_states(cluster.state.cluster)
        self._catch_up()
        if self._watches_faults:
            self.notice_recovery(lambda: not any(health.problems(cluster.state) for cluster in self.clusters))

    async def poll(self) -> None:
        self._poll()

    def _poll(self) -> None:
        for cluster in self.clusters:
            cluster.poll(self._hosts_allowed_s(cluster))
        self._watch_faults()

    # Faults

    @contextlib.contextmanager
    def injecting(self, action: Action, last_reply: Callable[[], PollReply] | None = None) -> Iterator[None]:
        """Record the fault or operation that the block injects, unless the block raises.

        `last_reply` is called after the block, for the reply to its operation.
        """
        run_in_virtual_time(self.read_back_before(action))
        self._poll()  # what the previous step has changed must not seem to follow from this one
        yield
        if self._watches_faults:
            hosts, *nested = (cluster.world.definition for cluster in self.clusters)
            target = next((cluster for cluster in nested if targets_nested(action, cluster)), hosts)
            self.record_step(action, target, reply=None if last_reply is None else last_reply())
        if isinstance(action, KillProcess):  # the next step may start the host before the next regular poll
            self._poll()
        else:
            self._watch_faults()

    def require_started_clients(self) -> None:
        """Make a run with a limit for downtime inconclusive if a VM has yet to start, and so has no client."""
        criteria = self.timeline.began.criteria
        if criteria is None or not criteria.max_downtime_s:
            return
        for cluster, names in zip(self.clusters, self._unmeasured(), strict=True):
            groups = {name: cluster.state.cluster.group(name) for name in names}
            if starting := [name for name, group in groups.items() if group is None or group.desired_online]:
                self.error(f"no downtime is measured before the first start of {listed(starting)}; raise `at_s`")

    def _watch_faults(self) -> None:
        visible: dict[str, VisibleFault] = {}
        for cluster in self.clusters if self._watches_faults else ():
            found = list(visible_faults(cluster, undersized=self._is_undersized))
            found += self.broken_vms(cluster, seen_broken(cluster))
            visible |= {fault.text: fault for fault in found}
        for text in [text for text in self._in_force if text not in visible]:
            self.end_fault(self._in_force.pop(text))
        for text, fault in visible.items():
            if text not in self._in_force:
                longest_s = max(onset_s(cluster.world.definition) for cluster in self.clusters)
                number = self.begin_fault(
                    fault.kind,
                    text,
                    fault.impact,
                    client=fault.client,
                    onset_s=longest_s,
                    lun=fault.lun,
                    scope=fault.scope,
                    lasts_s=fault.lasts_s,
                )
                self._in_force[text] = number

    # Evidence

    async def read_facts(self) -> None:
        self._catch_up()

    async def catch_up(self) -> None:
        self._catch_up()
        self._array.finish()

    def _catch_up(self) -> None:
        for cluster in self.clusters:
            cluster.catch_up(self._array)
        self._array.follow([cluster.layout for cluster in self.clusters])

    async def read_back_before_stop(self, stop: GroupStop) -> None:
        """Record the intention. A disk is read before and when its VM is removed, or else at the end of the run."""
        self._poll()  # the group may just have started
        for cluster in self.clusters:
            if (group := cluster.clients.named(stop.group)) is not None:
                self.history.add(rec.StopPlanned(group.client, stop.removes, at_s=self.clock.now_s()))
                if stop.removes:
                    cluster.read_back_before_removal(group)
                return

    async def explain(self, client: str) -> None:
        for cluster in self.clusters:
            for group in cluster.clients.groups.values():
                reason = served.why_unserved(cluster.state.cluster, {}, group.role.name)
                condition = cluster.conditions.get(group.client)
                if condition is not None and condition.obstacle:
                    reason = condition.obstacle
                if group.client == client and reason and client not in self.timeline.explanations:
                    self.history.add(rec.GroupExplained(client, (reason,), at_s=self.clock.now_s()))

    async def _stop_clients(self) -> None:
        self._poll()
        for cluster in self.clusters:
            cluster.stop_clients()

    async def _read_back(self, clients: Sequence[str]) -> None:
        for cluster in self.clusters:
            for group in cluster.clients.groups.values():
                if group.client in clients:
                    cluster.read_back(group)

    def _unmeasured(self) -> list[list[str]]:
        return [cluster.clients.unmeasured(cluster.world.definition) for cluster in self.clusters]

    def _write_next(self) -> None:
        """Do nothing, because every request of a simulated client is a write."""

    def _has_written_since(self, client: str, since_s: float) -> bool:
        stats = self.timeline.clients[client]
        return stats.kind is not rec.ClientKind.WRITER or (stats.last_write_s or 0.0) > since_s
