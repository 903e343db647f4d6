"""Keeps a client from filling its VM's disk, which would be an outage that the client itself has caused."""

from typing import Final

SHARED_DISK: Final = 0.2
"""The share of the free space that one run may use in a lab that stays."""
TEMPORARY_DISK: Final = 0.9
RESERVE: Final = 8
"""The records that are always left free, for the VM's own boot records."""


class WriteBudget:
    """Spreads the writes that fit over a run of `planned_s` seconds. In a longer run, they become ever rarer."""

    def __init__(self, now_s: float, *, room: int, share: float, planned_s: float) -> None:
        """`room` is the number of values that would fill the disk."""
        self._began_s = now_s
        self._planned_s = planned_s
        self.room = room
        self._left = (room - RESERVE) * share
        self._written_s = now_s

    def allows(self, now_s: float, *, urgent: bool) -> bool:
        """Return True if a write may be sent now. An `urgent` one is needed as evidence, and need not wait."""
        if self.room <= RESERVE:
            return False
        elapsed_s = now_s - self._began_s
        ahead_s = max(self._planned_s - elapsed_s, elapsed_s)
        return urgent or (self._left >= 1 and now_s - self._written_s >= ahead_s / self._left)

    @property
    def left(self) -> float:
        """How many more writes the run may send."""
        return self._left

    def spend(self, now_s: float) -> None:
        """Count an acknowledged write."""
        self._written_s = now_s
        self._left -= 1
        self.room -= 1
