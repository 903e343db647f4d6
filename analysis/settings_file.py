"""Reads a small TOML file of settings, such as failure rates."""

from collections.abc import Callable

from model.errors import Exit, Failure
from model.formats.counts import count
from model.formats.toml_reader import Report, Schema, Table, TomlSyntaxError, parse_toml


def read_settings[R](file: str, data: bytes, keys: Schema, parse: Callable[[Table], R]) -> R:
    """Return what `parse` makes of `data`, the contents of `file`.

    Raises:
        Failure: The file is invalid. The message lists every problem with its line and a remedy.
    """
    try:
        text, document = parse_toml(data)
    except TomlSyntaxError as error:
        raise _invalid(file, [str(error)]) from None
    report = Report(file, text, name_tables=True)
    found = parse(Table(report, (), document, keys))
    if report.problems:
        raise _invalid(file, report.messages())
    return found


def _invalid(file: str, problems: list[str]) -> Failure:
    heading = f"{file} has {count(len(problems), 'problem')}; nothing was run"
    return Failure(Exit.USAGE, "\n".join([heading, *(f"  {file}:{problem}" for problem in problems)]))
