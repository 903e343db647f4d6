"""A ctypes wrapper for libiscsi (Debian's libiscsi7), the independent initiator that QEMU uses.

Every call blocks until it has a response. A broken connection is not re-established.
"""

import ctypes as c
import functools
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final, NamedTuple

TARGET: Final = "iqn.2026-01.lab.hvcluster:array"
DEADLINE_S: Final = 30
"""Generous, because the machine may be busy; these calls normally take milliseconds."""
_NONE, _READ, _WRITE = 0, 1, 2
_NORMAL: Final = 2
_ATTENTION: Final = 6


class _Sense(c.Structure):
    _fields_ = [("type", c.c_ubyte), ("key", c.c_int), ("code", c.c_int), ("rest", c.c_ubyte * 4)]


class _Data(c.Structure):
    _fields_ = [("size", c.c_int), ("data", c.c_void_p)]


class _Task(c.Structure):
    """The leading fields of `struct scsi_task`, unchanged since libiscsi 1.13."""

    _fields_ = [
        ("status", c.c_int), ("cdb_size", c.c_int), ("direction", c.c_int), ("expected", c.c_int),
        ("cdb", c.c_ubyte * 16), ("residual_kind", c.c_int), ("residual", c.c_size_t), ("sense", _Sense),
        ("datain", _Data),
    ]  # fmt: skip


class _Out(c.Structure):
    _fields_ = [("size", c.c_size_t), ("data", c.c_char_p)]


class Reply(NamedTuple):
    """The response to one CDB. `sense` holds the key, ASC and ASCQ if the status is CHECK CONDITION."""

    status: int
    sense: tuple[int, int, int] | None
    data: bytes


class Broken(Exception):
    """The connection failed or a command timed out. The message comes from libiscsi."""


@functools.cache
def _library() -> Any:
    try:
        found = c.CDLL("libiscsi.so.7")
    except OSError:
        return None
    found.iscsi_create_context.restype = c.c_void_p
    found.iscsi_get_error.restype = c.c_char_p
    found.scsi_create_task.restype = c.POINTER(_Task)
    found.iscsi_scsi_command_sync.restype = c.POINTER(_Task)
    return found


def installed() -> bool:
    """Return True if libiscsi can be loaded."""
    return _library() is not None


class Initiator:
    """One session. Its name, ISID and portal identify the I_T nexus."""

    def __init__(
        self, port: int, name: str, *, isid: int = 1, target: str = TARGET, chap: tuple[str, str] | None = None
    ) -> None:
        """Connect and log in. Raises Broken."""
        self._calls = _library()
        self._context = c.c_void_p(self._calls.iscsi_create_context(name.encode()))
        self._calls.iscsi_set_targetname(self._context, target.encode())
        self._calls.iscsi_set_session_type(self._context, _NORMAL)
        self._calls.iscsi_set_isid_random(self._context, isid, 0)
        self._calls.iscsi_set_noautoreconnect(self._context, 1)
        self._calls.iscsi_set_timeout(self._context, DEADLINE_S)
        if chap is not None:
            self._calls.iscsi_set_initiator_username_pwd(self._context, *(part.encode() for part in chap))
        try:
            self._check(self._calls.iscsi_connect_sync(self._context, f"127.0.0.1:{port}".encode()))
            self._check(self._calls.iscsi_login_sync(self._context))
        except Broken:
            self.close()
            raise

    def _check(self, result: int) -> None:
        if result != 0:
            raise Broken(self._calls.iscsi_get_error(self._context).decode(errors="replace"))

    def run(self, lun: int, cdb: bytes, *, data: bytes = b"", reads: int = 0) -> Reply:
        """Execute one command. Raises Broken."""
        direction, expected = (_WRITE, len(data)) if data else (_READ, reads) if reads else (_NONE, 0)
        task = self._calls.scsi_create_task(len(cdb), cdb, direction, expected)
        out = _Out(len(data), data)
        done = self._calls.iscsi_scsi_command_sync(self._context, lun, task, c.byref(out) if data else None)
        if not done:
            raise Broken(self._calls.iscsi_get_error(self._context).decode(errors="replace"))
        try:
            found = done.contents
            if found.status > 0xFF:  # libiscsi's own codes: cancelled, timed out or connection error
                raise Broken(f"no response: 0x{found.status:x}")
            what = (found.sense.key, found.sense.code >> 8, found.sense.code & 0xFF) if found.status == 2 else None
            returned = c.string_at(found.datain.data, found.datain.size) if found.datain.data and not what else b""
            return Reply(found.status, what, returned)
        finally:
            self._calls.scsi_free_scsi_task(done)

    def attentions(self, lun: int) -> list[tuple[int, int]]:
        """Clear the pending unit attentions and return the ASC and ASCQ of each."""
        codes: list[tuple[int, int]] = []
        for _ in range(16):
            reply = self.run(lun, bytes(6))
            if reply.sense is None or reply.sense[0] != _ATTENTION:
                return codes
            codes.append(reply.sense[1:])
        raise AssertionError(f"unit attentions did not stop: {codes}")

    def log_out(self) -> None:
        """Log out gracefully."""
        self._check(self._calls.iscsi_logout_sync(self._context))

    def close(self) -> None:
        """Drop the connection and free its context."""
        context, self._context = self._context, c.c_void_p()
        if context.value is not None:
            self._calls.iscsi_destroy_context(context)


@contextmanager
def initiator(port: int, name: str, *, isid: int = 1, lun: int | None = None) -> Iterator[Initiator]:
    """Yield a session, after clearing the unit attentions of `lun`."""
    found = Initiator(port, name, isid=isid)
    try:
        if lun is not None:
            found.attentions(lun)
        yield found
    finally:
        found.close()
