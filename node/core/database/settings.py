"""The properties of the cluster as they are now: those it was made with, and what operators have changed since.

Follows the database. Only properties that are looked up each time they are needed may change; whatever a lease, a timer
or a vote under way rests on stays as it was made.
"""

from __future__ import annotations

from model.cluster.properties import Changes, Properties, with_changes


class Settings:
    """`now` is the value to read, each time it is needed."""

    __slots__ = ("_changes", "_made", "now")

    def __init__(self, made: Properties) -> None:
        self._made = made
        self._changes: Changes = ()
        self.now = made

    def follow(self, changes: Changes) -> None:
        """The database says what has been changed."""
        if changes != self._changes:
            self._changes = changes
            self.now = with_changes(self._made, changes)
