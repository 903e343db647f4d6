"""The summary table of a demo: how each fault was handled, and the downtime and data loss that a client measured."""

from collections.abc import Sequence
from dataclasses import dataclass

from rich import box
from rich.table import Table

NO_CLUSTER = "-"
"""Shown in the column of a cluster that the demo does not have or use."""


@dataclass(frozen=True, slots=True)
class FaultOutcome:
    """A row of the summary. `hosts` and `nested` describe how each cluster reacted.

    `client` is the group whose client measured the downtime. `until` is the manual action that ended the outage, if
    any. `lost` describes the data loss, and is "" until the data has been verified.
    """

    fault: str
    client: str
    hosts: str
    nested: str
    downtime_s: float
    until: str = ""
    lost: str = ""

    @property
    def downtime(self) -> str:
        """The downtime, formatted for display."""
        length = f"{self.downtime_s * 1000:.0f} ms" if self.downtime_s < 1 else f"{self.downtime_s:.1f} s"
        return f"{length}, until {self.until}" if self.until else length


def table(outcomes: Sequence[FaultOutcome], *, compact: bool = False) -> Table:
    """Return a table with a row for each fault. A compact one has no borders, and no column for an unused cluster."""
    columns = {
        "Fault": [row.fault for row in outcomes],
        "Host cluster": [row.hosts for row in outcomes],
        "Guest cluster": [row.nested for row in outcomes],
        "Downtime": [row.downtime for row in outcomes],
        "Data lost": [row.lost or "unknown" for row in outcomes],
    }
    if compact:
        columns = {title: cells for title, cells in columns.items() if set(cells) != {NO_CLUSTER}}
        result = Table(*columns, box=None, pad_edge=False)
    else:
        result = Table(*columns, box=box.ASCII2, show_lines=True)
    for cells in zip(*columns.values(), strict=True):
        result.add_row(*cells)
    return result
