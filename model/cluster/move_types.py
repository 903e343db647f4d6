"""How a VM leaves a node that is drained or stopped.

Source: Microsoft's Failover Clustering blog, "Configuring How VMs Are Moved when a Node is Drained".
"""

from __future__ import annotations

from .policy import Policy
from .properties import Properties
from .vocabulary import MoveKind


def leaving_by(policy: Policy, properties: Properties, *, drained: bool = True) -> MoveKind:
    """Return how to move a VM off a drained or stopping node, based on its policy or else on MoveTypeThreshold.

    `drained` is False when the node is being stopped. In that case the VM is saved unless DrainOnShutdown is set.
    """
    if not drained and not properties.drain_on_shutdown:
        return MoveKind.QUICK
    if policy.default_move_type is not None:
        return policy.default_move_type
    return MoveKind.LIVE if policy.priority >= properties.move_type_threshold else MoveKind.QUICK
