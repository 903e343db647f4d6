"""The claim on a lab whose nodes store it, as in containers, between runs that cannot see each other's pids."""

import asyncio
from pathlib import Path
from typing import cast

import pytest

from model.errors import Failure
from model.links.table import AttackChange, AttackChangeKind, LinkTable
from model.values import replace
from orchestrator.driver import attack_owner
from orchestrator.driver.driver import Driver
from orchestrator.operate.done import no_progress
from orchestrator.operate.faults import injection
from orchestrator.operate.faults.attack_claim import AttackClaim
from runtime.process.link_store import LinkStore
from tests.orchestrator.driver.recording_driver import RecordingDriver

KILL = AttackChange(AttackChangeKind.PROCESS, "kill A1", repair='{"do": "start", "target": "A1"}')
THRESHOLD = AttackChange(AttackChangeKind.PROPERTY, "failover_threshold", "GUESTS", 2)


@pytest.fixture
def lab(monkeypatch: pytest.MonkeyPatch) -> RecordingDriver:
    monkeypatch.setattr(attack_owner, "is_visible", lambda _record: False)
    return RecordingDriver(monkeypatch)


async def acquired(lab: RecordingDriver) -> AttackClaim:
    lab.link_store = LinkStore()  # a new command knows nothing
    claim = AttackClaim(cast("Driver", lab), "hvc chaos")
    await claim.acquire(no_progress)
    return claim


async def test_run_that_renews_its_lease_keeps_a_second_out(
    lab: RecordingDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(attack_owner, "RENEW_S", 0.05)
    renewing = asyncio.create_task((await acquired(lab)).keep_renewing())
    with pytest.raises(Failure, match="is attacking"):
        await acquired(lab)
    renewing.cancel()


async def test_expired_claim_passes_on_with_its_changes(lab: RecordingDriver, monkeypatch: pytest.MonkeyPatch) -> None:
    first = await acquired(lab)
    for change in (THRESHOLD, replace(THRESHOLD, original=1000), KILL):
        await first.record(change)
    lab.dead = {"A1"}
    await injection.cut(cast("Driver", lab), "B", ["network"])
    monkeypatch.setattr(attack_owner, "LEASE_S", 0.0)
    assert (await acquired(lab)).inherited == (THRESHOLD, KILL)
    assert lab.faults_at("B") == {"network cut"}
    with pytest.raises(Failure, match="lost its claim"):
        await first.record(KILL)


def test_restart_of_a_lab_keeps_the_record_of_its_thresholds(tmp_path: Path) -> None:
    store = LinkStore(tmp_path)
    record = replace(attack_owner.new_record("hvc chaos"), changes=(KILL, THRESHOLD))
    store.offer(LinkTable(1, attack=record))
    store.reset()
    assert store.read().attack == replace(record, changes=(THRESHOLD,), has_ended=True)
