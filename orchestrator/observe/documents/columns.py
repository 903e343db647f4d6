"""How the rows of the JSON documents appear under Windows' names: in the tables of `hvc get`, and in PowerShell."""

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final, TypeAlias

Row: TypeAlias = Mapping[str, Any]
_WORD_BOUNDARY: Final = re.compile("(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])")


@dataclass(frozen=True, slots=True)
class Column:
    """The heading for a key of a row. `convert` gives a value other than None the form in which it is shown."""

    heading: str
    key: str
    convert: Callable[[Any], object] | None = None

    def value(self, row: Row) -> object:
        """Return the value to show, or None if the row has none."""
        value = row.get(self.key)
        return value if value is None or self.convert is None else self.convert(value)


def columns(*given: str | Column) -> tuple[Column, ...]:
    """Return a table's columns. A heading alone, such as FreeSpace, shows the key with its words: `free_space`."""
    return tuple(
        Column(column, _WORD_BOUNDARY.sub("_", column).lower()) if isinstance(column, str) else column
        for column in given
    )


def by_heading(row: Row, shown: Iterable[Column]) -> Row:
    """Return a row with the names and values that a table shows."""
    return {column.heading: column.value(row) for column in shown}


def state_name(state: str) -> str:
    """Return a value as Windows Server prints it: `ONLINE_PENDING` as `OnlinePending`, `same-node` as `SameNode`."""
    return "".join(part.capitalize() for part in re.split("[_-]", state))
