"""Collects everything that is wrong with a file that a person wrote, each problem with its line, place and a remedy.

Reads the TOML and finds lines and places. What counts as wrong is decided by the module that reads the kind of file,
such as `scenario.read_file`.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Collection, Mapping
from typing import Any, Final, TypeAlias

# ----------------------------------------------------------------------------------------------------------------------
# Finds the line on which each key of a TOML document stands, for messages that name a line.
#
# It walks text that `tomllib` has accepted already, so it never judges syntax. The standard parser keeps no positions,
# and the style-preserving ones expose none.

Path: TypeAlias = "tuple[str | int, ...]"

_BARE_KEY = re.compile(r"[A-Za-z0-9_-]+")
_SCALAR_END = re.compile(r"[,\]}#\n]")


class Lines:
    """The line (1-based) of every table, key and array element of one document."""

    def __init__(self, text: str) -> None:
        self._lines: dict[Path, int] = {}
        _Walker(text, self._lines).document()

    def of(self, path: Path) -> int:
        """The line of `path`, or of the nearest thing around it that stands in the file; 1 for the whole."""
        while path:
            if path in self._lines:
                return self._lines[path]
            path = path[:-1]
        return 1


class _Walker:
    def __init__(self, text: str, lines: dict[Path, int]) -> None:
        self._text = text.replace("\r\n", "\n")
        self._at = 0
        self._line = 1
        self._lines = lines
        self._counts: dict[Path, int] = {}

    def document(self) -> None:
        table: Path = ()
        while self._skip_blank(newlines=True):
            if self._text.startswith("[[", self._at):
                table = self._header(2)
            elif self._peek() == "[":
                table = self._header(1)
            else:
                self._key_value(table)

    def _peek(self) -> str:
        return self._text[self._at : self._at + 1]

    def _advance(self, count: int) -> None:
        self._line += self._text.count("\n", self._at, self._at + count)
        self._at += count

    def _skip_blank(self, newlines: bool) -> bool:
        """Pass white space and comments; False at the end of the document."""
        while self._at < len(self._text):
            char = self._peek()
            if char == "#":
                end = self._text.find("\n", self._at)
                self._at = len(self._text) if end < 0 else end
            elif char in " \t" or (newlines and char == "\n"):
                self._advance(1)
            else:
                return True
        return False

    def _header(self, brackets: int) -> Path:
        line = self._line
        self._advance(brackets)
        keys = self._dotted_key()
        self._skip_blank(newlines=False)
        self._advance(brackets)
        path = self._through_arrays(keys[:-1])
        last = (*path, keys[-1])
        if brackets == 2:
            index = self._counts.get(last, 0)
            self._counts[last] = index + 1
            self._lines.setdefault(last, line)
            last = (*last, index)
        else:
            last = self._through_arrays(keys)
        self._lines[last] = line
        return last

    def _through_arrays(self, keys: list[str]) -> Path:
        """A dotted header leads through the newest element of each array of tables on its way."""
        path: Path = ()
        for key in keys:
            path = (*path, key)
            if path in self._counts:
                path = (*path, self._counts[path] - 1)
        return path

    def _dotted_key(self) -> list[str]:
        keys: list[str] = []
        while True:
            self._skip_blank(newlines=False)
            if self._peek() in "\"'":
                start = self._at + 1
                self._string()
                keys.append(self._text[start : self._at - 1])
            else:
                match = _BARE_KEY.match(self._text, self._at)
                word = match.group() if match else self._peek()
                keys.append(word)
                self._advance(max(1, len(word)))
            self._skip_blank(newlines=False)
            if self._peek() != ".":
                return keys
            self._advance(1)

    def _key_value(self, table: Path) -> None:
        line = self._line
        path: Path = (*table, *self._dotted_key())
        self._lines.setdefault(path, line)
        self._skip_blank(newlines=False)
        self._advance(1)  # the equals sign
        self._value(path)

    def _value(self, path: Path) -> None:
        self._skip_blank(newlines=True)
        char = self._peek()
        if char in ('"', "'"):
            self._string()
        elif char == "[":
            self._array(path)
        elif char == "{":
            self._inline_table(path)
        else:
            match = _SCALAR_END.search(self._text, self._at)
            self._advance((match.start() if match else len(self._text)) - self._at)

    def _string(self) -> None:
        quote = self._peek()
        fence = quote * 3 if self._text.startswith(quote * 3, self._at) else quote
        self._advance(len(fence))
        while self._at < len(self._text):
            if quote == '"' and self._peek() == "\\":
                self._advance(2)
            elif self._text.startswith(fence, self._at):
                self._advance(len(fence))
                while len(fence) == 3 and self._peek() == quote:  # quotes may precede the closing fence
                    self._advance(1)
                return
            else:
                self._advance(1)

    def _array(self, path: Path) -> None:
        self._advance(1)
        index = 0
        while self._skip_blank(newlines=True):
            if self._peek() == "]":
                self._advance(1)
                return
            if self._peek() == ",":
                self._advance(1)
                continue
            self._lines[(*path, index)] = self._line
            self._value((*path, index))
            index += 1

    def _inline_table(self, path: Path) -> None:
        self._advance(1)
        while self._skip_blank(newlines=True):
            if self._peek() == "}":
                self._advance(1)
                return
            if self._peek() == ",":
                self._advance(1)
                continue
            self._key_value(path)


# ----------------------------------------------------------------------------------------------------------------------
# The problems of one file.

WHOLE_LIMIT: Final = 2**63
"""TOML has whole numbers of 64 bits."""
_SYNTAX: Final = re.compile(r"^(.*?) \(at line (\d+), column (\d+)\)$")
_LONG_NUMBER: Final = re.compile(r"[0-9_]{4000,}")


class TomlSyntaxError(Exception):
    """A file that cannot be read as TOML at all: where, why, and what to do."""

    def __init__(self, line: int, text: str, remedy: str) -> None:
        self.line = line
        self.text = text
        self.remedy = remedy
        super().__init__(f"{line}: {text}; {remedy}")


def parse_toml(data: str | bytes) -> tuple[str, dict[str, Any]]:
    """Parse a file. Raises TomlSyntaxError."""
    try:
        text = (data if isinstance(data, str) else data.decode()).removeprefix("\ufeff")
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise TomlSyntaxError(line, "the file is not UTF-8", "save it as UTF-8") from None
    try:
        return text, tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        match = _SYNTAX.match(str(error))
        if match is None:
            raise TomlSyntaxError(text.count("\n") + 1, f"not TOML: {error}", "complete the last statement") from None
        raise TomlSyntaxError(int(match[2]), f"not TOML: {match[1]}", f"see column {match[3]}") from None
    except RecursionError:
        raise TomlSyntaxError(1, "lists or tables are nested too deeply", "two levels are enough") from None
    except ValueError:  # Python reads no number of so many digits
        found = _LONG_NUMBER.search(text)
        line = text.count("\n", 0, found.start()) + 1 if found else 1
        raise TomlSyntaxError(line, "a number has thousands of digits", "write a smaller one") from None


def shown(value: object) -> str:
    """A value as it stands in a TOML file, and not as Python writes it."""
    if isinstance(value, bool):
        return str(value).lower()
    moment = getattr(value, "isoformat", None)  # dates and times
    return str(value) if moment is not None else repr(value)


def place(path: Path) -> str:
    """A path of keys in a person's words: "[lab.properties]", "step 3, expect", or nothing for the whole file."""
    tables: list[str] = []
    words: list[str] = []
    for at, key in enumerate(path):
        if isinstance(key, int):
            continue
        number = path[at + 1] if at + 1 < len(path) and isinstance(path[at + 1], int) else None
        if number is not None:
            words.append(f"{key} {int(number) + 1}")
        elif words:
            words.append(key)
        else:
            tables.append(key)
    if words:
        return ", ".join([*tables, *words])
    return f"[{'.'.join(tables)}]" if tables else ""


class Complaints:
    """Collects what is wrong. `path`: the table that a complaint is about; `key`: the key in it, for the line."""

    def __init__(self, text: str) -> None:
        self._lines = Lines(text)
        self.found: list[tuple[int, str]] = []

    def add(self, path: Path, text: str, key: str = "") -> None:
        """One thing is wrong."""
        where = place(path)
        line = self._lines.of((*path, key) if key else path)
        self.found.append((line, f"{where}: {text}" if where else text))

    def sentences(self) -> list[str]:
        """Everything found, in the order of the file: the line first."""
        return [f"{line}: {text}" for line, text in sorted(self.found, key=lambda found: found[0])]

    def known(self, path: Path, table: Mapping[str, Any], keys: Collection[str]) -> None:
        """Complain about every key that is not one of `keys`."""
        for key in sorted(set(table) - set(keys)):
            self.add(path, f"`{key}` is unknown; one of {', '.join(sorted(keys))}", key)

    def truth(self, path: Path, table: Mapping[str, Any], key: str, default: bool) -> bool:
        """A true or a false."""
        value = table.get(key, default)
        if not isinstance(value, bool):
            self.add(path, f"`{key}` is {shown(value)}; write true or false", key)
            return default
        return value

    def number(
        self, path: Path, table: Mapping[str, Any], key: str, least: float, most: float, remedy: str
    ) -> float | None:
        """A finite number from `least` to `most`; None when it is missing or wrong, which `remedy` then says."""
        value = table.get(key)
        good = isinstance(value, int | float) and not isinstance(value, bool) and least <= value <= most
        if good and value != float("inf"):
            return float(value)  # type: ignore[arg-type]
        said = f"is {shown(value)}" if key in table else "is missing"
        self.add(path, f"`{key}` {said}; {remedy}", key)
        return None
