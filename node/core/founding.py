"""Founds a new log when an operator creates a cluster from hosts that have all been wiped (decision 0066).

1. Only the host with the lowest id founds, so two requests cannot make two logs.
2. Every other host must report an empty store, in a heartbeat that it sent after the request arrived.
3. The log begins a force epoch above every one that has left a trace, so its tokens fence all earlier writers.
4. One save stores the term and the first snapshot. From then on the hosts are bare, and the request is an ordinary one.

A refusal has the code of NO_LEADER, because no log has decided the request, and it may be repeated.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from model import operations as op
from model.cluster.force_epochs import MAX_ROUND, epoch_of, epoch_of_fencing_token, next_epoch, round_of
from model.cluster.vocabulary import MAX_LUNS, Instant, LunId, ReservationKey
from model.cluster.votes import Voter
from model.formats.wording import name_list
from model.history.facts import FactKind
from model.storage.catalog import CatalogError
from model.storage.catalog_format import Label
from model.storage.scsi import Keys

from .catalog.lun_io import CommandFailed, LunIo
from .database.bootstrap import snapshot_of_wiped_hosts
from .fencing.reservation import READ_KEYS
from .interface.procedure import Steps, Wait
from .interface.requests import Request
from .membership.heartbeats import Peer
from .owner.mounting import read_label
from .quorum.disk_witness_layout import Header
from .quorum.file_arbitration import VersionedRecord, read_record
from .quorum.witness import ArbitrationResult
from .requests.decision import failed
from .requests.requests import NO_LEADER

if TYPE_CHECKING:
    from .parts import Parts

HOST_WAIT_DELAYS: Final = 15
"""The heartbeat intervals for which a request waits for hosts that have just started, and then for them to join."""
_NO_ARRAY: Final = "the array is unreachable, and the lost cluster may have reserved its LUNs; start or reconnect it"
_NO_EPOCH: Final = f"quorum has been forced {MAX_ROUND} times, which is the limit; move the LUNs to a new lab"


@dataclass(slots=True)
class _Traces:
    """What the lost databases have left behind."""

    epochs: set[int]
    witness_luns: list[LunId] = field(default_factory=list)


class Founding:
    """One request to create a cluster, on a node that has no database."""

    def __init__(self, core: Parts, ticket: int, request: Request, lead: Callable[[Instant], None]) -> None:
        assert isinstance(request.operation, op.NewCluster), "no other request founds a log"
        self._core = core
        self._ticket = ticket
        self._request = request
        self._lead = lead
        self._name = f"founding:{ticket}"
        self._asked_at = core.out.now
        self._traces = _Traces({request.operation.known_epoch})

    def start(self, now: Instant) -> None:
        """Begin with the lab file's file share or cloud witness. It may have been lost too, so it need not reply."""
        witness = self._core.initial.witness
        if witness is None or witness.lun is not None:
            self._witness_read(now, None)
        else:
            self._core.procedures.start(now, self._name, read_record(), self._witness_read, witness)

    def _witness_read(self, now: Instant, found: VersionedRecord | ArbitrationResult | None) -> None:
        if isinstance(found, VersionedRecord):
            self._traces.epochs.add(epoch_of(found.record.term))
        self._core.procedures.start(now, self._name, self._make_hosts_bare(), self._finish)

    def _finish(self, now: Instant, problem: str) -> None:
        if problem:
            self._core.requests.reply(self._ticket, failed(f"no cluster was created: {problem}", NO_LEADER.code))
        else:
            self._core.requests.requested(now, self._ticket, self._request)

    @property
    def _has_log(self) -> bool:
        return self._core.state.log.snapshot is not None

    def _make_hosts_bare(self) -> Steps[str]:
        """Return why no log can be founded, or "" once this or another request has founded one."""
        core = self._core
        yield from self._until(self._knows_enough)
        try:
            if core.initial.paths and not self._has_log and not self._host_problem():
                yield from self._read_array()
        except CommandFailed:
            return _NO_ARRAY
        if not self._has_log:
            terms = [peer.beat.term for peer in core.beats.peers.values() if peer.beat is not None]
            newest = max(*self._traces.epochs, epoch_of(core.state.term), *map(epoch_of, terms))
            if problem := self._host_problem():
                return problem
            if round_of(newest) >= MAX_ROUND:
                return _NO_EPOCH
            self._found(next_epoch(newest, core.me))
        yield from self._until(lambda: all(host.up for host in core.replica.database.members.values()))
        return ""

    def _until(self, condition: Callable[[], bool]) -> Steps[None]:
        for _ in range(HOST_WAIT_DELAYS):
            if condition():
                return
            yield Wait(self._core.timing.delay)

    def _knows_enough(self) -> bool:
        core = self._core
        awaits_array = bool(core.initial.paths) and not core.paths()
        return self._has_log or (not awaits_array and all(map(self._has_answered, core.beats.peers.values())))

    def _has_answered(self, peer: Peer) -> bool:
        sent_at = self._core.beats.sent_at(peer.echo)
        return not peer.unreachable and sent_at is not None and sent_at >= self._asked_at

    def _host_problem(self) -> str:
        core = self._core
        peers = core.beats.peers.values()
        if absent := [core.out.name(peer.id) for peer in peers if not self._has_answered(peer)]:
            return f"an unreachable host may still have a database; start or reconnect {name_list(absent)}"
        for peer in peers:
            if peer.beat is not None and peer.beat.last_index:
                name = core.out.name(peer.id)
                remedy = f"kill it, then run `hvc start {name} --force-quorum`; or kill it and run `hvc wipe {name}`"
                return f"{name} still has a database; {remedy}"
        founder = min(host.id for host in core.initial.nodes)
        return "" if founder == core.me else f"all hosts were wiped; send the request to {core.out.name(founder)}"

    def _read_array(self) -> Steps[None]:
        """Collect the traces on every LUN. Raises CommandFailed."""
        for lun in map(LunId, range(MAX_LUNS)):
            with suppress(CatalogError):  # there is no such LUN, or a mount will report its damage
                yield from self._read_lun(LunIo(lun, self._core.paths))

    def _read_lun(self, io: LunIo) -> Steps[None]:
        epochs = self._traces.epochs
        block = yield from read_label(io)
        if (header := Header.decode(block)) is not None:
            epochs.add(epoch_of(header.term))
            self._traces.witness_luns.append(io.lun)
        elif any(block):  # a blank LUN may be an unwritten witness, whose keys are no fencing tokens
            found: Keys = yield from io.send(READ_KEYS)
            for key in filter(None, map(ReservationKey.decode, found.keys)):
                epochs.add(epoch_of_fencing_token(key.fencing_token))
            label = Label.decode(block)
            if label is not None and label.lab == self._core.catalogs.lab:
                epochs.add(epoch_of_fencing_token(label.mount))

    def _found(self, epoch: int) -> None:
        core = self._core
        state = core.state
        founder = Voter(core.me, state.store)
        snapshot = snapshot_of_wiped_hosts(core.initial, founder, epoch, tuple(self._traces.witness_luns))
        state.log.replace(snapshot, ())
        state.commit = snapshot.index
        core.replica.install(snapshot.database)
        core.follow_witness(core.out.now)
        state.force(snapshot.term)
        reason = "every host was wiped, and an operator is creating a cluster"
        core.out.fact(FactKind.LEADER_ELECTED, reason, term=snapshot.term)
        self._lead(core.out.now)
