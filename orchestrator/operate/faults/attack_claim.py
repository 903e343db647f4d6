"""Lets one run at a time attack a lab, and undoes what a killed run has left.

A run records each change before it makes it, and forgets it after the repair. So a recorded change may not be in force,
and undoing one must be idempotent. Whoever undoes a dead run's changes takes over its claim first.
"""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Callable
from typing import Final

from model import operations as op
from model.errors import Exit, Failure
from model.links.table import AttackChange, AttackChangeKind, AttackRecord
from model.scenario.actions import Action, Submit, action_of
from model.scenario.faults import Fault, ProcessFault, StartProcess
from model.scenario.link_changes import without_links
from model.values import replace
from orchestrator.driver import attack_owner, link_sync
from orchestrator.driver.driver import Driver
from orchestrator.observe.observer import Observer
from orchestrator.operate.done import OperationResult, Progress, no_progress
from orchestrator.operate.nested.drivers import nested_drivers
from orchestrator.operate.requests import send
from runtime.process.link_store import wall_clock_us

from . import injection

UNDER_ATTACK: Final = "under-attack"
POLL_S: Final = 0.5
WAIT_S: Final = 120.0
"""How long a cluster may take to reply or to elect a leader. A guest cluster has to boot first."""


class AttackClaim:
    """A run's claim on a lab with its guest clusters. All methods raise Failure.

    `inherited` has the changes that an earlier run had left, and that no operator has replaced since.
    """

    def __init__(self, driver: Driver, command: str) -> None:
        self.inherited: tuple[AttackChange, ...] = ()
        self._driver = driver
        self._record = attack_owner.new_record(command)
        self._lock = asyncio.Lock()

    async def acquire(self, progress: Progress) -> None:
        """Take the claim. If its holder cannot be looked up, wait until it renews its lease or loses it."""

        def take(held: AttackRecord | None) -> AttackRecord:
            if held is not None and attack_owner.is_running(held):
                return held
            return replace(self._record, changes=held.changes if held else (), renewed_us=wall_clock_us())

        first_seen = None
        while True:
            held = await link_sync.change_attack(self._driver, take)
            assert held is not None, "`take` returns a record"
            if held.id == self._record.id:
                self._record = held
                self.inherited = held.changes
                return
            if attack_owner.is_visible(held) or first_seen not in (None, held):
                where = f"pid {held.pid}" if attack_owner.is_visible(held) else "in another container or machine"
                text = f"`{held.command}` ({where}) is attacking {self._driver.definition.name}"
                raise Failure(Exit.REFUSED, text, "wait until it ends, or stop it", code=UNDER_ATTACK)
            if first_seen is None:
                progress(f"waiting up to {attack_owner.LEASE_S:g} s to see whether `{held.command}` is still running")
            first_seen = held
            await asyncio.sleep(POLL_S)

    async def record(self, change: AttackChange) -> None:
        """Store a change that is about to be made. A property keeps the value from before its first change."""

        def add(record: AttackRecord) -> AttackRecord:
            changes = list(record.changes)
            for at, known in enumerate(changes):
                if replace(known, original=change.original, value=change.value) == change:
                    if change.value != known.original:  # otherwise this is its repair, which may yet fail
                        changes[at] = replace(known, value=change.value)
                    return replace(record, changes=tuple(changes))
            return replace(record, changes=(*changes, change))

        await self._update(add)

    async def forget(self, is_undone: Callable[[AttackChange], bool]) -> None:
        """Remove the changes that need no undoing any more."""

        def remove(record: AttackRecord) -> AttackRecord:
            return replace(record, changes=tuple(change for change in record.changes if not is_undone(change)))

        if any(map(is_undone, self._record.changes)):
            await self._update(remove)

    async def undo(self, progress: Progress) -> None:
        """Undo the recorded changes, those of the hosts first."""
        if not self._record.changes:
            return
        await self._renew()  # raises if the changes now belong to another run
        for cluster in (self._driver, *nested_drivers(self._driver)):
            changes = [change for change in self._record.changes if change.nested == nested_name(cluster)]
            async with Observer(cluster) as observer:
                for change in sorted(changes, key=_turn):
                    progress(f"undoing: {change}")
                    if not await _undo(observer, change):
                        progress(f"{change.target} was set again since, and keeps that value")
                        self.inherited = tuple(other for other in self.inherited if other != change)
                    await self.forget(change.__eq__)

    async def keep_renewing(self) -> None:
        """Renew the lease until cancelled. A lab of processes needs none, because its users share their pids."""
        while self._driver.link_store.file is None:
            await asyncio.sleep(attack_owner.RENEW_S)
            with contextlib.suppress(Failure):  # if the claim is lost, the next `record` says so
                await self._renew()

    async def release(self) -> None:
        """Give up the claim. Changes that are not undone stay on record."""
        await self._update(lambda record: replace(record, has_ended=True))

    async def _renew(self) -> None:
        await self._update(lambda record: replace(record, renewed_us=wall_clock_us()))

    async def _update(self, edit: Callable[[AttackRecord], AttackRecord]) -> None:
        def store(held: AttackRecord | None) -> AttackRecord | None:
            if held is None or held.id != edited.id:
                raise Failure(Exit.REFUSED, "this run has lost its claim on the lab", "see `hvc status`")
            return None if edited.has_ended and not edited.changes else edited

        async with self._lock:
            edited = edit(self._record)
            await link_sync.change_attack(self._driver, store)
            self._record = edited


def nested_name(cluster: Driver) -> str:
    """Return the value of `AttackChange.guests` for a cluster."""
    return "" if cluster.hosts is None else cluster.initial_definition.name


@contextlib.asynccontextmanager
async def claimed(driver: Driver, command: str, progress: Progress) -> AsyncIterator[AttackClaim]:
    """Claim a lab, and undo what an earlier run has left. At the end, undo what is still recorded.

    Raises Failure, with the code UNDER_ATTACK if another run has the claim.
    """
    if driver.link_store.file is None:  # only the nodes know of an earlier run
        async with Observer(driver) as observer:
            await observer.until(lambda now: bool(now.replies), "a node to reply", WAIT_S)
    claim = AttackClaim(driver, command)
    await claim.acquire(progress)

    async def undo_and_report() -> None:
        try:
            await claim.undo(progress)
        except Failure as error:
            progress(f"warning: not every change was undone ({error.text}); run `hvc heal --all`")

    async def release() -> None:
        renewing.cancel()
        await asyncio.wait([renewing])
        with contextlib.suppress(Failure):  # the lab is gone, or belongs to another run; the verdict is still valid
            await claim.release()

    renewing = asyncio.create_task(claim.keep_renewing(), name="renew the claim")
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(release)
        if claim.inherited:
            progress("an earlier run has left changes in this lab")
        await claim.undo(progress)
        stack.push_async_callback(undo_and_report)
        yield claim


async def undo_abandoned(driver: Driver, healed: OperationResult) -> OperationResult:
    """Undo what a dead run has left, and add that to the result of healing all links. Raises Failure."""
    try:
        async with claimed(driver, "hvc heal", no_progress) as claim:
            lines = [f"undone: {change}" for change in claim.inherited]
    except Failure as error:
        if error.code != UNDER_ATTACK:
            raise
        return replace(healed, warnings=(f"{error.text}, so its other changes stay",))
    if not lines:
        return healed
    return OperationResult("\n".join([healed.text, *lines] if healed.changed else lines))


def repair_of(change: AttackChange) -> Action | None:
    """Return the step that undoes a change, or None for a change of links or of a property."""
    return action_of(json.loads(change.repair)) if change.repair else None


def _turn(change: AttackChange) -> tuple[int, bool]:
    """Order the repairs. A start may wait for a frozen process, and quorum for a hidden witness."""
    repair = repair_of(change)
    waits = isinstance(repair, StartProcess) or (isinstance(repair, Fault) and repair.NEEDS_QUORUM)
    return list(AttackChangeKind).index(change.kind), waits


async def _undo(observer: Observer, change: AttackChange) -> bool:
    """Undo a change. Return False if an operator's later change has replaced it."""
    driver = observer.driver
    match repair_of(change):
        case Submit() as repair:
            await _send_to_leader(observer, repair.operation)
        case Fault() as repair:
            await _inject(observer, repair)
        case None if change.kind is AttackChangeKind.LINKS:
            if driver.link_store.file is None:
                await observer.until(lambda now: bool(now.replies), "a node to reply", WAIT_S)
            await link_sync.change(driver, lambda rules, _now: without_links(rules, change.links))
        case None:
            properties = (await observer.until(lambda now: now.is_settled, "a leader", WAIT_S)).properties
            if getattr(properties, change.target) not in (change.value, change.original):
                return False
            await _send_to_leader(observer, op.SetCluster({change.target: change.original}))
    return True


async def _inject(observer: Observer, repair: Fault) -> None:
    if isinstance(repair, ProcessFault) and not await injection.changes_state(observer.driver, repair):
        return
    if repair.NEEDS_QUORUM:
        await observer.until(lambda now: now.is_settled, "a leader", WAIT_S)
    try:
        await injection.inject(repair, observer.driver, observer, advise=False)
    except Failure as error:
        if error.status is not Exit.NOT_FOUND:  # a removed VM must not block every later run
            raise


async def _send_to_leader(observer: Observer, operation: op.Operation) -> None:
    snapshot = await observer.until(lambda now: now.has_leader, "a leader", WAIT_S)
    if snapshot.definition.bare:  # the cluster was removed, and the change with it
        return
    try:
        await send(observer, operation)
    except Failure as error:
        if error.status is not Exit.NOT_FOUND:  # an evicted node must not block every later run
            raise
