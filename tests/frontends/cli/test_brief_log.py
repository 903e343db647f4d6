"""The main events, which containers print and the console lists."""

import pytest

from frontends.console.state.recordings import recorded
from model import operations as op
from model.cluster.vocabulary import US_PER_S
from model.history.events import EventList
from model.history.outages import Outages
from model.lab import lab_file
from model.scenario.actions import Submit
from model.scenario.faults import CutLinks, Fault, KillProcess, StartProcess
from sim.scenario.cluster import simulated_lab
from tests.repo.tree import ROOT


def lines_after(*faults: Fault | Submit) -> list[str]:
    """Return the log of the default project for faults that are 15 s apart."""
    simulation = simulated_lab(lab_file.load(ROOT / "compose" / "lab.toml"), requests_every_s=5)
    definition = simulation.hosts.world.definition
    simulation.start()
    simulation.run_until(10 * US_PER_S)
    for number, fault in enumerate(faults, 1):
        simulation.inject(fault)
        simulation.run_until((10 + 15 * number) * US_PER_S)
    events, outages = EventList(definition), Outages(definition)
    for fact in recorded(definition, simulation.facts(), []):
        events.add(fact, outages.apply(fact))
    return [event.text for event in events.events if event.fact.wall_us >= 10 * US_PER_S]


@pytest.mark.parametrize(
    ("fault", "cause"),
    [(KillProcess("HyperV-1"), "HyperV-1 is unreachable"), (CutLinks("HyperV-1", ("array",)), "to the array is down")],
)
def test_failover_has_its_cause_and_effect_in_a_few_lines(fault: Fault, cause: str) -> None:
    lines = lines_after(fault)
    assert len(lines) <= 10, lines
    assert cause in lines[0]
    assert sum(line.startswith("D1 is no longer served") for line in lines) == 1
    assert lines[-2] == "D1 failed over from HyperV-1 to HyperV-2"
    assert lines[-1] == "D1 is served again: according to the nodes; no client has checked it"


def test_dead_array_stops_the_vm_and_the_retries_for_the_witness_are_counted() -> None:
    lines = lines_after(KillProcess("san"))
    assert len(lines) <= 12, lines
    assert any(line.startswith("D1 is no longer served: HyperV-1 cannot reach its disk") for line in lines)
    (retries,) = (line for line in lines if "did not get the witness" in line)
    assert " times since then)" in retries
    assert not any("served again" in line for line in lines)


def test_vm_is_served_again_when_the_array_returns() -> None:
    assert sum("is served again" in line for line in lines_after(KillProcess("san"), StartProcess("san"))) == 1


def test_dead_broker_is_a_network_that_is_down_and_no_outage() -> None:
    lines = lines_after(KillProcess("bus-A"))
    assert any(line.startswith("Cluster Network A is down") for line in lines)
    assert not any("D1" in line for line in lines)


def test_live_migration_is_neither_a_failover_nor_an_outage() -> None:
    lines = lines_after(Submit(op.Move("D1", "HyperV-3")))
    assert "D1 moved from HyperV-1 to HyperV-3" in lines
    assert not any("served" in line for line in lines)


def test_renamed_vm_is_neither_removed_nor_created() -> None:
    lines = lines_after(Submit(op.Offline("D1", "group")), Submit(op.RenameVm("D1", "Shop")))
    assert "D1 was renamed: an operator renamed it to Shop" in lines
    assert not any("removed" in line or "created" in line for line in lines)
