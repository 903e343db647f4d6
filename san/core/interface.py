"""The events that the array's I/O-free state machine (core) consumes, and the effects that it produces.

The driver passes events to `Array.handle` one at a time, and performs the returned effects in order. `SaveImage` is a
barrier: the image must be durable before any later effect is visible outside the process.
"""

from enum import Enum
from typing import TypeAlias

from model.cluster.vocabulary import Instant, LunId
from model.storage.scsi import MAX_TRANSFER_BLOCKS, DeviceCommand, Nexus, ReservationType, Result, Sense, Status
from model.values import Value


class Login(Value):
    """A nexus logs in. `session` is a number that the driver never reuses while the array runs.

    The login replaces any older session of the same nexus (session reinstatement, RFC 7143 6.3.5), and further commands
    on that session are neither executed nor answered. `max_blocks` is the largest transfer allowed in one command.
    """

    nexus: Nexus
    session: int
    max_blocks: int = MAX_TRANSFER_BLOCKS


class Logout(Value):
    """A session logged out or lost its transport."""

    session: int


class CommandReceived(Value):
    """A command arrived. `tag` is chosen by the initiator and returned in the response."""

    session: int
    tag: int
    lun: LunId
    command: DeviceCommand


class BlocksRead(Value):
    """The result of `ReadBlocks`. `data` is None after a read error."""

    token: int
    data: bytes | None


class BlocksMapped(Value):
    """The result of `MapBlocks`: the next `blocks` blocks are either all mapped or all unmapped."""

    token: int
    blocks: int
    mapped: bool


class ResetUnit(Value):
    """A task management function resets one LUN or, if `lun` is None, all LUNs visible to the session."""

    session: int
    lun: LunId | None


class CreateLun(Value):
    """Create a LUN of `blocks` zeroed blocks for `initiators`. If `lun` is None, take the lowest free number from 1.

    If the LUN exists with this size and one of `initiators` has access to it, the request succeeds and shares that LUN.
    """

    request: int
    lun: LunId | None
    blocks: int
    initiators: tuple[str, ...] = ()


class ResizeLun(Value):
    """Grow a LUN to `blocks` blocks. Initiators are notified by a unit attention."""

    request: int
    lun: LunId
    blocks: int


class DeleteLun(Value):
    """Delete a LUN and its data. The request is refused if the LUN has registrations, unless `force` is set.

    With `undo`, the request takes back a CreateLun. It is refused if another caller may rely on the LUN.
    """

    request: int
    lun: LunId
    force: bool = False
    undo: bool = False


class Mask(Value):
    """Hide a LUN from an initiator. The initiator's registrations remain until they are cleared or preempted.

    With `overrides_config`, the LUN stays hidden after a restart, even if the array's configuration presents it.
    """

    request: int
    lun: LunId
    initiator: str
    overrides_config: bool = False


class Unmask(Value):
    """Give an initiator access to a LUN."""

    request: int
    lun: LunId
    initiator: str


AdminEvent: TypeAlias = CreateLun | ResizeLun | DeleteLun | Mask | Unmask
Event: TypeAlias = Login | Logout | CommandReceived | BlocksRead | BlocksMapped | ResetUnit | AdminEvent


class LunImage(Value):
    """The state of one LUN, excluding its blocks. A saved image has registrations only if APTPL is active.

    `initiators` are the sorted names that have access to the LUN. `registrations` are sorted by nexus. `type` is None
    if there is no reservation; `holder` is None in that case and for the two all-registrants types.
    """

    lun: LunId
    blocks: int
    initiators: tuple[str, ...] = ()
    pr_generation: int = 0
    registrations: tuple[tuple[Nexus, int], ...] = ()
    holder: Nexus | None = None
    type: ReservationType | None = None
    hidden_from: tuple[str, ...] = ()
    """The sorted names of the initiators that a `Mask` with `overrides_config` has removed."""


class ArrayImage(Value):
    """The state from which an array is rebuilt after a power loss: its LUNs, sorted by number."""

    luns: tuple[LunImage, ...] = ()


class LoginError(Enum):
    """Why a login was refused."""

    TOO_MANY_NEXUSES = "The array has reached its limit of I_T nexuses."


class AdminError(Enum):
    """Why an administrative request was refused."""

    LUN_EXISTS = "A LUN with this number already exists."
    NO_FREE_LUN = "All LUN numbers are in use."
    NO_SUCH_LUN = "No LUN with this number exists."
    BAD_LUN = "LUN numbers must be between 0 and 255."
    BAD_SIZE = "A LUN must have between 1 and 2^37 blocks of 512 bytes (64 TiB)."
    SHRINK = "A LUN cannot be shrunk."
    REGISTERED = "Initiators are registered with this LUN; force the deletion if they no longer use it."
    SHARED = "Another request may rely on this LUN."
    BAD_INITIATOR = "An initiator name must have 1 to 223 characters."
    TOO_MANY_INITIATORS = "This LUN is already unmasked for the maximum number of initiators."


class SaveImage(Value):
    """Persist the state of one LUN. `image` is None for a deleted LUN."""

    lun: LunId
    image: LunImage | None


class AllocateBlocks(Value):
    """Size a LUN's backing store to `blocks` blocks, creating it if `fresh` is set. New blocks read as zeros."""

    lun: LunId
    blocks: int
    fresh: bool


class DiscardBlocks(Value):
    """Remove the backing store of a deleted LUN."""

    lun: LunId


class WriteBlocks(Value):
    """Write whole blocks at `lba`. If `durable` is set, they must reach the medium before the response is sent."""

    lun: LunId
    lba: int
    data: bytes
    durable: bool


class ReadBlocks(Value):
    """Read whole blocks. The driver must deliver `BlocksRead(token, data)` before any other event."""

    token: int
    lun: LunId
    lba: int
    blocks: int


class FillBlocks(Value):
    """Repeat one 512-byte block over an extent. If `block` is None, deallocate the extent so that it reads as zeros."""

    lun: LunId
    lba: int
    blocks: int
    block: bytes | None


class MapBlocks(Value):
    """Measure the mapped or unmapped extent at `lba`. The driver must deliver `BlocksMapped` before any other event."""

    token: int
    lun: LunId
    lba: int


class FlushBlocks(Value):
    """Make all earlier writes to this LUN durable before the response is sent."""

    lun: LunId


class Respond(Value):
    """Send the response to a command. The response is dropped if the session has already ended."""

    session: int
    tag: int
    result: Result


class LoginReply(Value):
    """Accept a login (`error` is None) or refuse it.

    Once a login is accepted, no command from an older session of the nexus is executed.
    """

    session: int
    error: LoginError | None = None


class EndSession(Value):
    """Close a session after a newer login of the same nexus, or RESET NEXUS. No further responses are sent on it."""

    session: int


class AdminReply(Value):
    """The outcome of one administrative request. `lun` is the number that a successful CreateLun returns."""

    request: int
    error: AdminError | None = None
    lun: LunId | None = None


class JournalEntry(Value):
    """A row of the command journal: a command that changed something or was refused.

    `key` is the key registered for the nexus when the command arrived, or None. `claimed_key`, `service_key` and `type`
    come from PERSISTENT RESERVE OUT; `lba` and `blocks` from block commands. `at` is on the array's clock.
    """

    at: Instant
    nexus: Nexus
    lun: LunId
    command: str
    status: Status
    sense: Sense | None
    key: int | None
    lba: int = 0
    blocks: int = 0
    claimed_key: int | None = None
    service_key: int | None = None
    type: ReservationType | None = None


Effect: TypeAlias = (
    SaveImage
    | AllocateBlocks
    | DiscardBlocks
    | WriteBlocks
    | ReadBlocks
    | FillBlocks
    | MapBlocks
    | FlushBlocks
    | Respond
    | LoginReply
    | EndSession
    | AdminReply
    | JournalEntry
)
