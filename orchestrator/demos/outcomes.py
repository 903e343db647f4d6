"""The summary table of a demo: how each fault was handled, and the downtime and data loss that a client measured."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from rich import box
from rich.table import Table

NO_CLUSTER = "-"
"""Shown in the column of a cluster that the demo does not have or use."""


@dataclass(frozen=True, slots=True)
class FaultOutcome:
    """A row of the summary. `hosts` and `guests` describe how each cluster reacted.

    `client` is the group whose client measured the downtime. `until` is the manual action that ended the outage, if
    any. `lost` describes the data loss, and is "" until the data has been verified.
    """

    fault: str
    client: str
    hosts: str
    guests: str
    downtime_s: float
    until: str = ""
    lost: str = ""

    @property
    def downtime(self) -> str:
        """The downtime, formatted for display."""
        length = f"{self.downtime_s * 1000:.0f} ms" if self.downtime_s < 1 else f"{self.downtime_s:.1f} s"
        return f"{length}, until {self.until}" if self.until else length


def table(outcomes: Iterable[FaultOutcome]) -> Table:
    """Return a table with a row for each fault."""
    columns = ("Fault", "Host cluster", "Guest cluster", "Downtime", "Data lost")
    result = Table(*columns, box=box.ASCII2, show_lines=True)
    for row in outcomes:
        result.add_row(row.fault, row.hosts, row.guests, row.downtime, row.lost or "unknown")
    return result
