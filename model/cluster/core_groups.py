"""What the cluster database stores about Cluster Group and Available Storage (decision 0081).

Cluster Group has the cluster's IP Address, its Network Name, which depends on the address, and the witness. It runs no
process and has no disk to fence, so the leader owns it and reports the states of its resources.
"""

from typing import Final

from model.values import Value, replace

from .settings import CLUSTER_ADDRESS, CLUSTER_NAME
from .vocabulary import NO_NODE, NodeId, ResourceState

WITNESS: Final = "the witness"
"""The key of the witness among the resources. The name that users see depends on the witness's kind."""
PENDING_STATES: Final = (ResourceState.ONLINE_PENDING, ResourceState.OFFLINE_PENDING)
ONLINE_REMEDY: Final = "bring it online with `hvc online 'Cluster Group'`"


class CoreResource(Value):
    """A resource of Cluster Group.

    Attributes:
        key: CLUSTER_ADDRESS, CLUSTER_NAME or WITNESS.
        wanted: No operator has taken it offline.
        failing: An operator has failed it, and it has not stopped yet.
        reason: Why it got its present state.
    """

    key: str
    wanted: bool = True
    failing: bool = False
    state: ResourceState = ResourceState.OFFLINE
    reason: str = ""

    def in_state(self, state: ResourceState, reason: str) -> CoreResource:
        """Return a copy in `state`. The reason changes only with the state."""
        return self if state is self.state else replace(self, state=state, reason=reason)


class CoreGroups(Value):
    """The owners of the two core groups, and the resources of Cluster Group.

    Attributes:
        owner: The leader, once it has taken Cluster Group.
        moving_to: The node to which the owner is about to transfer leadership, or NO_NODE.
        reason: Why Cluster Group is moving, or else why it is on its owner.
        storage_owner, storage_reason: The owner of Available Storage, and why it is there.
    """

    owner: NodeId = NO_NODE
    moving_to: NodeId = NO_NODE
    reason: str = ""
    resources: tuple[CoreResource, ...] = (
        CoreResource(CLUSTER_ADDRESS),
        CoreResource(CLUSTER_NAME),
        CoreResource(WITNESS),
    )
    storage_owner: NodeId = NO_NODE
    storage_reason: str = ""

    def resource(self, key: str) -> CoreResource:
        """Return a resource. The record of the witness exists even if the cluster has none."""
        return next((resource for resource in self.resources if resource.key == key), None) or CoreResource(key)

    def with_resource(self, new: CoreResource) -> CoreGroups:
        """Return a copy in which one resource is replaced."""
        if new in self.resources:
            return self
        return replace(self, resources=tuple(new if old.key == new.key else old for old in self.resources))

    @property
    def witness_is_stopped(self) -> bool:
        """Whether an operator has taken the witness offline or is failing it, so that the cluster must not use it."""
        witness = self.resource(WITNESS)
        return witness.failing or not witness.wanted
