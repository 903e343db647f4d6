"""What a leader does about an operator's request, and what the operator is told.

Only shapes. The decisions themselves are made in the other modules of this room.
"""

from __future__ import annotations

from collections.abc import Callable

from model.values import value
from node.core.database.database import Database, Group
from node.core.interface.commands import Command


@value
class Outcome:
    """The answer to a request."""

    ok: bool
    code: str
    text: str


Watch = Callable[[Database], "Outcome | None"]


@value
class Decision:
    """What the leader does about a request: answer at once, or propose and watch.

    `needs_node`: a group that must find a node. The request fails as soon as the leader's plan has none for it.
    """

    outcome: Outcome | None
    commands: tuple[Command, ...] = ()
    watch: Watch | None = None
    needs_node: str = ""


def state_of(group: Group) -> str:
    """The state of a group in lower case."""
    return "failed" if group.lacks_memory else group.state.name.lower().replace("_", " ")


def refused(code: str, text: str) -> Decision:
    """Nothing changes, for this reason."""
    return Decision(Outcome(False, code, text))
