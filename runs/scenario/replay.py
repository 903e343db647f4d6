"""Fits a scenario's `[verdict]` to the lab in which it is about to run. Performs no I/O."""

from model.cluster.definition import ClusterDefinition
from model.formats.wording import listed
from model.lab.scenario_file import Scenario
from model.scenario.criteria import Criteria
from model.values import replace


def criteria_for(scenario: Scenario, lab: ClusterDefinition, *, in_recorded_lab: bool) -> Criteria | None:
    """Return the criteria for a run, or None if the scenario's own expectations say which outages are right.

    `in_recorded_lab` is False for a new lab, which a script of `docker` commands would not find.
    """
    criteria = scenario.criteria
    if criteria is None:
        has_expectations = any(step.expect is not None for step in scenario.steps)
        return None if has_expectations or scenario.timed else Criteria()
    criteria = criteria.at_time_scale(lab.properties.time_scale)
    missing = []
    if without_image := [vm for vm in criteria.images if vm not in lab.real_vms]:
        missing.append(f"the image of {listed(without_image)}")
    if criteria.containers and criteria.watch and criteria.workload and not in_recorded_lab:
        missing.append("the recorded lab's containers")
    if not missing:
        return criteria
    commands = ", and so the commands" if criteria.commands else ""
    omitted = f"{' and '.join(missing)}{commands} (use `hvc run --running` in the recorded lab)"
    return replace(criteria, workload="", verify="", client="", omits=(omitted, *criteria.omits))
