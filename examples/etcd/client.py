"""A client for `hvc chaos --client`. Each value is a key. etcd's JSON gateway wants keys in Base64."""

import base64
import contextlib
import http.client
import json
from typing import Any

PORT = 2379


def call(address: tuple[str, int], method: str, **fields: str) -> Any:
    body = {name: base64.b64encode(text.encode()).decode() for name, text in fields.items()}
    with contextlib.closing(http.client.HTTPConnection(*address, timeout=15)) as connection:
        connection.request("POST", f"/v3/{method}", json.dumps(body))
        response = connection.getresponse()
        reply = json.load(response)
    if response.status != http.HTTPStatus.OK:  # not every build puts an "error" in the reply
        raise RuntimeError(reply["message"])
    return reply


def add(address: tuple[str, int], value: int) -> None:
    call(address, "kv/put", key=f"value/{value}")


def read(address: tuple[str, int]) -> list[int]:
    pairs = call(address, "kv/range", key="value/", range_end="value0").get("kvs", ())
    return [int(base64.b64decode(pair["key"]).removeprefix(b"value/")) for pair in pairs]


def is_leader(address: tuple[str, int]) -> bool:
    status = call(address, "maintenance/status")
    return bool(status.get("leader") == status["header"]["member_id"])
