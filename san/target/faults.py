"""Injected array faults: delayed responses, dropped messages and refused logins.

This module only stores the faults; `driver` and `services` apply them.
"""

from dataclasses import dataclass
from typing import Final

from model.storage.scsi import Nexus

MAX_DELAY_MS: Final = 60_000  # for longer delays, drop the response instead
MAX_FAULTS: Final = 1_024  # one per possible nexus


@dataclass(frozen=True, slots=True)
class PathMisbehaviour:
    """The misbehaviour injected on a set of paths."""

    delay_ms: int = 0
    drop_requests: bool = False
    drop_answers: bool = False
    refuse: bool = False


class Faults:
    """The active faults, by initiator and port. An empty name is a wildcard."""

    def __init__(self) -> None:
        self._faults: dict[tuple[str, str], PathMisbehaviour] = {}

    def __bool__(self) -> bool:
        return bool(self._faults)

    def put(self, initiator: str, port: str, fault: PathMisbehaviour) -> bool:
        """Set or replace the fault for an initiator and port. Return False if too many faults are active."""
        if (initiator, port) not in self._faults and len(self._faults) >= MAX_FAULTS:
            return False
        self._faults[initiator, port] = fault
        return True

    def clear(self, initiator: str, port: str) -> None:
        """Remove the fault for exactly this initiator and port, or all faults if both names are empty."""
        if not initiator and not port:
            self._faults.clear()
        self._faults.pop((initiator, port), None)

    def on(self, nexus: Nexus) -> PathMisbehaviour | None:
        """Return the most specific fault for a nexus, or None.

        Faults are looked up by initiator and port, then by initiator, then by port, and finally by the wildcard.
        """
        if not self._faults:
            return None
        names = nexus.initiator, str(nexus.port)
        for key in (names, (names[0], ""), ("", names[1]), ("", "")):
            if key in self._faults:
                return self._faults[key]
        return None

    def listed(self) -> list[tuple[str, str, PathMisbehaviour]]:
        """Return (initiator, port, fault) for all active faults, sorted by name."""
        return [(*names, fault) for names, fault in sorted(self._faults.items(), key=lambda item: item[0])]
