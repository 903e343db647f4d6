"""The basic types, limits and states that every process uses.

Sources: the node limit is from "Plan for Hyper-V scalability in Windows Server" (Microsoft Learn). Values that match
Windows Server are those of clusapi.h, of the enums of the FailoverClusters module, or of the pages "OfflineAction",
"MigrationState" and "NodeDrainStatus" in the Failover Cluster API reference.
"""

from dataclasses import dataclass
from enum import Enum, IntEnum
from typing import Final, NewType

NodeId = NewType("NodeId", int)
"""A node's id, 1 to 64, fixed when the node is added. 0 is NO_NODE."""

Instant = NewType("Instant", int)
"""Microseconds on a process's monotonic clock. Instants from different processes are never compared."""

FencingToken = NewType("FencingToken", int)
"""A group's fencing token. It increases with every assignment, and identifies one instance of the group on one node."""

Incarnation = NewType("Incarnation", int)
"""Identifies one run of a node's cluster service, and increases with every start. After the node's store is wiped,
counting resumes from the current Unix time.
"""

StoreId = NewType("StoreId", int)
"""A 63-bit id for a node's store. A wiped store gets a new id, so that the node cannot vote twice in a term."""

LunId = NewType("LunId", int)
"""Logical unit number, 0..255."""

ObjectId = NewType("ObjectId", int)
"""Tells a VM, volume or disk from every other one that has had its name. See `identity`."""

PathName = NewType("PathName", str)
"""An initiator port of a node, such as "A". Each path is one I_T nexus."""

NO_NODE: Final = NodeId(0)
INITIAL_ID: Final = ObjectId(0)
"""The id of the objects that the cluster was created with."""
NO_INCARNATION: Final = Incarnation(0)
"""The incarnation of a node that has never started."""
SPARE: Final = FencingToken(0)
"""The fencing token of a placeholder key, which holds a cleared disk for its next owner (`clear_reservation`)."""
MAX_NODES: Final = 64  # Windows Server 2012 and later; 16 in 2008 R2
MAX_LUNS: Final = 256  # single-level LUN addressing stops at 255
MAX_LUN_BYTES: Final = 64 << 40  # the size limit of a VHDX
BLOCK_BYTES: Final = 512
HEADER_BLOCKS: Final = 16  # the start of every extent of a virtual disk: its claim and, in the base, two slots
FIRST_EXTENT: Final = 8192  # on a volume, the label and the catalog take the blocks before this one
OWN_LUN_ANCHOR: Final = 128 - HEADER_BLOCKS  # the same on a disk's own LUN, where sector 0 is then at 64 KiB
TRAILER_BLOCKS: Final = 1  # if a LUN ended with a VHD footer, other tools would read it as a VHD from byte 0
OWN_LUN_OVERHEAD: Final = OWN_LUN_ANCHOR + HEADER_BLOCKS + TRAILER_BLOCKS  # what such a LUN has beyond its VHD
WITNESS_MAGIC: Final = b"HVWITN01"  # the start of a disk witness
MAX_LUN_BLOCKS: Final = MAX_LUN_BYTES // BLOCK_BYTES


US_PER_MS: Final = 1_000
US_PER_S: Final = 1_000_000

KEY_MARK: Final = 0x734D
"""The low 16 bits of every registration key of a Windows failover cluster (seen in published cluster logs)."""


@dataclass(frozen=True, slots=True, order=True)
class ReservationKey:
    """The fields of a reservation key: fencing token (32 bits), node id (16 bits) and KEY_MARK (16 bits)."""

    fencing_token: FencingToken
    node: NodeId

    def encode(self) -> int:
        """Return the 8-byte key as a non-zero unsigned integer."""
        return (self.fencing_token << 32) | (self.node << 16) | KEY_MARK

    @staticmethod
    def decode(key: int) -> ReservationKey | None:
        """Return the fields of a key, or None if other software registered it."""
        if key & 0xFFFF != KEY_MARK:
            return None
        return ReservationKey(FencingToken(key >> 32), NodeId((key >> 16) & 0xFFFF))


class NodeState(IntEnum):
    """A node's state in the cluster database. The values match clusapi.h."""

    UP = 0
    DOWN = 1
    PAUSED = 2
    JOINING = 3


class NodeStatus(IntEnum):
    """Additional node status (Windows Server 2016 and later). The values match clusapi.h."""

    NORMAL = 0
    ISOLATED = 1
    QUARANTINED = 2


class GroupState(IntEnum):
    """The state of a group (role). The values match clusapi.h."""

    ONLINE = 0
    OFFLINE = 1
    FAILED = 2
    PARTIAL_ONLINE = 3
    PENDING = 4


class VolumeState(IntEnum):
    """How a node reaches a Cluster Shared Volume. The values match Windows Server (SharedVolumeStateInfo)."""

    UNAVAILABLE = 0
    PAUSED = 1
    DIRECT = 2
    FILE_SYSTEM_REDIRECTED = 3  # at an operator's request
    BLOCK_REDIRECTED = 4


class ResourceState(IntEnum):
    """The state of a resource. The values match clusapi.h."""

    ONLINE = 2
    OFFLINE = 3
    FAILED = 4
    ONLINE_PENDING = 129
    OFFLINE_PENDING = 130


GUEST_SHUTDOWN: Final = "guest-shutdown"
"""The cause with which a real VM stops when its operating system shuts down by itself. That is not a failure."""

SAVED: Final = "saved"
"""The cause with which a VM stops when its memory is on its disk."""


class GuestHeartbeat(Enum):
    """The heartbeat of a real VM's guest agent. The values are those of Hyper-V's heartbeat service."""

    NO_CONTACT = "NoContact"
    OK = "OkApplicationsUnknown"
    LOST = "LostCommunication"


class VmHealth(Enum):
    """A VM's health as its host sees it. The values are descriptions for users."""

    WELL = "its guest is responding and its services are running"
    SILENT = "its guest is not sending heartbeats"
    CRITICAL = "a monitored service in the guest is in a critical state"


class MoveKind(IntEnum):
    """How a VM moves to another node. The values match Windows Server (VM migration type)."""

    QUICK = 1
    SHUTDOWN = 2
    LIVE = 4
    SHUTDOWN_FORCE = 3
    TURN_OFF = 0


class OfflineAction(IntEnum):
    """The action that takes a VM offline. The values match Windows Server."""

    TURN_OFF = 0
    SAVE = 1
    SHUTDOWN = 2
    SHUTDOWN_FORCE = 3


class MigrationState(IntEnum):
    """The progress or result of a VM's latest migration. The values match Windows Server."""

    NO_MIGRATION = 0
    SETUP = 1
    DATA_TRANSFER = 2
    MOVE = 3
    CANCELED = 4
    FAILURE = 5


class DrainStatus(IntEnum):
    """The progress of a node's drain. The values match Windows Server (NodeDrainStatus)."""

    NOT_INITIATED = 0
    IN_PROGRESS = 1
    COMPLETED = 2
    FAILED = 3


class Failback(Enum):
    """What happens to drained groups when their node is resumed."""

    NO_FAILBACK = "NoFailback"
    IMMEDIATE = "Immediate"
    POLICY = "Policy"
    """Those with auto_failback return during their failback window."""


class ServiceState(Enum):
    """The state of a node's cluster service. The values are descriptions for users."""

    JOINING = "The service is looking for a leader to admit it."
    UP = "The node is a member and in contact with a leader that has quorum."
    ISOLATED = "No leader with quorum is reachable; VMs stop when the lease expires, or run on unmonitored."
    STOPPING = "A graceful stop was requested; groups are being moved off the node."
    STOPPED = "The node has left the cluster and its process can exit."
