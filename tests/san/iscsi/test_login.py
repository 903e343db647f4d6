"""The target's login phase: key negotiation, authentication and refusals."""

import hashlib
import struct
from typing import Any

import pytest

from runtime.iscsi import keys
from runtime.iscsi.chap import Secrets
from runtime.iscsi.keys import Negotiated, negotiate
from runtime.iscsi.pdu import Pdu
from san.iscsi.interface import LoginStatus
from tests.san.iscsi.initiator import NAME, TARGET, Host, Link, login_request

SECRETS = Secrets({"user": "a secret of 16 chars"}, "array", "another of 16 chars")


def status(pdu: Pdu) -> int:
    return int(struct.unpack_from(">H", pdu.header, 36)[0])


def text(pdu: Pdu) -> dict[str, str]:
    return dict(keys.parse(bytes(pdu.data)))


@pytest.mark.parametrize(
    ("key", "value", "expected"),
    [
        ("HeaderDigest", "CRC32C,None", "CRC32C"),
        ("HeaderDigest", "None,CRC32C", "None"),
        ("DataDigest", "MD5", "Reject"),
        ("MaxConnections", "8", "1"),
        ("InitialR2T", "No", "No"),
        ("InitialR2T", "Yes", "Yes"),
        ("ImmediateData", "No", "No"),
        ("ImmediateData", "maybe", "Reject"),
        ("MaxBurstLength", "16776192", "1048576"),
        ("MaxBurstLength", "511", "Reject"),
        ("FirstBurstLength", "0x10000", "65536"),
        ("DefaultTime2Wait", "2", "2"),
        ("DefaultTime2Retain", "20", "0"),
        ("MaxOutstandingR2T", "4", "1"),
        ("ErrorRecoveryLevel", "2", "0"),
        ("DataPDUInOrder", "No", "Yes"),
        ("IFMarker", "Yes", "No"),
        ("MaxRecvDataSegmentLength", "65536", None),
        ("MaxRecvDataSegmentLength", "4", "Reject"),
        ("X-com.example", "1", "NotUnderstood"),
        ("HeaderDigest", "Reject", None),
    ],
)
def test_each_key_is_negotiated_by_its_rule(key: str, value: str, expected: str | None) -> None:
    """RFC 7143 13: minimum, maximum, AND, OR, list and declarative keys."""
    assert negotiate(key, value, Negotiated()) == expected


def test_successful_login_negotiates_a_session() -> None:
    """The response has the negotiated values, the target's declarations and a TSIH."""
    link = Link()
    reply = link.login(("HeaderDigest", "CRC32C"), ("MaxRecvDataSegmentLength", "4096"), ("InitialR2T", "No"))
    assert status(reply) == LoginStatus.SUCCESS
    assert text(reply) == {
        "TargetPortalGroupTag": "1",
        "HeaderDigest": "CRC32C",
        "InitialR2T": "No",
        "MaxRecvDataSegmentLength": str(keys.MAX_SEGMENT),
    }
    assert reply.header[1] == 0x87
    assert struct.unpack_from(">H", reply.header, 14)[0] != 0
    assert link.connection.login.agreed.peer_segment == 4096


@pytest.mark.parametrize(
    ("pairs", "flags", "more", "expected"),
    [
        ({"TargetName": TARGET}, 0x87, {}, LoginStatus.MISSING_PARAMETER),
        ({"InitiatorName": NAME}, 0x87, {}, LoginStatus.MISSING_PARAMETER),
        ({"InitiatorName": NAME, "TargetName": "iqn.x"}, 0x87, {}, LoginStatus.NOT_FOUND),
        ({"InitiatorName": NAME, "SessionType": "Odd"}, 0x87, {}, LoginStatus.SESSION_TYPE_NOT_SUPPORTED),
        ({"InitiatorName": NAME, "TargetName": TARGET}, 0x87, {"tsih": 3}, LoginStatus.CANNOT_INCLUDE_IN_SESSION),
        ({"InitiatorName": NAME, "TargetName": TARGET}, 0x87, {"version": 1}, LoginStatus.UNSUPPORTED_VERSION),
        ({"InitiatorName": NAME, "TargetName": TARGET}, 0x8C, {}, LoginStatus.INITIATOR_ERROR),
        ({"InitiatorName": NAME, "TargetName": TARGET}, 0x86, {}, LoginStatus.INITIATOR_ERROR),
    ],
)
def test_invalid_login_is_refused_with_its_status_code(
    pairs: dict[str, str], flags: int, more: dict[str, Any], expected: LoginStatus
) -> None:
    """The status class and detail follow RFC 7143, and the connection closes."""
    link = Link()
    reply = link.send(login_request(flags, pairs, **more))[0]
    assert status(reply) == expected
    assert link.connection.closing
    assert not link.host.sessions


def test_other_traffic_before_login_closes_the_connection() -> None:
    """This applies to both a valid PDU and garbage."""
    link = Link()
    assert status(link.send(bytes(48))[0]) == LoginStatus.INVALID_DURING_LOGIN
    assert link.connection.closing
    noise = Link()
    assert noise.send(b"GET / HTTP/1.1\r\n" * 8) == []
    assert noise.connection.closing


def test_login_text_is_limited() -> None:
    """The limit applies to the total across all PDUs."""
    link = Link()
    request = login_request(0x44, {f"X-{at}": "y" * 200 for at in range(100)})
    for _ in range(10):
        if link.connection.closing:
            break
        link.send(request)
    assert "login text exceeds" in link.connection.closing


def chap(link: Link, secret: str, *, name: str = "user", mutual: bool = False, number: str = "9") -> Pdu:
    """Perform a CHAP exchange with MD5 and return the last response."""
    link.send(login_request(0x81, {"InitiatorName": NAME, "TargetName": TARGET, "AuthMethod": "CHAP,None"}))
    challenge = text(link.send(login_request(0x81, {"CHAP_A": "5"}))[0])
    response = hashlib.md5(
        bytes((int(challenge["CHAP_I"]),)) + secret.encode() + bytes.fromhex(challenge["CHAP_C"][2:])
    )
    mine = {"CHAP_N": name, "CHAP_R": "0x" + response.hexdigest()}
    if mutual:
        mine |= {"CHAP_I": number, "CHAP_C": "0x0102030405060708"}
    return link.send(login_request(0x81, mine))[0]


def test_chap_accepts_the_correct_secret() -> None:
    """With mutual CHAP, the array also authenticates itself."""
    link = Link(Host(SECRETS))
    reply = chap(link, "a secret of 16 chars", mutual=True)
    assert status(reply) == LoginStatus.SUCCESS
    expected = hashlib.md5(b"\x09another of 16 chars\1\2\3\4\5\6\7\x08").hexdigest()
    assert text(reply) == {"CHAP_N": "array", "CHAP_R": "0x" + expected}
    done = link.send(login_request(0x87, {"InitialR2T": "No"}))[0]
    assert status(done) == LoginStatus.SUCCESS
    assert link.host.sessions


@pytest.mark.parametrize(("name", "secret"), [("user", "wrong"), ("unknown", "a secret of 16 chars"), ("user", "")])
def test_chap_rejects_a_wrong_name_or_secret(name: str, secret: str) -> None:
    """The authentication failure reveals nothing more."""
    link = Link(Host(SECRETS))
    reply = chap(link, secret, name=name)
    assert status(reply) == LoginStatus.AUTHENTICATION_FAILURE
    assert bytes(reply.data) == b""
    assert not link.host.sessions


@pytest.mark.parametrize("number", ["", "x", "-1", "9" * 5_000])
def test_mutual_chap_rejects_an_invalid_identifier(number: str) -> None:
    """The login fails even though the initiator knows the secret."""
    link = Link(Host(SECRETS))
    reply = chap(link, "a secret of 16 chars", mutual=True, number=number)
    assert status(reply) == LoginStatus.AUTHENTICATION_FAILURE


def test_chap_cannot_be_skipped() -> None:
    """Starting in the operational stage, offering None and requesting an early transition all fail."""
    both = {"InitiatorName": NAME, "TargetName": TARGET}
    for flags, pairs in ((0x87, both), (0x81, both | {"AuthMethod": "None"})):
        link = Link(Host(SECRETS))
        assert status(link.send(login_request(flags, pairs))[0]) == LoginStatus.AUTHENTICATION_FAILURE
    link = Link(Host(SECRETS))
    link.send(login_request(0x81, both | {"AuthMethod": "CHAP"}))
    reply = link.send(login_request(0x83, {}))[0]
    assert not reply.header[1] & 0x80
    assert not link.host.sessions


def test_discovery_lists_targets_and_portals() -> None:
    """SendTargets lists every portal with its group tag. A discovery session rejects SCSI commands."""
    link = Link()
    link.login(("SessionType", "Discovery"))
    data = keys.encode([("SendTargets", "All")])
    header = struct.pack(">BB2xI8xIIII16x", 0x04, 0x80, len(data), 5, 0xFFFF_FFFF, link.cmd_sn, 0)
    reply = link.send(header + data + bytes(-len(data) & 3))[0]
    assert keys.parse(bytes(reply.data)) == [
        ("TargetName", TARGET),
        ("TargetAddress", "127.0.0.1:3260,1"),
        ("TargetAddress", "127.0.0.1:3261,2"),
    ]
    link.cmd_sn += 1
    assert link.command(bytes(6))[0].header[0] == 0x3F
