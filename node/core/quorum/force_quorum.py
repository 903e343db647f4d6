"""Start modes of the cluster service, and forced quorum.

A forced start begins a new force epoch, whose terms and fencing tokens exceed all earlier ones (see
`model.cluster.force_epochs`). The planner ends the forced state, and `NodeCore` makes nodes of older epochs yield.

Sources: Microsoft Learn, "Recover a failover cluster without quorum", and Start-ClusterNode for the start modes.
"""

from enum import Enum

from model.cluster.force_epochs import MAX_ROUND, epoch_of, first_term, next_epoch, round_of
from model.cluster.vocabulary import NodeId
from model.cluster.votes import Configuration, Voter
from model.history.facts import FactKind
from node.core.database.database import Database
from node.core.interface.commands import (
    AddMember,
    Configure,
    CreateCluster,
    DestroyCluster,
    EvictMember,
    ForceQuorum,
    parts,
)
from node.core.interface.messages import Entry
from node.core.interface.outbox import Outbox
from node.core.interface.saved_state import SavedState
from node.core.raft.state import RaftState


class Start(Enum):
    """How the cluster service is started."""

    NORMAL = "join the cluster, or form it if a quorum is present"
    FORCED = "form the cluster without a quorum; this node's database becomes authoritative"
    PREVENTED = "join the cluster, but never help to form it"
    IGNORING = "join the cluster, or form it with all groups offline"

    def after(self, joined: bool) -> Start:
        """Return the next incarnation's mode. FORCED applies once; the other modes apply until the node joins."""
        lasts = self in (Start.PREVENTED, Start.IGNORING) and not joined
        return self if lasts else Start.NORMAL


def refusal(node: NodeId, saved: SavedState) -> str | None:
    """Return why this node cannot be started with forced quorum and what to do instead, or None if it can."""
    if saved.snapshot is None:
        return (
            "its store is empty, so it has no cluster database; force quorum on a node that has one, then "
            "start this one without --force-quorum to let it join; if every host was wiped, start them all and run "
            "`hvc add cluster NAME`"
        )
    if not _membership(saved.snapshot.database, saved.entries).record.exists:
        return "it is not in a cluster; start it without --force-quorum, and create one with `hvc add cluster NAME`"
    if evicted(node, saved.snapshot.database, saved.entries):
        return (
            "it is not a member according to its own database; force quorum on a member, then add this "
            "node with `hvc add node`"
        )
    if round_of(epoch_of(saved.term)) >= MAX_ROUND:
        return f"quorum has already been forced {MAX_ROUND} times, which is the limit; create a new cluster"
    return None


def evicted(node: NodeId, snapshot: bytes, entries: tuple[Entry, ...]) -> bool:
    """Return True if the node is outside the cluster according to the whole log, including uncommitted entries."""
    me = _membership(snapshot, entries).members.get(node)
    return me is None or me.outside


def _membership(snapshot: bytes, entries: tuple[Entry, ...]) -> Database:
    """Return a database that has the cluster and the members of the whole log. Its other parts may be older."""
    database = Database.decode(snapshot)
    changes = EvictMember | AddMember | CreateCluster | DestroyCluster
    if any(isinstance(part, changes) for entry in entries for part in parts(entry.command)):
        for entry in entries:
            database.apply(entry.command)
    return database


def force(state: RaftState, out: Outbox) -> None:
    """Begin a new force epoch with this node as its leader and only voter.

    The new configuration is the epoch's first entry, so any log with an entry from the epoch also has its voters. All
    earlier entries become part of the database, whether or not they were committed.
    """
    epoch = next_epoch(epoch_of(state.term), state.me)
    term = first_term(epoch)
    reason = f"an operator started {out.name(state.me)} with forced quorum"
    state.force(term)
    votes = Configure(Configuration((Voter(state.me, state.store),), False, state.log.configuration.resource), reason)
    first = state.log.last_index + 1
    state.log.append((Entry(first, term, votes), Entry(first + 1, term, ForceQuorum(epoch, reason))))
    out.fact(FactKind.LEADER_ELECTED, reason, term=term)
