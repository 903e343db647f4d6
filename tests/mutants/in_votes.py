"""Mutants of vote changes: node weights, the witness's vote, and how long the previous voters still count."""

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
from node.core.raft.log import RaftLog
from node.core.raft.replication import Replication
from tests.mutants.patching import Patch, breaks


@breaks("an operator's settings are applied one vote at a time")
def node_weights_apply_in_one_entry(patch: Patch) -> None:
    """A leader removes the votes of all nodes with NodeWeight 0 in one log entry."""
    real: Callable[[Planner, Instant, Database], list[Command]] = Planner._votes

    def votes(self: Planner, now: Instant, database: Database) -> list[Command]:
        configuration = wanted = self._state.log.configuration
        for voter in configuration.voters:
            if not database.members[voter.node].weight and len(wanted.voters) > 1:
                wanted = wanted.without(voter)
        if not database.has_witness:
            wanted = wanted.with_witness(False)
        changed = len(configuration.voters) - len(wanted.voters) + (configuration.witness != wanted.witness)
        return [Configure(wanted, "requested by an operator", True)] if changed > 1 else real(self, now, database)

    patch.set(Planner, "_votes", votes)


@breaks("the witness loses its vote only after being unusable for the failure detection time")
def slow_witness_loses_vote(patch: Patch) -> None:
    """The witness loses its vote as soon as one reply is late."""

    def update(self: WitnessHealth, now: Instant, usable: bool, pending: bool) -> bool:
        self.healthy = None if pending and not usable else usable
        return False

    patch.set(WitnessHealth, "update", update)


@breaks("while a vote change is provisional, a majority of the previous voters is a quorum (decision 0021)")
def vote_change_is_final_on_append(patch: Patch) -> None:
    """A vote change replaces the previous voters as soon as it is appended."""

    def track(self: RaftLog, entries: Iterable[Entry]) -> None:
        for entry in entries:
            if isinstance(entry.command, Configure):
                self._configurations.append((entry.index, (entry.command.configuration,)))

    patch.set(RaftLog, "_track_configurations", track)


@breaks("a vote change is final only once a majority of the new voters has it (decision 0021)")
def vote_change_concludes_early(patch: Patch) -> None:
    """A leader concludes a vote change that a majority of only the previous voters has."""

    def conclude(self: Planner, now: Instant) -> list[Command]:
        return [Configure(self._state.log.configuration, "the change is committed")]

    patch.set(Planner, "_conclude", conclude)


@breaks("a vote change starts only after the previous one is concluded (decision 0021)")
def vote_changes_overlap(patch: Patch) -> None:
    """A leader changes votes again while the previous voters may still form a quorum."""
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


@breaks("a provisional vote change stays provisional across a restart (decision 0021)")
def restart_forgets_previous_voters(patch: Patch) -> None:
    """A restarted service loads only the newest set of voters."""
    real = RaftLog.__init__

    def init(self: RaftLog, saved: SavedState, out: Outbox) -> None:
        real(self, saved, out)
        at, quorums = self._configurations[-1]
        self._configurations[-1] = (at, quorums[:1])

    patch.set(RaftLog, "__init__", init)


@breaks("a snapshot records every set of voters that counts at its index")
def snapshot_forgets_previous_voters(patch: Patch) -> None:
    """A snapshot taken during a vote change omits the previous voters."""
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
def witness_counts_without_vote(patch: Patch) -> None:
    """The witness counts for commits and for evidence of quorum although only nodes vote."""
    patch.edit(Configuration, "quorum_value", "if self.witness:", "if True:")


@breaks("the witness's vote counts when it is available")
def witness_never_counts(patch: Patch) -> None:
    """The quorum test counts only nodes."""
    patch.edit(Configuration, "count", "(self.witness and witness)", "0")


@breaks("a cluster with a witness keeps at least three votes")
def stopped_node_loses_third_vote(patch: Patch) -> None:
    """With two nodes and a witness, a node that stops gracefully gives up its vote."""
    patch.edit(Planner, "_is_kept", " and self.", " and not self._node_status.is_leaving(member.id) and self.")


VOTES = (
    node_weights_apply_in_one_entry,
    slow_witness_loses_vote,
    vote_change_is_final_on_append,
    vote_change_concludes_early,
    vote_changes_overlap,
    restart_forgets_previous_voters,
    snapshot_forgets_previous_voters,
    every_node_counts_the_witness,
    witness_counts_without_vote,
    witness_never_counts,
    stopped_node_loses_third_vote,
)
