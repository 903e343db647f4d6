"""A running lab that already has a fault is assessed, even if its cluster never comes to rest."""

import pytest

from analysis.assess.engine import assess
from analysis.assess.result import Verdict
from analysis.assess.start_state import StartState
from model import operations as op
from model.lab.lab import Lab
from model.scenario.actions import Submit
from model.scenario.faults import CutLinks, KillProcess
from tests.analysis.assess.designs import DISK, case, design

DISK_ONLY = (Submit(op.SetQuorum("disk-only")),)
WITHOUT_PEERS = (CutLinks("H1", ("peers",)),)


def verdict_of(lab: Lab, failure: str, start: StartState) -> Verdict:
    return assess(lab, [case(failure)], start=start).results[0].verdict


def test_last_node_may_lose_quorum_long_after_the_only_voting_disk_has_gone() -> None:
    lab = design([""] * 4, ['owner = "H1"'], DISK)
    start = StartState(DISK_ONLY, "H4", (KillProcess("bus-A"),))
    assert verdict_of(lab, "witness Disk Witness", start) is Verdict.FAILS


def test_host_without_weight_takes_over_with_disk_only_quorum() -> None:
    lab = design(["", "weight = 0"], ['owner = "H1"'], DISK)
    assert verdict_of(lab, "host H1", StartState(DISK_ONLY, "H1")) is Verdict.SURVIVES


def test_endless_attempts_to_hand_over_the_lead_are_not_awaited() -> None:
    lab = design(["", ""], ['owner = "H1"'], DISK, profile="ws2022")
    assert verdict_of(lab, "drain H1", StartState(DISK_ONLY, "H1", WITHOUT_PEERS)) is Verdict.FAILS


@pytest.mark.search
def test_leader_that_can_commit_nothing_is_not_awaited() -> None:
    hosts = ['site = "East"'] * 2 + ['site = "West"'] * 2
    lab = design(hosts, ['owner = "H3"'], DISK, '[san]\nsites = ["East"]', profile="ws2016")
    assert verdict_of(lab, "link East-West", StartState((), "H1", WITHOUT_PEERS)) is Verdict.FAILS
