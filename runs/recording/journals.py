"""Converts what was read from a VM's disk into the values of a history."""

from model.storage.journal import Record
from runs.verdict.records import StoredValue


def stored_value(record: Record, value: str) -> StoredValue:
    """Return the entry for a record. `value` is what the run's client has written there, or ""."""
    return StoredValue(
        value,
        sequence=record.sequence,
        fencing_token=record.fencing_token,
        previous=f"{record.previous:016x}",
        checksum=f"{record.checksum:016x}",
        after_restore=record.after_restore,
    )
