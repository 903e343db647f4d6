"""How a node leaves the cluster, which ends the current incarnation of its service.

A graceful exit waits until the node's groups have moved and its vote is no longer needed. The exit is immediate if
quorum is lost or the cluster has removed the node. Once `ended` is set, the core ignores all events.
"""

from collections.abc import Callable, Collection

from model.cluster.force_epochs import epoch_of, format_epoch
from model.cluster.move_types import longest_quick_move_us
from model.cluster.vocabulary import NO_NODE, Instant, NodeId
from model.cluster.votes import Voter, needs_witness
from model.history.fact_codes import FactCode
from model.history.facts import FactKind
from model.reply_codes import ReplyNote

from .database.context import NodeContext
from .database.replica import Replica
from .interface.effects import EndProcess, Reply, RestartService
from .interface.messages import TimeoutNow
from .leader.evacuation import Evacuation
from .leader.planner import Planner
from .membership.node_status import NodeStatusTracker
from .owner.groups import Groups
from .quorum.lease import QuorumLease
from .raft.replication import Replication
from .raft.state import RaftState


class Leaving:
    """The state of this node's exit from the cluster."""

    def __init__(
        self,
        context: NodeContext,
        *,
        state: RaftState,
        replication: Replication,
        replica: Replica,
        nodes: NodeStatusTracker,
        groups: Groups,
        quorum: QuorumLease,
        planner: Planner,
        why_groups_stay: Callable[[], str],
        can_leave: Callable[[Collection[str]], bool],
    ) -> None:
        self._timing = context.timing
        self._me = context.me
        self._state = state
        self._replication = replication
        self._replica = replica
        self._nodes = nodes
        self._groups = groups
        self._quorum = quorum
        self._planner = planner
        self._settings = context.settings
        self._out = context.out
        self._restart: str | None = None
        self._until = Instant(0)
        self._stuck_since: Instant | None = None
        self.ticket: int | None = None  # the ticket of the pending stop request
        self.ended = False
        self._cause = "an operator stopped it"
        self._code = FactCode.SERVICE_ONLY
        self.host = False  # the host is shutting down, so the node leaves regardless of what happens to its VMs
        self.alone = False  # the node leaves without the cluster's agreement
        self._why_groups_stay = why_groups_stay
        self._can_leave = can_leave  # whether another node could take any of its groups, apart from those given
        self._evacuation = Evacuation(Instant(0), ())

    @property
    def requested(self) -> bool:
        """Whether an operator has asked this node to stop."""
        return self.ticket is not None

    def _stays(self, voter: Voter) -> bool:
        """Return True if a voter is present and is not leaving too."""
        leaving = self.requested if voter.node == self._me else self._nodes.is_leaving(voter.node)
        return self._nodes.is_present(voter) and not leaving

    def refusal(self, node: NodeId) -> str | None:
        """Return why `node` must not be stopped gracefully now, or None."""

        def remains(voter: Voter) -> bool:
            return voter.node != node and self._stays(voter)

        if not any(m.up and remains(Voter(m.id, m.store)) for m in self._replica.database.members.values()):
            return (
                f"{self._out.name(node)} is the last running node; stop the whole cluster with `hvc down` (status 5925)"
            )
        configuration = self._state.log.configuration
        # Only the leader knows the witness's state. It checks again before a follower that shuts down is removed.
        witness = not self._state.leads or self._planner.witness_is_available(self._out.now)
        if self._settings.now.dynamic_quorum or configuration.is_quorum(remains, witness=witness):
            return None
        left = configuration.count(remains, witness=witness)
        remedy = "restore the witness" if configuration.witness and not witness else "start another node"
        return (
            f"stopping {self._out.name(node)} would leave only {left} of the {configuration.quorum} votes "
            f"needed; {remedy} first (status 5925)"
        )

    def begin(self, now: Instant, ticket: int) -> None:
        """Start a graceful stop that the leader has approved."""
        self._request(now, ticket)
        own = [group.definition for group in self._replica.database.owned_by(self._me)]
        self._until = Instant(now + self._timing.request_timeout + longest_quick_move_us(own, self._timing.scale))
        self._out.fact(FactKind.NODE_LEAVING, "an operator is stopping it; its groups will move first", node=self._me)

    def shut_down(self, now: Instant, ticket: int, limit_us: int, *, service_only: bool) -> None:
        """Start leaving for a host shutdown. If the cluster needs this node's vote, only take the VMs offline.

        With `service_only`, the whole cluster stops or has no quorum, so no other node can take the VMs.
        """
        refusal = "the cluster is stopping" if service_only else self.refusal(self._me)
        self.host = True
        if not service_only:
            self._cause = "its host is shutting down"
            self._code = FactCode.HOST_SHUTDOWN
        self._request(now, ticket)
        self._until = Instant(now + limit_us)
        drained = self._settings.now.drain_on_shutdown
        how = "its VMs will be migrated first" if drained else "its VMs will be saved and moved"
        reason = how if refusal is None else f"its VMs will be taken offline: {refusal}"
        self._out.fact(FactKind.NODE_LEAVING, f"{self._cause}; {reason}", node=self._me)
        self.alone = refusal is not None

    def _request(self, now: Instant, ticket: int) -> None:
        self.ticket = ticket
        self._stuck_since = None
        self._evacuation = Evacuation(now, self._replica.database.owned_by(self._me))

    def give_up(self, now: Instant) -> bool:
        """Abort the stop if it timed out, is stuck, or would now break quorum. Return True if it was aborted.

        A host shutdown is never aborted: the node leaves without the cluster's agreement instead.
        """
        if self.ticket is None:
            return False
        refusal = self.refusal(self._me) if self._state.leads and not self.host else None
        if refusal is not None:
            self._stay("quorum", refusal, ReplyNote.NODE_NEEDED)
            return True
        stuck = self._is_stuck(now)
        if now < self._until and not stuck:
            return False
        if self.host:
            self.alone = True
            return False
        left = ", ".join(group.name for group in self._replica.database.owned_by(self._me) if group.runs)
        obstacles = self._why_groups_stay() if left else ""
        why = f": {obstacles}" if obstacles else ""
        late = (
            f"the stop timed out while moving {left}" if left else "the stop timed out: its vote is needed for quorum"
        )
        reason = f"{left} could not move" if stuck else late
        self._stay("refused" if stuck else "timeout", f"{reason}{why}; {self._out.name(self._me)} stays in the cluster")
        return True

    def _is_stuck(self, now: Instant) -> bool:
        """Return True if none of the remaining groups has been able to move for a full detection period."""
        own = self._replica.database.owned_by(self._me)
        staying = {group.name for group in own if self._evacuation.has_left_behind(group)}
        if not self._groups.runs or self._can_leave(staying):
            self._stuck_since = None
        elif self._stuck_since is None:
            self._stuck_since = now
        return self._stuck_since is not None and now - self._stuck_since >= self._timing.detection

    def _stay(self, code: str, why: str, *notes: str) -> None:
        assert self.ticket is not None, "no stop request is pending"
        self._out.add(Reply(self.ticket, False, code, why, notes=notes))
        self._out.fact(FactKind.REQUEST_DONE, why, node=self._me)
        self.ticket = None

    @property
    def leads_without_vote(self) -> bool:
        """Whether this leader must transfer leadership because its vote is to be removed.

        If no node has a vote (Disk Only), only an evicted leader must do so.
        """
        me = self._replica.database.members.get(self._me)
        if me is None:
            return False
        return not me.has_vote if self._state.log.configuration.voters else me.outside

    def successor_needs_witness(self) -> bool:
        """Return True if a successor would need the witness for quorum. This leader currently holds the witness."""
        return needs_witness(self._state.log.quorums, self._nodes.is_present)

    def successors(self, target: NodeId = NO_NODE) -> list[Voter]:
        """Return the nodes that could take over as leader: reachable voters, or all live members in Disk Only mode.

        This excludes nodes that are leaving or about to lose their vote, and nodes that would need the disk witness but
        cannot reach the array. If there is a `target`, it also excludes every other node.
        """
        state, members = self._state, self._replica.database.members
        voters = state.log.configuration.voters
        able = tuple(Voter(m.id, m.store) for m in members.values() if m.up)
        witness = self._planner.witness
        needs_disk = witness is not None and witness.has_copy and self.successor_needs_witness()
        return [
            voter
            for voter in voters or able
            if voter.node != self._me
            and target in (NO_NODE, voter.node)
            and self._stays(voter)
            and voter.node in members
            and (members[voter.node].has_vote if voters else not members[voter.node].outside)
            and (not needs_disk or self._nodes.storage_of(voter.node)[0])
        ]

    def hand_over(self, target: NodeId = NO_NODE) -> None:
        """Transfer leadership to the first successor that has the whole log."""
        state = self._state
        for voter in self.successors(target):
            if self._replication.match(voter.node, voter.store) == state.log.last_index:
                self._quorum.hand_over()
                self._out.send(voter.node, TimeoutNow(state.term))
                return

    def restart(self, reason: str) -> None:
        """Schedule a restart of the cluster service, which also kills its VMs."""
        self._restart = self._restart or reason

    def settle(self, now: Instant) -> None:
        """End or restart the service if the conditions for that are met."""
        if self._state.superseded and not self.ended:
            self._yield()
        if self.host and self._restart is not None and not self.ended:
            self.alone = True
            self._end()  # the host is going down, so do not restart
            return
        if self._replica.member and self._restart is None and not self.alone:
            return
        if self.requested and (self.alone or not self._replica.member):
            if self._vote_removal_pending and not self.alone:
                return
            if self._groups.runs:
                why = "its host is shutting down" if self.host else "this node has left the cluster"
                self._groups.stop_all(now, why, with_host=self.host)
            else:
                self._end()
        elif self._restart is None and self._replica.removed:
            reason = "the cluster removed it from membership; it will rejoin as a new incarnation"
            code = FactCode.NONE
            if self._replica.evicted:
                code = FactCode.NODE_EVICTED
                reason = "it was evicted and can rejoin only after an operator adds it"
            self._out.fact(FactKind.NODE_REMOVED, reason, runs=len(self._groups.runs), code=code)
            self._restart = "removed from membership"
        if self._restart is not None and not self.ended:
            self._out.add(RestartService(self._restart))
            self.ended = True

    @property
    def _vote_removal_pending(self) -> bool:
        """Whether this node still has a vote that is about to be removed.

        The other nodes may need the vote until then, for example in a two-node cluster.
        """
        state = self._state
        kept = self._planner.keeps_vote(Voter(self._me, state.store)) and state.log.configuration.witness
        return self._settings.now.dynamic_quorum and state.votes and not kept

    def _yield(self) -> None:
        """Restart the service because another partition has a higher force epoch, which overrides this node's state."""
        epoch = format_epoch(epoch_of(self._state.term))
        kind = FactKind.QUORUM_YIELDED if self._replica.member else FactKind.TERM_SEEN
        reason = (
            f"{self._state.superseded}; quorum was forced there, so this node joins that partition as a new incarnation"
        )
        self._out.fact(kind, reason, epoch=epoch, runs=len(self._groups.runs))
        self.restart(f"quorum was forced elsewhere: {self._state.superseded}")

    def _end(self) -> None:
        assert self.ticket is not None, "no stop request is pending"
        outcome = "its VMs were taken offline" if self.alone else "its groups were moved first"
        if self._me in self._out.bare_hosts:
            outcome = "it was idle, because this host is not in a cluster"
        self._out.fact(FactKind.SERVICE_STOPPED, f"{self._cause}; {outcome}", node=self._me, code=self._code)
        result = "has stopped" if self._me in self._out.bare_hosts else "has left the cluster"
        self._out.add(Reply(self.ticket, True, "ok", f"{self._out.name(self._me)} {result}"))
        self._out.add(EndProcess())
        self.ended = True
