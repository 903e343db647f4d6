"""The policy of a real VM, which shuts down by default and whose services the host cannot see."""

from collections.abc import Container
from typing import Final

from model.values import replace

from .policy import Policy
from .vocabulary import OfflineAction

REAL_SHUTDOWN_S: Final = 30
"""The real time that a real VM's guest has to shut down before the VM is turned off."""
NOT_MONITORED: Final = ("the services of a real operating system cannot be monitored", "leave monitored_services empty")
"""The problem and the remedy if a real VM has `monitored_services`."""


def with_real_defaults(policy: Policy, given: Container[str] = ()) -> Policy:
    """Return `policy` with a real VM's default for each setting that the user has not `given`."""
    if "offline_action" not in given:
        policy = replace(policy, offline_action=OfflineAction.SHUTDOWN)
    return policy if "monitored_services" in given else replace(policy, monitored_services=())
