"""What the recorder of a run does in any world: it records faults and notes, waits for service, and gets the verdict.

`orchestrator.recording` and `sim.history` add the clients and the evidence of their worlds.
"""

import contextlib
import itertools
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Protocol

from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.formats.wording import listed
from model.scenario.actions import Action, Submit, describe_action, name_of
from model.scenario.criteria import Criteria
from model.scenario.faults import BreakVm, Fault, FaultImpact, FaultLoss, KillProcess, RepairAll
from model.scenario.injection import GroupStop, owed_repairs, stop_in
from model.scenario.replies import PollReply
from model.status.cluster_view import ClusterView
from model.status.health import summarize
from model.status.view import RunView
from runs.clock import Clock, ShownWait
from runs.verdict import records as rec
from runs.verdict.failovers import OwedFailover
from runs.verdict.history import RunHistory
from runs.verdict.judge import RunVerdict, judge
from runs.verdict.timeline import RunTimeline

from .cluster import RecordedCluster
from .conditions import quorum_flaws
from .groups import ClientChoice, FollowedGroup
from .limits import REQUEST_S
from .programs import LOCAL_OUTPUT, MAX_WAIT_S, ProgramRecord, ProgramRecords
from .visible_faults import VisibleFault, broken_vm, is_watched

POLL_S: Final = 0.5
"""How often a recorder looks at each cluster."""
TICK_S: Final = 0.05
REPORT_EVERY_S: Final = 10.0


@dataclass(frozen=True, slots=True)
class RecorderOptions:
    """How to record a run.

    Attributes:
        source: What the headline says about the faults, such as "seed 7".
        criteria: The limits. Without them, outages are recorded but not judged.
        history: Where to keep the history. None is a temporary file.
        interval_s: The time between a client's requests. None suits the size of the lab.
        planned_s: How long the run is expected to take, so that the clients can spread their writes.
        own_lab: The lab was created for this run. Its whole past is checked, and its disks need not be spared.
        request_s: How long a simulated client waits for a reply.
    """

    source: str
    criteria: Criteria | None = None
    history: Path | None = None
    interval_s: float | None = None
    planned_s: float = 0.0
    own_lab: bool = False
    request_s: float = REQUEST_S
    clients: ClientChoice = field(default_factory=ClientChoice)


class StopRequest(Protocol):
    """Tells whether the user has asked the run to stop, as an `asyncio.Event` does."""

    def is_set(self) -> bool: ...


class _UnseenWait:
    reason = ""


class Recorder(ABC):
    """Records one run. A subclass sets `history` and calls `_record_start`. `clusters` has the host cluster first."""

    history: RunHistory
    clusters: Sequence[RecordedCluster]
    shares_machine = False
    """Whether the programs of all hosts use the same ports and files, as in a local lab."""

    def __init__(self, clock: Clock, options: RecorderOptions, progress: Callable[[str], None] | None = None) -> None:
        self.clock = clock
        self.timeline = RunTimeline()
        self.stated_ends_s: dict[int, float] = {}  # when each fault that has a duration ends, by its number
        self._options = options
        self._progress = progress
        self._graceful_ends: dict[str, str] = {}
        self._fault_numbers = itertools.count(1)
        self._unrepaired_steps: dict[int, set[Fault]] = {}  # the repairs that each fault still needs
        self._replies: dict[int, PollReply] = {}  # by the number of the operation's fault

    # What each world provides

    @abstractmethod
    async def poll(self) -> None:
        """Record the present condition of every cluster. Raises Failure."""

    @abstractmethod
    async def read_facts(self) -> None:
        """Record the nodes' facts up to the latest poll. Raises Failure."""

    @abstractmethod
    async def catch_up(self) -> None:
        """Record the nodes' facts and the array's journal up to now. Raises Failure."""

    @abstractmethod
    async def explain(self, client: str) -> None:
        """Record why a client's group is in its present state, unless that was done earlier."""

    @abstractmethod
    async def _stop_clients(self) -> None:
        """Stop the clients and the polls."""

    @abstractmethod
    async def _read_back(self, clients: Sequence[str]) -> None:
        """Record what the groups of the writers among these clients have stored."""

    @abstractmethod
    def _unmeasured(self) -> list[list[str]]:
        """Return, for each cluster, the groups that have no client because they never ran."""

    @abstractmethod
    def _write_next(self) -> None:
        """Make each client's next request a write, if it can send one."""

    @abstractmethod
    def _has_written_since(self, client: str, since_s: float) -> bool:
        """Return True if a write that was sent after this time is acknowledged, or the client can send none."""

    def nearly_full_vms(self) -> list[str]:
        """Return the built-in VMs whose disks a few more starts would fill, if those disks outlast the run."""
        return []

    def found_port_in_use(self, host: str) -> bool:
        """Return True if a program on a host that `shares_machine` has said that its port is in use."""
        return False

    def _waiting_for(self, goal: str) -> contextlib.AbstractContextManager[ShownWait]:
        """Tell the user about a wait that takes real time."""
        return contextlib.nullcontext(_UnseenWait())

    async def _judge(self) -> RunVerdict:
        return judge(self.history)

    # The start

    def _record_start(self, clusters: Sequence[ClusterView], unix_time: float) -> None:
        self.programs = ProgramRecords(
            self.history, self.timeline, shares_machine=self.shares_machine, found_port_in_use=self.found_port_in_use
        )
        self.history.listeners += [self.timeline.feed, self._follow_groups]
        flaws: list[str] = []
        for cluster in clusters:
            flaws += quorum_flaws(cluster) if cluster.quorum else []
        lab = clusters[rec.HOSTS].definition.name
        options = self._options
        began = rec.RunBegan(lab, options.source, options.criteria, tuple(flaws), unix_time, at_s=self.clock.now_s())
        self.history.add(began)

    def _hosts_allowed_s(self, cluster: RecordedCluster) -> float:
        """Return how long a cluster may have to wait for a failover of the VMs in which its nodes run."""
        below = self.clusters[rec.HOSTS].conditions.values() if cluster.number != rec.HOSTS else ()
        return max((condition.allowed_s for condition in below), default=0.0)

    # What the run itself does

    def say(self, text: str, age_s: float = 0.0) -> None:
        """Show a line of progress, with the time of day of the moment `age_s` ago."""
        if self._progress is not None:
            self._progress(f"{self.timeline.time_of_day(self.clock.now_s() - age_s)} UTC  {text}")

    def note(self, text: str) -> None:
        """Record, once, something that the run assumes or leaves out."""
        if text not in self.timeline.notes:
            self.history.add(rec.RunNote(text, at_s=self.clock.now_s()))

    def error(self, text: str) -> None:
        """Record, once, something that the run could not do. The run then cannot pass."""
        if text not in self.timeline.errors:
            self.history.add(rec.RunError(text, at_s=self.clock.now_s()))

    def begin_fault(
        self,
        kind: str,
        text: str,
        impact: FaultImpact,
        *,
        client: str = "",
        survivable: bool = False,
        onset_s: float | None = None,
        absent: tuple[str, ...] = (),
        lun: int | None = None,
        scope: rec.HostScope | None = None,
        is_earlier: bool = False,
        lasts_s: float = 0.0,
        age_s: float = 0.0,
    ) -> int:
        """Record a `FaultBegan` for the moment `age_s` ago, and return its number."""
        at_s = self.clock.now_s() - age_s
        number = next(self._fault_numbers)
        text = self._graceful_ends.pop(text, text)
        began = rec.FaultBegan(
            number, kind, text, impact, client, survivable, onset_s, absent, lun, is_earlier, scope, at_s=at_s
        )
        self.history.add(began)
        if lasts_s:
            self.stated_ends_s[number] = at_s + lasts_s
        return number

    def end_fault(self, number: int, no_effect: str = "", *, age_s: float = 0.0) -> None:
        """Record a `FaultEnded` for the moment `age_s` ago."""
        self.history.add(rec.FaultEnded(number, no_effect, at_s=self.clock.now_s() - age_s))

    def record_step(
        self, action: Action, cluster: ClusterDefinition, *, reply: PollReply | None = None, age_s: float = 0.0
    ) -> None:
        """Record a fault or operation that was injected `age_s` ago, unless it shows in the state of the lab.

        A fault with `owed_repairs` is in force until a later step makes those. Any other has ended. The `reply`
        of an operation is for `record_refusals`.
        """
        if isinstance(action, Fault):
            self._end_repaired_steps(action, cluster)
        match action:  # the state of the lab shows only that the node is dead
            case Submit(op.Stop(name) | op.Shutdown(name)):
                self._graceful_ends[describe_action(KillProcess(name))] = f"{name_of(action.kind)} {name}"
            case KillProcess():
                self._graceful_ends.pop(describe_action(action), None)
            case _:
                pass
        if is_watched(action):
            return
        if isinstance(action, BreakVm) and action.damages_disk and (group := self.group(action.target)) is not None:
            group.broken_s = self.clock.now_s()  # the VM may never be seen to run with it
        if isinstance(action, Submit):
            action = Submit(action.operation)  # how it was sent does not matter
        loss = action.takes_away(cluster)
        text = describe_action(action)
        client = self.only_client(loss) if isinstance(action, Submit) else ""
        number = self.begin_fault(action.category, text, loss.impact, client=client, lun=loss.lun, age_s=age_s)
        if isinstance(action, Submit) and reply is not None:
            self._replies[number] = reply
        if isinstance(action, Fault) and (repairs := owed_repairs(action, cluster)):
            self._unrepaired_steps[number] = set(repairs)
        else:
            self.end_fault(number)

    def record_refusals(self) -> None:
        """Record which operations the cluster has refused so far. They account for no outage."""
        for number, poll in self._replies.items():
            if (reply := poll()) is not None and reply.is_refusal:
                at_s = self.timeline.faults[number].repaired_s
                self.history.add(rec.FaultEnded(number, f"the request {reply}", refused=True, at_s=at_s))

    def only_client(self, loss: FaultLoss) -> str:
        """Return the one client that a loss can affect, or "" if it can affect others."""
        group = self.group(loss.group)
        # Other VMs may depend on a guest node or on a real VM, but not on a built-in one.
        if group is None or group.role.name in self.clusters[rec.HOSTS].clients.guest_nodes:
            return ""
        return group.client if group.kind is rec.ClientKind.WRITER else ""

    def broken_vms(self, cluster: RecordedCluster, seen_broken: Iterable[str]) -> Iterator[VisibleFault]:
        """Yield the VMs that are broken. One that its fault keeps from starting stays so until it serves again."""
        for group in filter(None, map(cluster.clients.named, seen_broken)):
            group.broken_s = self.clock.now_s()
        for group in cluster.clients.groups.values():
            stats = self.timeline.clients.get(group.client)
            if group.broken_s is None or stats is None:
                continue
            if stats.is_served_since(group.broken_s + POLL_S):  # an earlier reply may precede the fault
                group.broken_s = None
            else:
                yield broken_vm(group)

    def _end_repaired_steps(self, fault: Fault, cluster: ClusterDefinition) -> None:
        for number, repairs in list(self._unrepaired_steps.items()):
            repairs.difference_update(fault.parts(cluster))
            if not repairs or isinstance(fault, RepairAll):
                del self._unrepaired_steps[number]
                self.end_fault(number)

    def notice_recovery(self, is_healthy: Callable[[], bool]) -> None:
        """Record that the lab is healthy again, so that old faults do not account for a new outage."""
        timeline = self.timeline
        now_s = self.clock.now_s()
        if timeline.active_faults() or not timeline.recovering_faults():
            return
        observed_s = timeline.last_change_s + 2 * POLL_S
        if now_s >= observed_s and not timeline.unserved_since(observed_s) and is_healthy():
            self.history.add(rec.RecoveryEnded(timeline.last_change_s, awaited=False, at_s=now_s))

    def group(self, name: str) -> FollowedGroup | None:
        """Return the VM or role with this name, if it has a client."""
        return next(filter(None, (cluster.clients.named(name) for cluster in self.clusters)), None)

    def _follow_groups(self, record: rec.HistoryRecord) -> None:
        match record:
            case rec.ClusterObserved():
                self.programs.observe(self.clusters[record.cluster], record)
            case rec.FactLogged() if record.fact.kind == "RESOURCE_CHANGED":
                self.programs.feed(self.clusters[record.cluster], record)
            case rec.FactLogged() if record.fact.kind == "VM_ONLINE" and record.at_s > self.timeline.begin_s:
                self.clusters[record.cluster].clients.have_started.add(record.fact.about["group"])
            case _:
                pass

    # Waits

    def pending_failovers(self) -> list[OwedFailover]:
        """Return the failovers that are owed now."""
        found: list[OwedFailover] = []
        for cluster in self.timeline.clusters.values():
            found += cluster.pending.values()
        return found

    def default_limit_s(self, at_least_s: float) -> float:
        """Return how long to wait for service: `at_least_s`, or as long as a failover may take."""
        limits_s = [at_least_s]
        for cluster in self.timeline.clusters.values():
            limits_s += [condition.allowed_s + cluster.group_wait_s for condition in cluster.conditions.values()]
        return max(limits_s)

    def recovery_limit_s(self, at_least_s: float) -> float:
        """Return how long to wait for health after a repair, which may also start failbacks."""
        failbacks_s = [0.0]
        for cluster in self.timeline.clusters.values():
            failbacks_s += [condition.failback_s for condition in cluster.conditions.values()]
        return self.default_limit_s(at_least_s) + max(failbacks_s)

    async def until_failed_over(self, stop: StopRequest | None = None) -> bool:
        """Wait while a client is unserved and the cluster owes it a failover. Return False once that is overdue."""
        began_s = self.clock.now_s()
        report_at_s = began_s + REPORT_EVERY_S
        await self.poll()
        while stop is None or not stop.is_set():
            unserved = self.timeline.unserved_since(began_s)
            waiting = [owed for owed in self.pending_failovers() if owed.client in unserved]
            if not waiting:
                break
            names = listed([owed.client for owed in waiting])
            if all(map(self.timeline.is_overdue, waiting)):
                self.say(f"  {names} did not fail over")
                await self.explain(waiting[0].client)  # now, because a repair removes the cause
                return False
            if self.clock.now_s() >= report_at_s:
                allowed_s = max(owed.allowed_s for owed in waiting)
                self.say(f"  waiting for {names} to fail over, which may take {allowed_s:.0f} s")
                report_at_s += REPORT_EVERY_S
            await self.clock.sleep(TICK_S)
        await self.poll()  # the new owners must be known before the lost host returns
        return True

    def restoring_limit_s(self) -> float:
        """Return how long to wait for the VMs that are being saved or restored, or 0 if there is none."""
        saving_s = max(map(self._saving_s, self.timeline.clients), default=0.0)
        return saving_s and saving_s + self.default_limit_s(0.0)

    def _saving_s(self, client: str) -> float:
        cluster = self.timeline.cluster_of(client)
        return 0.0 if cluster is None else cluster.saving_s.get(client, 0.0)

    async def until_served(self, limit_s: float) -> list[str]:
        """Wait until each client has a new write acknowledged, or if it does not write, a new reply.

        Return the clients that have not. The wait ends early if the failovers of all those are overdue.
        """
        await self.poll()
        began_s = self.clock.now_s()
        self._write_next()
        with self._waiting_for("every VM to be served") as wait:
            while unserved := self._unserved_since(began_s):
                errors = [f"{name}: {self.timeline.clients[name].error or 'no reply'}" for name in unserved]
                wait.reason = summarize(errors, limit=3)
                overdue = {owed.client for owed in self.pending_failovers() if self._is_hopeless(owed)}
                interval_s = max(self.timeline.clients[name].interval_s for name in unserved)
                extra_s = interval_s + max(map(self._saving_s, unserved))
                if overdue.issuperset(unserved) or self.clock.now_s() - began_s >= limit_s + extra_s:
                    return unserved
                await self.clock.sleep(TICK_S)
        # A client can be served before the new owner, or the return of quorum, was observed.
        if self.pending_failovers() or not all(cluster.quorum for cluster in self.timeline.clusters.values()):
            await self.poll()
            give_up_s = self.clock.now_s() + limit_s
            while any(owed.new_host for owed in self.pending_failovers()) and self.clock.now_s() < give_up_s:
                await self.clock.sleep(TICK_S)
        return []

    async def check_programs(
        self, limit_s: float, stop: StopRequest | None = None, roles: Collection[str] = ()
    ) -> bool:
        """Wait until each of the user's programs `has_lasted`, and record the result. Raises Failure.

        The cluster gets `limit_s` to cure one that fails. Return False if one has not lasted, or the wait was stopped.
        `roles` limits the check to the programs of those roles.
        """
        if self.timeline.failing_programs:
            return False
        began_s = report_at_s = self.clock.now_s()
        while self.expected_programs(roles):
            await self.poll()
            await self.read_facts()
            now_s = self.clock.now_s()
            runs = self.expected_programs(roles)
            waiting = [program for program, run in runs.items() if run is None or not program.has_lasted(run)]
            names = listed([str(program) for program in waiting])
            if not waiting:
                self.history.add(rec.ProgramsChecked(tuple(map(str, runs)), at_s=now_s))
                break
            if now_s - began_s >= limit_s:
                if failing := [program for program in waiting if program.is_failing(began_s + limit_s)]:
                    problems = tuple(program.describe_failures() for program in failing)
                    self.say(f"  {summarize(problems)}")
                    if self.shares_machine:
                        self.note(LOCAL_OUTPUT)
                    await self.explain(failing[0].group)  # now, because a repair may remove the cause
                    self.history.add(rec.ProgramsChecked((), problems, failing[0].group, at_s=now_s))
                    return False
                if now_s - began_s >= MAX_WAIT_S or all(runs[program] is None for program in waiting):
                    self.error(f"{names} passed no health check within {now_s - began_s:.0f} s")
                    return False
            if stop is not None and stop.is_set():
                return False
            if now_s >= report_at_s:
                self.say(f"  waiting for {names} to keep running, and to pass a health check")
                report_at_s += 2 * REPORT_EVERY_S
            await self.clock.sleep(POLL_S)
        return True

    def expected_programs(self, roles: Collection[str] = ()) -> dict[ProgramRecord, RunView | None]:
        """Return the user's programs in the groups that should be served, each with its group's instance, if any."""
        expected = {stats.vm for stats in self.timeline.expected_clients()}
        chosen = {name.lower() for name in roles}
        programs = {}
        for cluster in self.clusters:
            for group in cluster.clients.groups.values():
                if chosen and group.role.name.lower() not in chosen:
                    continue
                stopped = group.stopped_applications(cluster.view_of(group.role.name))
                for resource in group.role.resources:
                    if resource.runs_program and group.client in expected and resource.name not in stopped:
                        program = self.programs.of(group.client, resource.name)
                        programs[program] = cluster.run_of(group.role.name)
        return programs

    def _is_hopeless(self, failover: OwedFailover) -> bool:
        """Return True if a failover is overdue. A group still gets time to serve after a late move, or a repair."""
        if self.clock.now_s() - self.timeline.last_change_s < failover.allowed_s:
            return False
        has_just_moved = bool(failover.new_host) and self.clock.now_s() - failover.moved_s < REQUEST_S
        return self.timeline.is_overdue(failover) and not has_just_moved

    def _unserved_since(self, since_s: float) -> list[str]:
        unserved = self.timeline.unserved_since(since_s)
        others = [stats.vm for stats in self.timeline.expected_clients() if stats.vm not in unserved]
        return unserved + [name for name in others if not self._has_written_since(name, since_s)]

    # The end

    async def read_back_before(self, action: Action) -> None:
        """Call `read_back_before_stop` for each group that an action may stop. Raises Failure."""
        if (stop := stop_in(action)) is not None:
            await self.read_back_before_stop(stop)
        elif isinstance(action, Submit) and isinstance(drain := action.operation, op.Pause) and drain.force:
            await self.poll()
            for cluster in self.clusters:
                for group in list(cluster.clients.groups.values()):
                    condition = cluster.conditions.get(group.client)
                    if condition is not None and condition.host.lower() == drain.name.lower():
                        await self.read_back_before_stop(GroupStop(group.role.name))

    @abstractmethod
    async def read_back_before_stop(self, stop: GroupStop) -> None:
        """Record that a group is about to be removed or stopped, and make sure that its writes are read back."""

    async def finish(self, *, interrupted: bool = False) -> None:
        """Stop the clients, and record the final evidence: the stored data, the last facts and the array's journal."""
        await self._stop_clients()
        self.history.add(rec.RunEnded(interrupted, at_s=self.clock.now_s()))
        with self._waiting_for("the acknowledged writes to be read back"):
            gone = self.timeline.removed
            await self._read_back([client for client in self.timeline.clients if client not in gone])
            await self.catch_up()
        for cluster in self.clusters:
            self.programs.finish(cluster)
        for unmeasured in filter(None, self._unmeasured()):
            self.note(f"{listed(unmeasured)}: not running, so not checked")
        self._note_changed_groups()
        for program in self.expected_programs():
            if program.failures and not self.timeline.failing_programs:
                self.note(program.describe_failures())
        outages = itertools.chain.from_iterable(self.timeline.program_outages.values())
        if any(outage.since_s < outage.left_s for outage in outages):
            self.note("a program that fails counts as down from its last health check, or its start if that was recent")

    def _note_changed_groups(self) -> None:
        """Name the groups that the verdict does not expect to serve, or that it knows by an earlier name."""
        expected = {stats.vm for stats in self.timeline.expected_clients()}
        has_failed_step = self.timeline.steps is not None and bool(self.timeline.steps.problem)  # it may expect service
        for cluster in self.clusters:
            for group in cluster.clients.groups.values():
                is_stopped = group.client not in expected and group.client not in self.timeline.left_offline()
                if is_stopped and not has_failed_step:
                    broken = "" if group.broken_s is None else "; it has not served since it was broken"
                    state = "disconnected" if group.is_disconnected else "offline or paused"
                    self.note(f"{group.client} was left {state}, so it need not serve at the end{broken}")
                if not is_stopped and (stopped := group.stopped_applications(cluster.view_of(group.role.name))):
                    self.note(f"{group.client} was left without {listed(stopped)}, which an operator took offline")
                if group.role.name != group.first_name:
                    self.note(f"{group.client} was renamed to {group.role.name}, and appears here by its earlier name")

    async def verdict(self) -> RunVerdict:
        """Judge the history, after `finish`. Raises Failure if it could not be written."""
        verdict = await self._judge()
        if verdict.context is not None and verdict.context.vm and not verdict.context.why:
            await self.explain(verdict.context.vm)
            verdict = await self._judge()
        return verdict
