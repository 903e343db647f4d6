"""Names every case that a checker lets pass although its rule forbids it.

An *exemption* is a branch in which a checker sees what its rule forbids, or declines to look, and lets the case pass
for a stated reason. A precondition that only says where a rule applies is not one: a dead node need not join, and a
time limit has not passed yet. In doubt, it is an exemption if a user would ask "why was that not reported?".

A checker calls `ExcusingWorld.excuses` last, when nothing else stands between the case and a violation. So a count says
how many checks would have failed without the exemption. A check that polls counts at each poll. A campaign prints the
counts, and `tests/sim/exemptions/` shows for each exemption that a similar, wrong case is still reported.

The model is TigerBeetle's coverage marks (`src/testing/marks.zig`).
"""

from collections import Counter
from enum import Enum, unique
from functools import cached_property

from sim.world.world import World


@unique
class Exemption(Enum):
    """The value says what passes, and why."""

    # Recovery after all faults are repaired

    QUORUM_LOST_FOR_GOOD = "no node leads, because too many stores were wiped"
    GROUP_FAILED = "a group stays down, because it is Failed"
    GROUP_FITS_NOWHERE = "a group stays down, because hard rules or memory exclude every node"
    OWNERS_EVICTED = "a group stays down, because none of its possible owners is in the cluster"
    VOLUME_WITHOUT_CLUSTER = "a VM stays down, because bare hosts cannot bring its volume online"
    CATALOG_WITH_PROBLEM = "a catalog is out of step, and the cluster reports a problem with its LUN"
    HELD_LAYER = "the layer of a removed checkpoint stays, because the disk is held"

    # Leaders and quorum

    LEADERSHIP_TRANSFER = "a healthy majority has no leader during a leadership transfer"
    ONLY_EVICTED_CAN_LEAD = "a healthy majority has no leader, because only an evicted node could win"
    FAULT_DURING_TIMING_CHANGE = "a survivor loses quorum, because the nodes had different timings"
    WITNESS_DEFENDED = "a survivor loses quorum, because a node that is cut off defends the witness"
    OUTDATED_VOTER_SET = "a node loses quorum in a calm lab, because the current voters were away"
    PRE_VOTE_FOR_TRANSFER = "a node grants a pre-vote early, because the leader has given up its lease"
    WITNESS_JUST_LOST = "a leader claims quorum on old evidence, and has just lost the witness"
    COMMIT_ON_LOST_STORE = "a commit counts a store that was since wiped or joined a later force epoch"
    LATE_ELECTION = "an election is not checked, because the cluster has moved on since"
    INHERITED_ADMISSION = "an incarnation is admitted again by an entry that a forced node inherited"
    TOO_MANY_SURVIVOR_SETS = "the survivors of a vote change are not checked in a large cluster"

    # The database and requests

    INCONSISTENT_LAB = "the database has an inconsistency that the lab had from the start"
    RECORD_DISCARDED = "a result is sent without its record, which has made room for later ones"
    RESULT_ACROSS_EPOCHS = "a request has two results, because two force epochs could decide it"
    ALREADY_WANTED = "a command has no effect, and its request waits for what an earlier one began"
    RESTORED_IDENTITY = "a removed object is back, because quorum was forced"

    # Disks

    OLDER_EPOCH_ON_LUN = "an older force epoch takes a VM's LUN, because the array lost the reservation"
    SPARE_KEY = "a node takes a LUN with the spare key, to clear a foreign reservation"
    LATE_WRITE_TO_EXTENT = "an extent's previous user writes to it before the next user does"
    WRITE_TO_DELETED_DISK = "an acknowledged write is missing from a disk that an operator has deleted"
    DETACHED_DISK = "a guest gets an I/O error from a disk that is being detached"
    FENCED_READ = "a guest reads wrong data from a disk that was fenced or deleted"
    FENCED_START = "a guest starts from a wrong state on a disk that was fenced or deleted"
    DISCARDED_SAVED_STATE = "a saved state is overwritten after the database has freed its extent"
    ORDER_OUTCOME_UNKNOWN = "a done order is called failed, and marked as having an unknown outcome"
    ORDER_OF_EARLIER_EPOCH = "a done order is called failed, because quorum was forced since"
    ORDER_ON_DELETED_DISK = "an order counts as done without a disk that an operator has deleted"
    RECENT_STORAGE_LOSS = "a group fails over to a host without storage, on news that may be late"

    # Roles and health

    STOPPING_ROLE = "a node that is stopping a role follows the resources that the role had"
    REPORT_OF_EARLIER_EDITION = "a resource's state differs from a report that precedes a change"
    ERRATIC_LINK = "health calls an unserved VM served, because its check was lucky on a bad link"

    @property
    def label(self) -> str:
        """The name in a campaign's report."""
        return self.name.lower().replace("_", "-")


class ExcusingWorld(World):
    """A world that counts the exemptions of its checkers."""

    @cached_property
    def excused(self) -> Counter[str]:
        """How often each exemption has applied, by its label."""
        return Counter()

    def excuses(self, exemption: Exemption, *, when: bool) -> bool:
        """Return `when`, and count the exemption if it is True. Call this only for a case that would otherwise fail."""
        if when:
            self.excused[exemption.label] += 1
        return when
