"""What comes of an operation: a sentence for people, and the command that they need next.

Also the words for what operations are about; each annotation says what may be written there.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Annotated, TypeAlias

Node: TypeAlias = Annotated[str, "A node: its name in any case, or its number."]
Vm: TypeAlias = Annotated[str, "A VM, in any case."]
Group: TypeAlias = Annotated[str, "A VM or another group, in any case."]
Wait: TypeAlias = Annotated[
    float | None, "Seconds after which the answer comes, done or not; 0: as soon as it is under way; null: when done."
]

Progress = Callable[[str], None]
"""Is given a sentence for each step of something that takes a while."""


def no_progress(_: str) -> None:
    """Tell nobody."""


@dataclass(frozen=True, slots=True)
class Done:
    """`text`: what was done. `then`: what people do next, or have to know; `command`: how, where `hvc` does it."""

    text: str
    then: str = ""
    command: str = ""

    def line(self, options: str = "") -> str:
        """All of it in a line. `options`: what the command needs to reach the same lab, with a space before it."""
        after = f"{self.then}: {self.command}{options}" if self.command else self.then
        return f"{self.text}; {after}" if after else self.text
