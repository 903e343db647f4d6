"""VM compute resiliency on the leader: which lost nodes are isolated, and which are quarantined.

This module reads the applied database and node status, and returns commands for `planner` to propose. Every node
records, on its own clock, when its database first showed a node as isolated, quarantined or lost, so a new leader
continues from its own observations. A period can thus exceed its setting by the replication delay or, if the new
leader's service restarted during the period, by the time that had elapsed before the restart.

Sources: Microsoft's Failover Clustering blog, "Virtual Machine Compute Resiliency in Windows Server 2016"; Microsoft
Learn, Get-Cluster (the quarantine defaults). The limit on the number of quarantined nodes is our assumption, from
users' reports.
"""

from model.cluster.properties import resiliency_us
from model.cluster.vocabulary import Incarnation, Instant, NodeId
from model.history.fact_codes import ORDERLY_EXITS, FactCode
from model.history.facts import FactKind, times
from model.values import replace
from node.core.database.context import NodeContext
from node.core.database.database import Database, Group, Member
from node.core.interface.commands import (
    Command,
    ForgetLosses,
    NodeDown,
    NodeIsolated,
    NodeReturned,
    QuarantineNode,
    ReleaseNode,
)
from node.core.membership.heartbeats import Heartbeats
from node.core.membership.node_status import NodeStatusTracker

ALWAYS = 2
"""ResiliencyLevel AlwaysIsolate. At lower levels, a node is isolated only if another node can still reach it."""

QUARANTINED_SHARE = 4
"""At most one in four nodes (but at least one) may be quarantined at a time, so that the cluster keeps running."""


class Resiliency:
    """Tracks nodes that left unexpectedly. Only the counts in the database are persistent."""

    def __init__(self, context: NodeContext, *, node_status: NodeStatusTracker, beats: Heartbeats) -> None:
        self._me = context.me
        self._settings = context.settings
        self._timing = context.timing
        self._node_status = node_status
        self._beats = beats
        self._out = context.out
        self._back: dict[NodeId, Instant] = {}  # when each quarantined node became reachable again
        self._isolated: dict[NodeId, Instant] = {}
        self._quarantined: dict[NodeId, Instant] = {}
        self._losses: dict[NodeId, list[Instant]] = {}
        self._refused: dict[NodeId, Incarnation] = {}
        self._waited_for: dict[NodeId, NodeDown] = {}  # isolated members, each with the command that will remove it

    def observe(self, now: Instant, database: Database) -> None:
        """Record when nodes became isolated, quarantined or lost. Call this whenever the database changes."""
        nothing_noted = not (self._back or self._isolated or self._quarantined or self._losses)
        for member in database.members.values():
            if nothing_noted and not (member.isolated or member.quarantined or member.losses):
                continue
            if not member.quarantined:
                self._back.pop(member.id, None)
            for noted, holds in ((self._isolated, member.isolated), (self._quarantined, member.quarantined)):
                if not holds:
                    noted.pop(member.id, None)
                elif member.id not in noted:
                    noted[member.id] = now
                    if member.id == self._me and noted is self._quarantined:
                        reason = (
                            "this node left unexpectedly too often; it can rejoin when its quarantine ends or "
                            "is cleared"
                        )
                        self._out.fact(FactKind.QUARANTINED_HERE, reason, losses=member.losses)
            known = self._losses.get(member.id, [])
            if len(known) != member.losses:
                older = known[len(known) - member.losses :] if member.losses < len(known) else known
                self._losses[member.id] = [*older, *(now for _ in range(member.losses - len(older)))]

    # Leader only

    def settle(self, now: Instant, database: Database, down: dict[NodeId, NodeDown]) -> list[Command]:
        """Return the commands for nodes that were lost or have returned. Remove isolated nodes from `down`."""
        self.observe(now, database)
        commands: list[Command] = []
        self._waited_for = {}
        for member in database.members.values():
            if member.id in down:
                commands.extend(self._lost(now, database, member, down))
            elif member.id == self._me and member.quarantined:
                commands.append(ReleaseNode(member.id, "the node was elected leader"))
            elif member.quarantined and self._node_status.is_alive(member) and self._drains(now, database, member):
                if member.isolated:
                    commands.append(NodeReturned(member.id, member.incarnation))
            elif member.up and member.quarantined and self._node_status.is_alive(member):
                reason = f"{member.name} has returned but is quarantined"
                down[member.id] = NodeDown(
                    member.id, member.incarnation, reason, waited=member.isolated, code=FactCode.NODE_QUARANTINED
                )
            elif member.isolated and self._node_status.is_alive(member):
                commands.append(NodeReturned(member.id, member.incarnation))
        commands.extend(self._quarantine(now, database))
        return commands

    def _drains(self, now: Instant, database: Database, member: Member) -> bool:
        """Return True if a quarantined node that has returned still has VMs to migrate before it is removed."""
        others = self._node_status.eligible_nodes(database, {member.id})
        left = [group for group in database.owned_by(member.id) if group.runs]
        if not any(group.definition.may_run_on(node) for group in left for node in others):
            self._back.pop(member.id, None)
            return False
        return now - self._back.setdefault(member.id, now) < self._timing.pending

    def _lost(self, now: Instant, database: Database, member: Member, down: dict[NodeId, NodeDown]) -> list[Command]:
        command = down[member.id]
        if command.code in ORDERLY_EXITS:
            return []
        counts = self._settings.now.quarantine_threshold > 0 and not member.isolated and not member.outside
        command = down[member.id] = replace(command, sudden=counts, waited=member.isolated)
        if not self._may_wait(now, database, member):
            return []
        self._waited_for[member.id] = down.pop(member.id)
        return [] if member.isolated else [NodeIsolated(member.id, member.incarnation, command.reason)]

    def _may_wait(self, now: Instant, database: Database, member: Member) -> bool:
        """Return True if a lost member may still be running and one of its VMs is within its resiliency period."""
        if member.outside or self._node_status.alive(member.id) is not None or self._node_status.is_leaving(member.id):
            return False
        if not any(group.runs and self._left_us(now, group) > 0 for group in database.owned_by(member.id)):
            return False
        return member.isolated or self._settings.now.resiliency_level >= ALWAYS or self._reachable_by_peer(member)

    def _reachable_by_peer(self, member: Member) -> bool:
        """Return True if a reachable peer still receives the member's heartbeats, which means that it is alive.

        A peer also lists a dead member until it has missed that member itself, so only a later heartbeat counts.
        """
        last_known = 0
        lost = self._beats.peers.get(member.id)
        if lost is not None and lost.beat is not None and lost.incarnation == member.incarnation:
            last_known = max(lost.beat.sequence, lost.relayed)
        return any(
            heard.node == member.id and heard.incarnation == member.incarnation and heard.sequence > last_known
            for peer in self._beats.peers.values()
            if not peer.unreachable and peer.beat is not None
            for heard in peer.beat.hears
        )

    def _left_us(self, now: Instant, group: Group) -> int:
        """Return the time left in a group's resiliency period, or the full period if its owner is not yet isolated."""
        since = self._isolated.get(group.owner, now)
        return resiliency_us(self._settings.now, group.definition.resiliency_period_ms) - (now - since)

    def next_end_us(self, now: Instant, database: Database) -> int | None:
        """Return the time until the next resiliency period ends, or None if no group is unmonitored."""
        groups = (group for node in self._waited_for for group in database.owned_by(node))
        return min((self._left_us(now, group) for group in groups if self.unmonitored(now, group)), default=None)

    def skip(self, us: int) -> None:
        """Shorten the current resiliency periods by `us`. A simulation uses this to skip a wait in an idle cluster."""
        self._isolated = {node: Instant(since - us) for node, since in self._isolated.items()}

    @property
    def waited_for(self) -> dict[NodeId, NodeDown]:
        """The unreachable nodes that remain members, each with the command that will remove it."""
        return self._waited_for

    def unmonitored(self, now: Instant, group: Group) -> bool:
        """Return True if a group stays with its isolated owner."""
        return group.runs and group.owner in self._waited_for and self._left_us(now, group) > 0

    # Quarantine

    def _quarantine(self, now: Instant, database: Database) -> list[Command]:
        if not database.record.exists or not any(member.losses for member in database.members.values()):
            return []
        threshold = self._settings.now.quarantine_threshold
        commands: list[Command] = []
        members = {member.id: member for member in database.members.values() if not member.outside}
        inside = sum(1 for member in members.values() if member.quarantined)
        for member in members.values():
            if not member.losses:
                continue
            if member.quarantined:
                has_ended = now - self._quarantined.get(member.id, now) >= self._timing.quarantine
                if has_ended and member.id != self._me:
                    commands.append(ReleaseNode(member.id, "the quarantine period has ended"))
                continue
            counted = self._counted_losses(now, member)
            if counted < member.losses:
                commands.append(ForgetLosses(member.id, member.losses, counted))
            elif (
                threshold <= member.losses
                and member.id != self._me
                and inside < max(1, len(members) // QUARANTINED_SHARE)
                and len(members) > 1
            ):
                inside += 1
                reason = (
                    f"the node left unexpectedly {times(member.losses)} within "
                    f"{self._timing.quarantine_window / 1e6:g} s"
                )
                commands.append(QuarantineNode(member.id, member.losses, reason))
        return commands

    def _counted_losses(self, now: Instant, member: Member) -> int:
        """Return how many of a member's unexpected departures still count toward a quarantine."""
        threshold = self._settings.now.quarantine_threshold
        if not threshold:
            return 0
        recent = sum(now - at < self._timing.quarantine_window for at in self._losses.get(member.id, ()))
        if member.up and not member.isolated:  # it has been let back in, so an orderly stop must not be its last one
            return min(recent, threshold - 1)
        return recent

    def forget_losses(self, database: Database) -> list[Command]:
        """Return commands for a cluster that forms. No node knows how long ago the recorded departures were."""
        members = (member for member in database.members.values() if member.losses and not member.quarantined)
        return [ForgetLosses(member.id, member.losses, 0) for member in members]

    def refuses(self, member: Member, incarnation: Incarnation) -> bool:
        """Return True if a joining node is quarantined. The refusal is recorded once per incarnation."""
        if member.quarantined and self._refused.get(member.id) != incarnation:
            self._refused[member.id] = incarnation
            left_us = self._timing.quarantine - (self._out.now - self._quarantined.get(member.id, self._out.now))
            reason = f"{member.name} is quarantined for another {max(0, left_us) / 1e6:.1f} s"
            self._out.fact(FactKind.JOIN_REFUSED, reason, peer=member.id, incarnation=incarnation)
        return member.quarantined

    def votes(self, member: Member) -> bool:
        """Return True if a member may have a vote. An isolated or quarantined node may not, unless it is the leader."""
        return member.id == self._me or not (member.isolated or member.quarantined)
