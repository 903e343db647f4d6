"""Facts: the record of every state change, with a reason that an administrator can understand.

Programs read a fact's kind, its `code` and its other attributes, never its reason.

The cluster log, the event log, demos, benchmarks and invariant checkers are all derived from facts.
"""

from enum import Enum
from typing import Final, TypeAlias

from model.cluster.force_epochs import epoch_of, term_tag
from model.cluster.vocabulary import Instant, NodeId
from model.values import Value

FactValue: TypeAlias = "int | str"


class FactKind(Enum):
    """The kinds of fact. Each value is (component in the cluster log, Windows event id or 0, summary)."""

    SERVICE_STARTED = ("CS", 0, "the cluster service started")
    SERVICE_STOPPED = ("CS", 0, "the cluster service left the cluster and stopped")
    QUORUM_LOST = ("QUORUM", 1177, "the cluster service is stopping because quorum was lost")
    QUORUM_HELD = ("QUORUM", 0, "this node is in contact with a leader that has quorum")
    QUORUM_FORCED = ("QUORUM", 0, "an administrator forced quorum; this node's database is now authoritative")
    FORCED_ENDED = ("QUORUM", 0, "forced quorum has ended; the cluster needs a majority of the votes again")
    QUORUM_YIELDED = ("QUORUM", 5396, "the cluster service is stopping to yield to a partition with forced quorum")
    ROUTE_UP = ("IM", 0, "a route to a peer is up")
    ROUTE_DOWN = ("IM", 0, "a route to a peer is down")
    HEARTBEATS_MISSED = ("IM", 0, "a route to a peer is losing heartbeats")
    INTERFACE_UP = ("IM", 1125, "a network interface is up")
    INTERFACE_UNREACHABLE = ("IM", 1126, "a network interface is unreachable from another node")
    INTERFACE_FAILED = ("IM", 1127, "a network interface failed")
    NETWORK_UP = ("IM", 1128, "a cluster network is up")
    NETWORK_PARTITIONED = ("IM", 1129, "a cluster network is partitioned")
    NETWORK_DOWN = ("IM", 1130, "a cluster network is down")
    NODE_UNREACHABLE = ("NDP", 0, "a node is unreachable")
    PRE_VOTE_STARTED = ("CORE", 0, "this node started a pre-vote")
    ELECTION_STARTED = ("CORE", 0, "this node started an election")
    LEADER_ELECTED = ("CORE", 0, "this node was elected leader")
    LEADER_RESIGNED = ("CORE", 0, "this node stepped down as leader")
    TERM_SEEN = ("CORE", 0, "this node learned of a newer term")
    CLUSTER_CREATED = ("CLUSTER", 0, "a cluster was created")
    CLUSTER_DESTROYED = ("CLUSTER", 0, "the cluster was destroyed")
    CLUSTER_FORMED = ("CORE", 0, "the cluster formed")
    NODE_UP = ("CORE", 0, "a node became a member")
    NODE_DOWN = ("CORE", 1135, "a node was removed from membership")
    NODE_LOSS_SEEN = ("CORE", 1135, "this node learned that a node was removed from membership")
    MEMBER_MISSING = ("CORE", 1135, "a node is missing from the active membership as this node sees it")
    NODE_ISOLATED = ("CORE", 1673, "a node is isolated; failover of its VMs is delayed")
    NODE_RETURNED = ("CORE", 1680, "a node is no longer isolated")
    VMS_UNMONITORED = ("RCM", 1681, "VMs on an isolated node are unmonitored")
    VMS_MONITORED = ("RCM", 1682, "VMs are no longer unmonitored")
    NODE_EVICTED = ("CORE", 1011, "a node was evicted from the cluster")
    NODE_ADDED = ("CORE", 0, "a node was added to the cluster")
    NODE_QUARANTINED = ("CORE", 1672, "a node was quarantined after repeated failures")
    QUARANTINE_ENDED = ("CORE", 0, "a node is no longer quarantined")
    JOIN_REFUSED = ("CORE", 1675, "a quarantined node was not allowed to join")
    QUARANTINED_HERE = ("CORE", 1676, "this node is quarantined")
    NODE_REMOVED = ("CORE", 0, "this node was removed from membership; its cluster service is restarting")
    NODE_LEAVING = ("CORE", 0, "a node is being drained before it stops")
    VOTES_CHANGED = ("QUORUM", 0, "the quorum votes changed")
    PROPERTY_CHANGED = ("CLUSTER", 0, "a cluster property changed")
    QUORUM_CHANGED = ("QUORUM", 0, "the quorum configuration changed")
    SNAPSHOT_TAKEN = ("DM", 0, "a database snapshot was written")
    SNAPSHOT_INSTALLED = ("DM", 0, "the database was restored from a snapshot")
    WITNESS_CHALLENGED = ("RES", 0, "this node began arbitrating for the witness")
    WITNESS_HELD = ("RES", 0, "this node holds the witness and casts its vote")
    WITNESS_DEFENDED = ("RES", 0, "this node defended the witness against a challenger")
    WITNESS_LOST = ("RES", 1038, "the reservation on the witness was lost")
    WITNESS_REFUSED = ("RES", 0, "this node lost the arbitration for the witness (status 170)")
    WITNESS_NEWER = ("QUORUM", 1561, "this node cannot form a cluster: the witness records a newer database")
    WITNESS_CHECK_FAILED = ("RES", 1562, "a check of the file share witness failed")
    WITNESS_NOT_ONLINE = ("RES", 1563, "the file share witness cannot be brought online")
    WITNESS_NOT_WON = ("RES", 1564, "this node lost the arbitration for the file share witness")
    CLOUD_WITNESS_UNREACHABLE = ("RES", 1658, "the cloud witness is unreachable")
    CLOUD_WITNESS_BARRED = ("RES", 1659, "the cloud witness rejected the account name or key")
    WITNESS_MISSING = ("QUORUM", 1573, "this node cannot form a cluster: the witness is unreachable")
    WITNESS_OFFLINE = ("RCM", 1069, "the witness has failed and is offline")
    GROUP_ASSIGNED = ("RCM", 1641, "a group was assigned an owner")
    GROUP_WAITING = ("RCM", 0, "a group has no node to run on")
    GROUP_CONFLICT = ("RCM", 1639, "a group stays offline because starting it would break an affinity rule")
    GROUP_NOT_ONLINE = ("RCM", 1205, "a group cannot be brought online")
    GROUP_NOT_STARTED = ("RCM", 0, "a group is not started automatically")
    GROUP_MOVED_OFFLINE = ("RCM", 1641, "an offline group changed its owner")
    VM_START_FAILED = ("RES", 21502, "a VM failed to start")
    VM_RESOURCE_FAILED = ("RCM", 1069, "a VM resource failed to come online")
    VM_MOVE_FAILED = ("RES", 21502, "a VM cannot be migrated")
    GROUP_CHANGED = ("RCM", 0, "the settings of a group changed")
    RULE_CHANGED = ("RCM", 0, "an affinity rule has changed")
    GROUP_PREEMPTED = ("RCM", 1251, "a group was preempted by one of higher priority")
    GROUP_MOVING = ("RCM", 1641, "a planned move began")
    MIGRATION_STARTED = ("RCM", 0, "a live migration began")
    MIGRATION_PAUSED = ("RCM", 0, "a VM is paused for the final memory transfer")
    MIGRATION_HANDED = ("RCM", 0, "a paused VM is ready to be handed over")
    MIGRATION_RESUMED = ("RCM", 0, "a VM that was paused for migration resumed on its source node")
    MIGRATION_ENDED = ("RCM", 0, "a migration ended without a change of owner")
    MIGRATIONS_HUNG = ("RCM", 0, "the fault that hangs the live migrations from a node began or ended")
    MOVE_INCOMPLETE = ("RCM", 1155, "a pending move of a role did not complete")
    GROUP_REPORTED = ("RCM", 0, "an owner reported a group's state")
    GROUP_FAILED = ("RCM", 1254, "a group exceeded its failover threshold and stays failed")
    CORE_GROUP_MOVED = ("RCM", 1641, "a core group has a new owner")
    CORE_MOVE_CHANGED = ("RCM", 0, "a move of Cluster Group began or was given up")
    CORE_RESOURCE_CHANGED = ("RCM", 1637, "a core resource changed state")
    CORE_RESOURCE_FAILED = ("RCM", 1069, "a core resource failed")
    RESOURCE_FAILED = ("RCM", 1069, "a resource failed")
    ADDRESS_REFUSED = ("RES", 1223, "an IP Address cannot come online on a network that does not allow clients")
    RESOURCE_CHANGED = ("RCM", 1637, "a resource changed state")
    RESOURCE_ASKED = ("RCM", 0, "an administrator requested a resource operation")
    RESTARTS_SPENT = ("RCM", 1638, "a resource exceeded its restart threshold")
    RESOURCE_DEADLOCK = ("RCM", 1230, "a call to a resource took longer than DeadlockTimeout")
    MONITOR_RESTARTED = ("RCM", 1146, "the resource monitor exited and is being restarted")
    APPLICATION_CRITICAL = ("RCM", 1250, "an application inside a VM is critical")
    NETWORK_CRITICAL = ("RCM", 1255, "a VM's protected network has no link on its host")
    DISK_ARBITRATING = ("RES", 0, "a disk is being brought online")
    DISK_PREEMPTED = ("RES", 0, "a previous owner's registration was removed")
    DISK_ONLINE = ("RES", 0, "the disk is reserved by this node")
    VOLUME_ASSIGNED = ("RCM", 0, "a Cluster Shared Volume was assigned a coordinator")
    VOLUME_REDIRECTED = ("DCM", 5121, "I/O to a Cluster Shared Volume is redirected through another node")
    VOLUME_PAUSED = ("DCM", 5120, "a Cluster Shared Volume is unreachable; VM I/O is paused")
    VOLUME_LOST = ("DCM", 5142, "a Cluster Shared Volume can no longer be reached from a node")
    VOLUME_DIRECT = ("DCM", 0, "direct I/O to a Cluster Shared Volume resumed")
    VOLUME_REDIRECTED_ON_REQUEST = ("DCM", 5136, "I/O to a Cluster Shared Volume is redirected on request")
    VOLUME_DISMOUNTED = ("DCM", 0, "a node stopped using a Cluster Shared Volume that is offline")
    VOLUME_ONLINE = ("RCM", 0, "a Cluster Shared Volume was brought online")
    VOLUME_OFFLINE = ("RCM", 0, "a Cluster Shared Volume was taken offline")
    VOLUME_FAILED = ("DCM", 5150, "the disk of a Cluster Shared Volume failed")
    VOLUME_STAYS_FAILED = ("RCM", 0, "a Cluster Shared Volume failed too often and stays Failed")
    VOLUME_REDIRECTION_SET = ("DCM", 0, "redirected access to a Cluster Shared Volume was turned on or off")
    VOLUME_STALLED = ("DCM", 0, "the fault that stalls the coordinator of a Cluster Shared Volume began or ended")
    VOLUME_RELEASED = ("RCM", 0, "a Cluster Shared Volume waits for a new coordinator")
    VOLUME_JOINED = ("RES", 0, "this node registered its key on a Cluster Shared Volume")
    DISK_SUPERSEDED = ("RES", 0, "the disk belongs to an owner with a newer fencing token")
    DISK_MISSING = ("RES", 1034, "a disk is missing")
    DISK_LOST = ("RES", 1038, "the reservation on a disk was lost")
    DISK_OFFLINE = ("RES", 0, "the disk is no longer in use on this node")
    VM_STARTING = ("RCM", 0, "a VM is starting")
    VM_ONLINE = ("RCM", 0, "a VM is online")
    VM_PAUSED_CRITICAL = ("RCM", 0, "a VM lost its disk and is Paused-Critical")
    VM_RESUMED = ("RCM", 0, "a Paused-Critical VM resumed")
    VM_LOW_ON_SPACE = ("RES", 16050, "a VM is about to run out of disk space")
    VM_OUT_OF_SPACE = ("RES", 16060, "a VM has run out of disk space and is Paused-Critical")
    VOLUME_CHANGED = ("DCM", 0, "the free space of a Cluster Shared Volume changed")
    CHECKPOINT_TAKEN = ("RES", 0, "a checkpoint of a VM was taken")
    CHECKPOINT_FAILED = ("RES", 0, "a checkpoint operation failed")
    CHECKPOINT_RESTORED = ("RES", 0, "a VM is being restored from a checkpoint")
    CHECKPOINT_REMOVED = ("RES", 0, "a checkpoint was removed")
    MERGE_FINISHED = ("RES", 19080, "the data of a removed checkpoint was merged into the disk")
    MERGE_FAILED = ("RES", 19100, "the data of a removed checkpoint could not be merged into the disk")
    VM_CREATED = ("RCM", 13002, "a VM was created")
    ROLE_CREATED = ("RCM", 0, "a role with resources was created")
    GROUP_REMOVED = ("RCM", 0, "a VM or role was removed")
    STORAGE_CHANGED = ("RCM", 0, "a disk or Cluster Shared Volume was added or removed")
    STORAGE_MOVING = ("RES", 0, "a storage migration began")
    STORAGE_SWITCHED = ("RES", 0, "a VM switched to its new disk")
    STORAGE_MOVED = ("RES", 0, "a storage migration completed")
    STORAGE_MOVE_FAILED = ("RES", 0, "a storage migration failed or was cancelled; the VM keeps its disk")
    VM_HARMED = ("RCM", 0, "a VM has persistent damage")
    VM_STOPPED = ("RCM", 0, "a VM stopped")
    GUEST_STOPPED = ("RCM", 0, "the guest of a real VM was stopped ahead of the whole cluster")
    PATH_UP = ("RES", 0, "a path to the array is up")
    PATH_DOWN = ("RES", 0, "a path to the array is down")
    PATH_SLOW = ("RES", 9, "a command to the array is taking unusually long")
    PATH_RECOVERED = ("RES", 0, "commands to the array are no longer slow")
    LINK_UP = ("NDP", 0, "the link to a VM network is up")
    LINK_DOWN = ("NDP", 0, "the link to a VM network is down")
    CONNECTION_LOST = ("NDP", 0, "the connection to a node was lost")
    NODE_PAUSED = ("CORE", 0, "a node was paused or resumed")
    DRAIN_COMPLETED = ("RCM", 0, "a node drain completed")
    GROUP_NOT_DRAINED = ("RCM", 1137, "a role could not be moved off a node during a drain")
    DRAIN_FAILED = ("RCM", 1677, "a node drain failed")
    REQUEST_DONE = ("API", 0, "an operator's request finished")

    @property
    def component(self) -> str:
        """The component shown in brackets in the cluster log."""
        return self.value[0]

    @property
    def event_id(self) -> int:
        """The Windows event id, or 0 if Windows Server logs no event."""
        return self.value[1]

    @property
    def meaning(self) -> str:
        """The summary that starts the log line."""
        return self.value[2]


MEMBERSHIP_FACTS: Final = frozenset(
    {kind for kind in FactKind if kind.component in ("CORE", "QUORUM", "IM", "DM")}
    | {FactKind.NODE_UNREACHABLE, FactKind.CONNECTION_LOST, FactKind.VMS_UNMONITORED, FactKind.VMS_MONITORED}
)
"""The facts that would be false of a host that is not in a cluster."""

NEAR_MISS: Final = 2
"""HEARTBEATS_MISSED is recorded after this many misses in a row, as in published cluster logs of Windows Server."""

PLACEMENT: Final = "placement"
"""The attribute of GROUP_ASSIGNED that has the placement rule. It ends the reason too, so a log line omits it."""

ALREADY_LOGGED: Final = "already_logged"
"""The attribute of a fact whose Windows event the node has logged for an earlier fact."""

START_FAILURE_FACTS: Final = (FactKind.VM_START_FAILED, FactKind.VM_RESOURCE_FAILED, FactKind.GROUP_NOT_ONLINE)
"""Events 21502, 1069 and 1205, which Windows Server logs for a VM that cannot start."""


class Fact(Value):
    """One recorded state change. `about` holds the fact's attributes in a fixed order.

    A `hidden` fact is about the log that bare hosts share. Only the simulator's checkers get it.
    """

    kind: FactKind
    at: Instant
    node: NodeId
    reason: str
    about: tuple[tuple[str, FactValue], ...] = ()
    hidden: bool = False

    def get(self, name: str) -> FactValue | None:
        """Return an attribute, or None."""
        for key, known in self.about:
            if key == name:
                return known
        return None

    @property
    def code(self) -> str:
        """The reason code, which is a value of `FactCode`."""
        return str(self.get("code") or "")

    @property
    def event_id(self) -> int:
        """The id of the Windows event that the node logs for this fact, or 0."""
        return 0 if self.get(ALREADY_LOGGED) else self.kind.event_id

    def line(self) -> str:
        """Format the fact as `[COMPONENT] meaning: reason (name=value ...)`."""
        attributes = " ".join(f"{key}={_format_attribute(key, value)}" for key, value in self.about if key != PLACEMENT)
        tail = f" ({attributes})" if attributes else ""
        return f"[{self.kind.component}] {self.kind.meaning}: {self.reason}{tail}"


def _format_attribute(key: str, known: FactValue) -> FactValue:
    """Show a term as EPOCH:TERM if quorum has been forced."""
    return term_tag(known) if key == "term" and isinstance(known, int) and epoch_of(known) else known


def times(count: int) -> str:
    """Return "once", or a phrase such as "3 times", for use in a reason."""
    return "once" if count == 1 else f"{count} times"
