"""Whether a node is a member of a cluster with quorum, as far as the node itself knows."""

from model.cluster.vocabulary import NodeStatus, ServiceState

from .view import View


def why_no_member(view: View) -> str:
    """Return why the node of this view is no member of a cluster with quorum, or "" if it is one."""
    own = next((node for node in view.nodes if node.id == view.node), None)
    if own is not None and own.outside:
        return "The node was evicted, or has not been added to the cluster."
    if own is not None and own.status is NodeStatus.QUARANTINED:
        return "The node is in quarantine."
    return "" if view.service is ServiceState.UP else view.service.value
