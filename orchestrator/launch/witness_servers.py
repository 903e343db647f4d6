"""The servers of the file share and cloud witnesses that are added to a running lab.

Each server has a data directory, `data/.witnesses/SERVER`, from which `hvc up` starts it again. A replaced server keeps
running, because a node that was down during the change still has the old witness in its log. Ports change with every
`hvc up`, so the nodes look up a server's address by name in `LabDir.witness_servers`.
"""

from pathlib import Path

from model.cluster.definition import WitnessResource
from model.errors import Exit, Failure
from model.values import replace
from orchestrator.driver.local import Local
from orchestrator.driver.state import ProcessRecord, ProcessRole
from runtime.process import ports

from . import plan


async def start(driver: Local, witness: WitnessResource) -> bool:
    """Create and start the server of a witness. Return False if the lab already has it. Raises Failure."""
    directory = driver.directory
    with await directory.lock():
        runtime = driver.runtime
        known = runtime.process(witness.server)
        if known is not None and known.spec.role is not ProcessRole.WITNESS:
            raise Failure(Exit.REFUSED, f"the lab already has a process named {known.spec.name}", "choose another name")
        if known is not None:
            return False
        host = runtime.of_role(ProcessRole.NODE)[0].spec.host
        taken = plan.ports_of_other_labs(directory) | {process.spec.port for process in runtime.processes}
        taken |= {published.port for published in (*runtime.ports, *runtime.services)}
        port = next(port for port in ports.free(len(taken) + 1, host) if port not in taken)
        spec = plan.witness_spec(directory, witness, host, port)
        Path(spec.data).mkdir(parents=True, exist_ok=True, mode=0o700)
        directory.save(replace(runtime, processes=(*runtime.processes, ProcessRecord(spec))))
    await driver.start(witness.server)
    return True
