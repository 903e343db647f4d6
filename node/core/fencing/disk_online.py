"""Brings a group's disk online: the reservation procedure that lets one generation write, and no older one.

These are steps 2 to 5 of the procedure in ARCHITECTURE.md. Step 1 (older VMs of this node are off) is the caller's
duty; step 6 (start the VM) follows only `DiskOutcome.ONLINE`. After step 5 every write of an older owner meets
RESERVATION CONFLICT.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum

from model.cluster.vocabulary import Generation, Instant, LunId, PathName, ReservationKey
from model.history.facts import FactKind
from model.storage.scsi import FullStatus, Nexus, Status
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import Paths, Steps, Wait

from .reservation import Seen, is_absent, look, preempt, proof, register, reserve, unregister

ROUNDS = 12  # each lost race means somebody else made progress; more than this many in a row is a fault worth reporting
PAUSE_US = 50_000
SPARE = Generation(0)
"""The generation in the key of a node that keeps a disk for whoever owns it next (`clear_reservation`)."""


class DiskOutcome(Enum):
    """How bringing a disk online ended."""

    ONLINE = "reserved for this node alone"
    SUPERSEDED = "a newer generation has it"
    NO_PATH = "the array did not answer on any path"
    MISSING = "the array answers, but does not present this LUN to the node"
    FOREIGN = "a host outside the cluster has registered a key on it"
    CONTENDED = "others kept changing the reservation"


def told(outcome: DiskOutcome, group: str, lun: LunId) -> str:
    """Why a disk did not come online, with the way out where an operator has to find it."""
    if outcome is not DiskOutcome.FOREIGN:
        return str(outcome.value)
    return f"{outcome.value}; {_way_out(lun)}, then `hvc online {group}`"


def lost_to(holder: int | None, lun: LunId) -> str:
    """Who has a disk that was ours; the key of the reservation, None without one."""
    if holder is None:
        return "nobody holds it: the array did not keep it through a loss of power, or somebody has cleared it"
    if ReservationKey.decode(holder) is None:
        return f"a host outside the cluster has taken it; {_way_out(lun)}"
    return "another node holds it"


def _way_out(lun: LunId) -> str:
    return f"unless it is to have the disk, run `hvc Clear-ClusterDiskReservation -Disk {lun}`"


def bring_online(
    out: Outbox,
    paths: Paths,
    initiator: str,
    group: str,
    lun: LunId,
    key: ReservationKey,
    is_current: Callable[[Instant], bool],
) -> Steps[tuple[DiskOutcome, tuple[PathName, ...]]]:
    """Register, look, take the reservation, remove older keys, verify. ONLINE only if the array said so.

    Returns with it the paths on which that was verified.

    An array without APTPL may have forgotten a newer generation's key. On such an array we wait, after registering,
    until `is_current(then)` confirms that our database is up to date; the caller cancels this procedure if the group
    was reassigned. Any newer owner then comes after our key, and preempts it unless a power loss has erased it.
    """
    mine = key.encode()
    registered: tuple[PathName, ...] = ()
    what: Seen | None = None
    for _ in range(ROUNDS):
        if not registered:
            registered, what, volatile = yield from register(paths, lun, mine)
            if not registered:
                absent = yield from is_absent(paths, lun)
                return (DiskOutcome.MISSING if absent else DiskOutcome.NO_PATH), ()
            if volatile and (what is None or _refusal(what, key) is None):
                registered_at, what = out.now, None
                while not is_current(registered_at):
                    yield Wait(PAUSE_US)
        if what is None:
            what = yield from look(_these(registered), lun)
        if what is None or mine not in what.keys:
            registered, what = (), None  # a path broke, or a newer owner removed us: begin again and look
            yield Wait(PAUSE_US)
            continue
        refusal = _refusal(what, key)
        if refusal is not None:
            if what.holder != mine:  # a holder that unregisters releases the LUN, and anybody may write
                yield from unregister(_these(registered), lun, mine)
            return refusal, ()
        if what.holder == 0:  # all registrants hold it, which no node asks for: it is taken from all at once
            yield from preempt(registered[0], lun, mine, 0)
            registered, what = (), None
            continue
        if (yield from _take(out, registered[0], group, lun, mine, what)):
            status, but = yield from proof(registered[0], lun)
            if status is not None and _alone(status, initiator, registered, mine):
                reason = f"only this node is registered, and it holds the reservation{but}"
                out.fact(FactKind.DISK_ONLINE, reason, group=group, lun=lun, generation=key.generation)
                return DiskOutcome.ONLINE, registered
            if status is not None and _stray_path(status, initiator, registered, mine):
                yield from preempt(registered[0], lun, mine, mine)  # drops our key from paths that no longer answer
                registered = ()
        what = None
    return DiskOutcome.CONTENDED, ()


def join_path(path: PathName, lun: LunId, key: ReservationKey) -> Steps[bool]:
    """Register on one more path while the disk is ours; True when the VM may use it.

    A command that was stuck on a path may register us there long after a newer owner has looked. So a VM never uses a
    path on which nobody has looked after the registration.
    """
    mine = key.encode()
    for _ in range(ROUNDS):
        what = yield from look(_these((path,)), lun)
        if what is not None and (what.holder != mine or _refusal(what, key) is not None):
            return False
        if what is not None:
            registered, after, _ = yield from register(_these((path,)), lun, mine)
            if registered and after is not None and after.holder == mine and mine in after.keys:
                return _refusal(after, key) is None
        yield Wait(PAUSE_US)
    return False


def keep(out: Outbox, paths: Paths, usable: Paths, group: str, lun: LunId, key: ReservationKey) -> Steps[Seen | None]:
    """Look whether a disk that is online is still ours; returns what was seen, None without an answer.

    A node that stood still just before it registered may have done so after a newer owner had looked. It may never take
    that key back, so the owner removes it. It removes only keys of older generations, which are over whoever asks, and
    only while it holds the disk. PREEMPT names the key, and so never removes another one. `usable`: paths that have our
    key.
    """
    mine = key.encode()
    what = yield from look(paths, lun)
    if what is None or what.holder != mine:
        return what
    for other in sorted(set(what.keys)):
        parts, through = ReservationKey.decode(other), usable()
        if parts is None or parts.generation >= key.generation or not through:
            continue
        if (yield from preempt(through[0], lun, mine, other)) is Status.GOOD:
            _preempted(out, group, lun, other)
    return what


def _these(paths: tuple[PathName, ...]) -> Paths:
    return lambda: paths


def _refusal(what: Seen, key: ReservationKey) -> DiskOutcome | None:
    for other in (*what.keys, what.holder) if what.holder else what.keys:
        parts = ReservationKey.decode(other)
        if parts is None:
            return DiskOutcome.FOREIGN
        if parts.generation > key.generation or (parts.generation == key.generation and parts.node != key.node):
            return DiskOutcome.SUPERSEDED
    return None


def _take(out: Outbox, path: PathName, group: str, lun: LunId, mine: int, what: Seen) -> Steps[bool]:
    """Steps 4 and 5: become the holder, then remove every other key. False: something changed, look again."""
    if what.holder is None:
        if (yield from reserve(path, lun, mine)) is not Status.GOOD:
            return False
    elif what.holder != mine:
        if (yield from preempt(path, lun, mine, what.holder)) is not Status.GOOD:
            return False
        _preempted(out, group, lun, what.holder)
    for other in sorted(set(what.keys)):
        if other not in (mine, what.holder):
            status = yield from preempt(path, lun, mine, other)
            if status is not Status.GOOD:
                return False
            _preempted(out, group, lun, other)
    return True


def _preempted(out: Outbox, group: str, lun: LunId, victim: int) -> None:
    parts = ReservationKey.decode(victim)
    assert parts is not None, "foreign keys were refused before"
    reason = f"node {parts.node} no longer owns generation {parts.generation}; its writes are refused from now on"
    if parts.generation == SPARE:
        reason = f"node {parts.node} has kept it for its next owner since it was cleared"
    out.fact(FactKind.DISK_PREEMPTED, reason, group=group, lun=lun, victim=parts.node, generation=parts.generation)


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
