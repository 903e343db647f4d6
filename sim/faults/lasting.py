"""Reads the faults that are in force in a simulated world, to tell whether one more changes anything."""

from typing import TYPE_CHECKING

from model.scenario.targets import ARRAY

if TYPE_CHECKING:
    from sim.checkers.lab import CheckedWorld
    from sim.world.machine import Machine


def lasting_faults(world: CheckedWorld) -> dict[str, object]:
    """Return a copy of everything that faults set. It is meant only for comparison with another such copy."""
    array = world.array
    return {
        "links": (dict(world.network.buses), set(world.link_table.rules)),
        "array": (array.alive, array.crash_in if array.alive else None, array.unflushed_blocks),
        "disks": set(array.masked),
        "witness": set(world.share.dead),
        "nodes": [_of_machine(machine) for machine in world.machines.values()],
    }


def doomed_processes(world: CheckedWorld) -> set[str]:
    """Return the running processes whose kill or freeze still waits for its `at_effect`."""
    running = [machine for machine in world.machines.values() if machine.alive]
    found = {machine.name for machine in running if machine.crash_in is not None or machine.freeze_in is not None}
    if world.array.alive and world.array.crash_in is not None:
        found.add(ARRAY)
    return found


def _of_machine(machine: Machine) -> dict[str, object]:
    monitor = machine.monitor
    return {
        "process": (machine.alive, machine.frozen, machine.crash_in, machine.freeze_in, machine.off_us),
        "monitor": (monitor.run_id, monitor.stuck, [hosted.dead for hosted in monitor.hosted.values()]),
    }
