"""The failures that `hvc` reports to a person or a script, each with its exit status.

Every failure says what happened and what to do next. A status never changes its meaning, because scripts rely on it.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import IntEnum


class Exit(IntEnum):
    """Exit statuses of `hvc`. Documented in `hvc --help`; scripts may rely on them."""

    OK = 0
    """Done, and what was promised held."""
    FAILED = 1
    """Something promised did not hold, or failed without a status of its own."""
    USAGE = 2
    """The command line does not fit the command."""
    NOT_FOUND = 3
    """No such lab, node, VM, bus, ... (near names are suggested)."""
    REFUSED = 4
    """The cluster, or a process, said no."""
    TIMEOUT = 5
    """It was not done in time; it may still be going on."""
    LAB_INVALID = 6
    """The lab file, or the scenario file, has problems; nothing was started."""
    PORT_BUSY = 7
    """A port the lab needs is held by another process; nothing stays started."""
    UNREACHABLE = 8
    """No process that could answer was reached."""


class Failure(Exception):
    """A failure with its status and its remedy."""

    def __init__(self, status: Exit, text: str, remedy: str = "") -> None:
        self.status = status
        self.text = text
        self.remedy = remedy
        super().__init__(f"{text}; {remedy}" if remedy else text)


def find(what: str, name: str, known: Iterable[str]) -> str:
    """The known name that is meant, whatever its case. Raises Failure NOT_FOUND, with near names."""
    from model.formats.suggestions import suggest

    names = list(known)
    for candidate in names:
        if candidate.lower() == name.lower():
            return candidate
    remedy = suggest(name, names) or (f"there are {', '.join(names[:10])}" if names else "")
    raise Failure(Exit.NOT_FOUND, f"there is no {what} {name!r}", remedy)


def unexpected(error: BaseException) -> str:
    """Return the message for an action that ended with anything but a `Failure`, so that its outcome is unknown."""
    detail = f": {error}" if str(error) else ""
    return f"ended unexpectedly ({type(error).__name__}{detail}); see the console's log and `hvc status`"
