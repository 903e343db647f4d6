"""Builds the lab configuration for a scenario, and rejects scenarios that only the simulator can run."""

from collections.abc import Iterator, Sequence
from itertools import chain, cycle
from typing import Final

from model.errors import Exit, Failure
from model.lab.embedded import at_time_scale
from model.lab.lab import LAB_TIME_SCALE, Lab
from model.lab.scenario_file import Scenario
from model.scenario.actions import describe_action, name_of
from model.scenario.faults import Fault, KillProcess, StartProcess
from model.scenario.targets import ARRAY, ORCHESTRATOR
from model.storage.scsi import Transport
from model.values import replace

KILLS_ORCHESTRATOR: Final = KillProcess(ORCHESTRATOR).category
CUTS_POWER: Final = KillProcess(ARRAY, lose_cache=True).category
"""This fault needs an array with a volatile write cache."""
LUN_BYTES: Final = 16 << 20
"""The minimum size of a LUN on real processes, where clients write for longer than in the simulator."""
SYSTEM_BYTES: Final = 64 << 20
"""The minimum size of a guest node's LUN. The node appends to the disk every time it saves its state."""


def lab_for(scenario: Scenario, transports: Sequence[Transport] = (), time_scale: float = LAB_TIME_SCALE) -> Lab:
    """Return the scenario's lab as real processes run it: at `time_scale`, and on free ports.

    `transports`, if given, are assigned to the hosts round-robin.
    """
    lab = scenario.lab
    kinds = cycle(transports)
    nodes = tuple(replace(node, transports=(next(kinds),)) for node in lab.nodes) if transports else lab.nodes
    lab = replace(
        lab,
        nodes=nodes,
        write_cache=CUTS_POWER in fault_categories(scenario),
        nested=tuple(map(_temporary, lab.nested)),
    )
    return at_time_scale(_temporary(lab), time_scale)


def _temporary(lab: Lab) -> Lab:
    """Return one cluster with free ports, so that it can run next to the same lab, and with room for its clients."""
    guest_nodes = {node.name for nested in lab.nested for node in nested.nodes}
    minimum = {vm.role.disk.lun: SYSTEM_BYTES for vm in lab.vms if vm.name in guest_nodes}
    return replace(
        lab,
        luns=tuple(replace(lun, size_bytes=max(lun.size_bytes, minimum.get(lun.id, LUN_BYTES))) for lun in lab.luns),
        vms=tuple(replace(vm, port=0, publish=()) for vm in lab.vms),
        floating_addresses=tuple(replace(floating, publish=()) for floating in lab.floating_addresses),
        bus_ports=(),
        san_ports=(0,) * len(lab.san_ports),
        metrics_port=0,
        witness_port=0,
        portal=lab.portal and replace(lab.portal, port=0),
    )


def fault_categories(scenario: Scenario) -> frozenset[str]:
    return frozenset(step.action.category for step in scenario.steps if isinstance(step.action, Fault))


def require_real(*scenarios: Scenario, in_containers: bool = False) -> None:
    """Raise Failure (USAGE) listing everything in the scenarios that processes, or containers, do not support."""
    found = [line for scenario in scenarios for line in _simulated(scenario)]
    if found:
        text = "\n".join(["only the simulator can do this; nothing was started", *found])
        raise Failure(Exit.USAGE, text, "run it with `hvc sim run FILE`")
    if in_containers and (found := list(chain.from_iterable(map(_start_modes, scenarios)))):
        text = "\n".join(["a container starts only in the normal mode; nothing was started", *found])
        raise Failure(Exit.USAGE, text, "run it without --compose")


def _start_modes(scenario: Scenario) -> Iterator[str]:
    for number, step in enumerate(scenario.steps, 1):
        if isinstance(step.action, StartProcess) and step.action != StartProcess(step.action.target):
            yield f"{scenario.name}: step {number}: `{describe_action(step.action)}`"


def require_no_own_lab(scenario: Scenario) -> None:
    """Raise Failure (USAGE) if a step works only in a lab that was started for the scenario."""
    for step in scenario.steps:
        if step.action is not None and step.action.category in (KILLS_ORCHESTRATOR, CUTS_POWER):
            text = f"{scenario.name}: `{describe_action(step.action)}` needs a lab that was started for it"
            raise Failure(Exit.USAGE, text, "run it without --running")


def _simulated(scenario: Scenario) -> Iterator[str]:
    if not scenario.lab.paths:
        yield f"{scenario.name}: [lab]: `paths` is 0; a real array always has a port"
    for number, step in enumerate(scenario.steps, 1):
        if scenario.lab.nested and step.action == KillProcess(ORCHESTRATOR):
            yield (
                f"{scenario.name}: step {number}: `kill orchestrator`: a lab with guests cannot outlive its "
                "orchestrator"
            )
        if isinstance(step.action, Fault) and step.action.SIMULATED_ONLY:
            kind = step.action.kind
            yield f"{scenario.name}: step {number}: `{name_of(kind)}`: {kind.SIMULATED_ONLY}"
