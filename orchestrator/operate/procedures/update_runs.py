"""The record of each rolling update, which `Get-CauRun` and `Get-CauReport` read. A run in progress excludes others.

The records are part of the lab's `HostData`, so every process of a local lab sees them, and they outlast their run.
"""

import json
import os
import socket
import uuid
from collections.abc import Sequence
from enum import StrEnum
from typing import Final

import msgspec

from model.cluster.vocabulary import US_PER_S
from model.errors import Exit, Failure
from model.formats import upgrades
from model.lab.windows import Windows
from model.values import Value, replace
from orchestrator.driver.host_data import HostData
from runtime.process.link_store import wall_clock_us
from runtime.process.process_table import start_time

MAX_RUNS: Final = 100
"""The number of records that a lab keeps."""
_KEY: Final = "update_run"


class UpdateStatus(StrEnum):
    """How a run is going, or how it has ended."""

    RUNNING = "Running"
    SUCCEEDED = "Succeeded"
    PARTIALLY_FAILED = "PartiallyFailed"
    """The run has tried every node, some have succeeded, and no more have failed than it tolerates."""
    FAILED = "Failed"
    CANCELED = "Canceled"


class NodeUpdateStatus(StrEnum):
    """The step that a node is at, or its result."""

    WAITING = "Waiting"
    SUSPENDING = "Suspending"
    RESTARTING = "Restarting"
    RESUMING = "Resuming"
    SUCCEEDED = "Succeeded"
    FAILED = "Failed"
    CANCELED = "Canceled"

    @property
    def is_result(self) -> bool:
        return self in (NodeUpdateStatus.SUCCEEDED, NodeUpdateStatus.FAILED, NodeUpdateStatus.CANCELED)


class NodeUpdate(Value):
    """One node of a run. `changed_us` is a wall clock time, and `error` says why the node has no success."""

    name: str
    status: NodeUpdateStatus
    changed_us: int
    attempts: int = 0
    error: str = ""


class UpdateRun(Value):
    """A rolling update. Its times are wall clock times, and `code` is the reply code of its `error`."""

    id: str
    machine: str
    pid: int
    process_started: int
    started_us: int
    changed_us: int
    nodes: tuple[NodeUpdate, ...]
    status: UpdateStatus = UpdateStatus.RUNNING
    error: str = ""
    code: str = ""

    def names(self, status: NodeUpdateStatus) -> list[str]:
        """Return the nodes with this status."""
        return [node.name for node in self.nodes if node.status is status]

    def document(self) -> dict[str, object]:
        """Return the record as `hvc update --json` prints it."""
        return {
            "id": self.id,
            "status": self.status,
            "started_us": self.started_us,
            "duration_s": (self.changed_us - self.started_us) / US_PER_S,
            "error": self.error,
            "nodes": msgspec.to_builtins(self.nodes),
        }

    def ended(self, status: UpdateStatus, error: str = "", code: str = "") -> UpdateRun:
        """Return the run with its result. The nodes that have no result yet are canceled."""
        nodes = []
        for node in self.nodes:
            if node.status.is_result:
                nodes.append(node)
                continue
            why = f"the run ended while the node was {node.status.lower()}"
            nodes.append(replace(node, status=NodeUpdateStatus.CANCELED, error=why))
        return replace(self, nodes=tuple(nodes), status=status, error=error, code=code)

    def interrupted(self) -> UpdateRun:
        """Return the run as it is once its task was cancelled or its process has died."""
        return self.ended(UpdateStatus.CANCELED, "the update was interrupted, and may have left a node paused or down")


def read(data: HostData) -> list[UpdateRun]:
    """Return the runs, oldest first. Raises Unreadable."""
    return _runs_in(data.changes())


def begin(data: HostData, nodes: Sequence[str]) -> UpdateRun:
    """Record a new run of this process, and return it. Raises Failure REFUSED if another one is in progress."""
    now = wall_clock_us()
    run = UpdateRun(
        id=str(uuid.uuid4()),
        machine=socket.gethostname(),
        pid=os.getpid(),
        process_started=start_time(os.getpid()),
        started_us=now,
        changed_us=now,
        nodes=tuple(NodeUpdate(name, NodeUpdateStatus.WAITING, now) for name in nodes),
    )
    with data.changing() as changes:
        earlier = _runs_in(changes)
        for other in earlier:
            if other.status is UpdateStatus.RUNNING:
                text = f"another update is in progress (pid {other.pid})"
                raise Failure(Exit.REFUSED, text, "wait until it ends", code="busy")
        changes[_KEY] = msgspec.to_builtins([*earlier, run][-MAX_RUNS:])
    return run


def store(data: HostData, run: UpdateRun) -> None:
    """Replace the record of a run. Raises Unreadable."""
    with data.changing() as changes:
        changes[_KEY] = msgspec.to_builtins([run if known.id == run.id else known for known in _runs_in(changes)])


def _runs_in(changes: Windows) -> list[UpdateRun]:
    runs = []
    for entry in changes.get(_KEY, ()):
        run = upgrades.load(UpdateRun, json.dumps(entry).encode())
        is_abandoned = run.status is UpdateStatus.RUNNING and start_time(run.pid) != run.process_started
        runs.append(run.interrupted() if is_abandoned else run)
    return runs
