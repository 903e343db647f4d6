"""A model of quorum as hosts fail and return, built on the vote rules in `model/cluster/votes.py`.

Changes to the voter set come from `next_vote_change`, and `Configuration.is_quorum` decides quorum. The model has no
clock and no randomness: the caller decides when the leader detects a failure. A partition is treated as the failure of
the losing side (see `cut`).
"""

import copy
from collections.abc import Callable, Collection

from model.cluster.properties import Properties
from model.cluster.vocabulary import NO_NODE, NodeId, StoreId
from model.cluster.votes import Configuration, Electorate, Voter, keeps_vote, lowest_priority, next_vote_change

MAX_STEPS = 200  # each vote changes at most a few times; more steps mean an endless loop


def _voter(node: int) -> Voter:
    return Voter(NodeId(node), StoreId(node))


def _ignore(_: str) -> None:
    """Discard the reason for a change to the voter set."""


class Membership:
    """The hosts, votes and leader of one cluster. `leader` is NO_NODE while there is no quorum.

    `weightless` lists the hosts whose NodeWeight is 0, and `away` those outside the preferred site. Whenever the voter
    set changes, `on_change` is called with the reason.
    """

    def __init__(
        self,
        hosts: int,
        witness: bool,
        properties: Properties,
        leader: int = 1,
        weightless: Collection[int] = (),
        on_change: Callable[[str], None] = _ignore,
        away: Collection[int] = (),
    ) -> None:
        nodes = [NodeId(node) for node in range(1, hosts + 1)]
        self.on_change = on_change
        self._weightless = frozenset(map(NodeId, weightless))
        self._away = frozenset(away)
        self._witness = witness
        self._properties = properties
        self._all = frozenset(nodes)
        self.up = set(nodes)
        self._reaching = set(nodes)
        self._believed_up = set(nodes)
        """Hosts that the leader believes to be up."""
        self._stale: set[NodeId] = set()
        """Hosts whose log is missing committed entries."""
        self.leader = NodeId(leader)
        voters = tuple(_voter(node) for node in nodes if node not in self._weightless)
        self.configuration = Configuration(voters, witness and (len(voters) % 2 == 0 or not properties.dynamic_witness))
        self._settle()

    def resume(self, up: set[NodeId], voters: set[NodeId], leader: NodeId, *, witness_votes: bool) -> None:
        """Continue from the observed state of a cluster. `leader` is NO_NODE if it has none."""
        self.up, self._believed_up, self._stale = set(up), set(up), set(self._all - up)
        self.configuration = Configuration(tuple(map(_voter, sorted(voters))), self._witness and witness_votes)
        self.leader = leader if leader in up and self.has_quorum else self._candidate(set())

    def clone(self, on_change: Callable[[str], None] = _ignore) -> Membership:
        """Return an independent copy that reports changes to the voter set to `on_change`."""
        clone = copy.copy(self)
        clone.up, clone._reaching, clone._believed_up, clone._stale = map(
            set, (self.up, self._reaching, self._believed_up, self._stale)
        )
        clone.on_change = on_change
        return clone

    def is_up(self, voter: Voter) -> bool:
        """Return True if the voter's host is up. In this model, a host never loses its stored state."""
        return voter.node in self.up

    def _is_quorum(self, configuration: Configuration) -> bool:
        return configuration.is_quorum(self.is_up, witness=bool(self.up & self._reaching))

    @property
    def has_quorum(self) -> bool:
        """True if the available votes form a quorum of the current configuration."""
        return self._is_quorum(self.configuration)

    def _candidate(self, waiting: set[NodeId]) -> NodeId:
        """Return the node that would win an election, or NO_NODE.

        A node with a stale log can win only if it first acquires the witness and reads the witness's log. Nodes in
        `waiting` campaign before nodes that have just started; ties go to the lowest id.
        """
        configuration = self.configuration
        if not self.has_quorum:
            return NO_NODE
        eligible = self.up - self._stale
        if not configuration.is_quorum(self.is_up, witness=False) or not eligible:
            eligible = self.up & self._reaching if configuration.witness else set()
        return min(eligible, key=lambda node: (node not in waiting, node), default=NO_NODE)

    def fail(self, node: NodeId) -> None:
        """Mark a host as down. The leader does not detect this until `notice` is called."""
        self.up.discard(node)
        self._update_leader(node)

    def reach(self, nodes: set[NodeId]) -> None:
        """Set which hosts can reach the array, and can therefore reach the disk witness."""
        self._reaching = set(nodes)
        self._update_leader(NO_NODE)

    def _update_leader(self, gone: NodeId) -> None:
        if self.leader == NO_NODE:
            return
        if not self.has_quorum:
            self.leader = NO_NODE
        elif self.leader == gone:
            self.leader = self._candidate(set())

    def cut(self, side: set[NodeId]) -> set[NodeId]:
        """Partition `side` from the other hosts. Return the side that keeps quorum, or an empty set.

        The leader defends the witness, so the other side wins it only if the leader's side has lost quorum.
        """
        here = side if self.leader in side else self.up - side
        before = set(self.up)
        for survivors in (here, self.up - here):
            self.up = set(survivors)
            if survivors and self.has_quorum:
                self._update_leader(self.leader if self.leader not in survivors else NO_NODE)
                if self.leader != NO_NODE:
                    return survivors
        self.up, self.leader = before, NO_NODE
        return set()

    def notice(self, *nodes: NodeId) -> None:
        """Let the leader detect that these hosts have failed or returned, and adjust the voter set."""
        if self.leader == NO_NODE:
            return
        for node in nodes:
            if node in self.up:
                self._believed_up.add(node)
                self._stale.discard(node)
            else:
                self._believed_up.discard(node)
                self._stale.add(node)
        self._settle()

    def restore(self, node: NodeId) -> None:
        """Mark a host as up. Call `notice` next if the cluster has quorum, otherwise `try_form`."""
        self.up.add(node)

    def try_form(self, waiting: set[NodeId]) -> bool:
        """Form the cluster if possible, and return True if it formed. `waiting` lists the hosts already up."""
        if self.leader != NO_NODE:
            return False
        self.leader = self._candidate(waiting)
        if self.leader == NO_NODE:
            return False
        self._believed_up = set(self.up)
        self._stale = set(self._all - self.up)
        self._settle()
        return True

    def settle(self) -> None:
        """Apply every pending change to the voter set that can be committed."""
        if self.leader != NO_NODE:
            self._settle()

    def _settle(self) -> None:
        for _ in range(MAX_STEPS):
            step = next_vote_change(self.configuration, self._electorate())
            # A leader commits a new configuration only after a quorum of its voters has replied (decision 0009).
            if step is None or not self._is_quorum(step.configuration):
                return
            self.configuration = step.configuration
            self.on_change(step.reason)
        raise AssertionError(f"votes did not converge: {self.configuration}")

    def _electorate(self) -> Electorate:
        usable = self._witness and self.leader in self._reaching
        kept = {v.node for v in self.configuration.voters if usable and keeps_vote(self.configuration, v)}
        if not self._properties.last_node_keeps_disk_witness:
            kept = set()
        entitled = tuple(_voter(node) for node in sorted((self._believed_up | kept) - self._weightless))
        lower_priority = NodeId(self._properties.lower_quorum_priority_node_id)
        if not (lower_priority or self._properties.dynamic_witness):
            lower_priority = min(self._believed_up, default=NO_NODE)
        elif not lower_priority:
            away = [voter for voter in entitled if voter.node in self._away and voter.node != self.leader]
            lower_priority = lowest_priority(away, self.configuration)
        return Electorate(
            leader=self.leader,
            entitled=entitled,
            ready=tuple(voter for voter in entitled if voter.node in self.up),
            leader_leaves=False,
            witness_configured=self._witness,
            witness_usable=usable,
            witness_ready=usable,
            witness_pending=False,
            dynamic_quorum=self._properties.dynamic_quorum,
            dynamic_witness=self._properties.dynamic_witness,
            lower_priority=lower_priority,
            weightless=tuple(sorted(self._weightless)),
        )
