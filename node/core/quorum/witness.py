"""The base class of the disk witness and the file witness.

Theory of operation:

A witness is storage that has a vote but runs no code. At most one node holds it, and that node votes and stores data on
the witness's behalf. A node arbitrates for the witness when it needs the vote to be elected, and whenever it is the
leader (NONE -> ARBITRATING -> HELD).

A challenger must wait `challenge` microseconds before it takes a witness that has an owner. A live owner checks the
witness more often than that and removes challengers. Each successful check therefore gives the owner a lease, and the
witness's vote counts only during that lease. A node that is neither leader nor candidate releases the witness
(RELEASING -> NONE), so that the next leader need not wait.

A challenger may have an old database. So the owner writes its challenge time to the witness when it acquires it, and
challengers wait for that time. To change it, the owner acquires the witness again (decision 0078).
"""

from abc import ABC, abstractmethod
from collections.abc import Callable
from enum import Enum
from typing import ClassVar

from model.cluster.properties import Timing, lease_us
from model.cluster.vocabulary import Instant
from node.core.database.context import NodeContext
from node.core.interface.procedure import Procedures
from node.core.membership.heartbeats import NEVER
from node.core.raft.election import Election
from node.core.raft.replication import Replication
from node.core.raft.state import RaftState

TIMER = "witness"
MAX_INTERVAL_SHARE = 0.75
"""The owner checks the witness at least once in this share of the sticky time."""


class HoldState(Enum):
    """Whether this node holds the witness."""

    NONE = "not held"
    ARBITRATING = "arbitrating"
    HELD = "held"
    RELEASING = "releasing"


class ArbitrationResult(Enum):
    """The result of acquiring or defending the witness."""

    YES = "this node holds the witness"
    NO = "another node holds the witness (status 170)"
    NO_PATH = "the witness did not respond"
    BARRED = "the witness service rejected the account or key"
    UNREADABLE = "the witness's contents are invalid or incomplete"
    NEEDLESS = "a leader was found, so the witness's vote is no longer needed"
    BEHIND = "the witness has seen a newer database"


class WitnessHealth:
    """The leader's debounced view of whether the witness is usable.

    `healthy` is None at the start of a term. It flips only after the witness has been in the opposite state for the
    detection time, so a busy array does not make the witness's vote flap.
    """

    def __init__(self, timing: Timing) -> None:
        self._timing = timing
        self._changed_at: Instant | None = None
        self.healthy: bool | None = None

    def reset(self) -> None:
        """Forget the state at the start of a term."""
        self.healthy = self._changed_at = None

    def mark_healthy(self) -> None:
        """Mark the witness as healthy because it recovered before its vote was removed."""
        self.healthy, self._changed_at = True, None

    def update(self, now: Instant, usable: bool, pending: bool) -> bool:
        """Debounce the witness's state. Return True if it just stopped being usable.

        While `pending` (arbitration or the first write is in progress), the state does not flip.
        """
        certain = self._changed_at is None
        if usable is self.healthy:
            self._changed_at = None
        elif self.healthy is None and usable:
            self.healthy = True
        elif self._changed_at is None:
            self._changed_at = now
        elif now - self._changed_at >= self._timing.detection and not pending:
            self.healthy, self._changed_at = usable, None
        return certain and self._changed_at is not None and self.healthy is True


class Witness(ABC):
    """One node's access to the witness."""

    def __init__(
        self,
        context: NodeContext,
        *,
        state: RaftState,
        replication: Replication,
        election: Election,
        procedures: Procedures,
        on_progress: Callable[[Instant], None],
    ) -> None:
        self._state = state
        self._replication = replication
        self._election = election
        self._procedures = procedures
        self._out = context.out
        self._on_progress = on_progress
        self._timing = context.timing
        self._stated_us = self.challenge  # the challenge time that our latest acquisition writes to the witness
        self.hold = HoldState.NONE
        self.defended_at = NEVER
        self._on_released: Callable[[], None] | None = None  # called once the witness is released
        self._handover_term = 0  # the term in which we released the witness to a successor
        self._candidate = False
        self._written_term = 0
        self.in_use = True
        """False while the voter set names another witness."""
        self._verifying = False  # arbitration or the first write was so slow that ownership is being verified again

    has_copy: ClassVar[bool] = False
    """Whether the witness stores the whole database, and so does not depend on any node's log."""

    @property
    @abstractmethod
    def challenge(self) -> int:
        """How long an owner has to defend the witness according to the cluster's properties, in microseconds."""

    @property
    @abstractmethod
    def _configured_interval(self) -> int:
        """The time between an owner's checks according to the cluster's properties, in microseconds."""

    @property
    def _interval(self) -> int:
        """The time between our checks. They must also renew our lease and our evidence of quorum in time."""
        return min(self._configured_interval, self._stated_us // 2, int(MAX_INTERVAL_SHARE * self._timing.sticky))

    @property
    def arbitrating(self) -> bool:
        """Whether this node is arbitrating as a candidate."""
        return self._candidate and self.hold is HoldState.ARBITRATING

    @property
    def writing(self) -> bool:
        """Whether a write to the witness is in progress."""
        return self._procedures.active("witness-write")

    def lease_until(self) -> Instant:
        """Return the earliest time at which a challenger could take the witness, allowing for clock drift."""
        return Instant(self.defended_at + lease_us(self._stated_us))

    def _counts(self, now: Instant) -> bool:
        """Return True if the witness is held, written in this term, and within its lease."""
        return self.hold is HoldState.HELD and self._written_term == self._state.term and now < self.lease_until()

    @abstractmethod
    def usable(self, now: Instant) -> bool:
        """Return True if the leader can count the witness's vote and the witness keeps up with commits."""

    @abstractmethod
    def ready(self, now: Instant) -> bool:
        """Return True if the witness is usable and up to date, so that it can be given a vote."""

    @property
    def pending(self) -> bool:
        """Whether the witness will be usable once arbitration, verification or the first write succeeds."""
        if self.hold is HoldState.HELD:
            return self._verifying or self._written_term != self._state.term
        return self.hold is HoldState.ARBITRATING

    # Arbitration

    def arbitrate(self, now: Instant) -> None:
        """Acquire the witness for a candidate, or verify that this node still holds it."""
        if self.hold is HoldState.HELD and not self._procedures.active("witness-defend"):
            self._candidate = True
            self.hold = HoldState.ARBITRATING
            self._verify_ownership(now)
        elif self.hold is HoldState.NONE:
            self._candidate = True
            self._begin(now)
        else:
            self._election.on_arbitration_done(now, False)

    def lead(self, now: Instant) -> None:
        """Acquire or update the witness after this node becomes leader."""
        self._written_term = 0
        if self.hold is HoldState.HELD:
            self.replicate(now)
        elif self.hold is HoldState.NONE:
            self._begin(now)

    @abstractmethod
    def _begin(self, now: Instant) -> None:
        """Start arbitration."""

    @abstractmethod
    def _reacquire(self, now: Instant) -> None:
        """Give up our lease on the witness, and acquire it again without releasing it."""

    def follow_timing(self, now: Instant) -> None:
        """Check the witness now, so that the next check comes after the new interval."""
        if self.hold is HoldState.HELD:
            self._out.timer(TIMER, now)

    def restate_challenge(self, now: Instant) -> None:
        """Acquire the witness again if its challenge time is outdated. The leader calls this after every event."""
        if self._stated_us != self.challenge and self.hold is HoldState.HELD and self.wanted and not self.writing:
            self._reacquire(now)

    @abstractmethod
    def _verify_ownership(self, now: Instant) -> None:
        """Verify on behalf of a candidate that this node still holds the witness."""

    def _needed(self, began: Instant) -> bool:
        """Return True if we are the leader, or have not heard from a leader since arbitration started at `began`."""
        return self._state.leads or self._state.leader_contact_at <= began

    def _not_held(self, now: Instant, why: ArbitrationResult, candidate: bool, retry_us: int) -> None:
        """Handle failed arbitration."""
        self.hold = HoldState.NONE
        self._out.timer(TIMER, now + retry_us)
        if candidate:
            another_may = why in (ArbitrationResult.NO_PATH, ArbitrationResult.BARRED, ArbitrationResult.BEHIND)
            self._election.on_arbitration_done(now, False, another_may=another_may)

    def _now_held(self, now: Instant, candidate: bool) -> None:
        """Handle successful arbitration."""
        if candidate:
            self._election.on_arbitration_done(now, True)
        if self._state.leads:  # a candidate may have won meanwhile with the votes of returning nodes
            self.replicate(now)
            took = now - self.defended_at
            # the lease would expire before the next check completes
            if now + self._interval + took >= self.lease_until():
                self._verify_now(now)
        elif not candidate:
            self.release(now)

    def _catch_up(self, now: Instant) -> None:
        """Check the witness again at once if the last check was so slow that its lease would end before the next."""
        if now >= self.lease_until() - self._interval:
            self.timer(now)

    def _verify_now(self, now: Instant) -> None:
        self._verifying = True
        self.timer(now)

    # Voting and replication

    @abstractmethod
    def cast(self, now: Instant, term: int) -> None:
        """Write the witness's vote for this node in `term`. The vote counts once it is stored."""

    @abstractmethod
    def replicate(self, now: Instant) -> None:
        """Bring the witness up to date with the leader's log, one write at a time."""

    @abstractmethod
    def poll(self, now: Instant) -> None:
        """Start any write or arbitration that is due. The leader calls this after every event."""

    # Defence and release

    @abstractmethod
    def timer(self, now: Instant) -> None:
        """Defend the witness if we hold it, or retry arbitration if we are the leader."""

    def _forget(self) -> None:
        self.hold = HoldState.NONE
        self._written_term = 0
        self._replication.witness_match = 0
        self._verifying = False
        self.defended_at = NEVER

    @abstractmethod
    def release(self, now: Instant) -> None:
        """Release the witness so that the next leader can take it without a challenge."""

    @property
    def wanted(self) -> bool:
        """Whether we are the leader and have not released the witness to a successor."""
        return self.in_use and self._state.leads and self._handover_term != self._state.term

    @property
    def given(self) -> bool:
        """Whether we are the leader and have released the witness to a successor."""
        return self._state.leads and not self.wanted

    def give_to_successor(self, now: Instant, then: Callable[[], None]) -> None:
        """Release the witness for a leadership transfer, and call `then` once the witness is free."""
        if self.hold is HoldState.HELD:
            self._on_released, self._handover_term = then, self._state.term
            self.release(now)
        elif self.hold is HoldState.NONE and not self.wanted:
            then()

    def retire(self, now: Instant) -> None:
        """Stop using this witness because another one replaces it, and release it if this node holds it."""
        self.in_use = self._candidate = False
        self._on_released, self._handover_term = None, 0
        self.release(now)
        for name in ("witness-hold", "witness-write", "witness-defend"):
            self._procedures.cancel(name)
        if self.hold is not HoldState.RELEASING:
            self._forget()
        self._out.cancel(TIMER)

    def _released(self, now: Instant, _: None) -> None:
        self.hold = HoldState.NONE
        then, self._on_released = self._on_released, None
        if then is not None and self._state.leads:
            then()
        if self.wanted:
            self._begin(now)
