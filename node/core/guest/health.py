"""What is wrong inside a running VM: it hangs or a service has failed, until a restart; or its disk says so (`damage`).

Stands between a driver and its guest, and keeps from the guest what a sick one would not take in. The guest itself only
keeps what is on its disk. What the cluster does about a sick VM is decided in `owner/workloads.py`.
"""

from __future__ import annotations

from typing import Final

from model.cluster.policy import JOURNAL_SERVICE
from model.cluster.vocabulary import VmHealth
from model.storage.damage import CAUGHT, DAMAGES, Damage, describe_damage

from .interface import Append, Break, Damaged, Fetch, GuestEvent, Infects, PowerOff, Refuse

SERVICE_PREFIX: Final = "service:"
"""What stands before the name of a service, where a way to break a VM is asked for."""
MAX_UNHEARD: Final = 4096
"""Requests that may wait for a guest that hangs; as many as may wait for one that is well."""
MAX_FAILED: Final = 64
"""Failed services that are remembered; a guest may have more, and one is enough."""


class InjectedFaults:
    """The health of one VM. `filtered` is asked for each event on its way to the guest."""

    __slots__ = ("_failed", "_hangs", "_program", "_unheard", "damage")

    def __init__(self, *, program: bool = False) -> None:
        """`program`: requests come from the VM's own program, whose disk a virus does not touch; clients ask the
        program.
        """
        self._program = program
        self._hangs = False
        self._failed: set[str] = set()
        self._unheard: list[int] = []
        self.damage = 0
        """What the disk of the VM says is broken in it."""

    @property
    def health(self) -> VmHealth:
        """What the host hears."""
        if self._hangs:
            return VmHealth.SILENT
        return VmHealth.CRITICAL if self.failed else VmHealth.WELL

    @property
    def failed(self) -> tuple[str, ...]:
        """The services that have failed."""
        if not self._failed and not self.damage:
            return ()
        return tuple(sorted(self._failed | {JOURNAL_SERVICE} if self.damage & Damage.APPLICATION else self._failed))

    @property
    def serves(self) -> bool:
        """Whether a client that writes is served, and rightly."""
        return not self._hangs and self._refused(Append(0, b"")) is None

    def inject_fault(self, how: str) -> GuestEvent | None:
        """Break the VM. `how`: crash, hang, one of DAMAGES, or service:NAME; any other word has the service fail that
        clients use.

        Returns what the guest is to hear of it.
        """
        if how == "crash":
            return PowerOff("its worker process died", "crashed")
        if how in DAMAGES or how == CAUGHT:
            return Break(DAMAGES.get(how, Damage.VIRUS))
        if how == "hang":
            self.hang()
        else:
            self.fail(how.removeprefix(SERVICE_PREFIX) if how.startswith(SERVICE_PREFIX) else JOURNAL_SERVICE)
        return None

    def told(self, effect: Damaged | Infects) -> None:
        """What the guest says of itself."""
        if isinstance(effect, Damaged):
            self.damage = effect.damage

    def hang(self) -> None:
        """The guest hangs."""
        self._hangs = True

    def fail(self, service: str = JOURNAL_SERVICE) -> None:
        """A service has failed so often that the guest does not start it again."""
        if len(self._failed) < MAX_FAILED:
            self._failed.add(service)

    def filtered(self, event: GuestEvent) -> tuple[GuestEvent | None, tuple[Refuse, ...]]:
        """The event, if the guest takes it in, and what clients are answered in its stead."""
        if self._hangs:
            return self._unheard_by(event)
        if isinstance(event, Append | Fetch) and (self._failed or self.damage):
            refused = self._refused(event)
            if refused is not None:
                return None, (Refuse(event.ticket, *refused),)
        return event, ()

    def _refused(self, event: Append | Fetch) -> tuple[str, str] | None:
        """How a client is answered in the guest's stead: (code, reason)."""
        if self.damage & Damage.APPLICATION:
            return "application", describe_damage(Damage.APPLICATION)
        if JOURNAL_SERVICE in self._failed:
            return "application", "the application in the VM has crashed"
        if self.damage & Damage.VIRUS and not self._program:
            return "virus", describe_damage(Damage.VIRUS)
        if self.damage & Damage.DISK_FULL and isinstance(event, Append):
            return "full", describe_damage(Damage.DISK_FULL)
        return None

    def _unheard_by(self, event: GuestEvent) -> tuple[GuestEvent | None, tuple[Refuse, ...]]:
        if isinstance(event, PowerOff):
            unheard, self._unheard = self._unheard, []
            return event, tuple(Refuse(ticket, "stopped", f"the VM hung: {event.reason}") for ticket in unheard)
        if not isinstance(event, Append | Fetch):
            return None, ()
        if len(self._unheard) >= MAX_UNHEARD:
            return None, (Refuse(event.ticket, "busy", f"{MAX_UNHEARD} requests wait for a VM that hangs"),)
        self._unheard.append(event.ticket)
        return None, ()
