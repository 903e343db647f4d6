"""Time operations from the call to the result: a quick one, a refused one and a live migration.

The quick operation changes a setting of a VM. The refused one moves the VM to its own node. They are sent one at a
time, and then the quick one by several callers at once.
"""

import asyncio
import time

from model import operations as op
from model.errors import Failure
from orchestrator.observe.observer import Observer
from orchestrator.operate.operations import perform

from .harness import BenchRun, entry, option
from .labs import healthy_status, make_lab, running

PER_MIGRATION = 5
"""Quick and refused operations for each migration."""


async def timed(run: BenchRun, subject: str, observer: Observer, operation: op.Operation) -> None:
    """Perform an operation and record its latency. Only the subject "refused" may be refused, and it must be."""
    began, refusal = time.monotonic(), ""
    try:
        await perform(observer, operation)
    except Failure as error:
        refusal = error.text
    run.sample(subject, latency_ms=(time.monotonic() - began) * 1000)
    run.check(bool(refusal) == (subject == "refused"), f"{subject}: {refusal or 'the operation succeeded'}")


@entry(comparable=True)
@option("--nodes", 3, "Hosts.", minimum=2)
@option("--vms", 8, "VMs, and callers in parallel.")
@option("--rounds", 20, "Rounds, each with one migration.")
async def command(run: BenchRun, nodes: int, vms: int, rounds: int) -> None:
    lab = make_lab(nodes, vms, 0.1, same_subnet_threshold=30)
    async with running(lab, run.folder) as driver, Observer(driver) as observer:
        for number in range(rounds):
            owner = next(row.owner for row in (await healthy_status(observer)).groups if row.name == "D1")
            for delay_ms in range(PER_MIGRATION):
                await timed(run, "quick", observer, op.SetGroup("D1", {"restart_delay_ms": delay_ms}))
                await timed(run, "refused", observer, op.Move("D1", str(owner)))
            await timed(run, "live migration", observer, op.Move("D1"))
            changes = (op.SetGroup(vm.name, {"restart_period_ms": 1000 + number}) for vm in lab.vms)
            await asyncio.gather(*(timed(run, "quick, in parallel", observer, change) for change in changes))
