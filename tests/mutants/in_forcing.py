"""Mutants of forced quorum: force epochs, who yields to them, generations that jump, and prevented quorum.

Each is one mistake that a person could make, chosen without regard to how it will be found.
"""

from __future__ import annotations

from model.cluster.force_epochs import epoch_of, first_term, next_epoch
from model.cluster.vocabulary import Generation, NodeId
from node.core import node
from node.core.database.records import Group
from node.core.interface.commands import Configure, ForceQuorum
from node.core.interface.messages import Entry
from node.core.interface.outbox import Outbox
from node.core.leader.planner import Planner
from node.core.leave import Leaving
from node.core.node import NodeCore
from node.core.parts import Parts
from node.core.quorum import force_quorum
from node.core.quorum.force_quorum import Start
from node.core.raft.replication import Replication
from node.core.raft.state import RaftState
from tests.mutants.patching import Patch, breaks


@breaks("a force epoch is on the disk before anybody hears of it")
def the_epoch_is_not_saved(patch: Patch) -> None:
    """A forced node begins its epoch in memory alone."""
    real = RaftState.force

    def force(self: RaftState, term: int) -> None:
        before = self._out
        self._out = Outbox(self.me)
        real(self, term)
        self._out = before

    patch.set(RaftState, "force", force)


@breaks("two nodes that are forced never begin the same epoch")
def epochs_are_only_counted(patch: Patch) -> None:
    """The next epoch is the next number, whichever node is forced."""
    patch.set(force_quorum, "next_epoch", lambda epoch, _: next_epoch(epoch, NodeId(1)))


@breaks("a side with a lower force epoch yields")
def a_lower_epoch_does_not_yield(patch: Patch) -> None:
    """Whoever has a leader with quorum does not look at others."""
    patch.set(NodeCore, "_steps_down", lambda *_: False)


@breaks("who yields begins a new life: nothing of the old one counts in the other epoch")
def an_outranked_service_goes_on(patch: Patch) -> None:
    """A node follows the forced side without starting again, with the database and the VMs that it has."""

    def stay(self: Leaving) -> None:
        self._state.superseded = ""

    patch.set(Leaving, "_yield", stay)


@breaks("generations of a forced side outrank those of every other")
def generations_do_not_jump(patch: Patch) -> None:
    """A forced side goes on counting generations where it was."""

    def outranking(self: Group, least: Generation) -> Group:
        return self

    patch.set(Group, "outranking", outranking)


@breaks("while quorum is forced, the forced node's vote is all there is")
def a_forced_node_keeps_the_old_voters(patch: Patch) -> None:
    """A forced node leads, and waits for the votes that are not there."""

    def force(state: RaftState, out: Outbox) -> None:
        epoch = next_epoch(epoch_of(state.term), state.me)
        votes = Configure(state.log.configuration, "")
        state.force(first_term(epoch))
        first = state.log.last_index + 1
        state.log.append((Entry(first, state.term, votes), Entry(first + 1, state.term, ForceQuorum(epoch, ""))))

    patch.set(node, "force", force)


@breaks("what another side committed is thrown away when it joins the forced one")
def an_older_epochs_log_is_taken_for_a_part(patch: Patch) -> None:
    """A follower believes that its snapshot is part of the leader's log, whichever epoch it is from."""
    patch.set(Replication, "_shares_epoch", lambda *_: True)


@breaks("nobody stands in an epoch of which its log has nothing")
def old_votes_elect_in_a_new_epoch(patch: Patch) -> None:
    """Nodes that yielded hold an election among themselves, by the votes of their old side."""

    def may_campaign(self: RaftState) -> bool:
        return self.votes or self.log.configuration_at(self.commit).has(self.me, self.store)

    patch.set(RaftState, "may_campaign", property(may_campaign))


@breaks("a start is forced once")
def every_life_is_forced_again(patch: Patch) -> None:
    """A process that was started with forced quorum forces it in each life of its service."""

    def after(self: Start, joined: bool) -> Start:
        return self

    patch.set(Start, "after", after)


@breaks("the cluster leaves the forced state by itself")
def the_forced_state_never_ends(patch: Patch) -> None:
    """However many nodes join, the votes stay with the node that was forced."""
    patch.set(Planner, "_forced_ended", lambda *_: None)


@breaks("a node with prevented quorum helps nobody to form a cluster")
def a_prevented_node_votes(patch: Patch) -> None:
    """Prevented quorum is forgotten when somebody asks for a vote."""
    patch.set(Parts, "may_vote", lambda *_: True)


FORCING = (
    the_epoch_is_not_saved,
    epochs_are_only_counted,
    a_lower_epoch_does_not_yield,
    an_outranked_service_goes_on,
    generations_do_not_jump,
    a_forced_node_keeps_the_old_voters,
    an_older_epochs_log_is_taken_for_a_part,
    old_votes_elect_in_a_new_epoch,
    every_life_is_forced_again,
    the_forced_state_never_ends,
    a_prevented_node_votes,
)
