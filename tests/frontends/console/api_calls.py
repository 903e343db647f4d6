"""Calls the console's HTTP API."""

import json
import urllib.error
import urllib.request
from typing import Any

from tests.frontends.console.conftest import Console


def call_api(console: Console, path: str, body: object = None, host: str = "") -> tuple[int, Any]:
    """Send a GET, or a POST if there is a body. Return the status and the decoded response."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"{console.address}api/v1/{path}", data, console.headers)
    request.add_header("Content-Type", "application/json")
    if host:
        request.add_header("Host", host)
    try:
        with urllib.request.urlopen(request, timeout=60) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        text = error.read().decode()
        return error.code, json.loads(text) if text.startswith("{") else text
