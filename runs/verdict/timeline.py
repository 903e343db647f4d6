"""Folds a history into its periods: faults, gaps and failovers. It keeps no command, fact or built-in request."""

import math
import statistics
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from model.history.fact_codes import FactCode
from model.history.facts import FactKind
from model.scenario.faults import BreakVm, FaultImpact

from . import records as rec
from .application_timeline import APPLICATION, ApplicationRecord, ApplicationTimeline
from .failovers import FailoverTracker, OwedFailover
from .gaps import NOTICE_S, ClientStats, Gap, merge_gaps

NO_FAULT: Final = "no known fault"
GUEST_NODE: Final = "guest-node"
"""The kind of fault that a watch records when a node of a guest cluster stops responding."""
BROKEN_VM: Final = "broken-vm"
"""The kind of fault that is in force while a VM hangs, or has a failed service or a damaged disk."""
LEFT_OFFLINE: Final = "left-offline"
"""The kind of fault for a group that has lost its host, and that the cluster may not start by itself."""
FAILBACK: Final = "failback"
"""The kind of fault for the moves with which a chaos run, or the cluster itself, returns groups to their hosts."""
_NO_NUMBER: Final = -1
"""The number of a failback of the cluster's own, which no run has recorded as a fault."""
OWN_NETWORK: Final = "own-network"
"""The kind of fault that a watch records when the container of its own clients is disconnected from a network."""
_ROUTINE_FACTS: Final = frozenset(
    kind.name
    for kind in (
        FactKind.REQUEST_DONE,
        FactKind.RESOURCE_ASKED,
        FactKind.GROUP_REPORTED,
        FactKind.VM_MOVE_FAILED,
        FactKind.CHECKPOINT_FAILED,
        FactKind.HEARTBEATS_MISSED,
        FactKind.SNAPSHOT_TAKEN,
    )
)
"""What a lab logs for a request that has changed nothing, or on its own on a busy machine."""


@dataclass(slots=True)
class FaultPeriod:
    """One fault: how it began, when it was repaired, and when the lab had recovered from it."""

    began: rec.FaultBegan
    repaired_s: float = math.inf
    recovered_s: float = math.inf
    no_effect: str = ""
    refused: bool = False

    @property
    def period(self) -> Gap:
        """The fault and the recovery from it."""
        return Gap(self.began.at_s, self.recovered_s)

    def has_caused(self, other: rec.FaultBegan) -> bool:
        """Return True if the guest node of `other` was lost as this fault took effect, or during its recovery."""
        began = self.began
        if began.kind == GUEST_NODE or began.impact is FaultImpact.NONE:
            return False
        is_prompt = -NOTICE_S <= other.at_s - began.at_s <= (began.onset_s or NOTICE_S)
        return other.at_s <= self.recovered_s and (is_prompt or other.at_s >= self.repaired_s)

    def is_step_of(self, other: rec.FaultBegan) -> bool:
        """Return True if this is an operation, and `other` is the state in which it has left a group or a volume."""
        began = self.began
        is_operation = began.onset_s is None and self.repaired_s - began.at_s <= NOTICE_S
        is_state = other.onset_s is not None and (bool(other.client) or other.lun is not None)
        return is_operation and is_state and other.kind == began.kind and abs(other.at_s - began.at_s) <= NOTICE_S


@dataclass(frozen=True, slots=True)
class KindDowntime:
    """The downtime that one kind of fault caused. Each fault counts with the longest gap of any client."""

    kind: str
    faults: int
    with_downtime: int
    median_s: float
    longest_s: float


def address_phrase(name: str) -> str:
    """Return what a verdict calls a floating address, where it appears among the clients."""
    return f"the address {name}"


class RunTimeline:
    """What has happened in a run. A run in progress feeds one too, so that it waits by the rules of its verdict."""

    def __init__(self, records: Iterable[rec.HistoryRecord] = ()) -> None:
        self.began = rec.RunBegan("", "", at_s=0.0)
        self.ended: rec.RunEnded | None = None
        self.clients: dict[str, ClientStats] = {}
        self.started_s: dict[str, float] = {}
        self.removed: set[str] = set()
        self.planned_stops_s: dict[str, float] = {}
        self._planned_removals: set[str] = set()
        self.faults: dict[int, FaultPeriod] = {}
        self.planned_faults = 0
        self.design: rec.DesignAssessed | None = None
        self.tried_failures: list[rec.FailureTried] = []
        self.is_aimed = False
        """Whether the options of a chaos run have chosen its faults."""
        self.clusters: defaultdict[int, FailoverTracker] = defaultdict(FailoverTracker)
        self.recoveries: list[rec.RecoveryEnded] = []
        self.program_check: rec.ProgramsChecked | None = None
        """The latest check of the roles' programs. The first that finds a problem is also the last."""
        self.program_outages: defaultdict[str, list[rec.ProgramWasDown]] = defaultdict(list)
        """When the programs in each client's role were down."""
        self.collisions: list[rec.CollisionSuspected] = []
        self.stalls: list[Gap] = []
        self.busy: list[Gap] = []
        self.commands: list[rec.CommandEnded] = []
        self.steps: rec.StepsEnded | None = None
        self.explanations: dict[str, tuple[str, ...]] = {}
        self.application: ApplicationTimeline | None = None
        self.floating: list[rec.FloatingAddressObserved] = []
        self.consoles: dict[str, tuple[str, ...]] = {}
        self.notes: list[str] = []
        self.errors: list[str] = []
        self.changes = 0
        """The number of facts, without the `_ROUTINE_FACTS`."""
        self._starts: defaultdict[str, list[tuple[float, bool]]] = defaultdict(list)  # when, and whether it resumed
        self._preemptions_s: defaultdict[str, set[float]] = defaultdict(set)
        self.stopped_with_host_s: defaultdict[str, list[float]] = defaultdict(list)
        """For each VM, when it had been saved or turned off because its host was shutting down."""
        self._planned_moves: set[tuple[str, int]] = set()  # the group, and its new fencing token
        self.failbacks: list[FaultPeriod] = []
        """The cluster's own failbacks that have stopped a group. They are not among the `faults`."""
        self._failing_back: dict[str, tuple[FaultPeriod, int]] = {}  # those under way, and the old fencing token
        self.resets: set[tuple[str, str]] = set()
        """The VM and its new fencing token, for each reset by an operator."""
        self.interrupting_moves: list[tuple[str, int]] = []
        """The group and the wall time of each planned move that is no live migration."""
        self.has_failed_drain = False
        self._leaving_us: dict[int, int] = {}  # by the id of the host
        self._left_us: dict[int, int] = {}
        self.end_s = 0.0
        """The time of `ended`, or of the latest record."""
        for record in records:
            self.feed(record)

    def feed(self, record: rec.HistoryRecord) -> None:
        """Process the next record."""
        if self.ended is None:
            self.end_s = max(self.end_s, record.at_s)
        match record:
            case rec.RequestEnded() | rec.ClientStarted() | rec.ClientStopped():
                self._client(record)
            case rec.GroupRemoved():
                self.removed.add(record.client)
                for cluster in self.clusters.values():
                    cluster.removed(record.client, record.at_s)
            case rec.StopPlanned():
                self.planned_stops_s[record.client] = record.at_s
                if record.removes:
                    self._planned_removals.add(record.client)
            case rec.ClusterObserved():
                survivable = any(fault.began.survivable for fault in self.active_faults())
                must_keep_quorum = survivable and record.cluster == rec.HOSTS
                self.clusters[record.cluster].observe(record, must_keep_quorum=must_keep_quorum)
            case rec.FaultsPlanned() | rec.DesignAssessed() | rec.FaultsChosen() | rec.FailureTried():
                self._plan(record)
            case rec.FaultBegan():
                self._fault_began(record)
            case rec.FaultEnded():
                self._fault_ended(record)
            case rec.RecoveryEnded():
                self._recovery(record)
            case rec.ProgramsChecked():
                self.program_check = record
            case rec.ProgramWasDown():
                self.program_outages[record.client].append(record)
            case rec.CollisionSuspected():
                self.collisions.append(record)
            case rec.MachineBusy():
                _extend(self.stalls if record.stalled else self.busy, Gap(record.since_s, record.at_s))
            case rec.RunBegan():
                self.began = record
            case rec.RunEnded():
                self.ended = record
            case rec.RunNote():
                self.notes.append(record.text)
            case rec.WritesDiscarded():
                self._note(f"{record.client}: a step has restored a checkpoint, which gave up the later writes")
            case rec.RunError():
                self.errors.append(record.text)
            case rec.CommandEnded():
                self.commands.append(record)
            case rec.StepsEnded():
                self.steps = record
            case rec.GroupExplained():
                self.explanations[record.client] = record.lines
            case rec.FactLogged():
                self._fact(record)
            case _:
                self._guests(record)

    def _plan(self, record: rec.FaultsPlanned | rec.DesignAssessed | rec.FaultsChosen | rec.FailureTried) -> None:
        match record:
            case rec.FaultsPlanned():
                self.planned_faults = record.faults
            case rec.DesignAssessed():
                self.design = record
            case rec.FaultsChosen():
                self.is_aimed = True
            case rec.FailureTried():
                self.tried_failures.append(record)

    def _note(self, text: str) -> None:
        if text not in self.notes:
            self.notes.append(text)

    def _fault_began(self, record: rec.FaultBegan) -> None:
        self.faults[record.fault] = FaultPeriod(record)
        if record.kind == BROKEN_VM and (cluster := self.cluster_of(record.client)) is not None:
            cluster.broke(record.client, record.at_s)

    def _fault_ended(self, record: rec.FaultEnded) -> None:
        fault = self.faults[record.fault]
        fault.repaired_s = record.at_s
        fault.no_effect = record.no_effect
        fault.refused = record.refused
        if fault.began.kind == BROKEN_VM and (cluster := self.cluster_of(fault.began.client)) is not None:
            cluster.broken.discard(fault.began.client)

    def _fact(self, record: rec.FactLogged) -> None:
        fact = record.fact
        at_s = self.began.at_s + fact.wall_us / 1e6 - self.began.unix_time
        if fact.kind not in _ROUTINE_FACTS:
            self.changes += 1
        if fact.kind == "GROUP_ASSIGNED" and fact.code == FactCode.PLANNED_MOVE:
            self._planned_moves.add((fact.about["group"], fact.number("fencing_token")))
        if fact.kind == "GROUP_MOVING" and fact.about.get("type") != "live":
            self.interrupting_moves.append((fact.about["group"], fact.wall_us))
            if fact.code == FactCode.FAILBACK:
                self._failback_began(fact.about["group"], fact.number("fencing_token"), at_s)
        if fact.kind == "DRAIN_FAILED" and record.at_s > self.begin_s:
            self.has_failed_drain = True
        if fact.kind == "VM_ONLINE":
            self._starts[fact.about["group"]].append((at_s, fact.code == FactCode.RESUMED))
        if fact.kind == "VM_STOPPED" and fact.code == FactCode.HOST_SHUTDOWN:
            self.stopped_with_host_s[fact.about["group"]].append(at_s)
        if fact.kind == "GROUP_PREEMPTED":
            self._preemptions_s[fact.about["group"]].add(at_s)
        if record.cluster == rec.HOSTS and fact.code == FactCode.RESET:
            self.resets.add((fact.about["group"], fact.about["fencing_token"]))
        if record.cluster == rec.HOSTS and fact.kind == "NODE_LEAVING":
            self._leaving_us[fact.node] = fact.wall_us
        if record.cluster == rec.HOSTS and fact.kind == "NODE_DOWN" and fact.code == FactCode.NODE_STOPPED:
            self._left_us[fact.number("peer")] = fact.wall_us

    def _failback_began(self, client: str, fencing_token: int, at_s: float) -> None:
        """Note a failback that stops a group. It accounts for a gap, for as long as such a move may take.

        No fault need be near: a window can open at any time, and the lab can look healthy before the leader has
        learned of a repair.
        """
        cluster = self.cluster_of(client)
        if cluster is None or client not in self.clients:
            return
        is_alone = self.clients[client].kind is rec.ClientKind.WRITER  # others may depend on a real VM or a guest node
        began = rec.FaultBegan(
            _NO_NUMBER,
            FAILBACK,
            f"the failback of {client}",
            FaultImpact.LASTING,
            client if is_alone else "",
            at_s=at_s,
        )
        due_s = at_s + cluster.conditions[client].failback_s + cluster.longest_allowed_s[client]
        failback = FaultPeriod(began, repaired_s=due_s, recovered_s=due_s)
        self.failbacks.append(failback)
        self._failing_back[client] = failback, fencing_token

    def _end_failback(self, client: str, served_s: float) -> None:
        """End a client's failback once the group's next instance has served it."""
        if client not in self._failing_back:
            return
        failback, old_token = self._failing_back[client]
        cluster = self.cluster_of(client)
        if cluster is None or cluster.conditions[client].fencing_token <= old_token:
            return
        del self._failing_back[client]
        failback.repaired_s = min(failback.repaired_s, served_s)
        others_need_s = 0.0 if failback.began.client else cluster.longest_allowed_s[client]
        failback.recovered_s = failback.repaired_s + others_need_s

    def orderly_stop_us(self, host: int, after_us: int) -> int | None:
        """Return the wall time at which a host began to stop, if it has left gracefully since `after_us`."""
        left_us = self._left_us.get(host, 0)
        if left_us <= after_us:
            return None
        leaving_us = self._leaving_us.get(host, 0)  # the host may have exited before its own log was read
        return leaving_us if after_us < leaving_us < left_us else left_us

    def _guests(self, record: rec.HistoryRecord) -> None:
        match record:
            case rec.ApplicationBegan():
                self.application = ApplicationTimeline(record)
            case _ if isinstance(record, ApplicationRecord):
                assert self.application is not None, "ApplicationBegan comes first"
                self.application.feed(record)
            case rec.FloatingAddressObserved():
                self.floating.append(record)
            case rec.ConsoleRead():
                self.consoles[record.vm] = record.lines
            case _:
                pass  # the checkers of writes and writers read the rest

    def _client(self, record: rec.RequestEnded | rec.ClientStarted | rec.ClientStopped) -> None:
        if record.client not in self.clients:
            self.clients[record.client] = ClientStats(record.client)
            self.started_s[record.client] = record.at_s
        self.clients[record.client].feed(record)
        if isinstance(record, rec.RequestEnded) and record.outcome is rec.RequestOutcome.ACKNOWLEDGED:
            for cluster in self.clusters.values():
                cluster.served(record.client, record.at_s)
            self._end_failback(record.client, record.at_s)

    def _recovery(self, record: rec.RecoveryEnded) -> None:
        if record.awaited:
            self.recoveries.append(record)
        if not record.problems:
            for fault in self.recovering_faults():
                fault.recovered_s = record.at_s

    @property
    def begin_s(self) -> float:
        return self.began.at_s

    @property
    def seconds(self) -> float:
        return self.end_s - self.begin_s

    @property
    def last_change_s(self) -> float:
        """When the last fault was injected or repaired, or else the start of the run."""
        times = [fault.began.at_s for fault in self.faults.values()]
        # Nothing happens to the lab when a broken VM is found to serve again.
        repaired = (fault for fault in self.faults.values() if fault.began.kind != BROKEN_VM)
        times += [fault.repaired_s for fault in repaired if fault.repaired_s < math.inf]
        return max(times, default=self.begin_s)

    @property
    def is_failing_back(self) -> bool:
        """True while a client waits for the end of a failback that the cluster has begun."""
        return bool(self._failing_back)

    @property
    def failing_programs(self) -> tuple[str, ...]:
        """What is wrong with the programs that do not keep running."""
        return () if self.program_check is None else self.program_check.problems

    @property
    def verifications(self) -> list[rec.CommandEnded]:
        """The runs of the verify command."""
        return [ended for ended in self.commands if ended.option == "verify"]

    @property
    def failed_verifications(self) -> list[rec.CommandEnded]:
        """Those that did not succeed."""
        return [ended for ended in self.verifications if not ended.has_succeeded]

    def root_faults(self) -> list[FaultPeriod]:
        """Return the faults to count and list, without those that are the consequence of another."""
        return [fault for fault in self.faults.values() if not self._is_consequence(fault.began)]

    def _is_consequence(self, began: rec.FaultBegan) -> bool:
        if began.kind in (LEFT_OFFLINE, FAILBACK):
            return True
        if began.kind == BROKEN_VM:
            return any(other.began.kind.startswith(BreakVm.NAME) for other in self.faults.values())
        if began.kind == GUEST_NODE:
            return any(other.has_caused(began) for other in self.faults.values())
        return any(other.is_step_of(began) for other in self.faults.values())

    def active_faults(self) -> list[FaultPeriod]:
        """Return the faults that are not repaired."""
        return [fault for fault in self.faults.values() if fault.repaired_s == math.inf]

    def recovering_faults(self) -> list[FaultPeriod]:
        """Return the repaired faults from which the lab has not recovered yet."""
        return [fault for fault in self.faults.values() if fault.repaired_s < fault.recovered_s == math.inf]

    def has_failed_to_recover(self, fault: FaultPeriod) -> bool:
        """Return True if the wait for a healthy lab, or for the programs of roles, has failed after a fault."""
        if self.failing_programs and fault in self.root_faults()[-1:]:
            return True
        return fault.recovered_s == math.inf and any(recovery.problems for recovery in self.recoveries)

    def failovers(self) -> list[OwedFailover]:
        """Return the failovers that were owed in any cluster."""
        found = []
        for cluster in self.clusters.values():
            found += cluster.failovers
        return found

    def is_overdue(self, failover: OwedFailover) -> bool:
        """Return True if a failover has taken longer than it may."""
        stats = self.clients[failover.client]
        return failover.down_s(stats) > failover.allowed_s + stats.interval_s

    def left_offline(self) -> list[str]:
        """Return the clients whose groups a failure has stopped, and that stay offline until an operator acts."""
        found: list[str] = []
        for cluster in self.clusters.values():
            found += [client for client, condition in cluster.conditions.items() if condition.left_offline]
        return found

    def count_starts(self, group: str) -> int:
        """Return how often a group has come online, after a boot or a move."""
        return len(self._starts.get(group, ()))

    def has_migrated(self, failover: OwedFailover) -> bool:
        """Return True if the group reached its new host by a planned move, as when the old one is shut down."""
        if (failover.client, failover.fencing_token) in self._planned_moves:
            return True
        starts = [start for start in self._starts.get(failover.client, ()) if start[0] <= failover.end_s]
        return bool(starts) and max(starts)[1]

    def cluster_of(self, client: str) -> FailoverTracker | None:
        """Return the cluster that has a client's group, unless that was removed."""
        return next((cluster for cluster in self.clusters.values() if client in cluster.conditions), None)

    def expected_clients(self) -> list[ClientStats]:
        """Return the clients that should be served now: no operator has removed, stopped or paused their groups."""
        found = []
        for name, stats in self.clients.items():
            cluster = self.cluster_of(name)
            if name not in self.removed and (cluster is None or cluster.conditions[name].wanted):
                found.append(stats)
        return found

    def retired_clients(self) -> set[str]:
        """Return the clients whose groups the run itself has removed, or left offline."""
        vanished = self.removed - self._planned_removals
        return self.planned_stops_s.keys() - vanished - {stats.vm for stats in self.expected_clients()}

    def unserved_since(self, since_s: float) -> list[str]:
        """Return the expected clients whose latest request failed, or that have had no reply since a time."""
        return [stats.vm for stats in self.expected_clients() if not stats.is_served_since(since_s)]

    def gaps(self) -> list[tuple[str, Gap]]:
        """Return every gap of a request or a floating address, with its client. The last may not have ended.

        The application's gaps replace those of its members, because its service outlives any of them.
        """
        application = self.application
        members = () if application is None else application.began.members
        found = [] if application is None else [(APPLICATION, gap) for gap in application.gaps]
        for address, gaps in self.address_gaps().items():
            found += [(address, gap) for gap in gaps]
        faults_s = self.fault_times_s()
        for name, stats in self.clients.items():
            if stats.kind is not rec.ClientKind.GUEST_NODE and name not in members:
                found += [(name, gap) for gap in stats.joined_gaps(faults_s)]
        return found

    def address_gaps(self) -> dict[str, list[Gap]]:
        """Return the periods between two holders of each floating address, by its `address_phrase`.

        The requests of the application's client measure its addresses better. Those appear only with the gaps that
        began while it did not write.
        """
        found: dict[str, list[Gap]] = {}
        lost_s: dict[str, float] = {}
        for seen in self.floating:
            address = address_phrase(seen.name)
            if seen.vms:
                gaps = found.setdefault(address, [])
                if address in lost_s:
                    gaps.append(Gap(lost_s.pop(address), seen.at_s))
            elif address in found:
                lost_s.setdefault(address, seen.at_s)
        if (application := self.application) is not None:
            for address in map(address_phrase, application.began.endpoints):
                if unmeasured := [gap for gap in found.pop(address, ()) if application.was_stopped_at(gap.begin_s)]:
                    found[address] = unmeasured
        return found

    def downtimes(self) -> list[tuple[str, Gap]]:
        """Return the `gaps`, extended by the periods in which the programs of a role did not keep running."""
        found = [(client, gap) for client, gap in self.gaps() if client not in self.program_outages]
        for client in self.program_outages:
            found += [(client, gap) for gap in self.downtimes_of(client)]
        return found

    def downtimes_of(self, client: str, *, only_certain: bool = False) -> list[Gap]:
        """Return the `downtimes` of one client. With `only_certain`, a program counts as up while it is Online."""
        gaps = self.clients[client].joined_gaps(self.fault_times_s())
        if client not in self.program_outages:
            return gaps
        for outage in self.program_outages[client]:
            gaps.append(Gap(outage.left_s if only_certain else outage.since_s, outage.at_s))
        return merge_gaps(gaps)

    def fault_times_s(self) -> list[float]:
        """Return when each of the `root_faults` began."""
        return [fault.began.at_s for fault in self.root_faults()]

    def time_of_day(self, at_s: float) -> str:
        """Format an instant of the history in UTC, as `hvc log` does: "14:03:27"."""
        unix_time = self.began.unix_time + at_s - self.began.at_s
        return datetime.fromtimestamp(unix_time, UTC).strftime("%H:%M:%S")

    def faults_during(self, gap: Gap) -> list[FaultPeriod]:
        """Return the faults and failbacks that were in force during a gap, or from which the lab was recovering."""
        faults = (fault for fault in (*self.faults.values(), *self.failbacks) if gap.covered_s([fault.period]))
        return sorted(faults, key=lambda fault: fault.began.at_s)

    def can_affect(self, fault: rec.FaultBegan, client: str) -> bool:
        """Return False if a fault is confined to another group, or to a LUN that the client's group does not need.

        One real VM may need another, as a web server needs its database, but not one that is away for the whole run.
        """
        if fault.client not in ("", client):
            if fault.is_earlier and self.faults[fault.fault].repaired_s == math.inf:
                return False
            return self._is_in_guests(fault.client) and self._is_in_guests(client)
        if fault.fault == _NO_NUMBER and not fault.client:  # only what may need the group that fails back
            return self._may_need_other_vms(client)
        if fault.lun is None or self._may_need_other_vms(client):
            return True
        return fault.lun in self.clusters[rec.HOSTS].used_luns[client]

    def _is_in_guests(self, client: str) -> bool:
        """Return True for a real VM, the application or a floating address."""
        if client == APPLICATION or any(client == address_phrase(seen.name) for seen in self.floating):
            return True
        cluster = self.cluster_of(client)
        return cluster is not None and cluster.conditions[client].is_real

    def _may_need_other_vms(self, client: str) -> bool:
        """Return False for a built-in VM or service of the hosts, and True for a real VM or a guest cluster's role."""
        hosts = self.clusters.get(rec.HOSTS)
        return hosts is None or client not in hosts.used_luns or self.clients[client].kind is not rec.ClientKind.WRITER

    def can_cause(self, fault: rec.FaultBegan, client: str, gap: Gap) -> bool:
        """Return True if a fault `can_affect` a client, unless it has hit a host on which the gap did not depend.

        A fault of any group or host can also cause a gap by a preemption.
        """
        if self.preemptions_s(fault, client, gap):
            return True
        if not self.can_affect(fault, client):
            return False
        if fault.scope is None or self._may_need_other_vms(client):
            return True
        around = Gap(gap.begin_s - NOTICE_S, gap.end_s + NOTICE_S)
        conditions = self.clusters[rec.HOSTS].conditions_during(client, around)
        if any(condition.host == fault.scope.host for condition in conditions):
            return True
        if fault.scope.vm_networks_only:
            return False
        if any(fault.scope.host in condition.coordinators for condition in conditions):
            return True
        return gap == self.clients[client].open_gap or self._has_needed_cluster(client, around)

    def preemptions_s(self, fault: rec.FaultBegan, client: str, gap: Gap) -> list[float]:
        """Return when a group had to make room for another, in a gap and before the lab had recovered from a fault."""
        if fault.fault == _NO_NUMBER:  # a failback preempts nothing
            return []
        since_s = max(gap.begin_s, fault.at_s) - NOTICE_S
        until_s = min(gap.end_s, self.faults[fault.fault].recovered_s)
        return [at_s for at_s in self._preemptions_s.get(client, ()) if since_s <= at_s <= until_s]

    def preempted_since(self, since_s: float) -> list[str]:
        """Return the groups that have had to make room for another since a time."""
        return [group for group, times_s in self._preemptions_s.items() if max(times_s) >= since_s]

    def _has_needed_cluster(self, client: str, period: Gap) -> bool:
        """Return True if a group of the hosts has waited for a decision or for quorum, which any host can delay."""
        hosts = self.clusters[rec.HOSTS]
        owed = [failover.period for failover in hosts.failovers if failover.client == client]
        if period.covered_s(hosts.blocked + owed):
            return True
        return len({condition.fencing_token for condition in hosts.conditions_during(client, period)}) > 1

    def causes(self, client: str, gap: Gap) -> list[FaultPeriod]:
        """Return the faults to blame for a gap. Those that were repaired before it count only if there is no other."""
        started = (fault for fault in self.faults_during(gap) if not fault.refused)
        during = [fault for fault in started if self.can_cause(fault.began, client, gap)]
        roots = [fault for fault in during if not self._is_consequence(fault.began)] or during
        failbacks = [fault for fault in during if fault.began.fault == _NO_NUMBER]
        if failbacks and all(fault.began.impact is FaultImpact.NONE for fault in roots):
            return failbacks
        in_force = [fault for fault in roots if fault.repaired_s >= gap.begin_s - NOTICE_S]
        suspects = in_force or roots
        return [fault for fault in suspects if fault.began.impact is not FaultImpact.NONE] or suspects

    def periods_after_repairs(self, client: str, gap: Gap) -> list[Gap]:
        """Return the parts of a gap that follow a repair, and in which no fault that harms the client is in force."""
        faults = [fault for fault in self.causes(client, gap) if fault.began.impact is not FaultImpact.NONE]
        during = [fault for fault in self.faults_during(gap) if self.can_affect(fault.began, client)]
        lasting = [fault for fault in during if fault.began.impact is FaultImpact.LASTING]
        periods = []
        repaired_s = -math.inf
        for fault in sorted((*faults, *lasting), key=lambda fault: fault.began.at_s):
            if fault.began.kind == LEFT_OFFLINE:  # that is the outage itself, and no cause of it
                continue
            if gap.begin_s <= repaired_s < fault.began.at_s:
                periods.append(Gap(repaired_s, fault.began.at_s))
            repaired_s = max(repaired_s, fault.repaired_s)
        if -math.inf < repaired_s < gap.end_s:
            periods.append(Gap(max(repaired_s, gap.begin_s), gap.end_s))
        return periods

    def downtime_s(self, fault: FaultPeriod) -> float:
        """Return the longest gap of any client during a fault and, until another is in force, the recovery."""
        later = (other.began.at_s for other in self.root_faults() if other.repaired_s > fault.repaired_s)
        until_s = max(fault.repaired_s, min(later, default=math.inf) - NOTICE_S)
        longest_s = 0.0
        for client, gap in self.downtimes():
            if gap.begin_s <= until_s and gap.covered_s([fault.period]) and self._may_be_charged(fault, client, gap):
                longest_s = max(longest_s, gap.seconds)
        return longest_s

    def _may_be_charged(self, fault: FaultPeriod, client: str, gap: Gap) -> bool:
        if fault.began.impact is FaultImpact.NONE and self.failbacks and fault not in self.causes(client, gap):
            return False
        return self._may_need_other_vms(client) or self.can_cause(fault.began, client, gap)

    def downtime_by_kind(self) -> list[KindDowntime]:
        """Return a row for each kind of fault, worst first. Other gaps get the row FAILBACK or NO_FAULT."""
        by_kind: dict[str, list[float]] = {}
        for fault in self.root_faults():
            by_kind.setdefault(fault.began.kind, []).append(self.downtime_s(fault))
        rows = []
        for kind, times in by_kind.items():
            rows.append(KindDowntime(kind, len(times), sum(map(bool, times)), statistics.median(times), max(times)))
        others: defaultdict[str, list[float]] = defaultdict(list)
        for client, gap in self.downtimes():
            if not any(self._may_be_charged(fault, client, gap) for fault in self.faults_during(gap)):
                others[NO_FAULT].append(gap.seconds)
            elif self.failbacks and any(cause in self.failbacks for cause in self.causes(client, gap)):
                others[FAILBACK].append(gap.seconds)
        for kind, times in others.items():
            rows.append(KindDowntime(kind, 0, len(times), statistics.median(times), max(times)))
        return sorted(rows, key=lambda row: (-row.longest_s, row.kind))


def _extend(periods: list[Gap], period: Gap) -> None:
    if periods and periods[-1].end_s >= period.begin_s:
        periods[-1] = Gap(periods[-1].begin_s, period.end_s)
    else:
        periods.append(period)
