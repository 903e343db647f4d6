"""The result type and the shared parameter types of operations. The API publishes the annotations as descriptions."""

from collections.abc import Callable
from typing import Annotated, TypeAlias

from model.reply_codes import ReplyNote
from model.values import Value

Node: TypeAlias = Annotated[str, "A node's name (case-insensitive) or id."]
Vm: TypeAlias = Annotated[str, "A VM's name (case-insensitive)."]
Wait: TypeAlias = Annotated[
    float | None,
    "Real seconds after which to return, with the note `continues` if the operation has not ended. 0 returns once it "
    "has started. Default: wait until it ends.",
]

Progress = Callable[[str], None]
"""A callback that receives a message for each step of a long operation."""


def no_progress(_: str) -> None:
    """Discard a progress message."""


class OperationResult(Value):
    """An operation's result. `text` describes it, `then` suggests a next step, and `command` performs that step."""

    text: str
    then: str = ""
    command: str = ""
    warnings: tuple[str, ...] = ()
    """Harm that was done, or trouble that remains, although the operation succeeded."""
    changed: bool = True
    """False for a fault or repair that had no effect."""
    notes: tuple[str, ...] = ()
    """Values of `ReplyNote`."""

    def line(self, options: str = "") -> str:
        """Return the result, and a line for each warning. `options` is appended to the command, as in " --lab NAME"."""
        after = f"{self.then}: {self.command}{options}" if self.command else self.then
        result = f"{self.text}; {after}" if after else self.text
        return "\n".join([result, *(f"Warning: {warning}" for warning in self.warnings)])


def continuing(text: str, then: str = "", command: str = "") -> OperationResult:
    """Return the result of an operation that has not ended within its caller's `Wait`."""
    return OperationResult(text, then, command, notes=(ReplyNote.CONTINUES,))


def nothing_changed(reason: str) -> OperationResult:
    """Return the result of a fault or repair that had no effect."""
    return OperationResult(f"nothing changed: {reason}", changed=False, notes=(ReplyNote.UNCHANGED,))
