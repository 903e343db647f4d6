"""The Print Spooler resource type: a print queue at ipp://HOST:PORT/ (RFC 8011).

A job gets its id once it is stored on the LUN. Jobs are printed once, in id order, on whichever node owns the queue.
The printer is emulated: printing discards the document.

`decode` and `encode` implement the Internet Printing Protocol's encoding (RFC 8010): attribute groups followed by a
document. Each value is a tag and its raw bytes.
"""

from __future__ import annotations

import struct
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from enum import IntEnum
from typing import Final, TypeAlias

import apsw

from node.rhs.lun import DiskGone

from .service import App, Environ, Problem, Service, Start, body, send
from .sqlite_on_lun import Store

_HEAD: Final = struct.Struct(">HHI")
MAX_ATTRIBUTES: Final = 1_000


class Group(IntEnum):
    """Delimiter tags (RFC 8010 3.5.1)."""

    OPERATION = 0x01
    JOB = 0x02
    END = 0x03
    PRINTER = 0x04


class Tag(IntEnum):
    """Value tags that we send (RFC 8010 3.5.2)."""

    INTEGER = 0x21
    BOOLEAN = 0x22
    ENUM = 0x23
    TEXT = 0x41
    NAME = 0x42
    KEYWORD = 0x44
    URI = 0x45
    CHARSET = 0x47
    LANGUAGE = 0x48
    MIME = 0x49


Value: TypeAlias = tuple[int, bytes]
Attributes: TypeAlias = dict[str, list[Value]]


class BadMessage(Exception):
    """The bytes are not a valid IPP message."""


@dataclass(frozen=True, slots=True)
class Message:
    """A request (`code` is its operation) or a response (`code` is its status)."""

    version: int
    code: int
    request: int
    groups: tuple[tuple[int, Attributes], ...]
    document: bytes = b""

    def text(self, name: str, usual: str = "") -> str:
        """Return the first value of an attribute in the first group, as text."""
        values = self.groups[0][1].get(name) if self.groups else None
        return values[0][1].decode("utf-8", "replace") if values else usual

    def number(self, name: str) -> int:
        """Return the first value of an attribute in the first group as an integer, or 0."""
        values = self.groups[0][1].get(name) if self.groups else None
        return int.from_bytes(values[0][1], "big") if values else 0


def read(data: bytes) -> Message:
    """Decode an IPP message. Raises BadMessage."""
    groups: list[tuple[int, Attributes]] = []
    try:
        version, code, request = _HEAD.unpack_from(data)
        at, name = _HEAD.size, ""
        for _ in range(MAX_ATTRIBUTES):
            tag = data[at]
            at += 1
            if tag == Group.END:
                return Message(version, code, request, tuple(groups), data[at:])
            if tag < 0x10:
                groups.append((tag, {}))
                continue
            key, at = _counted(data, at)
            value, at = _counted(data, at)
            name = key.decode("utf-8") if key else name  # an empty name adds a value to the previous attribute
            groups[-1][1].setdefault(name, []).append((tag, value))
    except (IndexError, struct.error, UnicodeDecodeError):
        raise BadMessage("malformed IPP message") from None
    raise BadMessage(f"more than {MAX_ATTRIBUTES} attributes")


def _counted(data: bytes, at: int) -> tuple[bytes, int]:
    (size,) = struct.unpack_from(">H", data, at)
    end = at + 2 + size
    if end > len(data):
        raise IndexError
    return data[at + 2 : end], end


def written(message: Message) -> bytes:
    parts = [_HEAD.pack(message.version, message.code, message.request)]
    for group, attributes in message.groups:
        parts.append(bytes((group,)))
        for name, values in attributes.items():
            for number, (tag, value) in enumerate(values):
                key = name.encode() if not number else b""
                parts.append(struct.pack(">BH", tag, len(key)) + key + struct.pack(">H", len(value)) + value)
    return b"".join((*parts, bytes((Group.END,)), message.document))


def some(tag: Tag, *values: str | int) -> list[Value]:
    """Encode attribute values that share one tag."""
    size = 1 if tag is Tag.BOOLEAN else 4
    return [(tag, value.to_bytes(size, "big") if isinstance(value, int) else value.encode()) for value in values]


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


class PrintSpooler(Service):
    """One queue with one printer."""

    SCHEMA = SCHEMA

    def __init__(self, properties: Mapping[str, str]) -> None:
        super().__init__(properties)
        self._news = threading.Event()
        self._printer: threading.Thread | None = None

    def app(self, store: Store) -> App:
        """Start the printer, which also prints jobs left by an earlier owner, and return the IPP application."""
        self._printer = threading.Thread(target=self._print, args=(store,), name="printer", daemon=True)
        self._printer.start()
        queue = _Queue(store, self._news)

        def answer(environ: Environ, start: Start) -> Iterable[bytes]:
            if environ["REQUEST_METHOD"] != "POST":
                raise Problem("405 Method Not Allowed", "IPP requests must use POST")
            try:
                asked = read(body(environ))
            except BadMessage as error:
                raise Problem("400 Bad Request", str(error)) from None
            return send(start, written(queue.answer(asked, f"ipp://{environ['HTTP_HOST']}/")), KIND)

        return answer

    def terminate(self) -> None:
        """Stop the service and the printer thread."""
        super().terminate()
        self._news.set()

    def looks_alive(self) -> bool:
        """Return True if both the service and the printer thread are running."""
        return super().looks_alive() and self._printer is not None and self._printer.is_alive()

    def _print(self, store: Store) -> None:
        """Print jobs until the disk is lost."""
        try:
            while self._lun is not None and not self._lun.lost:
                self._news.clear()
                for (job,) in store.ask("select id from job where state = ? order by id", (PENDING,)):
                    sql = "update job set state = ?, document = null where id = ? and state = ?"
                    store.ask(sql, (COMPLETED, job, PENDING))
                self._news.wait()
        except (DiskGone, apsw.Error):
            pass  # the next health check reports the failure


class _Queue:
    """Handles IPP operations."""

    def __init__(self, store: Store, news: threading.Event) -> None:
        self._store = store
        self._news = news
        self._operations: dict[int, Callable[[Message, str], tuple[int, list[tuple[int, Attributes]]]]] = {
            0x0002: self._print_job,
            0x0004: lambda _asked, _uri: (OK, []),  # Validate-Job: every document is accepted
            0x0008: self._cancel_job,
            0x0009: self._get_job,
            0x000A: self._get_jobs,
            0x000B: self._get_printer,
        }

    def answer(self, asked: Message, uri: str) -> Message:
        operation = self._operations.get(asked.code)
        status, groups = (UNKNOWN_OPERATION, []) if operation is None else operation(asked, uri)
        first: Attributes = {
            "attributes-charset": some(Tag.CHARSET, "utf-8"),
            "attributes-natural-language": some(Tag.LANGUAGE, "en"),
        }
        return Message(asked.version, status, asked.request, ((Group.OPERATION, first), *groups))

    def _print_job(self, asked: Message, uri: str) -> tuple[int, list[tuple[int, Attributes]]]:
        name, user = asked.text("job-name", "untitled"), asked.text("requesting-user-name", "anonymous")
        if not asked.document:
            return BAD, []
        rows = self._store.ask(
            "insert into job (name, user, document, size, state, created) values (?, ?, ?, ?, ?, ?) returning id",
            (name, user, asked.document, len(asked.document), PENDING, int(time.time())),
        )
        self._news.set()
        return OK, [(Group.JOB, _job(uri, rows[0][0], name, user, len(asked.document), PENDING))]

    def _cancel_job(self, asked: Message, _uri: str) -> tuple[int, list[tuple[int, Attributes]]]:
        sql = "update job set state = ?, document = null where id = ? and state = ? returning id"
        done = self._store.ask(sql, (CANCELED, _number(asked), PENDING))
        return (OK if done else NOT_POSSIBLE), []

    def _get_job(self, asked: Message, uri: str) -> tuple[int, list[tuple[int, Attributes]]]:
        rows = self._store.ask("select id, name, user, size, state from job where id = ?", (_number(asked),))
        return (OK if rows else NOT_FOUND), [(Group.JOB, _job(uri, *row)) for row in rows]

    def _get_jobs(self, asked: Message, uri: str) -> tuple[int, list[tuple[int, Attributes]]]:
        """List up to `limit` jobs: pending ones oldest first, or finished ones newest first."""
        done = asked.text("which-jobs", "not-completed") == "completed"
        sql = f"select id, name, user, size, state from job where (state > ?) = ? order by id {'desc' if done else ''}"
        rows = self._store.ask(f"{sql} limit ?", (PENDING, done, asked.number("limit") or -1))
        return OK, [(Group.JOB, _job(uri, *row)) for row in rows]

    def _get_printer(self, _asked: Message, uri: str) -> tuple[int, list[tuple[int, Attributes]]]:
        ((waiting,),) = self._store.ask("select count(*) from job where state = ?", (PENDING,))
        return OK, [(Group.PRINTER, {
            "printer-uri-supported": some(Tag.URI, uri),
            "uri-security-supported": some(Tag.KEYWORD, "none"),
            "uri-authentication-supported": some(Tag.KEYWORD, "none"),
            "printer-name": some(Tag.NAME, "hvcluster"),
            "printer-state": some(Tag.ENUM, 3 if not waiting else 4),
            "printer-state-reasons": some(Tag.KEYWORD, "none"),
            "ipp-versions-supported": some(Tag.KEYWORD, "1.1", "2.0"),
            "operations-supported": some(Tag.ENUM, *sorted(self._operations)),
            "charset-configured": some(Tag.CHARSET, "utf-8"),
            "charset-supported": some(Tag.CHARSET, "utf-8"),
            "natural-language-configured": some(Tag.LANGUAGE, "en"),
            "generated-natural-language-supported": some(Tag.LANGUAGE, "en"),
            "document-format-default": some(Tag.MIME, "application/octet-stream"),
            "document-format-supported": some(Tag.MIME, "application/octet-stream", "application/pdf", "text/plain"),
            "printer-is-accepting-jobs": some(Tag.BOOLEAN, 1),
            "queued-job-count": some(Tag.INTEGER, waiting),
            "pdl-override-supported": some(Tag.KEYWORD, "not-attempted"),
            "printer-up-time": some(Tag.INTEGER, int(time.monotonic()) + 1),
            "compression-supported": some(Tag.KEYWORD, "none"),
        })]  # fmt: skip


def _number(asked: Message) -> int:
    """Return the job id from the end of job-uri, or else from job-id."""
    last = asked.text("job-uri").rpartition("/")[2]
    return int(last) if last.isdecimal() and len(last) < 10 else asked.number("job-id")


def _job(uri: str, number: int, name: str, user: str, size: int, state: int) -> Attributes:
    return {
        "job-uri": some(Tag.URI, f"{uri}{number}"),
        "job-id": some(Tag.INTEGER, number),
        "job-name": some(Tag.NAME, name),
        "job-originating-user-name": some(Tag.NAME, user),
        "job-k-octets": some(Tag.INTEGER, -(-size // 1024)),
        "job-state": some(Tag.ENUM, state),
        "job-state-reasons": some(Tag.KEYWORD, _REASONS[state]),
    }
