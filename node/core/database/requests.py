"""The part of the cluster database that makes a request take effect exactly once.

Source: Ongaro, "Consensus: Bridging Theory and Practice", section 6.3. Each request is its own session. In place of a
session's expiry, a request carries a commit index from before its first attempt: if a record from after that index has
been discarded, the request may have been decided already, and is never executed.
"""

from typing import Final

from model.values import replace
from node.core.interface.requests import Outcome, RecordRequest

from .records import RequestsImage

MAX_RECORDS: Final = 256
OVERTAKEN_BY_MOUNT: Final = Outcome(False, "expired", "the catalogs on the LUNs were read again after the request")


class DecidedRequests:
    """The records of the latest requests by id, oldest first."""

    def __init__(self, image: RequestsImage) -> None:
        self.records = {record.id: record for record in image.records}
        self.discarded = image.discarded
        """The highest index of a discarded record."""

    def image(self) -> RequestsImage:
        """Return this part of the database as an immutable value."""
        return RequestsImage(tuple(self.records.values()), self.discarded)

    def apply(self, record: RecordRequest) -> bool:
        """Store a record, and return False if the request already has its outcome."""
        known = self.records.get(record.id)
        if known is not None and isinstance(known.result, Outcome):
            return False
        self.records[record.id] = record
        if len(self.records) > MAX_RECORDS:
            self.discarded = max(self.discarded, self.records.pop(next(iter(self.records))).index)
        return True

    def expire(self, *, unfinished: bool) -> None:
        """Make the outcome of every successful request unknown, because a mount undoes what no LUN has recorded.

        With `unfinished`, do the same for the lasting operations that have no outcome yet.
        """
        for record in tuple(self.records.values()):
            expires = record.result.ok if isinstance(record.result, Outcome) else unfinished
            if expires:
                self.records[record.id] = replace(record, result=OVERTAKEN_BY_MOUNT)
