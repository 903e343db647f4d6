"""A client for `hvc chaos --client`. Each value is a subject of one stream, so that one request lists them all."""

import json
import socket
import uuid
from typing import Any

PORT = 4222


def request(address: tuple[str, int], subject: str, **fields: object) -> Any:
    body = json.dumps(fields)
    inbox = uuid.uuid4().hex
    with socket.create_connection(address, timeout=10) as server, server.makefile("rb") as lines:
        server.sendall(f"CONNECT {{}}\r\nSUB {inbox} 1\r\nPUB {subject} {inbox} {len(body)}\r\n{body}\r\n".encode())
        next(line for line in lines if line.startswith(b"MSG"))
        reply = json.loads(next(lines))
    if "error" in reply:
        raise RuntimeError(reply["error"])
    return reply


def setup(address: tuple[str, int]) -> None:
    request(address, "$JS.API.STREAM.CREATE.S", name="S", subjects=["v.*"], num_replicas=3)


def add(address: tuple[str, int], value: int) -> None:
    request(address, f"v.{value}")


def read(address: tuple[str, int]) -> list[int]:
    state = request(address, "$JS.API.STREAM.INFO.S", subjects_filter=">")["state"]
    return [int(subject.removeprefix("v.")) for subject in state.get("subjects", ())]
