"""An operator's request on its way to the leader, and what the cluster database records about it.

Class and field names of `Outcome` and the waits are part of the stored format. Tokens and counters in a wait have the
values from just before the request took effect.
"""

from dataclasses import dataclass
from typing import Final, TypeAlias

from model.cluster.vocabulary import FencingToken, NodeId
from model.operations import Operation
from model.values import Tagged, Value

MAX_REQUEST_ID: Final = 64


class Outcome(Tagged):
    """The reply to a request. `code`, `notes` and `subject` are for programs, as in `Failure`.

    `text` is the whole message. If `remedy` is set, the text ends with it.
    """

    ok: bool
    code: str
    text: str
    remedy: str = ""
    notes: tuple[str, ...] = ()
    subject: str = ""


STARTED: Final = Outcome(True, "started", "the operation has started")
"""The early reply to an operation that is still in progress."""


@dataclass(frozen=True, slots=True)
class Request:
    """An operation, as the caller sent it.

    Attributes:
        id: Unique for the operation, and the same in every retry. If it is empty, the receiving node chooses one.
        since: A commit index from before the first attempt. If it is 0, the receiving node uses its own.
        early: Reply STARTED as soon as a lasting operation has started.
        wall_s: The time of arrival, in seconds since 1970.
    """

    operation: Operation
    id: str = ""
    since: int = 0
    early: bool = False
    wall_s: int = 0


class GroupRef(Value):
    """A group, with the creation token that tells it from a later one of the same name, and its fencing token."""

    name: str
    created: FencingToken
    fencing_token: FencingToken


class MovesEnd(Tagged):
    """Wait for planned moves, given as group, target and cause. The requested one is first."""

    moves: tuple[tuple[GroupRef, NodeId, str], ...]


class GroupSettles(Tagged):
    """Wait until a group is online or offline. `failed` lists the resources that had failed at `revision`.

    `preface` begins the reply if the request has also created the group.
    """

    group: GroupRef
    online: bool
    revision: int = 0
    failed: tuple[str, ...] = ()
    preface: str = ""


class ResourceSettles(Tagged):
    """Wait until one resource of a group reaches the state in `wanted`."""

    resource: str
    wanted: GroupSettles


class CoreSettles(Tagged):
    """Wait until the resources of Cluster Group with these keys are online or offline. The request was for `name`."""

    name: str
    keys: tuple[str, ...]
    online: bool


class ResourcesFollow(Tagged):
    """Wait until a role's owner runs this `edition` of its resources. Reply `text`, unless a `starting` one fails."""

    group: GroupRef
    edition: int
    starting: tuple[str, ...]
    text: str


class PowerSettles(Tagged):
    """Wait until a VM runs or has stopped. If `saved` is set, it must have saved its state."""

    wanted: GroupSettles
    saved: bool


class DrainEnds(Tagged):
    """Wait until a node's drain has completed or failed."""

    node: NodeId


class NodeLeaves(Tagged):
    """Wait until an evicted node is down."""

    node: NodeId


class HostLeaves(Tagged):
    """Wait until the database has forgotten a retiring host."""

    node: NodeId
    name: str


class OrderEnds(Tagged):
    """Wait until the order with the id `order` of a VM or a detached disk has ended.

    `text` and `notes` report its success.
    """

    group: GroupRef
    order: FencingToken
    text: str
    notes: tuple[str, ...] = ()


class RestoreEnds(Tagged):
    """Wait until a VM's disks are restored, and the VM has started from them."""

    restored: OrderEnds
    checkpoint: str


class MergeEnds(Tagged):
    """Wait until the layers of removed checkpoints are merged, unless that must be left for later."""

    group: GroupRef
    text: str


class StorageMoveStops(Tagged):
    """Wait until the cancelled storage migration with this `token` has ended."""

    group: GroupRef
    token: FencingToken


Wait: TypeAlias = (
    MovesEnd
    | GroupSettles
    | CoreSettles
    | PowerSettles
    | ResourceSettles
    | ResourcesFollow
    | DrainEnds
    | NodeLeaves
    | HostLeaves
    | OrderEnds
    | RestoreEnds
    | MergeEnds
    | StorageMoveStops
)
"""What a lasting operation waits for. It is stored, so that any later leader can give the result."""


class RecordRequest(Tagged):
    """The command that records a request's result, or what it still waits for. The first outcome is final.

    `index` is that of the log entry in which the request was decided.
    """

    id: str
    index: int
    result: Outcome | Wait
