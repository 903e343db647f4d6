"""Actions that combine several API calls."""

from dataclasses import asdict

from chaoslib.types import Configuration

from .labs import lab

__all__ = ["kill_host_of", "reset"]


def kill_host_of(vm: str, configuration: Configuration = None) -> dict[str, str]:
    """Kill the host to which a VM was last assigned.

    Args:
        vm: A VM's name (case-insensitive).

    Returns:
        The fields of `ActionResult`.

    Raises:
        NotFoundError: The lab has no such VM.
        RefusedError: The host is already dead.
        UnreachableError: The API does not respond.
        LabError: The VM has never started.

    Example::

        func: kill_host_of
        arguments: {"vm": "D1"}
    """
    target = lab(configuration)
    return asdict(target.kill(target.why(vm).owner))


def reset(timeout: float = 60.0, configuration: Configuration = None) -> bool:
    """Undo faults as `Lab.reset` does, and wait until the lab is healthy. Use it as the rollback of an experiment.

    Args:
        timeout: Real seconds to wait for quorum, and then again for a healthy lab.

    Returns:
        Whether the lab is still healthy afterwards.

    Raises:
        LabError: As for `Lab.reset`.

    Example::

        func: reset
        arguments: {"timeout": 30}
    """
    return lab(configuration).reset(timeout=timeout).healthy
