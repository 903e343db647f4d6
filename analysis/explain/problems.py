"""Counts and groups the warnings and errors of a log."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from .logs import codes
from .logs.case import Case
from .logs.records import Line

MAX_TEXT: Final = 400
_NUMBERS: Final = re.compile(r"[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4,12})+|0x[0-9a-fA-F]+|\d+")


@dataclass(slots=True)
class MessageGroup:
    """Messages that differ only in numbers other than error codes. `line` is the first of them."""

    line: Line
    statuses: tuple[str, ...]
    times: int = 0

    @property
    def text(self) -> str:
        """The first message on one line, with its source."""
        return quote(self.line)

    @property
    def decoded(self) -> list[str]:
        """The error codes with their meanings."""
        return [codes.describe(status) for status in self.statuses]


def is_error(line: Line) -> bool:
    """Return True for an error or critical event, and for a warning that has an error code."""
    return line.is_problem and (line.level != "WARN" or bool(_shape(message(line))[1]))


def grouped(lines: Iterable[Line]) -> list[MessageGroup]:
    """Group messages. Errors come before warnings, and frequent messages first."""
    groups = dict[object, MessageGroup]()
    for line in lines:
        groups.setdefault(shape(line), MessageGroup(line, _shape(message(line))[1])).times += line.repeats
    return sorted(groups.values(), key=lambda problem: (problem.line.level == "WARN", -problem.times))


def shape(line: Line) -> object:
    """Return a key that is equal for messages that differ only in numbers other than error codes."""
    return line.level, line.provider, line.event_id, line.tag, _shape(message(line))


@lru_cache(maxsize=1024)  # a noisy log repeats the same few messages
def _shape(text: str) -> tuple[str, tuple[str, ...]]:
    """Return a message without its numbers, and its error codes."""
    return _NUMBERS.sub("#", text), tuple(codes.in_text(text))


def seen(case: Case) -> list[Line]:
    """Return the warnings and errors of a log in time order, understood or not, except for routine ones."""
    known = (event.line for event in case.events if event.line.is_problem)
    return sorted((*known, *case.unknown), key=lambda line: line.at)


def counts(case: Case) -> tuple[int, int]:
    """Return how many warnings and errors were understood, and how many the log has."""
    total = sum(line.repeats for line in case.log.lines if line.is_problem)
    return total - sum(line.repeats for line in case.unknown), total


def quote(line: Line) -> str:
    """Return a message on one line with its source, shortened in the middle because the reason often comes last."""
    source = f"{line.provider} {line.event_id}:" if line.event_id is not None else f"[{line.tag}]" * bool(line.tag)
    text = " ".join(f"{source} {message(line)}".split())
    return text if len(text) <= MAX_TEXT else f"{text[: MAX_TEXT // 2]} ... {text[-MAX_TEXT // 2 :]}"


def message(line: Line) -> str:
    """Return the text of a record, or its data if it has no text."""
    return line.text or ", ".join(f"{name}={value}" for name, value in line.data.items())
