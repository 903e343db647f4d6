"""The `[windows]` table of a lab file: what scripts find on the hosts besides the cluster.

Nothing in it affects the cluster. `frontends/api/windows/host/` adds its entries to the hosts' tables. The built-in
entries and the changes that scripts make have the same format, and `read_windows` validates them too.
"""

import contextlib
import math
import re
import tomllib
from collections.abc import Callable, Collection, Mapping
from typing import Any, Final, NamedTuple, TypeAlias

from model.cluster.vocabulary import MAX_LUNS
from model.formats.sizes import SIZE, parse_size
from model.formats.suggestions import suggest
from model.formats.toml_reader import Key, Schema, Table

from . import cim_schema

Entry: TypeAlias = dict[str, Any]
"""The keys that one `[[windows.KIND]]` table sets. It can be written as JSON."""
Windows: TypeAlias = dict[str, Any]
"""The keys that a `[windows]` table sets: its own values, and a list of entries for each kind."""

ESSENTIAL_SERVICES: Final = ("ClusSvc", "vmms", "vmcompute", "WinRM", "Winmgmt", "RpcSs", "EventLog", "LanmanServer")
"""Stopping one of these changes how Windows behaves, so their state cannot be set as mere data."""
LEVELS: Final = {"Critical": 1, "Error": 2, "Warning": 3, "Information": 4, "Verbose": 5}
HIVES: Final = {"HKLM": "HKEY_LOCAL_MACHINE", "HKCU": "HKEY_CURRENT_USER"}
COUNTER_PATH: Final = re.compile(r"\\([^\\(]+)(?:\((.+)\))?\\([^\\]+)")
"""The groups are the counter set, the instance and the counter."""
SHARE_PATH: Final = re.compile(r"\\\\(\w[\w.-]{0,252})\\(?![A-Za-z]\$$)(\w[\w .$-]{0,79})")
"""The groups are the server and the share, which is not the administrative share of a drive."""

_DRIVE_SIZE: Final = "1 TiB"
_TEXT: Final = (re.compile(r"\S.{0,255}"), "a name of up to 256 characters")
_SIZE: Final = (SIZE, 'a number and a unit, such as "128 GiB"')
_DAY: Final = (re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}"), 'a date in quotes, such as "2024-01-09"')
_REGISTRY_KEY: Final = re.compile(rf"(?:(?:{'|'.join(HIVES)}):?|{'|'.join(HIVES.values())})(?:\\[^\\]+){{0,32}}")
_NODES: Final = Key(str, (), "The hosts that have this entry.", many=True, unique=True, default_text="all hosts")


class LocalDrive(NamedTuple):
    """A host's own drive. Sizes are in bytes."""

    letter: str
    label: str
    size: int
    free: int


def _name(description: str, pattern: tuple[re.Pattern[str], str] = _TEXT) -> Key:
    return Key(str, "", description, pattern=pattern, required=True)


def _entries(description: str, /, **keys: Key) -> Key:
    return Key(dict, (), description, many=True, keys={**keys, "nodes": _NODES})


WINDOWS_KEYS: Final[Schema] = {
    "system_drive_size": Key(str, "128 GiB", "The size of each host's `C:`.", pattern=_SIZE),
    "system_drive_free": Key(
        str,
        None,
        "The free space on `C:`. Files that scripts write do not change it.",
        pattern=_SIZE,
        default_text="three quarters of the size",
    ),
    "formatted_luns": Key(
        int,
        (),
        "The unused LUNs that already have an NTFS partition. Any other is RAW until a script initializes it.",
        (0, MAX_LUNS - 1),
        many=True,
        default_text="none",
    ),
    "processor_mhz": Key(int, 2000, "The speed that processors report. It limits nothing.", (1, 100_000)),
    "drive": _entries(
        "A further local drive of the hosts. Each host has its own files on it.",
        letter=_name("The drive letter.", (re.compile(r"[D-Z]"), 'a capital letter from "D" to "Z"')),
        label=Key(str, "", "The volume label."),
        size=Key(str, _DRIVE_SIZE, "The size.", pattern=_SIZE),
        free=Key(str, None, "The free space. Files do not change it.", pattern=_SIZE, default_text="the size"),
    ),
    "share": _entries(
        "A file share. If its server has the name of a node, a VM, a role or the server of the file share witness, the "
        "share is unavailable when that is. Any other server is outside the lab, and never fails.",
        path=_name("The share's UNC path.", (SHARE_PATH, r"a path such as '\\nas\backup'")),
    ),
    "service": _entries(
        "A service, for `Get-Service` and `Win32_Service`. If the host has it already, the given keys change it.",
        name=_name("The service's name."),
        display_name=Key(str, None, "The display name.", pattern=_TEXT, default_text="the name"),
        status=Key(
            str,
            "Running",
            "The status after the host starts. A disabled service is stopped by default.",
            choices=("Running", "Stopped"),
        ),
        start_type=Key(str, "Automatic", "The startup type.", choices=("Automatic", "Manual", "Disabled")),
        ports=Key(int, (), "The TCP ports that `Test-NetConnection` finds open while it runs.", (1, 65535), many=True),
    ),
    "feature": _entries(
        "A role or feature, for `Get-WindowsFeature`. Only `New-Cluster` and `Add-ClusterNode` check for one.",
        name=_name("The feature's name."),
        display_name=Key(str, None, "The display name.", pattern=_TEXT, default_text="the name"),
        installed=Key(bool, True, "If false, the feature is only available."),
        optional_name=Key(str, "", "Its name for `Get-WindowsOptionalFeature`, which otherwise omits it."),
    ),
    "hotfix": _entries(
        "An installed update, for `Get-HotFix` and `Win32_QuickFixEngineering`. Without any, the hosts have none.",
        id=_name("The update's id.", (re.compile(r"KB[0-9]{1,10}"), "an id such as KB5034439")),
        description=Key(str, "Update", "The kind of update."),
        installed_on=Key(str, "", "The day of the installation.", pattern=_DAY, required=True),
    ),
    "counter": _entries(
        "A performance counter with a constant value, for `Get-Counter`. It replaces a value that the lab computes.",
        path=_name(
            "The counter's path, without a computer or wildcards.",
            (re.compile(rf"(?!.*\*){COUNTER_PATH.pattern}"), r"a path such as '\PhysicalDisk(_Total)\Disk Reads/sec'"),
        ),
        value=Key(float, 0.0, "The value of every sample.", (0, 1e19), required=True),
    ),
    "log": _entries(
        "An event log, for `Get-WinEvent` and `Get-EventLog`. It may stay empty.",
        name=_name("The log's name."),
        sources=Key(str, (), "The sources that `Write-EventLog` may use.", pattern=_TEXT, many=True),
    ),
    "event": _entries(
        "An event from before the lab was created. Its log is added if the host lacks it.",
        log=_name("The log's name."),
        source=_name("The provider."),
        id=Key(int, 0, "The event id.", (0, 65535), required=True),
        level=Key(str, "Information", "The level.", choices=tuple(LEVELS)),
        message=Key(str, "", "The text."),
        age_s=Key(int, 0, "How many seconds before the lab's first start it was logged.", (0, 10**9)),
    ),
    "registry": _entries(
        "A registry key. If the host has it already, the given values are added to it.",
        key=_name("The key's path.", (_REGISTRY_KEY, r"a path such as 'HKLM:\SOFTWARE\Contoso'")),
        values=Key(dict, None, "Strings, integers, lists of strings or lists of bytes, by name."),
        absent_values=Key(str, (), "Values that the key does not have.", many=True),
        absent=Key(bool, False, "If true, the key does not exist, and testing for it is no error."),
        complete=Key(
            bool,
            None,
            "If true, other subkeys and values do not exist. If false, reading one is an error: it is not emulated.",
            default_text="true for a new key",
        ),
        not_emulated=Key(str, (), "All other values that the key has in Windows. Reading one is an error.", many=True),
    ),
    "cim": _entries(
        "An instance of a CIM class, for `Get-CimInstance`, `Get-WmiObject` and cmdlets such as `Get-NetAdapter`. "
        "If the lab has the class, `properties` change the instance with the same key property, such as `Name` or "
        "`DeviceID`, or else add one. Without the key property they change every instance.",
        **{"class": _name("The class.", (re.compile(r"[A-Za-z]\w{0,255}", re.ASCII), "a name such as Win32_BIOS"))},
        namespace=Key(
            str,
            None,
            "The namespace.",
            pattern=(re.compile(r"(?i:root)(?:[/\\]\w+)*"), "a namespace such as root/cimv2"),
            default_text=f"that of a built-in class, or {cim_schema.DEFAULT_NAMESPACE}",
        ),
        properties=Key(
            dict, None, "Strings, numbers, booleans, dates or lists, by name. Without any, no instance is added."
        ),
    ),
}


def read_windows(table: Table, nodes: Collection[str]) -> Windows:
    """Return the keys that a `[windows]` table sets. `nodes` are the names of the hosts."""
    found: Windows = {}
    for kind in (name for name in WINDOWS_KEYS if name in table):
        if WINDOWS_KEYS[kind].keys:
            found[kind] = [_read_entry(entry, _CHECKS.get(kind), nodes) for entry in table.tables(kind)]
        else:
            found[kind] = table.get(kind)
    size, free = system_drive(found)
    if not size:
        table.error("system_drive_size", "C: has no size", 'use a size such as "128 GiB"')
    elif free > size:
        table.error("system_drive_free", "C: has more free space than its size", "raise system_drive_size")
    return found


def setting(windows: Windows, name: str) -> Any:
    """Return a value of the `[windows]` table itself, or its default."""
    return windows.get(name) or WINDOWS_KEYS[name].default


def system_drive(windows: Windows) -> tuple[int, int]:
    """Return the size and the free space of C: in bytes."""
    size = parse_size(setting(windows, "system_drive_size")) or 0
    free = parse_size(setting(windows, "system_drive_free") or "")
    return size, size * 3 // 4 if free is None else free


def local_drives(windows: Windows, host: str) -> list[LocalDrive]:
    """Return a host's own drives by letter, starting with C:. Of two entries for a letter, the later one counts."""
    drives = {"C": LocalDrive("C", "", *system_drive(windows))}
    for entry in windows.get("drive", ()):
        if not entry.get("nodes") or host in entry["nodes"]:
            drives[entry["letter"]] = _drive_of(entry)
    return sorted(drives.values())


def _drive_of(entry: Entry) -> LocalDrive:
    size = parse_size(entry.get("size", _DRIVE_SIZE)) or 0
    free = parse_size(entry.get("free", ""))
    return LocalDrive(entry["letter"], entry.get("label", ""), size, size if free is None else free)


def _read_entry(table: Table, check: Callable[[Table, Entry], None] | None, nodes: Collection[str]) -> Entry:
    values = {
        name: table.get(name, choices=nodes) if name == "nodes" else table.get(name)
        for name, key in table.keys.items()
        if name in table or key.required
    }
    entry = {
        name: list(value) if isinstance(value, tuple) else value for name, value in values.items() if value is not None
    }
    if check is not None:
        check(table, entry)
    return entry


def _check_drive(table: Table, entry: Entry) -> None:
    drive = _drive_of(entry)
    if not drive.size:
        table.error("size", f"{drive.letter}: has no size", 'use a size such as "128 GiB"')
    elif drive.free > drive.size:
        table.error("free", f"{drive.letter}: has more free space than its size", "raise size")


def _check_service(table: Table, entry: Entry) -> None:
    if entry.get("start_type") == "Disabled":
        entry.setdefault("status", "Stopped")
    if entry["name"].lower() in map(str.lower, ESSENTIAL_SERVICES) and "status" in entry:
        key = "status" if "status" in table else "start_type"
        table.error(key, f"the lab decides the status of {entry['name']}", f"remove {key}")


def _check_hotfix(table: Table, entry: Entry) -> None:
    if _DAY[0].fullmatch(day := entry["installed_on"]) and not _date({"datetime": day}):
        table.invalid("installed_on", day, f"use {_DAY[1]}")


def _check_registry(table: Table, entry: Entry) -> None:
    if entry.get("absent") and entry.keys() - {"key", "absent", "nodes"}:
        table.error("absent", "a key that does not exist has no values", "remove absent, or the other keys")
    for name, value in entry.get("values", {}).items():
        items = value if isinstance(value, list) else [value]
        limits = range(256) if isinstance(value, list) else range(-(2**63), 2**63)
        if not all(type(item) is str for item in items) and not all(type(e) is int and e in limits for e in items):
            remedy = "use a string, an integer, a list of strings or a list of bytes"
            table.error("values", f"the registry cannot store the value {name!r}", remedy)


def _check_cim(table: Table, entry: Entry) -> None:
    """Check the properties against the class, if that is built in, and give them Windows' spelling."""
    known = cim_schema.classes().get(entry["class"].lower())
    if "namespace" in entry:
        entry["namespace"] = entry["namespace"].replace("\\", "/")
        if known is not None and entry["namespace"].lower() != known.namespace.lower():
            table.error("namespace", f"{known.name} is in {known.namespace}", "remove namespace")
    properties = {}
    for given, value in entry.get("properties", {}).items():
        name = given[:1].upper() + given[1:] if known is None else known.properties.get(given.lower(), "")
        if not re.fullmatch(r"[A-Za-z]\w*", name):
            remedy = suggest(given, known.properties.values() if known else ()) or "see the class's documentation"
            table.error("properties", f"{entry['class']} has no property {given!r}", remedy)
        properties[name] = _date(value) or value
        if not _date(value) and not all(map(_is_plain, value if isinstance(value, list) else [value])):
            remedy = "use a string, a number, a boolean, a date or a list"
            table.error("properties", f"a CIM property cannot have the value of {given}", remedy)
    if properties:
        entry["properties"] = properties


def _is_plain(value: object) -> bool:
    if isinstance(value, int):
        return -(2**63) <= value < 2**63
    return isinstance(value, str) or (isinstance(value, float) and math.isfinite(value))


def _date(value: Any) -> dict[str, str] | None:
    """Return a date in the form of the API, `{"datetime": ISO}`, which is accepted too. It is in UTC unless it says."""
    if isinstance(value, dict) and value.keys() == {"datetime"}:
        with contextlib.suppress(ValueError):
            value = tomllib.loads(f"date = {value['datetime']}")["date"]
    if not hasattr(value, "year"):
        return None
    time = "" if hasattr(value, "hour") else "T12:00:00"  # the same day in most time zones
    return {"datetime": value.isoformat() + time + ("" if getattr(value, "tzinfo", None) else "+00:00")}


_CHECKS: Final[Mapping[str, Callable[[Table, Entry], None]]] = {
    "drive": _check_drive,
    "service": _check_service,
    "hotfix": _check_hotfix,
    "registry": _check_registry,
    "cim": _check_cim,
}
