"""Reads the faults that are in force in a simulated world, to tell whether one more changes anything."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from sim.checkers.lab import CheckedWorld
    from sim.world.machine import Machine


def lasting_faults(world: CheckedWorld) -> dict[str, object]:
    """Return a copy of everything that faults set. It is meant only for comparison with another such copy."""
    network = world.network
    array = world.array
    share = world.share
    return {
        "cuts": (dict(network.buses), set(network.cuts)),
        "impairments": set(world.shaper.rules),
        "array": (array.alive, array.crash_in if array.alive else None, array.unflushed_blocks),
        "disks": set(array.masked),
        "witness": (set(share.dead), set(share.cut_in), set(share.cut_out)),
        "nodes": [_of_machine(machine) for machine in world.machines.values()],
    }


def _of_machine(machine: Machine) -> dict[str, object]:
    monitor = machine.monitor
    return {
        "process": (machine.alive, machine.frozen, machine.crash_in, machine.freeze_in, machine.off_us),
        "cables": machine.cables.unplugged,
        "paths": [(link.cut_in, link.cut_out) for link in machine.links.values()],
        "monitor": (monitor.run_id, monitor.stuck, [hosted.dead for hosted in monitor.hosted.values()]),
    }
