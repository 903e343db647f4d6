"""What a host remembers: when it and its VMs started, and its event log. All of it is read from the recorded facts."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from model.cluster.vocabulary import US_PER_S, NodeId
from model.history.fact_codes import FactCode
from model.history.recorded import RecordedFact

_SERVICE_FACTS: Final = ("SERVICE_STARTED", "SERVICE_STOPPED", "NODE_REMOVED", "QUORUM_YIELDED")


def timestamp(wall_us: int) -> str:
    """Format microseconds since 1970 in ISO 8601, in UTC."""
    return datetime.fromtimestamp(wall_us / US_PER_S, UTC).isoformat()


def _of_service(facts: Sequence[RecordedFact], node: NodeId) -> list[RecordedFact]:
    return [fact for fact in facts if fact.node == node and fact.kind in _SERVICE_FACTS]


def _stops_only_service(fact: RecordedFact) -> bool:
    return fact.kind == "SERVICE_STOPPED" and fact.code == FactCode.SERVICE_ONLY


def service_is_stopped(facts: Sequence[RecordedFact], node: NodeId) -> bool:
    """Return True if an operator stopped the node's cluster service, which ends its process but leaves its host on."""
    return any(map(_stops_only_service, _of_service(facts, node)[-1:]))


def life(facts: Sequence[RecordedFact], node: NodeId) -> Iterator[tuple[int, str]]:
    """Yield when a host had a "boot" or "shutdown", and its service a "start" or "stop", or it found a "crash"."""
    last = None
    for fact in _of_service(facts, node):
        if fact.kind == "SERVICE_STARTED":
            if last is not None and last.kind == "SERVICE_STARTED":
                yield fact.wall_us, "crash"
            if last is None or (last.kind.startswith("SERVICE_") and not _stops_only_service(last)):
                yield fact.wall_us, "boot"
            yield fact.wall_us, "start"
        elif fact.kind == "SERVICE_STOPPED":
            yield fact.wall_us, "stop"
            if not _stops_only_service(fact):
                yield fact.wall_us, "shutdown"
        last = fact


def boot_us(facts: Sequence[RecordedFact], node: NodeId) -> int | None:
    """Return when the host last started, or None if that fact is gone. A restart of the service does not count."""
    return max((at_us for at_us, what in life(facts, node) if what == "boot"), default=None)


@dataclass(slots=True)
class VmHistory:
    """When a VM was created and last booted, if that is recorded.

    A migration or a restore from a saved state is not a boot.
    """

    created_us: int | None = None
    booted_us: int | None = None


def of_vms(facts: Sequence[RecordedFact]) -> defaultdict[str, VmHistory]:
    """Return the history of each VM, without that of an earlier VM of the same name."""
    found: defaultdict[str, VmHistory] = defaultdict(VmHistory)
    for fact in facts:
        if fact.kind == "VM_CREATED":
            found[fact.about["group"]] = VmHistory(fact.wall_us)
        elif fact.kind == "VM_ONLINE" and fact.code == FactCode.BOOTED:
            found[fact.about["group"]].booted_us = fact.wall_us
    return found
