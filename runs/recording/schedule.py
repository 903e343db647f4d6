"""Collects the faults of a run as the steps of a scenario, so that it can be replayed."""

from collections.abc import Sequence

from model.cluster.definition import ClusterDefinition
from model.cluster.settings import AVAILABLE_STORAGE, CORE_GROUP
from model.operations import Ref
from model.scenario.actions import Action, Submit, describe_action
from model.scenario.faults import BreakVm, GuestFault
from model.scenario.guest_aims import AIMS
from model.scenario.scenario import Expectation, ScenarioStep, accepting_any_reply
from model.values import replace
from runs.clock import Clock

from .groups import guest_node_names


class FaultSchedule:
    """The steps so far. A scenario's times are at Windows Server's speed, so real times are divided by the scale.

    `omitted` describes what has happened but has no step.
    """

    def __init__(self, clusters: Sequence[ClusterDefinition], clock: Clock) -> None:
        self.steps: list[ScenarioStep] = []
        self.omitted: list[str] = []
        self._clock = clock
        self._time_scale = clusters[0].properties.time_scale
        self._guest_nodes = guest_node_names(clusters)
        self._groups: set[str] = set()
        for cluster in clusters:
            self._groups.update(group.name for group in cluster.groups)
            for group in cluster.groups:
                self._groups.update(resource.name for resource in group.resources)
            if cluster.file_witness is not None:  # a step brings it online like a group
                self._groups.add(cluster.file_witness.resource_name)
        self._volumes = {volume.name for volume in clusters[0].volumes}
        self._caught_up_s = clock.now_s()

    def action(self, action: Action) -> None:
        """Add a step, unless it names a group or volume that the lab did not have at the start."""
        volumes = action.names(Ref.VOLUME) if isinstance(action, Submit) else []
        if self._groups.issuperset(_groups_in(action)) and self._volumes.issuperset(volumes):
            self.steps.append(accepting_any_reply(ScenarioStep(action)))
        else:
            self.omitted.append(f"the step '{describe_action(action)}', whose target was added or renamed")

    def wait(self, real_s: float) -> None:
        steps = self.steps
        if not steps or steps[-1].expect is not None:
            steps.append(ScenarioStep())
        steps[-1] = replace(steps[-1], wait_s=round(steps[-1].wait_s + real_s / self._time_scale, 1))

    def catch_up(self) -> None:
        """Add a wait for the time since the last call."""
        now_s = self._clock.now_s()
        self.wait(now_s - self._caught_up_s)
        self._caught_up_s = now_s

    def expect(self, real_s: float, *, healthy: bool = False, served: tuple[str, ...] = ()) -> None:
        """Add an expectation. A guest node has no clients of its own, so it only has to be online."""
        online = tuple(vm for vm in served if vm in self._guest_nodes)
        served = tuple(vm for vm in served if vm in self._groups and vm not in online)
        if not (healthy or online or served):
            return
        expectation = Expectation(round(real_s / self._time_scale, 1), healthy=healthy, online=online, served=served)
        self.steps.append(ScenarioStep(expect=expectation))


def _groups_in(action: Action) -> Sequence[str]:
    if isinstance(action, Submit):
        names = action.names(Ref.VM, Ref.GROUP, Ref.ANY_GROUP, Ref.GROUP_OR_RESOURCE)
        return [name for name in names if name not in (CORE_GROUP, AVAILABLE_STORAGE)]
    if isinstance(action, GuestFault):
        return [vm for vm in action.vms if vm not in AIMS]
    return [action.target] if isinstance(action, BreakVm) else []
