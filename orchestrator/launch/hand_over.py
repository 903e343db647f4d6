"""Hands a command line to the process that has the commands of `hvc` loaded (`preloaded`), and waits for its end.

Every call of `hvc` loads this. It imports nothing that imports `enum`, as `socket` and `signal` do: that takes longer
than all that is done here.
"""

from __future__ import annotations

import _socket
import marshal
import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from typing import Final

COMMANDS: Final = frozenset(
    [
        *("status", "get", "why", "labs", "log", "journal", "probe"),
        *("kill", "freeze", "thaw", "cut", "heal", "break", "fail", "bus", "san"),
        *("move", "cancel-move", "online", "offline", "pause", "resume", "set"),
    ]
)
"""What is carried out here. What starts processes does that from the process that a person sees."""
FOLLOWS: Final = frozenset({"-f", "--follow", "--compose"})
"""These go on for long, or ask an engine: nothing is gained."""
OFF: Final = "HVC_PRELOADED"
"""An environment variable: `no` keeps commands from using the process, and `hvc up` from starting it."""
MESSAGE_BYTES: Final = 128 * 1024
INTERRUPTED: Final = 130
"""`orchestrator.errors.Exit` has it as well, and imports `enum`."""


def path() -> str:
    """Where the process listens: beside the labs of this user."""
    base = os.environ.get("XDG_STATE_HOME", "")
    home = base if os.path.isabs(base) else os.path.expanduser("~/.local/state")
    return os.path.join(home, "hvcluster", ".commands")


def carried_out(arguments: Sequence[str]) -> int | None:
    """Have a command line carried out; returns its exit status. None: there is nobody who has it loaded."""
    if not arguments or arguments[0] not in COMMANDS or FOLLOWS.intersection(arguments):
        return None
    if os.environ.get(OFF) == "no" or "HVC_COMPOSE" in os.environ:
        return None
    try:
        server = _socket.socket(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
        server.connect(path())
        return asked(server, arguments, os.getcwd(), os.environ, (0, 1, 2))
    except OSError:
        return None


def asked(
    server: _socket.socket, arguments: Sequence[str], folder: str, environment: Mapping[str, str], files: Sequence[int]
) -> int | None:
    """Ask a server for one command and wait for its end; Ctrl-C here is Ctrl-C there.

    Returns the exit status, 1 where it was killed, None where nothing was done. Raises OSError; TimeoutError if the
    socket has a timeout, and then the command has ended as well.
    """
    call = marshal.dumps(
        {"arguments": [*arguments], "folder": folder, "environment": {**environment}, "umask": _umask()}
    )
    if len(call) > MESSAGE_BYTES:
        return None
    rights = b"".join(file.to_bytes(4, sys.byteorder) for file in files)
    try:
        server.sendmsg([call], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, rights)])
        begun = server.recv(MESSAGE_BYTES)
    except KeyboardInterrupt:  # it ends with this process
        os.write(2, b"hvc: interrupted\n")
        return INTERRUPTED
    while begun:
        try:
            return int(server.recv(MESSAGE_BYTES) or 1)
        except KeyboardInterrupt:
            _kill(int(begun), "SIGINT")
        except TimeoutError:
            _kill(int(begun), "SIGKILL")
            raise
        except OSError:
            return 1  # it had begun: nobody carries it out a second time
    return None


def _kill(process: int, name: str) -> None:
    import contextlib
    import signal

    with contextlib.suppress(ProcessLookupError):  # it has just ended, and its status is on the way
        os.kill(process, signal.Signals[name])


def _umask() -> int:
    mask = os.umask(0o077)
    os.umask(mask)
    return mask
