"""A VM of a running lab keeps the processor features of the host on which it booted."""

import pytest

from analysis.assess.engine import assess
from analysis.assess.replay import scenario_of
from analysis.assess.simulation import simulate
from analysis.assess.start_state import StartState
from sim.scenario.run import run
from tests.analysis.assess.designs import SHARE, case, design


@pytest.mark.parametrize(("migrated", "survives"), [(("V1", "V2"), True), (("V1",), False), (("V2",), False)])
def test_drain_to_an_older_host_works_only_if_every_vm_booted_there(migrated: tuple[str, ...], survives: bool) -> None:
    lab = design(["", "processor_generation = 2"], ['owner = "H2"'] * 2, SHARE)
    booted_on = tuple((name, "H1") for name in migrated)
    start = StartState((), "H1", running=frozenset({"V1", "V2"}), booted_on=booted_on)
    (assessed,) = assess(lab, [case("drain H2")], start=start).results
    (simulated,) = simulate(lab, [case("drain H2")], start=start).results
    assert (assessed.survives, simulated.survives) == (survives, survives)
    assert run(scenario_of(lab, simulated, start)).problem == ""
