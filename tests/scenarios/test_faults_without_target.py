"""A fault that has nothing to act on fails its step in both worlds. One that a world lacks is refused at the start."""

from pathlib import Path

import pytest

from model.errors import Exit, Failure
from model.lab.scenario_file import Scenario, parse
from orchestrator.scenario import run as on_processes
from runs.verdict.check import FAILED
from runs.verdict.conduct import EXPECTED
from sim.scenario.run import require_simulated, run

WITHOUT_TARGET = (
    '{ do = "hang_monitor", target = "HyperV-1" }',
    '{ do = "wipe", target = "HyperV-1" }',
    '{ do = "kill", target = "HyperV-1" }, { do = "break_vm", target = "D1" }',
    '{ do = "offline", name = "D1", retry = true }, { do = "power_cut", vms = ["D1"] }',
)


def scenario(steps: str) -> Scenario:
    return parse("test", f'why = "a test"\nlab = {{ nodes = 3, vms = 2, owners = [1, 2] }}\nstep = [{steps}]')


@pytest.mark.parametrize("steps", WITHOUT_TARGET)
def test_step_fails_in_the_simulator_and_no_other_vm_is_blamed(steps: str) -> None:
    verdict = run(scenario(steps), with_verdict=True).verdict
    assert verdict is not None
    assert EXPECTED in [check.name for check in verdict.checks if check.outcome is FAILED]
    assert not any("D2" in check.text for check in verdict.problems)


@pytest.mark.system
@pytest.mark.parametrize("steps", WITHOUT_TARGET)
async def test_step_fails_on_processes(steps: str, tmp_path: Path) -> None:
    verdict = (await on_processes.run(scenario(steps), tmp_path)).verdict
    assert EXPECTED in [check.name for check in verdict.checks if check.outcome is FAILED]


@pytest.mark.parametrize(
    "step", ['do = "kill", target = "switch"', 'do = "freeze", target = "san"', 'do = "kill_app", vms = ["D1"]']
)
def test_fault_that_the_simulator_lacks_is_refused_before_the_run(step: str) -> None:
    with pytest.raises(Failure, match="test: step 1") as raised:
        require_simulated(scenario(f"{{ {step} }}"))
    assert raised.value.status is Exit.USAGE
