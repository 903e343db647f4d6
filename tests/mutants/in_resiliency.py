"""Mutants of compute and storage resiliency: which node is waited for, for how long, and what a frozen VM may answer.

Each is one mistake that a person could make, chosen without regard to how it will be found.
"""

from __future__ import annotations

from model.cluster.vocabulary import Incarnation, Instant
from node.core.database.records import Member
from node.core.guest.guest import Guest
from node.core.guest.interface import Acknowledge, Frozen, GuestEffect
from node.core.isolation import Isolation
from node.core.leader.resiliency import Resiliency
from tests.mutants.patching import Patch, breaks


@breaks("without quorum no VM runs once the lease and the resiliency period are over")
def an_isolated_node_runs_its_vms_for_ever(patch: Patch) -> None:
    """A node without quorum never looks at the clock: its VMs go on as long as nobody fences them."""

    def endures(self: Isolation, now: Instant) -> bool:
        if self.since is None and self.longest_us(now) > 0:
            self.since = now
        return self.since is not None

    patch.set(Isolation, "keep_running", endures)


@breaks("quarantine ends")
def quarantine_is_for_life(patch: Patch) -> None:
    """A leader that has refused a node once refuses it for ever."""
    real = Resiliency.refuses

    def refuses(self: Resiliency, member: Member, incarnation: Incarnation) -> bool:
        return real(self, member, incarnation) or member.id in self._refused

    patch.set(Resiliency, "refuses", refuses)


@breaks("no client hears that its record is on the disk before it is")
def a_frozen_vm_answers_its_clients(patch: Patch) -> None:
    """A VM that is frozen acknowledges what it could not write, for it will be able to later."""
    real = Guest._timer

    def timer(self: Guest, now: Instant, name: str, out: list[GuestEffect]) -> None:
        real(self, now, name, out)
        if any(isinstance(effect, Frozen) for effect in out):
            first = self._tail.sequence + 1
            out.extend(Acknowledge(ticket, first + at) for at, ticket in enumerate(self._flight))

    patch.set(Guest, "_timer", timer)


RESILIENCY = (
    an_isolated_node_runs_its_vms_for_ever,
    quarantine_is_for_life,
    a_frozen_vm_answers_its_clients,
)
