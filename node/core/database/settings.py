"""The current cluster properties: the initial values plus operators' changes from the database."""

from model.cluster.properties import Changes, Properties, with_changes


class Settings:
    """Holds the current properties in `now`. Do not cache that value."""

    def __init__(self, initial: Properties) -> None:
        self._initial = initial
        self._changes: Changes = ()
        self.now = initial

    def follow(self, changes: Changes) -> None:
        """Apply the property changes stored in the database."""
        if changes != self._changes:
            self._changes = changes
            self.now = with_changes(self._initial, changes)
