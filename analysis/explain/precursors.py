"""Links a warning to the failure that followed it, if a known mechanism leads from one to the other."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Final

from model.values import replace

from .cause import Basis, Cause, Finding, format_time
from .logs.case import Case
from .logs.events import Kind, LogEvent
from .resource_rules import stated_by
from .windows import CAUSE_WINDOW, HOUR, just_before


@dataclass(frozen=True, slots=True)
class Mechanism:
    """A warning that leads to a failure on the same node within `delay`."""

    warning: str
    delay: timedelta


_ADAPTER: Final = Mechanism("adapter-disconnected", CAUSE_WINDOW)
"""The other network warnings are also logged about a node that has died, so they may be effects."""
_STORAGE: Final = Mechanism("storage-errors", timedelta(minutes=5))
MECHANISMS: Final = {
    **dict.fromkeys(("cut-off", "node-died", "no-network", "address-failed", "guest-network"), (_ADAPTER,)),
    **dict.fromkeys(("volume-lost", "volume-stalled"), (_STORAGE, _ADAPTER)),
    **dict.fromkeys(("storage-lost", "disk-failed", "disk-missing", "disk-corrupt", "reservation-lost"), (_STORAGE,)),
}
"""For each cause, the mechanisms that lead to it."""


def with_precursors(findings: Iterable[Finding], cases: Sequence[Case]) -> Iterator[Cause]:
    """Yield the cause of each finding. If a warning led to it, the cause names that warning and takes its advice."""
    logged = defaultdict[tuple[int, str], list[LogEvent]](list)
    for case in cases:
        for event in case.of(Kind.SIGNATURE):
            logged[id(case), event.statement.name if event.statement else ""].append(event)
    for finding in findings:
        cause = finding.cause
        went_down = cause.since or any(event.kind is Kind.CRASHED for event in cause.evidence)
        candidates = (
            (case, just_before(cause, logged[id(case), mechanism.warning], mechanism.delay))
            for mechanism in MECHANISMS.get(cause.name, ())
            for case in cases
            if not went_down and (case is finding.case or case.here in cause.lost)
        )
        yield next((_preceded(cause, case, warnings) for case, warnings in candidates if warnings), cause)


def _preceded(cause: Cause, case: Case, warnings: Sequence[LogEvent]) -> Cause:
    warning = stated_by(case, warnings[-1:])
    text = f"{cause.text} Logged {(cause.at - warning.at).total_seconds():.0f} s earlier: {warning.text}"
    return replace(cause, text=text, advice=warning.advice, basis=Basis.INFERRED, evidence=(*warnings, *cause.evidence))


def with_witness(cause: Cause, cases: Sequence[Case]) -> Cause:
    """If a node lost quorum after the witness had failed, say so. `cases` must still have their recurring messages."""
    if not (cause.lost and any(event.kind is Kind.QUORUM_LOST for event in cause.evidence)):
        return cause
    for case in (case for case in cases if case.here in cause.lost):
        if failures := just_before(cause, case.of(Kind.SHARE_FAILED), HOUR):
            when = format_time(case, failures[-1].line)
            text = f"{cause.text} The witness had failed at {when}, so its vote may have been missing."
            return replace(cause, text=text, advice=f"Check that the witness is online. {cause.advice}")
    return cause
