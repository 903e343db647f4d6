"""Actions that combine several API calls."""

from __future__ import annotations

from dataclasses import asdict

from chaoslib.types import Configuration

from .labs import lab

__all__ = ["kill_host_of", "reset"]


def kill_host_of(vm: str, configuration: Configuration = None) -> dict[str, str]:
    """Kill the current host of a VM."""
    target = lab(configuration)
    return asdict(target.kill(target.why(vm).owner))


def reset(timeout: float = 60.0, configuration: Configuration = None) -> bool:
    """Undo all faults and wait until the lab is healthy. Safe as the rollback of any experiment."""
    return lab(configuration).reset(timeout=timeout).healthy
