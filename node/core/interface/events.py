"""Events: the inputs of a node core.

An effect that expects a result completes with exactly one of these events.
"""

from enum import Enum
from typing import TypeAlias

from model.cluster.vocabulary import FencingToken, Incarnation, NodeId, PathName, StoreId, VmHealth
from model.storage.scsi import Result
from model.storage.witness_file import ShareReply
from model.values import Value

from .disk_tasks import DiskNews
from .messages import Heartbeat, MemoryImage, Message
from .requests import Request


class Started(Value):
    """The service has loaded its saved state. Always the first event. `day_us` is the time since midnight."""

    day_us: int = 0


class TimerFired(Value):
    name: str


class HeartbeatReceived(Value):
    """A heartbeat from this cluster arrived on a bus."""

    bus: str
    heartbeat: Heartbeat


class MessageReceived(Value):
    """A message arrived directly from a peer. `store` and `incarnation` identify the sender."""

    sender: NodeId
    store: StoreId
    incarnation: Incarnation
    message: Message


class ScsiCompleted(Value):
    """The result of SubmitScsi. The status is UNKNOWN if the command timed out or the path failed."""

    token: int
    result: Result


class WitnessReplied(Value):
    """The result of CallWitness. After a timeout the outcome is UNKNOWN: the request may or may not have executed."""

    token: int
    answer: ShareReply


class PathChanged(Value):
    """A path to the array logged in or failed. Paths are initially down. `login` counts the path's logins."""

    path: PathName
    up: bool
    login: int = 0


class LinkChanged(Value):
    """The link to a VM network went down or came back up. Links are initially up."""

    network: str
    up: bool


class InterfacesChanged(Value):
    """The cluster networks to which this node has no link, by letter. It starts with a link to each."""

    disconnected: tuple[str, ...]


class LastWillReceived(Value):
    """The broker reported that a peer's bus connection was lost (an MQTT last will)."""

    bus: str
    node: NodeId
    incarnation: Incarnation


class ProbeOutcome(Enum):
    """The outcome of a connection attempt to a peer's port."""

    ANSWERED = "the peer responded"
    REFUSED = "the connection was refused"
    UNKNOWN = "no response"


class PeerProbed(Value):
    """The result of ProbePeer."""

    node: NodeId
    outcome: ProbeOutcome


class VmStarted(Value):
    """The VM is serving clients at `address`.

    It has booted, unless it was `resumed` from migrated memory or `restored` from a saved state.
    """

    group: str
    fencing_token: FencingToken
    resumed: bool = False
    address: str = ""
    restored: bool = False


class VmPaused(Value):
    """The result of PauseVm. `image` is the VM's memory; the VM writes nothing until ContinueVm."""

    group: str
    fencing_token: FencingToken
    move: int
    image: MemoryImage


class MemorySent(Value):
    """The result of SendMemory. `ok` is False if the transfer was incomplete or cancelled."""

    token: int
    ok: bool
    reason: str = ""


class VmFrozen(Value):
    """The VM lost access to its disk and is frozen (Paused-Critical)."""

    group: str
    fencing_token: FencingToken
    reason: str


class VmThawed(Value):
    """A frozen VM resumed because its disk is accessible again."""

    group: str
    fencing_token: FencingToken


class VmDamaged(Value):
    """A running VM has internal damage that is stored on its disk."""

    group: str
    fencing_token: FencingToken
    damage: int


class VmDisksChanged(Value):
    """A VM's core has news about its disks."""

    group: str
    fencing_token: FencingToken
    news: DiskNews


class VmStopped(Value):
    """The VM has stopped and will not write again. Occurs exactly once for each StartVm.

    `cause` is one of: terminated, moved, shutdown, saved, fenced (a write got RESERVATION CONFLICT), disk (guest disk
    timeout), boot (no valid VHD), crashed, guest-shutdown (a real VM was shut down from inside), relocated (an anchor
    forwards to another place).
    """

    group: str
    fencing_token: FencingToken
    cause: str
    reason: str


class ResourceReplied(Value):
    """The result of CallResource. `ok` means that the call succeeded or, for a health check, the resource is alive."""

    token: int
    ok: bool
    reason: str = ""


class MonitorDied(Value):
    """The resource monitor died along with everything it hosted. A new monitor is already running."""

    reason: str


class VmChecked(Value):
    """The result of CheckVm: the VM's health, and the guest services that have failed."""

    group: str
    fencing_token: FencingToken
    health: VmHealth
    failed: tuple[str, ...] = ()


class Requested(Value):
    """An operator sent a request to this node. The core emits exactly one Reply with the same ticket."""

    ticket: int
    request: Request


Event: TypeAlias = (
    Started
    | TimerFired
    | HeartbeatReceived
    | MessageReceived
    | ScsiCompleted
    | WitnessReplied
    | PathChanged
    | LinkChanged
    | InterfacesChanged
    | LastWillReceived
    | PeerProbed
    | VmStarted
    | VmPaused
    | MemorySent
    | VmStopped
    | VmChecked
    | ResourceReplied
    | MonitorDied
    | VmFrozen
    | VmDamaged
    | VmDisksChanged
    | VmThawed
    | Requested
)
