"""The leader's plan for Cluster Group and Available Storage (decision 0081).

The witness must stay with the leader, because arbitration comes before quorum. A new leader therefore takes Cluster
Group, and a move of the group is a transfer of leadership: the leader commits `moving_to`, and then hands over.
"""

from collections.abc import Container
from typing import Final

from model.cluster.core_groups import WITNESS, CoreGroups, CoreResource
from model.cluster.definition import WitnessResource
from model.cluster.properties import RELOGIN_US
from model.cluster.settings import CLUSTER_ADDRESS, CLUSTER_NAME
from model.cluster.vocabulary import NO_NODE, DrainStatus, Instant, NodeId, ResourceState
from model.values import replace
from node.core.database.context import NodeContext
from node.core.database.database import Database, Member
from node.core.interface.commands import ChangeCoreGroups, Command
from node.core.membership.heartbeats import NEVER, Heartbeats
from node.core.membership.interfaces import Interfaces
from node.core.membership.node_status import NodeStatusTracker
from node.core.placement.core_owners import obstacle_to_leading, obstacle_to_owning
from node.core.quorum.witness import HoldState, Witness
from node.core.raft.state import RaftState

MIN_HANDOVERS: Final = 3
"""How often the leader asks the target to take over, at least. It asks once per heartbeat."""
HANDOVER_SHARE: Final = 0.3
"""The share of the detection time for which it keeps asking. Meanwhile it has no lease, so it must give up soon."""
MOVE_DETECTIONS: Final = 2
"""The detection periods in which the target must get a vote and catch up."""
RETRY_DETECTIONS: Final = 30
"""The detection periods after which an automatic move that has failed is tried again."""
FRESH_DELAYS: Final = 3
TAKEN_OFFLINE: Final = "an operator took it offline"


class CoreGroupPlanner:
    """Keeps the stored record of the core groups true, and decides when Cluster Group leaves this leader."""

    def __init__(
        self,
        context: NodeContext,
        *,
        state: RaftState,
        beats: Heartbeats,
        node_status: NodeStatusTracker,
        interfaces: Interfaces,
        first_witness: WitnessResource | None,
    ) -> None:
        self._first_witness = first_witness
        self._context = context
        self._me = context.me
        self._state = state
        self._beats = beats
        self._nodes = node_status
        self._interfaces = interfaces
        self._is_new_term = True
        self._witness_usable_at = NEVER
        self._without_link_since: Instant | None = None
        self._move: tuple[NodeId, Instant] | None = None  # the target of the present move, and its deadline
        self._handovers = 0
        self._retry_at = NEVER  # outlasts the term, which a failed move ends
        self._tried_drain = 0
        self.target_needs_vote = False
        """Whether the target of the present move had no vote, because it broke a tie."""

    def start(self) -> None:
        """Reset for a new term."""
        self._is_new_term = True
        self._witness_usable_at = NEVER
        self._without_link_since = None
        self._end_move()

    def _end_move(self) -> None:
        self._move = None
        self._handovers = 0
        self.target_needs_vote = False

    def plan(self, now: Instant, database: Database, witness: Witness | None, down: Container[NodeId]) -> list[Command]:
        """Return the command that updates the record, if it is out of date. `down` has the nodes that are leaving."""
        me = database.members.get(self._me)
        if not database.record.exists or me is None or me.outside or not self._nodes.is_alive(me):
            return []
        if self._handovers:
            return []  # a new entry would make the target lose its election
        core = database.core
        if self._is_new_term or core.owner != self._me:
            core = self._taken(core)
            self._is_new_term = False
        core = self._with_address_and_name(core, database)
        core = core.with_resource(self._witness(now, core.resource(WITNESS), database, witness))
        core = (
            self._with_move(now, core, database) if core.moving_to else self._with_automatic_move(now, core, database)
        )
        core = self._with_storage_owner(core, database, down)
        return [] if core == database.core else [ChangeCoreGroups(core)]

    def _taken(self, core: CoreGroups) -> CoreGroups:
        """Return the record once this node has been elected."""
        name = self._context.out.name
        if core.owner == self._me:
            return self._stayed(core, "did not win the election") if core.moving_to else core
        if core.moving_to == self._me:
            reason = core.reason
        elif core.owner == NO_NODE:
            reason = f"{name(self._me)} is the cluster's first leader"
        else:
            reason = f"{name(self._me)} was elected leader after {name(core.owner)}"
        taken = replace(core, owner=self._me, moving_to=NO_NODE, reason=reason)
        witness = taken.resource(WITNESS)
        if witness.state is ResourceState.FAILED and not witness.failing:
            return taken.with_resource(witness.in_state(ResourceState.ONLINE_PENDING, "its new owner tries it"))
        return taken

    def _stayed(self, core: CoreGroups, why: str) -> CoreGroups:
        target = self._context.out.name(core.moving_to)
        return replace(core, moving_to=NO_NODE, reason=f"the move to {target} failed: that node {why}")

    # Resources

    def _with_address_and_name(self, core: CoreGroups, database: Database) -> CoreGroups:
        problem = self._interfaces.problem_on(database.settings.client_bus)
        address = _followed(core.resource(CLUSTER_ADDRESS), ResourceState.FAILED, problem.reason if problem else "")
        lacks_address = "" if address.state is ResourceState.ONLINE else f"{CLUSTER_ADDRESS} is not online"
        name = _followed(core.resource(CLUSTER_NAME), ResourceState.OFFLINE, lacks_address)
        return core.with_resource(address).with_resource(name)

    def _witness(self, now: Instant, stored: CoreResource, database: Database, witness: Witness | None) -> CoreResource:
        """Return the record of the witness. `witness` is None unless the voter set names the configured witness."""
        if database.witness is None:
            return stored
        if database.core.witness_is_stopped:
            self._witness_usable_at = NEVER
            if self._state.log.configuration.named_witness(self._first_witness) is not None:
                return stored  # the voter set has not let go of it yet
            if stored.failing:
                return replace(stored, failing=False).in_state(ResourceState.ONLINE_PENDING, "it is being restarted")
            return stored.in_state(ResourceState.OFFLINE, TAKEN_OFFLINE)
        if witness is None or witness.given:
            return stored
        if witness.usable(now):
            self._witness_usable_at = now
            return stored.in_state(ResourceState.ONLINE, "its owner holds it")
        was_usable = now - self._witness_usable_at < self._context.timing.detection
        if was_usable and witness.hold is not HoldState.NONE:
            return stored  # a busy array must not make the state flap
        if witness.pending and stored.state is not ResourceState.FAILED:
            return stored.in_state(ResourceState.ONLINE_PENDING, "its owner is arbitrating for it")
        return stored.in_state(ResourceState.FAILED, "its owner cannot reach it or acquire it")

    # Moves

    def _obstacle(self, member: Member, database: Database) -> str:
        voters = self._state.log.configuration
        return obstacle_to_leading(member, database, voters, self._context.settings.now, self._nodes)

    def _votes(self, member: Member) -> bool:
        return self._state.log.configuration.has(member.id, member.store)

    def _with_move(self, now: Instant, core: CoreGroups, database: Database) -> CoreGroups:
        """Follow a committed move, and cancel it if its target cannot take over."""
        target = database.members.get(core.moving_to)
        if target is None:
            self._end_move()
            return self._stayed(core, "was removed")
        if self._move is None or self._move[0] != target.id:
            self._move = (target.id, Instant(now + MOVE_DETECTIONS * self._context.timing.detection))
            self.target_needs_vote = not self._votes(target)
        why = self._obstacle(target, database) or ("did not take over in time" if now >= self._move[1] else "")
        if not why:
            return core
        self._end_move()
        return self._stayed(core, why)

    def take_handover(self, now: Instant) -> NodeId:
        """Return the node that this leader must now ask to take over, or NO_NODE. Call this once per heartbeat."""
        state, database = self._state, self._context.database()
        target = database.members.get(database.core.moving_to)
        if target is None or self._move is None or self._move[0] != target.id:
            return NO_NODE
        if not self._handovers:
            is_quiet = state.commit == state.log.last_index and len(state.log.quorums) == 1
            can_lead = self._votes(target) or not state.log.configuration.voters
            if not (is_quiet and can_lead and self._is_fresh(now, target)):
                return NO_NODE
        elif self._handovers >= self._max_handovers():
            self._handovers = 0
            self._move = (target.id, now)  # which makes the next plan cancel the move
            return NO_NODE
        self._handovers += 1
        return target.id

    def _max_handovers(self) -> int:
        """Return how often to ask. A cluster that tolerates slow nodes must also tolerate a slow successor."""
        timing = self._context.timing
        return max(MIN_HANDOVERS, int(HANDOVER_SHARE * timing.shortest_detection / timing.delay))

    def _is_fresh(self, now: Instant, member: Member) -> bool:
        peer = self._beats.peers.get(member.id)
        return peer is not None and now - peer.last_seen < FRESH_DELAYS * self._context.timing.delay

    def _has_client_link(self, member: Member) -> bool:
        beat = self._beats.peers[member.id].beat
        return beat is not None and not beat.lacks_client_link

    def _has_lost_witness_disk(self, now: Instant, core: CoreGroups, database: Database) -> bool:
        """Return True if the disk witness has failed, and this node has had no path to the array for a while."""
        has_storage, since = self._nodes.storage_of(self._me)
        if has_storage or not database.uses_witness or database.witness_lun is None:
            return False
        return core.resource(WITNESS).state is ResourceState.FAILED and now - since >= self._storage_wait_us()

    def _has_kept_storage(self, now: Instant, member: Member) -> bool:
        """Return True unless the member may be late to notice a dead array, or merely the first to log in again."""
        _, lost_at = self._nodes.storage_of(self._me)
        _, since = self._nodes.storage_of(member.id)
        return self._nodes.last_reached(member.id) > lost_at and now - since >= self._storage_wait_us()

    def _storage_wait_us(self) -> int:
        """Return a time in which this node logs in again or else loses its VMs, whose failover an election delays."""
        timing = self._context.timing
        return RELOGIN_US + timing.path_grace + 2 * timing.detection

    def _with_automatic_move(self, now: Instant, core: CoreGroups, database: Database) -> CoreGroups:
        """Begin a move if this node has been drained, or has lost the witness disk or the network of the address."""
        self._end_move()
        me, detection = database.members[self._me], self._context.timing.detection
        if not (core.resource(CLUSTER_ADDRESS).wanted and self._interfaces.lacks_client_link):
            self._without_link_since = None
        elif self._without_link_since is None:
            self._without_link_since = now
        is_drained = me.paused and me.drain in (DrainStatus.COMPLETED, DrainStatus.FAILED)
        has_lost_witness = self._has_lost_witness_disk(now, core, database)
        if not (is_drained or has_lost_witness) and self._without_link_since is None:
            self._retry_at = NEVER
            return core
        # The wait tells a lost link from a partition, in which the owner of the witness must keep it.
        has_lost_link = self._without_link_since is not None and now - self._without_link_since >= 2 * detection
        has_just_tried = now < self._retry_at and me.drains == self._tried_drain
        if not (is_drained or has_lost_link or has_lost_witness) or has_just_tried:
            return core
        others = (member for member in database.members.values() if member.id != self._me)
        able = [member for member in others if not self._obstacle(member, database)]
        targets = [member for member in able if self._has_client_link(member)] or (able if is_drained else [])
        if is_drained:
            reason = f"{me.name} was drained"
        elif has_lost_link:
            reason = f"{CLUSTER_ADDRESS} failed on {me.name}"
        else:
            reason = f"{me.name} has no path to the witness disk"
            targets = [member for member in targets if self._has_kept_storage(now, member)]
        if not targets:
            return core
        self._retry_at = Instant(now + RETRY_DETECTIONS * detection)
        self._tried_drain = me.drains
        return replace(core, moving_to=max(targets, key=self._votes).id, reason=reason)

    def _with_storage_owner(self, core: CoreGroups, database: Database, down: Container[NodeId]) -> CoreGroups:
        """Give Available Storage another owner if its present one is down or drained."""
        owner = database.members.get(core.storage_owner)
        if owner is None:
            reason = "the cluster was formed"
        elif owner.id in down or not owner.up or owner.isolated or owner.outside:
            reason = f"{owner.name} left the cluster"
        elif owner.paused and owner.drain is not DrainStatus.NOT_INITIATED:
            reason = f"{owner.name} was drained"
        else:
            return core
        able = [member.id for member in database.members.values() if not obstacle_to_owning(member, self._nodes)]
        target = able[0] if able and self._me not in able else self._me
        is_still_there = owner is not None and self._nodes.is_alive(owner) and not owner.outside
        if target == core.storage_owner or (is_still_there and not able):
            return core
        return replace(core, storage_owner=target, storage_reason=reason)


def _followed(resource: CoreResource, down: ResourceState, problem: str) -> CoreResource:
    """Return the next record of the address or the name. With a `problem`, its state is `down`."""
    if resource.failing:
        return replace(resource, failing=False)  # it stays Failed for one entry, so that its dependent goes offline
    if not resource.wanted:
        return resource.in_state(ResourceState.OFFLINE, TAKEN_OFFLINE)
    if problem:
        return resource.in_state(down, problem)
    return resource.in_state(ResourceState.ONLINE, "its owner brought it online")
