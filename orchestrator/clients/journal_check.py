"""Check the records of a VM's journal against the writes that were acknowledged to a client. Performs no I/O."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, TypedDict

MAX_PROBLEMS: Final = 100
"""The maximum number of problems reported. A rolled-back journal causes one problem for every lost write."""
MAX_FENCING_TOKENS: Final = 1_000
"""The maximum number of fencing tokens listed. The newest are kept."""


class RecordJson(TypedDict):
    """A journal record as returned by the guest service."""

    sequence: int
    fencing_token: int
    node: int
    kind: str
    payload: str
    previous: str
    checksum: str
    after_restore: bool


@dataclass(frozen=True, slots=True)
class JournalVerdict:
    """The result of verifying a journal. `problems` is empty if the journal passed.

    `records`: the number of records checked. `lost`: the acknowledged writes that the latest check did not find.
    `complete`: False if the data could not be read, which is a problem but not evidence of data loss.
    """

    vm: str
    records: int
    acknowledged: int
    fencing_tokens: tuple[int, ...]
    problems: tuple[str, ...]
    lost: frozenset[str] = frozenset()
    complete: bool = True


class JournalCheck:
    """Checks consecutive records one at a time, so that memory use does not depend on the length of the journal.

    The checksum chain must be unbroken, the fencing token may decrease only on a restored disk, and every acknowledged
    write must appear exactly once, at its sequence number.
    """

    def __init__(
        self, acknowledged: Mapping[str, int], earlier: JournalVerdict, last: RecordJson | None = None
    ) -> None:
        """Start a check, or continue the one that reached record `last` with the result `earlier`.

        `acknowledged` maps each payload to its sequence number. Feed record `last` again: each record holds the
        checksum of its predecessor, so if `last` is unchanged, the journal has not been rolled back or forked.
        """
        self._acknowledged = acknowledged
        self._earlier = earlier
        self._anchor = last
        self._missing = set(acknowledged)
        self._seen: set[str] = set()
        self._fencing_tokens = set(earlier.fencing_tokens)
        self._problems = list(earlier.problems)
        self._records = earlier.records
        self.last: RecordJson | None = None

    def feed(self, record: RecordJson) -> None:
        """Check the next record. Raises KeyError or TypeError if it is malformed."""
        before, self.last = self.last, record
        at, payload, fencing_token = record["sequence"], record["payload"], record["fencing_token"]
        if record == self._anchor:
            self._anchor = None
        else:
            self._records += 1
        self._fencing_tokens.add(fencing_token)
        if payload in self._acknowledged:
            if payload in self._seen:
                self._report(f"acknowledged write {payload} is in the journal twice")
            self._seen.add(payload)
            if self._acknowledged[payload] == at:
                self._missing.discard(payload)
        if before is None:
            return
        if at != before["sequence"] + 1:
            self._report(f"record {at} follows record {before['sequence']}")
        if record["previous"] != before["checksum"]:
            self._report(f"record {at} does not continue the chain")
        if fencing_token < before["fencing_token"] and not record["after_restore"]:
            self._report(
                f"the fencing token decreases from {before['fencing_token']} to {fencing_token} at record {at}"
            )

    def finish(self) -> JournalVerdict:
        """Return the result, merged with that of any earlier check. Call this once, after the last record."""
        if self._anchor is not None:
            self._report(f"record {self._anchor['sequence']} was verified earlier and is now lost")
        for payload, sequence in self._acknowledged.items():
            if payload in self._missing:
                self._report(f"acknowledged write {payload} is lost: it is not at record {sequence}")
        return JournalVerdict(
            self._earlier.vm,
            self._records,
            self._earlier.acknowledged + len(self._acknowledged),
            tuple(sorted(self._fencing_tokens)[-MAX_FENCING_TOKENS:]),
            tuple(self._problems),
            frozenset(self._missing),
        )

    def _report(self, problem: str) -> None:
        if len(self._problems) < MAX_PROBLEMS:
            self._problems.append(problem)
