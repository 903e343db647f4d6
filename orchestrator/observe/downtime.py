"""Split the downtime of a failover into detection, decision, reservation, VM start and client reconnection.

The times come from recorded facts and from a client, all on this machine's monotonic clock.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from model.history.facts import FactKind
from model.history.recorded import RecordedFact

_DETECTED = (FactKind.NODE_UNREACHABLE.name, FactKind.CONNECTION_LOST.name)


@dataclass(frozen=True, slots=True)
class DowntimeParts:
    """The milestones of a failover, in seconds after the fault. None means that the milestone was not recorded."""

    detected_s: float | None
    decided_s: float | None
    reserved_s: float | None
    online_s: float | None
    client_s: float | None

    def steps(self) -> tuple[tuple[str, float | None], ...]:
        """Return the name and duration in seconds of each phase, in order."""
        return (
            ("detection", self.detected_s),
            ("decision", _minus(self.decided_s, self.detected_s)),
            ("reservation", _minus(self.reserved_s, self.decided_s)),
            ("VM start", _minus(self.online_s, self.reserved_s)),
            ("client", _minus(self.client_s, self.online_s)),
        )


def _minus(later: float | None, earlier: float | None) -> float | None:
    return None if later is None or earlier is None else later - earlier


def split_downtime(
    facts: Iterable[RecordedFact], vm: str, fencing_token: int, lost: int, fault_us: int, client_s: float | None
) -> DowntimeParts:
    """Return the milestones of the failover that gave `vm` `fencing_token`.

    Node `lost` failed at `fault_us`. `client_s` is the monotonic time at which a client got its next reply.
    """
    after = sorted((line for line in facts if line.monotonic_us >= fault_us), key=lambda line: line.monotonic_us)

    def first(kinds: tuple[str, ...], **about: str) -> float | None:
        for line in after:
            if line.kind in kinds and all(line.about.get(name) == value for name, value in about.items()):
                return (line.monotonic_us - fault_us) / 1_000_000
        return None

    ours = {"group": vm, "fencing_token": str(fencing_token)}
    return DowntimeParts(
        detected_s=first(_DETECTED, peer=str(lost)),
        decided_s=first((FactKind.GROUP_ASSIGNED.name,), **ours),
        reserved_s=first((FactKind.DISK_ONLINE.name,), **ours),
        online_s=first((FactKind.VM_ONLINE.name,), **ours),
        client_s=None if client_s is None else client_s - fault_us / 1_000_000,
    )
