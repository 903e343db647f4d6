"""Cluster log warnings and errors that identify no cause: routine noise, and the effects of a failure.

A message that is in neither list and that no rule recognises counts as not understood.
"""

import re
from typing import Final

from .events import Fields, Kind, LogEvent
from .records import Line

ROUTINE: Final = (
    r"is a non-critical failure",
    r"may not indicate problem",
    r"GracefulClose\(1226\)",
    r"goingAway: \w+, core\.IsServiceShutdown",
    r"WER report is submitted",
    r"Not chasing the owner",
    r"\[hadrag\] (?:Date/Time, Processor time|\d+/\d+/\d+ [\d:.]+, [\d.]+,)",
    r"ResourceControl\(\w+\) to .* returned (?:1|234|997)\b",
    r"Error (?:1|234) from Resource(?:Type)?Control",
    r"returning ResourceExitState(?:Continue|Terminate)",
)
"""Messages that a healthy cluster logs too, or that only accompany another message."""
SYMPTOMS: Final = {
    r"Error \d+ from ResourceControl for resource|ResourceControl\(\w+\) to .* returned 50\d\d": "a request to a "
    "resource failed",
    r"HandleMonitorReply: \w+ for '.*', gen\(\d+\) result": "a resource call returned an error",
    r"handling deadlock|has crashed or deadlocked": "the cluster is recovering from a hung or crashed resource",
    r"Arbitrating resource '.*' returned error|Failed to bring quorum resource": "the witness could not be acquired",
    r"NetInterface \S+ has failed\. Failing resource": "an IP address failed with its network interface",
    r"\[hadrag\] Lease Thread terminated": "the SQL Server lease ended",
    r"\[hadrag\] (?:QueryServiceStatusEx returned a process id 0|Failed to retrieve data column"
    r"|Availability Group is not healthy with given)": "a health check of SQL Server failed",
    r"Failed to query parameters for \S+ \(status 0x80070490": "a network address of this node disappeared",
    r"Not failing over group": "a group was not failed over",
    r"rcm::RcmResource::HandleFailure": "the cluster is handling a resource failure",
}
"""Messages that follow from a failure, with their descriptions."""
_ROUTINE: Final = re.compile("|".join(ROUTINE))
_SYMPTOMS: Final = {re.compile(pattern): description for pattern, description in SYMPTOMS.items()}


def to_event(line: Line) -> LogEvent | None:
    """Return the event for a routine or secondary warning or error, or None for any other line."""
    if not line.is_problem:
        return None
    if _ROUTINE.search(line.text):
        return LogEvent(Kind.ROUTINE, line, Fields())
    found = (description for pattern, description in _SYMPTOMS.items() if pattern.search(line.text))
    return next((LogEvent(Kind.SYMPTOM, line, Fields(), description=description) for description in found), None)
