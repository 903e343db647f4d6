"""The faults of one VM or resource, and of the parts of a node that run them."""

from collections.abc import Iterator
from typing import Annotated, Final

from model.cluster.definition import ClusterDefinition
from model.operations.definition import Between, Ref, Spec, VmName, usage
from model.scenario.targets import OWNER_OF
from model.storage.damage import DAMAGES

from .definition import Chance, Fault, FaultImpact, FaultLoss, TargetedFault, Weighted, hyphenated

VM_FAULTS: Final = ("crash", "hang", "application", *DAMAGES)
"""What can go wrong in a VM, besides the failure of a named service."""


class BreakVm(TargetedFault):
    """Inject a fault into a VM.

    The VM's policy determines how the cluster responds. A restart fixes most faults. Corruption and viruses are stored
    on the VM's disk, so they follow it to any node until you run `hvc checkpoint restore`.

    Raises:
        NOT_FOUND: The lab has no such VM.
        REFUSED: The VM is not running, the fault is unknown, or the lab does not allow faults.
    """

    target: VmName
    fault: Annotated[
        str, "crash, hang, application, disk-full, os-corruption, app-corruption, virus or service:NAME."
    ] = "crash"

    NAME = "break-vm"
    CATEGORIES = {
        "break-vm": "crash a VM",
        "break-vm-hang": "hang a VM",
        "break-vm-application": "crash the application in a VM",
    }
    SPEC = Spec(
        "group",
        "break vm",
        {"target": "D1"},
        usage=(
            "hvc break vm D1",
            "hvc break vm D1 --hang",
            "hvc break vm D1 --service spooler",
            "hvc break vm D1 --os-corruption",
        ),
    )

    @property
    def category(self) -> str:
        return hyphenated(self.NAME, "" if self.fault == "crash" else self.fault.partition(":")[0])

    @property
    def damages_disk(self) -> bool:
        """True if a restart does not repair it."""
        return self.fault in DAMAGES

    @property
    def may_end_quorum(self) -> bool:
        return False

    @property
    def fits_nested_cluster(self) -> bool:
        return self.fault == "application"

    def check_step(self, cluster: ClusterDefinition) -> None:
        prefix, _, service = self.fault.partition(":")
        if self.fault not in VM_FAULTS and not (prefix == "service" and service):
            raise usage(f"there is no fault {self.fault!r} of a VM", f"use {', '.join(VM_FAULTS)} or service:NAME")

    def takes_away(self, cluster: ClusterDefinition) -> FaultLoss:
        # Whether the cluster notices anything but a crash depends on the VM's policy.
        impact = FaultImpact.FAILOVER if self.fault == "crash" else FaultImpact.LASTING
        return FaultLoss(impact, group="" if self.fault == "virus" else self.target)

    @classmethod
    def for_chaos(cls, cluster: ClusterDefinition) -> Iterator[Fault]:
        return (cls(group.name) for group in cluster.groups if not group.resources)

    @classmethod
    def for_campaigns(cls, chance: Chance) -> Iterator[Weighted]:
        if vms := [group.name for group in chance.cluster.groups if not group.resources]:
            yield 5, cls(chance.choice(vms))
            yield 2, cls(chance.choice(vms), "hang")
            yield 2, cls(chance.choice(vms), "application")


class CrashResource(TargetedFault):
    """Make a resource fail silently."""

    target: Annotated[str, Ref.RESOURCE, "A resource of a role."]

    NAME = "crash-resource"
    SIMULATED_ONLY = "real resources are the user's own scripts and applications"

    @property
    def may_end_quorum(self) -> bool:
        return False

    @classmethod
    def for_campaigns(cls, chance: Chance) -> Iterator[Weighted]:
        if roles := [group for group in chance.cluster.groups if group.resources]:
            yield 10, cls(chance.choice(chance.choice(roles).resources).name)


class MonitorFault(TargetedFault):
    """A fault of a node's resource monitor."""

    @property
    def may_end_quorum(self) -> bool:
        return False

    @classmethod
    def for_campaigns(cls, chance: Chance) -> Iterator[Weighted]:
        if roles := [group.name for group in chance.cluster.groups if group.resources]:
            yield 5, cls(OWNER_OF + chance.choice(roles) if chance.happens(0.7) else chance.node())


class CrashMonitor(MonitorFault):
    """Kill a node's resource monitor."""

    NAME = "crash-monitor"


class HangMonitor(MonitorFault):
    """Hang every call to a node's resource monitor."""

    NAME = "hang-monitor"


class SlowTurnOff(TargetedFault):
    """Make a node slow to turn off its VMs."""

    delay_s: Annotated[float, Between(0, 60), "The delay in seconds. 0 ends the fault."]

    NAME = "slow-off"
    SIMULATED_ONLY = "a real node turns its VMs off immediately"

    def repair(self) -> Fault | None:
        return SlowTurnOff(self.target, 0.0) if self.delay_s else None

    def takes_away(self, cluster: ClusterDefinition) -> FaultLoss:
        return FaultLoss(FaultImpact.NONE)

    @classmethod
    def for_campaigns(cls, chance: Chance) -> Iterator[Weighted]:
        yield 3, cls(chance.node_or_role(), float(chance.number(1, 6)))
