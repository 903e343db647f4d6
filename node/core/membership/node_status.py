"""Which nodes are there, as this node hears it: under which incarnation, whether they leave, whether they see the
array.

Reads heartbeats, and remembers what this node knows of itself; decides nothing.
"""

from __future__ import annotations

from collections.abc import Container

from model.cluster.vocabulary import Incarnation, Instant, NodeId, StoreId
from model.cluster.votes import Voter
from node.core.database.database import Database, Group, Member
from node.core.raft.state import RaftState

from .heartbeats import NEVER, Heartbeats


class NodeStatus:
    """The nodes as they are heard now; of this one, what it knows itself."""

    __slots__ = ("_beats", "_incarnation", "_me", "_state", "ignores", "leaving", "redirected", "storage", "unlinked")

    def __init__(self, me: NodeId, incarnation: Incarnation, state: RaftState, beats: Heartbeats) -> None:
        self._me = me
        self._incarnation = incarnation
        self._state = state
        self._beats = beats
        self.storage: tuple[bool, Instant] = (False, NEVER)  # of this node: whether a path is up, and since when
        self.redirected = False
        """This node reaches shared volumes through another one, or is about to."""
        self.leaving = False
        self.ignores = False
        self.unlinked: dict[str, Instant] = {}  # of this node: networks of VMs to which its cable is out, since when

    def alive(self, node: NodeId) -> tuple[Incarnation, StoreId] | None:
        """The life under which a node is heard now."""
        if node == self._me:
            return self._incarnation, self._state.store
        peer = self._beats.peers.get(node)
        if peer is None or peer.unreachable or peer.beat is None:
            return None
        return peer.incarnation, peer.store

    def is_present(self, voter: Voter) -> bool:
        """Return True if the voter's node is this node or is reachable, and still has the store that votes."""
        alive = self.alive(voter.node)
        return alive is not None and alive[1] == voter.store

    def lives_on(self, member: Member) -> bool:
        """Whether a member still lives the life under which it is up."""
        if member.id == self._me:
            return member.up and member.incarnation == self._incarnation
        peer = self._beats.peers.get(member.id)
        return member.up and peer is not None and not peer.unreachable and peer.incarnation == member.incarnation

    def is_leaving(self, node: NodeId) -> bool:
        """Whether a node was asked to stop."""
        if node == self._me:
            return self.leaving
        peer = self._beats.peers.get(node)
        return peer is not None and peer.beat is not None and peer.beat.leaving

    @property
    def ignored(self) -> bool:
        """Whether a node that is heard was started to ignore persistent state, and has not joined yet."""
        peers = self._beats.peers.values()
        return self.ignores or any(p.beat is not None and p.beat.ignores and not p.unreachable for p in peers)

    def eligible_nodes(self, database: Database, without: set[NodeId]) -> dict[NodeId, int]:
        """Nodes that may take a group now, with how many they have."""
        able: dict[NodeId, int] = {}
        for member in database.members.values():
            if member.id not in without and self._takes_groups(member) and self.storage_of(member.id)[0]:
                able[member.id] = database.group_index.running.get(member.id, 0)
        return able

    def _takes_groups(self, member: Member) -> bool:
        """Whether a member may be given groups, if it sees the array."""
        return not self._exclusion(member)

    def _exclusion(self, member: Member) -> str:
        """Return the state that excludes a member from placement, or "". Paths to the array are not considered."""
        if member.outside:
            return "is not in the cluster"
        if member.quarantined:
            return "is quarantined"
        if not self.lives_on(member):
            return "is isolated" if member.isolated else "is down"
        if member.paused:
            return "is paused"
        return "is being stopped" if self.is_leaving(member.id) else ""

    def unavailable_nodes(self, database: Database, able: Container[NodeId]) -> dict[NodeId, str]:
        """Return the state, such as "is paused", of each node that is not in `able`, a result of `eligible_nodes`."""
        return {
            member.id: self._exclusion(member)
            or ("is down" if self.storage_of(member.id)[0] else "has no path to the array")
            for member in database.members.values()
            if member.id not in able
        }

    def unlinked_networks(self) -> dict[NodeId, tuple[str, ...]]:
        """Return the VM networks without a link, for each node that has any."""
        found = {peer.id: tuple(peer.unlinked) for peer in self._beats.peers.values() if peer.unlinked}
        if self.unlinked:
            found[self._me] = tuple(self.unlinked)
        return found

    def without_array(self, database: Database, group: Group, since: Instant) -> dict[NodeId, Instant | None]:
        """The nodes that may be given a group, if none of them has seen the array without a break from then on.

        Each with the instant from which it sees it again, None where it does not. Empty where one has seen it all the
        time, and where there is no such node.
        """
        found: dict[NodeId, Instant | None] = {}
        for member in database.members.values():
            if group.definition.may_run_on(member.id) and self._takes_groups(member):
                sees, at = self.storage_of(member.id)
                if sees and at <= since:
                    return {}
                found[member.id] = at if sees else None
        return found

    def array_away(self, database: Database) -> bool:
        """Whether there are nodes that take groups, and none of them sees the array."""
        able = [member.id for member in database.members.values() if self._takes_groups(member)]
        return bool(able) and not any(self.storage_of(node)[0] for node in able)

    def array_seen(self, database: Database, since: Instant) -> bool:
        """Whether another node has seen the array without a break from then on, as far as it is heard."""
        others = [member for member in database.members.values() if member.id != self._me and self.lives_on(member)]
        return any(sees and at <= since for sees, at in (self.storage_of(member.id) for member in others))

    def unlinked_since(self, node: NodeId, network: str) -> Instant | None:
        """Since when a node's cable to a network of VMs is out, as far as it is heard; None where it is not."""
        if node == self._me:
            return self.unlinked.get(network)
        peer = self._beats.peers.get(node)
        return None if peer is None else peer.unlinked.get(network)

    def storage_of(self, node: NodeId) -> tuple[bool, Instant]:
        """Whether a node sees the array, and since when."""
        if node == self._me:
            return self.storage
        peer = self._beats.peers[node]
        return peer.storage, peer.storage_since

    def redirected_of(self, node: NodeId) -> bool:
        """Whether a node reaches shared volumes through another one, or is about to."""
        if node == self._me:
            return self.redirected
        beat = self._beats.peers[node].beat
        return beat is not None and beat.redirected

    def disk_of(self, group: Group) -> tuple[bool, Instant]:
        """Whether the owner of a group sees its disk, and since when; a volume by way of another node as well."""
        storage, since = self.storage_of(group.owner)
        return storage or (group.definition.extent is not None and self.redirected_of(group.owner)), since
