"""Serves a user's Python client over the protocol in docs/reference/client.md: `python3 python_client.py client.py`.

This file runs in the user's own Python, 3.8 or later, so it imports only the standard library.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import os
import queue
import runpy
import sys
import threading
import traceback
from typing import Any, TextIO

OPERATIONS = ("setup", "add", "read", "is_leader")


def _read_requests(descriptor: int, requests: queue.SimpleQueue[bytes]) -> None:
    with os.fdopen(descriptor, "rb") as lines:
        for line in lines:
            requests.put(line)
    os._exit(0)  # hvc has ended, and a call may hang


def _perform(client: dict[str, Any], request: dict[str, Any], loop: asyncio.AbstractEventLoop) -> dict[str, Any]:
    name = request["op"]
    if name == "describe":
        operations = [operation for operation in OPERATIONS if callable(client.get(operation))]
        return {"operations": operations, "port": client.get("PORT")}
    arguments = [tuple(request["address"]), *([request["value"]] if name == "add" else [])]
    result = client[name](*arguments)
    if inspect.isawaitable(result):
        result = loop.run_until_complete(result)
    if name == "read":
        if result is None or isinstance(result, (str, bytes)):
            raise TypeError(f"read must return a collection of values, not {type(result).__name__}")
        return {"values": [int(value) for value in result]}
    if name == "is_leader":
        return {"leader": bool(result)}
    return {"error": f"{name} returned False"} if result is False else {}


def _serve(file: str, requests: queue.SimpleQueue[bytes], replies: TextIO) -> None:
    loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)
    client = runpy.run_path(file, run_name="hvc_client")
    while True:
        request = json.loads(requests.get())
        try:
            reply = _perform(client, request, loop)
        except Exception as error:  # noqa: BLE001 - whatever the client raises, the outcome is unknown
            reply = {"error": traceback.format_exception_only(type(error), error)[-1].strip()}
        print(json.dumps({"id": request["id"], **reply}), file=replies, flush=True)


def main() -> None:
    # The client's own output and input must not disturb the protocol.
    replies = os.fdopen(os.dup(1), "w", encoding="utf-8")
    os.dup2(2, 1)
    requests: queue.SimpleQueue[bytes] = queue.SimpleQueue()
    threading.Thread(target=_read_requests, args=(os.dup(0), requests), daemon=True).start()
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)

    sys.argv = sys.argv[1:]
    sys.path.insert(0, os.path.dirname(os.path.abspath(sys.argv[0])))
    try:
        _serve(sys.argv[0], requests, replies)
    except SystemExit as exiting:
        if exiting.code is None or isinstance(exiting.code, int):
            raise
        # Since 3.12, Python closes the replies before it prints the message, and hvc would kill the client in between.
        print(exiting.code, file=sys.stderr, flush=True)
        sys.exit(1)


if __name__ == "__main__":
    own_folder = os.path.dirname(os.path.realpath(__file__))  # its modules would hide the user's
    sys.path = [folder for folder in sys.path if os.path.realpath(folder) != own_folder]
    main()
