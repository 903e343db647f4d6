"""Mutants of disk fencing: the reservation procedure, groups and their VMs, the guest and the array."""

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

from model.cluster.vocabulary import FencingToken, Incarnation, Instant, LunId, NodeId, PathName, ReservationKey
from model.storage import journal
from model.storage.scsi import (
    GOOD,
    Nexus,
    PersistentReserveOut,
    ReservationType,
    ReserveOut,
    Result,
    SenseKey,
    Status,
    Write,
)
from model.values import replace
from node.core.database.database import Database, Group
from node.core.disk.channel import Channel
from node.core.fencing import disk_online
from node.core.fencing.disk_online import DiskOutcome
from node.core.fencing.reservation import KeyState, preempt, register, reserve, unregister
from node.core.interface import procedure
from node.core.interface.commands import AssignGroup, Command, ReportGroup
from node.core.interface.effects import StopVm
from node.core.interface.messages import GroupReport
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import Steps, send_scsi
from node.core.leader.groups import REPORTED, GroupPlanner
from node.core.leader.planner import Planner
from node.core.owner.groups import RETRY_TIMER, Groups, Phase, Run
from node.core.quorum.lease import QuorumLease
from node.core.vm.interface import Acknowledge
from node.core.vm.journal_workload import JournalWorkload
from san.core import interface
from san.core.array import Array
from san.core.interface import Login, Logout
from san.core.logical_unit import LogicalUnit
from san.core.reservations import Access, Reservations, ReserveOutcome
from tests.mutants.patching import Patch, breaks

# The reservation procedure


@breaks("after a takeover no earlier owner is registered")
def takeover_skips_preempt(patch: Patch) -> None:
    """A takeover starts its VM while the old owner is still registered."""

    def take(*_: object) -> Steps[bool]:
        yield from ()
        return True

    patch.set(disk_online, "_take", take)
    patch.set(disk_online, "_alone", lambda *_: True)


@breaks("PREEMPT names the observed key, so it fails if another node got there first")
def takeover_clears_instead_of_preempting(patch: Patch) -> None:
    """A takeover clears all registrations, then registers and reserves."""

    def clear_and_reserve(path: PathName, lun: LunId, key: int, victim: int) -> Steps[Status]:
        yield from send_scsi(path, lun, PersistentReserveOut(ReserveOut.CLEAR, key=key))
        yield from register(lambda: (path,), lun, key)
        return (yield from reserve(path, lun, key))

    patch.set(disk_online, "preempt", clear_and_reserve)


@breaks("a takeover stops when it sees a key with a newer fencing token")
def takeover_ignores_newer_token(patch: Patch) -> None:
    """A takeover does not check whether the disk's owner has a newer fencing token."""
    patch.set(disk_online, "_refusal", lambda *_: None)


@breaks("a reservation is never released (decision 0010)")
def offline_releases_reservation(patch: Patch) -> None:
    """Taking a group offline releases its reservation."""
    real = Groups._released

    def released(self: Groups, run: Run, *reasons: str, **named: str) -> None:
        real(self, run, *reasons, **named)
        key = ReservationKey(run.fencing_token, self._me)
        name = f"release:{run.group}"
        if not self._procedures.active(name):
            self._procedures.start(self._out.now, name, unregister(self._paths, run.lun, key.encode()), lambda *_: None)

    patch.set(Groups, "_released", released)


@breaks("a takeover removes all other registrations, not only the holder's")
def takeover_preempts_only_holder(patch: Patch) -> None:
    """A takeover preempts the reservation holder and leaves other registrations in place."""

    def take(out: Outbox, path: PathName, group: str, lun: LunId, mine: int, what: KeyState) -> Steps[bool]:
        if what.holder is None:
            return (yield from reserve(path, lun, mine)) is Status.GOOD
        return what.holder == mine or (yield from preempt(path, lun, mine, what.holder)) is Status.GOOD

    patch.set(disk_online, "_take", take)
    patch.set(disk_online, "_alone", lambda *_: True)


@breaks("status UNKNOWN is never treated as GOOD")
def unanswered_preempt_counts_as_good(patch: Patch) -> None:
    """A PREEMPT that got no response counts as successful and is not verified."""

    def assume_success(path: PathName, lun: LunId, key: int, victim: int) -> Steps[Status]:
        status = yield from preempt(path, lun, key, victim)
        return Status.GOOD if status is Status.UNKNOWN else status

    def skip_proof(path: PathName, lun: LunId) -> Steps[tuple[object, str]]:
        yield from ()
        return object(), ""

    patch.set(disk_online, "preempt", assume_success)
    patch.set(disk_online, "proof", skip_proof)
    patch.set(disk_online, "_alone", lambda *_: True)


@breaks("a command that returned a unit attention was not executed")
def unit_attention_counts_as_good(patch: Patch) -> None:
    """A command that returned a unit attention counts as successful."""
    real = procedure.Procedures._resume

    def good(result: Result) -> Result:
        attention = result.sense is not None and result.sense.key is SenseKey.UNIT_ATTENTION
        return Result(Status.GOOD, None, result.payload) if attention else result

    def resume(self: procedure.Procedures, now: Instant, running: procedure._Running, answers: Any) -> None:
        scsi = isinstance(answers, tuple)  # otherwise a reply from a file share or cloud witness
        real(self, now, running, tuple(map(good, answers)) if scsi else answers)

    patch.set(procedure.Procedures, "_resume", resume)


# Groups and VMs


@breaks("a node turns its old VM off before it registers a newer fencing token")
def registers_before_old_vm_is_off(patch: Patch) -> None:
    """A superseded VM is turned off only when its node brings the same disk online again."""
    done = Groups._disks_fenced

    def supersede(self: Groups, now: Instant, run: Run, group: Group | None) -> None:
        if run.phase in (Phase.WAITING, Phase.ARBITRATING):
            self._fencing.cancel(run)
        del self.runs[run.group]
        self.needs_reconcile = True

    def disk_done(self: Groups, run: Run, now: Instant, outcome: DiskOutcome, lun: LunId) -> None:
        if outcome is DiskOutcome.ONLINE:
            newest = run.fencing_token  # may be very large after forced quorum
            for older in sorted({*range(1, min(20, newest)), *range(max(1, newest - 20), newest)}):
                self._out.add(StopVm(run.group, FencingToken(older), False, "its disk comes online again"))
        done(self, run, now, outcome, lun)

    patch.set(Groups, "_supersede", supersede)
    patch.set(Groups, "_disks_fenced", disk_done)


@breaks("a node runs only the groups assigned to its current incarnation")
def membership_ignores_incarnation(patch: Patch) -> None:
    """Membership is looked up by node only, so a restarted node runs its old groups."""

    def is_member(self: Database, node: NodeId, incarnation: Incarnation) -> bool:
        member = self.members.get(node)
        return member is not None and member.up

    patch.set(Database, "is_member", is_member)


@breaks("a VM boots once per fencing token")
def failed_vm_restarts_with_same_token(patch: Patch) -> None:
    """An owner restarts a failed VM with the same fencing token and does not report it."""

    def fail(self: Groups, now: Instant, run: Run, cause: str, reason: str) -> None:
        run.phase = Phase.WAITING
        self._out.timer(RETRY_TIMER, now + self._timing.delay)

    patch.set(Groups, "_fail", fail)


@breaks("each assignment gets a new fencing token (decision 0005)")
def reassignment_keeps_token(patch: Patch) -> None:
    """A group that is reassigned to the same owner keeps its fencing token."""
    real = Database.apply

    def apply(self: Database, command: Command) -> bool:
        before = self.groups.get(command.group) if isinstance(command, AssignGroup) else None
        changed = real(self, command)
        if changed and before is not None and before.owner == self.groups[before.name].owner:
            self.groups[before.name] = replace(self.groups[before.name], fencing_token=before.fencing_token)
        return changed

    patch.set(Database, "apply", apply)


@breaks("a report applies only to the fencing token that it names")
def stale_group_report_is_accepted(patch: Patch) -> None:
    """The leader applies every report to the current assignment, regardless of its sender."""

    def report(self: GroupPlanner, sender: NodeId, incarnation: Incarnation, report: GroupReport) -> Command | None:
        group = self._database().groups.get(report.group)
        state = REPORTED.get(report.outcome)
        if group is None or state is None or group.state is state:
            return None
        return ReportGroup(group.name, group.fencing_token, state, report.cause, report.reason)

    patch.set(GroupPlanner, "report", report)


@breaks("a removed incarnation never rejoins")
def removed_incarnation_rejoins(patch: Patch) -> None:
    """A removed node is admitted again with the same incarnation."""
    real = Planner._joiners

    def joiners(self: Planner, now: Instant, database: Database, down: dict[NodeId, object]) -> list[Command]:
        members = {
            m.id: m if m.up or m.id == self._me else replace(m, incarnation=Incarnation(m.incarnation - 1))
            for m in database.members.values()
        }
        return real(self, now, SimpleNamespace(members=members), down)  # type: ignore[arg-type]

    patch.set(Planner, "_joiners", joiners)


@breaks("a node without quorum stops its VMs")
def quorum_loss_is_ignored(patch: Patch) -> None:
    """A node keeps running after it loses quorum."""
    patch.set(QuorumLease, "has_expired", lambda *_: False)


@breaks("a leader confirms quorum only while it has quorum")
def leader_always_confirms_quorum(patch: Patch) -> None:
    """A leader confirms quorum to its followers even when it has none."""
    patch.set(QuorumLease, "confirm_quorum", lambda *_: True)


# The guest


@breaks("status UNKNOWN is never treated as GOOD")
def unanswered_write_is_acknowledged(patch: Patch) -> None:
    """A guest acknowledges a write that got no response."""
    _treat_write_status_as_good(patch, Status.UNKNOWN)


@breaks("a rejected write is not acknowledged")
def rejected_write_is_acknowledged(patch: Patch) -> None:
    """A guest treats RESERVATION CONFLICT as GOOD."""
    _treat_write_status_as_good(patch, Status.RESERVATION_CONFLICT)


def _treat_write_status_as_good(patch: Patch, status: Status) -> None:
    real = Channel.complete

    def complete(self: Channel, token: int, result: Result) -> None:
        pending = self._sent.get(token)
        if result.status is status and pending is not None and isinstance(pending.command, Write):
            result = GOOD
        real(self, token, result)

    patch.set(Channel, "complete", complete)


@breaks("a write is acknowledged only after the array has completed it")
def write_is_acknowledged_when_sent(patch: Patch) -> None:
    """A guest acknowledges a write as soon as it sends it."""
    real = JournalWorkload.write_next

    def write_next(self: JournalWorkload) -> None:
        real(self)
        for sequence, ticket in enumerate(self._flight, self.tail.sequence + 1):
            self._emit(Acknowledge(ticket, sequence))
        self._flight.clear()

    patch.set(JournalWorkload, "write_next", write_next)


@breaks("a journal is one chain across all runs of its VM")
def vm_restarts_its_journal(patch: Patch) -> None:
    """A guest writes from the start of its journal instead of searching for the end."""
    patch.set(journal.TailSearch, "feed", lambda self, data: journal.TailFound(self._empty))


# The array


@breaks("reservations survive a power loss")
def array_forgets_reservations(patch: Patch) -> None:
    """The array loses all registrations when it restarts."""

    def save(self: LogicalUnit) -> interface.SaveImage:
        image = interface.LunImage(self.id, self.blocks, tuple(sorted(self.initiators)))
        return interface.SaveImage(self.id, image)

    patch.set(LogicalUnit, "save", save)


@breaks("PREEMPT removes the registrations of the key it names")
def array_keeps_preempted_registration(patch: Patch) -> None:
    """PREEMPT transfers the reservation but leaves the old holder registered."""
    real = Reservations._preempt_holder

    def preempt_holder(self: Reservations, nexus: Nexus, victims: list[Nexus], type: ReservationType) -> ReserveOutcome:
        return real(self, nexus, [], type)

    patch.set(Reservations, "_preempt_holder", preempt_holder)
    patch.set(disk_online, "_alone", lambda *_: True)


@breaks("a write from an unregistered initiator is rejected")
def array_allows_all_writes(patch: Patch) -> None:
    """The array does not check the reservation for writes."""
    real = Reservations.permits

    def permits(self: Reservations, access: Access, nexus: Nexus, key: int | None) -> bool:
        return access is Access.WRITES or real(self, access, nexus, key)

    patch.set(Reservations, "permits", permits)


@breaks("a new login on a nexus ends its old session")
def array_keeps_old_session(patch: Patch) -> None:
    """The array still executes a session's commands after its nexus has logged in again."""
    real_login, real_logout = Array._login, Array._logout

    def login(self: Array, event: Login) -> Sequence[interface.Effect]:
        older = self._by_nexus.get(event.nexus)
        done = real_login(self, event)
        if older is not None:
            self._sessions[older.number] = older
        return tuple(effect for effect in done if not isinstance(effect, interface.EndSession))

    def logout(self: Array, event: Logout) -> Sequence[interface.Effect]:
        session = self._sessions.get(event.session)
        if session is not None and self._by_nexus.get(session.nexus) is not session:
            del self._sessions[event.session]
            return ()
        return real_logout(self, event)

    patch.set(Array, "_login", login)
    patch.set(Array, "_logout", logout)


DISKS = (
    takeover_skips_preempt,
    takeover_clears_instead_of_preempting,
    takeover_ignores_newer_token,
    offline_releases_reservation,
    takeover_preempts_only_holder,
    unanswered_preempt_counts_as_good,
    unit_attention_counts_as_good,
    registers_before_old_vm_is_off,
    membership_ignores_incarnation,
    failed_vm_restarts_with_same_token,
    reassignment_keeps_token,
    stale_group_report_is_accepted,
    removed_incarnation_rejoins,
    quorum_loss_is_ignored,
    leader_always_confirms_quorum,
    unanswered_write_is_acknowledged,
    rejected_write_is_acknowledged,
    write_is_acknowledged_when_sent,
    vm_restarts_its_journal,
    array_forgets_reservations,
    array_keeps_preempted_registration,
    array_allows_all_writes,
    array_keeps_old_session,
)
