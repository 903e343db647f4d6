"""Mutants of compute and storage resiliency: isolation, quarantine and paused VMs."""

from model.cluster.vocabulary import Incarnation, Instant
from node.core.database.records import Member
from node.core.disk.interface import Frozen
from node.core.isolation import Isolation
from node.core.leader.resiliency import Resiliency
from node.core.vm.interface import Acknowledge
from node.core.vm.vm_core import VmCore
from tests.mutants.patching import Patch, breaks


@breaks("without quorum, VMs stop once the lease and the resiliency period have expired")
def isolation_never_expires(patch: Patch) -> None:
    """A node without quorum runs its VMs until they are fenced."""

    def keep_running(self: Isolation, now: Instant) -> bool:
        if self.since is None and self.longest_us(now) > 0:
            self.since = now
        return self.since is not None

    patch.set(Isolation, "keep_running", keep_running)


@breaks("quarantine expires")
def quarantine_never_expires(patch: Patch) -> None:
    """A leader that has refused a node once refuses it forever."""
    real = Resiliency.refuses

    def refuses(self: Resiliency, member: Member, incarnation: Incarnation) -> bool:
        return real(self, member, incarnation) or member.id in self._refused

    patch.set(Resiliency, "refuses", refuses)


@breaks("a record is acknowledged only after it is on disk")
def paused_vm_acknowledges_writes(patch: Patch) -> None:
    """A VM in Paused-Critical acknowledges writes that it has not completed."""
    real = VmCore._timer

    def timer(self: VmCore, name: str) -> None:
        real(self, name)
        if any(isinstance(effect, Frozen) for effect in self._out):
            first = self._journal.tail.sequence + 1
            self._out.extend(Acknowledge(ticket, first + at) for at, ticket in enumerate(self._journal._flight))

    patch.set(VmCore, "_timer", timer)


RESILIENCY = (
    isolation_never_expires,
    quarantine_never_expires,
    paused_vm_acknowledges_writes,
)
