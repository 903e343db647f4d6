"""A blocking iSCSI session, for threads such as a role service that stores its data on a LUN.

Only one thread may use a session at a time. A broken session does not reconnect; its commands return UNKNOWN.
"""

import contextlib
import os
import socket
import time
from typing import Final

from model.cluster.vocabulary import LunId
from model.storage.path_timeouts import session_deadline
from model.storage.scsi import UNKNOWN, Command, Result
from node.iscsi.connection import InitiatorConnection
from node.iscsi.login import LoginOptions

from .path import COMMAND_TIMEOUT_S, PING_DATA, Timeouts

LOGIN_S: Final = 10.0

LOGOUT_S: Final = 0.5
"""If the logout times out, the array ends the session when the connection closes."""


class CannotLogIn(Exception):
    """The login failed. `status` is the status of the login response, or 0 if there was none."""

    def __init__(self, reason: str, status: int = 0) -> None:
        super().__init__(reason)
        self.status = status


class DiskSession:
    """An iSCSI session. The constructor blocks until it is logged in, or raises CannotLogIn."""

    def __init__(
        self,
        address: tuple[str, int],
        login: LoginOptions,
        login_s: float = LOGIN_S,
        command_s: float = COMMAND_TIMEOUT_S,
    ) -> None:
        self._results: dict[int, Result] = {}
        self._tag = 0
        self._timeouts = Timeouts(command_s)
        self._pinging = False
        self._ping_answered_at = 0.0
        self._connection = InitiatorConnection(login, os.urandom, self._results.__setitem__)
        try:
            self._socket = socket.create_connection(address, login_s)
        except OSError as error:
            raise CannotLogIn(f"{address[0]}:{address[1]}: {error}") from None
        try:
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._connection.begin()
            while not self._connection.up:
                self._exchange()
                if self._connection.closing:
                    raise CannotLogIn(self._connection.closing, self._connection.refused)
        except OSError as error:
            self._socket.close()
            raise CannotLogIn(str(error)) from None
        except CannotLogIn:
            self._socket.close()
            raise

    def execute(self, lun: LunId, command: Command) -> Result:
        """Execute a command. After a timeout or connection failure, this and all later commands return UNKNOWN."""
        self._tag += 1
        if self._connection.closing:
            return UNKNOWN
        self._connection.command(self._tag, lun, command)
        sent_at = time.monotonic()
        try:
            while self._tag not in self._results:
                self._await_response(sent_at)
                if self._connection.closing and self._tag not in self._results:
                    return UNKNOWN
        except OSError as error:
            self._connection.closing = str(error) or "the connection was lost"
            self._socket.close()
            return UNKNOWN
        return self._results.pop(self._tag)

    def _await_response(self, sent_at: float) -> None:
        """Exchange data once, and ping the array if it is late. Raises OSError, also at the session's deadline."""
        limits = self._timeouts
        deadline = session_deadline(
            sent_at, self._ping_answered_at, command=limits.command_s, link_down=limits.link_down_s
        )
        left_s = deadline - time.monotonic()
        if left_s <= 0:
            raise TimeoutError("the command timed out")
        self._socket.settimeout(left_s)
        self._send()
        self._socket.settimeout(min(left_s, limits.ping_every_s))
        try:
            self._receive()
        except TimeoutError:
            if not self._pinging:
                self._pinging = True
                self._connection.ping(PING_DATA, self._ping_answered)

    def _ping_answered(self) -> None:
        self._pinging = False
        self._ping_answered_at = time.monotonic()

    def close(self) -> None:
        """Log out if possible, and close the connection."""
        with contextlib.suppress(OSError):
            if not self._connection.closing:
                self._socket.settimeout(LOGOUT_S)
                self._connection.log_out()
                while not self._connection.closing:
                    self._exchange()
        self._socket.close()

    def abort(self) -> None:
        """Shut down the connection from another thread, unblocking a pending command."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def _exchange(self) -> None:
        """Send pending output, then read from the socket once. Raises OSError."""
        self._send()
        self._receive()

    def _send(self) -> None:
        out, self._connection.out = self._connection.out, []
        if out:
            self._socket.sendall(b"".join(out))

    def _receive(self) -> None:
        data = self._socket.recv(262_144)
        if not data:
            raise ConnectionResetError("the connection was closed")
        self._connection.receive(data)
