"""Relaxes the policies that assume that failures are rare, for the random faults of a chaos run.

After a few faults they would quarantine a node or leave a VM Failed, as designed, and the run could test nothing more.
"""

import contextlib
from collections.abc import AsyncIterator, Sequence
from typing import Final

from model import operations as op
from model.cluster.properties import Properties, failover_threshold
from model.errors import Exit, Failure
from model.scenario.actions import Submit
from runs.recording.recorder import Recorder
from runs.recording.schedule import FaultSchedule

from .lab import ChaosCluster

RELAXED_FAILOVERS: Final = 20
"""Enough for a few rounds of faults. A VM that can start nowhere is still given up on soon."""


def relaxed_values(properties: Properties, nodes: int) -> dict[str, int]:
    """Return the properties that a cluster of `nodes` needs changed."""
    values = {}
    if failover_threshold(properties, nodes) < RELAXED_FAILOVERS:
        values["failover_threshold"] = RELAXED_FAILOVERS
    if properties.quarantine_threshold:
        values["quarantine_threshold"] = 0
    return values


@contextlib.asynccontextmanager
async def relaxed(clusters: Sequence[ChaosCluster], recorder: Recorder, schedule: FaultSchedule) -> AsyncIterator[None]:
    """Set the `relaxed_values` in each healthy cluster, hosts first, and restore them afterwards. Raises Failure."""

    async def restore(cluster: ChaosCluster, values: dict[str, int], wanted: dict[str, int]) -> None:
        try:
            current = (await cluster.state()).cluster.properties
            # An operator's change during the run stays.
            if untouched := {name: value for name, value in values.items() if getattr(current, name) == wanted[name]}:
                await _set(cluster, untouched)
        except Failure as error:
            problem = f"the thresholds of {cluster.definition.name} were not restored ({error.text})"
            recorder.note(f"{problem}; run `hvc heal --all`")

    async with contextlib.AsyncExitStack() as stack:
        for number, cluster in enumerate(clusters):
            properties = (await cluster.state()).cluster.properties
            wanted = relaxed_values(properties, len(cluster.definition.nodes))
            if not wanted:
                continue
            original = {name: getattr(properties, name) for name in wanted}
            change = f"setting {_assignments(wanted)} in {cluster.definition.name} until the end"
            recorder.say(f"{change} (it had {_assignments(original)})")
            stack.push_async_callback(restore, cluster, original, wanted)
            await _set(cluster, wanted)
            if number == 0:  # a step cannot change the properties of a guest cluster
                schedule.action(Submit(op.SetCluster(wanted), retry=True))
                stack.callback(schedule.action, Submit(op.SetCluster(original), retry=True))
        recorder.note("the failover threshold and quarantine were relaxed for the random faults")
        yield


async def _set(cluster: ChaosCluster, values: dict[str, int]) -> None:
    request = Submit(op.SetCluster(values), retry=True)
    injection = await cluster.perform(request)
    if refusal := injection.why_no_effect(request):
        raise Failure(Exit.REFUSED, f"cannot set {_assignments(values)}: {refusal}", "see `hvc status`")


def _assignments(values: dict[str, int]) -> str:
    return " ".join(f"{name}={value}" for name, value in values.items())
