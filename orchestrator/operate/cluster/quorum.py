"""Set-ClusterQuorum: use no witness, or replace the witness with a disk, a file share or a cloud witness.

The lab first provides the new witness: it creates the LUN or starts the server. The leader then checks the witness and
changes the voter set.
"""

from __future__ import annotations

from typing import Final

from model import operations as op
from model.cluster.core_groups import WITNESS
from model.cluster.definition import FileWitnessKind, WitnessResource
from model.cluster.properties import PROFILES
from model.cluster.vocabulary import BLOCK_BYTES, LunId, ResourceState
from model.errors import Exit, Failure
from model.lab.short_form import LARGE_LUN_BYTES
from model.lab.witness import CLOUD_SINCE
from model.operations.cluster import require_cluster
from model.status import health
from orchestrator.driver.compose import ADD_WITNESS_SERVER, NO_WITNESS_SERVER, Compose
from orchestrator.driver.in_container import InContainer
from orchestrator.driver.local import Local
from orchestrator.launch import witness_servers
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.done import OperationResult
from orchestrator.operate.requests import send
from orchestrator.operate.steps import Caller, run
from orchestrator.operate.storage import luns

SWITCH_TIMEOUT_S: Final = 120.0


@run.register
async def _set_quorum(operation: op.SetQuorum, caller: Caller) -> OperationResult:
    """Provide a new witness, and wait until it is in use."""
    observer = caller.observer
    operation, witness, created = await provide_witness(observer, operation)
    try:
        text = await send(observer, operation)
    except Failure as error:
        if created and witness is not None and witness.lun is not None:
            await luns.undo(observer, witness.lun, error)
        raise
    if witness is not None:
        await observer.until(lambda now: _is_in_use(now, witness), f"{witness} to come online", SWITCH_TIMEOUT_S)
    return OperationResult(f"{created}; {text}" if created else text)


async def provide_witness(
    observer: Observer, operation: op.SetQuorum
) -> tuple[op.SetQuorum, WitnessResource | None, str]:
    """Return the operation to send, the witness if it is a new one, and what was created for it. Raises Failure."""
    before = (await observer.poll_all()).definition
    require_cluster(before)
    wanted = operation.resource(before, observer.driver.initial_definition)
    if operation.witness in ("none", "configured") or (wanted is not None and wanted == before.witness):
        return operation, None, ""
    if wanted is not None and wanted.kind is not None:
        return operation, wanted, await _provide_server(observer, wanted)
    lun, created = await _provide_lun(observer, operation, None if wanted is None else wanted.lun)
    return op.SetQuorum(operation.witness, str(lun)), WitnessResource(lun), created


def _is_in_use(snapshot: Snapshot, resource: WitnessResource) -> bool:
    """Return True if a node holds the witness, and the witness has its vote if it should have one."""
    if snapshot.best is None or not snapshot.has_leader or snapshot.witness_holder is None:
        return False
    row = snapshot.best
    wanted = (resource.lun, "", "disk") if resource.kind is None else (None, resource.name, resource.kind.value)
    voting = health.NO_WITNESS_VOTE not in health.problems(snapshot.lab_state())
    is_online = row.core.resource(WITNESS).state is ResourceState.ONLINE
    return voting and is_online and (row.witness_lun, row.witness_name, row.witness) == wanted


async def _provide_server(observer: Observer, resource: WitnessResource) -> str:
    """Start the witness's server if it is missing. Return what was created, or ""."""
    driver, profile = observer.driver, observer.driver.definition.properties.profile
    if resource.kind is FileWitnessKind.CLOUD and PROFILES.index(profile) < PROFILES.index(CLOUD_SINCE):
        raise Failure(Exit.REFUSED, f"{profile} has no cloud witness", "use a file share witness or a disk witness")
    if not resource.name:
        return ""
    if driver.hosts is not None:
        text = "a file share or cloud witness cannot be added to a guest cluster"
        raise Failure(Exit.REFUSED, text, "use a disk witness, or change the lab file and create the lab again")
    if isinstance(driver, Compose | InContainer) and await driver.lacks_witness_server():
        raise Failure(Exit.REFUSED, NO_WITNESS_SERVER, ADD_WITNESS_SERVER)
    if not isinstance(driver, Local):
        return ""  # in containers, the service `witness` hosts every name
    return f"started {resource.server}" if await witness_servers.start(driver, resource) else ""


async def _provide_lun(observer: Observer, operation: op.SetQuorum, lun: LunId | None) -> tuple[LunId, str]:
    """Create a new or missing LUN. Return it, and what was created. Raises Failure if the LUN holds data."""
    snapshot = await observer.poll_all()
    if lun is not None and luns.needs_survey(snapshot, lun):
        op.require_no_overwrite(operation, lun, await luns.survey(observer, snapshot, lun), snapshot.definition)
    lun = await luns.ensure(observer, snapshot, lun, LARGE_LUN_BYTES // BLOCK_BYTES)
    return lun, "" if lun in luns.sizes(snapshot) else f"created LUN {lun}"
