"""Mutants of forced and prevented quorum: force epochs, yielding to a higher epoch, and fencing tokens."""

from model.cluster.force_epochs import epoch_of, first_term, next_epoch
from model.cluster.vocabulary import FencingToken, NodeId
from node.core import node
from node.core.database.disks import Disks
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


@breaks("a force epoch is saved before it is announced")
def force_epoch_is_not_saved(patch: Patch) -> None:
    """A forced node keeps its new epoch only in memory."""
    real = RaftState.force

    def force(self: RaftState, term: int) -> None:
        before = self._out
        self._out = Outbox(self.me)
        real(self, term)
        self._out = before

    patch.set(RaftState, "force", force)


@breaks("two forced nodes never start the same epoch")
def force_epoch_ignores_node_id(patch: Patch) -> None:
    """The next epoch does not depend on which node is forced."""
    patch.set(force_quorum, "next_epoch", lambda epoch, _: next_epoch(epoch, NodeId(1)))


@breaks("a side with a lower force epoch yields")
def lower_epoch_does_not_yield(patch: Patch) -> None:
    """A node whose leader has quorum ignores higher epochs."""
    patch.set(NodeCore, "_steps_down", lambda *_: False)


@breaks("a node that yields starts a new incarnation and discards its old state")
def yielding_node_does_not_restart(patch: Patch) -> None:
    """A node follows the forced side without restarting, and keeps its database and VMs."""

    def stay(self: Leaving) -> None:
        self._state.superseded = ""

    patch.set(Leaving, "_yield", stay)


@breaks("the forced side's fencing tokens are higher than those of any other side")
def forced_side_does_not_raise_tokens(patch: Patch) -> None:
    """The forced side continues from its old fencing tokens."""

    def outranking(self: Group, least: FencingToken) -> Group:
        return self

    patch.set(Group, "outranking", outranking)
    patch.edit(Disks, "next_token", ", first_fencing_token(self._database.epoch)", "")


@breaks("while quorum is forced, only the forced node has a vote")
def forced_node_keeps_old_voters(patch: Patch) -> None:
    """A forced node leads but waits for the votes of absent nodes."""

    def force(state: RaftState, out: Outbox) -> None:
        epoch = next_epoch(epoch_of(state.term), state.me)
        votes = Configure(state.log.configuration, "")
        state.force(first_term(epoch))
        first = state.log.last_index + 1
        state.log.append((Entry(first, state.term, votes), Entry(first + 1, state.term, ForceQuorum(epoch, ""))))

    patch.set(node, "force", force)


@breaks("a side that joins the forced side discards what it committed")
def snapshot_of_older_epoch_is_kept(patch: Patch) -> None:
    """A follower treats its snapshot as a prefix of the leader's log, regardless of its epoch."""
    patch.set(Replication, "_shares_epoch", lambda *_: True)


@breaks("a node does not campaign in an epoch from which it has no log entry")
def old_voters_elect_in_new_epoch(patch: Patch) -> None:
    """Nodes that yielded hold their own election with their old voters."""

    def may_campaign(self: RaftState) -> bool:
        return self.votes or self.log.configuration_at(self.commit).has(self.me, self.store)

    patch.set(RaftState, "may_campaign", property(may_campaign))


@breaks("a forced start forces quorum only once")
def every_incarnation_forces_quorum(patch: Patch) -> None:
    """A process started with forced quorum forces it again whenever its service restarts."""

    def after(self: Start, joined: bool) -> Start:
        return self

    patch.set(Start, "after", after)


@breaks("the cluster leaves the forced state automatically")
def forced_state_never_ends(patch: Patch) -> None:
    """The forced node keeps the only vote, however many nodes join."""
    patch.set(Planner, "_forced_ended", lambda *_: None)


@breaks("a node with prevented quorum does not help to form a cluster")
def prevented_node_votes(patch: Patch) -> None:
    """A node started with prevented quorum grants votes."""
    patch.set(Parts, "may_vote", lambda *_: True)


FORCING = (
    force_epoch_is_not_saved,
    force_epoch_ignores_node_id,
    lower_epoch_does_not_yield,
    yielding_node_does_not_restart,
    forced_side_does_not_raise_tokens,
    forced_node_keeps_old_voters,
    snapshot_of_older_epoch_is_kept,
    old_voters_elect_in_new_epoch,
    every_incarnation_forces_quorum,
    forced_state_never_ends,
    prevented_node_votes,
)
