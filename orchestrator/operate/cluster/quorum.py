"""Set-ClusterQuorum: use no witness, or replace the witness with a disk, a file share or a cloud witness.

The lab first provides the new witness: it creates the LUN or starts the server. The leader then checks the witness and
changes the voter set.
"""

from typing import Final

from model import operations as op
from model.cluster.core_groups import WITNESS
from model.cluster.definition import WitnessResource
from model.cluster.vocabulary import ResourceState
from model.status import health
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.done import OperationResult
from orchestrator.operate.requests import send
from orchestrator.operate.steps import Caller, run
from orchestrator.operate.storage import luns
from orchestrator.operate.storage.preparation import LabPreparation

SWITCH_TIMEOUT_S: Final = 120.0


@run.register
async def _set_quorum(operation: op.SetQuorum, caller: Caller) -> OperationResult:
    """Provide a new witness, and wait until it is in use."""
    observer = caller.observer
    snapshot = await observer.poll_all()
    before = snapshot.definition
    preparation = LabPreparation(observer, snapshot)
    prepared = await preparation.run(operation)
    async with luns.undone_if_refused(observer, prepared):
        text = await send(observer, prepared.operation)
    if prepared.lun is None:
        witness = operation.resource(before, observer.driver.initial_definition)
    else:
        witness = WitnessResource(prepared.lun)
    if witness is not None and witness != before.witness:
        await observer.until(lambda now: _is_in_use(now, witness), f"{witness} to come online", SWITCH_TIMEOUT_S)
    return OperationResult(f"{preparation.created}; {text}" if preparation.created else text)


def _is_in_use(snapshot: Snapshot, resource: WitnessResource) -> bool:
    """Return True if a node holds the witness, and the witness has its vote if it should have one."""
    if snapshot.best is None or not snapshot.has_leader or snapshot.witness_holder is None:
        return False
    row = snapshot.best
    wanted = (resource.lun, "", "disk") if resource.kind is None else (None, resource.name, resource.kind.value)
    voting = health.NO_WITNESS_VOTE not in health.problems(snapshot.lab_state())
    is_online = row.core.resource(WITNESS).state is ResourceState.ONLINE
    return voting and is_online and (row.witness_lun, row.witness_name, row.witness) == wanted
