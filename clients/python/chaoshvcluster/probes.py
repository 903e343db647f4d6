"""What should hold. A probe that finds otherwise fails, and does not answer "no".

The Chaos Toolkit calls an experiment completed, with exit status 0, whose hypothesis was answered "no" before anything
was done (seen with 1.19.0). A job on a cluster that never came up would stay green. A probe that fails makes it fail.
"""

from __future__ import annotations

from collections.abc import Callable

from chaoslib.exceptions import ActivityFailed
from chaoslib.types import Configuration

from hvcluster_client import Problem
from hvcluster_client.calls import Cluster

from .labs import lab

__all__ = ["healthy", "online", "owner", "quorum_held"]

SOON_S = 30.0


def healthy(timeout: float = SOON_S, configuration: Configuration = None) -> bool:
    """Every node is up, every VM online and every process there, or they are within `timeout` seconds."""
    return _so(lambda now: now["healthy"], timeout, configuration)


def quorum_held(timeout: float = SOON_S, configuration: Configuration = None) -> bool:
    """The cluster has quorum, or has it within `timeout` seconds."""
    return _so(lambda now: now["quorum"] is not None and now["quorum"]["held"], timeout, configuration)


def online(vm: str, timeout: float = SOON_S, configuration: Configuration = None) -> bool:
    """A VM is online on a host that lives, or is within `timeout` seconds."""

    def serves(now: Cluster) -> bool:
        running = {process["name"] for process in now["processes"] if process["state"] == "running"}
        found = [group for group in now["groups"] if group["name"].lower() == vm.lower()]
        if not found:
            raise ActivityFailed(f"there is no VM {vm!r}; there are {', '.join(g['name'] for g in now['groups'])}")
        return found[0]["state"] == "ONLINE" and found[0]["owner"] in running

    return _so(serves, timeout, configuration)


def owner(vm: str, configuration: Configuration = None) -> str:
    """The node that has a VM."""
    try:
        return lab(configuration).why(vm)["owner"]
    except Problem as problem:
        raise ActivityFailed(str(problem)) from None


def _so(until: Callable[[Cluster], bool], timeout: float, configuration: Configuration) -> bool:
    try:
        lab(configuration).wait(until, timeout=timeout)
    except Problem as problem:
        raise ActivityFailed(str(problem)) from None
    return True
