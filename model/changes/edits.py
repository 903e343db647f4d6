"""The edits between two versions of a lab file, and their lines."""

import json
from collections.abc import Iterable
from functools import cached_property
from typing import Final, Literal

from model.cluster.properties import WINDOWS_NAMES
from model.formats.toml_reader import Report, Table, parse_toml
from model.lab.guest_clusters import HostTable, NestedTable
from model.lab.schema import LAB_KEYS
from model.values import Value

from .keys import HOSTS, IDENTITY, LabKey, NamedTable, keys_of
from .version import LabVersion

MAX_VALUE_LENGTH: Final = 60
SECRET_KEYS: Final = ("environment", "user_data")
"""Their values often hold passwords, and a plan goes to logs."""
_SHORTHANDS: Final = {
    "time_scale": ("timing",),
    "disk": ("other_volumes",),
    "ports": ("publish",),
    **{name: (windows_name,) for windows_name, (name, _) in WINDOWS_NAMES.items()},
}
"""For a key, the other keys that can set it."""


class KeyEdit(Value):
    """A table that was added or removed, or a key that has another value. None stands for the default.

    `subject` names the table, as in "vm Web" or "[properties]".
    """

    key: LabKey
    kind: Literal["add", "remove", "change"]
    subject: str
    old: object = None
    new: object = None

    @property
    def name(self) -> str:
        """The last part of the key."""
        return self.key[-1]

    @property
    def pattern(self) -> str:
        """The key without the names of tables, as the reference of the lab file writes it: "vm.disk.size"."""
        table, *rest = self.key[1:] or ("",)
        is_in_array = self.kind != "change" or len(rest) > 1
        words = [table, *(rest[1::2] if is_in_array else rest)]
        prefix = [] if self.key[0] == HOSTS else ["guest_cluster"]
        return ".".join(filter(None, (*prefix, *words)))

    def __str__(self) -> str:
        if self.kind != "change":
            return f"{self.kind} {self.subject}"
        if self.old == self.new:
            return f"change the contents of {self.name} of {self.subject}"
        values = _format(self.old), _format(self.new)
        if self.name in SECRET_KEYS or max(map(len, values)) > MAX_VALUE_LENGTH:
            return f"change {self.name} of {self.subject}"
        return f"change {self.name} of {self.subject} from {values[0]} to {values[1]}"


def _format(value: object) -> str:
    return "its default" if value is None else json.dumps(value, ensure_ascii=False)


def edits_between(earlier: LabVersion, later: LabVersion) -> list[KeyEdit]:
    """Return the edits that turn one version into the other. A table that comes or goes is one edit."""
    old, new = keys_of(earlier), keys_of(later)
    tables = {key: value.title for key, value in (old | new).items() if isinstance(value, NamedTable)}
    whole: set[LabKey] = set()
    edits = []
    for key in new | old:  # a table precedes its keys
        if any(key[:length] in whole for length in range(1, len(key))):
            continue
        if key in tables and (key in old) != (key in new):
            whole.add(key)
            edits.append(KeyEdit(key, "add" if key in new else "remove", _subject(key, tables)))
        elif key not in tables and old.get(key) != new.get(key):
            edits.append(KeyEdit(key, "change", _subject(key[:-1], tables), old.get(key), new.get(key)))
    for vm, files in later.images.items():
        iso, copied = files.get("iso_image"), earlier.images.get(vm, {}).get("iso_image")
        if iso is not None and copied is not None and copied.digest and iso.is_rebuild_of(copied):
            edits.append(KeyEdit((HOSTS, "vm", vm, "iso_image"), "change", f"vm {vm}", iso.path, iso.path))
    return edits


def _subject(key: LabKey, tables: dict[LabKey, str]) -> str:
    titles = [tables[key[:length]] for length in range(len(key), 0, -1) if key[:length] in tables]
    if key not in tables:
        titles.insert(0, f"[{key[-1]}]")
    return " in ".join(titles)


class TouchedKeys:
    """The keys that an edit has touched. A table that was added or removed stands for all of its keys."""

    def __init__(self, keys: Iterable[LabKey] = ()) -> None:
        self.keys: set[LabKey] = set()
        self._parents: set[LabKey] = set()
        for key in keys:
            self.add(key)

    def add(self, key: LabKey) -> None:
        self.keys.add(key)
        self._parents.update(key[:length] for length in range(1, len(key)))

    def covers(self, key: LabKey) -> bool:
        """Return True if this key, or a whole table that has it, was touched."""
        return any(key[:length] in self.keys for length in range(1, len(key) + 1))

    def reaches(self, key: LabKey) -> bool:
        """Return True if a table is covered, or anything in it was touched."""
        return key in self._parents or self.covers(key)

    def tables(self, array: LabKey) -> list[str]:
        """Return the names of an array's tables that were added or removed."""
        return sorted(key[-1] for key in self.keys if key[:-1] == array)


class KeyLines:
    """Finds keys in the text of one version."""

    def __init__(self, version: LabVersion) -> None:
        self._version = version
        self._arrays: dict[LabKey, dict[str, Table]] = {}

    @cached_property
    def _top(self) -> Table:
        text, document = parse_toml(self._version.text)
        return HostTable(Report(self._version.file, text), (), document, LAB_KEYS)

    def line(self, key: LabKey) -> int | None:
        """Return the line of a key or, if it is not written, of the nearest table around it. None if there is none."""
        table: Table | None = self._top
        if key[0] != HOSTS:
            source = self._tables((), self._top, "guest_cluster").get(key[0])
            table = None if source is None else NestedTable(source, self._version.lab)
        at = 1
        while table is not None and at < len(key) - 1:
            name = key[at]
            is_array = name == "vm" or (name in table.keys and table.keys[name].many)
            inner = self._tables(key[:at], table, name).get(key[at + 1]) if is_array else _single(table, name)
            if inner is None:
                return table.report.line(table.path) if table.path else None
            table = inner
            at += 2 if is_array else 1
        if table is None:
            return None
        names = (key[-1], *_SHORTHANDS.get(key[-1], ())) if at < len(key) else ()
        written = [name for name in names if name in table]
        return table.report.line((*table.path, *written[:1]))

    def _tables(self, parent_key: LabKey, parent: Table, name: str) -> dict[str, Table]:
        """Return the tables of an array by what identifies them in a key."""
        if (*parent_key, name) not in self._arrays:
            tables = parent.tables(name)
            found = {str(table.values.get(IDENTITY.get(name, "name"))): table for table in tables}
            if name == "cluster_network":
                by_name = {table.values["name"]: table for table in tables}
                networks = self._version.lab.cluster_networks
                found = {network.bus: by_name[network.name] for network in networks if network.name in by_name}
            self._arrays[*parent_key, name] = found
        return self._arrays[*parent_key, name]


def _single(parent: Table, name: str) -> Table | None:
    is_written = name in parent or (name == "cluster" and isinstance(parent, NestedTable))
    return parent.table(name) if is_written else None
