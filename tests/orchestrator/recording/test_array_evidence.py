"""Two writers are found also on a LUN that its disk or volume has left before the end of the run."""

import contextlib
from collections.abc import AsyncIterator
from unittest.mock import Mock

import pytest

from hvcluster.v1 import san_pb2
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import FencingToken, LunId, NodeId, ReservationKey
from model.formats.junit import JunitOutcome
from model.history.invariants import ExecutedCommand
from model.values import replace
from orchestrator.recording.array_evidence import ArrayEvidence
from runs.verdict import records as rec
from runs.verdict.check import FAILED, PASSED
from runs.verdict.history import HistoryFile
from runs.verdict.writers import check_writers
from sim.faults.labs import Plan

OWN_LUN = Plan(2, 1).definition()
ON_VOLUME = Plan(2, 1, volumes=1, on_volumes=1).definition()
D1 = OWN_LUN.groups[0]
MOVED = replace(OWN_LUN, groups=(replace(D1, disk=replace(D1.disk, lun=LunId(99))),))
CHANGES = {
    "disk moved": (OWN_LUN, MOVED),
    "VM removed": (OWN_LUN, replace(OWN_LUN, groups=())),
    "volume removed": (ON_VOLUME, replace(ON_VOLUME, groups=(), volumes=())),
}
every_change = pytest.mark.parametrize(("before", "after"), CHANGES.values(), ids=CHANGES)


def turn_of(node: int, cluster: ClusterDefinition) -> tuple[ExecutedCommand, ExecutedCommand]:
    """Return a node's claim of D1's disk, and a write. Its fencing token is its number."""
    disk = cluster.groups[0].disk
    key = ReservationKey(FencingToken(node), NodeId(node)).encode()
    claim = ExecutedCommand(disk.lun, "COMPARE AND WRITE", f"hv{node}", key, disk.anchor)
    return claim, ExecutedCommand(disk.lun, "WRITE", f"hv{node}", key, disk.anchor + 1)


async def no_rows(_: int) -> AsyncIterator[list[san_pb2.SanJournalRow]]:
    chunks: list[list[san_pb2.SanJournalRow]] = []
    for chunk in chunks:
        yield chunk


async def outcome(
    before: ClusterDefinition,
    after: ClusterDefinition,
    earlier: tuple[ExecutedCommand, ...],
    later: tuple[ExecutedCommand, ...] = (),
) -> JunitOutcome:
    """Record and judge a run with these commands before and after a change of the cluster."""
    observer = Mock(driver=Mock(definition=before), journal_chunks=no_rows)
    with contextlib.closing(HistoryFile()) as history:
        evidence = ArrayEvidence([observer], history)
        history.add(rec.CommandsExecuted(earlier))
        observer.driver.definition = after
        await evidence.catch_up()
        history.add(rec.CommandsExecuted(later))
        await evidence.finish()
        return check_writers(history).outcome


@every_change
async def test_stale_write_fails_although_the_lun_is_unused_at_the_end(
    before: ClusterDefinition, after: ClusterDefinition
) -> None:
    failover = (*turn_of(1, before), *turn_of(2, before))
    _, stale_write = turn_of(1, before)
    assert await outcome(before, after, failover) is PASSED
    assert await outcome(before, after, (*failover, stale_write)) is FAILED


@every_change
async def test_released_lun_may_be_written_by_other_software(
    before: ClusterDefinition, after: ClusterDefinition
) -> None:
    foreign_write = ExecutedCommand(before.groups[0].disk.lun, "WRITE", "backup", None)
    assert await outcome(before, after, turn_of(1, before), later=(foreign_write,)) is PASSED
