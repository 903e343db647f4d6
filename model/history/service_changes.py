"""Says when a VM or role stops being served, when it is served again, and when a fault has spared it.

There are two witnesses. The nodes' logs, read by `Outages`, have exact times and reasons, but miss what the cluster has
not noticed. A client's checks miss only short gaps, but exist only while someone follows the lab. So the logs report
an interruption, a client confirms the recovery, and a client that contradicts the logs twice in a row is believed.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import US_PER_S
from model.formats.wording import name_list
from model.values import replace

from .bars import BarState, DownPhase
from .outages import GroupStateChange
from .recorded import FOUND_RUNNING, RecordedFact, observed

NOT_SERVED: Final = "NOT_SERVED"
SERVED_AGAIN: Final = "SERVED_AGAIN"
STILL_SERVED: Final = "STILL_SERVED"
HOST_CHANGED: Final = "HOST_CHANGED"
"""The kinds of the derived facts. `line` is their headline. Attribute: `group`, or `groups` for STILL_SERVED."""
ROUTING_US: Final = 200_000
"""A check that is sent this soon after a change says nothing about it: the switch may not have heard of it yet."""
EFFECT_US: Final = 3_000_000
"""How long after a fault a check must succeed to show that the fault has spared a group."""
LATE_US: Final = 2_000_000
"""An outage that is noticed this long after the last successful check has begun well before its line."""
UNCHECKED_US: Final = 4_000_000
"""A recovery that is noticed this long after the last failed check may have happened well before its line."""
_REASONS: Final = {
    DownPhase.RESILIENCY: "{host} is isolated",
    DownPhase.STOP: "it is stopping on {host}",
    DownPhase.WAITING: "no node can start it",
    DownPhase.RESERVATION: "it is starting on {host}",
    DownPhase.START: "it is starting on {host}",
    DownPhase.STORAGE: "{host} cannot reach its disk",
    DownPhase.SPACE: "its volume is full",
    DownPhase.NETWORK: "{host} has no link to its network",
    DownPhase.SWITCH: "clients reach it only through the virtual switch",
    DownPhase.FAILED: "it has failed",
    DownPhase.OFFLINE: "it is offline",
}
_NOTICED_LATE: Final = ("SERVICE_STARTED", "NODE_DOWN", "GROUP_ASSIGNED", "PATH_DOWN", "VOLUME_PAUSED", "VM_STOPPED")
"""The facts that can follow a kill or a hang after a timeout or a restart."""
_HANDOVER: Final = (DownPhase.STOP, DownPhase.RESERVATION, DownPhase.START)
_RUNS_UNSERVED: Final = (DownPhase.STORAGE, DownPhase.SPACE, DownPhase.NETWORK, DownPhase.SWITCH)


class CheckResults(NamedTuple):
    """The client checks that were sent at `sent_us` and ended at `wall_us`. An error of "" means success."""

    sent_us: int
    wall_us: int
    errors: Mapping[str, str]


@dataclass(slots=True)
class _ServedGroup:
    """A group that has run before.

    Attributes:
        host: Where it last ran.
        known_us: Checks that were sent earlier are out of date.
        runs: Whether it serves according to the nodes' logs.
        is_down: Whether the latest line about it says that it is not served.
        is_checked: Whether a client checks it.
        served_us: When the latest successful check was sent.
        unserved_us: The latest time at which it is known to have been down.
        contradictions: How many checks in a row have disagreed with `runs`.
        fault_us: The time of the latest fault whose effect on the group has not been said yet.
        recovered_us: When its latest outage ended.
    """

    host: str
    known_us: int
    runs: bool = True
    is_down: bool = False
    is_checked: bool = False
    served_us: int = 0
    unserved_us: int = 0
    contradictions: int = 0
    fault_us: int | None = None
    recovered_us: int = 0
    migrates: bool = False
    fails_over: bool = False


class _Line(NamedTuple):
    kind: str
    text: str
    reason: str = ""

    def about(self, group: str, at_us: int) -> RecordedFact:
        fact = observed(self.kind, at_us, f"{group} {self.text}", {"group": group})
        return replace(fact, reason=self.reason)


class ServiceChanges:
    """Follows the groups of one cluster. Their first start is no change, nor is the pause of a live migration."""

    def __init__(self) -> None:
        self._groups: dict[str, _ServedGroup] = {}

    def apply(self, change: GroupStateChange, cause: RecordedFact, cluster: ClusterDefinition) -> list[RecordedFact]:
        """Return the facts to show for a change. They have the time and the node of its `cause`."""
        state, known_us = change.state, cause.wall_us + ROUTING_US
        if cause.kind == FOUND_RUNNING:
            self._groups[change.group] = _ServedGroup(state.host, known_us)
        elif cause.kind in ("VM_CREATED", "ROLE_CREATED"):
            self._groups.pop(change.group, None)
        group = self._groups.get(change.group)
        if group is None:
            if state.phase is None:
                self._groups[change.group] = _ServedGroup(state.host, known_us)
            return []
        if state.phase is None:
            if group.is_down or group.fails_over:
                group.recovered_us, group.fault_us = cause.wall_us, None
            lines = list(_recovery(group, state.host, is_real=change.group in cluster.real_vms))
        else:
            lines = list(_interruption(group, state, cause))
        group.runs = state.phase is None
        group.known_us, group.contradictions = max(known_us, group.known_us), 0
        return [replace(line.about(change.group, cause.wall_us), node=cause.node) for line in lines]

    def note_fault(self, at_us: int) -> None:
        """Ask for a line about the groups that turn out to be unaffected by a fault, which may be reported late."""
        for group in self._groups.values():
            if group.is_checked and not group.is_down and group.recovered_us < at_us:
                group.fault_us = at_us

    def apply_checks(self, results: CheckResults) -> list[RecordedFact]:
        """Return the facts to show for a client's checks."""
        facts, spared = [], []
        for name, error in results.errors.items():
            group = self._groups.get(name)
            if group is not None and not error:
                group.served_us = max(group.served_us, results.sent_us)
            elif group is not None:
                group.unserved_us = max(group.unserved_us, results.wall_us)
            if group is None or results.sent_us < group.known_us:
                continue
            group.known_us, group.is_checked = results.sent_us, True
            facts += [line.about(name, results.wall_us) for line in _checked(group, error, results.wall_us)]
            if not error and group.fault_us is not None and results.sent_us >= group.fault_us + EFFECT_US:
                group.fault_us = None
                spared.append(name)
        if spared:
            text = f"{name_list(spared)} {'is' if len(spared) == 1 else 'are'} still served"
            fact = observed(STILL_SERVED, results.wall_us, text, {"groups": ",".join(spared)})
            facts.append(replace(fact, reason=""))
        return facts


def _time_of_day(wall_us: int) -> str:
    minutes, second = divmod(wall_us // US_PER_S, 60)
    hours, minute = divmod(minutes, 60)
    return f"{hours % 24:02}:{minute:02}:{second:02}"


def _goes_down(group: _ServedGroup, reason: str, at_us: int) -> _Line:
    group.is_down, group.fault_us = True, None
    group.unserved_us = max(group.unserved_us, at_us)
    if group.served_us and at_us - group.served_us >= LATE_US:
        reason += f"; the last successful check was at {_time_of_day(group.served_us)} UTC"
    return _Line(NOT_SERVED, "is no longer served", reason)


def _checked(group: _ServedGroup, error: str, at_us: int) -> Iterator[_Line]:
    agrees_with_logs = group.runs == (not error)
    group.contradictions = 0 if agrees_with_logs else group.contradictions + 1
    if group.contradictions == 1:
        return  # the logs may be about to tell, with the reason
    if error and not group.is_down:
        yield _goes_down(group, error, at_us)
    elif not error and group.is_down:
        group.is_down, group.recovered_us = False, at_us
        reason = ""
        if at_us - group.unserved_us >= UNCHECKED_US:
            reason = f"it may have been earlier: no client has checked it since {_time_of_day(group.unserved_us)} UTC"
        yield _Line(SERVED_AGAIN, "is served again", reason)


def _interruption(group: _ServedGroup, state: BarState, cause: RecordedFact) -> Iterator[_Line]:
    assert state.phase is not None, "the group is down"
    if state.phase in _RUNS_UNSERVED:
        yield from _arrival(group, state.host)
    group.fails_over |= state.failover
    group.migrates |= cause.kind == "MIGRATION_PAUSED"
    is_handed_over = group.migrates and state.phase in _HANDOVER and not group.fails_over
    is_over = cause.wall_us + ROUTING_US < group.served_us  # the fact has arrived late
    if not (group.is_down or is_handed_over or is_over):
        reason = _REASONS.get(state.phase, "it ran on {host}").format(host=state.host)
        is_orderly = cause.about.get("cause") in ("shutdown", "saved")
        if cause.kind in _NOTICED_LATE and not is_orderly and not group.is_checked:
            reason += "; the outage may have begun earlier, when no node logged it"
        yield _goes_down(group, reason, cause.wall_us)


def _arrival(group: _ServedGroup, host: str) -> Iterator[_Line]:
    if host != group.host:
        yield _Line(HOST_CHANGED, f"{'failed over' if group.fails_over else 'moved'} from {group.host} to {host}")
    group.host = host
    group.fails_over = group.migrates = False


def _recovery(group: _ServedGroup, host: str, *, is_real: bool) -> Iterator[_Line]:
    yield from _arrival(group, host)
    if group.is_down and not group.is_checked:
        group.is_down = False
        if is_real:
            yield _Line(SERVED_AGAIN, "runs again", "its guest may not be ready yet")
        else:
            yield _Line(SERVED_AGAIN, "is served again", "according to the nodes; no client has checked it")
