"""Suspends the policies that assume that failures are rare, for the duration of a chaos run.

After a few faults they would quarantine a node or leave a VM Failed, as designed, and the run could test nothing more.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Sequence
from typing import Final

from model import operations as op
from model.errors import Failure
from model.scenario.actions import Submit
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.requests import send
from orchestrator.recording.recorder import RunRecorder
from orchestrator.recording.schedule import FaultSchedule
from orchestrator.scenario.cluster import ClusterUnderTest

SUSPENDED: Final = {"failover_threshold": 1000, "quarantine_threshold": 0}


@contextlib.asynccontextmanager
async def suspended(
    clusters: Sequence[tuple[ClusterUnderTest, Snapshot]], recorder: RunRecorder, schedule: FaultSchedule
) -> AsyncIterator[None]:
    """Set SUSPENDED in each healthy cluster, hosts first, and restore the values afterwards. Raises Failure."""

    async def restore(cluster: ClusterUnderTest, values: dict[str, int]) -> None:
        try:
            current = (await cluster.observer.poll_all()).properties
            # An operator's change during the run stays.
            if untouched := {
                name: value for name, value in values.items() if getattr(current, name) == SUSPENDED[name]
            }:
                await _set(cluster, untouched)
        except Failure as error:
            problem = f"the thresholds of {cluster.driver.definition.name} were not restored ({error.text})"
            recorder.note(f"{problem}; run `hvc heal --all`")

    async with contextlib.AsyncExitStack() as stack:
        for number, (cluster, snapshot) in enumerate(clusters):
            properties = snapshot.properties
            wanted = {name: value for name, value in SUSPENDED.items() if getattr(properties, name) != value}
            if not wanted:
                continue
            original = {name: getattr(properties, name) for name in wanted}
            change = f"setting {_assignments(wanted)} in {snapshot.definition.name} until the end"
            recorder.say(f"{change} (it had {_assignments(original)})")
            stack.push_async_callback(restore, cluster, original)
            await _set(cluster, wanted)
            if number == 0:  # a step cannot change the properties of a guest cluster
                schedule.action(Submit(op.SetCluster(wanted), retry=True))
                stack.callback(schedule.action, Submit(op.SetCluster(original), retry=True))
        recorder.note("the failover threshold and quarantine were suspended, so they were not tested")
        yield


async def _set(cluster: ClusterUnderTest, values: dict[str, int]) -> None:
    undo_log = cluster.injector.undo_log
    assert undo_log is not None, "the run has claimed the lab"
    operation = op.SetCluster(values)
    await undo_log.before(Submit(operation))
    await send(cluster.observer, operation)
    await undo_log.after(Submit(operation))


def _assignments(values: dict[str, int]) -> str:
    return " ".join(f"{name}={value}" for name, value in values.items())
