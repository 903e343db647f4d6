"""Actions that take more than one call."""

from __future__ import annotations

from chaoslib.types import Configuration

from hvcluster_client.calls import Answer

from .labs import lab

__all__ = ["kill_host_of", "mend"]


def kill_host_of(vm: str, configuration: Configuration = None) -> Answer:
    """Kill the host of a VM, wherever that runs now."""
    there = lab(configuration)
    return there.kill(there.why(vm)["owner"])


def mend(timeout: float = 60.0, configuration: Configuration = None) -> bool:
    """Undo every fault and every request, and wait until the lab is healthy: the rollback of every experiment.

    Where nothing was broken, nothing happens.
    """
    return lab(configuration).mend(timeout=timeout)["healthy"]
