"""CDBs and parameter lists for tests, encoded by hand from SPC-4 and SBC-3."""

import struct
from typing import Final

from tests.san.iscsi.libiscsi import Initiator, Reply

GOOD, CHECK_CONDITION, CONFLICT = 0x00, 0x02, 0x18
REGISTER, RESERVE, RELEASE, CLEAR, PREEMPT, PREEMPT_AND_ABORT, IGNORE, MOVE = range(8)
"""Service actions of PERSISTENT RESERVE OUT."""
KEYS, RESERVATION, CAPABILITIES, FULL_STATUS = range(4)
"""Service actions of PERSISTENT RESERVE IN."""
WE, WE_RO, WE_AR = 1, 5, 7
SYNCHRONIZE: Final = bytes((0x35,)) + bytes(9)


def write(lba: int, blocks: int, *, fua: bool = False) -> bytes:
    """Return a WRITE (10) CDB."""
    return struct.pack(">BBIxHx", 0x2A, 8 if fua else 0, lba, blocks)


def read(lba: int, blocks: int) -> bytes:
    """Return a READ (10) CDB."""
    return struct.pack(">BBIxHx", 0x28, 0, lba, blocks)


def out(who: Initiator, lun: int, action: int, key: int = 0, new: int = 0, *, type: int = 0, flags: int = 0) -> Reply:
    """Run PERSISTENT RESERVE OUT with the basic parameter list."""
    cdb = struct.pack(">BBB2xIx", 0x5F, action, type, 24)
    return who.run(lun, cdb, data=struct.pack(">QQ4xB3x", key, new, flags))


def reserve_in(who: Initiator, lun: int, action: int) -> bytes:
    """Run PERSISTENT RESERVE IN and return its data."""
    reply = who.run(lun, struct.pack(">BB5xHx", 0x5E, action, 4096), reads=4096)
    assert reply.status == GOOD
    return reply.data
