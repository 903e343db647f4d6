"""`hvc sim explore --dask`: a real Dask cluster of two workers gives the report that local processes give."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from dataclasses import replace

import pytest

from frontends import cli
from sim.explore.campaign import Campaign, CampaignReport, Pool, explore
from sim.faults.labs import Plan

distributed = pytest.importorskip("distributed", reason="the extra `dask` is not installed")

ASSIGNMENT = Campaign(Plan(nodes=2, vms=1, minutes=0.5, fault_every_s=8), random_lab=False, first=1, count=6)


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    """A scheduler and two worker processes on free ports of this machine."""
    cluster = distributed.LocalCluster(
        n_workers=2, threads_per_worker=1, processes=True, host="127.0.0.1", dashboard_address=None, protocol="tcp"
    )
    with cluster:
        yield cluster.scheduler_address


def test_a_dask_cluster_gives_the_same_report(address: str) -> None:
    """Scale out: who does the work leaves no trace in the result."""
    from sim.explore.dask_workers import DaskCluster

    def quietly(_: CampaignReport, __: str) -> None:
        """Nobody looks on."""

    far = explore(ASSIGNMENT, DaskCluster(address), None, quietly)
    near = explore(ASSIGNMENT, Pool(1), None, quietly)
    assert far.coverage.as_json() == near.coverage.as_json()
    for seed in ASSIGNMENT.seeds():
        assert replace(far.done[seed], cpu_s=0.0) == replace(near.done[seed], cpu_s=0.0)


def test_a_worker_that_is_killed_loses_no_seed_and_counts_none_twice(address: str) -> None:
    """Its seeds go to the other one, and so do those that it had finished and not yet handed over."""
    from sim.explore.dask_workers import DaskCluster

    with distributed.Client(address, set_as_default=False) as client:
        victim = next(iter(client.run(os.getpid).values()))
    told: list[int] = []

    def kill_after_three(report: CampaignReport, sentence: str) -> None:
        told.append(next(reversed(report.done)))
        if len(told) == 3:
            os.kill(victim, signal.SIGKILL)

    wanted = replace(ASSIGNMENT, count=40)
    report = explore(wanted, DaskCluster(address), None, kill_after_three)
    assert sorted(told) == sorted(report.done) == list(wanted.seeds())
    assert report.broken == []


def test_a_worker_with_other_sources_is_no_help(address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """What it found would be said of cores that it never ran."""
    from sim.explore import dask_workers

    monkeypatch.setattr(dask_workers, "source_hash", lambda **_: "newer")
    with pytest.raises(ValueError, match="has another version of hvcluster"):
        explore(ASSIGNMENT, dask_workers.DaskCluster(address), None, lambda *_: None)


def test_an_address_where_nobody_answers_is_said(capsys: pytest.CaptureFixture[str]) -> None:
    """Bad input: a usage error with the address in it, and soon."""
    assert cli.run(["sim", "explore", "--seeds", "1", "--dask", "tcp://127.0.0.1:9", "--nodes", "1", "--vms", "0"]) == 2
    assert "cannot reach a Dask scheduler at tcp://127.0.0.1:9" in capsys.readouterr().err
