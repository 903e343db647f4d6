"""Prevent control characters in logs, files and names from reaching the terminal.

`install` filters standard output and standard error, so `print`, `click.echo` and tracebacks are safe by default, even
when piped. Our own colours bypass the filter through `echo` and `rich_console`, which escape the text before styling
it.
"""

import contextlib
import errno
import io
import os
import sys
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, TextIO

import click

from model.formats.control_characters import escape_controls

if TYPE_CHECKING:
    from rich.console import Console


class _EscapingStream:
    """A text stream that escapes control characters."""

    def __init__(self, stream: TextIO) -> None:
        self.unfiltered = stream

    def write(self, text: str) -> int:
        with _broken_pipe_errors():
            self.unfiltered.write(escape_controls(text))
        return len(text)

    def flush(self) -> None:
        with _broken_pipe_errors():
            self.unfiltered.flush()

    def writelines(self, lines: Iterable[str]) -> None:
        self.write("".join(lines))

    def __getattr__(self, name: str) -> Any:
        if name == "buffer" and os.name == "nt":  # click would write directly to the console, bypassing the filter
            raise AttributeError(name)
        return getattr(self.unfiltered, name)


@contextlib.contextmanager
def _broken_pipe_errors() -> Iterator[None]:
    """Raise BrokenPipeError for a pipe without a reader, which Windows reports as an invalid argument."""
    try:
        yield
    except OSError as error:
        if os.name == "nt" and error.errno == errno.EINVAL:
            raise BrokenPipeError from None
        raise


def install() -> None:
    """Filter everything that this process writes to `sys.stdout` and `sys.stderr`.

    Files and pipes get UTF-8, because a Windows code page cannot hold every name. A terminal keeps its encoding, and
    gets an escape sequence for a character that it lacks.
    """
    for name in ("stdout", "stderr"):
        stream = getattr(sys, name)
        if isinstance(stream, io.TextIOWrapper):
            # With ASCII, click would write UTF-8 directly to the buffer, bypassing the filter.
            encoding = stream.encoding if stream.isatty() and stream.encoding != "ascii" else "utf-8"
            stream.reconfigure(encoding=encoding, errors="backslashreplace")
            setattr(sys, name, _EscapingStream(stream))


def unfiltered(stream: TextIO | _EscapingStream) -> TextIO:
    """Return the stream behind the filter, for a progress bar that contains only our own text."""
    return stream.unfiltered if isinstance(stream, _EscapingStream) else stream


class Styled(str):
    """Text whose only control sequences come from `styled`. Concatenating or formatting it gives a plain `str`."""

    __slots__ = ()


def styled(text: str, **style: Any) -> Styled:
    """Escape `text` and style it with the keyword arguments of `click.style`. Print the result with `echo`."""
    return Styled(click.style(escape_controls(text), **style))


def echo(*parts: str, err: bool = False) -> None:
    """Print `parts` as one line, escaping those that are not `Styled`."""
    line = "".join(part if isinstance(part, Styled) else escape_controls(part) for part in parts)
    click.echo(line, file=unfiltered(sys.stderr if err else sys.stdout))


def echo_bytes(data: bytes, *, err: bool = False) -> None:
    """Print another program's output. A terminal gets it escaped; a file or pipe gets it exactly, as it may be data."""
    stream = sys.stderr if err else sys.stdout
    if stream is not None and stream.isatty():
        click.echo(escape_controls(data.decode(errors="backslashreplace")), nl=False, err=err)
    else:
        click.echo(data, nl=False, err=err)


def rich_console() -> Console:
    """Return a rich console on standard output that escapes control characters and does not interpret markup."""
    from rich.console import Console, ConsoleOptions, RenderableType
    from rich.segment import Segment

    class EscapingConsole(Console):
        def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterable[Segment]:
            for segment in super().render(renderable, options):
                yield segment if segment.control else Segment(escape_controls(segment.text), segment.style)

    return EscapingConsole(file=unfiltered(sys.stdout), highlight=False, markup=False, emoji=False)
