"""The stories `inside-failure` and `recovery`: a fault on the disk of a VM, which a host cluster carries from host to
host, and the one file that mends it.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator
from pathlib import Path
from typing import Final

from model.cluster.vocabulary import US_PER_S
from model.history.facts import FactKind
from orchestrator.disks import checkpoint
from orchestrator.operate import faults

from .outcomes import NO_CLUSTER, FaultOutcome
from .stage import TAKEOVER_S, Stage
from .steps import DemoStep, Plan, kept, noticed

ROLE: Final = "Orders"
SYSTEM: Final = "os-corruption"
APPLICATION: Final = "app-corruption"
UNSERVED_S: Final = 1.0
"""How long an answer is waited for before a client counts as not served; one that is waits some milliseconds."""


def follows_its_disk() -> tuple[DemoStep, ...]:
    """The same fault in VMs of a host cluster and in one of a guest cluster; only a file mends the first ones."""
    first, second = BrokenVm("D1", "system", SYSTEM), BrokenVm("D2", "application", APPLICATION)
    return (
        DemoStep("Who owns what", looked),
        DemoStep("D1 is written to a file, as every night", first.written),
        DemoStep("The system of D1 is corrupted, on its disk", first.corrupted),
        DemoStep("The disk of D1 is restored", first.restored),
        DemoStep("D2 is written to a file", second.written),
        DemoStep("The application of D2 is corrupted, on its disk", second.corrupted),
        DemoStep("The disk of D2 is restored", second.restored),
        DemoStep("The same in a node of the guest cluster", guest_corrupted),
        DemoStep("What the clients were promised", kept(ROLE)),
    )


def recovery() -> tuple[DemoStep, ...]:
    """What one file brings back, and what it does not."""
    vm = BrokenVm("D1", "system", SYSTEM)
    return (
        DemoStep("D1 is written to one file", vm.written),
        DemoStep("The system of D1 is corrupted, on its disk", vm.corrupted),
        DemoStep("D1 is recovered from the file", vm.restored),
    )


async def looked(stage: Stage) -> AsyncGenerator[Plan, None]:
    """Which cluster protects what."""
    assert stage.guests is not None, "its lab has a guest cluster"
    guests = stage.guests.driver.definition
    nodes = [node.name for node in guests.nodes]
    alone = [vm.name for vm in stage.hosts.driver.definition.groups if vm.name not in nodes]
    yield Plan(
        "Look at both clusters",
        f"{' and '.join(alone)} are protected by the cluster of the hosts alone. {ROLE} is a role of {guests.name}, a "
        f"cluster whose nodes are the VMs {' and '.join(nodes)}.",
        "Everything is served.",
    )
    await stage.warm(*alone, ROLE)


class BrokenVm:
    """A VM of the hosts' cluster, with its last checkpoint. `part` of it is corrupted, which `how` says to `hvc`."""

    def __init__(self, vm: str, part: str, how: str) -> None:
        self._vm, self._part, self._how = vm, part, how
        self._fault_us = 0
        self._kept: frozenset[str] = frozenset()
        """The appends that had been acknowledged when the file was written."""

    def _file(self, stage: Stage) -> Path:
        return stage.directory.path / f"{self._vm}.vhd"

    async def written(self, stage: Stage) -> AsyncGenerator[Plan, None]:
        """Write the VM to a file, and let its client go on."""
        vm = self._vm
        yield Plan(
            f"Write {vm} to a file",
            f"`hvc checkpoint vm {vm}`: {vm} is taken offline, its disk is copied to one VHD file, and it goes on.",
            f"The file has everything that {vm} is. What its client writes from now on is on the disk alone.",
        )
        await stage.warm(vm)
        self._kept = frozenset(stage.probe.seen[vm].acknowledged)
        size, absence = await checkpoint.checkpoint(stage.hosts, vm, self._file(stage), lambda _: None, force=True)
        away = "" if absence.seconds is None else f"; {vm} was away for {absence.seconds:.1f} s"
        stage.narrator.note(f"{self._file(stage).name} has {size >> 20} MiB and {len(self._kept)} appends{away}")
        await stage.warm(vm)

    async def corrupted(self, stage: Stage) -> AsyncGenerator[Plan, None]:
        """Corrupt something in the VM and follow it until the hosts give it up."""
        narrator, vm, hosts = stage.narrator, self._vm, stage.hosts.driver.definition.nodes
        owner = await stage.owner(vm)
        yield Plan(
            f"Corrupt the {self._part}",
            f"`hvc break vm {vm} --{self._how}`: the {self._part} of {vm} is damaged, on its disk. {vm} runs on "
            f"{owner.name}.",
            f"The hosts start {vm} again, on {' and on '.join(node.name for node in hosts)}, in vain: each starts it "
            "from the same disk. Then they give it up.",
        )
        async with stage.narrating() as self._fault_us:
            narrator.action((await faults.break_vm(stage.hosts, vm, self._how)).text)
            given_up = await stage.recorded(FactKind.GROUP_FAILED, vm, self._fault_us, TAKEOVER_S)
        narrator.check(bool(given_up), f"the hosts have given {vm} up", f"nobody gave {vm} up in {TAKEOVER_S:g} s")
        starts = [told.node for told in await stage.recorded(FactKind.VM_STARTING, vm, self._fault_us)]
        tried = ", ".join(stage.hosts.driver.definition.node_name(node) for node in sorted(set(starts)))
        narrator.check(
            len(set(starts)) == len(hosts),
            f"it was started {len(starts)} times, on {tried}, and is as broken on each: the fault moves with the disk",
            f"it was started on {tried or 'no host'} only",
        )

    async def restored(self, stage: Stage) -> AsyncGenerator[Plan, None]:
        """Restore the VM from its file. What was written since then is lost."""
        narrator, vm = stage.narrator, self._vm
        if not self._fault_us:
            return
        yield Plan(
            f"Restore {vm}",
            f"`hvc restore vm {vm} {self._file(stage).name}`: its disk is replaced by the file.",
            f"{vm} serves again, with everything that it had when the file was written. What came after that is lost.",
        )
        served = await stage.probe.until_acknowledged(vm, narrator.now_us() / US_PER_S, UNSERVED_S)
        narrator.check(not served, f"until now no client of {vm} is served", f"{vm} is served, broken as it is")
        await checkpoint.restore(stage.hosts, vm, self._file(stage), lambda _: None)
        await stage.warm(vm)
        gap = stage.absence(vm, self._fault_us)
        assert gap is not None, "it was away, and has answered"
        verdict = await stage.probe.verify(vm)
        narrator.check(
            not verdict.lost & self._kept,
            f"{vm} has all {len(self._kept)} appends that it had when the file was written",
            "appends from before the checkpoint are lost",
        )
        lost = f"{len(verdict.lost)} appends since the checkpoint"
        narrator.note(f"lost: {lost}; {vm} was away for {gap.seconds:.1f} s")
        does = f"restarts {vm}, fails it over, gives it up"
        fault = f"{self._part} of {vm} corrupted"
        stage.outcomes.append(FaultOutcome(fault, vm, does, NO_CLUSTER, gap.seconds, "it is restored", lost))


async def guest_corrupted(stage: Stage) -> AsyncGenerator[Plan, None]:
    """The VM that serves the role breaks in the same way, and the role has another one."""
    assert stage.guests is not None, "its lab has a guest cluster"
    narrator = stage.narrator
    vm = (await stage.owner(ROLE)).name
    yield Plan(
        f"Corrupt the system of {vm}",
        f"`hvc break vm {vm} --{SYSTEM}`: {vm} serves {ROLE}, and is now as broken as the others were.",
        f"The hosts cannot mend {vm} either. But its cluster misses it "
        f"{noticed(stage.guests.driver.definition.properties)}, and {ROLE} goes on in the other VM, which has its own "
        "disk.",
    )
    recovery = await stage.inject(ROLE, lambda: faults.break_vm(stage.hosts, vm, SYSTEM))
    if recovery is None:
        return
    successor = recovery.owner.name
    downtime = f"its client saw no answer for {recovery.gap.seconds * 1000:.0f} ms"
    narrator.check(successor != vm, f"{ROLE} goes on in {successor}; {downtime}", f"{ROLE} is in {vm}")
    told = f"{ROLE} goes on in {successor}"
    stage.outcomes.append(
        FaultOutcome(f"system of {vm} corrupted", ROLE, f"restarts {vm}, in vain", told, recovery.gap.seconds)
    )
