"""What the array says of itself, as rows: targets, LUNs, sessions, reservations, counters, and its journal of commands.

Reads and shapes only. A reservation key is shown with what it means to this cluster. Whether somebody wrote who must
not is told from the array's own journal, never from what a node thinks it did.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final

from hvcluster.v1 import san_pb2
from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.history.invariants import ExecutedCommand
from model.storage.scsi import ReservationType
from orchestrator.errors import Exit, Failure
from runtime.rpc import channels

from .inventory import Row
from .json_views import is_shared, lun_for
from .observer import Observer
from .snapshot import Snapshot, key_text, port_text

_NAMES = {
    san_pb2.SCSI_STATUS_GOOD: "GOOD",
    san_pb2.SCSI_STATUS_CHECK_CONDITION: "CHECK CONDITION",
    san_pb2.SCSI_STATUS_RESERVATION_CONFLICT: "RESERVATION CONFLICT",
    san_pb2.SCSI_STATUS_BUSY: "BUSY",
}
WRITING = ("WRITE", "COMPARE AND WRITE")


def journal_line(row: san_pb2.SanJournalRow) -> str:
    """One row for people."""
    status = _NAMES.get(row.status, str(row.status))
    key = f" under {key_text(row.key)}" if row.HasField("key") else " unregistered"
    blocks = f" lba {row.lba} +{row.blocks}" if row.blocks else ""
    names = f" naming {key_text(row.service_key)}" if row.service_key else ""
    nexus = f"{row.nexus.initiator}/{port_text(row.nexus)}"
    return f"#{row.sequence} LUN {row.lun} {nexus} {row.command}{blocks}{names}{key}: {status}"


def is_write(row: san_pb2.SanJournalRow) -> bool:
    """Whether the command writes blocks."""
    return row.command.startswith(WRITING)


def writes(rows: Iterable[san_pb2.SanJournalRow], lun: int, initiator: str) -> list[san_pb2.SanJournalRow]:
    """The writes one initiator asked for on one LUN, refused ones included."""
    return [row for row in rows if row.lun == lun and row.nexus.initiator == initiator and is_write(row)]


def accepted(rows: Iterable[san_pb2.SanJournalRow]) -> list[san_pb2.SanJournalRow]:
    """The rows of commands that were executed."""
    return [row for row in rows if row.status == san_pb2.SCSI_STATUS_GOOD]


def refused(rows: Iterable[san_pb2.SanJournalRow]) -> list[san_pb2.SanJournalRow]:
    """The rows of commands that were not executed, for whatever reason."""
    return [row for row in rows if row.status != san_pb2.SCSI_STATUS_GOOD]


def executed(rows: Iterable[san_pb2.SanJournalRow]) -> list[ExecutedCommand]:
    """What was executed, as the judge of histories reads it."""
    return [
        ExecutedCommand(
            LunId(row.lun), row.command, row.nexus.initiator, row.key if row.HasField("key") else None, row.lba
        )
        for row in accepted(rows)
    ]


def conflicts(rows: Iterable[san_pb2.SanJournalRow]) -> list[san_pb2.SanJournalRow]:
    """The rows of commands that a reservation refused."""
    return [row for row in rows if row.status == san_pb2.SCSI_STATUS_RESERVATION_CONFLICT]


ASK_S: Final = 5.0
TRANSPORTS: Final = {"grpc": "gRPC", "iscsi": "iSCSI"}
DONE: Final = ("Reads", "Writes", "ReadBytes", "WrittenBytes", "Conflicts", "Median", "P99")


@dataclass(frozen=True, slots=True)
class ArrayStatus:
    """One look at the array."""

    snapshot: Snapshot
    luns: tuple[san_pb2.LunRow, ...]
    sessions: tuple[san_pb2.SanSessionRow, ...]
    counters: dict[str, int] = field(default_factory=dict)
    targets: tuple[san_pb2.SanTarget, ...] = ()
    tallies: dict[int, san_pb2.SanTally] = field(default_factory=dict)
    """What was done on each LUN."""


async def query(observer: Observer) -> ArrayStatus:
    """Ask the array. Raises Failure when it does not answer."""
    address = (await observer.driver.addresses()).san
    if address is None:
        raise Failure(Exit.UNREACHABLE, "the array cannot be reached", "start it with `hvc start san`")
    admin = observer.san_stub(address)
    snapshot = await observer.snapshot()
    sessions = (await channels.unary(admin.ListSessions, san_pb2.SanSessionsRequest(), ASK_S)).reply
    counters = (await channels.unary(admin.Counters, san_pb2.SanCountersRequest(), ASK_S)).reply
    targets = (await channels.unary(admin.ListTargets, san_pb2.SanTargetsRequest(), ASK_S)).reply
    if snapshot.luns is None or sessions is None or counters is None or targets is None:
        raise Failure(Exit.UNREACHABLE, "the array does not answer", "start it with `hvc start san`")
    return ArrayStatus(
        snapshot,
        snapshot.luns,
        tuple(sessions.sessions),
        dict(counters.counters),
        tuple(targets.targets),
        dict(counters.luns),
    )


def targets(said: ArrayStatus) -> list[Row]:
    """Each target, once for each portal where it is reached."""
    return [
        {
            "Target": target.name,
            "Transport": TRANSPORTS.get(portal.transport, portal.transport),
            "Portal": portal.address,
            "Group": portal.group or None,
            "LUNs": "all" if target.all_luns else ", ".join(map(str, target.luns)),
        }
        for target in said.targets
        for portal in target.portals
    ]


def _done(tally: san_pb2.SanTally) -> Row:
    """What was done on a LUN or by a session: commands, bytes, and how long they took."""
    return {
        "Reads": tally.reads,
        "Writes": tally.writes,
        "Others": tally.others,
        "ReadBytes": tally.read_bytes,
        "WrittenBytes": tally.written_bytes,
        "Conflicts": tally.conflicts,
        "Median": _within(tally, 50),
        "P99": _within(tally, 99),
        "Latency": {_bound(tally, at): count for at, count in enumerate(tally.took) if count},
    }


def _within(tally: san_pb2.SanTally, percent: int) -> str:
    """How long so many of a hundred commands took at most."""
    total, seen = sum(tally.took), 0
    for at, count in enumerate(tally.took):
        seen += count
        if count and seen * 100 >= total * percent:
            return _bound(tally, at)
    return ""


def _bound(tally: san_pb2.SanTally, at: int) -> str:
    if at == len(tally.took) - 1:
        return f"{1 << (at - 1)} us and more"
    return f"< {1 << at} us"


def luns(said: ArrayStatus) -> list[Row]:
    """Each LUN: its size, what it is for, who sees it, how it is reserved."""
    return [
        {
            "LUN": row.lun,
            "Size": f"{row.blocks * BLOCK_BYTES // (1 << 20)} MiB",
            "Use": lun_for(said.snapshot, row),
            "Reservation": _type(row.type),
            "Registrations": len(row.registrations),
            "Initiators": ", ".join(row.initiators),
            **_done(said.tallies.get(row.lun, san_pb2.SanTally())),
        }
        for row in said.luns
    ]


def sessions(said: ArrayStatus) -> list[Row]:
    """Each I_T nexus that is logged in."""
    return [
        {
            "Session": row.session,
            "Initiator": row.nexus.initiator,
            "Port": port_text(row.nexus),
            "Transport": TRANSPORTS.get(row.transport, row.transport),
            "Commands": row.commands,
            "Peer": row.peer,
            **_done(row.tally),
        }
        for row in said.sessions
    ]


def reservations(said: ArrayStatus) -> list[Row]:
    """Each registration of each LUN; the holder's has a type."""
    return [
        {
            "LUN": row.lun,
            "Initiator": each.nexus.initiator,
            "Port": port_text(each.nexus),
            "Key": f"{each.key:016x}",
            "Meaning": key_text(each.key, is_shared(said.snapshot, row.lun)),
            "Holds": _type(each.type) if each.holder else "",
        }
        for row in said.luns
        for each in row.registrations
    ]


def counters(said: ArrayStatus) -> list[Row]:
    """Each counter since the array was started: of all of it, of each LUN, and of each session that is there."""
    found = dict(sorted(said.counters.items()))
    parts = [(f"LUN {lun}", tally) for lun, tally in sorted(said.tallies.items())]
    for part, tally in [*parts, *((f"session {row.session}", row.tally) for row in said.sessions)]:
        for name in ("reads", "writes", "others", "read_bytes", "written_bytes", "conflicts"):
            found[f"{part}: {name}"] = getattr(tally, name)
        found |= {f"{part}: took {_bound(tally, at)}": count for at, count in enumerate(tally.took) if count}
    return [{"Counter": name, "Value": number} for name, number in found.items()]


def _type(number: int) -> str:
    if not number:
        return ""
    words = ReservationType(number).name.replace("_", " ").title() if number in set(ReservationType) else "unknown"
    return f"{number} ({words})"


@dataclass(frozen=True, slots=True)
class Listing:
    """How one kind of rows is made and shown."""

    rows: Callable[[ArrayStatus], list[Row]]
    columns: tuple[str, ...]
    wide: tuple[str, ...] = ()


LISTINGS: Final = {
    "luns": Listing(luns, ("LUN", "Size", "Use", "Reservation", "Registrations"), (*DONE, "Initiators")),
    "targets": Listing(targets, ("Target", "Transport", "Portal", "Group", "LUNs")),
    "sessions": Listing(sessions, ("Session", "Initiator", "Port", "Transport", "Commands"), (*DONE, "Peer")),
    "reservations": Listing(reservations, ("LUN", "Initiator", "Port", "Key", "Meaning", "Holds")),
    "counters": Listing(counters, ("Counter", "Value")),
}
