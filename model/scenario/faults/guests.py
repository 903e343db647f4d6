"""The faults of several VMs at once, which test the cluster that their guests form."""

from itertools import combinations, product
from typing import Annotated, ClassVar, Final

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NO_NODE
from model.links.table import LinkKind, LinkRule, guest_pair
from model.operations.definition import Cli, Ref, Spec, usage

from .definition import Fault, FaultImpact, FaultLoss
from .links import HealLinks, LinkFault

HEAL_GUESTS: Final = HealLinks(links=(LinkKind.GUESTS.value,))


class GuestFault(Fault):
    """A fault of several VMs at once."""

    vms: Annotated[
        tuple[str, ...],
        Ref.GUESTS,
        Cli(metavar="VM..."),
        "A VM's name, `all`, `leader` or `minority`. In a lab with images, the words mean only VMs that have one. "
        "Except in a split, they leave out the VMs that are off and are not members for `hvc chaos --client`. "
        "`minority` includes the leader. That is known from `hvc chaos --client`, or else from a floating address.",
    ]

    NEEDS_GUEST: ClassVar[bool] = False
    """True if it acts on what only a VM with an image has."""
    NEEDS_QUORUM = True
    IN_CAMPAIGNS = False

    def _check_combination(self) -> None:
        if not self.vms:
            raise usage("no VM was named", "add VMs, or one of all, leader and minority")

    @property
    def not_simulated(self) -> str:
        if not self.NEEDS_GUEST:
            return ""
        return f"{self.NAME} needs a guest operating system, which the simulator does not run"

    def takes_away(self, cluster: ClusterDefinition) -> FaultLoss:
        return FaultLoss(FaultImpact.LASTING)


class CutGuestPower(GuestFault):
    """Cut the power of VMs at the same moment, and start them again.

    What a guest has not written to its disk is lost. The hosts do not count this as a failure of the VMs.

    Raises:
        NOT_FOUND: The lab has no such VM, or the leader is unknown.
        REFUSED: A VM is not running, the cluster has no quorum, or the lab does not allow faults.
    """

    NAME = "power-cut"
    CATEGORIES = {NAME: "cut the power of guests at once"}
    SPEC = Spec("group", "guests power-cut", {"vms": ["D1"]}, usage=("hvc guests power-cut all",))


class SplitGuests(GuestFault, LinkFault):
    """Partition the network between guests: the VMs no longer reach the other VMs that have an image.

    Clients and the array reach both sides. With `all`, every guest is alone. The split follows the VMs to other hosts,
    and ends when all links, or the links `guests`, are healed.

    Raises:
        NOT_FOUND: The lab has no such VM, or the leader is unknown.
        REFUSED: A VM has no image, there is no other guest, or the lab does not allow faults.
    """

    NAME = "split-guests"
    CATEGORIES = {NAME: "separate guests from the others, but not from clients"}
    NEEDS_GUEST = True
    NEEDS_QUORUM = False
    SPEC = Spec("group", "guests split", {"vms": ["db1"]}, usage=("hvc guests split db1 db2", "hvc heal all guests"))

    def selected(self, cluster: ClusterDefinition) -> list[LinkRule]:
        others = sorted(cluster.real_vms.difference(self.vms))
        pairs = product(self.vms, others) if others else combinations(self.vms, 2)
        return [LinkRule(NO_NODE, LinkKind.GUESTS, tuple(guest_pair(one, other) for one, other in pairs))]

    def repair(self) -> Fault:
        return HEAL_GUESTS


class PauseGuests(GuestFault):
    """Pause VMs, as a hypervisor does during a backup or a slow migration.

    Frames for a paused guest are dropped. With time synchronization, its clock jumps when it resumes.

    Raises:
        NOT_FOUND: The lab has no such VM, or the leader is unknown.
        REFUSED: A VM is not running, or the cluster has no quorum.
    """

    NAME = "pause-guests"
    CATEGORIES = {NAME: "pause guests"}
    IS_WATCHED = True
    SPEC = Spec("group", "guests pause", {"vms": ["D1"]}, usage=("hvc guests pause db1", "hvc guests pause all"))

    def repair(self) -> Fault:
        return ResumeGuests(self.vms)


class ResumeGuests(GuestFault):
    """Resume those of the VMs that are paused.

    Raises:
        NOT_FOUND: The lab has no such VM, or the leader is unknown.
        REFUSED: The cluster has no quorum.
    """

    NAME = "resume-guests"
    IS_REPAIR = True
    SPEC = Spec("group", "guests resume", {"vms": ["D1"]}, usage=("hvc guests resume all",))

    def parts(self, cluster: ClusterDefinition) -> tuple[Fault, ...]:
        return tuple(ResumeGuests((vm,)) for vm in self.vms)


class KillApplications(GuestFault):
    """Kill every process of the application in VMs (SIGKILL). It starts again after a second.

    The guest keeps its page cache. This needs an image from `hvc vhd build`, without --system.

    Raises:
        NOT_FOUND: The lab has no such VM, or the leader is unknown.
        REFUSED: A VM is not running, or has no such image.
    """

    NAME = "kill-app"
    CATEGORIES = {NAME: "kill the application in guests"}
    NEEDS_GUEST = True
    SPEC = Spec("group", "guests kill-app", {"vms": ["db1"]}, usage=("hvc guests kill-app db1",))
