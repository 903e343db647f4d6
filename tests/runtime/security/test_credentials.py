"""Issuing and loading credentials, and the rules for logins to the array."""

import stat
import subprocess
import sys
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519

from model.values import replace
from runtime.iscsi.chap import Secrets
from runtime.process import python_child
from runtime.security import certificates, credentials, storage
from runtime.security.access import AccessRole
from runtime.security.credentials import CERTIFICATE_FILE, IDENTITY_FILE, BadCredentials
from tests.runtime.security import issued
from tests.runtime.security.issued import NODES, of


@pytest.mark.parametrize("secure", [False, True])
def test_only_the_owner_of_the_files_can_read_them(tmp_path: Path, secure: bool) -> None:
    """This includes the lab's folder, if the authority has to create it."""
    issued.lab(tmp_path / "lab" / "credentials", secure=secure)
    assert {stat.S_IMODE(path.stat().st_mode) for path in tmp_path.rglob("*")} == {0o700, 0o600}


def test_each_principal_has_only_its_own_secrets(tmp_path: Path) -> None:
    """A secure lab has no shared token, and only the owner has the two HTTP tokens."""
    issuer = issued.lab(tmp_path, secure=True)
    owner, one, two = (of(issuer, name) for name in ("owner", "node-1", "node-2"))
    keys = [{secret for _, secret in holder.identity.keys} for holder in (owner, one, two)]
    assert len(set.union(*keys)) == sum(map(len, keys))
    assert owner.token == one.token == one.http_token(AccessRole.OWNER) == ""
    assert len({"", owner.http_token(AccessRole.OWNER), owner.http_token(AccessRole.VIEWER)}) == 3
    assert not any(secret in repr(owner.identity) for secret in keys[0])


@pytest.mark.parametrize("key", [ec.generate_private_key(ec.SECP521R1()), ed25519.Ed25519PrivateKey.generate()])
def test_key_that_is_not_p256_is_refused(
    tmp_path: Path, key: ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey
) -> None:
    """gRPC would load such a key, and then fail every handshake without a reason."""
    issuer = issued.lab(tmp_path, secure=True)
    file = issuer.folder("node-1") / CERTIFICATE_FILE
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    file.write_bytes(pem + certificates.certificate_of(file.read_bytes()))
    with pytest.raises(BadCredentials, match="must be an ECDSA P-256 key"):
        of(issuer, "node-1")
    assert issuer.renew(only_due=True) == ["node-1"]


def test_certificate_of_another_node_or_lab_is_refused_on_loading(tmp_path: Path) -> None:
    """The message names the problem, which the peer's reaction would not."""
    issuer, other = issued.lab(tmp_path / "a", secure=True), issued.lab(tmp_path / "b", secure=True)
    for source, problem in ((issuer.folder("node-2"), "common name"), (other.folder("node-1"), "not issued by")):
        (issuer.folder("node-1") / CERTIFICATE_FILE).write_bytes((source / CERTIFICATE_FILE).read_bytes())
        with pytest.raises(BadCredentials, match=problem):
            of(issuer, "node-1")


@pytest.mark.system
def test_issued_certificate_is_loaded_without_cryptography(tmp_path: Path) -> None:
    """Importing it would slow down every process and command. The dates are still those of the certificate."""
    loaded = of(issued.lab(tmp_path, secure=True), "node-1")
    assert loaded.tls == credentials.load_tls(loaded.folder, CERTIFICATE_FILE, "node-1")
    script = (
        "import pathlib, sys; from runtime.security.credentials import Credentials; "
        "print(Credentials(pathlib.Path(sys.argv[1])).tls is not None, 'cryptography' in sys.modules)"
    )
    assert subprocess.check_output([sys.executable, "-c", script, loaded.folder], timeout=60) == b"True False\n"


def test_damaged_file_does_not_replace_loaded_credentials(tmp_path: Path) -> None:
    """The error does not quote the file."""
    loaded = of(issued.lab(tmp_path, secure=False), "node-1")
    token, file = loaded.token, loaded.folder / IDENTITY_FILE
    file.with_name("new").write_bytes(file.read_bytes()[:-9])
    file.with_name("new").replace(file)
    with pytest.raises(BadCredentials, match="is damaged") as raised:
        loaded.reload()
    assert loaded.token == token
    assert token not in str(raised.value)


def test_only_certificates_that_are_due_are_renewed(tmp_path: Path) -> None:
    """A certificate is due 30 days before the end of its 90 days."""
    issuer = issued.lab(tmp_path, secure=True)
    for name, days in (("node-1", 59), ("node-2", 61), ("node-3", 91)):
        issued.backdate(issuer, name, issuer.folder(name), days)
    assert issuer.renew(only_due=True) == ["node-2", "node-3"]


def test_eviction_outlasts_a_restart_but_not_the_cluster(tmp_path: Path) -> None:
    """`hvc up --fresh` creates a cluster with a new id."""
    issuer = issued.lab(tmp_path, secure=True)
    issuer.set_revoked("node-2", revoked=True)
    assert of(issued.lab(tmp_path, secure=True), "array").member("node-2") is None
    issuer.issue([replace(node, cluster="c2") for node in NODES], secure=True)
    assert of(issuer, "node-1").member("node-2") is not None


def test_only_tls_may_leave_the_machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A container's bridge network counts as loopback, but not for a process without credentials."""
    default, secure = (
        of(issued.lab(tmp_path / str(is_secure), secure=is_secure), "array") for is_secure in (False, True)
    )
    assert [credentials.may_listen("0.0.0.0", given) for given in (None, default, secure)] == [False, False, True]
    assert credentials.may_listen("::1", None)
    monkeypatch.setenv(credentials.CONTAINER_VARIABLE, "1")
    assert [credentials.may_listen("0.0.0.0", given) for given in (None, default)] == [False, True]


@pytest.mark.system
def test_process_with_expired_certificate_exits_with_the_reason(tmp_path: Path) -> None:
    """Its peers would only close the connection."""
    folder = issued.expired(issued.lab(tmp_path / "lab", secure=True), "bus-a", tmp_path / "old").folder
    command = python_child.command("runtime.broker", "--name=A", "--port=0", f"--credentials={folder}")
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == credentials.EXIT_USAGE
    assert "certificate.pem expired on" in done.stderr


def test_relay_needs_the_grant_for_its_own_port(tmp_path: Path) -> None:
    """The grant is useless to a third node, on another port, and once either node is evicted."""
    issuer = issued.lab(tmp_path, secure=True)
    one, two, three = NODES
    array, grant = of(issuer, "array"), storage.relay_grant(of(issuer, "node-1"), one.initiator, "via-2")
    assert storage.may_log_in(array, two, one.initiator, "via-2", grant)
    for caller, port, given in (
        (two, "via-2", ""),
        (three, "via-2", grant),
        (three, "via-3", grant),
        (two, "A", grant),
    ):
        assert not storage.may_log_in(array, caller, one.initiator, port, given)
    for name in ("node-1", "node-2"):
        issuer.set_revoked(name, revoked=True)
        array.reload()
        assert not storage.may_log_in(array, two, one.initiator, "via-2", grant)
        assert storage.has_lost_access(array, one.initiator, "via-2")
        issuer.set_revoked(name, revoked=False)


@pytest.mark.parametrize("secure", [False, True])
def test_chap_file_does_not_admit_a_node_name(tmp_path: Path, secure: bool) -> None:
    """Without a CHAP file, only a secure lab requires CHAP from other initiators."""
    array, from_file = of(issued.lab(tmp_path, secure=secure), "array"), Secrets({"guest": "twelve-letters"})
    for name, users in ((NODES[0].initiator, {NODES[0].initiator}), (NODES[0].initiator.upper(), set())):
        secrets = storage.chap_secrets(array, name, "A", from_file)
        assert secrets is not None
        assert set(secrets.users) == users
    assert storage.chap_secrets(array, "iqn.2026-01.lab:x", "", from_file) == from_file
    assert (storage.chap_secrets(array, "iqn.2026-01.lab:x", "", None) is not None) == secure
