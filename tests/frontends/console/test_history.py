"""The rows, outages and incidents of the timeline match what happened in the simulator."""

from typing import NamedTuple

import pytest

from frontends.api.live import playback
from frontends.api.live.playback import FactHistory
from frontends.console.state.history import history_of
from frontends.console.state.recordings import recorded
from model import operations as op
from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import US_PER_S
from model.history.bars import DownPhase, Outage
from model.history.facts import Fact, FactKind
from model.lab.lab_document import lab_of
from model.scenario.actions import Action, Submit
from model.scenario.faults import FreezeProcess, HealLinks, KillProcess, PartitionNodes, StartProcess, ThawProcess
from model.values import replace
from sim.faults.labs import Plan, random_plan
from sim.faults.schedule import ScheduledAction
from sim.scenario.cluster import simulated_lab
from tests.conftest import amount
from tests.frontends.console.histories import load, played

FAULT_US = 40 * US_PER_S
HOST = "HyperV-1"
"""The host of D1."""


class Run(NamedTuple):
    """The facts and faults of a simulation."""

    definition: ClusterDefinition
    facts: tuple[Fact, ...]
    performed: list[ScheduledAction]


def simulate(profile: str, end_s: int, *faults: tuple[int, Action]) -> Run:
    """Run three hosts with one VM each. Each fault is injected the given number of seconds after FAULT_US."""
    definition = Plan(nodes=3, vms=3, profile=profile).definition()
    groups = tuple(
        replace(group, owner=node.id) for group, node in zip(definition.groups, definition.nodes, strict=True)
    )
    lab = simulated_lab(lab_of(replace(definition, groups=groups)), 1, requests_every_s=30, cluster_id="timeline")
    lab.start()
    performed = []
    for after_s, fault in faults:
        lab.run_until(FAULT_US + after_s * US_PER_S)
        performed.append(ScheduledAction(lab.now, lab.inject(fault)))
    lab.run_until(FAULT_US + end_s * US_PER_S)
    return Run(definition, lab.facts(), performed)


def log_of(run: Run, *, observed: bool = True) -> FactHistory:
    """Return the facts of a run. Unless it was `observed`, they do not show when a process stopped."""
    return FactHistory(run.definition, recorded(run.definition, run.facts, run.performed if observed else ()))


def outages(fact_log: FactHistory, vm: str) -> list[Outage]:
    """Return all outages of a VM."""
    end_us = fact_log.facts[-1].wall_us
    return history_of(fact_log).rows[f"group {vm}"].outages(0, end_us, end_us)


@pytest.fixture(scope="module")
def killed() -> Run:
    """A run in which the host of D1 dies, on a version that waits four minutes for it."""
    return simulate("ws2022", 300, (0, KillProcess(HOST)))


def test_downtime_runs_from_the_kill_to_the_boot_and_is_split_by_phase(killed: Run) -> None:
    fact_log = log_of(killed)
    (outage,) = outages(fact_log, "D1")
    booted_us = max(fact.at for fact in killed.facts if fact.kind is FactKind.VM_ONLINE)
    assert (outage.start_us, outage.end_us, outage.length_us) == (FAULT_US, booted_us, booted_us - FAULT_US)
    timing = killed.definition.timing()
    assert outage.phases[DownPhase.DETECTION] == pytest.approx(timing.detection, abs=timing.delay)
    assert outage.phases[DownPhase.RESILIENCY] == pytest.approx(240 * US_PER_S, abs=2 * timing.delay)
    assert outage.phases[DownPhase.START] >= timing.of_ms(killed.definition.groups[0].vm.boot_delay_ms)
    (incident,) = history_of(fact_log).incidents
    assert (incident.title, incident.rows) == (f"{HOST} stopped", {"cluster Quorum", f"node {HOST}", "group D1"})


def test_unobserved_kill_counts_as_downtime_from_its_detection(killed: Run) -> None:
    """The console may start after the failure. The four minutes in which the VM was Unmonitored still count."""
    (seen,), (unseen,) = outages(log_of(killed), "D1"), outages(log_of(killed, observed=False), "D1")
    assert DownPhase.DETECTION not in unseen.phases
    assert (unseen.end_us, unseen.phases[DownPhase.RESILIENCY]) == (seen.end_us, seen.phases[DownPhase.RESILIENCY])


def test_vm_on_an_isolated_but_running_host_has_no_downtime() -> None:
    run = simulate("ws2022", 90, (0, PartitionNodes(side=(HOST,))), (60, HealLinks()))
    fact_log = log_of(run)
    labels = [bar.state.label for bar in history_of(fact_log).rows["group D1"].bars]
    assert labels[-3:] == [f"on {HOST}", f"Unmonitored on {HOST}", f"on {HOST}"]
    assert outages(fact_log, "D1") == []


def test_short_freeze_is_downtime_without_a_move() -> None:
    run = simulate("ws2012r2", 10, (0, FreezeProcess(HOST)), (2, ThawProcess(HOST)))
    assert [outage.phases for outage in outages(log_of(run), "D1")] == [{DownPhase.DETECTION: 2 * US_PER_S}]


def test_array_outage_is_one_incident_and_a_later_drain_is_another() -> None:
    faults = (0, KillProcess("san")), (40, StartProcess("san")), (120, Submit(op.Pause(HOST, drain=True)))
    fact_log = log_of(simulate("ws2022", 150, *faults))
    assert [incident.title for incident in history_of(fact_log).incidents] == ["SAN array failed", f"{HOST} paused"]
    stall, migration = outages(fact_log, "D1")
    assert stall.phases[DownPhase.STORAGE] == pytest.approx(40 * US_PER_S, rel=0.1)
    assert 0 < migration.length_us < US_PER_S


@pytest.mark.search
@pytest.mark.parametrize("seed", range(amount(2, 40)))
def test_after_random_faults_every_move_is_in_an_incident_and_every_outage_has_ended(seed: int) -> None:
    lab, fact_log = played(random_plan(seed, replace(Plan(), minutes=1.0)), seed)
    history, scene = history_of(fact_log), fact_log.after(len(fact_log.facts))
    for fact in lab.facts:
        row = history.rows.get(f"group {fact.get('group')}")
        if fact.kind is FactKind.GROUP_ASSIGNED and row and row.ready_us is not None and row.ready_us < fact.at:
            assert any(
                incident.start_us <= fact.at <= incident.end_us and row.key in incident.rows
                for incident in history.incidents
            )
    for name, view in scene["groups"].items():
        state = history.rows[f"group {name}"].bars[-1].state
        assert (state.host, state.phase is None) == (view["owner"], view["state"] == "Online"), name


def test_history_of_a_limited_fact_log_forgets_old_bars(monkeypatch: pytest.MonkeyPatch, killed: Run) -> None:
    """A history that starts after facts were dropped, and one that was kept up to date, end in the same states."""
    monkeypatch.setattr(playback, "KEYFRAME", 5)
    whole, followed = log_of(killed), FactHistory(killed.definition, limit=5)
    for fact in whole.facts:
        followed.extend([fact])
        history_of(followed)
    full, kept, late = (
        history_of(log) for log in (whole, followed, FactHistory(whole.definition, whole.facts, limit=5))
    )
    assert len(kept.rows["group D2"].bars) == 1 < len(full.rows["group D2"].bars)
    for key in ("group D1", "group D2", f"node {HOST}"):
        assert kept.rows[key].bars[-1].state == late.rows[key].bars[-1].state == full.rows[key].bars[-1].state


def test_failover_in_a_real_log_is_an_incident() -> None:
    history = history_of(load("owner-dies-disks-taken").fact_log)
    assert {"node HV-12", "group Billing"} <= history.incidents[0].rows
    hosts = [bar.state.host for bar in history.rows["group Billing"].bars]
    assert (hosts[0], hosts[-1]) == ("HV-12", "HV-11")
