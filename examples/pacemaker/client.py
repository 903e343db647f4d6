"""A client of the records service.

`write` stores new records until Ctrl-C, adds the acknowledged ones to FILE, and prints each interruption. `verify`
exits with status 0 only if the service has all of them.
"""

from __future__ import annotations

import argparse
import contextlib
import http.client
import sys
import time
import uuid
from pathlib import Path

PAUSE_S = 0.2
REPORTED_GAP_S = 2.0


def call(address: str, method: str, timeout_s: float, body: str | None = None) -> str:
    """Return the service's reply. Raises OSError or HTTPException."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=timeout_s)) as connection:
        connection.request(method, "/", body)
        response = connection.getresponse()
        if response.status != http.HTTPStatus.OK:
            raise http.client.HTTPException(f"{address} replied with status {response.status}")
        return response.read().decode()


def write(address: str, file: Path) -> None:
    last_server = ""
    last_reply = time.monotonic()
    with file.open("a", buffering=1) as acknowledged, contextlib.suppress(KeyboardInterrupt):
        while True:
            time.sleep(PAUSE_S)
            record = uuid.uuid4().hex
            try:
                server = call(address, "POST", 5, record).strip()
            except (OSError, http.client.HTTPException):  # such a record may or may not have been stored
                continue
            acknowledged.write(f"{record} {server}\n")
            gap_s = time.monotonic() - last_reply
            if server != last_server or gap_s > REPORTED_GAP_S:
                print(f"stored by {server}, after a gap of {gap_s:.1f} s", flush=True)
            last_server = server
            last_reply = time.monotonic()


def verify(address: str, file: Path) -> None:
    if not file.exists() or not file.stat().st_size:
        sys.exit(f"{file} lists no acknowledged record; run `client.py write` first")
    acknowledged = {line.split()[0] for line in file.read_text().splitlines()}
    try:
        lost = acknowledged - set(call(address, "GET", 300).splitlines())
    except (OSError, http.client.HTTPException) as error:
        sys.exit(f"the records cannot be read: {error}; see `hvc status`")
    if lost:
        sys.exit(f"the service lacks {len(lost)} of {len(acknowledged)} acknowledged records, such as {min(lost)}")
    print(f"the service has all {len(acknowledged)} acknowledged records")


def main() -> None:
    actions = {"write": write, "verify": verify}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("action", choices=actions)
    parser.add_argument("--address", default="127.0.0.1:18080", help="default: %(default)s")
    parser.add_argument("--file", type=Path, default=Path("acknowledged.txt"), help="default: %(default)s")
    arguments = parser.parse_args()
    actions[arguments.action](arguments.address, arguments.file)


if __name__ == "__main__":
    main()
