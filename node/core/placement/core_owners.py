"""Which nodes can own Cluster Group and Available Storage (decision 0081)."""

from model.cluster.properties import Properties
from model.cluster.votes import Configuration
from node.core.database.database import Database, Member
from node.core.membership.node_status import NodeStatusTracker


def obstacle_to_owning(member: Member, nodes: NodeStatusTracker) -> str:
    """Return why a node cannot take a core group, such as "is paused", or ""."""
    return nodes.exclusion(member) or ("is isolated" if member.isolated else "")


def obstacle_to_leading(
    member: Member, database: Database, voters: Configuration, properties: Properties, nodes: NodeStatusTracker
) -> str:
    """Return why a node cannot take Cluster Group and keep it, or ""."""
    if found := obstacle_to_owning(member, nodes):
        return found
    if database.forced:
        return "cannot lead while quorum is forced"
    if database.uses_witness and database.witness_lun is not None and not nodes.storage_of(member.id)[0]:
        return "has no path to the witness disk"
    if database.disk_only:
        return ""
    if not member.weight:
        return "has NodeWeight 0, and the owner needs a vote"
    # Such a node would hand leadership back at once. See `Planner.steps_down`.
    loses_ties = not properties.dynamic_witness or properties.lower_quorum_priority_node_id == member.id
    if loses_ties and not voters.has(member.id, member.store):
        return "loses its vote in a tie, and the owner needs a vote"
    return ""
