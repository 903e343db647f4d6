"""Reads the JSON file that `Export-HvCluster.ps1` writes.

The reader also accepts the forms that Windows PowerShell 5.1 gives a file that was piped through it again: UTF-16, an
enum as its number, a one-element array as its element, an array as `{"value": [...], "Count": n}`, and null as `{}`.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

SCRIPT: Final = Path(__file__).with_name("Export-HvCluster.ps1")
FORMAT: Final = "hvcluster-export"
VERSION: Final = 1
MAX_BYTES: Final = 256 << 20
"""Windows PowerShell indents deeply: 8,000 VMs with 64 possible owners each need about 100 MB."""
EXPORT_AGAIN: Final = f"export the cluster again with {SCRIPT.name}, which `hvc new export-script` writes"


class ExportInvalid(Exception):
    """The file is not a usable export. The message names the problem, and `remedy` says what to do."""

    def __init__(self, text: str, remedy: str = EXPORT_AGAIN) -> None:
        super().__init__(text)
        self.remedy = remedy


@dataclass(frozen=True, slots=True)
class ExportRecord:
    """One JSON object of the export. Each accessor raises ExportInvalid if a value has the wrong type."""

    path: str
    values: Mapping[str, Any]

    def text(self, key: str, *, required: bool = False) -> str:
        """Return a string, or "" if it is missing."""
        value = self._get(key)
        if value in (None, "") and not required:
            return ""
        if not isinstance(value, str) or not value:
            raise self._invalid(key, "a non-empty string")
        return value

    def number(self, key: str, default: int = 0) -> int:
        """Return a non-negative integer. Booleans and strings of digits, such as a node's Id, are converted."""
        value = self._get(key)
        return default if value is None else self._to_number(key, value)

    def enum(self, key: str, names: Mapping[int, str]) -> str:
        """Return the name of an enum member that is given by name or by number, or "" if it is missing."""
        value = self._get(key)
        if isinstance(value, int) or (isinstance(value, str) and value.isdecimal()):
            return names.get(int(value) if len(str(value)) < 20 else -1, "Unknown")
        return self.text(key)

    def texts(self, key: str) -> list[str]:
        """Return a list of strings, without the empty ones."""
        items = self._list(key)
        if not all(isinstance(item, str) for item in items):
            raise self._invalid(key, "a list of strings")
        return [item for item in items if item]

    def numbers(self, key: str) -> list[int]:
        """Return a list of non-negative integers."""
        return [self._to_number(key, item) for item in self._list(key)]

    def record(self, key: str) -> ExportRecord:
        """Return a nested object, which is empty if it is missing."""
        value = self._get(key)
        if value is not None and not isinstance(value, dict):
            raise self._invalid(key, "an object")
        return ExportRecord(f"{self.path}{key}.", value or {})

    def records(self, key: str) -> list[ExportRecord]:
        """Return a list of nested objects."""
        items = self._list(key)
        if not all(isinstance(item, dict) for item in items):
            raise self._invalid(key, "a list of objects")
        return [ExportRecord(f"{self.path}{key}[{index}].", item) for index, item in enumerate(items)]

    def _get(self, key: str) -> Any:
        value = self.values.get(key)
        if isinstance(value, dict) and value.keys() == {"value", "Count"}:
            return value["value"]
        return None if value == {} else value

    def _list(self, key: str) -> list[Any]:
        value = self._get(key)
        return [item for item in (value if isinstance(value, list) else [value]) if item not in (None, {})]

    def _to_number(self, key: str, value: Any) -> int:
        if isinstance(value, str) and value.isdecimal() and len(value) <= 20:
            value = int(value)
        if not isinstance(value, int) or not 0 <= value < 1 << 64:
            raise self._invalid(key, "a non-negative integer")
        return int(value)

    def _invalid(self, key: str, expected: str) -> ExportInvalid:
        return ExportInvalid(f"{self.path}{key} should be {expected}")


def read_export(data: bytes) -> ExportRecord:
    """Parse an export in UTF-8 or UTF-16, with or without a byte order mark. Raises ExportInvalid."""
    if not data.strip():
        raise ExportInvalid("the file is empty")
    try:
        document = json.loads(data)
    except UnicodeDecodeError:
        raise ExportInvalid("the file is neither UTF-8 nor UTF-16", "copy it again without converting it") from None
    except json.JSONDecodeError as error:
        raise ExportInvalid(f"the file is not complete JSON (line {error.lineno}: {error.msg})") from None
    except ValueError, RecursionError:
        raise ExportInvalid("the file has a number that is too long, or is nested too deeply") from None
    if not isinstance(document, dict) or document.get("Format") != FORMAT:
        raise ExportInvalid(f"the file was not written by {SCRIPT.name}")
    export = ExportRecord("", document)
    if (version := export.number("Version")) != VERSION:
        raise ExportInvalid(f"the file has format version {version}, but this hvcluster reads version {VERSION}")
    if not export.records("Nodes"):
        raise ExportInvalid("the file lists no nodes")
    return export
