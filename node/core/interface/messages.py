"""Messages between nodes: heartbeats, Raft RPCs, reports to the leader, and live migration.

Messages are one-way; a reply is a separate message. Any message may be lost, duplicated, delayed or reordered.
Migration messages therefore carry the group, its fencing token on the source, and the move number. Raft names follow
the paper (Ongaro and Ousterhout, 2014) and, for pre-vote, section 9.6 of Ongaro's dissertation. Class and field names
are part of the wire format.

The memory of a paused VM (`MemoryImage`) is valid only for the exact disk contents at the time of the pause. Before
resuming a VM, the target reads the end of its journal. If that does not match, the memory is discarded and the VM
boots.
"""

from collections.abc import Sequence
from typing import TypeAlias

from model.cluster.vocabulary import BLOCK_BYTES, FencingToken, Incarnation, NodeId, ResourceState, StoreId
from model.storage.journal import Tail, capacity, decode, follow_problem, lba_of, size_problem, tail_after
from model.values import Tagged, Value

from .catalog_commands import EndMount, ReportCatalog
from .commands import Command, Configuration
from .disk_commands import ReportDisks
from .requests import Outcome, Request

TAIL_BLOCKS = 2
"""The last journal record and the next block, which the guest would have written had it kept running."""


class MemoryImage(Value):
    """The memory of a paused VM: the tail of its fully flushed journal, empty for a real VM, and its VHD's size."""

    tail: Tail
    lun_blocks: int


def is_sane(image: MemoryImage) -> bool:
    """Return True if an image received from a peer could be the memory of a running VM."""
    if image.tail.saved:
        return False  # a saved VM is not running
    return size_problem(image.lun_blocks) is None and 0 <= image.tail.sequence <= capacity(image.lun_blocks)


def tail_range(image: MemoryImage) -> tuple[int, int]:
    """Return the (lba, blocks) to read before resuming. The second block may lie past the end of the disk."""
    return lba_of(image.tail.sequence), TAIL_BLOCKS


def matches_journal(image: MemoryImage, data: bytes) -> bool:
    """Return True if the journal still ends where the image expects. `data` is the content of `tail_range`."""
    last, behind = decode(data[:BLOCK_BYTES]), decode(data[BLOCK_BYTES:])
    if last is None or tail_after(last) != image.tail:
        return False
    return behind is None or follow_problem(image.tail, behind) is not None


class OfferVm(Tagged):
    """Ask the target to accept a live migration. Repeated until the target replies."""

    group: str
    fencing_token: FencingToken
    move: int
    memory_mb: int


class VmTaken(Tagged):
    """The target's reply to OfferVm. If `holds` is set, it confirms that the target has all the VM's memory."""

    group: str
    fencing_token: FencingToken
    move: int
    ok: bool
    holds: bool
    reason: str


class LastOfVm(Tagged):
    """The final memory transfer, sent after the VM has paused. Repeated until the target confirms it."""

    group: str
    fencing_token: FencingToken
    move: int
    image: MemoryImage


class WhereIsVm(Tagged):
    """Ask the target for the address to which the source should forward the VM's pending requests."""

    group: str
    fencing_token: FencingToken


class VmServed(Tagged):
    """The reply to WhereIsVm: the migrated VM is now served at `address`."""

    group: str
    fencing_token: FencingToken
    address: str


class MoveReport(Tagged):
    """The source's report on a live migration. Repeated to the leader until the database reflects it.

    If `handed` is set, the VM is paused and incarnation `holder` of the target has all its memory. The source then must
    not resume the VM until the database shows that the move has ended. Otherwise the VM has resumed on the source.
    """

    group: str
    fencing_token: FencingToken
    move: int
    handed: bool
    target: NodeId
    holder: Incarnation
    reason: str


class StorageReport(Tagged):
    """The owner's report on a VM's disks. Repeated to the leader until the database reflects it."""

    command: ReportDisks


class CatalogReport(Tagged):
    """A node's report on the catalogs that it has written or mounted. Repeated like a `StorageReport`."""

    command: EndMount | ReportCatalog


MigrationMessage: TypeAlias = (
    OfferVm | VmTaken | LastOfVm | WhereIsVm | VmServed | MoveReport | StorageReport | CatalogReport
)

MIGRATION_MESSAGES: tuple[type[MigrationMessage], ...] = (
    OfferVm,
    VmTaken,
    LastOfVm,
    WhereIsVm,
    VmServed,
    MoveReport,
    StorageReport,
    CatalogReport,
)


class Heard(Value):
    """An acknowledgement inside a heartbeat: the highest sequence number received from a peer's incarnation.

    `late` names the networks on which that peer's heartbeats are missing or lag behind.
    """

    node: NodeId
    incarnation: Incarnation
    sequence: int
    late: tuple[str, ...] = ()


class Unheard(Value):
    """The peers whose heartbeats do not reach a node on one network."""

    network: str
    nodes: tuple[NodeId, ...]


class Heartbeat(Value):
    """A node's periodic status. The same heartbeat is sent on every network in use."""

    node: NodeId
    store: StoreId
    incarnation: Incarnation
    sequence: int
    member: bool  # the sender believes that this incarnation is a cluster member
    term: int
    leader: NodeId  # the sender's leader in `term`, or NO_NODE
    quorum: bool  # set by a leader that a quorum has acknowledged recently
    last_index: int
    commit: int
    storage: bool  # at least one path to the array works
    leaving: bool  # the sender is stopping gracefully
    hears: Sequence[Heard]
    unlinked: tuple[str, ...] = ()  # the VM networks whose link is down, sorted
    ignores: bool = False  # the sender was started with IgnorePersistentState and has not joined yet
    redirected: bool = False  # the sender uses, or is about to use, redirected I/O for shared volumes
    storage_age_us: int = 0  # with `storage`: how long ago the sender sent a command that the array has answered
    unheard: tuple[Unheard, ...] = ()  # only the networks on which a peer is silent
    roles_version: int = 0  # of the networks' roles in the sender's database
    lacks_client_link: bool = False  # the sender has no link to the network of the cluster's address
    guarantee_us: int = 0  # for how long after the echoed heartbeat of its leader the sender rejects other candidates
    interval_us: int = 0  # the time between the sender's heartbeats


class Entry(Value):
    """A Raft log entry."""

    index: int
    term: int
    command: Command


class PreVote(Value):
    """Ask whether the receiver would vote for the sender in `term`. Does not change the receiver's term or vote."""

    term: int
    last_index: int
    last_term: int
    transfer: bool = False


class PreVoteReply(Value):
    """The reply to a PreVote for `term`.

    `own_term` lets a stale candidate catch up. `abstains` means that the voter cannot vote for any candidate yet, for
    example because it was started with -PreventQuorum. `last_index` and `last_term` describe the voter's log.
    """

    term: int
    granted: bool
    own_term: int
    reason: str
    abstains: bool = False
    last_index: int = 0
    last_term: int = 0


class RequestVote(Value):
    """Request a vote in `term`. `transfer` is set if the leader triggered this election with TimeoutNow."""

    term: int
    last_index: int
    last_term: int
    transfer: bool = False


class VoteReply(Value):
    """The reply to RequestVote. `own_term` is the voter's term after handling the request."""

    term: int
    granted: bool
    own_term: int
    reason: str


class AppendEntries(Value):
    """The entries after (prev_index, prev_term), and the leader's commit index. `probe` identifies the request."""

    term: int
    prev_index: int
    prev_term: int
    commit: int
    entries: tuple[Entry, ...]
    probe: int


class AppendReply(Value):
    """The reply to AppendEntries. On success, the logs match up to `match`; otherwise, retry from `match` + 1."""

    term: int
    success: bool
    match: int
    probe: int


class InstallSnapshot(Value):
    """The database at `last_index`, for a follower that needs entries the leader has already compacted."""

    term: int
    last_index: int
    last_term: int
    configuration: Configuration
    database: bytes
    probe: int


class TimeoutNow(Value):
    """Transfer leadership: the receiver starts an election immediately."""

    term: int


class Nominate(Value):
    """Ask the receiver to campaign because the sender needs the witness's vote and cannot get it.

    `entries` are the entries that the receiver lacks, preceded by `snapshot` if the sender has compacted some of them.
    """

    entries: AppendEntries
    snapshot: InstallSnapshot | None = None


class GroupReport(Value):
    """An owner's report on a group. Repeated to the leader until the database reflects it.

    `outcome` is ONLINE, OFFLINE, FAILED, or PENDING while a role's resources are changing state. `cause` classifies a
    failure: path, superseded, reservation, vm or resource. `revision` increases with each resource state change.
    """

    group: str
    fencing_token: FencingToken
    outcome: str
    cause: str
    reason: str
    revision: int = 0
    resources: tuple[tuple[str, ResourceState], ...] = ()


Report: TypeAlias = GroupReport | MoveReport | StorageReport | CatalogReport


class Forward(Value):
    """An operator's request, forwarded to the leader."""

    request: Request


class Forwarded(Value):
    """The leader's reply to the request with this id."""

    request: str
    outcome: Outcome


Message: TypeAlias = (
    PreVote
    | PreVoteReply
    | RequestVote
    | VoteReply
    | AppendEntries
    | AppendReply
    | InstallSnapshot
    | TimeoutNow
    | Nominate
    | GroupReport
    | Forward
    | Forwarded
    | MigrationMessage
)


def term_in(message: Message) -> int:
    """Return the sender's current term, or 0 if the message does not reveal it."""
    match message:
        case PreVote():
            return message.term - 1
        case PreVoteReply() | VoteReply():
            return message.own_term
        case RequestVote() | AppendEntries() | AppendReply() | InstallSnapshot() | TimeoutNow():
            return message.term
        case Nominate():
            return message.entries.term
        case GroupReport() | Forward() | Forwarded():
            return 0
        case (
            OfferVm()
            | VmTaken()
            | LastOfVm()
            | WhereIsVm()
            | VmServed()
            | MoveReport()
            | StorageReport()
            | CatalogReport()
        ):
            return 0
