"""The summary table of a demo: how each fault was handled, and the downtime and data loss that a client measured."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from rich import box
from rich.table import Table

NO_CLUSTER = "-"
"""There is no cluster of that kind."""


@dataclass(frozen=True, slots=True)
class FaultOutcome:
    """One fault. `client`: the group whose client measured it; `until`: what ended it where no cluster did.

    `lost`: what data was lost, "" until it is known.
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
        """As people read it."""
        length = f"{self.downtime_s * 1000:.0f} ms" if self.downtime_s < 1 else f"{self.downtime_s:.1f} s"
        return f"{length}, until {self.until}" if self.until else length


def table(outcomes: Iterable[FaultOutcome]) -> Table:
    """A row for each fault."""
    columns = ("Fault", "The host cluster", "The guest cluster", "Downtime", "Data lost")
    shown = Table(*columns, box=box.ASCII2, show_lines=True)
    for row in outcomes:
        shown.add_row(row.fault, row.hosts, row.guests, row.downtime, row.lost or "not known")
    return shown
