"""The state that survives a crash: a node's identity, term, vote, guarantee, log and latest snapshot.

The shell applies each `Save` effect to it atomically.
"""

from dataclasses import dataclass

from model.cluster.vocabulary import Incarnation, NodeId, StoreId
from model.values import Value

from .commands import Configuration
from .messages import Entry


class RaftSnapshot(Value):
    """The database and the voter configuration at log index `index`."""

    index: int
    term: int
    configuration: Configuration
    database: bytes


@dataclass(frozen=True, slots=True)
class SavedState:
    """The contents of a node's store. `entries` follow `snapshot.index` without gaps.

    A wiped store has no snapshot. Such a node can join a cluster, but forms none by itself (see `founding`).
    """

    store: StoreId
    incarnation: Incarnation
    term: int
    voted_for: NodeId
    snapshot: RaftSnapshot | None
    entries: tuple[Entry, ...]
    guarantee_us: int = 0
    """The longest sticky time that a leader may rely on, or 0 for that of the cluster's initial definition."""
