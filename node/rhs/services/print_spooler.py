"""The Print Spooler resource type: a print queue at ipp://HOST:PORT/ (RFC 8011).

A job gets its id once it is stored on the LUN. Jobs are printed once, in id order, on whichever node owns the queue.
The printer is emulated: printing discards the document.
"""

import threading
import time
from collections.abc import Callable, Iterable, Mapping
from typing import Final

import apsw

from node.rhs.lun import DiskGone

from .ipp import Attributes, BadMessage, DelimiterTag, Message, Tag, decode, encode, values_of
from .service import App, Environ, HttpError, HttpService, StartResponse, body, send
from .sqlite_on_lun import SqliteStore

SCHEMA: Final = """
create table if not exists job (
  id integer primary key autoincrement, name text not null, user text not null, document blob, size integer not null,
  state integer not null, created integer not null
);
create index if not exists waiting on job (state);
"""
KIND: Final = "application/ipp"
PENDING, CANCELED, COMPLETED = 3, 7, 9  # job-state (RFC 8011 5.3.7)
_REASONS: Final = {PENDING: "none", CANCELED: "job-canceled-by-user", COMPLETED: "job-completed-successfully"}
"""job-state-reasons (RFC 8011 5.3.8)."""
OK, BAD, NOT_FOUND, NOT_POSSIBLE, UNKNOWN_OPERATION = 0x0000, 0x0400, 0x0406, 0x0404, 0x0501


class PrintSpooler(HttpService):
    """One queue with one printer."""

    SCHEMA = SCHEMA

    def __init__(self, properties: Mapping[str, str]) -> None:
        super().__init__(properties)
        self._wake = threading.Event()
        self._printer: threading.Thread | None = None

    def app(self, store: SqliteStore) -> App:
        """Start the printer, which also prints jobs left by an earlier owner, and return the IPP application."""
        self._printer = threading.Thread(target=self._print, args=(store,), name="printer", daemon=True)
        self._printer.start()
        queue = _Queue(store, self._wake)

        def handle(environ: Environ, start: StartResponse) -> Iterable[bytes]:
            if environ["REQUEST_METHOD"] != "POST":
                raise HttpError("405 Method Not Allowed", "IPP requests must use POST")
            try:
                request = decode(body(environ))
            except BadMessage as error:
                raise HttpError("400 Bad Request", str(error)) from None
            return send(start, encode(queue.handle(request, f"ipp://{environ['HTTP_HOST']}/")), KIND)

        return handle

    def terminate(self) -> None:
        """Stop the service and the printer thread."""
        super().terminate()
        self._wake.set()

    def looks_alive(self) -> bool:
        """Return True if both the service and the printer thread are running."""
        return super().looks_alive() and self._printer is not None and self._printer.is_alive()

    def _print(self, store: SqliteStore) -> None:
        """Print jobs until the disk is lost."""
        try:
            while not self._lun.lost:
                self._wake.clear()
                for (job,) in store.execute("select id from job where state = ? order by id", (PENDING,)):
                    sql = "update job set state = ?, document = null where id = ? and state = ?"
                    store.execute(sql, (COMPLETED, job, PENDING))
                self._wake.wait()
        except DiskGone, apsw.Error:
            pass  # the next health check reports the failure


class _Queue:
    """Handles IPP operations."""

    def __init__(self, store: SqliteStore, wake: threading.Event) -> None:
        self._store = store
        self._wake = wake
        self._operations: dict[int, Callable[[Message, str], tuple[int, list[tuple[int, Attributes]]]]] = {
            0x0002: self._print_job,
            0x0004: lambda _request, _uri: (OK, []),  # Validate-Job: every document is accepted
            0x0008: self._cancel_job,
            0x0009: self._get_job,
            0x000A: self._get_jobs,
            0x000B: self._get_printer,
        }

    def handle(self, request: Message, uri: str) -> Message:
        operation = self._operations.get(request.code)
        status, groups = (UNKNOWN_OPERATION, []) if operation is None else operation(request, uri)
        first: Attributes = {
            "attributes-charset": values_of(Tag.CHARSET, "utf-8"),
            "attributes-natural-language": values_of(Tag.LANGUAGE, "en"),
        }
        return Message(request.version, status, request.request, ((DelimiterTag.OPERATION, first), *groups))

    def _print_job(self, request: Message, uri: str) -> tuple[int, list[tuple[int, Attributes]]]:
        name, user = request.text("job-name", "untitled"), request.text("requesting-user-name", "anonymous")
        if not request.document:
            return BAD, []
        rows = self._store.execute(
            "insert into job (name, user, document, size, state, created) values (?, ?, ?, ?, ?, ?) returning id",
            (name, user, request.document, len(request.document), PENDING, int(time.time())),
        )
        self._wake.set()
        return OK, [(DelimiterTag.JOB, _job(uri, rows[0][0], name, user, len(request.document), PENDING))]

    def _cancel_job(self, request: Message, _uri: str) -> tuple[int, list[tuple[int, Attributes]]]:
        sql = "update job set state = ?, document = null where id = ? and state = ? returning id"
        done = self._store.execute(sql, (CANCELED, _number(request), PENDING))
        return (OK if done else NOT_POSSIBLE), []

    def _get_job(self, request: Message, uri: str) -> tuple[int, list[tuple[int, Attributes]]]:
        rows = self._store.execute("select id, name, user, size, state from job where id = ?", (_number(request),))
        return (OK if rows else NOT_FOUND), [(DelimiterTag.JOB, _job(uri, *row)) for row in rows]

    def _get_jobs(self, request: Message, uri: str) -> tuple[int, list[tuple[int, Attributes]]]:
        """List up to `limit` jobs: pending ones oldest first, or finished ones newest first."""
        done = request.text("which-jobs", "not-completed") == "completed"
        sql = f"select id, name, user, size, state from job where (state > ?) = ? order by id {'desc' if done else ''}"
        rows = self._store.execute(f"{sql} limit ?", (PENDING, done, request.number("limit") or -1))
        return OK, [(DelimiterTag.JOB, _job(uri, *row)) for row in rows]

    def _get_printer(self, _request: Message, uri: str) -> tuple[int, list[tuple[int, Attributes]]]:
        ((waiting,),) = self._store.execute("select count(*) from job where state = ?", (PENDING,))
        return OK, [(DelimiterTag.PRINTER, {
            "printer-uri-supported": values_of(Tag.URI, uri),
            "uri-security-supported": values_of(Tag.KEYWORD, "none"),
            "uri-authentication-supported": values_of(Tag.KEYWORD, "none"),
            "printer-name": values_of(Tag.NAME, "hvcluster"),
            "printer-state": values_of(Tag.ENUM, 3 if not waiting else 4),
            "printer-state-reasons": values_of(Tag.KEYWORD, "none"),
            "ipp-versions-supported": values_of(Tag.KEYWORD, "1.1", "2.0"),
            "operations-supported": values_of(Tag.ENUM, *sorted(self._operations)),
            "charset-configured": values_of(Tag.CHARSET, "utf-8"),
            "charset-supported": values_of(Tag.CHARSET, "utf-8"),
            "natural-language-configured": values_of(Tag.LANGUAGE, "en"),
            "generated-natural-language-supported": values_of(Tag.LANGUAGE, "en"),
            "document-format-default": values_of(Tag.MIME, "application/octet-stream"),
            "document-format-supported": values_of(
                Tag.MIME, "application/octet-stream", "application/pdf", "text/plain"
            ),
            "printer-is-accepting-jobs": values_of(Tag.BOOLEAN, 1),
            "queued-job-count": values_of(Tag.INTEGER, waiting),
            "pdl-override-supported": values_of(Tag.KEYWORD, "not-attempted"),
            "printer-up-time": values_of(Tag.INTEGER, int(time.monotonic()) + 1),
            "compression-supported": values_of(Tag.KEYWORD, "none"),
        })]  # fmt: skip


def _number(request: Message) -> int:
    """Return the job id from the end of job-uri, or else from job-id."""
    last = request.text("job-uri").rpartition("/")[2]
    return int(last) if last.isdecimal() and len(last) < 10 else request.number("job-id")


def _job(uri: str, number: int, name: str, user: str, size: int, state: int) -> Attributes:
    return {
        "job-uri": values_of(Tag.URI, f"{uri}{number}"),
        "job-id": values_of(Tag.INTEGER, number),
        "job-name": values_of(Tag.NAME, name),
        "job-originating-user-name": values_of(Tag.NAME, user),
        "job-k-octets": values_of(Tag.INTEGER, -(-size // 1024)),
        "job-state": values_of(Tag.ENUM, state),
        "job-state-reasons": values_of(Tag.KEYWORD, _REASONS[state]),
    }
