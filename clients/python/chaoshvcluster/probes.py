"""Steady-state probes. They raise `ActivityFailed` instead of returning False.

If a probe returns False before the experiment's method runs, the Chaos Toolkit reports "completed" and exits with
status 0 (seen in version 1.19.0). A CI job would then pass even though the cluster never came up.
"""

import contextlib
from collections.abc import Iterator

from chaoslib.exceptions import ActivityFailed
from chaoslib.types import Configuration

from hvcluster_client import Lab, LabError
from hvcluster_client.lab import WAIT_TIMEOUT_S

from .labs import lab

__all__ = ["healthy", "online", "owner", "quorum_held"]


def healthy(timeout: float = WAIT_TIMEOUT_S, configuration: Configuration = None) -> bool:
    """Wait until the lab is healthy.

    Args:
        timeout: Real seconds to wait, regardless of the lab's time scale.

    Returns:
        True. Use it with a tolerance of true.

    Raises:
        ActivityFailed: The lab is unreachable or still not healthy. The message lists its problems.

    Example::

        func: healthy
        arguments: {"timeout": 20}
    """
    with _probing(configuration) as target:
        target.wait_until_healthy(timeout=timeout)
    return True


def quorum_held(timeout: float = WAIT_TIMEOUT_S, configuration: Configuration = None) -> bool:
    """Wait until the cluster has quorum.

    Args:
        timeout: Real seconds to wait, regardless of the lab's time scale.

    Returns:
        True. Use it with a tolerance of true.

    Raises:
        ActivityFailed: The lab is unreachable or still has no quorum.

    Example::

        func: quorum_held
        arguments: {"timeout": 20}
    """
    with _probing(configuration) as target:
        target.wait_until(lambda status: status.quorum and status.quorum.held, "quorum", timeout=timeout)
    return True


def online(vm: str, timeout: float = WAIT_TIMEOUT_S, configuration: Configuration = None) -> bool:
    """Wait until a VM is online on a running host.

    Args:
        vm: A VM's name (case-insensitive).
        timeout: Real seconds to wait, regardless of the lab's time scale.

    Returns:
        True. Use it with a tolerance of true.

    Raises:
        ActivityFailed: The lab is unreachable or has no such VM, or the VM is still down.

    Example::

        func: online
        arguments: {"vm": "D1", "timeout": 20}
    """
    with _probing(configuration) as target:
        target.wait_until_online(vm, timeout=timeout)
    return True


def owner(vm: str, configuration: Configuration = None) -> str | None:
    """Look up the owner of a VM in the cluster database, without waiting.

    Args:
        vm: A VM's name (case-insensitive).

    Returns:
        The node's name, or None if the VM has no owner.

    Raises:
        ActivityFailed: The lab is unreachable or has no such VM.

    Example::

        func: owner
        arguments: {"vm": "D1"}
    """
    with _probing(configuration) as target:
        return target.vm(vm).owner


@contextlib.contextmanager
def _probing(configuration: Configuration) -> Iterator[Lab]:
    try:
        yield lab(configuration)
    except LabError as error:
        raise ActivityFailed(str(error)) from None
