"""Records the array's journal together with the places of the disks, which change during a run."""

from collections import Counter
from collections.abc import Sequence

from model.cluster.vocabulary import LunId
from model.history.invariants import ArrayLayout, ExecutedCommand, NamedExtent
from model.values import replace
from runs.clock import Clock
from runs.verdict import records as rec
from runs.verdict.history import RunHistory


class RecordedArray:
    """Adds commands and layouts to a history. There is one layout per cluster."""

    def __init__(self, history: RunHistory, clock: Clock, layouts: Sequence[ArrayLayout]) -> None:
        self._history = history
        self._clock = clock
        self._commands: Counter[LunId] = Counter()
        self._since: dict[NamedExtent, int] = {}
        self._layouts: tuple[ArrayLayout, ...] = ()
        self.follow(layouts)

    def add(self, commands: Sequence[ExecutedCommand], rejected: int, missed: int = 0) -> None:
        """Record the next part of the journal."""
        self._commands.update(command.lun for command in commands)
        self._history.add(rec.CommandsExecuted(tuple(commands), rejected, missed, at_s=self._clock.now_s()))

    def follow(self, layouts: Sequence[ArrayLayout]) -> None:
        """Note where the disks are. The history must have every command from before they got there."""
        since: dict[NamedExtent, int] = {}
        for layout in layouts:
            since |= {extent: self._since.get(extent, self._commands[extent.lun]) for extent in layout.extents}
        self._since = since
        earlier = self._layouts
        self._layouts = tuple(map(self._with_times, layouts))
        for before, now in zip(earlier, self._layouts, strict=False):
            for lun in sorted(before.luns - now.luns):
                self._history.add(rec.LunReleased(lun, before, at_s=self._clock.now_s()))

    def _with_times(self, layout: ArrayLayout) -> ArrayLayout:
        return replace(layout, extents=tuple(replace(extent, since=self._since[extent]) for extent in layout.extents))

    def finish(self, error: str = "") -> None:
        """Record that the journal is complete, or why it is not."""
        self._history.add(rec.ArrayJournalRead(self._layouts, error, at_s=self._clock.now_s()))
