"""Bring a group's dedicated disk online and fence its previous owners with a persistent reservation.

Theory of operation. Each assignment of a group has a fencing token that only increases. A reservation
key encodes the token and the node, so the keys on a LUN show which owner is the newest. The steps are:

1. The caller powers off any earlier instances of the VM on this node.
2. Register our key on every path.
3. Read the keys. Withdraw if there is a newer token or a key from outside the cluster.
4. Take the reservation: RESERVE if there is no holder, otherwise PREEMPT the holder's key.
5. Preempt all other keys, then verify the result with READ FULL STATUS.
6. The caller starts the VM, but only after `DiskOutcome.ONLINE`.

Each node registers before it reads, so if two nodes compete, at least one sees the other's key. PREEMPT names the key
to remove, so it fails if that key is gone, and the procedure then returns to step 3. After step 5, every write from an
older owner fails with RESERVATION CONFLICT.
"""

import shlex
from collections.abc import Callable
from enum import Enum

from model.cluster.vocabulary import NO_NODE, SPARE, Instant, LunId, PathName, ReservationKey
from model.history.facts import FactKind
from model.storage.scsi import FullStatus, Nexus, Status
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import Paths, Steps, Wait

from .reservation import KeyState, is_absent, preempt, proof, read_keys, register, reserve, unregister

ROUNDS = 12  # each lost race means that another initiator made progress; more losses in a row count as a fault
PAUSE_US = 50_000
IMPORT_FENCED = "an import no longer holds the disk; its writes are now rejected"


class DiskOutcome(Enum):
    """The result of bringing a disk online."""

    ONLINE = "the disk is reserved for this node"
    SUPERSEDED = "a newer owner holds the disk"
    NO_PATH = "the array did not respond on any path"
    MISSING = "the array responds but does not present this LUN to the node"
    FOREIGN = "a host outside the cluster has registered a key on the disk"
    UNKNOWN_CONTENTS = "the LUN does not hold what the cluster database expects"
    CONTENDED = "other initiators kept changing the reservation"


def describe_outcome(outcome: DiskOutcome, group: str, lun: LunId) -> str:
    """Return why a disk did not come online, with the remedy if an operator must act."""
    if outcome is not DiskOutcome.FOREIGN:
        return str(outcome.value)
    return f"{outcome.value}; {foreign_remedy(lun)}, then `hvc online {shlex.quote(group)}`"


def describe_holder(holder: int | None, lun: LunId) -> str:
    """Describe who holds a disk that this node has lost. `holder` is the reservation's key, or None if unreserved."""
    if holder is None:
        return "the disk has no reservation: the array lost it in a power failure, or it was cleared"
    if ReservationKey.decode(holder) is None:
        return f"a host outside the cluster has taken the disk; {foreign_remedy(lun)}"
    return "another node holds the reservation"


def foreign_remedy(lun: LunId) -> str:
    """Return the advice for a disk on which a host outside the cluster has a key."""
    return f"if that host should not have the disk, run `hvc remove reservation {lun}`"


def bring_online(
    out: Outbox,
    paths: Paths,
    initiator: str,
    group: str,
    lun: LunId,
    key: ReservationKey,
    is_current: Callable[[Instant], bool],
) -> Steps[tuple[DiskOutcome, tuple[PathName, ...]]]:
    """Run steps 2 to 5. Return the outcome and, for ONLINE, the paths on which the reservation was verified.

    An array without APTPL may have lost a newer owner's key. On such an array we wait, after registering, until
    `is_current(then)` confirms that our database is up to date; the caller cancels this procedure if the group was
    reassigned. Any newer owner must then register after us, so it preempts our key unless a power loss has erased that
    key.
    """
    mine = key.encode()
    registered: tuple[PathName, ...] = ()
    state: KeyState | None = None
    for _ in range(ROUNDS):
        if not registered:
            registered, state, volatile = yield from register(paths, lun, mine)
            if not registered:
                absent = yield from is_absent(paths, lun)
                return (DiskOutcome.MISSING if absent else DiskOutcome.NO_PATH), ()
            if volatile and (state is None or _refusal(state, key) is None):
                registered_at, state = out.now, None
                while not is_current(registered_at):
                    yield Wait(PAUSE_US)
        if state is None:
            state = yield from read_keys(_these(registered), lun)
        if state is None or mine not in state.keys:
            registered, state = (), None  # a path failed, or a newer owner removed our key: start over
            yield Wait(PAUSE_US)
            continue
        refusal = _refusal(state, key)
        if refusal is not None:
            if state.holder != mine:  # unregistering the holder would release the reservation and let any host write
                yield from unregister(_these(registered), lun, mine)
            return refusal, ()
        if state.holder == 0:  # an all-registrants reservation, which no node makes: preempt all its holders
            yield from preempt(registered[0], lun, mine, 0)
            registered, state = (), None
            continue
        if (yield from _take(out, registered[0], group, lun, mine, state)):
            status, caveat = yield from proof(registered[0], lun)
            if status is not None and _alone(status, initiator, registered, mine):
                reason = f"this node holds the reservation and is the only registrant{caveat}"
                out.fact(FactKind.DISK_ONLINE, reason, group=group, lun=lun, fencing_token=key.fencing_token)
                return DiskOutcome.ONLINE, registered
            if status is not None and _stray_path(status, initiator, registered, mine):
                yield from preempt(registered[0], lun, mine, mine)  # removes our key from unresponsive paths
                registered = ()
        state = None
    return DiskOutcome.CONTENDED, ()


def join_path(path: PathName, lun: LunId, key: ReservationKey) -> Steps[bool]:
    """Register our key on an additional path to a disk that we hold. Return True if the VM may use the path.

    A delayed command can register us on a path long after a newer owner has read the keys. A VM therefore uses a path
    only if the keys were checked after the registration.
    """
    mine = key.encode()
    for _ in range(ROUNDS):
        state = yield from read_keys(_these((path,)), lun)
        if state is not None and (state.holder != mine or _refusal(state, key) is not None):
            return False
        if state is not None:
            registered, after, _ = yield from register(_these((path,)), lun, mine)
            if registered and after is not None and after.holder == mine and mine in after.keys:
                return _refusal(after, key) is None
        yield Wait(PAUSE_US)
    return False


def check_reservation(
    out: Outbox, paths: Paths, usable: Paths, group: str, lun: LunId, key: ReservationKey
) -> Steps[KeyState | None]:
    """Check that we still hold an online disk and remove stale keys. Return the keys, or None on no response.

    A node that stalled just before registering may register after a newer owner has read the keys, and may never
    withdraw that key. The holder therefore removes keys with older fencing tokens, which are always obsolete. PREEMPT
    names the key, so it cannot remove any other key. `usable` returns the paths on which we are registered.
    """
    mine = key.encode()
    state = yield from read_keys(paths, lun)
    if state is None or state.holder != mine:
        return state
    for other in sorted(set(state.keys)):
        parts, through = ReservationKey.decode(other), usable()
        if parts is None or parts.fencing_token >= key.fencing_token or not through:
            continue
        if (yield from preempt(through[0], lun, mine, other)) is Status.GOOD:
            _preempted(out, group, lun, other)
    return state


def _these(paths: tuple[PathName, ...]) -> Paths:
    return lambda: paths


def _refusal(state: KeyState, key: ReservationKey) -> DiskOutcome | None:
    for other in (*state.keys, state.holder) if state.holder else state.keys:
        parts = ReservationKey.decode(other)
        if parts is None:
            return DiskOutcome.FOREIGN
        if parts.fencing_token > key.fencing_token or (
            parts.fencing_token == key.fencing_token and parts.node != key.node
        ):
            return DiskOutcome.SUPERSEDED
    return None


def _take(out: Outbox, path: PathName, group: str, lun: LunId, mine: int, state: KeyState) -> Steps[bool]:
    """Become the holder and remove all other keys (steps 4 and 5). Return False if the keys must be read again."""
    if state.holder is None:
        if (yield from reserve(path, lun, mine)) is not Status.GOOD:
            return False
    elif state.holder != mine:
        if (yield from preempt(path, lun, mine, state.holder)) is not Status.GOOD:
            return False
        _preempted(out, group, lun, state.holder)
    for other in sorted(set(state.keys)):
        if other not in (mine, state.holder):
            status = yield from preempt(path, lun, mine, other)
            if status is not Status.GOOD:
                return False
            _preempted(out, group, lun, other)
    return True


def _preempted(out: Outbox, group: str, lun: LunId, victim: int) -> None:
    parts = ReservationKey.decode(victim)
    assert parts is not None, "foreign keys were rejected earlier"
    reason = (
        f"{out.name(parts.node)} held the obsolete fencing token {parts.fencing_token}; its writes are now rejected"
    )
    if parts.node == NO_NODE:
        reason = IMPORT_FENCED
    elif parts.fencing_token == SPARE:
        reason = f"{out.name(parts.node)} had cleared the reservation and reserved the disk for the next owner"
    out.fact(
        FactKind.DISK_PREEMPTED, reason, group=group, lun=lun, victim=parts.node, fencing_token=parts.fencing_token
    )


def _alone(status: FullStatus, initiator: str, registered: tuple[PathName, ...], mine: int) -> bool:
    ours = {Nexus(initiator, path) for path in registered}
    rows = status.registrations
    return (
        {row.nexus for row in rows} == ours and all(row.key == mine for row in rows) and any(row.holder for row in rows)
    )


def _stray_path(status: FullStatus, initiator: str, registered: tuple[PathName, ...], mine: int) -> bool:
    return any(
        row.key == mine and row.nexus.initiator == initiator and row.nexus.port not in registered
        for row in status.registrations
    )
