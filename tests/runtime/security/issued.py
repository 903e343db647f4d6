"""Issues credentials for tests, and the kinds of credentials that must be refused."""

import shutil
from datetime import UTC, datetime, timedelta
from pathlib import Path

from runtime.security import authority, certificates
from runtime.security.access import AccessRole, Principal
from runtime.security.authority import Authority
from runtime.security.credentials import CA_FILE, CERTIFICATE_FILE, Credentials

CLUSTER = "c1"
NODES = tuple(Principal(f"node-{n}", AccessRole.NODE, CLUSTER, n, f"iqn.2026-01.lab:{n}") for n in (1, 2, 3))
SWITCH = Principal("switch", AccessRole.SWITCH, CLUSTER)


def lab(root: Path, *, secure: bool) -> Authority:
    """Issue the credentials of a lab with three nodes."""
    issuer = Authority(root)
    issuer.issue([authority.bus("A"), authority.ARRAY, SWITCH, *NODES], secure=secure)
    return issuer


def of(issuer: Authority, name: str) -> Credentials:
    """Return a principal's credentials."""
    return Credentials(issuer.folder(name))


def backdate(issuer: Authority, name: str, folder: Path, days: int) -> None:
    """Write a certificate that the lab's CA issued `days` ago into `folder`."""
    ca = (issuer.root / "authority" / "ca-key.pem").read_bytes()
    bundle = certificates.issue(ca, name, (), now=datetime.now(UTC) - timedelta(days=days))
    (folder / "new").write_bytes(bundle)
    (folder / "new").replace(folder / CERTIFICATE_FILE)


def expired(issuer: Authority, name: str, folder: Path) -> Credentials:
    """Return a copy of a principal's credentials in `folder`, with an expired certificate."""
    shutil.copytree(issuer.folder(name), folder)
    backdate(issuer, name, folder, days=91)
    return Credentials(folder)


def foreign(issuer: Authority, folder: Path) -> Credentials:
    """Return the credentials of another lab's owner, who trusts this lab's servers, so that only they can refuse."""
    other = of(lab(folder, secure=True), "owner")
    ours = (issuer.folder("owner") / CA_FILE).read_bytes()
    other.ca_file.write_bytes(other.ca_file.read_bytes() + ours)
    return Credentials(other.folder)
