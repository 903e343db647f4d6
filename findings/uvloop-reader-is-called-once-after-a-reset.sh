#!/usr/bin/env bash
# uvloop 0.23.0: after a connection reset, an `add_reader` callback runs only once more, even if data remains.
#
# Expected: as in asyncio's own loop, it runs until all data and the end of the stream have been read.
#
# Seen: a peer sends 300 bytes and closes. We send a byte, which triggers a reset, and read 100 bytes per callback.
# asyncio calls back four times (100, 100, 100, 0). uvloop calls back once.
#
# This affects code that reads one message per callback, such as aiomqtt: after a pause (SIGSTOP, a paused container, a
# sleeping laptop) it does not notice that the broker has disconnected it until the keep-alive expires.
# Workaround: drain the socket in each callback.
set -euo pipefail

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install -qq uvloop==0.23.0

cat >"$folder/reset.py" <<'PYTHON'
import asyncio
import socket
import time

import uvloop


async def sizes():
    """How much each call of the reader found."""
    loop, found = asyncio.get_running_loop(), []
    with socket.create_server(("127.0.0.1", 0)) as server:
        near = socket.create_connection(server.getsockname())
        near.setblocking(False)
        far, _ = server.accept()

    def readable():
        try:
            found.append(len(near.recv(100)))
        except ConnectionError:
            found.append(0)
        if found[-1] == 0:
            loop.remove_reader(near)

    loop.add_reader(near, readable)
    far.sendall(b"x" * 300)
    far.close()
    near.send(b"y")
    time.sleep(0.2)  # the reset is there before the loop looks
    await asyncio.sleep(0.5)
    return found


plain, uv = asyncio.run(sizes()), uvloop.run(sizes())
print(f"asyncio: {plain}")
print(f"uvloop:  {uv}")
assert plain == [100, 100, 100, 0] and uv == [100], "this has changed"
PYTHON
"$folder/venv/bin/python" "$folder/reset.py"
