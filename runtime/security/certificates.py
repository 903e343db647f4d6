"""Creates and checks X.509 certificates. A PEM bundle is a private key followed by its certificate.

`cryptography` is slow to load, so import this module only to issue a certificate or to check an unknown one.
"""

import ipaddress
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

CA_LIFETIME: Final = timedelta(days=3650)
LIFETIME: Final = timedelta(days=90)
CLOCK_SKEW: Final = timedelta(hours=1)
"""A certificate is valid from this long before it is issued, because the clocks of two machines differ."""


def new_ca(name: str) -> bytes:
    """Return the PEM bundle of a new certificate authority."""
    key = ec.generate_private_key(ec.SECP256R1())
    builder = _builder(name, key, datetime.now(UTC), CA_LIFETIME, is_ca=True).issuer_name(_subject(name))
    return _bundle(key, builder.sign(key, hashes.SHA256()))


def issue(ca: bytes, name: str, hosts: Iterable[str], *, is_client: bool = True, now: datetime | None = None) -> bytes:
    """Return a PEM bundle with the common name `name`, signed by the bundle `ca`.

    `hosts` are the DNS names and IP addresses under which the certificate may serve. Without any, it is for clients.
    """
    ca_key = serialization.load_pem_private_key(ca, None)
    if not isinstance(ca_key, ec.EllipticCurvePrivateKey):
        raise ValueError("the key of the CA must be an ECDSA key")
    key = ec.generate_private_key(ec.SECP256R1())
    names = [_general_name(host) for host in hosts]
    usages = [ExtendedKeyUsageOID.CLIENT_AUTH] * is_client + [ExtendedKeyUsageOID.SERVER_AUTH] * bool(names)
    builder = (
        _builder(name, key, now or datetime.now(UTC), LIFETIME, is_ca=False)
        .issuer_name(x509.load_pem_x509_certificate(ca).subject)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(ca_key.public_key()), critical=False)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
    )
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return _bundle(key, builder.sign(ca_key, hashes.SHA256()))


def certificate_of(bundle: bytes) -> bytes:
    """Return the certificate of a PEM bundle, without the key. Raises ValueError."""
    return x509.load_pem_x509_certificate(bundle).public_bytes(serialization.Encoding.PEM)


def validity(bundle: bytes, ca: bytes, name: str) -> tuple[datetime, datetime]:
    """Check a PEM bundle against the CA's certificate, and return the period in which both are valid.

    Raises ValueError with a description of the problem.
    """
    try:
        key = serialization.load_pem_private_key(bundle, None)
        certificate, issuer = x509.load_pem_x509_certificate(bundle), x509.load_pem_x509_certificate(ca)
    except ValueError, TypeError, UnsupportedAlgorithm:
        raise ValueError("it must contain an unencrypted private key and a certificate in PEM format") from None
    if not isinstance(key, ec.EllipticCurvePrivateKey) or not isinstance(key.curve, ec.SECP256R1):
        raise ValueError("its key must be an ECDSA P-256 key; gRPC completes no handshake with some other types")
    if key.public_key() != certificate.public_key():
        raise ValueError("its key does not belong to its certificate")
    if [attribute.value for attribute in certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)] != [name]:
        raise ValueError(f"its common name must be {name}")
    try:
        certificate.verify_directly_issued_by(issuer)
    except ValueError, TypeError, InvalidSignature:
        raise ValueError("it was not issued by this lab's CA") from None
    both = (certificate, issuer)
    return max(certificate.not_valid_before_utc for certificate in both), min(
        certificate.not_valid_after_utc for certificate in both
    )


def _builder(
    name: str, key: ec.EllipticCurvePrivateKey, now: datetime, lifetime: timedelta, *, is_ca: bool
) -> x509.CertificateBuilder:
    usage = x509.KeyUsage(
        digital_signature=True, content_commitment=False, key_encipherment=False, data_encipherment=False,
        key_agreement=False, key_cert_sign=is_ca, crl_sign=is_ca, encipher_only=False, decipher_only=False,
    )  # fmt: skip
    return (
        x509.CertificateBuilder()
        .subject_name(_subject(name))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - CLOCK_SKEW)
        .not_valid_after(now + lifetime)
        .add_extension(x509.BasicConstraints(ca=is_ca, path_length=0 if is_ca else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _subject(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _bundle(key: ec.EllipticCurvePrivateKey, certificate: x509.Certificate) -> bytes:
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return private + certificate.public_bytes(pem)
