"""The heartbeat of a real VM, which the QEMU guest agent provides in place of Hyper-V's integration service.

As on Hyper-V, a guest that has never replied has "no contact", which is not a failure: it may be booting, or have no
agent. The same holds after it has restarted or stopped its agent. Missed pings are counted instead of seconds, so the
time in which the node itself was frozen does not count.
"""

import contextlib
import socket
import time
from typing import Final

from model.cluster.vocabulary import GuestHeartbeat

MAX_MISSED: Final = 30
"""The number of pings, one per real second, that a guest may miss. A busy emulated guest can be silent for seconds."""

_PING: Final = b'{"execute": "guest-ping"}\n'


class GuestAgent:
    """The host's end of the agent's serial port. Any reply is a sign of life, so nothing from the guest is parsed."""

    def __init__(self, port: socket.socket) -> None:
        port.setblocking(False)
        self._port = port
        self._missed: int | None = None

    @property
    def heartbeat(self) -> GuestHeartbeat:
        """The state of the heartbeat as of the last ping."""
        if self._missed is None:
            return GuestHeartbeat.NO_CONTACT
        return GuestHeartbeat.OK if self._missed < MAX_MISSED else GuestHeartbeat.LOST

    def ping(self, *, excused: bool) -> None:
        """Check the previous ping and send the next. If `excused`, the guest could not run, and a miss is ignored."""
        if self._replied():
            self._missed = 0
        elif self._missed is not None and not excused:
            self._missed += 1
        with contextlib.suppress(OSError):  # the buffer is full of pings if no agent reads them
            self._port.send(_PING)

    def set_time(self) -> None:
        """Tell an agent that is known to run to set the guest's clock to the host's."""
        with contextlib.suppress(OSError):
            self._port.send(b'{"execute": "guest-set-time", "arguments": {"time": %d}}\n' % time.time_ns())

    def disconnected(self) -> None:
        """Expect no replies until the agent has replied again."""
        self._replied()
        self._missed = None

    def _replied(self) -> bool:
        try:
            return bool(self._port.recv(1 << 16))
        except OSError:
            return False
