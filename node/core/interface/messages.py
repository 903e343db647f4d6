"""What nodes say to each other: heartbeats on the buses; consensus, reports and live migrations between peers.

Messages go one way; a reply is a message too. All may be lost, doubled, late or out of order. Those of a live migration
name the group, its generation on the source and the number of the move, so that nothing of an older move is taken for
this one. Names follow the Raft paper (Ongaro and Ousterhout, 2014) and, for pre-vote, Ongaro's dissertation section
9.6.

The memory of a paused VM (`GuestImage`) is worth something only with the very disk for which it was written. So whoever
resumes a VM reads the end of its journal first; if that is not as the memory says, the memory is thrown away and the VM
boots.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeAlias

from model.cluster.vocabulary import BLOCK_BYTES, Generation, Incarnation, NodeId, ResourceState, StoreId
from model.storage.journal import Tail, capacity, decode, follow_problem, lba_of, size_problem, tail_after
from model.values import value

from .commands import Command, Configuration

LOOK_BLOCKS = 2
"""The last record, and the block behind it: what a guest that went on would have written next."""


@value
class GuestImage:
    """A paused VM: the end of its journal, all of which is on the LUN, and how large that LUN is."""

    tail: Tail
    lun_blocks: int


def is_sane(image: GuestImage) -> bool:
    """Whether an image that came over a wire can be a VM's memory at all."""
    if image.tail.saved:
        return False  # it does not run
    return size_problem(image.lun_blocks) is None and 0 < image.tail.sequence <= capacity(image.lun_blocks)


def look_at(image: GuestImage) -> tuple[int, int]:
    """What to read before a VM goes on: (lba, blocks). A journal ends before the VHD footer, so both blocks exist."""
    return lba_of(image.tail.sequence), LOOK_BLOCKS


def stands(image: GuestImage, data: bytes) -> bool:
    """Whether the journal still ends where the memory says, by what `look_at` has read."""
    last, behind = decode(data[:BLOCK_BYTES]), decode(data[BLOCK_BYTES:])
    if last is None or tail_after(last) != image.tail:
        return False
    return behind is None or follow_problem(image.tail, behind) is not None


@value
class OfferVm:
    """Setup: can you take this VM? Asked again until it is answered."""

    group: str
    generation: Generation
    move: int
    memory_mb: int


@value
class VmTaken:
    """The target's answer, to an offer or (`holds`) to the last of the memory: it has it and keeps it."""

    group: str
    generation: Generation
    move: int
    ok: bool
    holds: bool
    reason: str


@value
class LastOfVm:
    """The VM is paused; with this its memory is complete. Said again until the target holds it."""

    group: str
    generation: Generation
    move: int
    image: GuestImage


@value
class WhereIsVm:
    """The source holds requests for the VM of this generation, and asks where they are to go."""

    group: str
    generation: Generation


@value
class VmServed:
    """The VM that was handed over under that generation is served at `address` now."""

    group: str
    generation: Generation
    address: str


@value
class MoveReport:
    """The source tells the leader how a live move stands; repeated until the database says so.

    `handed`: the VM is paused and `holder`, a life of the target, has all its memory. From then on the source does not
    go on with it until the database says that this move is over. Otherwise the VM has gone on where it was.
    """

    group: str
    generation: Generation
    move: int
    handed: bool
    target: NodeId
    holder: Incarnation
    reason: str


MigrationMessage: TypeAlias = OfferVm | VmTaken | LastOfVm | WhereIsVm | VmServed | MoveReport

MIGRATION_MESSAGES: tuple[type[MigrationMessage], ...] = (
    OfferVm,
    VmTaken,
    LastOfVm,
    WhereIsVm,
    VmServed,
    MoveReport,
)


@value
class Heard:
    """What a heartbeat says of one peer: the newest sequence heard from it, per incarnation, on any bus or directly."""

    node: NodeId
    incarnation: Incarnation
    sequence: int
    on_bus: bool


@value
class Heartbeat:
    """One beat of a node, the same on every bus."""

    node: NodeId
    store: StoreId
    incarnation: Incarnation
    sequence: int
    member: bool  # in the cluster under this incarnation, as far as the sender knows
    term: int
    leader: NodeId  # whom the sender follows in `term`, NO_NODE when unknown
    quorum: bool  # from a leader: enough voters answered it recently
    last_index: int
    commit: int
    storage: bool  # at least one path to the array is up
    leaving: bool  # the sender was asked to stop
    hears: Sequence[Heard]
    unlinked: tuple[str, ...] = ()  # networks of VMs to which its cable is out, sorted
    ignores: bool = False  # it was started to ignore persistent state, and has not joined yet
    redirected: bool = False  # it reaches shared volumes through another node, or is about to


@value
class Entry:
    """One log entry."""

    index: int
    term: int
    command: Command


@value
class PreVote:
    """Could I win an election in `term`? Changes nothing at the receiver."""

    term: int
    last_index: int
    last_term: int
    transfer: bool = False


@value
class PreVoteReply:
    """Answer to PreVote of `term`; `own_term` lets a stale asker catch up.

    `abstains`: it votes for nobody, for it was started with prevented quorum and no cluster has taken it in yet.
    `last_index`, `last_term`: where the log of whoever answers ends.
    """

    term: int
    granted: bool
    own_term: int
    reason: str
    abstains: bool = False
    last_index: int = 0
    last_term: int = 0


@value
class RequestVote:
    """Vote for me in `term`. `transfer`: the leader itself asked for this election (TimeoutNow)."""

    term: int
    last_index: int
    last_term: int
    transfer: bool = False


@value
class VoteReply:
    """Answer to RequestVote; `own_term` is the voter's term after it answered."""

    term: int
    granted: bool
    own_term: int
    reason: str


@value
class AppendEntries:
    """Entries after (prev_index, prev_term), and how far the leader has committed. `probe` numbers the exchange."""

    term: int
    prev_index: int
    prev_term: int
    commit: int
    entries: tuple[Entry, ...]
    probe: int


@value
class AppendReply:
    """Success: the logs match up to `match`. Failure: they differ at or before `match` + 1, try from there."""

    term: int
    success: bool
    match: int
    probe: int


@value
class InstallSnapshot:
    """The database as of `last_index`, for a follower whose next entry is no longer in the leader's log."""

    term: int
    last_index: int
    last_term: int
    configuration: Configuration
    database: bytes
    probe: int


@value
class TimeoutNow:
    """Leadership transfer: the receiver starts an election at once."""

    term: int


@value
class Nominate:
    """A voter that needs the witness and cannot reach it asks the receiver to stand instead, and gives it its log.

    `entries` are what the receiver lacks; `snapshot` comes first if the receiver's log ends before them.
    """

    entries: AppendEntries
    snapshot: InstallSnapshot | None = None


@value
class GroupReport:
    """An owner tells the leader how a group stands; repeated until the database says so.

    `outcome` is one of ONLINE, OFFLINE, FAILED, and PENDING of a role of resources that changes; `cause` says why it
    failed: path, superseded, reservation, vm, resource. `revision` rises with every change of a resource's state.
    """

    group: str
    generation: Generation
    outcome: str
    cause: str
    reason: str
    revision: int = 0
    resources: tuple[tuple[str, ResourceState], ...] = ()


@value
class Forward:
    """An operator's request handed on to the leader; `ticket` comes back with the answer."""

    ticket: int
    command: bytes


@value
class Forwarded:
    """The leader's answer to Forward."""

    ticket: int
    ok: bool
    code: str
    text: str


Message: TypeAlias = (
    Heartbeat
    | PreVote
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
    """The term that the sender is in, as far as a message tells; 0 where it tells nothing."""
    match message:
        case PreVote():
            return message.term - 1
        case PreVoteReply() | VoteReply():
            return message.own_term
        case Heartbeat() | RequestVote() | AppendEntries() | AppendReply() | InstallSnapshot() | TimeoutNow():
            return message.term
        case Nominate():
            return message.entries.term
        case GroupReport() | Forward() | Forwarded():
            return 0
        case OfferVm() | VmTaken() | LastOfVm() | WhereIsVm() | VmServed() | MoveReport():
            return 0
