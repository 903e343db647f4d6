"""Format rows as a PowerShell-style table, JSON, YAML or a list of names."""

import json
from collections.abc import Sequence
from typing import Final

from orchestrator.observe.documents.columns import Column, Row, by_heading

FORMS: Final = ("table", "wide", "json", "yaml", "name")


def render(rows: Sequence[Row], columns: Sequence[Column], wide: Sequence[Column], form: str) -> str:
    """Format rows in one of FORMS, without a trailing newline. The first column is the name."""
    match form:
        case "json":
            return json.dumps([*rows], indent=2)
        case "yaml":
            from model.formats.yaml_writer import to_yaml

            return to_yaml([dict(row) for row in rows])
        case "name":
            return "\n".join(_cell(columns[0].value(row)) for row in rows)
        case _:
            shown = [*columns, *wide] if form == "wide" else columns
            return table([by_heading(row, shown) for row in rows], [column.heading for column in shown])


def table(rows: Sequence[Row], columns: Sequence[str]) -> str:
    """Format rows as PowerShell does: aligned columns with dashes under the headings."""
    cells = [
        [*columns],
        ["-" * len(name) for name in columns],
        *([_cell(row[name]) for name in columns] for row in rows),
    ]
    widths = [max(len(line[at]) for line in cells) for at in range(len(columns))]
    return "\n".join(
        " ".join(text.ljust(width) for text, width in zip(line, widths, strict=True)).rstrip() for line in cells
    )


def _cell(value: object) -> str:
    match value:
        case None:
            return ""
        case list():
            return f"{{{', '.join(_cell(item) for item in value)}}}"
        case _:
            return str(value)
