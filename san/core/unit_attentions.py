"""Pending unit attentions per I_T nexus (SAM-4 5.14). Each is reported once; `array` decides by which command."""

from collections.abc import Callable, Iterable

from model.cluster.vocabulary import LunId
from model.storage.scsi import Nexus, Sense

from . import sense
from .command_checks import MAX_NEXUSES

Queues = dict[LunId, list[Sense]]
"""The pending unit attentions of one nexus. LUNs with none have no entry."""


class UnitAttentions:
    """The pending unit attentions of all nexuses."""

    def __init__(self) -> None:
        self._queues: dict[Nexus, Queues] = {}

    def login(self, nexus: Nexus, luns: Iterable[LunId], needed: Callable[[Nexus], bool]) -> Queues | None:
        """Queue POWER ON for a new nexus or I_T NEXUS LOSS for a known one, and return its queues.

        An unreported POWER ON takes precedence over the nexus loss (SAM-4 5.14.3). If the table is full, the oldest
        nexus that is not `needed` is evicted, so initiators that keep changing their name cannot lock others out. An
        evicted nexus gets POWER ON when it returns. Return None if no nexus can be evicted.
        """
        queues = self._queues.get(nexus)
        if queues is None:
            if len(self._queues) >= MAX_NEXUSES:
                gone = next((known for known in self._queues if not needed(known)), None)
                if gone is None:
                    return None
                del self._queues[gone]
            queues = self._queues[nexus] = {lun: [sense.POWER_ON_OCCURRED] for lun in luns}
            return queues
        for lun in luns:
            queue = queues.setdefault(lun, [])
            if not queue or queue[0] != sense.POWER_ON_OCCURRED:
                queue[:] = [
                    sense.NEXUS_LOSS_OCCURRED,
                    *(condition for condition in queue if condition.asc != sense.RESET_FAMILY),
                ]
        return queues

    def add(self, nexus: Nexus, lun: LunId, condition: Sense) -> None:
        """Establish a unit attention for a nexus. A nexus that has never logged in gets POWER ON at login instead."""
        queues = self._queues.get(nexus)
        if queues is not None:
            queue = queues.setdefault(lun, [])
            if condition not in queue:
                queue.append(condition)

    def add_for_all(self, lun: LunId, condition: Sense) -> None:
        """Establish a unit attention for every known nexus."""
        for nexus in self._queues:
            self.add(nexus, lun, condition)

    def forget(self, lun: LunId) -> None:
        """Drop the unit attentions of a deleted LUN."""
        for queues in self._queues.values():
            queues.pop(lun, None)


def take(queues: Queues, lun: LunId) -> Sense:
    """Remove and return the first pending unit attention of a LUN. At least one must be pending."""
    queue = queues[lun]
    first = queue.pop(0)
    if not queue:
        del queues[lun]
    return first
