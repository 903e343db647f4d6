"""When a Cluster Shared Volume is out of service, and what an operator does about it."""

import shlex
from typing import Final

from model.cluster.vocabulary import ResourceState

DOWN_STATES: Final = (ResourceState.OFFLINE, ResourceState.FAILED)
"""The states in which no node may use the volume, and no restart is in progress."""


def online_remedy(volume: str, *, bare: bool = False) -> str:
    """Return the advice for a volume in one of the `DOWN_STATES`. If the hosts are `bare`, it outlived its cluster."""
    if bare:
        return "a shared volume needs a cluster, so create one with `hvc add cluster NAME`"
    return f"bring it online with `hvc volume online {shlex.quote(volume)}`"


def describe_down(volume: str, state: ResourceState, *, bare: bool = False) -> str:
    """Return the problem and the remedy for a volume in one of the `DOWN_STATES`."""
    return f"{volume} is {state.name.lower()}; {online_remedy(volume, bare=bare)}"


def stall_remedy(volume: str, coordinator: str) -> str:
    """Return how to end the stall of a volume's coordinator."""
    return f"end that with `hvc break coordinator {shlex.quote(volume)} --off`, or restart {coordinator}"
