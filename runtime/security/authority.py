"""Issues a lab's credentials: one folder for each principal, next to the authority's own folder.

`authority/` holds the lab's secret, the key of its CA, and the roster of principals. Every other secret is derived
from the lab's secret, and each principal receives only those that it needs. Running processes reload their folders.

The HTTP API uses the owner's credentials: `Credentials.http_token` gives the owner's and the read-only token, and in a
secure lab `Credentials.console_file` and `Credentials.ca_file` are for HTTPS.
"""

import contextlib
import fcntl
import os
import secrets
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from model.cluster.definition import ClusterDefinition, initiator_name
from model.formats import canonical_json, upgrades
from model.values import Value, replace
from runtime.process import durable_files

from . import credentials, mosquitto
from .access import AccessRole, Principal, node_server_name
from .credentials import CA_FILE, CERTIFICATE_FILE, CONSOLE_FILE, IDENTITY_FILE, BadCredentials, Identity, derive

OWNER: Final = Principal("owner", AccessRole.OWNER)
ARRAY: Final = Principal("array", AccessRole.ARRAY)
WITNESS: Final = Principal("witness", AccessRole.WITNESS)
CONSOLE: Final = "console"
"""The common name of the HTTPS certificate. It is not a principal, so the certificate grants no access."""
LOCAL_HOSTS: Final = ("localhost", "127.0.0.1", "::1")
_SECRET_BYTES: Final = 32
_START_OVER: Final = "stop the lab and delete that folder's parent; the next start issues new credentials"


def bus(name: str) -> Principal:
    """Return the principal of the broker of heartbeat network `name`."""
    return Principal(f"bus-{name.lower()}", AccessRole.BUS)


def node_name(name: str) -> str:
    """Return the name of a node's principal. Node names are unique among a lab and its guest clusters."""
    return f"node-{name.lower()}"


def principals_of(cluster: ClusterDefinition, switch: str = "switch") -> list[Principal]:
    """Return the principals of a cluster's nodes, and that of its switch, which is named `switch`."""
    nodes = [
        Principal(node_name(node.name), AccessRole.NODE, cluster.id, node.id, initiator_name(node.name))
        for node in cluster.nodes
    ]
    return [*nodes, Principal(switch.lower(), AccessRole.SWITCH, cluster.id)]


class Roster(Value):
    """A lab's principals. `revoked` names the evicted nodes, and `hosts` are further names of the console."""

    principals: tuple[Principal, ...]
    secure: bool
    hosts: tuple[str, ...] = ()
    revoked: tuple[str, ...] = ()


class Authority:
    """The credentials of one lab, below `root`. All methods raise OSError or BadCredentials."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._own = root / "authority"

    def folder(self, name: str) -> Path:
        """Return the folder with the credentials of the principal `name`."""
        return self.root / name

    def roster(self) -> Roster | None:
        """Return the roster, or None if no credentials have been issued."""
        try:
            return upgrades.load(Roster, (self._own / "roster.json").read_bytes())
        except FileNotFoundError:
            return None
        except canonical_json.Malformed:
            raise BadCredentials(f"the roster in {self._own} is damaged", _START_OVER) from None

    def issue(self, principals: Sequence[Principal], *, secure: bool, hosts: Sequence[str] = ()) -> None:
        """Write the credentials of the owner and of `principals`. Valid certificates and evictions are kept."""
        with self._lock():
            roster, old = Roster((OWNER, *principals), secure, tuple(hosts)), self.roster() or Roster((), secure)
            same = set(old.principals) & set(roster.principals)  # a new cluster has a new id
            revoked = tuple(
                principal.name for principal in principals if principal in same and principal.name in old.revoked
            )
            stale = {principal.name for principal in principals if principal not in same and old.principals}
            self._write(replace(roster, revoked=revoked), stale | ({CONSOLE} if old.hosts != roster.hosts else set()))

    def renew(self, *, only_due: bool = False) -> list[str]:
        """Replace all certificates, or those that are invalid or expire soon. Return their common names."""
        with self._lock():
            roster = self._require_roster()
            return self._write(
                roster, set() if only_due else {CONSOLE, *(principal.name for principal in roster.principals)}
            )

    def add_hosts(self, hosts: Sequence[str]) -> None:
        """Add names or addresses to the console's certificate. They last until the lab starts again."""
        with self._lock():
            roster = self._require_roster()
            if new := [host for host in hosts if host not in (*LOCAL_HOSTS, *roster.hosts)]:
                self._write(replace(roster, hosts=(*roster.hosts, *new)), {CONSOLE})

    def set_revoked(self, name: str, *, revoked: bool) -> None:
        """Withdraw or restore the access of the principal `name`."""
        with self._lock():
            roster = self._require_roster()
            names = {*roster.revoked, name} if revoked else set(roster.revoked) - {name}
            self._write(replace(roster, revoked=tuple(sorted(names))), set())

    def _require_roster(self) -> Roster:
        roster = self.roster()
        if roster is None:
            raise BadCredentials(f"{self.root} has no credentials", "they are issued when the lab starts")
        return roster

    @contextlib.contextmanager
    def _lock(self) -> Iterator[None]:
        for folder in (self.root.parent, self.root, self._own):
            folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        fd = os.open(self._own, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX)
            yield
        finally:
            os.close(fd)

    def _secret(self) -> str:
        file = self._own / "secret"
        if not file.exists():
            _store(file, secrets.token_hex(_SECRET_BYTES).encode())
        secret = file.read_text(encoding="ascii", errors="replace").strip()
        if len(secret) < 2 * _SECRET_BYTES:
            raise BadCredentials(f"the secret in {self._own} is damaged", _START_OVER)
        return secret

    def _write(self, roster: Roster, stale: set[str]) -> list[str]:
        """Bring every folder up to date, and return the names of the certificates that were replaced."""
        secret, renewed = self._secret(), []
        members = tuple(
            principal for principal in roster.principals if not roster.secure or principal.name not in roster.revoked
        )
        for holder in roster.principals:
            folder = self.folder(holder.name)
            folder.mkdir(exist_ok=True, mode=0o700)
            checked = None
            if roster.secure:
                if self._certify(folder / CERTIFICATE_FILE, holder.name, _hosts(holder), stale):
                    renewed.append(holder.name)
                checked = credentials.load_tls(folder, CERTIFICATE_FILE, holder.name).as_checked()
            identity = Identity(holder, roster.secure, members, _keys(secret, holder, roster), checked)
            if holder.role is AccessRole.BUS:
                for name, text in mosquitto.files(identity).items():
                    _store(folder / name, text.encode())
            _store(folder / IDENTITY_FILE, canonical_json.dump(identity))
        console = self.folder(OWNER.name) / CONSOLE_FILE
        if roster.secure and self._certify(console, CONSOLE, (*LOCAL_HOSTS, *roster.hosts), stale):
            renewed.append(CONSOLE)
        if not roster.secure:  # the names in them would be out of date when the lab is secure again
            for file in (console, *self.root.glob(f"*/{CERTIFICATE_FILE}")):
                file.unlink(missing_ok=True)
        _store(self._own / "roster.json", canonical_json.dump(roster))
        return renewed

    def _certify(self, file: Path, name: str, hosts: Sequence[str], stale: set[str]) -> bool:
        """Issue a certificate unless `file` has a valid one that is neither due nor `stale`. Return True if issued."""
        from . import certificates

        ca_file = self._own / "ca-key.pem"
        if not ca_file.exists():
            _store(ca_file, certificates.new_ca(f"hvcluster lab CA {secrets.token_hex(4)}"))
        try:
            ca = ca_file.read_bytes()
            _store(file.with_name(CA_FILE), certificates.certificate_of(ca))
            with contextlib.suppress(BadCredentials, FileNotFoundError):
                tls, now = credentials.load_tls(file.parent, file.name, name), datetime.now(UTC)
                if name not in stale and tls.not_before <= now < tls.not_after - credentials.RENEW_BEFORE:
                    return False
            _store(file, certificates.issue(ca, name, hosts, is_client=name != CONSOLE))
        except ValueError as error:
            raise BadCredentials(f"cannot issue a certificate for {name} with {ca_file}: {error}") from None
        return True


def _hosts(holder: Principal) -> tuple[str, ...]:
    """Return the names under which a principal may serve. The address is for tools such as mosquitto_sub."""
    match holder.role:
        case AccessRole.NODE:
            return holder.role.value, node_server_name(holder.cluster, holder.node)
        case AccessRole.BUS:
            return holder.role.value, holder.name, *LOCAL_HOSTS
        case AccessRole.ARRAY | AccessRole.WITNESS:
            return (holder.role.value,)
        case _:
            return ()


def _keys(secret: str, holder: Principal, roster: Roster) -> tuple[tuple[str, str], ...]:
    """Return the secrets that a principal needs, by purpose."""
    purposes = [] if roster.secure else ["token"]
    match holder.role:
        case AccessRole.OWNER:
            purposes += [f"http {AccessRole.OWNER.value}", f"http {AccessRole.VIEWER.value}", "chap"]
        case AccessRole.NODE:
            purposes += [f"chap {holder.initiator}", f"witness {holder.name}"]
        case AccessRole.ARRAY:
            purposes += [
                "chap",
                *(f"chap {principal.initiator}" for principal in roster.principals if principal.initiator),
            ]
        case AccessRole.WITNESS:
            purposes += [f"witness {principal.name}" for principal in roster.principals if principal.node]
        case _:
            pass
    return tuple((purpose, derive(secret, purpose)) for purpose in purposes)


def _store(file: Path, content: bytes) -> None:
    """Replace a file atomically if its content differs. Only this user can read it."""
    if not file.exists() or file.read_bytes() != content:
        durable_files.write(file, content, power_loss_safe=False)
