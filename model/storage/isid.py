"""Encodes the name of a node's storage path as a six-byte initiator session identifier (ISID, RFC 7143 11.12.5).

An array identifies an initiator port by initiator name and ISID. Because a path always has the same ISID, its
registrations survive a restart of the node, and a new login replaces the path's previous session.

Two instances of a guest node can exist at once: the current one, and a stale copy on a host that no longer owns its VM.
Each instance therefore gets its own ISIDs. Otherwise the stale copy could write under its successor's registration.
"""

import re
import string
from typing import Final

from model.cluster.vocabulary import PathName

MAX_PATH_NAME: Final = 6
"""The longest path name: each character takes 6 of the 40 free bits in a random-format ISID."""
_RANDOM_FORMAT: Final = 0x80
_ALPHABET: Final = string.ascii_letters + string.digits + "-"
_PORT: Final = re.compile(r"([0-9a-f]{12}),[0-9]+")


def is_encodable(path: str) -> bool:
    """Return True if the path name can be encoded as an ISID."""
    return 0 < len(path) <= MAX_PATH_NAME and all(character in _ALPHABET for character in path)


def isid_of(path: PathName, run: int = 0) -> bytes:
    """Return the ISID of a path whose name satisfies `is_encodable`.

    `run` is the instance number of a guest node's VM, or 0 for a host. A guest node's path name must be one character.
    """
    assert is_encodable(path), "the path name does not fit in an ISID"
    assert not run or len(path) == 1, "a guest node's path name must be one character"
    number = 0
    for character in path:
        number = number << 6 | _ALPHABET.index(character) + 1
    if run:  # put the path in bits that are zero in the random format, so it cannot collide with other ports
        return bytes((_RANDOM_FORMAT | number,)) + run.to_bytes(4, "big") + b"\0"
    return bytes((_RANDOM_FORMAT,)) + number.to_bytes(5, "big")


def path_of(isid: bytes) -> PathName | None:
    """Return the path name encoded in an ISID, or None if the ISID does not belong to a node."""
    guest = isid[0] ^ _RANDOM_FORMAT
    if guest:
        return PathName(_ALPHABET[guest - 1]) if guest <= len(_ALPHABET) and not isid[5] else None
    number = int.from_bytes(isid[1:], "big")
    name = ""
    while number:
        if not number & 63:
            return None
        name = _ALPHABET[(number & 63) - 1] + name
        number >>= 6
    return PathName(name) if is_encodable(name) else None


def port_name(path: PathName, run: int) -> PathName:
    """Return the port name of a path over gRPC, which has no ISIDs."""
    return PathName(f"{path}@{run}") if run else path


def path_of_port(port: PathName) -> PathName:
    """Return the path name for a port name reported by the array. A port that is not a node's is returned as is."""
    return parse_port(port)[0]


def parse_port(port: PathName) -> tuple[PathName, int]:
    """Return the path name and VM instance number for a node's port name, or (port, 0) for any other port."""
    found = _PORT.fullmatch(port)
    if found is None:
        path, _, run = port.partition("@")
        return (PathName(path), int(run)) if run.isdecimal() else (port, 0)
    isid = bytes.fromhex(found[1])
    known = path_of(isid)
    if known is None:
        return port, 0
    return known, int.from_bytes(isid[1:5], "big") if isid[0] != _RANDOM_FORMAT else 0
