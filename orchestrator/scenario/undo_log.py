"""Keeps a run's claim up to date with what the run does to one cluster."""

from __future__ import annotations

from model import operations as op
from model.links.table import AttackChange, AttackChangeKind, LinkRule
from model.scenario.actions import describe_action
from model.scenario.faults import (
    Fault,
    FreezeProcess,
    HealLinks,
    HideLun,
    KillProcess,
    PauseGuests,
    ResumeGuests,
    StartProcess,
    ThawProcess,
)
from model.scenario.link_changes import LinkFault, selected_links, without_links
from model.values import replace
from orchestrator.observe.observer import Observer
from orchestrator.operate.faults.attack_claim import AttackClaim, guests_name


class UndoLog:
    """Records the faults and operations that last. Their targets must be resolved. All methods raise Failure."""

    def __init__(self, claim: AttackClaim, observer: Observer) -> None:
        self._claim = claim
        self._observer = observer
        self._driver = observer.driver
        self._guests = guests_name(observer.driver)

    async def before(self, action: Fault | op.Operation) -> None:
        """Record what an action is about to change."""
        if isinstance(action, LinkFault) and not isinstance(action, HealLinks):
            links = tuple(selected_links(self._driver.definition, action))
            await self._record(AttackChangeKind.LINKS, describe_action(action), links=links)
        match action:
            case KillProcess():
                await self._record(AttackChangeKind.KILL, action.target)
            case FreezeProcess():
                await self._record(AttackChangeKind.FREEZE, action.target)
            case PauseGuests():
                for vm in action.vms:
                    await self._record(AttackChangeKind.PAUSE_VM, vm)
            case HideLun():
                await self._record(AttackChangeKind.HIDE_LUN, str(action.lun))
            case op.Stop() | op.Shutdown():
                await self._record(AttackChangeKind.KILL, self._node_name(action.name))
            case op.Pause():
                await self._record(AttackChangeKind.DRAIN, self._node_name(action.name))
            case op.SetCluster():
                properties = (await self._observer.poll_all()).properties
                for name, value in action.properties().items():
                    original = int(getattr(properties, name))
                    await self._claim.record(
                        AttackChange(AttackChangeKind.PROPERTY, name, self._guests, original, value=value)
                    )
            case _:
                pass

    async def after(self, action: Fault | op.Operation) -> None:
        """Forget the changes that a successful action has undone."""
        match action:
            case StartProcess():
                await self.forget(AttackChangeKind.KILL, action.target)
            case ThawProcess() | KillProcess():
                await self.forget(AttackChangeKind.FREEZE, action.target)
            case ResumeGuests():
                for vm in action.vms:
                    await self.forget(AttackChangeKind.PAUSE_VM, vm)
            case HealLinks():
                await self._claim.forget(self._is_healed)
            case op.Resume():
                await self.forget(AttackChangeKind.DRAIN, self._node_name(action.name))
            case op.SetCluster():
                for name, value in action.properties().items():
                    await self.forget(AttackChangeKind.PROPERTY, name, value)
            case _:
                pass

    async def forget(self, kind: AttackChangeKind, target: str, original: int = 0) -> None:
        undone = AttackChange(kind, target, self._guests, original)
        await self._claim.forget(lambda change: replace(change, value=0) == undone)

    async def _record(self, kind: AttackChangeKind, target: str, links: tuple[LinkRule, ...] = ()) -> None:
        await self._claim.record(AttackChange(kind, target, self._guests, links=links))

    def _is_healed(self, change: AttackChange) -> bool:
        if change.kind is not AttackChangeKind.LINKS or change.guests != self._guests:
            return False
        rules = self._driver.link_store.read().rules
        return without_links(rules, change.links) == rules

    def _node_name(self, name: str) -> str:
        nodes = self._driver.definition.nodes
        return next((node.name for node in nodes if name.lower() in (node.name.lower(), str(node.id))), name)
