"""Patterns that map Windows cluster log lines to events.

Log levels are ignored, because the same message can be ERR in one version and WARN in the next. Sources:
docs/how-to/explain.md.
"""

import re
from dataclasses import dataclass
from typing import Final

from .events import Fields, Kind, LogEvent
from .phrases import PhraseIndex
from .records import Line


@dataclass(frozen=True, slots=True)
class LinePattern:
    """A key phrase, a regular expression whose groups become event fields, and the matching System log event ids.

    The phrase is plain text for speed, because every line of a log is searched for it.
    """

    kind: Kind
    phrase: str
    pattern: re.Pattern[str]
    ids: tuple[int, ...]


def _pattern(kind: Kind, phrase: str, pattern: str = "", *ids: int) -> LinePattern:
    return LinePattern(kind, phrase, re.compile(pattern or re.escape(phrase)), ids)


_SPEAKER: Final = r"[Nn]ode (?P<speaker>\d+): "
_DISK: Final = r"Physical Disk <(?P<resource>[^>]+)>: .*"
PATTERNS: Final = (
    _pattern(
        Kind.HEARTBEATS_MISSED, "of the heart beats", r"Missed \d+% .* with node '(?P<node>[^']+)' \((?P<id>\d+)\)"
    ),
    _pattern(
        Kind.HEARTBEATS_MISSED,
        "has missed two consecutive heartbeats",
        r"has missed two consecutive heartbeats from (?P<node>[^:]+)",
    ),
    _pattern(Kind.ROUTE_DOWN, "Marking Route from", r"Marking Route from \S+ to (?P<node>[^:]+)\S* as down"),
    _pattern(
        Kind.NODE_UNREACHABLE,
        "All routes for route (virtual)",
        r"All routes for route \(virtual\) .* to remote (?P<node>\S+?)(?::~\d+~)? are down",
    ),
    _pattern(Kind.CONNECTION_LOST, "Lost connection to node", r"Lost connection to node (?P<node>\S+)"),
    _pattern(Kind.CONNECTION_LOST, "Connection to Node", r"Connection to Node (?P<node>\d+) is broken"),
    _pattern(
        Kind.VIEW,
        "New View is",
        r"New View is <ViewChanged joiners=\((?P<joiners>[^)]*)\) downers=\((?P<downers>[^)]*)\) "
        r"newView=\d+\((?P<left>[^)]*)\)",
    ),
    _pattern(
        Kind.GRACEFUL,
        "Graceful shutdown reported",
        r"Graceful shutdown reported by node (?P<node>\S+?), reason (?:\w+::)?(?P<reason>\w+)",
    ),
    _pattern(Kind.SERVICE_STOPPING, "Service Stopping", "^Service Stopping", 7036, 7040),
    _pattern(Kind.SERVICE_STARTED, "LOG BEGIN"),
    _pattern(Kind.SERVICE_ENDED, "Cluster service has terminated"),
    _pattern(Kind.QUORUM_LOST, "Lost quorum (", _SPEAKER + r"Lost quorum \((?P<left>[^)]*)\)", 1177),
    _pattern(Kind.QUORUM_LOST, "lost quorum (status", "", 1177),
    _pattern(Kind.ARBITRATION_LOST, "is better than proposed tag"),
    _pattern(Kind.QUORUM_LOST, "failed to update witness epoch", "", 1177),
    _pattern(Kind.ONE_OFF, "ne off quorum"),
    _pattern(Kind.WITNESS_WAIT, "Slow Path, Sleeping for"),
    _pattern(Kind.WITNESS_WAIT, "delaying witness arbitration"),
    _pattern(Kind.OWNER_DIED, "quorum resource owner", r"quorum resource owner (?P<node>\d+) died"),
    _pattern(Kind.DISK_TAKEN, "Successful reserve", _DISK + "Successful reserve"),
    _pattern(
        Kind.DISK_HELD,
        "Failed to preempt reservation",
        _DISK
        + r"Failed to preempt reservation, new key (?P<ours>\w+), old key (?P<theirs>\w+), status (?P<status>\d+)",
        1069,
    ),
    _pattern(
        Kind.DISK_HELD, "PR Arbitration for disk", _DISK + r"PR Arbitration for disk Error: (?P<status>\d+)", 1069
    ),
    _pattern(Kind.DISK_HELD, "PR reserve failed", _DISK + r"PR reserve failed, status (?P<status>\d+)", 1038, 1069),
    _pattern(Kind.ARBITRATED, "quorum is arbitrated", r"quorum is arbitrated by node (?P<node>\d+)"),
    _pattern(Kind.QUORUM_REGAINED, "regained quorum"),
    _pattern(
        Kind.NO_QUORUM,
        "To achieve quorum",
        r"To achieve quorum cluster needs at least (?P<needed>\d+) of quorum votes\. There is only (?P<running>\d+)",
        1573,
    ),
    _pattern(
        Kind.VOTES_RUNNING,
        "List of running node(s)",
        r"List of running node\(s\) with current vote: (?P<votes>.+?),?\s*$",
    ),
    _pattern(
        Kind.VOTES_MISSING,
        "node(s) that have current vote",
        r"down node\(s\) that have current vote: (?P<votes>.+?),?\s*$",
    ),
    _pattern(Kind.START_TIMED_OUT, "join/form timeout"),
    _pattern(
        Kind.CANNOT_JOIN,
        "No connection to node(s)",
        _SPEAKER + r"No connection to node\(s\) \((?P<nodes>[^)]*)\)\. Cannot join yet",
        1572,
    ),
    _pattern(
        Kind.JOIN_FAILED,
        "Farthest reported progress",
        r"joining with node (?P<node>\S+) \(id (?P<id>\d+)\) is: .*: status (?P<status>\d+) (?P<reason>.+)",
        1652,
    ),
    _pattern(
        Kind.JOIN_TARGET,
        "as a target for join",
        _SPEAKER + r"Selected partition \d+\((?P<nodes>[^)]*)\) as a target for join",
    ),
    _pattern(Kind.QUARANTINED, "I have been quarantined", "", 1676),
    _pattern(
        Kind.MOVE_REQUESTED,
        "rcm::RcmApi::MoveGroup:",
        r"MoveGroup: \((?:Group:)?(?P<group>.+?)(?: Dest:[^)]*|, [^,)]*)?\)(?:\s|$)",
    ),
    _pattern(
        Kind.GROUP_MOVED,
        "move of group",
        r"move of group (?P<group>.+?) from (?P<from>\S+)\((?P<from_id>\d+)\) to (?P<to>\S+)\((?P<to_id>\d+)\) of "
        r"type MoveType::(?P<type>\w+)",
    ),
    _pattern(Kind.PAUSED, "Initiating DrainNode"),
    _pattern(
        Kind.DEADLOCK,
        "DeadlockMonitor: Call",
        r"DeadlockMonitor: Call (?P<call>\w+) timed out .*for resource '(?P<resource>.+)'",
        1230,
    ),
    _pattern(Kind.VICTIM, "Monitor restart for resource", r"Monitor restart for resource (?P<resource>.+)", 1146),
    _pattern(
        Kind.RESOURCE_FAILED,
        "has indicated failure",
        r"Resource (?P<resource>.+?) (?:IsAlive|LooksAlive) has indicated failure",
        1069,
    ),
    _pattern(Kind.RESOURCE_FAILED, "FAILURENOTIFICATION for", r"FAILURENOTIFICATION for '(?P<resource>.+)', gen", 1069),
    _pattern(Kind.WITNESS_HELD, "Failed to arbitrate for", r"Failed to arbitrate for .+ with 32\b", 1564),
    _pattern(
        Kind.SHARE_FAILED,
        "Failed to create or open directory",
        r"directory (?P<share>.+), error (?P<status>\d+)",
        1562,
    ),
    _pattern(
        Kind.SHARE_FAILED,
        "Failed to arbitrate for",
        r"Failed to arbitrate for (?P<share>.+) with (?P<status>\d+)",
        1564,
    ),
    _pattern(Kind.ONLINE, "has come online", r"Resource (?P<resource>.+) has come online"),
    _pattern(
        Kind.START_FAILED,
        "has indicated that it cannot come online",
        r"Resource (?P<resource>.+) has indicated that it cannot come online",
        1069,
    ),
    _pattern(Kind.START_FAILED, "Online for resource", r"Online for resource (?P<resource>.+) failed", 1069),
)
"""The first matching pattern is used."""
_INDEX: Final = PhraseIndex((entry.phrase, entry) for entry in PATTERNS)


def to_event(line: Line) -> LogEvent | None:
    """Return the event for a Windows cluster log line, or None if the line is not recognised."""
    for entry in _INDEX.find(line.text):
        if (found := entry.pattern.search(line.text)) is not None:
            about = Fields({key: text or "" for key, text in found.groupdict().items()})
            return LogEvent(entry.kind, line, about, entry.ids)
    return None
