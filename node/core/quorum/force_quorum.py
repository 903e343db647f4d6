"""Forced and prevented quorum: how an administrator starts a node, and what a forced start begins.

Says which node may begin a force epoch, and begins it. That the epoch outranks all others follows from its terms and
generations (`model.cluster.force_epochs`). When the forced state ends is decided in `planner`, and which node yields in
`node`.
"""

from __future__ import annotations

from enum import Enum

from model.cluster.force_epochs import MAX_ROUND, epoch_of, first_term, next_epoch, round_of
from model.cluster.vocabulary import NodeId
from model.cluster.votes import Configuration, Voter
from model.history.facts import FactKind
from node.core.database.database import Database
from node.core.interface.commands import AddMember, Configure, EvictMember, ForceQuorum
from node.core.interface.messages import Entry
from node.core.interface.outbox import Outbox
from node.core.interface.saved_state import SavedState
from node.core.raft.state import RaftState


class Start(Enum):
    """How the cluster service is started."""

    NORMAL = "joins the cluster, or forms it with others that hold quorum"
    FORCED = "forms the cluster by itself, whatever the votes say; its database is the cluster's from now on"
    PREVENTED = "joins the cluster, and never helps to form one"
    IGNORING = "joins the cluster, or helps to form one of which all groups stay offline"

    def after(self, joined: bool) -> Start:
        """How the next life of the same process starts: nobody is forced twice, and a node that has joined starts like
        any other.
        """
        lasts = self in (Start.PREVENTED, Start.IGNORING) and not joined
        return self if lasts else Start.NORMAL


def refusal(node: NodeId, saved: SavedState) -> str | None:
    """Why a node with this disk cannot be forced, with the way out; None when it can."""
    if saved.snapshot is None:
        return (
            "its disk is empty: it has no cluster database that the others could take over; "
            "force a node that has one, and start this one without --force-quorum to let it join"
        )
    if evicted(node, saved.snapshot.database, saved.entries):
        return (
            "it does not belong to the cluster, as far as it knows; "
            "force a node that does, and add this one afterwards (`hvc add node`)"
        )
    if round_of(epoch_of(saved.term)) >= MAX_ROUND:
        return f"this cluster's quorum was forced {MAX_ROUND} times, which is the most; make a new cluster"
    return None


def evicted(node: NodeId, snapshot: bytes, entries: tuple[Entry, ...]) -> bool:
    """Whether a node belongs to the cluster no more, by all that is written down, committed or not."""
    database = Database.decode(snapshot)
    if any(isinstance(entry.command, EvictMember | AddMember) for entry in entries):
        for entry in entries:
            database.apply(entry.command)
    me = database.members.get(node)
    return me is not None and me.outside


def force(state: RaftState, out: Outbox) -> None:
    """Begin an epoch: this node leads its first term, and its own vote is all there is.

    The new votes are the first entry of the epoch, so whatever log has any entry of the epoch has the new votes too.
    Everything before them becomes the cluster's database, whatever was known to be committed.
    """
    epoch = next_epoch(epoch_of(state.term), state.me)
    term = first_term(epoch)
    reason = f"an administrator started node {state.me} with forced quorum"
    state.force(term)
    votes = Configure(Configuration((Voter(state.me, state.store),), False), reason)
    first = state.log.last_index + 1
    state.log.append((Entry(first, term, votes), Entry(first + 1, term, ForceQuorum(epoch, reason))))
    out.fact(FactKind.LEADER_ELECTED, reason, term=term)
