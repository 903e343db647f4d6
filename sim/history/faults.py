"""Lists the faults that show in the state of a simulated cluster, as the watcher of a running lab does."""

from collections.abc import Iterator

from model.scenario.faults import FaultImpact, FreezeProcess, HoldPath, KillProcess
from runs.recording.visible_faults import VisibleFault, link_fault, nested_node_fault, stopped_groups, volume_faults
from runs.verdict.records import HOSTS
from sim.checkers.lab_state import stopped_processes

from .cluster import RecordedWorld


def visible_faults(cluster: RecordedWorld, *, undersized: bool) -> Iterator[VisibleFault]:
    """Yield the faults that are in force. For `undersized`, see `volume_faults`."""
    world = cluster.world
    definition = world.definition
    nodes = {machine.name: machine for machine in world.machines.values()}
    for name, state in stopped_processes(world).items():
        if name in world.not_yet_started:
            continue
        fault = VisibleFault.of(definition, FreezeProcess(name) if state == "frozen" else KillProcess(name))
        yield nested_node_fault(fault) if cluster.number != HOSTS and name in nodes else fault
    for rule in world.link_table.rules:
        yield link_fault(definition, rule)
    for machine in nodes.values():
        if machine.alive and any(path.held for path in machine.links.values()):
            yield VisibleFault(HoldPath.NAME, f"{HoldPath.NAME} {machine.name}", FaultImpact.LASTING)
    yield from volume_faults(cluster.state.cluster, undersized=undersized)
    yield from stopped_groups(cluster)


def seen_broken(cluster: RecordedWorld) -> Iterator[str]:
    """Yield the VMs that run with an injected fault."""
    for machine in cluster.world.machines.values():
        if machine.alive:
            yield from (name for name, vm in machine.vms.items() if vm.injected.is_broken)
