"""The tokens of an HTTP server, and the owner-only file in which clients find them.

A server keeps the tokens that it starts with. Each running server has a record, named after its port, in `folder()`.
`hvcluster_client.credentials` reads the same files.
"""

import contextlib
import json
import os
import secrets
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from model.values import replace
from orchestrator.driver.state_home import state_home
from runtime.process import durable_files, ports
from runtime.security.access import AccessRole

if TYPE_CHECKING:
    from runtime.security.credentials import Credentials

DEFAULT_PORT: Final = 8088
TOKEN_VARIABLE: Final = "HVC_TOKEN"
CA_VARIABLE: Final = "HVC_CA_FILE"


@dataclass(frozen=True, slots=True)
class ServerAccess:
    """The tokens that a server accepts. `tls` has the certificate for HTTPS, and is None for plain HTTP.

    With `public_read`, a caller without a token is a viewer. `link_command` prints the login links.
    """

    owner: str = field(default_factory=lambda: secrets.token_hex(16), repr=False)
    viewer: str = field(default_factory=lambda: secrets.token_hex(16), repr=False)
    tls: Credentials | None = None
    public_read: bool = False
    link_command: str = "hvc console --link"

    @classmethod
    def of(cls, credentials: Credentials | None) -> ServerAccess:
        """Return the access of a lab with the owner's `credentials`, or new random tokens for None."""
        if credentials is None:
            return cls()
        owner, viewer = (credentials.http_token(role) for role in (AccessRole.OWNER, AccessRole.VIEWER))
        return cls(owner, viewer, credentials if credentials.tls else None)

    def record(self, url: str) -> ServerRecord:
        """Return the record of this process, which serves at `url`."""
        ca = self.tls.tls.ca.decode() if self.tls and self.tls.tls else ""
        return ServerRecord(url, os.getpid(), self.owner, self.viewer, ca)


@dataclass(frozen=True, slots=True)
class ServerRecord:
    """A running server. `url` ends with a slash, and `ca` is the PEM certificate that HTTPS clients must trust."""

    url: str
    pid: int
    token: str = field(repr=False)
    read_only_token: str = field(repr=False)
    ca: str = field(repr=False)

    @property
    def port(self) -> int:
        """The port in `url`."""
        return urlsplit(self.url).port or 0

    def link(self, *, read_only: bool = False) -> str:
        """Return a login link. The token is in the fragment, which a browser never sends to a server."""
        return f"{self.url}login#{self.read_only_token if read_only else self.token}"

    def save(self, file: Path) -> None:
        """Write the record to a file that only this user can read. Raises OSError."""
        durable_files.write(file, json.dumps(asdict(self)).encode(), power_loss_safe=False)


def folder() -> Path:
    """Return the folder with the records. It does not depend on `--state`, which a client does not know."""
    return state_home().with_name("hvcluster-consoles")


@contextlib.contextmanager
def published(record: ServerRecord) -> Iterator[None]:
    """Keep a server's record in `folder()`. If that cannot be written, clients need HVC_TOKEN."""
    file = folder() / f"{record.port}.json"
    with contextlib.suppress(OSError):
        folder().mkdir(parents=True, exist_ok=True, mode=0o700)
        record.save(file)
    try:
        yield
    finally:
        with contextlib.suppress(OSError):
            file.unlink()


def running() -> dict[int, ServerRecord]:
    """Return this user's running servers by port. A killed server is omitted, because anyone may now have its port."""
    found = {}
    for file in sorted(folder().glob("*.json")):
        with contextlib.suppress(OSError, ValueError, TypeError):
            record = ServerRecord(**json.loads(file.read_bytes()))
            os.kill(record.pid, 0)
            found[record.port] = record
    return found


def find(url: str) -> ServerRecord | None:
    """Return the record of the server at `url`, or None if it is not one of this user's on this machine."""
    with contextlib.suppress(ValueError):
        parts = urlsplit(url)
        record = running().get(parts.port or 0)
        if record is not None and parts.hostname in ("localhost", ports.LOOPBACK, urlsplit(record.url).hostname):
            # A server on a network may have announced a name that only other machines resolve.
            return replace(record, url=f"https://{parts.netloc}/") if record.ca else record
    return None
