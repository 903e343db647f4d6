"""The steps that a run saves must be valid for the lab as it was at the start."""

from model.lab.scenario_file import parse
from model.scenario.faults import BreakVm
from orchestrator.waiting import RealClock
from runs.recording.schedule import FaultSchedule


def test_vm_that_was_added_during_the_run_is_left_out_and_named() -> None:
    lab = parse("test", 'why = "a test"\nlab = { vms = 1 }\nstep = [{ wait_s = 1 }]').definition
    schedule = FaultSchedule([lab], RealClock())
    schedule.action(BreakVm("D1"))
    schedule.action(BreakVm("Added"))
    schedule.expect(10, served=("D1", "Added"))
    fault, check = schedule.steps
    assert fault.action == BreakVm("D1")
    assert check.expect is not None
    assert check.expect.served == ("D1",)
    assert ["Added" in text for text in schedule.omitted] == [True]
