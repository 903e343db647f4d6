"""Works out which API calls return a lab to its initial state. Shared by `Lab.reset` and `AsyncLab.reset`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from .models import ClusterStatus

Call = tuple[str, dict[str, Any]]
"""A method name and its keyword arguments."""
_WITNESS_RESOURCES: Final = {"file-share": "File Share Witness", "cloud": "Cloud Witness"}


def repair_faults(status: ClusterStatus) -> Iterator[Call]:
    """Yield the calls that restart or thaw every process and heal every link."""
    for process in status.processes:
        if process.state != "running":
            yield "thaw" if process.state == "frozen" else "start", {"name": process.name}
    for node in status.nodes:
        yield "heal", {"name": node.name}


def undo_operations(status: ClusterStatus) -> Iterator[Call]:
    """Yield the calls that undo evictions, quarantines, pauses and offline requests. These calls need a leader."""
    for node in status.nodes:
        if node.evicted:
            yield "add_node", {"name": node.name}
        elif node.status == "QUARANTINED":
            yield "clear_quarantine", {"name": node.name}
        elif node.state == "PAUSED":
            yield "resume", {"name": node.name}
    for group in status.groups:
        if not group.desired_online:
            yield "online", {"name": group.name, "wait_s": 0}


def has_leader(status: ClusterStatus) -> bool:
    """Return True if the cluster accepts requests."""
    return status.quorum is not None and status.quorum.held and status.leader is not None


def failed_witness(status: ClusterStatus) -> str | None:
    """Return the resource name of a file share or cloud witness that is offline, or None.

    The cluster itself retries such a witness only after WitnessRestartInterval, 15 minutes by default.
    """
    quorum = status.quorum
    if quorum is None or not has_leader(status) or quorum.mode == "NodeMajority" or quorum.witness_holder is not None:
        return None
    return _WITNESS_RESOURCES.get(quorum.witness or "")
