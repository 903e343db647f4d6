"""Mutants of changes of votes: what an operator asks for, when a vote is taken, and how long the older votes count.

Each is one mistake that a person could make, chosen without regard to how it will be found.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from model.cluster.vocabulary import Instant
from model.cluster.votes import Configuration
from node.core.database.database import Database
from node.core.interface.commands import Command, Configure
from node.core.interface.messages import Entry
from node.core.interface.outbox import Outbox
from node.core.interface.saved_state import SavedState
from node.core.leader.planner import Planner
from node.core.quorum.witness import WitnessHealth
from node.core.raft.log import Log
from node.core.raft.replication import Replication
from tests.mutants.patching import Patch, breaks


@breaks("votes follow what an operator sets one at a time")
def node_weights_become_votes_at_once(patch: Patch) -> None:
    """A leader gives the votes to those with NodeWeight 1, and to nobody else, in one entry of the log."""
    real: Callable[[Planner, Instant, Database], list[Command]] = Planner._votes

    def votes(self: Planner, now: Instant, database: Database) -> list[Command]:
        configuration = wished = self._state.log.configuration
        for voter in configuration.voters:
            if not database.members[voter.node].weight and len(wished.voters) > 1:
                wished = wished.without(voter)
        if not database.has_witness:
            wished = wished.with_witness(False)
        changed = len(configuration.voters) - len(wished.voters) + (configuration.witness != wished.witness)
        return [Configure(wished, "as an operator wishes", True)] if changed > 1 else real(self, now, database)

    patch.set(Planner, "_votes", votes)


@breaks("a vote is taken from what has been unusable for longer than a failure takes to be detected")
def a_slow_answer_takes_the_vote(patch: Patch) -> None:
    """The witness has its vote taken as soon as one answer is late."""

    def look(self: WitnessHealth, now: Instant, usable: bool, coming: bool) -> bool:
        self.healthy = None if coming and not usable else usable
        return False

    patch.set(WitnessHealth, "update", look)


@breaks("while a change of votes is provisional, a majority of the votes before is a quorum (decision 0021)")
def new_votes_count_alone_at_once(patch: Patch) -> None:
    """A change of votes ends the votes before it the moment it is appended, whoever has it."""

    def take_in(self: Log, entries: Iterable[Entry]) -> None:
        for entry in entries:
            if isinstance(entry.command, Configure):
                self._configurations.append((entry.index, (entry.command.configuration,)))

    patch.set(Log, "_track_configurations", take_in)


@breaks("new votes count alone once a majority of them has the change (decision 0021)")
def a_change_is_concluded_before_a_majority_has_it(patch: Patch) -> None:
    """A leader concludes a change of votes that a majority of the votes before has, and too few of the new ones."""

    def conclude(self: Planner, now: Instant) -> list[Command]:
        return [Configure(self._state.log.configuration, "the change is committed")]

    patch.set(Planner, "_conclude", conclude)


@breaks("a change of votes begins when the one before it is concluded (decision 0021)")
def a_change_begins_before_the_last_is_concluded(patch: Patch) -> None:
    """A leader changes votes again while those before the last change may still be a quorum."""
    real = Planner._conclude

    def conclude(self: Planner, now: Instant) -> list[Command]:
        configurations = self._state.log._configurations
        at, quorums = configurations[-1]
        configurations[-1] = (at, quorums[:1])
        try:
            next_change = self._votes(now, self._database())
        finally:
            configurations[-1] = (at, quorums)
        return next_change or real(self, now)

    patch.set(Planner, "_conclude", conclude)


@breaks("who restarts in the middle of a change of votes is still in the middle of it (decision 0021)")
def a_restart_forgets_the_votes_before(patch: Patch) -> None:
    """A service that starts again knows the newest votes on its disk alone."""
    real = Log.__init__

    def init(self: Log, saved: SavedState, out: Outbox) -> None:
        real(self, saved, out)
        at, quorums = self._configurations[-1]
        self._configurations[-1] = (at, quorums[:1])

    patch.set(Log, "__init__", init)


@breaks("a snapshot names the votes that count at its index, all of them")
def a_snapshot_ends_a_change_of_votes(patch: Patch) -> None:
    """A node writes a snapshot in the middle of a change of votes, and has forgotten the votes before."""
    real = Replication.compact

    def compact(self: Replication, database: Callable[[], bytes], limit: int) -> None:
        configurations = self.state.log._configurations
        self.state.log._configurations = [(at, quorums[:1]) for at, quorums in configurations]
        before = self.state.log.snapshot
        real(self, database, limit)
        if self.state.log.snapshot is before:
            self.state.log._configurations = configurations

    patch.set(Replication, "compact", compact)


@breaks("the witness's vote counts only for the node that holds the witness")
def every_node_counts_the_witness(patch: Patch) -> None:
    """The quorum test adds the witness's vote whether or not it is available."""
    patch.edit(Configuration, "count", "(self.witness and witness)", "self.witness")


@breaks("the witness counts only while it has a vote")
def a_witness_without_a_vote_counts(patch: Patch) -> None:
    """A copy on the witness counts for commits and for evidence of quorum, although only nodes vote."""
    patch.edit(Configuration, "quorum_value", "if self.witness:", "if True:")


@breaks("the witness's vote counts when it is available")
def the_witness_never_counts(patch: Patch) -> None:
    """The quorum test counts only nodes."""
    patch.edit(Configuration, "count", "(self.witness and witness)", "0")


@breaks("with a witness, votes never go below three")
def a_stopped_node_loses_the_third_vote(patch: Patch) -> None:
    """Of two nodes and a witness, a node that stops gracefully gives up its vote."""
    patch.edit(Planner, "_is_kept", " and self.", " and not self._node_status.is_leaving(member.id) and self.")


VOTES = (
    node_weights_become_votes_at_once,
    a_slow_answer_takes_the_vote,
    new_votes_count_alone_at_once,
    a_change_is_concluded_before_a_majority_has_it,
    a_change_begins_before_the_last_is_concluded,
    a_restart_forgets_the_votes_before,
    a_snapshot_ends_a_change_of_votes,
    every_node_counts_the_witness,
    a_witness_without_a_vote_counts,
    the_witness_never_counts,
    a_stopped_node_loses_the_third_vote,
)
