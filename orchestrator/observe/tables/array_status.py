"""Query the array and format its targets, LUNs, sessions, reservations, counters and command journal.

Checks for illegal writes use the array's journal, because a node cannot be trusted to report its own violations.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from hvcluster.v1 import san_pb2
from model.cluster.vocabulary import BLOCK_BYTES, LunId
from model.errors import Exit, Failure
from model.formats.wording import format_size
from model.history.invariants import ExecutedCommand
from model.storage.scsi import ReservationType
from orchestrator.driver.local import Local
from orchestrator.observe.documents.columns import Column, Row, columns
from orchestrator.observe.documents.json_views import lun_row
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot, key_text, port_text
from runtime.rpc import channels

_STATUS_NAMES = {
    san_pb2.SCSI_STATUS_GOOD: "GOOD",
    san_pb2.SCSI_STATUS_CHECK_CONDITION: "CHECK CONDITION",
    san_pb2.SCSI_STATUS_RESERVATION_CONFLICT: "RESERVATION CONFLICT",
    san_pb2.SCSI_STATUS_BUSY: "BUSY",
}
WRITE_COMMANDS = ("WRITE", "COMPARE AND WRITE")


def journal_line(row: san_pb2.SanJournalRow) -> str:
    """Format a journal row as one line."""
    status = _STATUS_NAMES.get(row.status, str(row.status))
    key = f" with key {key_text(row.key)}" if row.HasField("key") else " unregistered"
    blocks = f" lba {row.lba} +{row.blocks}" if row.blocks else ""
    names = f" service key {key_text(row.service_key)}" if row.service_key else ""
    nexus = f"{row.nexus.initiator}/{port_text(row.nexus)}"
    return f"#{row.sequence} LUN {row.lun} {nexus} {row.command}{blocks}{names}{key}: {status}"


def is_write(row: san_pb2.SanJournalRow) -> bool:
    return row.command.startswith(WRITE_COMMANDS)


def writes(rows: Iterable[san_pb2.SanJournalRow], lun: int, initiator: str) -> list[san_pb2.SanJournalRow]:
    """Return the writes that `initiator` sent to `lun`, including rejected ones."""
    return [row for row in rows if row.lun == lun and row.nexus.initiator == initiator and is_write(row)]


def accepted(rows: Iterable[san_pb2.SanJournalRow]) -> list[san_pb2.SanJournalRow]:
    """Return the commands that completed with GOOD status."""
    return [row for row in rows if row.status == san_pb2.SCSI_STATUS_GOOD]


def refused(rows: Iterable[san_pb2.SanJournalRow]) -> list[san_pb2.SanJournalRow]:
    """Return the commands that completed with any status other than GOOD."""
    return [row for row in rows if row.status != san_pb2.SCSI_STATUS_GOOD]


def executed(rows: Iterable[san_pb2.SanJournalRow]) -> list[ExecutedCommand]:
    """Return the accepted commands in the form that the history checker reads."""
    return [
        ExecutedCommand(
            LunId(row.lun), row.command, row.nexus.initiator, row.key if row.HasField("key") else None, row.lba
        )
        for row in accepted(rows)
    ]


def conflicts(rows: Iterable[san_pb2.SanJournalRow]) -> list[san_pb2.SanJournalRow]:
    """Return the commands that were rejected with RESERVATION CONFLICT."""
    return [row for row in rows if row.status == san_pb2.SCSI_STATUS_RESERVATION_CONFLICT]


TIMEOUT_S: Final = 5.0
TRANSPORTS: Final = {"grpc": "gRPC", "iscsi": "iSCSI"}
STATISTICS: Final = ("Reads", "Writes", "ReadBytes", "WrittenBytes", "Conflicts", "Median", "P99")


@dataclass(frozen=True, slots=True)
class ArrayStatus:
    """The state of the array at one moment."""

    snapshot: Snapshot
    luns: tuple[san_pb2.LunRow, ...]
    sessions: tuple[san_pb2.SanSessionRow, ...]
    counters: dict[str, int] = field(default_factory=dict)
    targets: tuple[san_pb2.SanTarget, ...] = ()
    tallies: dict[int, san_pb2.SanTally] = field(default_factory=dict)
    """I/O statistics by LUN."""
    folder: Path | None = None
    """The folder with the LUNs' files, in a lab of local processes."""

    def writes(self, lun: int) -> int:
        """Return the number of writes to a LUN since the array started."""
        return self.tallies[lun].writes if lun in self.tallies else 0


async def query(observer: Observer) -> ArrayStatus:
    """Query the array. Raises Failure UNREACHABLE if it does not respond."""
    address = await observer.san_address()
    admin = observer.san_stub(address)
    snapshot = await observer.poll()
    sessions = (await channels.unary(admin.ListSessions, san_pb2.SanSessionsRequest(), TIMEOUT_S)).reply
    counters = (await channels.unary(admin.Counters, san_pb2.SanCountersRequest(), TIMEOUT_S)).reply
    targets = (await channels.unary(admin.ListTargets, san_pb2.SanTargetsRequest(), TIMEOUT_S)).reply
    if snapshot.luns is None or sessions is None or counters is None or targets is None:
        raise Failure(Exit.UNREACHABLE, "the array is not responding", "start it with `hvc start san`")
    return ArrayStatus(
        snapshot,
        snapshot.luns,
        tuple(sessions.sessions),
        dict(counters.counters),
        tuple(targets.targets),
        dict(counters.luns),
        observer.driver.directory.data("array") if isinstance(observer.driver, Local) else None,
    )


def targets(status: ArrayStatus) -> list[Row]:
    """Return a row for each portal of each target."""
    return [
        {
            "target": target.name,
            "transport": TRANSPORTS.get(portal.transport, portal.transport),
            "portal": portal.address,
            "group": portal.group or None,
            "luns": "all" if target.all_luns else list(target.luns),
        }
        for target in status.targets
        for portal in target.portals
    ]


def _statistics(tally: san_pb2.SanTally) -> Row:
    """Return the command, byte and latency statistics of a LUN or session."""
    return {
        "reads": tally.reads,
        "writes": tally.writes,
        "others": tally.others,
        "read_bytes": tally.read_bytes,
        "written_bytes": tally.written_bytes,
        "conflicts": tally.conflicts,
        "median": _percentile(tally, 50),
        "p99": _percentile(tally, 99),
        "latency": {_bucket_label(tally, index): count for index, count in enumerate(tally.took) if count},
    }


def _percentile(tally: san_pb2.SanTally, percent: int) -> str:
    """Return the latency bucket that contains the given percentile, or "" if there were no commands."""
    total, seen = sum(tally.took), 0
    for index, count in enumerate(tally.took):
        seen += count
        if count and seen * 100 >= total * percent:
            return _bucket_label(tally, index)
    return ""


def _bucket_label(tally: san_pb2.SanTally, index: int) -> str:
    if index == len(tally.took) - 1:
        return f">= {1 << (index - 1)} us"
    return f"< {1 << index} us"


def luns(status: ArrayStatus) -> list[Row]:
    """Return a row for each LUN."""
    return [
        {
            **lun_row(status.snapshot, row),
            "initiators": list(row.initiators),
            "file": None if status.folder is None else str(status.folder / f"lun-{row.lun}.blocks"),
            **_statistics(status.tallies.get(row.lun, san_pb2.SanTally())),
        }
        for row in status.luns
    ]


def sessions(status: ArrayStatus) -> list[Row]:
    """Return a row for each I_T nexus that is logged in."""
    return [
        {
            "session": row.session,
            "initiator": row.nexus.initiator,
            "path": port_text(row.nexus),
            "transport": TRANSPORTS.get(row.transport, row.transport),
            "commands": row.commands,
            "peer": row.peer,
            **_statistics(row.tally),
        }
        for row in status.sessions
    ]


def reservations(status: ArrayStatus) -> list[Row]:
    """Return a row for each registration. Only a holder has a `reservation_type`."""
    found: list[Row] = []
    for lun in status.luns:
        for key, row in zip(lun.registrations, lun_row(status.snapshot, lun)["registrations"], strict=True):
            found.append({"lun": lun.lun, **row, "reservation_type": key.type if key.holder else None})
    return found


def counters(status: ArrayStatus) -> list[Row]:
    """Return the counters of the array, of each LUN and of each open session, since the array started."""
    found = dict(sorted(status.counters.items()))
    parts = [(f"LUN {lun}", tally) for lun, tally in sorted(status.tallies.items())]
    for part, tally in [*parts, *((f"session {row.session}", row.tally) for row in status.sessions)]:
        for name in ("reads", "writes", "others", "read_bytes", "written_bytes", "conflicts"):
            found[f"{part}: {name}"] = getattr(tally, name)
        found |= {
            f"{part}: took {_bucket_label(tally, index)}": count for index, count in enumerate(tally.took) if count
        }
    return [{"counter": name, "value": number} for name, number in found.items()]


def _type(number: int) -> str:
    name = ReservationType(number).name.replace("_", " ").title() if number in set(ReservationType) else "unknown"
    return f"{number} ({name})"


@dataclass(frozen=True, slots=True)
class Listing:
    """An `hvc get` table about the array: its row function, default columns, and extra columns for the wide format."""

    rows: Callable[[ArrayStatus], list[Row]]
    columns: tuple[Column, ...]
    wide: tuple[Column, ...] = ()


_PORT: Final = Column("Port", "path")
LISTINGS: Final = {
    "lun": Listing(
        luns,
        columns(
            "LUN",
            Column("Size", "blocks", lambda blocks: format_size(blocks * BLOCK_BYTES)),
            "Use",
            Column("Reservation", "reservation_type", _type),
            Column("Registrations", "registrations", len),
        ),
        columns(*STATISTICS, "Initiators", "File"),
    ),
    "target": Listing(targets, columns("Target", "Transport", "Portal", "Group", Column("LUNs", "luns"))),
    "session": Listing(
        sessions, columns("Session", "Initiator", _PORT, "Transport", "Commands"), columns(*STATISTICS, "Peer")
    ),
    "reservation": Listing(
        reservations, columns("LUN", "Initiator", _PORT, "Key", "Meaning", Column("Holds", "reservation_type", _type))
    ),
    "counter": Listing(counters, columns("Counter", "Value")),
}
