"""Steady-state probes. They raise `ActivityFailed` instead of returning False.

If a probe returns False before the experiment's method runs, the Chaos Toolkit reports "completed" and exits with
status 0 (seen in version 1.19.0). A CI job would then pass even though the cluster never came up.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from chaoslib.exceptions import ActivityFailed
from chaoslib.types import Configuration

from hvcluster_client import Lab, LabError
from hvcluster_client.lab import WAIT_TIMEOUT_S

from .labs import lab

__all__ = ["healthy", "online", "owner", "quorum_held"]


def healthy(timeout: float = WAIT_TIMEOUT_S, configuration: Configuration = None) -> bool:
    """Check that the lab becomes healthy within `timeout` seconds."""
    with _probing(configuration) as target:
        target.wait_until_healthy(timeout=timeout)
    return True


def quorum_held(timeout: float = WAIT_TIMEOUT_S, configuration: Configuration = None) -> bool:
    """Check that the cluster has quorum within `timeout` seconds."""
    with _probing(configuration) as target:
        target.wait_until(lambda status: status.quorum and status.quorum.held, "quorum", timeout=timeout)
    return True


def online(vm: str, timeout: float = WAIT_TIMEOUT_S, configuration: Configuration = None) -> bool:
    """Check that a VM is online on a running host within `timeout` seconds."""
    with _probing(configuration) as target:
        target.wait_until_online(vm, timeout=timeout)
    return True


def owner(vm: str, configuration: Configuration = None) -> str | None:
    """Return the name of the node that owns a VM."""
    with _probing(configuration) as target:
        return target.vm(vm).owner


@contextlib.contextmanager
def _probing(configuration: Configuration) -> Iterator[Lab]:
    try:
        yield lab(configuration)
    except LabError as error:
        raise ActivityFailed(str(error)) from None
