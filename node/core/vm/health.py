"""Faults inside a running VM: hangs, failed services and disk damage. Only disk damage survives a restart.
This filter sits between the host and the guest, and intercepts the requests that an unhealthy guest would not handle.
The guest itself tracks only damage on its disk. `owner.workloads` decides how the cluster responds.
"""

from typing import Final

from model.cluster.policy import JOURNAL_SERVICE
from model.cluster.vocabulary import VmHealth
from model.storage.damage import CAUGHT, DAMAGES, Damage, describe_damage
from node.core.disk.channel import TIMER_PREFIX
from node.core.disk.interface import PathAllowed
from node.core.interface.disk_tasks import DiskInstruction
from node.core.interface.events import PathChanged, ScsiCompleted, TimerFired

from .interface import Append, Break, Check, Damaged, Fetch, Infects, PowerOff, Refuse, VmEvent

SERVICE_PREFIX: Final = "service:"
"""The prefix of a fault that names a service, as in "service:Spooler"."""
HALT: Final = "halt"
"""The first step of a power cut. It is no fault of the guest, so the host performs it."""
MAX_STALLED: Final = 4096
"""The maximum number of requests that may wait for a hung guest. A healthy guest has the same limit."""
MAX_FAILED: Final = 64
"""The maximum number of failed services to track. A single failed service makes the VM critical."""


def _service(how: str) -> str:
    return how.removeprefix(SERVICE_PREFIX) if how.startswith(SERVICE_PREFIX) else JOURNAL_SERVICE


def _concerns_disks(event: VmEvent) -> bool:
    """Return True for an event of the disk layer, which belongs to the host and so works while the guest hangs."""
    if isinstance(event, TimerFired):
        return event.name.startswith(TIMER_PREFIX)
    return isinstance(event, DiskInstruction | ScsiCompleted | PathAllowed | PathChanged)


class InjectedFaults:
    """The health of one VM. The host passes every event through `filter_event` before the guest sees it."""

    def __init__(self, *, program: bool = False, real: bool = False) -> None:
        """Create the filter.

        Set `program` if requests come from a program in the VM, whose I/O no virus affects, and `real` if the VM has
        no journal in which to record damage.
        """
        self._real = real
        self._program = program
        self._hangs = False
        self._failed: set[str] = set()
        self._stalled: list[int] = []
        self.damage = 0
        """The damage recorded on the VM's disk."""

    @property
    def health(self) -> VmHealth:
        """The health that the host sees."""
        if self._hangs:
            return VmHealth.SILENT
        return VmHealth.CRITICAL if self.failed else VmHealth.WELL

    @property
    def hangs(self) -> bool:
        """Whether the guest ignores new requests, and stops only by a power-off."""
        return self._hangs

    @property
    def failed(self) -> tuple[str, ...]:
        """The names of the failed services."""
        if not self._failed and not self.damage:
            return ()
        return tuple(sorted(self._failed | {JOURNAL_SERVICE} if self.damage & Damage.APPLICATION else self._failed))

    @property
    def is_broken(self) -> bool:
        """Whether an injected fault is in force."""
        return bool(self._hangs or self._failed or self.damage)

    def why_no_effect(self, how: str) -> str:
        """Return why `inject_fault` would change nothing, or "" if it would take effect."""
        if how in ("crash", HALT):
            return ""
        if how == "hang":
            return "it already hangs" if self._hangs else ""
        if how in DAMAGES or how == CAUGHT:
            if self._real:
                return "it runs a real operating system; damage that from inside the guest instead"
            if self._hangs:
                return "it hangs, so it writes nothing to its disk"
            return "its disk already has that fault" if self.damage & DAMAGES.get(how, Damage.VIRUS) else ""
        return f"its service {_service(how)} has already failed" if _service(how) in self.failed else ""

    def inject_fault(self, how: str) -> VmEvent | None:
        """Inject a fault and return the event to pass to the guest, if any.

        `how` is "crash", "hang", a key of DAMAGES, or "service:NAME". Any other value fails the journal service.
        """
        if how == "crash":
            return PowerOff("its worker process died", "crashed")
        if how in DAMAGES or how == CAUGHT:
            return Break(DAMAGES.get(how, Damage.VIRUS))
        if how == "hang":
            self.hang()
        else:
            self.fail(_service(how))
        return None

    def observe(self, effect: Damaged | Infects) -> None:
        """Track the damage that the guest reports."""
        if isinstance(effect, Damaged):
            self.damage = effect.damage

    def hang(self) -> None:
        """Stop responding to requests and heartbeats."""
        self._hangs = True

    def fail(self, service: str = JOURNAL_SERVICE) -> None:
        """Mark a service as failed after the guest's own attempts to restart it have failed."""
        if len(self._failed) < MAX_FAILED:
            self._failed.add(service)

    def filter_event(self, event: VmEvent) -> tuple[VmEvent | None, tuple[Refuse, ...]]:
        """Return the event to pass to the guest (None if it is intercepted) and the refusals to send to clients."""
        if self._hangs:
            return self._filter_while_hung(event)
        if (self._failed or self.damage) and isinstance(event, Append | Fetch | Check):
            refused = self.refusal(only_reads=isinstance(event, Fetch))
            if refused is not None:
                return None, (Refuse(event.ticket, *refused),)
        return event, ()

    def refusal(self, *, only_reads: bool) -> tuple[str, str] | None:
        """Return the code and reason with which to refuse a request, or None to let it through."""
        if self.damage & Damage.APPLICATION:
            return "application", describe_damage(Damage.APPLICATION)
        if JOURNAL_SERVICE in self._failed:
            return "application", "the application in the VM has crashed"
        if self.damage & Damage.VIRUS and not self._program:
            return "virus", describe_damage(Damage.VIRUS)
        if self.damage & Damage.DISK_FULL and not only_reads:
            return "full", describe_damage(Damage.DISK_FULL)
        return None

    def _filter_while_hung(self, event: VmEvent) -> tuple[VmEvent | None, tuple[Refuse, ...]]:
        if isinstance(event, PowerOff):
            stalled, self._stalled = self._stalled, []
            return event, tuple(Refuse(ticket, "stopped", f"the VM hung: {event.reason}") for ticket in stalled)
        if not isinstance(event, Append | Fetch | Check):
            return (event if _concerns_disks(event) else None), ()
        if len(self._stalled) >= MAX_STALLED:
            return None, (
                Refuse(event.ticket, "busy", f"the VM is hung and {MAX_STALLED} requests are already waiting"),
            )
        self._stalled.append(event.ticket)
        return None, ()
