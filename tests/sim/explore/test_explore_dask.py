"""`hvc sim explore --dask`: a real Dask cluster with two workers gives the same report as local processes."""

import os
import signal
from collections.abc import Iterator

import pytest

from frontends import cli
from model.values import replace
from sim.explore.campaign import Campaign, CampaignReport, Pool, explore
from sim.faults.labs import Plan

distributed = pytest.importorskip("distributed", reason="the extra `dask` is not installed")

CAMPAIGN = Campaign(Plan(nodes=2, vms=1, minutes=0.5, fault_every_s=8), random_lab=False, first=1, count=6)

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    """Start a scheduler and two worker processes on free loopback ports."""
    cluster = distributed.LocalCluster(
        n_workers=2, threads_per_worker=1, processes=True, host="127.0.0.1", dashboard_address=None, protocol="tcp"
    )
    with cluster:
        yield cluster.scheduler_address


def test_dask_cluster_gives_same_report_as_local_pool(address: str) -> None:
    from sim.explore.dask_workers import DaskCluster

    def ignore_progress(_: CampaignReport, __: str) -> None:
        """Discard progress reports."""

    remote = explore(CAMPAIGN, DaskCluster(address), None, ignore_progress)
    local = explore(CAMPAIGN, Pool(1), None, ignore_progress)
    assert remote.coverage.as_json() == local.coverage.as_json()
    for seed in CAMPAIGN.seeds():
        assert replace(remote.done[seed], cpu_s=0.0) == replace(local.done[seed], cpu_s=0.0)


def test_killed_worker_loses_and_duplicates_no_seed(address: str) -> None:
    """The other worker reruns its seeds, including finished ones that were not yet collected."""
    from sim.explore.dask_workers import DaskCluster

    with distributed.Client(address, set_as_default=False) as client:
        victim = next(iter(client.run(os.getpid).values()))
    reported: list[int] = []

    def kill_after_three(report: CampaignReport, message: str) -> None:
        reported.append(next(reversed(report.done)))
        if len(reported) == 3:
            os.kill(victim, signal.SIGKILL)

    wanted = replace(CAMPAIGN, count=40)
    report = explore(wanted, DaskCluster(address), None, kill_after_three)
    assert sorted(reported) == sorted(report.done) == list(wanted.seeds())
    assert report.broken == []


def test_campaign_rejects_worker_with_different_version(address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its results would be attributed to code that it never ran."""
    from sim.explore import dask_workers

    monkeypatch.setattr(dask_workers, "source_hash", lambda **_: "newer")
    with pytest.raises(ValueError, match="has another version of hvcluster"):
        explore(CAMPAIGN, dask_workers.DaskCluster(address), None, lambda *_: None)


def test_unreachable_scheduler_is_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.run(["sim", "explore", "--seeds", "1", "--dask", "tcp://127.0.0.1:9", "--nodes", "1", "--vms", "0"]) == 2
    assert "cannot reach a Dask scheduler at tcp://127.0.0.1:9" in capsys.readouterr().err
