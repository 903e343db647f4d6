"""The credentials of one process, or of the lab's owner: a folder that `authority` has written.

- `identity.json` names the holder and the principals that have access, and has the holder's secrets.
- `ca.pem` and `certificate.pem` (key and certificate) exist only in a secure lab.

A lab process has one identity, which it sets with `adopt_or_exit`. Its servers and channels then use that identity.
A command may control several labs, so it passes the owner's credentials explicitly.
"""

import argparse
import asyncio
import hashlib
import hmac
import os
import ssl
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

from model.cluster.addresses import is_loopback
from model.formats import canonical_json, upgrades
from model.values import Value
from runtime.process import termination

from .access import AccessRole, Principal

IDENTITY_FILE: Final = "identity.json"
CA_FILE: Final = "ca.pem"
CERTIFICATE_FILE: Final = "certificate.pem"
CONSOLE_FILE: Final = "console.pem"
OPTION: Final = "--credentials"
FOLDER_VARIABLE: Final = "HVC_CREDENTIALS"
CONTAINER_VARIABLE: Final = "HVC_CONTAINER_NETWORK"
"""Set to 1 in a container whose networks do not leave the machine. They then count as loopback."""
EXIT_USAGE: Final = 2
RELOAD_S: Final = 1.0
RENEW_BEFORE: Final = timedelta(days=30)
"""A certificate is due for renewal this long before it expires."""
RENEW: Final = "run `hvc security renew`"


class BadCredentials(Exception):
    """Credentials are missing, invalid or expired. The message names the file and never contains a secret."""

    def __init__(self, text: str, remedy: str = "") -> None:
        super().__init__(f"{text}; {remedy}" if remedy else text)
        self.text = text
        self.remedy = remedy


class CheckedCertificate(Value):
    """The authority's check of a holder's PEM files: their digest and their period of validity (Unix seconds).

    While the files have this digest, the holder does not check them again, and so does not import `cryptography`.
    """

    digest: str
    not_before_s: int
    not_after_s: int


@dataclass(frozen=True, slots=True)
class Identity:
    """The content of `identity.json`. `members` omits evicted nodes, and `keys` has (purpose, secret) pairs."""

    holder: Principal
    secure: bool
    members: tuple[Principal, ...]
    keys: tuple[tuple[str, str], ...] = field(repr=False)
    checked: CheckedCertificate | None = None


@dataclass(frozen=True, slots=True)
class Tls:
    """The CA's certificate, the holder's key and certificate (both PEM), and the period in which they are valid."""

    ca: bytes = field(repr=False)
    bundle: bytes = field(repr=False)
    not_before: datetime
    not_after: datetime

    def as_checked(self) -> CheckedCertificate:
        """Return the record with which `load_tls` recognizes these files."""
        period = int(self.not_before.timestamp()), int(self.not_after.timestamp())
        return CheckedCertificate(_digest(self.ca, self.bundle), *period)


def _digest(ca: bytes, bundle: bytes) -> str:
    return hashlib.sha256(ca + b"\0" + bundle).hexdigest()


def derive(secret: str, purpose: str) -> str:
    """Return a secret for one purpose (HMAC-SHA256, 32 hexadecimal digits). It reveals nothing about `secret`."""
    return hmac.new(secret.encode(), purpose.encode(), hashlib.sha256).hexdigest()[:32]


def matches(given: str | bytes, expected: str) -> bool:
    """Compare a secret in constant time. An empty `expected` matches nothing."""
    data = given.encode(errors="replace") if isinstance(given, str) else given
    return bool(expected) and hmac.compare_digest(data, expected.encode())


class Credentials:
    """The credentials in one folder. `tls` is None in a default lab. `version` increases with every reload."""

    identity: Identity
    tls: Tls | None
    nodes: frozenset[tuple[str, int]]
    """The cluster id and node id of each node that has access."""

    def __init__(self, folder: Path) -> None:
        """Load the credentials. Raises BadCredentials."""
        self.folder = folder
        self.version = 0
        self._stamps: list[tuple[int, int] | None] = []
        self._members: dict[str, Principal] = {}
        self._keys: dict[str, str] = {}
        self._contexts: dict[bool, ssl.SSLContext] = {}
        self._logged = ""
        self.reload()

    @property
    def token(self) -> str:
        """The token for gRPC and MQTT in a default lab. It is empty in a secure lab."""
        return self.key("token")

    @property
    def is_due(self) -> bool:
        """Whether the certificate is due for renewal."""
        return self.tls is not None and self.tls.not_after - datetime.now(UTC) < RENEW_BEFORE

    def key(self, purpose: str) -> str:
        """Return one of the holder's secrets, or "" if the holder does not have it."""
        return self._keys.get(purpose, "")

    def http_token(self, role: AccessRole) -> str:
        """Return the HTTP bearer token of AccessRole.OWNER or AccessRole.VIEWER. Only the owner has these tokens."""
        return self.key(f"http {role.value}")

    @property
    def ca_file(self) -> Path:
        """The certificate of a secure lab's CA, which HTTPS clients must trust."""
        return self.folder / CA_FILE

    @property
    def console_file(self) -> Path:
        """The key and certificate for the HTTPS server of a secure lab. Only the owner has this file."""
        return self.folder / CONSOLE_FILE

    def member(self, name: str) -> Principal | None:
        """Return the principal with this common name, or None if it is unknown or evicted."""
        return self._members.get(name)

    def reload(self) -> None:
        """Read the files again if they have changed. Raises BadCredentials, and then keeps the previous content."""
        stamps = [_stamp(self.folder / name) for name in (IDENTITY_FILE, CA_FILE, CERTIFICATE_FILE)]
        if stamps == self._stamps:
            return
        try:
            identity = upgrades.load(Identity, (self.folder / IDENTITY_FILE).read_bytes())
            holder = identity.holder.name
            tls = load_tls(self.folder, CERTIFICATE_FILE, holder, identity.checked) if identity.secure else None
        except OSError as error:
            raise BadCredentials(f"cannot read {error.filename}: {error.strerror}", RENEW) from None
        except canonical_json.Malformed:  # its message may quote a secret
            raise BadCredentials(f"{self.folder / IDENTITY_FILE} is damaged", RENEW) from None
        self.identity, self.tls, self._stamps, self._contexts = identity, tls, stamps, {}
        self._members, self._keys = {member.name: member for member in identity.members}, dict(identity.keys)
        self.nodes = frozenset((member.cluster, member.node) for member in identity.members if member.node)
        self.version += 1

    def check_dates(self) -> None:
        """Raise BadCredentials unless the certificate is valid now. A peer would only close the connection."""
        now, file = datetime.now(UTC), self.folder / CERTIFICATE_FILE
        if self.tls is not None and now > self.tls.not_after:
            raise BadCredentials(f"{file} expired on {self.tls.not_after:%Y-%m-%d %H:%M} UTC", RENEW)
        if self.tls is not None and now < self.tls.not_before:
            raise BadCredentials(
                f"{file} is not valid before {self.tls.not_before:%Y-%m-%d %H:%M} UTC", "set the clock"
            )

    def mqtt_context(self, *, server: bool) -> ssl.SSLContext:
        """Return the mutual TLS context of a broker or of its client. Raises OSError."""
        if server not in self._contexts:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER) if server else _BusClientContext(ssl.PROTOCOL_TLS_CLIENT)
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_verify_locations(self.ca_file)
            context.load_cert_chain(self.folder / CERTIFICATE_FILE)
            self._contexts[server] = context
        return self._contexts[server]

    async def watch(self, changed: Callable[[], None] = lambda: None) -> None:
        """Reload the credentials until cancelled, call `changed` after each change, and log problems with them."""
        seen = self.version
        while True:
            self._poll()
            if seen != self.version:
                seen = self.version
                changed()
            await asyncio.sleep(RELOAD_S)

    def _poll(self) -> None:
        from runtime.process import logs  # structlog is slow to load, and commands log nothing

        version, problem = self.version, ""
        try:
            self.reload()
            self.check_dates()
        except BadCredentials as error:
            problem = str(error)
        if not problem and self.member(self.identity.holder.name) is None:
            problem = "this node was evicted and has no access; run `hvc add node`"
        if not problem and self.tls is not None and self.is_due:
            problem = f"the certificate expires on {self.tls.not_after:%Y-%m-%d}; {RENEW}"
        if version != self.version:
            logs.get().info("credentials reloaded", expires=f"{self.tls.not_after:%Y-%m-%d}" if self.tls else "")
        if problem and problem != self._logged:
            logs.get().warning("problem with this process's credentials", problem=problem)
        self._logged = problem


def load_tls(folder: Path, file: str, name: str, checked: CheckedCertificate | None = None) -> Tls:
    """Read and check the PEM bundle `file`, which must have the common name `name`. Raises BadCredentials, OSError."""
    ca, bundle = (folder / CA_FILE).read_bytes(), (folder / file).read_bytes()
    if checked is not None and checked.digest == _digest(ca, bundle):
        not_before, not_after = (datetime.fromtimestamp(at, UTC) for at in (checked.not_before_s, checked.not_after_s))
        return Tls(ca, bundle, not_before, not_after)
    from . import certificates

    try:
        return Tls(ca, bundle, *certificates.validity(bundle, ca, name))
    except ValueError as error:
        raise BadCredentials(f"{folder / file} cannot be used: {error}", RENEW) from None


def _stamp(file: Path) -> tuple[int, int] | None:
    try:
        status = file.stat()
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns


class _BusClientContext(ssl.SSLContext):
    """Verifies that the server has a broker's certificate. paho would compare the address, which can change."""

    def wrap_socket(self, *arguments: Any, **options: Any) -> ssl.SSLSocket:
        return super().wrap_socket(*arguments, **{**options, "server_hostname": AccessRole.BUS.value})


_own: Credentials | None = None


def own() -> Credentials | None:
    """Return the credentials of this process, or None if it was started without any."""
    return _own


def is_locked_out(cluster: str, node: int) -> bool:
    """Return True if a node has lost access. This process must then neither send to it nor believe its replies."""
    return _own is not None and (cluster, node) not in _own.nodes


def add_argument(parser: argparse.ArgumentParser) -> None:
    """Add the --credentials option."""
    text = f"folder with this process's credentials (default: ${FOLDER_VARIABLE}); without it, any caller is accepted"
    parser.add_argument(OPTION, type=Path, metavar="DIR", help=text)


def adopt_or_exit(folder: Path | None, *hosts: str) -> None:
    """Set the credentials of this process, which is about to listen on `hosts`.

    Exits with status 2 and a message if they cannot be used, or if they do not suffice for one of the addresses.
    """
    global _own
    location = folder or os.environ.get(FOLDER_VARIABLE)
    try:
        found = Credentials(Path(location)) if location else None
        if found is not None:
            found.check_dates()
        for host in hosts:
            if not may_listen(host, found):
                raise BadCredentials(f"cannot listen on {host} without a certificate", "see `hvc up --secure`")
    except BadCredentials as error:
        termination.report(str(error))
        print(error, file=sys.stderr)
        raise SystemExit(EXIT_USAGE) from None
    _own = found


def may_listen(host: str, credentials: Credentials | None) -> bool:
    """Return True if a server with these credentials may listen on `host`. Only TLS may leave the machine."""
    if is_loopback(host):
        return True
    return credentials is not None and (credentials.identity.secure or os.environ.get(CONTAINER_VARIABLE) == "1")
