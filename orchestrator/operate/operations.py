"""Performs an operation of `model.operations` on a running lab. Every front end calls `perform`."""

from model.operations import Move, Operation, Pause
from model.values import replace
from orchestrator.driver.compose import Compose
from orchestrator.driver.in_container import InContainer
from orchestrator.observe.observer import Observer

from .cluster import lifetime, nodes, quorum  # noqa: F401  they register steps
from .done import OperationResult, Progress, no_progress
from .steps import Caller, run
from .storage import checkpoints, layout, storage_migration, volumes  # noqa: F401  they register steps
from .vms import groups  # noqa: F401  they register steps


async def perform(
    observer: Observer, operation: Operation, wait_s: float | None = None, progress: Progress = no_progress
) -> OperationResult:
    """Perform an operation, and return its result.

    A lasting operation continues after `wait_s` real seconds; by default, the call waits until it ends. Raises Failure
    as the operation's docstring describes. The status is TIMEOUT if the outcome is unknown.
    """
    operation.check()
    restarted = await _guest_nodes_restarted(observer, operation)
    result = await run(operation, Caller(observer, wait_s, progress))
    warnings = [f"{vm} restarts when it moves, because a guest node cannot leave its container" for vm in restarted]
    return replace(result, warnings=(*result.warnings, *warnings))


async def _guest_nodes_restarted(observer: Observer, operation: Operation) -> list[str]:
    """Return the running guest nodes that an operation moves between containers."""
    driver = observer.driver
    if not (isinstance(operation, Move | Pause) and isinstance(driver, Compose | InContainer) and driver.record.nested):
        return []
    snapshot = await observer.poll()
    moved = []
    for host in snapshot.replies:
        running = driver.record.guest_nodes.intersection(snapshot.running(host))
        if isinstance(operation, Move):
            moved += [vm for vm in running if vm.lower() == operation.vm.lower()]
        elif operation.drain and operation.name.lower() in (snapshot.node_name(host).lower(), str(host)):
            moved += running
    return sorted(moved)
