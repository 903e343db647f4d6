"""Checks the pre-vote phase of elections. The votes that follow are checked in `raft`."""

from typing import TYPE_CHECKING

from model.cluster.vocabulary import NO_NODE, Instant, NodeId
from model.history.facts import Fact

from .exemptions import ExcusingWorld, Exemption
from .guarantees import saved_guarantee_us

if TYPE_CHECKING:
    from sim.world.interface import NodeProcess


class PreVoteChecker:
    """Checks when nodes grant pre-votes and when they challenge for the witness."""

    def __init__(self, world: ExcusingWorld) -> None:
        self._world = world
        self._violation = world.violation
        # when each incarnation started, on the node's own clock, and the guarantee that it found in its store
        self._began: dict[tuple[NodeId, int], tuple[Instant, int]] = {}
        self._requested: dict[tuple[NodeId, int], tuple[int, int]] = {}  # incarnation -> (term, time) of last pre-vote
        self._takes_over: dict[NodeId, int] = {}  # target of a leadership transfer -> term
        self._granted: dict[tuple[NodeId, NodeId], int] = {}  # (candidate, voter) -> term
        self._route_up_at: dict[tuple[NodeId, object], int] = {}  # (node, peer) -> time the route came up

    def started(self, machine: NodeProcess) -> None:
        self._began[machine.node, machine.run_id] = (machine.clock(), saved_guarantee_us(self._world, machine))

    def published(self, machine: NodeProcess) -> None:
        """Follow a shorter guarantee. A longer one after that does not prolong the wait that followed the start."""
        began, saved_us = self._began[machine.node, machine.run_id]
        self._began[machine.node, machine.run_id] = (began, min(saved_us, machine.timing.sticky))

    def requested(self, machine: NodeProcess, term: int, *, transfer: bool) -> None:
        """Record a pre-vote request, unless it was sent during witness arbitration.

        `transfer` is True if the leader asked the node to take over.
        """
        if transfer:
            self._takes_over[machine.node] = term
        if machine.core.election.parallel_pre_vote:
            return
        self._requested[machine.node, machine.run_id] = (term, self._world.now)

    def granted(self, machine: NodeProcess, candidate: NodeId, term: int) -> None:
        self._granted[candidate, machine.node] = term
        self._promised(machine, candidate, transfer=self._takes_over.get(candidate) == term)

    def abstained(self, machine: NodeProcess, candidate: NodeId, term: int) -> None:
        """Record an abstention, which means that the candidate need not wait for this node's pre-vote."""
        self._granted[candidate, machine.node] = term

    def _promised(self, machine: NodeProcess, candidate: NodeId, *, transfer: bool) -> None:
        """Check that a node grants no pre-vote while a leader's lease may rely on the node to refuse.

        A leadership transfer is exempt, because the leader has given up its lease.
        """
        core, now = machine.core, machine.clock()
        leader, sticky = core.state.leader, machine.timing.sticky
        began, saved_us = self._began[machine.node, machine.run_id]
        has_just_started = now < began + min(saved_us, sticky)
        if has_just_started and not self._world.excuses(Exemption.PRE_VOTE_FOR_TRANSFER, when=transfer):
            raise self._violation(f"node {machine.node} granted node {candidate} a pre-vote right after it started")
        if core.state.leads and core.quorum.has_lease(now):
            raise self._violation(
                f"node {machine.node} leads with a valid lease but granted node {candidate} a pre-vote"
            )
        has_leader = leader not in (NO_NODE, candidate, machine.node) and core.reachable(leader)
        is_bound = has_leader and now - core.state.leader_contact_at < sticky
        if is_bound and not self._world.excuses(Exemption.PRE_VOTE_FOR_TRANSFER, when=transfer):
            raise self._violation(
                f"node {machine.node} can reach its leader, node {leader}, but granted node {candidate} a pre-vote"
            )

    def route_up(self, fact: Fact) -> None:
        self._route_up_at[fact.node, fact.get("peer")] = self._world.now

    def challenged(self, fact: Fact) -> None:
        """Check that a candidate challenges for the witness only after every reachable voter granted its pre-vote."""
        machine = self._world.machines[fact.node]
        core, request = machine.core, self._requested.get((machine.node, machine.run_id))
        if request is None or core.witness is None or not core.witness.arbitrating:
            return
        for voter in core.state.log.configuration.voters:
            known = self._route_up_at.get((fact.node, voter.node), 0) < request[1] and core.reachable(voter.node)
            if voter.node != fact.node and known and self._granted.get((fact.node, voter.node), 0) < request[0]:
                raise self._violation(
                    f"node {fact.node} challenges for the witness although node {voter.node}, which it can reach, "
                    f"has not granted its pre-vote of term {request[0]}"
                )
