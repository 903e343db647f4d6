"""Structured logging: one JSON object per line, to a file or standard error.

Only this module imports structlog. Logs are for people; tests, metrics and the cluster log use facts instead. Each line
has `process`, `cluster` and `node` (if set), the wall time (`time`, UTC), and the monotonic time (`mono_s`), which is
comparable across the processes of one machine.

With HVC_LOG_FORMAT=text, as in containers, a line has only the time, the level, the message and its values.
"""

import collections
import contextlib
import datetime
import io
import json
import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Literal, TextIO, TypeAlias

import msgspec

from model.formats.control_characters import escape_controls

from . import log_rotation


@contextlib.contextmanager
def _without(package: str) -> Iterator[None]:
    """Hide a package from imports inside the block, unless it is already loaded."""
    if package in sys.modules:
        yield
        return
    sys.modules[package] = None  # type: ignore[assignment]
    try:
        yield
    finally:
        del sys.modules[package]


with _without("rich"):  # structlog would import it for colours that we never use, slowing startup by 10 %
    import structlog
    from structlog.contextvars import bind_contextvars
    from structlog.typing import EventDict, FilteringBoundLogger, WrappedLogger

Logger: TypeAlias = FilteringBoundLogger
Level = Literal["debug", "info", "warning", "error"]
LEVELS: tuple[Level, ...] = ("debug", "info", "warning", "error")
_LEVEL_NUMBERS: dict[Level, int] = {"debug": 10, "info": 20, "warning": 30, "error": 40}
_NOT_VALUES = frozenset(("time", "mono_s", "level", "event", "exception", "process", "cluster"))


class _RotatingFile(io.TextIOWrapper):
    """A log file that is rotated by its writer."""

    def __init__(self, path: Path) -> None:
        super().__init__(path.open("ab"), encoding="utf-8", line_buffering=True)
        self._path = path

    def write(self, text: str) -> int:
        log_rotation.rotate(self._path)
        return super().write(text)


def configure(
    process: str,
    *,
    cluster: str | None = None,
    node: str | None = None,
    file: Path | None = None,
    level: Level = "info",
) -> Logger:
    """Set up logging for this process and return its logger.

    Lines are appended to `file`, which is rotated, or go to standard error if it is None. Each line is written
    immediately, so none is lost on SIGKILL. Raises OSError if the file cannot be opened.
    """
    stream: TextIO = sys.stderr if file is None else _RotatingFile(file)
    structlog.configure(
        processors=[
            structlog.contextvars.merge_contextvars,
            structlog.processors.add_log_level,
            structlog.processors.format_exc_info,
            _stamp,
            _render_text if wants_text() else _render,
        ],
        wrapper_class=structlog.make_filtering_bound_logger(_LEVEL_NUMBERS[level]),
        logger_factory=structlog.WriteLoggerFactory(stream),
        cache_logger_on_first_use=False,
    )
    structlog.contextvars.clear_contextvars()
    bound = {"process": process, "cluster": cluster, "node": node}
    bind_contextvars(**{key: value for key, value in bound.items() if value is not None})
    return get().bind()  # an unbound logger is assembled again for every line


def wants_text() -> bool:
    """Return True if the environment asks for short, readable lines instead of JSON."""
    return os.environ.get("HVC_LOG_FORMAT") == "text"


def get() -> Logger:
    """Return the process's logger. Until `configure` is called, the logger uses structlog's console defaults."""
    logger: Logger = structlog.get_logger()
    return logger


def _stamp(_: WrappedLogger, __: str, event: EventDict) -> EventDict:
    """Put the timestamps first, so that raw lines align."""
    now = datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds")
    return {"time": now, "mono_s": round(time.monotonic(), 6), **event}


def _render(_: WrappedLogger, __: str, event: EventDict) -> str:
    """Return one line of JSON. A failover logs several lines per VM, so this must be fast."""
    try:
        line = msgspec.json.format(msgspec.json.encode(event, enc_hook=str), indent=0).decode()
    except UnicodeEncodeError:  # msgspec refuses surrogates, which are the undecodable bytes of a file name
        line = json.dumps(event, default=str)
    return escape_controls(line)  # JSON leaves DEL and C1 controls as they are


def _render_text(_: WrappedLogger, __: str, event: EventDict) -> str:
    """Return one readable line, followed by the traceback if there is one. Docker adds the name of the process."""
    own = structlog.contextvars.get_contextvars()
    words = [event["time"][11:23], event["level"].upper(), str(event["event"])]
    for key, value in event.items():
        if key not in _NOT_VALUES and value not in (own.get(key), "", []):
            words.append(f"{key}={json.dumps(value, default=str)}")
    lines = [" ".join(words).replace("\n", "\\n"), *event.get("exception", "").splitlines()]
    return "\n  ".join(map(escape_controls, lines))


class OncePerSender:
    """Rate-limited logging of invalid messages, per sender and kind.

    A message is logged on its 1st, 10th, 100th (and so on) occurrence, so a flood is visible without filling the disk.
    Senders can invent names, so any senders beyond the first `max_senders` are counted together as "(others)".
    """

    OTHERS = "(others)"

    def __init__(self, logger: Logger, max_senders: int = 256) -> None:
        self._logger = logger
        self._max_senders = max_senders
        self._counts: collections.Counter[tuple[str, str]] = collections.Counter()

    def report(self, kind: str, sender: str, detail: str = "") -> bool:
        """Count an invalid message and return True if it was logged. `kind` is a fixed label; `detail` is truncated."""
        key = (kind, sender)
        if key not in self._counts and len(self._counts) >= self._max_senders:
            key = (kind, self.OTHERS)
        self._counts[key] += 1
        count = self._counts[key]
        if not _power_of_ten(count):
            return False
        self._logger.warning("message ignored", kind=kind, sender=key[1][:200], detail=detail[:200], count=count)
        return True

    def counts(self) -> dict[tuple[str, str], int]:
        """Return the number of ignored messages by (kind, sender)."""
        return dict(self._counts)


def _power_of_ten(count: int) -> bool:
    while count % 10 == 0:
        count //= 10
    return count == 1
