"""The state of a running lab, from which an assessment can start instead of from a newly formed cluster."""

from dataclasses import dataclass

from model import operations as op
from model.scenario.actions import Action, Submit

from .result import DownReason, VmFate, VmResult


@dataclass(frozen=True, slots=True)
class StartState:
    """What a lab file cannot say about a running lab. It is applied in the order of the attributes.

    Attributes:
        requests: Operator requests to a healthy cluster, such as taking a VM offline.
        leader: The node that leads, and so holds the witness, or "" for any.
        faults: What is dead, paused or disconnected.
        without_vote: The node that has lost its vote to break a tie, or "".
        is_placed: Whether each VM is known to run on its `owner`. Otherwise the VMs start as those of a lab file do.
        running: The groups that run on their `owner` even if a new cluster would start them elsewhere. A failover can
            break a soft affinity rule, and a new rule moves no group.
        booted_on: Those of the `running` VMs that have migrated from an older processor, and the host of that boot.
        given_up: The groups that have failed, and that the cluster does not restart. `requests` keep them offline.
        manual: The groups with the priority No Auto Start. `requests` start or stop them, and neither is a fault.
        witness_doubt: Why the real witness may have no vote to give, for a reason outside this cluster, or "".
        has_unmodelled_faults: Whether something hangs or is stalled, which `faults` cannot reproduce.
    """

    requests: tuple[Action, ...]
    leader: str
    faults: tuple[Action, ...] = ()
    without_vote: str = ""
    is_placed: bool = True
    running: frozenset[str] = frozenset()
    booted_on: tuple[tuple[str, str], ...] = ()
    given_up: tuple[str, ...] = ()
    manual: frozenset[str] = frozenset()
    witness_doubt: str = ""
    has_unmodelled_faults: bool = False

    @property
    def degraded(self) -> bool:
        """True if anything is down, offline, disconnected, hung or stalled."""
        intended = [Submit(kind(name, "group")) for name in self.manual for kind in (op.Online, op.Offline)]
        has_changes = any(request not in intended for request in self.requests)
        return has_changes or bool(self.faults or self.given_up or self.has_unmodelled_faults)


def given_up_groups(start: StartState | None) -> tuple[VmResult, ...]:
    """Return the groups that are down for a cause that no simulation has, such as a crash inside a VM."""
    detail = "it has failed, and the cluster is not starting it again at present"
    names = () if start is None else start.given_up
    return tuple(VmResult(name, VmFate.DOWN, "", "", None, DownReason.POLICY, detail) for name in names)
