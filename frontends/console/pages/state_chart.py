"""The chart of the timeline: one row of state bars per object, on a time axis that can be zoomed."""

from collections.abc import Callable, Iterable

from nicegui import events, ui

from model.formats.wording import format_seconds
from model.history.bars import TimelineRow


class StateChart(ui.element, component="state_chart.js"):
    """A click on a VM's name calls `on_pick` with the row's key; one on a bar calls `on_point` with key and time."""

    def __init__(self, on_pick: Callable[[str], None], on_point: Callable[[str, int], None]) -> None:
        super().__init__()
        self._props.update(view={"key": "", "start": 0, "end": 1}, rows=[])

        def point(event: events.GenericEventArguments) -> None:
            on_point(str(event.args["row"]), int(event.args["ms"] * 1000))

        self.on("pick", lambda event: on_pick(str(event.args)))
        self.on("point", point)

    def show(self, key: str, rows: Iterable[tuple[TimelineRow, str]], start_us: int, end_us: int, now_us: int) -> None:
        """Draw a period of the rows, each with a note on its downtime. The zoom is kept until `key` changes."""
        start, end = start_us / 1000, end_us / 1000
        self._props["view"] = {"key": key, "start": start, "end": end}
        self._props["rows"] = [
            {"key": row.key, "kind": row.kind, "name": row.name, "note": note}
            | {"bars": self._bars(row, start_us, end_us, now_us)}
            for row, note in rows
        ]

    def _bars(
        self, row: TimelineRow, start_us: int, end_us: int, now_us: int
    ) -> list[tuple[float, float, str, str, str]]:
        bars = []
        for began, ended, state in row.between(start_us, end_us):
            length = format_seconds((ended - began) / 1e6)
            if began == row.bars[-1].start_us:
                length = f"at least {format_seconds(max(0, now_us - began) / 1e6)}"
            bars.append((began / 1000, ended / 1000, state.label, state.tone, length))
        return bars

    def highlight(self, selected: str, cursor_us: int | None) -> None:
        """Highlight the row with the key `selected`, and draw a line at an instant."""
        self._props["selected"] = selected
        self._props["cursor"] = None if cursor_us is None else cursor_us / 1000
