"""Executes administrative requests: create, grow, delete, mask and unmask LUNs.

Each request gets exactly one reply, and a refused request changes nothing.
"""

from collections.abc import Callable
from typing import assert_never

from model.cluster.vocabulary import MAX_LUN_BLOCKS, MAX_LUNS, LunId
from model.storage.scsi import (
    MAX_INITIATOR_NAME,
)

from . import sense
from .command_checks import MAX_INITIATORS
from .interface import (
    AdminError,
    AdminEvent,
    AdminReply,
    AllocateBlocks,
    CreateLun,
    DeleteLun,
    DiscardBlocks,
    LunImage,
    Mask,
    ResizeLun,
    SaveImage,
    Unmask,
)
from .logical_unit import LogicalUnit
from .responses import Effects
from .unit_attentions import UnitAttentions


class Administration:
    """Executes administrative requests on the array's LUN table."""

    def __init__(
        self, luns: dict[LunId, LogicalUnit], attentions: UnitAttentions, make: Callable[[LunImage], LogicalUnit]
    ) -> None:
        self._luns = luns
        self._attentions = attentions
        self._make = make

    def handle(self, event: AdminEvent) -> Effects:
        if isinstance(event, CreateLun):
            return self._create(event)
        lun = self._luns.get(event.lun)
        if lun is None:
            return (AdminReply(event.request, AdminError.NO_SUCH_LUN),)
        match event:
            case ResizeLun():
                return self._resize(event, lun)
            case DeleteLun():
                return self._delete(event, lun)
            case Mask():
                if event.overrides_config and event.initiator in lun.initiators:
                    lun.hidden_from.add(event.initiator)
                lun.initiators.discard(event.initiator)
            case Unmask():
                if not 0 < len(event.initiator) <= MAX_INITIATOR_NAME:
                    return (AdminReply(event.request, AdminError.BAD_INITIATOR),)
                if event.initiator not in lun.initiators and len(lun.initiators) >= MAX_INITIATORS:
                    return (AdminReply(event.request, AdminError.TOO_MANY_INITIATORS),)
                lun.initiators.add(event.initiator)
                lun.hidden_from.discard(event.initiator)
            case _:
                assert_never(event)
        return lun.save(), AdminReply(event.request)

    def _create(self, event: CreateLun) -> Effects:
        free = (LunId(number) for number in range(1, MAX_LUNS) if number not in self._luns)
        number = next(free, None) if event.lun is None else event.lun
        if number is None:
            return (AdminReply(event.request, AdminError.NO_FREE_LUN),)
        if (lun := self._luns.get(number)) is not None:
            if lun.blocks != event.blocks or lun.initiators.isdisjoint(event.initiators):
                return (AdminReply(event.request, AdminError.LUN_EXISTS),)
            lun.shared = True
            return (AdminReply(event.request, lun=number),)
        error = None
        if not 0 <= number < MAX_LUNS:
            error = AdminError.BAD_LUN
        elif not 0 < event.blocks <= MAX_LUN_BLOCKS:
            error = AdminError.BAD_SIZE
        elif not all(0 < len(initiator) <= MAX_INITIATOR_NAME for initiator in event.initiators):
            error = AdminError.BAD_INITIATOR
        elif len(event.initiators) > MAX_INITIATORS:
            error = AdminError.TOO_MANY_INITIATORS
        if error is not None:
            return (AdminReply(event.request, error),)
        lun = self._luns[number] = self._make(LunImage(number, event.blocks, event.initiators))
        lun.shared = False
        return AllocateBlocks(number, lun.blocks, True), lun.save(), AdminReply(event.request, lun=number)

    def _resize(self, event: ResizeLun, lun: LogicalUnit) -> Effects:
        if not 0 < event.blocks <= MAX_LUN_BLOCKS:
            return (AdminReply(event.request, AdminError.BAD_SIZE),)
        if event.blocks < lun.blocks:
            return (AdminReply(event.request, AdminError.SHRINK),)
        return *self.grow(lun, event.blocks), AdminReply(event.request)

    def grow(self, lun: LogicalUnit, blocks: int) -> Effects:
        """Grow a LUN to a valid size, and notify its initiators."""
        if blocks == lun.blocks:
            return ()
        lun.blocks = blocks
        self._attentions.add_for_all(lun.id, sense.CAPACITY_CHANGED)
        return AllocateBlocks(lun.id, blocks, False), lun.save()

    def _delete(self, event: DeleteLun, lun: LogicalUnit) -> Effects:
        if lun.reservations.parts()[1] and not event.force:
            return (AdminReply(event.request, AdminError.REGISTERED),)
        if event.undo and lun.shared:
            return (AdminReply(event.request, AdminError.SHARED),)
        del self._luns[lun.id]
        self._attentions.forget(lun.id)
        return SaveImage(lun.id, None), DiscardBlocks(lun.id), AdminReply(event.request)
