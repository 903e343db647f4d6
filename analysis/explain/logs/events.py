"""The events that a cluster log line can represent, for both Windows and hvcluster logs."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from enum import Enum
from typing import Final

from model.values import Value

from .records import Line

_SPEAKER: Final = re.compile(r"[Nn]ode (\d+): ")


class Kind(Enum):
    """The kind of an event. The value is its description, with event fields in braces."""

    HEARTBEATS_MISSED = "missed heartbeats from {node}"
    ROUTE_DOWN = "a route went down after too many missed heartbeats"
    ROUTE_UP = "heartbeats from {node} are arriving"
    NODE_UNREACHABLE = "all routes to {node} are down"
    CONNECTION_LOST = "lost the connection to {node}"
    VIEW = "membership changed: {downers} left, {joiners} joined; members now: {left}"
    JOINED = "{node} joined"
    GRACEFUL = "{node} shut down gracefully ({reason})"
    SERVICE_STOPPING = "the cluster service received a stop request"
    SERVICE_STARTED = "the cluster service started"
    SERVICE_ENDED = "the cluster service terminated"
    CRASHED = "the computer had shut down unexpectedly"
    REMOVED = "the other nodes had removed this node"
    QUORUM_LOST = "node {speaker} lost quorum; reachable nodes: {left}"
    ARBITRATION_LOST = "another node had already won the witness"
    ONE_OFF = "one vote short of quorum"
    WITNESS_WAIT = "waiting for the previous owner to defend the witness"
    OWNER_DIED = "the lost node owned the witness"
    DISK_TAKEN = "{resource} was reserved"
    DISK_HELD = "{resource} could not be reserved: status {status}"
    ARBITRATED = "witness arbitration succeeded"
    QUORUM_REGAINED = "quorum was regained and groups started"
    NO_QUORUM = "quorum needs {needed} votes; available: {running}"
    VOTES_RUNNING = "votes available: {votes}"
    VOTES_MISSING = "votes missing: {votes}"
    START_TIMED_OUT = "the cluster service timed out joining or forming a cluster"
    CANNOT_JOIN = "node {speaker} cannot join: it cannot reach {nodes}"
    JOIN_FAILED = "could not reach {node}: {reason} ({status})"
    JOIN_TARGET = "the running cluster consists of {nodes}"
    QUARANTINED = "{node} was quarantined"
    MOVE_REQUESTED = "a move of group {group} was requested"
    GROUP_MOVED = "group {group} moved to {to} ({type})"
    PAUSED = "a node was paused and drained"
    DEADLOCK = "{resource} did not respond to a call ({call})"
    VICTIM = "{resource} ran in the same process and was restarted"
    MONITOR_ENDED = "the resource host process (RHS) exited"
    FENCED = "{group} was turned off because another node reserved its disk"
    RESOURCE_FAILED = "{resource} failed its health check"
    WITNESS_HELD = "another node held the witness"
    SHARE_FAILED = "could not access the share {share}: error {status}"
    PATH_LOST = "the storage did not respond on path {path}"
    ONLINE = "{resource} came online"
    START_FAILED = "{resource} did not come online"
    GROUP_DOWN = "group {group} stayed down: {reason}"
    CSV_PAUSED = "{volume} paused: {status}"
    CSV_LOST = "{volume} is no longer accessible from this node: {status}"
    RESTART_REQUESTED = "a restart or shutdown of the computer was requested"
    BACK = "the computer started, or joined the cluster again"
    BALANCING = "the load balancer found this node overloaded"
    SYMPTOM = "an effect of a failure that does not show its cause"
    NOTE = "an event that appears only in the timeline"
    ROUTINE = "a message that a healthy cluster logs too"
    SIGNATURE = "a line that identifies a cause on its own"


@dataclass(frozen=True, slots=True)
class Statement:
    """The cause that one line identifies. `text` and `advice` have the event's fields and {here} in braces.

    `is_stated` is False if `text` interprets the line and says more than the line does.
    """

    name: str
    text: str
    advice: str
    is_stated: bool


class Fields(dict[str, str]):
    """The values extracted from a line. A missing field reads as ""."""

    def __missing__(self, field: str) -> str:
        return ""

    def __or__(self, more: Mapping[str, str]) -> Fields:  # type: ignore[override]
        return Fields({**self, **more})


class LogEvent(Value):
    """A recognised line.

    `about` has the extracted fields. `description`, if set, replaces the kind's description. `statement` is the cause
    behind a `Kind.SIGNATURE` event. Events with the same message share their `about`, so it must not be changed.
    """

    kind: Kind
    line: Line
    about: Fields
    ids: tuple[int, ...] = ()
    description: str = ""
    statement: Statement | None = None

    @property
    def at(self) -> datetime:
        """The time of the line."""
        return self.line.at

    @property
    def event_ids(self) -> tuple[int, ...]:
        """The matching System log event ids. A membership change that drops a node is event 1135."""
        return (1135,) if self.kind is Kind.VIEW and self.numbers("downers") else self.ids

    @property
    def speaker(self) -> int:
        """The node id in the message's "Node N:" prefix, or 0 if there is none."""
        found = _SPEAKER.match(self.line.text)
        return int(found[1]) if found else 0

    def named(self) -> Iterator[tuple[str, int]]:
        """Yield (name, id) for each node whose name and id both appear in the event."""
        for name, number in (("node", "id"), ("from", "from_id"), ("to", "to_id")):
            if self.about.get(number):
                yield self.about[name], int(self.about[number])

    def numbers(self, field: str) -> tuple[int, ...]:
        """Return the node ids listed in a field."""
        return tuple(int(part) for part in re.findall(r"\d+", self.about.get(field, "")))
