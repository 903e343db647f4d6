"""The clustered service. POST stores a record on the shared disk and names the guest; GET lists all records."""

import contextlib
import os
import socket
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

FILE = Path("/srv/shared/records")
BOOT_ID = Path("/proc/sys/kernel/random/boot_id").read_text()[:8]


class RecordsHandler(BaseHTTPRequestHandler):
    timeout = 60

    def handle(self) -> None:
        # After a pause, many clients have given up. A traceback for each would hold up the guest on its serial console.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_POST(self) -> None:
        record = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        try:
            with FILE.open("ab") as file:
                file.write(b"\n" + record)  # the previous record may be incomplete
                file.flush()
                os.fsync(file.fileno())
        except OSError as error:
            self.send_error(HTTPStatus.SERVICE_UNAVAILABLE, error.strerror)
        else:
            self.reply(f"{socket.gethostname()} (boot {BOOT_ID})\n".encode())

    def do_GET(self) -> None:
        self.reply(FILE.read_bytes().lstrip() + b"\n")

    def reply(self, body: bytes) -> None:
        self.send_response_only(HTTPStatus.OK)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    ThreadingHTTPServer(("", 80), RecordsHandler).serve_forever()
