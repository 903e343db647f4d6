"""What a line of a cluster log may tell: kinds of events, whoever wrote the log."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import Enum

from .read_log import Line


class Kind(Enum):
    """What a line tells. The value is the sentence for people; braces stand for what the line names."""

    HEARTBEATS_MISSED = "heartbeats of {node} are missing"
    ROUTE_DOWN = "no heartbeat came over one route for the whole limit"
    ROUTE_UP = "heartbeats of {node} arrive"
    NODE_UNREACHABLE = "all routes to {node} are down"
    CONNECTION_LOST = "the connection to {node} is lost"
    VIEW = "the membership changed: {downers} left, {joiners} joined; members now: {left}"
    JOINED = "{node} joined"
    GRACEFUL = "{node} left in good order ({reason})"
    SERVICE_STOPPING = "the cluster service was told to stop"
    SERVICE_STARTED = "the cluster service started"
    SERVICE_ENDED = "the cluster service ended"
    CRASHED = "the computer had gone down without being shut down"
    REMOVED = "the others had gone on without this node"
    QUORUM_LOST = "node {speaker} lost quorum; it still saw {left}"
    OUTRUN = "another node had won the witness meanwhile"
    ONE_OFF = "one vote was missing"
    WITNESS_WAIT = "it waited for the old owner to defend the witness"
    OWNER_DIED = "the lost node held the witness"
    DISK_TAKEN = "{resource} was reserved"
    DISK_HELD = "{resource} could not be reserved: status {status}"
    ARBITRATED = "the witness was won"
    QUORUM_BACK = "quorum was there again, and groups started"
    NO_QUORUM = "{needed} votes were needed, and {running} were there"
    VOTES_RUNNING = "the votes that were there are those of {votes}"
    VOTES_MISSING = "the missing votes are those of {votes}"
    GAVE_UP = "the start of the cluster service was given up"
    CANNOT_JOIN = "node {speaker} cannot join: it does not reach {nodes}"
    JOIN_FAILED = "it did not reach {node}: {reason} ({status})"
    TARGET = "the cluster that runs has the nodes {nodes}"
    QUARANTINED = "{node} was quarantined"
    MOVE_ASKED = "somebody asked for group {group} to be moved"
    GROUP_MOVED = "group {group} moved to {to} ({type})"
    PAUSED = "a node was paused, and drained of its groups"
    DEADLOCK = "{resource} did not answer a call ({call})"
    VICTIM = "{resource} ran in the same process and was restarted"
    MONITOR_ENDED = "the process that hosts resources ended"
    FENCED = "{group} was turned off, because another node has its disk"
    RESOURCE_FAILED = "{resource} failed its health check"
    WITNESS_HELD = "another node held the witness"
    SHARE_FAILED = "the share {share} did not answer: error {status}"
    PATH_LOST = "the storage did not answer on path {path}"
    ONLINE = "{resource} came online"
    START_FAILED = "{resource} did not come online"
    GROUP_DOWN = "group {group} stayed down: {reason}"
    CSV_PAUSED = "{volume} paused: {status}"
    CSV_LOST = "{volume} was given up here: {status}"
    SIGN = ""
    """A line that names a cause by itself: `signs` has its sentence."""


class Fields(dict[str, str]):
    """What a line names, by field; "" for what it does not."""

    def __missing__(self, field: str) -> str:
        return ""

    def __or__(self, more: Mapping[str, str]) -> Fields:  # type: ignore[override]
        """The same with more fields."""
        return Fields({**self, **more})


@dataclass(frozen=True, slots=True)
class Event:
    """A line that is understood. `about`: what it names; `says`: its sentence; `sign`: its phrase, for `Kind.SIGN`."""

    kind: Kind
    line: Line
    about: Fields
    ids: tuple[int, ...] = ()
    says: str = ""
    sign: str = ""

    @property
    def event_ids(self) -> tuple[int, ...]:
        """The ids under which the System log has it. A change of membership is 1135 for each node that was lost."""
        return (1135,) if self.kind is Kind.VIEW and self.numbers("downers") else self.ids

    @property
    def speaker(self) -> int:
        """The node that says so: the number at the head of a message. 0: it does not say."""
        found = re.match(r"[Nn]ode (\d+): ", self.line.text)
        return int(found[1]) if found else 0

    def named(self) -> Iterator[tuple[str, int]]:
        """Names of nodes with their numbers."""
        for name, number in (("node", "id"), ("from", "from_id"), ("to", "to_id")):
            if self.about.get(number):
                yield self.about[name], int(self.about[number])

    def numbers(self, field: str) -> tuple[int, ...]:
        """The nodes that a field lists."""
        return tuple(int(part) for part in re.findall(r"\d+", self.about.get(field, "")))
