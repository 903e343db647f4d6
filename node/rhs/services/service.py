"""The base of role services: an HTTP server in the resource monitor, backed by a database on the group's disk.

A change is acknowledged only after it is stored on the LUN. A service that has lost its disk returns 503 and fails its
health checks until it is brought online again.
"""

import json
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping
from typing import Any, ClassVar, Final, TypeAlias

import apsw
from cheroot import wsgi
from cheroot.errors import MaxSizeExceeded

from model.cluster.resources import (
    FREE_SPACE_QUERY,
    GROUP_KEY_HEADER,
    HEALTH_PATH,
    MAX_REQUEST_BYTES,
    MISDIRECTED,
    SERVICE_MAGIC,
)
from node.rhs.lun import DiskGone, LunDevice
from node.rhs.types import CannotRun
from runtime.process import origin

from .lun_files import ForeignData, LunFiles
from .sqlite_on_lun import DISK_ERRORS, LogOverflow, SqliteStore

THREADS: Final = 4
BACKLOG: Final = 64
IDLE_S: Final = 5
"""Idle connections are closed after this time, because each occupies a thread."""
_GROUP_KEY_VARIABLE: Final = "HTTP_" + GROUP_KEY_HEADER.upper().replace("-", "_")

Environ: TypeAlias = dict[str, Any]
StartResponse: TypeAlias = Callable[..., Any]
App: TypeAlias = Callable[[Environ, StartResponse], Iterable[bytes]]


class HttpError(Exception):
    """A failed request, with its HTTP status line and a reason."""

    def __init__(self, status: str, reason: str) -> None:
        super().__init__(reason)
        self.status = status


class HttpService(ABC):
    """A resource that serves HTTP on `address` and `port` (default: any free port). It comes online only once."""

    SCHEMA: ClassVar[str]

    def __init__(self, properties: Mapping[str, str]) -> None:
        self._group_key = properties.get("group_key", "")
        self._address = properties.get("address", "127.0.0.1"), int(properties.get("port", "0"))
        self._lun = LunDevice(properties["disk"])
        self._store: SqliteStore | None = None
        self._server: wsgi.Server | None = None
        self._thread: threading.Thread | None = None
        self.serves = ""
        """HOST:PORT while online, otherwise empty."""

    @abstractmethod
    def app(self, store: SqliteStore) -> App:
        """Return the WSGI application."""

    def online(self) -> None:
        """Open the database, then listen."""
        try:
            self._store = SqliteStore(LunFiles(self._lun), self.SCHEMA)
            app = _guarded(self.app(self._store), self._lun, self._store, self._group_key)
            server = wsgi.Server(
                self._address, app, THREADS, "hvcluster",
                timeout=IDLE_S, request_queue_size=BACKLOG, accepted_queue_size=BACKLOG, shutdown_timeout=1,
            )  # fmt: skip
            server.max_request_body_size = MAX_REQUEST_BYTES
            server.prepare()
        except (DiskGone, ForeignData) as error:
            self.terminate()
            raise CannotRun(str(error)) from None
        except OSError as error:
            self.terminate()
            raise CannotRun(f"{self._address[0]}:{self._address[1]}: {error}") from None
        self._server = server
        self._thread = threading.Thread(target=server.serve, name="service", daemon=True)
        self._thread.start()
        self.serves = f"{self._address[0]}:{server.bind_addr[1]}"

    def offline(self) -> None:
        """Finish pending requests, then close the database."""
        self._stop()
        if self._store is not None and not self._lun.lost:
            self._store.close()
        self.terminate()

    def terminate(self) -> None:
        """Close the disk first, so that no pending request is acknowledged, then stop the server."""
        self._lun.lost = self._lun.lost or "the service was terminated"
        self._lun.close()
        self._stop()

    def _stop(self) -> None:
        server, self._server = self._server, None
        self.serves = ""
        if server is not None:
            server.stop()

    def looks_alive(self) -> bool:
        """Return True if the server thread is running. Raises CannotRun if the disk is lost."""
        if self._lun.lost:
            raise CannotRun(self._lun.lost)
        return self._server is not None and self._thread is not None and self._thread.is_alive()

    def is_alive(self) -> bool:
        """Return True if the service looks alive and its database responds."""
        return self.looks_alive() and self._store is not None and bool(self._store.execute("select 1"))


def _guarded(app: App, lun: LunDevice, store: SqliteStore, group_key: str) -> App:
    """Wrap `app` to check the origin and the group, serve HEALTH_PATH and turn exceptions into error responses."""

    def handle(environ: Environ, start: StartResponse) -> Iterable[bytes]:
        if origin.is_foreign(environ.get("HTTP_ORIGIN"), environ.get("HTTP_HOST")):
            return reply(start, {"reason": origin.REFUSAL}, "403 Forbidden")
        if environ.get(_GROUP_KEY_VARIABLE, group_key) != group_key:
            return reply(start, {"reason": MISDIRECTED}, "421 Misdirected Request")
        try:
            if lun.lost:
                raise DiskGone(lun.lost)
            if environ["PATH_INFO"] == HEALTH_PATH:
                return _check_disk(environ, start, lun, store)
            return app(environ, start)
        except LogOverflow:
            status = "507 Insufficient Storage"
            reason = "the request does not fit in the log, which has a quarter of the disk; send less at once"
        except apsw.FullError:
            status, reason = "507 Insufficient Storage", "the disk is full"
        except HttpError as failure:
            status, reason = failure.status, str(failure)
        except (DiskGone, *DISK_ERRORS) as error:
            status, reason = "", str(error)
            lun.lost = lun.lost or reason  # SQLite's cache may now be ahead of the disk
        except apsw.Error as error:
            status, reason = "500 Internal Server Error", str(error)
        if lun.lost:
            status, reason = "503 Service Unavailable", f"{lun.lost}; the request may have taken effect"
        return reply(start, {"reason": reason}, status)

    return handle


def _check_disk(environ: Environ, start: StartResponse, lun: LunDevice, store: SqliteStore) -> Iterable[bytes]:
    """Serve HEALTH_PATH. A POST precedes a read-back, which must not be answered from memory."""
    if environ.get("QUERY_STRING") == FREE_SPACE_QUERY:
        return reply(start, {"free_bytes": store.free_bytes()})
    if environ["REQUEST_METHOD"] == "POST":
        is_intact = store.revalidate()
    elif store.full:
        raise apsw.FullError
    else:
        is_intact = lun.read(0, 1).startswith(SERVICE_MAGIC)  # a query could be answered from SQLite's cache
    if is_intact:
        return reply(start, {})
    damage = {"error": "damaged", "reason": "its LUN no longer has the blocks that the service has written"}
    return reply(start, damage, "500 Internal Server Error")


def body(environ: Environ) -> bytes:
    """Return the request body. Raises HttpError if it is too large or truncated."""
    too_large = HttpError("413 Content Too Large", f"the body must not exceed {MAX_REQUEST_BYTES} bytes")
    if environ.get("wsgi.input_terminated"):  # it is chunked, and has no Content-Length
        try:
            return bytes(environ["wsgi.input"].read())
        except ValueError:
            raise HttpError("400 Bad Request", "the chunked body is incomplete") from None
        except TimeoutError, ConnectionError:
            raise
        except MaxSizeExceeded, OSError:  # cheroot raises either at its limit
            raise too_large from None
    size = environ.get("CONTENT_LENGTH") or "0"
    if not size.isdecimal() or int(size) > MAX_REQUEST_BYTES:
        raise too_large
    data = environ["wsgi.input"].read(int(size)) if int(size) else b""
    if len(data) < int(size):
        raise HttpError("400 Bad Request", "the body is shorter than Content-Length")
    return bytes(data)


def reply(start: StartResponse, value: object, status: str = "200 OK") -> Iterable[bytes]:
    """Send a JSON response."""
    return send(start, json.dumps(value).encode() + b"\n", "application/json", status)


def send(
    start: StartResponse, data: bytes, kind: str, status: str = "200 OK", headers: Iterable[tuple[str, str]] = ()
) -> Iterable[bytes]:
    """Send a response with the given content type."""
    start(status, [("Content-Type", kind), ("Content-Length", str(len(data))), *headers])
    return [data]
