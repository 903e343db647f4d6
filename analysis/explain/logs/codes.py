"""Finds and decodes Win32, HRESULT and NTSTATUS codes. The symbolic names come from the `ntstatus` package."""

import re
from typing import Final

_MEMORY: Final = "Free memory on the host that must run it, or use another host. Keep memory free for failovers."
_STORAGE: Final = "Check the storage, its switch and the paths to it (iSCSI sessions, MPIO, cables)."
_NETWORK: Final = "Check that the other computer is running, that its name resolves, and that no firewall blocks it."
_MISSING: Final = "Check that the file or folder exists on this node, and that its volume is online."
_KERBEROS: Final = "Check the Kerberos delegation and service principal names of both hosts (`setspn -L`)."
_DOMAIN: Final = "Check that the node can find a domain controller (`nltest /dsgetdc:DOMAIN`). Start with DNS."
_OWNERS: Final = "Check the resource's possible owners (`Get-ClusterOwnerNode`), and that one of them is up."
_RESERVED: Final = "On the storage, check which host holds the reservation on the disk."
KNOWN: Final[dict[int, tuple[str, str]]] = {
    2: ("file not found", _MISSING),
    3: ("path not found", _MISSING),
    5: ("access denied", "Check the permissions on the object, and whether a security product blocks access to it."),
    8: ("not enough memory", _MEMORY),
    14: ("not enough memory", _MEMORY),
    21: ("device not ready", _STORAGE),
    32: ("the file is in use", "Find the program or host that has the file open, such as a backup or a virus scanner."),
    53: ("server not found", _NETWORK),
    64: ("connection to the server lost", _NETWORK),
    67: ("share not found", "Check that the share exists and that its server is running."),
    112: ("the disk is full", "Free space on the volume, or extend it."),
    121: ("timed out", ""),
    170: ("busy", ""),
    258: ("timed out", ""),
    1117: ("I/O device error", _STORAGE),
    1167: ("device not connected", _STORAGE),
    1311: ("no domain controller is available", _DOMAIN),
    1326: ("wrong user name or password", "Check the account's password. For a network name, choose Repair."),
    1355: ("the domain cannot be contacted", _DOMAIN),
    1385: ("logon type not granted", "Check that no group policy removes the account's 'Log on as a service' right."),
    1392: ("the file or folder is corrupt", "Check the volume with chkdsk, and restore the file if necessary."),
    1450: ("not enough system resources", _MEMORY),
    1460: ("timed out", ""),
    5005: ("no node is available", _OWNERS),
    5015: ("the node is not the owner, or not a possible owner", _OWNERS),
    5016: ("the node is not the owner, or not a possible owner", _OWNERS),
    5035: ("no cluster network is available", "Check which networks allow cluster traffic and live migration."),
    5036: ("no node is available", _OWNERS),
    5057: ("the IP address is in use", "Find the other computer that has this address, or change the address."),
    5070: ("the node is paused", "Resume the node (`Resume-ClusterNode`), or use another one."),
    5071: ("the owner node cannot run this resource", _OWNERS),
    5925: ("no quorum", ""),
    8240: ("no such object in Active Directory", "Have a domain administrator restore the computer account."),
    10013: ("the socket is blocked", "Check the firewall and the security products on both hosts."),
    10054: ("connection reset by the other side", _NETWORK),
    10060: ("connection timed out", _NETWORK),
    10061: ("connection refused", "Check that the other host listens on the port (6600 for live migration)."),
    0x80000011: ("device busy", _RESERVED),
    0x80090303: ("unknown Kerberos target", _KERBEROS),
    0x8009030D: ("credentials not recognised", _KERBEROS),
    0x8009030E: ("no credentials available", _KERBEROS),
    0x80090322: ("wrong principal name", _KERBEROS),
    0xC000000E: ("no such device", _STORAGE),
    0xC000007F: ("the disk is full", "Free space on the volume, or extend it."),
    0xC000009D: ("device not connected", _STORAGE),
    0xC00000A2: ("the disk is write-protected", _RESERVED),
    0xC00000B5: ("I/O timed out", "Check the latency of the storage, and of the network to the volume's owner."),
    0xC00000BE: ("network path not found", _NETWORK),
    0xC000020C: ("connection lost", _NETWORK),
    0xC03A0014: ("no virtual disk provider can open the file", "Check the disks and images attached to the VM."),
}
"""The meaning of common codes, and the advice that follows from the code alone, if any."""
_HEX: Final = r"0x[0-9a-f]{1,8}|[8c][0-9a-f]{7}"
_VALUE: Final = re.compile(rf"(?:^|\()\s*({_HEX}|-?\d{{1,10}})\s*(?:\)|$)", re.IGNORECASE)
_IN_TEXT: Final = re.compile(
    rf"(?:error|status|result|returned|code|failed with|código|codice|код|コード|代码|%%)(?: code| ID)?"
    rf"(?: was| is| of)?[\s:=('\"]*({_HEX}|-?\d{{1,10}})\b"
    r"(?![-:/.]\d{2})|\b(0x[8c][0-9a-f]{7})\b|['\"(](0x[0-9a-f]{1,8}|c0[0-9a-f]{6})['\")]|\w\((\d{1,5})\)' because",
    re.IGNORECASE,
)
_MESSAGES: Final = {
    "Access is denied": "5",
    "There are currently no logon servers": "1311",
    "The user name or password is incorrect": "1326",
    "The specified domain either does not exist": "1355",
    "not a possible owner of the resource": "5015",
    "not a possible owner of the group": "5016",
    "The owner node cannot run this resource": "5071",
    "There is no such object on the server": "8240",
}
"""Windows' own texts for codes. Some events give only the text."""
_FACILITY_WIN32: Final = 0x8007


def number(status: str) -> int | None:
    """Return the code in a value such as "170", "0xe" or "STATUS_IO_TIMEOUT(c00000b5)", or None if it has none.

    An HRESULT that wraps a Win32 code is reduced to that code.
    """
    found = _VALUE.search(status.strip(" ."))
    if found is None:
        return None
    code = int(found[1], 16 if re.fullmatch(_HEX, found[1], re.IGNORECASE) else 10) & 0xFFFFFFFF
    return code & 0xFFFF if code >> 16 == _FACILITY_WIN32 else code


def in_text(text: str) -> list[str]:
    """Return the non-zero codes in a message, as they are written there."""
    written = (found[found.lastindex or 0] for found in _IN_TEXT.finditer(text))
    return [*dict.fromkeys(status for status in written if number(status))]


def most_specific(text: str) -> str:
    """Return the last code in a message that implies an action, else the last code, else "". Reasons come last."""
    found = in_text(text) or [status for message, status in _MESSAGES.items() if message in text]
    return next((status for status in reversed(found) if advice(status)), found[-1] if found else "")


def describe(status: str) -> str:
    """Return a code with its meaning, such as "5, access denied". An unknown code is returned unchanged."""
    code = number(status)
    meaning = "" if code is None else KNOWN[code][0] if code in KNOWN else _symbol(code)
    written = status.strip("()") if status.startswith("(") else status
    return f"{written}, {meaning}" if meaning and meaning not in written else written


def advice(status: str) -> str:
    """Return the action that follows from a code, or "" if none does."""
    return KNOWN.get(number(status) or 0, ("", ""))[1]


def _symbol(code: int) -> str:
    import ntstatus  # its tables are large, and most reports do not need them

    if code <= 0xFFFF:
        return ntstatus.Win32Error.decode_name(code)
    return ntstatus.NtStatus.decode_name(code) or ntstatus.HResult.decode_name(code)
