"""What the components of one node's cluster service have in common."""

from collections.abc import Callable
from dataclasses import dataclass

from model.cluster.properties import Timing
from model.cluster.vocabulary import Incarnation, NodeId
from node.core.interface.outbox import Outbox

from .database import Database
from .settings import Settings


@dataclass(frozen=True, kw_only=True)
class NodeContext:
    """One incarnation of a node. A component takes this first, and the components that it uses by keyword."""

    me: NodeId
    incarnation: Incarnation
    timing: Timing
    """Changes with the cluster's definition. Keep the object, and never a value that was read from it."""
    settings: Settings
    database: Callable[[], Database]
    """Returns the applied database. Do not keep the result: installing a snapshot replaces it."""
    out: Outbox
