"""The leader's checks of whether the voter set may change.

A quorum change is stored as a setting. The voter set then changes one voter at a time, in the order given by
`model.cluster.votes`, so that each majority overlaps the previous one. The database arguments must include the entries
that are not committed yet.
"""

import copy
from collections.abc import Callable, Iterable

from model.cluster.definition import WitnessResource
from model.cluster.properties import Properties
from model.cluster.vocabulary import Instant, LunId, NodeId
from model.cluster.votes import Configuration, Voter
from node.core.database.database import Database, Member
from node.core.interface.procedure import Paths, Procedures, ShareSteps, Steps
from node.core.membership.node_status import NodeStatusTracker
from node.core.placement.core_owners import obstacle_to_leading, obstacle_to_owning
from node.core.quorum.disk_arbitration import read
from node.core.quorum.file_arbitration import read_record
from node.core.quorum.witness import ArbitrationResult, HoldState, Witness
from node.core.raft.replication import Replication
from node.core.raft.state import RaftState

_FORCED = "quorum is forced; votes cannot change until enough nodes have joined"


class Votes:
    """Knows which voters are present, and can read a witness."""

    def __init__(
        self, state: RaftState, replication: Replication, nodes: NodeStatusTracker, procedures: Procedures, paths: Paths
    ) -> None:
        self._procedures = procedures
        self._paths = paths
        self._state = state
        self._replication = replication
        self._nodes = nodes
        self.witness: Witness | None = None
        self._assumed: frozenset[NodeId] = frozenset()

    def assuming(self, present: Iterable[NodeId]) -> Votes:
        """Return a copy for a rehearsal, in which these new voters have joined, though the log does not have them."""
        votes = copy.copy(self)
        votes._assumed = frozenset(present)
        return votes

    def witness_is_usable(self, now: Instant) -> bool:
        """Return True if this node can use the witness of the voter set."""
        return self.witness is not None and self.witness.usable(now)

    def is_present(self, member: Member) -> bool:
        """Return True if a member is up, reachable and not stopping."""
        return self._nodes.is_alive(member) and not member.isolated and not self._nodes.is_leaving(member.id)

    def retry_witness(self, now: Instant) -> None:
        """Retry a failed witness now instead of after WitnessRestartInterval (Start-ClusterResource)."""
        if self.witness is not None and self.witness.hold is HoldState.NONE:
            self.witness.timer(now)

    def probe(self, now: Instant, request: str, witness: WitnessResource, done: Callable[[Instant, str], None]) -> None:
        """Read a witness for a request. Then call `done` with the reason why it cannot be used, or ""."""
        name = f"witness-probe:{request}"
        self._procedures.cancel(name)  # one that this node started in an earlier term
        steps = _probe_file() if witness.lun is None else _probe_disk(self._paths, witness.lun)
        self._procedures.start(now, name, steps, done, witness)

    def refusal_without_witness(self, now: Instant, database: Database) -> str | None:
        """Return why the witness's vote cannot be removed now, or None if it can."""
        return _FORCED if database.forced else self._too_few(now, self._state.log.configuration.with_witness(False))

    def refusal_to_stop_witness(self, now: Instant, database: Database, *, dynamic_quorum: bool) -> str | None:
        """Return why the witness cannot go offline now, or None if it can.

        With dynamic quorum, the nodes that are down lose their votes first, so one running voter is enough.
        """
        if database.disk_only:
            return "it has the only vote (error 5020, ERROR_QUORUM_RESOURCE); change that with `hvc set quorum`"
        if database.forced:
            return _FORCED
        if not any(member.has_vote and self.is_present(member) for member in database.members.values()):
            return "no running node has a vote; start a node that has one"
        why = None if dynamic_quorum else self.refusal_without_witness(now, database)
        return why and f"{why}; start the nodes that are down"

    def obstacle_to_core_group(self, member: Member, database: Database, properties: Properties, *, leads: bool) -> str:
        """Return why a node cannot take a core group, or "". The owner of Cluster Group also `leads`."""
        if leads:
            return obstacle_to_leading(member, database, self._state.log.configuration, properties, self._nodes)
        return obstacle_to_owning(member, self._nodes)

    def refusal_without(self, now: Instant, database: Database, node: NodeId) -> str | None:
        """Return why a node's vote cannot be removed now, or None if it can."""
        if database.forced:
            return _FORCED
        if self._assumed - {node}:
            return None
        others = [Voter(m.id, m.store) for m in database.members.values() if m.id != node and m.has_vote and m.up]
        if not any(map(self._nodes.is_present, others)):
            return f"{database.members[node].name} has the last vote; give a vote to another running node first"
        configuration = self._state.log.configuration
        left = configuration
        for voter in configuration.voters:
            if voter.node == node and len(configuration.voters) > 1:
                left = configuration.without(voter)
        return self._too_few(now, left) if left != configuration else None

    def refusal_to_evict(self, now: Instant, database: Database, member: Member) -> str | None:
        """Return why evicting a node now would endanger quorum, or None.

        With Disk Only quorum, an evicted node never campaigns, so another node must know which disk has the vote.
        """
        log = self._state.log
        if member.id == self._state.me and not log.configuration.voters:
            others = (other for other in database.members.values() if other is not member and not other.outside)
            if not any(self._replication.match(other.id, other.store) >= log.configured_at for other in others):
                return "no other node has the current quorum configuration yet; wait until one has caught up"
        return self.refusal_without(now, database, member.id) if member.has_vote else None

    def _too_few(self, now: Instant, left: Configuration) -> str | None:
        """Return a refusal if the configuration `left` would not have quorum, or None."""
        if not left.voters:
            return None  # disk-only quorum: the running nodes get their votes first
        witness = self.witness_is_usable(now)
        if left.is_quorum(self._nodes.is_present, witness=witness):
            return None
        present = left.count(self._nodes.is_present, witness=witness)
        return f"quorum would be lost: {present} of {left.votes} votes would be present, and {left.quorum} are needed"


def _probe_disk(paths: Paths, lun: LunId) -> Steps[str]:
    """Return why a LUN cannot be a witness, or "" if it is blank or holds a witness."""
    content = yield from read(paths, lun)
    return "" if content is not None else "the leader cannot read the disk, or the disk holds other data"


def _probe_file() -> ShareSteps[str]:
    """Return why a file share or cloud witness cannot be used, or "" if it can."""
    found = yield from read_record()
    return found.value if isinstance(found, ArbitrationResult) else ""
