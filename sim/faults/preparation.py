"""Prepares an operation on the simulated array, by the steps of `model.operations.preparation`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from model import operations as op
from model.cluster.vocabulary import LunId
from model.operations.preparation import PreparedOperation, free_lun, prepare
from model.scenario.actions import Submit
from model.status.lun_survey import LunSurvey
from model.values import replace

if TYPE_CHECKING:
    from sim.checkers.lab import CheckedWorld


class ArrayUnavailable(Exception):
    """The array is dead or about to crash, so it cannot create a LUN."""


class _SimulatedLuns:
    """The `LunProvider` of a simulated world. It never waits."""

    def __init__(self, world: CheckedWorld) -> None:
        self._array = world.array
        self.witness_blocks = world.witness_blocks

    def sizes(self) -> dict[int, int]:
        return {lun: image.blocks for lun, image in self._array.images.items()}

    def addable(self) -> list[LunId]:
        return list(self._array.images)

    async def survey(self, lun: LunId) -> LunSurvey:
        return self._array.media[lun].survey()

    async def provide(self, lun: LunId | None, blocks: int) -> LunId:
        if lun is None:
            lun = free_lun(self._array.images)
        if lun in self._array.images:
            return lun
        if not self._array.alive or self._array.crash_in is not None:
            raise ArrayUnavailable
        self._array.create_lun(lun, blocks)
        return lun

    async def provide_local(self, blocks: int, *, exact: bool) -> LunId:
        return await self.provide(None, blocks)


def prepared(world: CheckedWorld, submit: Submit) -> op.Operation:
    """Return the operation to send, after creating its LUN. Raises Failure or ArrayUnavailable."""
    operation = submit.operation
    if isinstance(operation, op.NewCluster):
        operation = replace(operation, known_epoch=world.layout.epoch)
    steps = prepare(operation, world.definition, _SimulatedLuns(world), skip_lun_check=submit.skip_lun_check)
    try:
        steps.send(None)  # nothing waits, so the coroutine ends in its first step, without an event loop
    except StopIteration as ended:
        result: PreparedOperation = ended.value
        return result.operation
    raise AssertionError("the simulated array never waits")
