"""SPC-4 persistent reservation commands as procedure steps: register, read, reserve, preempt and unregister.

Callers such as `disk_online` and `disk_witness` decide who gets the LUN. An UNKNOWN status is always resolved by
reading again. Every command that registers or unregisters sets APTPL (persist through power loss), because the last
such command determines the setting for the whole LUN.
"""

from model.cluster.vocabulary import LunId, PathName
from model.storage.scsi import (
    APTPL_REFUSED,
    Capabilities,
    Command,
    FullStatus,
    Keys,
    PersistentReserveIn,
    PersistentReserveOut,
    Reservation,
    ReserveIn,
    ReserveOut,
    Status,
    TestUnitReady,
)
from model.values import Value
from node.core.interface.procedure import Paths, ScsiResults, Steps, send_on_any_path, send_scsi

LOGICAL_UNIT_NOT_SUPPORTED = (0x25, 0x00)  # SPC-4 annex D
READ_KEYS = PersistentReserveIn(ReserveIn.READ_KEYS)
READ_RESERVATION = PersistentReserveIn(ReserveIn.READ_RESERVATION)
READ_FULL_STATUS = PersistentReserveIn(ReserveIn.READ_FULL_STATUS)
REPORT_CAPABILITIES = PersistentReserveIn(ReserveIn.REPORT_CAPABILITIES)
VOLATILE = "; this array loses its reservations in a power failure, which would force the group to restart"


class KeyState(Value):
    """A LUN's registered keys and the key of its reservation holder, if any."""

    keys: tuple[int, ...]
    holder: int | None


def parse_keys(keys: ScsiResults) -> KeyState | None:
    """Parse the results of READ KEYS and READ RESERVATION. Return None unless both are GOOD."""
    first, second = (answer.payload for answer in keys)
    if isinstance(first, Keys) and isinstance(second, Reservation):
        return KeyState(first.keys, second.key)
    return None


def read_keys(paths: Paths, lun: LunId) -> Steps[KeyState | None]:
    """Send READ KEYS and READ RESERVATION on any path that responds. Return None on failure."""
    answers = yield from send_on_any_path(paths, lun, READ_KEYS, READ_RESERVATION)
    return parse_keys(answers)


def register_on_path(
    path: PathName, lun: LunId, key: int, *more: Command, old: int | None = None
) -> Steps[ScsiResults]:
    """Register `key` on one path (a key of 0 unregisters), then send the commands in `more`. Return all results.

    The default command is REGISTER AND IGNORE EXISTING KEY. If `old` is given, REGISTER is sent instead, which fails
    unless `old` is our current key. If the array rejects APTPL, the command is repeated without that flag.
    """
    answers, _ = yield from _register_on_path(path, lun, key, more, old)
    return answers


def _register_on_path(
    path: PathName, lun: LunId, key: int, more: tuple[Command, ...], old: int | None
) -> Steps[tuple[ScsiResults, bool]]:
    """Register on one path. Return the results, and whether the array rejected APTPL."""
    action = ReserveOut.REGISTER_AND_IGNORE_EXISTING_KEY if old is None else ReserveOut.REGISTER
    answers = yield from send_scsi(path, lun, PersistentReserveOut(action, old or 0, key, aptpl=True), *more)
    if answers[0].sense not in APTPL_REFUSED:
        return answers, False
    answers = yield from send_scsi(path, lun, PersistentReserveOut(action, old or 0, key, aptpl=False), *more)
    return answers, True


def register(paths: Paths, lun: LunId, key: int) -> Steps[tuple[tuple[PathName, ...], KeyState | None, bool]]:
    """Send REGISTER AND IGNORE EXISTING KEY on every path.

    Return the paths that succeeded, the keys read on the last of them, and whether the array rejected APTPL.
    """
    done: list[PathName] = []
    last: KeyState | None = None
    volatile = False
    for path in paths():
        answers, refused = yield from _register_on_path(path, lun, key, (READ_KEYS, READ_RESERVATION), None)
        if answers[0].status is Status.GOOD:
            done.append(path)
            last = parse_keys(answers[1:])
            volatile = volatile or refused
    return tuple(done), last, volatile


def is_absent(paths: Paths, lun: LunId) -> Steps[bool]:
    """Return True if the array reports that the LUN does not exist for this node (it is masked or deleted)."""
    (answer,) = yield from send_on_any_path(paths, lun, TestUnitReady())
    return answer.sense is not None and (answer.sense.asc, answer.sense.ascq) == LOGICAL_UNIT_NOT_SUPPORTED


def reserve(path: PathName, lun: LunId, key: int) -> Steps[Status]:
    """Send RESERVE with type 5, Write Exclusive - Registrants Only."""
    answers = yield from send_scsi(path, lun, PersistentReserveOut(ReserveOut.RESERVE, key=key))
    return answers[0].status


def preempt(path: PathName, lun: LunId, key: int, victim: int) -> Steps[Status]:
    """Send PREEMPT for the key `victim`. It fails with RESERVATION CONFLICT if that key is gone."""
    answers = yield from send_scsi(path, lun, PersistentReserveOut(ReserveOut.PREEMPT, key=key, service_key=victim))
    return answers[0].status


def full_status(path: PathName, lun: LunId) -> Steps[FullStatus | None]:
    """Send READ FULL STATUS. Return None unless it is GOOD."""
    answers = yield from send_scsi(path, lun, READ_FULL_STATUS)
    payload = answers[0].payload
    return payload if isinstance(payload, FullStatus) else None


def proof(path: PathName, lun: LunId) -> Steps[tuple[FullStatus | None, str]]:
    """Return the full status (None on failure), and a warning if the reservation would not survive a power loss."""
    status, capabilities = yield from send_scsi(path, lun, READ_FULL_STATUS, REPORT_CAPABILITIES)
    found, able = status.payload, capabilities.payload
    lasts = not isinstance(able, Capabilities) or able.ptpl_active
    return found if isinstance(found, FullStatus) else None, "" if lasts else VOLATILE


def give_up(paths: Paths, lun: LunId, key: int) -> Steps[None]:
    """Keep the reservation but change its key to `key`, which signals that it may be preempted immediately.

    A reservation is never released. Without one the array accepts writes from any host, and a frozen previous owner may
    still have a write pending.
    """
    for path in paths():
        yield from register_on_path(path, lun, key)


def unregister(paths: Paths, lun: LunId, key: int) -> Steps[None]:
    """Remove our registration from every path that is still registered with `key`.

    The reservation holder must not call this, because doing so would release the reservation.
    """
    for path in paths():
        yield from register_on_path(path, lun, 0, old=key)
