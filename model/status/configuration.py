"""All that operators have decided about a cluster, as its leader knows it. Backups and edits of a lab file use it."""

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from model.values import Value


class GroupActivity(Value):
    """The state of a group, as far as it limits changes.

    Attributes:
        is_wanted: Its desired state is Online.
        runs: It is online or starting.
        is_saved: It has a saved state.
        has_served: It has been online at least once.
        checkpoints: The number of its checkpoints.
    """

    owner: NodeId
    is_wanted: bool = True
    runs: bool = True
    is_saved: bool = False
    has_served: bool = True
    checkpoints: int = 0


class ClusterConfiguration(Value):
    """A cluster's current definition, including its rules, properties and members, and its groups' conditions by name.

    A witness stays in the definition while the quorum does not use it.
    """

    definition: ClusterDefinition
    conditions: dict[str, GroupActivity]
    uses_witness: bool = False
    disk_only: bool = False
