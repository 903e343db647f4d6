"""Clears a disk on which a host outside the cluster has left its key: Clear-ClusterDiskReservation.

Only keys of strangers are removed. The cluster's own stay, so that no running VM loses its disk. A disk that a stranger
held is held by this node from then on, under a key that any owner may preempt, so it is never open to everybody.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

from model.cluster.definition import ClusterDefinition, initiator_name
from model.cluster.vocabulary import Instant, LunId, NodeId, PathName, ReservationKey
from model.history.facts import FactKind
from model.storage.scsi import Registration, ReservationType, Status
from node.core.fencing.disk_online import SPARE
from node.core.fencing.reservation import enrol, full_status, is_absent, preempt
from node.core.interface.effects import Reply
from node.core.interface.outbox import Outbox
from node.core.interface.procedure import Paths, Procedures, Steps, Wait
from node.core.owner.volumes import Volumes, procedure_on

from .decision import Outcome

ROUNDS = 12
PAUSE_US = 50_000
_OF_ALL = (ReservationType.WRITE_EXCLUSIVE_ALL_REGISTRANTS, ReservationType.EXCLUSIVE_ACCESS_ALL_REGISTRANTS)


class Clearings:
    """What operators of this node want cleared, a LUN at a time."""

    __slots__ = ("_initiators", "_me", "_name", "_out", "_paths", "_procedures", "_volumes")

    def __init__(
        self,
        me: NodeId,
        definition: ClusterDefinition,
        procedures: Procedures,
        paths: Paths,
        volumes: Volumes,
        out: Outbox,
    ) -> None:
        self._me = me
        self._name = initiator_name(definition.node_name(me))
        self._initiators = frozenset(initiator_name(node.name) for node in definition.nodes)
        self._procedures = procedures
        self._paths = paths
        self._volumes = volumes
        self._out = out

    def requested(self, now: Instant, ticket: int, lun: LunId) -> None:
        """An operator asks this node to clear a disk; the Reply comes when it is done."""
        shared = self._volumes.has(lun)
        name = procedure_on(lun) if shared else f"clear:{lun}"
        if self._procedures.active(name):
            self._out.add(Reply(ticket, False, "busy", f"this node is changing its own keys on LUN {lun}; ask again"))
            return

        def idle() -> bool:
            return shared or not any(run.lun == lun for run in self._volumes.runs.values())

        steps = clear(self._paths, self._name, self._initiators, lun, self._me, idle, shared=shared)
        self._procedures.start(now, name, steps, partial(self._done, ticket))

    def _done(self, ticket: int, now: Instant, outcome: Outcome) -> None:
        if outcome.ok:
            self._out.fact(FactKind.REQUEST_DONE, outcome.text, asker=self._me)
        self._out.add(Reply(ticket, outcome.ok, outcome.code, outcome.text))
        self._volumes.look(now)


def clear(
    paths: Paths,
    initiator: str,
    ours: frozenset[str],
    lun: LunId,
    me: NodeId,
    idle: Callable[[], bool],
    *,
    shared: bool = False,
) -> Steps[Outcome]:
    """Remove every key that no node of the cluster (`ours`) is registered under, and a reservation made with one.

    `idle`: whether nothing runs here on this disk, or comes online. Until then the node is not registered anew: a VM
    that has lost its disk, and is about to be turned off, could write again.
    `shared`: it is a volume, where this node's key stands whoever holds the reservation. Elsewhere only a holder's key
    is sure to stay: any other may be taken back by whatever registered it, and with it what it has come to hold.
    """
    spare = ReservationKey(SPARE, me).encode()
    removed: dict[str, None] = {}
    for _ in range(ROUNDS):
        path, rows = yield from _look(paths, lun)
        if path is None:
            if (yield from is_absent(paths, lun)):
                return Outcome(False, "unknown-lun", f"the array shows this node no LUN {lun}; see `hvc get luns`")
            return Outcome(False, "no-path", "the array does not answer this node; ask another one, with --node")
        strangers = _strangers(rows, ours)
        of_all = any(row.type in _OF_ALL for row in rows)  # nothing of ours reserves like that
        mine = [row for row in rows if row.nexus.initiator == initiator]
        if not strangers and not of_all:
            for row in mine:
                if row.key == spare and not row.holder:
                    yield from enrol(row.nexus.port, lun, 0, old=spare)
            return _told(lun, removed)
        up = paths()
        sure = (row for row in mine if row.nexus.port in up and row.key not in strangers)
        own = next((row for row in sure if row.key == spare or shared or (row.holder and not of_all)), None)
        if own is None and not idle():
            yield Wait(PAUSE_US)
        elif own is None:
            old = next((row.key for row in mine if row.nexus.port == path), 0)
            if (yield from enrol(path, lun, spare, old=old))[0].status is not Status.GOOD:
                yield Wait(PAUSE_US)
            elif old in strangers:
                removed[strangers[old]] = None
        else:
            for key in (0,) if of_all else sorted(strangers):
                if (yield from preempt(own.nexus.port, lun, own.key, key)) is Status.GOOD:
                    removed.update(dict.fromkeys(strangers.values() if of_all else (strangers[key],)))
    if not idle():
        return Outcome(False, "busy", f"what this node runs on LUN {lun} is not off yet; ask again, or another one")
    return Outcome(False, "contended", f"others keep registering on LUN {lun}; stop them, then ask again")


def _look(paths: Paths, lun: LunId) -> Steps[tuple[PathName | None, tuple[Registration, ...]]]:
    """A path that answers, and who is registered."""
    for path in paths():
        status = yield from full_status(path, lun)
        if status is not None:
            return path, status.registrations
    return None, ()


def _strangers(rows: tuple[Registration, ...], ours: frozenset[str]) -> dict[int, str]:
    """Keys that no node of the cluster uses, each with who is registered under it."""
    used = {row.key for row in rows if row.nexus.initiator in ours and ReservationKey.decode(row.key) is not None}
    return {row.key: f"{row.key:#x} of {row.nexus.initiator}" for row in rows if row.key not in used}


def _told(lun: LunId, removed: Iterable[str]) -> Outcome:
    what = ", ".join(removed)
    if not what:
        return Outcome(True, "ok", f"no host outside the cluster is registered on LUN {lun}")
    return Outcome(True, "ok", f"LUN {lun} is cleared of {what}; a group that failed for it is tried with `hvc online`")
