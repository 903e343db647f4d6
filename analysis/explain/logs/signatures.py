"""Cluster log lines that identify a cause on their own, each with an explanation and advice.

To support a new line, add a row here and a sample log to the tests. In the texts, braces refer to the pattern's groups,
and {here} is the node that wrote the log. Sources: docs/how-to/explain.md.
"""

import re
from dataclasses import dataclass
from typing import Final

from .catalogue import UNNAMED
from .events import Fields, Kind, LogEvent, Statement
from .phrases import PhraseIndex
from .records import Line


@dataclass(frozen=True, slots=True)
class Signature:
    """One signature. `description` appears in the timeline; `text` and `advice` describe the cause and the remedy."""

    name: str
    phrase: str
    pattern: re.Pattern[str]
    description: str
    text: str
    advice: str
    ids: tuple[int, ...] = ()


def _signature(name: str, phrase: str, pattern: str, description: str, text: str, advice: str, *ids: int) -> Signature:
    return Signature(name, phrase, re.compile(pattern or re.escape(phrase)), description, text, advice, ids)


_NAME: Final = r"Network Name <(?P<resource>[^>]+)>: .*"
_DISK: Final = r"Physical Disk <(?P<resource>[^>]+)>: .*"
_DATABASE: Final = r"^(?:[^<]*<(?P<resource>[^>]+)>: )?"
_LEASE: Final = (
    "the lease between SQL Server and the cluster expired",
    "SQL Server did not renew its lease with the cluster in time, so {resource} went offline.",
    "Check whether {here} stalled or was too busy just before that time: CPU load, paging, "
    "stalled disks, a snapshot or a memory dump. "
    "A longer lease timeout only hides the problem.",
)
SIGNATURES: Final = (
    _signature(
        "no-domain-controller", "winError 1311", "",
        "no domain controller responded: 1311",
        "{here} could not reach a domain controller, so its network names cannot log on.",
        "Check that {here} can find a domain controller (`nltest /dsgetdc:DOMAIN`). Start with DNS, then "
        "check the controllers.",
        1069,
    ),
    _signature(
        "shares-failed", "failed health check during online",
        r"File Server <(?P<resource>[^>]+)>: .*health check during online, status (?P<status>5)\b",
        "{resource} was denied access to its shares",
        "The file server {resource} did not come online on {here}: it was denied access (5) to its own shares.",
        "Check the permissions of the shares, and give all nodes the same list of DNS suffixes in the same order.",
        1069,
    ),
    _signature(
        "account-missing", "existing computer account failed", _NAME + r"account failed\. status (?P<status>80072030)",
        "the computer account of {resource} was not found: {status}",
        "The computer account {resource} no longer exists in Active Directory, so the network name cannot come "
        "online on any node.",
        "Have a domain administrator restore the account {resource}, check that the cluster's account has "
        "permissions on it, and try again.",
        1207,
    ),
    _signature(
        "account-password", "Unable to Logon", _NAME + r"Unable to Logon\. winError (?P<status>1326)",
        "{resource} could not log on with its stored password: {status}",
        "The password of the computer account {resource} in Active Directory no longer matches the cluster's copy.",
        "Take {resource} offline and choose Repair in Failover Cluster Manager to reset the password.",
        1069,
    ),
    _signature(
        "name-elsewhere", "currently hosted by some other system", r"associated with (?P<resource>[^\s.]+)",
        "{resource} appears to be the name of another computer",
        "The cluster will not reset the password of the computer account {resource} because the name resolves to "
        "another system: a hosts file entry, or a second computer with that name.",
        "Remove the cluster's names from the hosts file on every node, then bring {resource} online. "
        "If there are no such entries, look for the other computer.",
        1069,
    ),
    _signature(
        "account-rights", "Unable to update password",
        r"password for computer account (?!on DC)(?P<resource>\S+?),? .*status (?P<status>5)\b",
        "the password of the computer account {resource} could not be changed: access denied",
        "The cluster lacks permission to change the password of the computer account {resource}.",
        "In Active Directory, allow the cluster's computer account to reset the password of {resource}.",
        1207,
    ),
    _signature(
        "file-refused", "VerifyFS: Failed to open file",
        _DISK + r"Failed to open file (?:.*\\)?(?P<file>.+) Error: (?P<status>\d+)",
        "the file {file} could not be opened: error {status}",
        "{file} in the root of {resource} could not be opened ({status}), so the volume is checked before it comes "
        "online.",
        "Wait for the check to finish. Then give the cluster read access to {file}, or move it into a folder. "
        "Keep the root of a clustered disk free of files.",
        1066,
    ),
    _signature(
        "letter-held", "returned status of 87", _DISK + r"returned status of 87",
        "the file system of {resource} was not accessible under its drive letter",
        "Another program is using the drive letter of {resource}.",
        "Find the program that has files open on {resource} and exclude clustered disks from it. "
        "Then bring {resource} online again.",
        1066, 1069,
    ),
    _signature(
        "letter-held", "Failed to set volguid", _DISK + r"Failed to set volguid .*Error:? (?P<status>183)",
        "the drive letter of {resource} was in use: {status}",
        "Another program or disk is using the drive letter of {resource}.",
        "Find the disk that has the letter now and change either letter. Then bring {resource} online again.",
        1035, 1069,
    ),
    _signature(
        "bad-name", "Error 123 bringing resource online", _DISK + r"Error 123 ",
        "{resource} could not start: its name is invalid",
        "{resource} has a character in its name that is not allowed in file names, such as a slash.",
        "Rename the resource {resource}, and bring it online.",
        1069,
    ),
    _signature(
        "shadow-copies", "Error 995 bringing resource online", _DISK + r"Error 995 ",
        "{resource} could not start: the operation was aborted",
        "The start of {resource} was aborted (995).",
        "Check whether a backup has left shadow copies on {resource} (`vssadmin list shadows`). If so, delete them.",
        1069,
    ),
    _signature(
        "copies-missing", "no redundancy", r"^(?:Physical Disk <(?P<resource>[^>]+)>: )?.*'no redundancy' state",
        "{resource} has too few healthy copies of its data",
        "Storage Spaces Direct keeps {resource} offline on purpose: too few copies of its data are up to date.",
        "Restore the nodes or disks that hold the other copies and wait for the repair (Get-StorageJob). "
        "Do not force the disk online until you know that no newer copy exists.",
        1069,
    ),
    _signature(
        "filter-in-the-way", "found at unsafe altitude", r"filter (?P<filter>\S+) found at unsafe altitude",
        "the filter driver {filter} does not support Cluster Shared Volumes",
        "The backup or antivirus driver {filter} does not support Cluster Shared Volumes, so their I/O is "
        "redirected over the network. They still work, but more slowly.",
        "Update or remove the program that installed {filter} (see `fltmc`).",
        5125,
    ),
    _signature(
        "tls-refused", "80090327", r"80090327.*(?:\[SV\]|\[Schannel\])",
        "the other node rejected the TLS handshake: 0x80090327",
        "The TLS handshake between {here} and the other node failed (0x80090327): one of them requires a TLS "
        "version or certificates that the other lacks.",
        "Compare the SCHANNEL registry settings of both nodes, and remove any setting that forces TLS 1.3.",
        1070,
    ),
    _signature(
        "wrong-principal", "80090322", r"80090322.*\[SV\]",
        "the other node could not be authenticated: 0x80090322",
        "The nodes cannot authenticate each other (0x80090322, wrong principal name).",
        "Look for local users with the same names as the nodes, and for duplicate service principal names "
        "(`setspn -X`).",
        1070,
    ),
    _signature(
        "address-network", "does not allow IP address resources",
        r"^(?:IP Address <(?P<resource>[^>]+)>: )?.*does not allow",
        "the network of {resource} does not allow client access",
        "{resource} is on a network that is reserved for cluster traffic.",
        "Allow client access on that network (Role = ClusterAndClient), and check for overlapping subnets.",
        1069,
    ),
    _signature(
        "address-elsewhere", "Unable to find netinterface",
        r"^IP Address <?(?P<resource>[^>:]+)>?: .*find netinterface",
        "this node has no interface on the network of {resource}",
        "{here} had no interface on the cluster network of {resource}. This is normal for an address of another site.",
        "Check `Get-ClusterNetworkInterface`. If the interface is up now, bring {resource} online by hand.",
        1069,
    ),
    _signature(
        "adapter-isolated", "no up cross-subnet routes", "",
        "an adapter was marked as failed: no other site was reachable through it",
        "{here} marked its adapter as failed because it could not reach the other site through it. "
        "All IP addresses on the adapter failed as a result.",
        "Check the link between the sites. The adapters and addresses are not at fault.",
        1127,
    ),
    _signature("lease-expired", "lease is no longer valid", _DATABASE, *_LEASE, 1069),
    _signature("lease-expired", "Lease timeout detected", _DATABASE, *_LEASE, 1069),
    _signature(
        "database-silent", "diagnostics heartbeat is lost", _DATABASE,
        "the SQL Server health check timed out",
        "SQL Server on {here} did not respond to a health check within HealthCheckTimeout, so {resource} failed.",
        "Check the SQL Server error log and the disks of {here} at that time.",
        1069,
    ),
    _signature(
        "database-down", "service is not alive", _DATABASE,
        "SQL Server was not running",
        "SQL Server on {here} was not running, so {resource} failed.",
        "Check the SQL Server error log and the System log of {here} to find out why it stopped.",
        1069,
    ),
    _signature(
        "database-component", "Failure detected, the state of",
        r"^(?:[^<]*<(?P<resource>[^>]+)>: )?.*the state of (?P<part>\w+) component is error",
        "SQL Server reported an error in its {part} component",
        "SQL Server on {here} reported an error in its {part} component, so {resource} failed.",
        "Check the SQL Server error log for {part}: system means the whole server, resource means memory, and "
        "query_processing means worker threads.",
        1069,
    ),
    _signature(
        "database-unhealthy", "Resource Alive result 0", _DATABASE,
        "SQL Server reported {resource} as unhealthy",
        "SQL Server reported {resource} as unhealthy. The cluster reacted as designed.",
        "Check the preceding log lines and the SQL Server error log to find the component that failed.",
        1069,
    ),
)  # fmt: skip
"""The first matching signature is used."""
INTERPRETED: Final = frozenset(
    {"name-elsewhere", "letter-held", "bad-name", "shadow-copies", "tls-refused", "wrong-principal", "adapter-isolated"}
)
"""Causes whose text or advice interprets an error. The line itself has only the error."""
_INDEX: Final = PhraseIndex((signature.phrase, signature) for signature in SIGNATURES)


def to_event(line: Line) -> LogEvent | None:
    """Return the event for a line that matches a signature, or None."""
    for signature in _INDEX.find(line.text):
        if (found := signature.pattern.search(line.text)) is not None:
            values = {key: text.strip() for key, text in found.groupdict().items() if text}
            about = Fields({"resource": UNNAMED["resource"]} | values)
            statement = Statement(signature.name, signature.text, signature.advice, signature.name not in INTERPRETED)
            return LogEvent(
                Kind.SIGNATURE, line, about, signature.ids, signature.description.format_map(about), statement
            )
    return None
