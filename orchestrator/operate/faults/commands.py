"""Injects a fault for an operator, who uses a command or the API."""

from typing import TYPE_CHECKING

from model.scenario.faults import Fault, HealLinks
from model.scenario.targets import ALL_NODES
from orchestrator.driver.driver import Driver
from orchestrator.operate.done import OperationResult

from . import injection

if TYPE_CHECKING:
    from orchestrator.observe.observer import Observer


async def inject(fault: Fault, driver: Driver, observer: Observer | None = None) -> OperationResult:
    """Do what `injection.inject` does. Healing all links also undoes what a killed run has left. Raises Failure."""
    result = await injection.inject(fault, driver, observer)
    if fault not in (HealLinks(), HealLinks(ALL_NODES)) or driver.link_store.read().attack is None:
        return result
    from .attack_claim import undo_abandoned  # imports gRPC, which would slow down `hvc --help`

    return await undo_abandoned(driver, result)
