"""Validates lab, scenario and rates files against a schema and collects every problem with its line and a remedy.

A schema maps key names to `Key`s. A `Table` reports its unknown keys when it is created, and checks each value when it
is read. An invalid value is reported and replaced by its default, so that reading continues and finds the other
problems. Rules that involve several values belong to the module that reads that kind of file.
"""

import re
import tomllib
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final, TypeAlias

from model.values import replace

from .sizes import parse_size
from .suggestions import suggest
from .toml_lines import KeyPath, Lines
from .wording import format_names

MAX_PROBLEMS: Final = 200  # keeps a file full of garbage from flooding the terminal
_LONG_NUMBER: Final = re.compile(r"[0-9_]{4000,}")
_TYPE_NAMES: Final[dict[type, tuple[str, str]]] = {
    bool: ("true or false", "booleans"),
    int: ("an integer", "integers"),
    float: ("a number", "numbers"),
    str: ("a string", "strings"),
    dict: ("a table", "tables"),
}

Schema: TypeAlias = "Mapping[str, Key]"


@dataclass(frozen=True, slots=True)
class Key:
    """The definition of one key, used both for validation and for the generated reference."""

    type: type
    """bool, int, float, str, dict for a table, or object for a value that the caller checks."""
    default: Any = None
    description: str = ""
    limits: tuple[float, float] | None = None
    """The inclusive range; required for numbers. If a boolean has one, it may also be written as 0 or 1."""
    choices: Collection[str] | None = None
    """The allowed strings. If this is a mapping, each string is converted to the value it maps to."""
    pattern: tuple[re.Pattern[str], str] | None = None
    """A regular expression for strings, and its description."""
    required: bool = False
    many: bool = False
    """If true, the value is a list of `type` and is read as a tuple."""
    or_one: bool = False
    """If true, a single value may be written in place of a list."""
    unique: bool = False
    keys: Schema | None = None
    """The schema of a table; None allows any key."""
    default_text: str = ""
    """How the reference describes a default that is not a fixed value."""
    aliases: tuple[str, ...] = ()
    """Other names for the key. They are matched without regard to case."""
    synonyms: tuple[tuple[str | int, str | int], ...] = ()
    """Other spellings of values, each paired with the value that it stands for."""
    megabytes: bool = False
    """If true, the integer counts MiB, and may also be written as a size such as "64 GB"."""
    step: int = 1
    """The integer must be a multiple of this."""
    remedies: Mapping[str, str] | None = None
    """For an array of tables, the remedies for keys that belong elsewhere, by their names in lower case."""

    def normalize(self, value: Any) -> Any:
        """Return the value that a synonym or a size stands for. Any other value is returned unchanged."""
        if self.megabytes and isinstance(value, str) and (size := parse_size(value)) is not None:
            is_between_steps = self.step > 1 and size % (1 << 20) != 0
            return value if is_between_steps else size >> 20
        return next((meant for other, meant in self.synonyms if type(other) is type(value) and other == value), value)

    def describe(self, *, many: bool = False) -> str:
        """Describe a valid value, such as "an integer from 1 to 64". If `many` is true, describe a list of values."""
        if self.choices is not None:
            return f"{'a list of' if many else 'one of'} {', '.join(self.choices) or '(none defined)'}"
        if self.pattern is not None and not many:
            return self.pattern[1]
        if self.type is bool and self.limits is not None:
            return "0, 1, true or false"
        one, several = _TYPE_NAMES[self.type]
        limits = "" if self.limits is None else " from {} to {}".format(*map(_format_limit, self.limits))
        if self.step > 1:
            limits += f" that is a multiple of {self.step}"
        size = ', or a size such as "64 GB"' if self.megabytes else ""
        return (f"a list of {several}" if many else one) + limits + size


@dataclass(frozen=True, slots=True, order=True)
class FileProblem:
    """One error in a file. `key` is the offending key, if there is one."""

    line: int
    text: str
    remedy: str
    file: str = ""
    key: str = field(default="", compare=False)

    @property
    def message(self) -> str:
        """The problem and its remedy, without the location."""
        return f"{self.text}; {self.remedy}" if self.remedy else self.text

    def __str__(self) -> str:
        return f"{self.file}:{self.line}: {self.message}"


class TomlSyntaxError(Exception):
    """The file is not valid TOML."""

    def __init__(self, line: int, text: str, remedy: str) -> None:
        self.line = line
        self.text = text
        self.remedy = remedy
        super().__init__(f"{line}: {text}; {remedy}")


def parse_toml(data: str | bytes) -> tuple[str, dict[str, Any]]:
    """Return a file's text, without a byte order mark, and its parsed contents. Raises TomlSyntaxError."""
    try:
        text = (data if isinstance(data, str) else data.decode()).removeprefix("\ufeff")
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise TomlSyntaxError(line, "the file is not UTF-8", "save it as UTF-8") from None
    try:
        return text, tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        if error.pos >= len(error.doc):
            raise TomlSyntaxError(error.lineno, f"invalid TOML: {error}", "complete the last line") from None
        raise TomlSyntaxError(error.lineno, f"invalid TOML: {error.msg}", f"see column {error.colno}") from None
    except RecursionError:
        raise TomlSyntaxError(1, "lists or tables are nested too deeply", "remove the extra levels") from None
    except ValueError:  # Python limits the number of digits in an integer
        found = _LONG_NUMBER.search(text)
        line = text.count("\n", 0, found.start()) + 1 if found else 1
        raise TomlSyntaxError(line, "a number has thousands of digits", "use a smaller number") from None


def format_value(value: object) -> str:
    """Format a TOML value for an error message."""
    if isinstance(value, list):
        return f"[{', '.join(map(format_value, value))}]"
    if isinstance(value, dict):
        return "a table"
    return repr(value) if isinstance(value, str) else str(value).lower()


class Report:
    """Collects the problems in one file. If `name_tables` is true, messages name their table ("step 3, expect: ")."""

    def __init__(self, file: str = "", text: str = "", *, name_tables: bool = False) -> None:
        self.file = file
        self.name_tables = name_tables
        self.problems: list[FileProblem] = []
        self.aliases: dict[KeyPath, KeyPath] = {}
        """Maps the paths under which some tables are read to their real paths in the file."""
        self._text = text
        self._root: KeyPath = ()

    def within(self, root: KeyPath) -> Report:
        """Return a report for a document that is embedded in this file at `root`. Both share one list of problems."""
        inner = Report(self.file, self._text)
        inner.problems, inner._root = self.problems, root
        return inner

    @cached_property
    def _lines(self) -> Lines:
        return Lines(self._text)  # slow for a large file, and needed only if the file has a problem

    def add(self, path: KeyPath, text: str, remedy: str) -> None:
        """Record a problem at `path`. Duplicates are dropped, because some tables are read twice."""
        key = next((part for part in reversed(path) if isinstance(part, str)), "")
        problem = FileProblem(self.line(path), text, remedy, self.file, key)
        if len(self.problems) < MAX_PROBLEMS and problem not in self.problems:
            self.problems.append(problem)

    def line(self, path: KeyPath) -> int:
        """Return the line number of `path`."""
        for end in range(len(path), 0, -1):
            if path[:end] in self.aliases:
                return self._lines.of((*self._root, *self.aliases[path[:end]], *path[end:]))
        return self._lines.of((*self._root, *path))

    def messages(self) -> list[str]:
        """Return each problem as "LINE: text; remedy", in file order."""
        return [
            f"{problem.line}: {problem.message}" for problem in sorted(self.problems, key=lambda problem: problem.line)
        ]


class Table:
    """One TOML table and its schema. `values` holds the unchecked contents."""

    def __init__(
        self,
        report: Report,
        path: KeyPath,
        values: Mapping[str, Any],
        keys: Schema,
        remedies: Mapping[str, str] | None = None,
    ) -> None:
        self.report = report
        self.path = path
        self.values = values
        self.keys = keys
        self._remedies = remedies or {}
        for name in values:
            if name not in keys:
                self._resolve_alias(name)

    def _resolve_alias(self, written: str) -> None:
        """Store the value of an alias under its key's own name. Report `written` if it is not an alias."""
        name = next((name for name, key in self.keys.items() if written.lower() in map(str.lower, key.aliases)), None)
        if name is None:
            dotted = ".".join(part for part in self.path if isinstance(part, str))
            where = f" in [{dotted}]" if dotted and not self.report.name_tables else ""
            remedy = suggest(written, self.keys) or f"valid keys: {', '.join(self.keys)}"
            self.error(written, f"unknown key {written!r}{where}", self._remedies.get(written.lower(), remedy))
        elif name in self.values:
            self.error(written, f"{written} is another name for {name}, which is also set", "keep only one of them")
        else:
            self.values = {name if key == written else key: value for key, value in self.values.items()}
            self.report.aliases[*self.path, name] = (*self.path, written)

    def __contains__(self, name: str) -> bool:
        return name in self.values

    def header(self, name: str) -> str:
        """Return the header of an array of tables inside this table, such as "[[node]]"."""
        return f"[[{'.'.join([*(part for part in self.path if isinstance(part, str)), name])}]]"

    def error(self, name: str | None, text: str, remedy: str = "", index: int | None = None) -> None:
        """Report a problem with a key or with element `index` of its list.

        If `name` is None, the problem concerns the whole table. If `remedy` is omitted, `text` must include it.
        """
        if self.report.name_tables and self.path:
            text = f"{_format_path(self.path)}: {text}"
        self.report.add((*self.path, *(part for part in (name, index) if part is not None)), text, remedy)

    def invalid(self, name: str, value: object, remedy: str, index: int | None = None) -> None:
        """Report an invalid value."""
        self.error(name, f"invalid value for {name}: {format_value(value)}", remedy, index)

    def get(self, name: str, **overrides: Any) -> Any:
        """Return a validated value, or the default if it is absent or invalid. Invalid list elements are dropped.

        `overrides` replace fields of the `Key` that depend on the rest of the file, such as `choices`.
        """
        key = replace(self.keys[name], **overrides) if overrides else self.keys[name]
        if name not in self.values:
            if key.required:
                self.error(name, f"{name} is missing", f"set it to {key.describe(many=key.many)}")
            return key.default
        value = self.values[name]
        if not key.many:
            checked = self._check(name, key, value)
            return key.default if checked is None else checked
        if not isinstance(value, list):
            if not key.or_one:
                self.invalid(name, value, f"use {key.describe(many=True)}")
                return key.default
            value = [value]
        items: list[Any] = []
        for index, item in enumerate(value):
            checked = self._check(name, key, item, index)
            if key.unique and checked in items:
                self.error(name, f"{name} lists {format_value(item)} twice", "remove the duplicate", index)
            elif checked is not None:
                items.append(checked)
        return tuple(items)

    def _check(self, name: str, key: Key, value: Any, index: int | None = None) -> Any:
        """Return the converted value. If the value is invalid, report it and return None."""
        written, value = value, key.normalize(value)
        if key.type is bool and key.limits is not None and type(value) is int and value in (0, 1):
            return bool(value)
        valid = key.type is object or type(value) is key.type or (key.type is float and type(value) is int)
        if valid and key.limits is not None:
            valid = key.limits[0] <= value <= key.limits[1]
        if valid and key.step > 1:
            valid = value % key.step == 0
        if valid and key.choices is not None and value not in key.choices:
            names = format_names(key.choices) if key.many else ", ".join(key.choices)
            self.invalid(name, value, suggest(value, key.choices) or f"use one of {names or '(none defined)'}", index)
            return None
        if not valid:
            self.invalid(name, written, f"use {key.describe()}", index)
            return None
        if key.pattern is not None and (value or key.required or key.many) and not key.pattern[0].fullmatch(value):
            self.invalid(name, value, f"use {key.describe()}", index)  # keep it, so that references to it resolve
        if isinstance(key.choices, Mapping):
            return key.choices[value]
        return float(value) if key.type is float else value

    def table(self, name: str, keys: Schema | None = None) -> Table:
        """Return a nested table, or an empty one if it is absent or invalid. `keys` overrides its schema."""
        value = self.values.get(name, {})
        if not isinstance(value, dict):
            self.error(name, f"{name} must be a table", f"write it as {self.header(name)[1:-1]}")
            value = {}
        return Table(self.report, (*self.path, name), value, keys or self.keys[name].keys or {})

    def tables(self, name: str) -> list[Table]:
        """Return an array of tables, or an empty list if it is absent or invalid."""
        value = self.values.get(name, [])
        if not isinstance(value, list) or not all(isinstance(item, dict) for item in value):
            self.error(name, f"{name} must be an array of tables", f"write each as {self.header(name)}")
            return []
        key = self.keys[name]
        tables = []
        for index, item in enumerate(value):
            keys = dict.fromkeys(item, Key(object)) if key.keys is None else key.keys
            tables.append(Table(self.report, (*self.path, name, index), item, keys, key.remedies))
        return tables

    def require_tables(self, name: str, text: str) -> list[Table]:
        """Like `tables`, but report `text` if the array is absent or empty."""
        if self.values.get(name, []) == []:
            self.error(name, text, f"add {self.header(name)}")
        return self.tables(name)


def _format_limit(limit: float) -> str:
    return str(int(limit)) if limit == int(limit) else f"{limit:g}"


def _format_path(path: KeyPath) -> str:
    """Return "[lab.properties]" for a table, or "step 3, expect" inside an array of tables."""
    if all(isinstance(part, str) for part in path):
        return f"[{'.'.join(map(str, path))}]"
    return "".join(f" {part + 1}" if isinstance(part, int) else f", {part}" for part in path)[2:]
