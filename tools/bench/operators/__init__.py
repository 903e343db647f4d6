"""Check that each operation takes effect exactly once, with eight operators at work while nodes are killed.

The operators send random operations in parallel. They share VMs, rules, group sets, volumes and the array, but each
value, such as one setting of a VM, has one operator. After every operation, its operator compares the cluster's state
with the results that it was given. A success must have taken effect once, and a refusal not at all. An operation whose
outcome is unknown, or that started and then failed, may have taken effect once. Every second victim is the leader.
Clients write to the operators' VMs throughout, and no acknowledged write may be lost.

A seed fixes the random choices, but not the timing of the processes.
"""

import asyncio
import random
import time
from collections import Counter
from collections.abc import Sequence
from typing import Final

from model import operations as op
from model.cluster.vocabulary import LunId, NodeId
from model.errors import Failure
from model.lab.lab import Lab, LabLun
from model.values import replace
from orchestrator.clients.probe import Probe
from orchestrator.observe.observer import Observer
from orchestrator.observe.snapshot import Snapshot
from orchestrator.operate.faults import injection
from orchestrator.operate.operations import perform
from tools.bench.harness import BenchRun, entry, option, progress, random_seed
from tools.bench.labs import DEADLINE_S, lost_writes, make_lab, running

from .ledger import ReportedResult
from .operator import NODES, OPERATORS, PAUSED_NODE, RULES, SETS, VOLUMES, Operator, disk_bytes

PROBE_S: Final = 0.1
MIN_KILLS: Final = 2
MAX_UP_S: Final = 5.0
MAX_DOWN_S: Final = 4.0
"""Twice the detection time, so that some nodes return before they are missed."""


def _lab() -> Lab:
    lab = make_lab(len(NODES), OPERATORS, 0.1, same_subnet_threshold=20, failover_threshold=1000)
    disks = (LabLun(LunId(vm.role.disk.lun), disk_bytes(number)) for number, vm in enumerate(lab.vms))
    return replace(lab, luns=(lab.luns[0], *disks))


def _is_whole(snapshot: Snapshot) -> bool:
    """Return True if every node is a member in its current incarnation."""
    members = {row.id: row.incarnation for row in snapshot.nodes if row.active}
    started = {node: reply.incarnation for node, reply in snapshot.replies.items()}
    return snapshot.has_leader and len(members) == len(NODES) and members == started


async def _kill_nodes(observer: Observer, chance: random.Random, end_s: float) -> Counter[str]:
    """Kill and restart one node at a time until `end_s`. Return the number of leaders and followers killed."""
    killed = Counter[str]()
    while time.monotonic() < end_s or killed.total() < MIN_KILLS:
        await asyncio.sleep(chance.uniform(1, MAX_UP_S))
        best = (await observer.until(_is_whole, "every node to join", DEADLINE_S)).best
        assert best is not None, "there is a leader"
        follower = chance.choice([node for node in NODES if node != best.leader])
        role, victim = ("follower", follower) if killed.total() % 2 else ("leader", best.leader)
        name = observer.driver.definition.node_name(NodeId(victim))
        await injection.kill(observer.driver, name)
        progress(f"killed {name}, a {role}")
        killed[role] += 1
        await asyncio.sleep(chance.uniform(0, MAX_DOWN_S))
        await injection.start(observer.driver, name)
    return killed


async def _work(observer: Observer, operators: Sequence[Operator], seed: int, seconds: float) -> Counter[str]:
    """Let the operators work until the last killed node has been started again. Return the kills."""
    began = time.monotonic()

    async def operate(operator: Operator) -> None:
        while not kills.done():
            await operator.step(min((time.monotonic() - began) / seconds, 1))

    try:
        async with asyncio.TaskGroup() as tasks:
            kills = tasks.create_task(_kill_nodes(observer, random.Random(seed), began + seconds))
            for worker in operators:
                tasks.create_task(operate(worker))
    except* Failure as errors:
        raise errors.exceptions[0] from None
    return kills.result()


async def _verify_writes(run: BenchRun, probe: Probe) -> None:
    settled_s = time.monotonic()
    for vm in probe.stats:
        run.check(await probe.until_acknowledged(vm, settled_s, DEADLINE_S), f"{vm} accepts no write at the end")
    await probe.pause()
    verdicts = [await probe.verify(vm) for vm in probe.stats]
    run.problems += [f"{verdict.vm}: {problem}" for verdict in verdicts for problem in verdict.problems]
    run.record("writes", acknowledged=sum(verdict.acknowledged for verdict in verdicts), lost=lost_writes(verdicts))


def _record(run: BenchRun, operators: Sequence[Operator]) -> None:
    results = sum((operator.results for operator in operators), Counter[tuple[str, ReportedResult]]())
    for name in sorted({name for name, _ in results}):
        run.record(name, **{result.value: results[name, result] for result in ReportedResult})
    run.record(
        "all", **{kind.value: sum(n for (_, result), n in results.items() if result is kind) for kind in ReportedResult}
    )
    run.problems += [problem for operator in operators for problem in operator.problems]


@entry()
@option("--minutes", 5.0, "Duration.")
@random_seed()
async def command(run: BenchRun, minutes: float, seed: int) -> None:
    async with running(_lab(), run.folder) as driver, Observer(driver) as observer:
        for operation in (
            *(op.AddVolume(name=name) for name in VOLUMES),
            *(op.SetAffinityRule(name, "different-node", soft=True) for name in RULES),
            *(op.SetGroupSet(name) for name in SETS),
        ):
            await perform(observer, operation)
        operators = [Operator(number, observer, random.Random(f"{seed}/{number}")) for number in range(OPERATORS)]
        try:
            for operator in operators:
                await operator.check()
            async with Probe((await driver.addresses()).vms, PROBE_S) as probe:
                run.record("kills", **await _work(observer, operators, seed, minutes * 60))
                await observer.until(_is_whole, "every node to join", DEADLINE_S)
                for operator in operators:
                    await operator.check()
                await perform(observer, op.Resume(str(PAUSED_NODE)))
                await _verify_writes(run, probe)
            await observer.until_healthy(DEADLINE_S)
        finally:
            _record(run, operators)
