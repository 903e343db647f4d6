"""SCSI commands, results and transports as typed values (SPC-4, SBC-3).

The array's core (`san/core`) executes them. `runtime/rpc/scsi_codec.py` and `san/scsi` encode them.
"""

from enum import Enum, IntEnum
from typing import ClassVar, Final, TypeAlias

from model.cluster.vocabulary import PathName
from model.values import Value

MAX_TRANSFER_BLOCKS: Final = 2_048  # 1 MiB in one command: keeps a message well below gRPC's 4 MiB
MAX_COMPARE_BLOCKS: Final = 255  # COMPARE AND WRITE counts its blocks in one byte (SBC-3 5.3)
MAX_INITIATOR_NAME: Final = 223  # characters; the longest iSCSI name (RFC 7143 4.2.7.1)
RELAY_PREFIX: Final = "via-"
"""In redirected I/O, the name of the initiator port is this prefix and the id of the relaying node."""
MAX_PORT_NAME: Final = 32  # characters; a path name is shown in tables


class Status(Enum):
    """The outcome of a command as its initiator sees it."""

    GOOD = "done"
    CHECK_CONDITION = "rejected or interrupted; see the sense data"
    RESERVATION_CONFLICT = "a persistent reservation forbids it"
    BUSY = "the array is busy; retry later"
    UNKNOWN = "no reply was received: it may or may not have been executed"


class SenseKey(IntEnum):
    """The sense keys of SPC-4 table 48."""

    NO_SENSE = 0x0
    NOT_READY = 0x2
    MEDIUM_ERROR = 0x3
    HARDWARE_ERROR = 0x4
    ILLEGAL_REQUEST = 0x5
    UNIT_ATTENTION = 0x6
    DATA_PROTECT = 0x7
    COPY_ABORTED = 0xA
    ABORTED_COMMAND = 0xB
    MISCOMPARE = 0xE


class Sense(Value):
    """Sense key with additional sense code and qualifier (SPC-4 annex F)."""

    key: SenseKey
    asc: int
    ascq: int

    def __str__(self) -> str:
        return f"{self.key.name} {self.asc:02X}h/{self.ascq:02X}h"


class ReservationType(IntEnum):
    """Persistent reservation types (SPC-4 table 62)."""

    WRITE_EXCLUSIVE = 1
    EXCLUSIVE_ACCESS = 3
    WRITE_EXCLUSIVE_REGISTRANTS_ONLY = 5
    EXCLUSIVE_ACCESS_REGISTRANTS_ONLY = 6
    WRITE_EXCLUSIVE_ALL_REGISTRANTS = 7
    EXCLUSIVE_ACCESS_ALL_REGISTRANTS = 8


class ReserveOut(IntEnum):
    """Service actions of PERSISTENT RESERVE OUT."""

    REGISTER = 0
    RESERVE = 1
    RELEASE = 2
    CLEAR = 3
    PREEMPT = 4
    PREEMPT_AND_ABORT = 5
    REGISTER_AND_IGNORE_EXISTING_KEY = 6
    REGISTER_AND_MOVE = 7


class ReserveIn(IntEnum):
    """Service actions of PERSISTENT RESERVE IN."""

    READ_KEYS = 0
    READ_RESERVATION = 1
    REPORT_CAPABILITIES = 2
    READ_FULL_STATUS = 3


class Nexus(Value):
    """An I_T nexus: an initiator name and the initiator port of this path."""

    initiator: str
    port: PathName

    def __lt__(self, other: Nexus) -> bool:
        return (self.initiator, self.port) < (other.initiator, other.port)


class TestUnitReady(Value):
    """TEST UNIT READY."""

    __test__: ClassVar[bool] = False  # stop pytest from collecting this class


class ReadCapacity(Value):
    """READ CAPACITY (16)."""


class Read(Value):
    """READ: `blocks` blocks of 512 bytes from `lba`."""

    lba: int
    blocks: int


class Write(Value):
    """WRITE: `data` is a whole number of blocks. If `fua` is set, the data reaches the medium before GOOD is sent."""

    lba: int
    data: bytes
    fua: bool = True


class SynchronizeCache(Value):
    """SYNCHRONIZE CACHE for the whole logical unit."""


class SetCapacity(Value):
    """MODE SELECT with a block descriptor (SBC-3 6.4.2): grow the logical unit to `blocks`. It cannot shrink."""

    blocks: int


class CompareAndWrite(Value):
    """COMPARE AND WRITE: atomically replace `expected` with `data`, or fail with MISCOMPARE."""

    lba: int
    expected: bytes
    data: bytes


class PersistentReserveOut(Value):
    """PERSISTENT RESERVE OUT. `key` is the RESERVATION KEY field, and `service_key` the SERVICE ACTION RESERVATION
    KEY.

    `type` applies to RESERVE, RELEASE, PREEMPT and PREEMPT AND ABORT; `move_to` and `unregister` to REGISTER AND MOVE.
    `aptpl` (Activate Persist Through Power Loss) applies to the three REGISTER actions. The most recent one sets APTPL
    for the whole logical unit, even if that command removed a registration (SPC-4 5.13.5).
    """

    action: ReserveOut
    key: int = 0
    service_key: int = 0
    type: ReservationType = ReservationType.WRITE_EXCLUSIVE_REGISTRANTS_ONLY
    move_to: Nexus | None = None
    unregister: bool = False
    aptpl: bool = False


class PersistentReserveIn(Value):
    """PERSISTENT RESERVE IN."""

    action: ReserveIn


class ResetNexus(Value):
    """RESET NEXUS, a vendor-specific command: end the sessions of the sender's own `path`, except the one in use.

    After GOOD, no command that was sent earlier on those sessions can execute. Registrations are not affected.
    """

    path: PathName


class OrWrite(Value):
    """ORWRITE: atomically OR `data` into the blocks on the medium."""

    lba: int
    data: bytes
    fua: bool = True


class Verify(Value):
    """VERIFY: check that the blocks are readable and, if `expected` is given, equal to it."""

    lba: int
    blocks: int
    expected: bytes | None = None


class WriteSame(Value):
    """WRITE SAME: write `block` repeatedly, or unmap the range if `unmap` is set.

    If `blocks` is 0, the range extends to the end of the unit.
    """

    lba: int
    blocks: int
    block: bytes
    unmap: bool = False


class Unmap(Value):
    """UNMAP: deallocate these (lba, blocks) extents, which then read as zeros."""

    extents: tuple[tuple[int, int], ...]


class Prefetch(Value):
    """PRE-FETCH: a hint that the blocks will be read soon."""

    lba: int
    blocks: int


class GetLbaStatus(Value):
    """GET LBA STATUS: report whether the blocks starting at `lba` are mapped."""

    lba: int


class StartStop(Value):
    """START STOP UNIT: start or stop the unit. If `load` is set, also load or eject the medium."""

    start: bool
    load: bool = False


class PreventRemoval(Value):
    """PREVENT ALLOW MEDIUM REMOVAL."""

    prevent: bool


class ReserveUnit(Value):
    """RESERVE (6) of SPC-2: reserve the whole unit until the nexus releases the reservation or the nexus is lost."""


class ReleaseUnit(Value):
    """RELEASE (6) of SPC-2."""


class Topic(Enum):
    """The command that a `Describe` represents. Each value is the command's SCSI name."""

    INQUIRY = "INQUIRY"
    REPORT_LUNS = "REPORT LUNS"
    REQUEST_SENSE = "REQUEST SENSE"
    MODE_SENSE = "MODE SENSE"
    MODE_SELECT = "MODE SELECT"
    OPERATION_CODES = "REPORT SUPPORTED OPERATION CODES"
    DEFECTS = "READ DEFECT DATA"
    COPY = "EXTENDED COPY"
    COPY_RESULTS = "RECEIVE COPY RESULTS"


class Describe(Value):
    """A command that returns information about the unit. The core replies with a `Unit`, which `san/scsi` encodes."""

    topic: Topic


Command: TypeAlias = (
    TestUnitReady
    | ReadCapacity
    | SetCapacity
    | Read
    | Write
    | SynchronizeCache
    | CompareAndWrite
    | OrWrite
    | PersistentReserveOut
    | PersistentReserveIn
    | GetLbaStatus
    | Unmap
    | ResetNexus
    | OrWrite
)
"""The commands that nodes send, which are also those that the array accepts over gRPC."""
DeviceCommand: TypeAlias = (
    Command | Verify | WriteSame | Prefetch | StartStop | PreventRemoval | ReserveUnit | ReleaseUnit | Describe
)
"""All commands that the array supports."""


class Capacity(Value):
    """Parameter data of READ CAPACITY: how many blocks of 512 bytes there are."""

    blocks: int


class Keys(Value):
    """READ KEYS: PRgeneration and one key for each registered I_T nexus, sorted by nexus (equal keys repeat)."""

    pr_generation: int
    keys: tuple[int, ...]


class Reservation(Value):
    """READ RESERVATION: the holder's key (0 for all-registrants types) and the type; both None if not reserved."""

    pr_generation: int
    key: int | None
    type: ReservationType | None


class Registration(Value):
    """One row of READ FULL STATUS."""

    nexus: Nexus
    key: int
    holder: bool
    type: ReservationType | None


class FullStatus(Value):
    """READ FULL STATUS: every registration, sorted by nexus."""

    pr_generation: int
    registrations: tuple[Registration, ...]


class Capabilities(Value):
    """REPORT CAPABILITIES: whether persistence through power loss is supported (PTPL_C) and active (PTPL_A)."""

    ptpl_capable: bool
    ptpl_active: bool
    types: tuple[ReservationType, ...]


class Mapping(Value):
    """GET LBA STATUS: the state of `blocks` blocks starting at the requested address."""

    blocks: int
    mapped: bool


class Unit(Value):
    """The properties of a logical unit, which `san/scsi` encodes for initiators.

    `luns` are the sorted LUNs visible to the initiator, and `sense` is its pending sense data.
    """

    blocks: int
    thin: bool
    removable: bool
    luns: tuple[int, ...] = ()
    sense: Sense | None = None


Payload: TypeAlias = bytes | Capacity | Keys | Reservation | FullStatus | Capabilities | Mapping | Unit | None


class Result(Value):
    """The result of a command. `payload` is None unless the status is GOOD and the command returns data."""

    status: Status
    sense: Sense | None = None
    payload: Payload = None


APTPL_REFUSED: Final = (Sense(SenseKey.ILLEGAL_REQUEST, 0x24, 0x00), Sense(SenseKey.ILLEGAL_REQUEST, 0x26, 0x00))
"""INVALID FIELD IN CDB and INVALID FIELD IN PARAMETER LIST: the ways in which an array rejects APTPL."""
GOOD = Result(Status.GOOD)
CONFLICT = Result(Status.RESERVATION_CONFLICT)
UNKNOWN = Result(Status.UNKNOWN)


class Transport(Enum):
    """The transport of a path to the array. Each value is the name used in lab files and on command lines."""

    FC = "fc"
    SAS = "sas"
    ISCSI = "iscsi"

    @property
    def title(self) -> str:
        """The name that Windows Server displays."""
        return _TITLES[self]


_TITLES = {Transport.FC: "Fibre Channel", Transport.SAS: "SAS", Transport.ISCSI: "iSCSI"}
