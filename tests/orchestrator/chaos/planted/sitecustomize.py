"""Plants the defect that PLANTED_DEFECT names in every process of a lab. Put this folder on PYTHONPATH."""

import itertools
import os
from unittest.mock import patch

from model.cluster.vocabulary import LunId
from node.core.vm.interface import Acknowledge, Append, Refuse
from node.core.vm.journal_workload import JournalWorkload
from san.core.reservations import Reservations
from san.target.backing_store import Media

_append = JournalWorkload.append
_write = Media.write
_calls = itertools.count(1)


def _drop_an_early_write(self: Media, lun: LunId, lba: int, data: bytes | memoryview, fua: bool) -> None:
    if b"probe-" not in bytes(data) or next(_calls) != 5:
        _write(self, lun, lba, data, fua)


def _acknowledge_without_writing(self: JournalWorkload, event: Append) -> None:
    if next(_calls) % 30:
        _append(self, event)
    else:
        self._emit(Acknowledge(event.ticket, self.tail.sequence + 1))


def _die_after_a_failover(self: JournalWorkload, event: Append) -> None:
    if self._node == 1:
        _append(self, event)
    else:
        self._emit(Refuse(event.ticket, "application", "the licence is tied to another host"))


DEFECTS = {
    "fencing is disabled": (Reservations, "permits", lambda *_: True),
    "the array drops a write": (Media, "write", _drop_an_early_write),
    "the application drops writes": (JournalWorkload, "append", _acknowledge_without_writing),
    "the application dies on another host": (JournalWorkload, "append", _die_after_a_failover),
}
if name := os.environ.get("PLANTED_DEFECT"):
    patch.object(*DEFECTS[name]).start()
