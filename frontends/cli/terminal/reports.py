"""Options that name a report file, and the JUnit report of commands that run scenarios."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from model.errors import Failure

if TYPE_CHECKING:
    from model.formats.junit import JunitCase


class ReportPath(click.Path):
    """A file that is written after long work. Its folder is checked first, so that the work is not wasted."""

    def __init__(self) -> None:
        super().__init__(dir_okay=False, writable=True, path_type=Path)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        path = Path(os.fsdecode(super().convert(value, param, ctx)))
        folder = next(parent for parent in path.absolute().parents if parent.exists())
        if not path.exists() and not (folder.is_dir() and os.access(folder, os.W_OK)):
            self.fail(f"cannot create a file in {folder}; choose another folder", param, ctx)
        return path


class MarkupPath(ReportPath):
    """A report in XML or HTML. It replaces no file of another kind, such as a lab file."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        path = super().convert(value, param, ctx)
        if path.is_file() and path.suffix.lower() not in (".xml", ".html", ".htm"):
            with path.open("rb") as file:
                if file.read(1) not in (b"", b"<"):
                    self.fail(f"{path} is not a report, and would be overwritten; choose another name", param, ctx)
        return path


junit_option = click.option("--junit", type=MarkupPath(), help="Write the results as JUnit XML, for a CI server.")


def write_report(path: Path, text: str) -> None:
    """Write a file, creating its folder if necessary."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text, encoding="utf-8", newline="\n")


@contextlib.contextmanager
def junit_report(path: Path | None, suite: str) -> Iterator[list[JunitCase]]:
    """Yield a list for the results, and write it to `path` if one is given. An unfinished run adds an error."""
    from model.formats.junit import JunitCase, JunitOutcome, format_junit

    cases: list[JunitCase] = []
    try:
        yield cases
    except BaseException as error:
        reason = error.text if isinstance(error, Failure) else f"it was ended by {type(error).__name__}"
        cases.append(JunitCase("the run finishes", JunitOutcome.INCONCLUSIVE, reason))
        raise
    finally:
        if path is not None:
            write_report(path, format_junit(suite, cases))
