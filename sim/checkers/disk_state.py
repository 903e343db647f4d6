"""What the storage checkers have observed of one group's disk."""

from __future__ import annotations

from model.cluster.definition import Extent
from model.cluster.force_epochs import epoch_of_fencing_token
from model.cluster.vocabulary import FencingToken, LunId, NodeId
from model.storage.journal import Tail, genesis
from model.storage.scsi import Nexus


class DiskState:
    """The checker's model of one group's disk."""

    def __init__(self, group: str, extent: Extent | None, created: int = 0) -> None:
        self.group = group
        self.created = created  # the creation token of a VM that was added at run time
        self.lun: LunId | None = None  # None before a new VM has fenced its disk, and after a VM is removed
        self.instances: dict[int, FencingToken] = {}  # storage migration token -> the instance that uses it as its key
        self.extent = extent
        self.claimed = 0  # newest fencing token that claimed the extent
        self.claims: set[int] = set()  # all fencing tokens that claimed it
        self.claimed_at = 0  # the volume's command count at the last claim
        self.keys: dict[int, int] = {}  # reservation key -> newest fencing token that wrote with that key
        self.holders: set[int] = set()  # keys that have ever held the reservation
        self.fence = 0
        self.forgot = 0
        """The value of `fence` when an array without APTPL last lost power."""
        self.online: set[int] = set()  # fencing tokens that brought the disk online
        self.handed = 0  # newest fencing token whose paused VM was handed over
        self.tails: list[Tail] = [genesis(group)]
        self.payloads: list[bytes] = [b""]
        self.acknowledged = 0
        self.fencing_tokens: set[FencingToken] = set()  # fencing tokens that wrote
        self.wrote: FencingToken | None = None  # fencing token in the records being written
        self.writer: NodeId | None = None  # node named in those records
        self.reserved = False
        self.registered: dict[Nexus, int] = {}  # command count, over all LUNs, at registration
        self.taken: dict[str, int] = {}  # command count at each initiator's last reserve or preempt

    def is_open_to(self, fencing_token: FencingToken) -> bool:
        """Return True if an older fencing token may take the disk. This is the only exception to the one-writer rule.

        The exception applies when quorum was forced on one side of a network partition, and an array without APTPL has
        lost that side's reservation. The other side still has quorum and cannot know about the newer owner. A VM on the
        other side reads the journal and then writes nothing, but a role has no journal and is not protected.
        """
        return self.forgot == self.fence and epoch_of_fencing_token(fencing_token) < epoch_of_fencing_token(self.fence)
