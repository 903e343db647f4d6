"""`hvc --module node.rhs`: the resource monitor (RHS) process of one node.

Reads calls from standard input and writes replies to standard output. When the node exits, the monitor kills itself and
every process that its resources started.
"""

import contextlib
import os
import signal
import sys
import threading

from model.formats.canonical_json import Malformed
from runtime.process import process_table

from .hosting import ResourceHost
from .protocol import MAX_LINE, CallReply, decode_call, encode


def main() -> int:
    """Serve until standard input closes, then kill all that the resources have started, and this process."""
    replies = os.fdopen(os.dup(sys.stdout.fileno()), "wb", buffering=0)
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())  # keep output from resources out of the reply stream
    lock = threading.Lock()

    def send(reply: CallReply) -> None:
        with lock, contextlib.suppress(BrokenPipeError):
            replies.write(encode(reply))

    host = ResourceHost(send)
    try:
        for data in iter(lambda: sys.stdin.buffer.readline(MAX_LINE), b""):
            host.submit(decode_call(data))
    except Malformed as error:
        print(f"malformed call from the node: {error}", file=sys.stderr)
    finally:
        if os.getpgrp() == os.getpid():
            if mark := os.environ.get(process_table.MONITOR_VARIABLE):
                started = process_table.with_variable(process_table.MONITOR_VARIABLE, mark)
                process_table.send_all(started, signal.SIGKILL)
            os.killpg(os.getpgrp(), signal.SIGKILL)
    return 1


if __name__ == "__main__":
    sys.exit(main())
