"""The errors that `hvc` reports, and their exit statuses.

Scripts rely on the statuses, so a status never changes its meaning.
"""

from collections.abc import Iterable
from enum import IntEnum
from typing import Final

from model.formats.suggestions import suggest

NOT_EMULATED = "not-emulated"


class Exit(IntEnum):
    """Exit statuses of `hvc`, as documented in `hvc --help`."""

    OK = 0
    """The command succeeded."""
    FAILED = 1
    """A check failed, or an error has no more specific status."""
    USAGE = 2
    """The command line is invalid."""
    NOT_FOUND = 3
    """There is no lab, node, VM or other object with that name."""
    REFUSED = 4
    """The cluster or a process refused the request."""
    TIMEOUT = 5
    """The operation timed out; it may still be in progress."""
    LAB_INVALID = 6
    """The lab or scenario file is invalid; nothing was started."""
    PORT_BUSY = 7
    """A port that the lab needs is in use by another process; none of the lab's processes is left running."""
    UNREACHABLE = 8
    """No process that could handle the request was reachable."""
    INCONCLUSIVE = 9
    """Nothing failed, but the evidence is not enough to pass."""


DEFAULT_CODES: Final = {
    Exit.USAGE: "invalid",
    Exit.NOT_FOUND: "unknown-name",
    Exit.REFUSED: "refused",
    Exit.TIMEOUT: "timeout",
    Exit.LAB_INVALID: "invalid-file",
    Exit.PORT_BUSY: "port-busy",
    Exit.UNREACHABLE: "unreachable",
    Exit.INCONCLUSIVE: "inconclusive",
}
"""The code that is reported for a failure which has none of its own. For other statuses, it is "failed"."""


class Failure(Exception):
    """An expected error. `text` describes what happened, and `remedy` what the user can do about it.

    Attributes:
        code: One of `reply_codes.CODES`, such as "no-candidate", or "". The cluster's refusals always have one.
        notes: Values of `reply_codes.ReplyNote`.
        subject: The name of the object that is in the way, if a caller needs it.
    """

    def __init__(
        self, status: Exit, text: str, remedy: str = "", *, code: str = "", notes: Iterable[str] = (), subject: str = ""
    ) -> None:
        self.code = code
        self.notes = tuple(map(str, notes))
        self.subject = subject
        self.status = status
        self.text = text
        self.remedy = remedy
        super().__init__(f"{text}; {remedy}" if remedy else text)

    @property
    def reported_code(self) -> str:
        """The code for scripts, which is never empty."""
        return self.code or DEFAULT_CODES.get(self.status, "failed")

    def reworded(self, text: str, remedy: str) -> Failure:
        """Return the same failure in other words."""
        return Failure(self.status, text, remedy, code=self.code, notes=self.notes, subject=self.subject)


def not_emulated(what: str, remedy: str = "") -> Failure:
    """Return the failure for something that Windows Server can do and hvcluster cannot."""
    return Failure(Exit.REFUSED, f"{what} is not emulated by hvcluster", remedy, code=NOT_EMULATED)


def find(what: str, name: str, known: Iterable[str]) -> str:
    """Return the entry of `known` that matches `name`, ignoring case. Raises Failure NOT_FOUND with suggestions."""
    names = list(known)
    for candidate in names:
        if candidate.lower() == name.lower():
            return candidate
    remedy = suggest(name, names) or (f"choose from: {', '.join(names[:10])}" if names else "")
    raise Failure(Exit.NOT_FOUND, f"there is no {what} {name!r}", remedy)


def unexpected(error: BaseException) -> str:
    """Return the message for an action whose outcome is unknown because it raised something other than `Failure`."""
    detail = f": {error}" if str(error) else ""
    return f"ended unexpectedly ({type(error).__name__}{detail}); see the console's log and `hvc status`"


def first_failure(error: Failure | ExceptionGroup[Failure]) -> Failure:
    """Return the first Failure of an exception group, however deeply it is nested."""
    return error if isinstance(error, Failure) else first_failure(error.exceptions[0])
