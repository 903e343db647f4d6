"""The witness, a voter without a CPU: what is the same for every kind of it. Whoever holds it casts its vote.

Follows this node's hold on the witness: arbitrate, vote, write, defend, release; and says when its vote counts. What is
written on it, and how it is won, depends on its kind: a LUN in `disk_witness`, a file or a blob in `file_witness`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from enum import Enum
from typing import ClassVar

from model.cluster.properties import MAX_CLOCK_DRIFT
from model.cluster.vocabulary import Instant
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import Procedures
from node.core.membership.heartbeats import NEVER
from node.core.raft.election import Election
from node.core.raft.replication import Replication
from node.core.raft.state import RaftState

TIMER = "witness"


class HoldState(Enum):
    """How this node stands to the witness."""

    NONE = "not held"
    ARBITRATING = "trying to hold it"
    HELD = "held and read"
    RELEASING = "giving it back"


class ArbitrationResult(Enum):
    """How arbitration or a defence ended."""

    YES = "this node holds the witness"
    NO = "another node holds it (status 170)"
    NO_PATH = "it did not answer"
    BARRED = "its service refuses our account or key"
    UNREADABLE = "what is on it is not a witness, or not all of it"
    NEEDLESS = "a leader was heard meanwhile: its vote is needed no more"
    BEHIND = "it knows of a newer database"


class Steadiness:
    """Whether the leader counts on the witness: a slow answer is no failure, and one good answer no recovery.

    Nothing is known when a leader begins. After that it changes only when the witness has been otherwise for longer
    than a failure takes to be detected, so votes do not come and go with every answer of a busy array.
    """

    __slots__ = ("_otherwise_since", "_patience_us", "counted_on")

    def __init__(self, patience_us: int) -> None:
        self._patience_us = patience_us
        self._otherwise_since: Instant | None = None
        self.counted_on: bool | None = None

    def begin(self) -> None:
        """We lead a new term."""
        self.counted_on = self._otherwise_since = None

    def keeps_its_vote(self) -> None:
        """It can be used again before its vote was taken away: the next slow answer is no failure either."""
        self.counted_on, self._otherwise_since = True, None

    def look(self, now: Instant, usable: bool, coming: bool) -> bool:
        """See how the witness is now; one that is being won or written for the first time has not failed yet.

        True when it can no longer be used, and could until now.
        """
        certain = self._otherwise_since is None
        if usable is self.counted_on:
            self._otherwise_since = None
        elif self.counted_on is None and usable:
            self.counted_on = True
        elif self._otherwise_since is None:
            self._otherwise_since = now
        elif now - self._otherwise_since >= self._patience_us and not coming:
            self.counted_on, self._otherwise_since = usable, None
        return certain and self._otherwise_since is not None and self.counted_on is True


class Witness(ABC):
    """One node's side of the witness. `challenge`: how long an owner has to defend it; `interval`: how often it looks.

    Both in microseconds.
    """

    __slots__ = (
        "_candidate",
        "_election",
        "_given_in",
        "_interval",
        "_on_progress",
        "_out",
        "_procedures",
        "_proves_again",
        "_replication",
        "_state",
        "_then",
        "_written_term",
        "challenge",
        "defended_at",
        "hold",
    )

    def __init__(
        self,
        state: RaftState,
        replication: Replication,
        election: Election,
        procedures: Procedures,
        out: Outbox,
        on_progress: Callable[[Instant], None],
        challenge_us: int,
        interval_us: int,
    ) -> None:
        self._state = state
        self._replication = replication
        self._election = election
        self._procedures = procedures
        self._out = out
        self._on_progress = on_progress
        self.challenge = challenge_us
        self._interval = interval_us
        self.hold = HoldState.NONE
        self.defended_at = NEVER
        self._then: Callable[[], None] | None = None  # what waits for the witness to be free
        self._given_in = 0  # the term in which we gave it to a successor
        self._candidate = False
        self._written_term = 0
        self._proves_again = False  # it was won, or first written, so slowly that the proof is old

    has_copy: ClassVar[bool] = False
    """Whether the whole database stands on it, so that it can do without any node's log."""

    @property
    def arbitrating(self) -> bool:
        """A candidate of this node waits for the witness."""
        return self._candidate and self.hold is HoldState.ARBITRATING

    @property
    def writing(self) -> bool:
        """Something is on its way to it."""
        return self._procedures.active("witness-write")

    def lease_until(self) -> Instant:
        """Until when nobody can have taken it from us: a challenger waits at least that long after our last proof."""
        return Instant(self.defended_at + int(self.challenge * (1 - 2 * MAX_CLOCK_DRIFT)))

    def _counts(self, now: Instant) -> bool:
        """As leader: held, written in our term and proven recently."""
        return self.hold is HoldState.HELD and self._written_term == self._state.term and now < self.lease_until()

    @abstractmethod
    def usable(self, now: Instant) -> bool:
        """As leader: its vote counts, and it can follow what we commit."""

    @abstractmethod
    def ready(self, now: Instant) -> bool:
        """As leader: usable, and nothing that is committed is missing for its vote to be added."""

    @property
    def coming(self) -> bool:
        """As leader: about to be usable, unless arbitration or the first write fails."""
        if self.hold is HoldState.HELD:
            return self._proves_again or self._written_term != self._state.term
        return self.hold is HoldState.ARBITRATING

    # arbitration

    def arbitrate(self, now: Instant) -> None:
        """A candidate needs the witness's vote."""
        if self.hold is HoldState.HELD and not self._procedures.active("witness-defend"):
            self._candidate = True
            self.hold = HoldState.ARBITRATING
            self._prove_again(now)
        elif self.hold is HoldState.NONE:
            self._candidate = True
            self._begin(now)
        else:
            self._election.witness_answered(now, False)

    def lead(self, now: Instant) -> None:
        """We lead: the witness should be ours."""
        self._written_term = 0
        if self.hold is HoldState.HELD:
            self.replicate(now)
        elif self.hold is HoldState.NONE:
            self._begin(now)

    @abstractmethod
    def _begin(self, now: Instant) -> None:
        """Try to hold it."""

    @abstractmethod
    def _prove_again(self, now: Instant) -> None:
        """A candidate holds it already: see that this is still so."""

    def _needed(self, began: Instant) -> bool:
        """Whoever leads wants the witness; a candidate only until it hears a leader."""
        return self._state.leads or self._state.leader_heard <= began

    def _not_held(self, now: Instant, why: ArbitrationResult, candidate: bool, again_us: int) -> None:
        """Arbitration failed."""
        self.hold = HoldState.NONE
        self._out.timer(TIMER, now + again_us)
        if candidate:
            another_may = why in (ArbitrationResult.NO_PATH, ArbitrationResult.BARRED, ArbitrationResult.BEHIND)
            self._election.witness_answered(now, False, another_may=another_may)

    def _now_held(self, now: Instant, candidate: bool) -> None:
        """It is ours and has been read."""
        if candidate:
            self._election.witness_answered(now, True)
        if self._state.leads:  # a candidate, too, if enough voters came back meanwhile
            self.replicate(now)
            took = now - self.defended_at
            if now + self._interval + took >= self.lease_until():  # else the proof runs out before the next one is here
                self._prove_at_once(now)
        elif not candidate:
            self.release(now)

    def _prove_at_once(self, now: Instant) -> None:
        self._proves_again = True
        self.timer(now)

    # voting and writing

    @abstractmethod
    def cast(self, now: Instant, term: int) -> None:
        """Write our vote of `term`; it counts once it stands there."""

    @abstractmethod
    def replicate(self, now: Instant) -> None:
        """As leader: bring the witness up to date with our log, one write at a time."""

    @abstractmethod
    def look(self, now: Instant) -> None:
        """As leader, after every event: whether the witness must be written, or tried again."""

    # keeping and giving back

    @abstractmethod
    def timer(self, now: Instant) -> None:
        """Time to defend what we hold, or to try again as leader."""

    def _forget(self) -> None:
        self.hold = HoldState.NONE
        self._written_term = 0
        self._replication.witness_match = 0
        self._proves_again = False
        self.defended_at = NEVER

    @abstractmethod
    def release(self, now: Instant) -> None:
        """We neither lead nor stand: let the leader have it without a challenge."""

    @property
    def wanted(self) -> bool:
        """As leader: whether it is for us to hold it; not once it was given to a successor."""
        return self._state.leads and self._given_in != self._state.term

    @property
    def given(self) -> bool:
        """As leader: it was given to a successor."""
        return self._state.leads and not self.wanted

    def give_to_successor(self, now: Instant, then: Callable[[], None]) -> None:
        """As leader that hands over: give it up first; `then` is called once it is free, at once when it is."""
        if self.hold is HoldState.HELD:
            self._then, self._given_in = then, self._state.term
            self.release(now)
        elif self.hold is HoldState.NONE and not self.wanted:
            then()

    def _released(self, now: Instant, _: None) -> None:
        self.hold = HoldState.NONE
        then, self._then = self._then, None
        if then is not None and self._state.leads:
            then()
        if self.wanted:
            self._begin(now)
