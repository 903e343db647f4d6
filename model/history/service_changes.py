"""Says when a VM or role stops being served and when it is served again, according to `Outages`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from model.cluster.definition import ClusterDefinition

from .bars import BarState, DownPhase
from .outages import GroupStateChange
from .recorded import RecordedFact

SERVICE_CHANGE: Final = "SERVICE_CHANGE"
"""The kind of the derived facts. `line` is their headline. Attribute: `group`."""
_REASONS: Final = {
    DownPhase.RESILIENCY: "{host} is isolated",
    DownPhase.STOP: "it is stopping on {host}",
    DownPhase.WAITING: "no node can start it",
    DownPhase.RESERVATION: "it is starting on {host}",
    DownPhase.START: "it is starting on {host}",
    DownPhase.STORAGE: "{host} cannot reach its disk",
    DownPhase.SPACE: "its volume is full",
    DownPhase.NETWORK: "{host} has no link to its network",
    DownPhase.FAILED: "it has failed",
    DownPhase.OFFLINE: "it is offline",
}
_HANDOVER: Final = (DownPhase.STOP, DownPhase.RESERVATION, DownPhase.START)


@dataclass(slots=True)
class _ServedGroup:
    """The host that last served a group, and what has happened since."""

    host: str
    is_down: bool = False
    migrates: bool = False
    fails_over: bool = False


class ServiceChanges:
    """Follows the groups of one cluster. Their first start is no change, nor is the pause of a live migration."""

    def __init__(self) -> None:
        self._groups: dict[str, _ServedGroup] = {}

    def apply(self, change: GroupStateChange, cause: RecordedFact, cluster: ClusterDefinition) -> RecordedFact | None:
        """Return the fact to show for a change, if any. It has the time and the node of its `cause`."""
        group = self._groups.get(change.group) if change.had_served else None
        if change.state.phase is None:
            self._groups[change.group] = _ServedGroup(change.state.host)
        if group is None:
            return None
        if change.state.phase is None:
            text, reason = _recovery(group, change.state.host, is_real=change.group in cluster.real_vms)
        else:
            text, reason = _interruption(group, change.state, cause)
        if not text:
            return None
        return RecordedFact(
            node=cause.node,
            sequence=0,
            wall_us=cause.wall_us,
            monotonic_us=cause.monotonic_us,
            kind=SERVICE_CHANGE,
            reason=reason,
            line=f"{change.group} {text}",
            about={"group": change.group},
        )


def _interruption(group: _ServedGroup, state: BarState, cause: RecordedFact) -> tuple[str, str]:
    assert state.phase is not None, "the group is down"
    group.fails_over |= state.failover
    group.migrates |= cause.kind == "MIGRATION_PAUSED"
    is_handed_over = group.migrates and state.phase in _HANDOVER and not group.fails_over
    if group.is_down or is_handed_over:
        return "", ""
    group.is_down = True
    return "is no longer served", _REASONS.get(state.phase, "it ran on {host}").format(host=state.host)


def _recovery(group: _ServedGroup, host: str, *, is_real: bool) -> tuple[str, str]:
    move = f"{'failed over' if group.fails_over else 'moved'} from {group.host} to {host}" if host != group.host else ""
    if not group.is_down:
        return move, ""
    state = "runs again" if is_real else "is served again"
    reason = "its guest may not be ready yet" if is_real else "reported by its host, not checked by a client"
    return f"{move}, and {state}" if move else f"{state} on {host}", reason
