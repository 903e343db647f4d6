"""Copies bytes between sockets. As a program, it runs a command that reaches the lab only through a Unix socket."""

import contextlib
import socket
import subprocess
import sys
import threading
from collections.abc import Callable

PORT = 8088


def _copy(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)


def _join(client: socket.socket, server: socket.socket) -> None:
    with client, server:
        replies = threading.Thread(target=_copy, args=(server, client), daemon=True)
        replies.start()
        _copy(client, server)
        replies.join()


def relay(listener: socket.socket, connect: Callable[[], socket.socket]) -> None:
    """Join each connection to a new one from `connect`, in the background, until `listener` is shut down."""

    def accept() -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=_join, args=(listener.accept()[0], connect()), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()


def _connect_to_lab() -> socket.socket:
    connection = socket.socket(socket.AF_UNIX)
    connection.connect(sys.argv[1])
    return connection


if __name__ == "__main__":
    relay(socket.create_server(("127.0.0.1", PORT)), _connect_to_lab)
    sys.exit(subprocess.call(sys.argv[2:]))
