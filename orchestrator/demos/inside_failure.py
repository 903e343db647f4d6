"""The demos `inside-failure` and `recovery`: failover cannot repair a corrupted disk, so the VM must be restored."""

from collections.abc import AsyncGenerator
from pathlib import Path
from typing import Final

from model.cluster.vocabulary import US_PER_S
from model.history.facts import FactKind
from orchestrator.disks import exports, restores
from orchestrator.operate.faults import injection

from .outcomes import NO_CLUSTER, FaultOutcome
from .stage import TAKEOVER_S, Stage
from .steps import DemoStep, StepAnnouncement, detection_phrase, verify_data

ROLE: Final = "Orders"
SYSTEM: Final = "os-corruption"
APPLICATION: Final = "app-corruption"
OUTAGE_S: Final = 1.0
"""How long to wait before concluding that a VM is down. A healthy VM replies in milliseconds."""


def follows_its_disk() -> tuple[DemoStep, ...]:
    """Return the steps that corrupt two standalone VMs and a guest node. Only the standalone VMs need a restore."""
    first, second = BrokenVm("D1", "operating system", SYSTEM), BrokenVm("D2", "application", APPLICATION)
    return (
        DemoStep("The starting point", inspect),
        DemoStep("The nightly checkpoint of D1", first.save),
        DemoStep("The operating system of D1 is corrupted", first.corrupt),
        DemoStep("D1 is restored", first.restore),
        DemoStep("The nightly checkpoint of D2", second.save),
        DemoStep("The application in D2 is corrupted", second.corrupt),
        DemoStep("D2 is restored", second.restore),
        DemoStep("A node of the guest cluster is corrupted", corrupt_guest_node),
        DemoStep("Verify the data", verify_data(ROLE)),
    )


def recovery() -> tuple[DemoStep, ...]:
    """Return the steps that show which data survives a restore from a checkpoint and which data is lost."""
    vm = BrokenVm("D1", "operating system", SYSTEM)
    return (
        DemoStep("D1 is saved to a VHD file", vm.save),
        DemoStep("The operating system of D1 is corrupted", vm.corrupt),
        DemoStep("D1 is restored from the file", vm.restore),
    )


async def inspect(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Describe which cluster protects each workload."""
    assert stage.nested is not None, "this demo needs a guest cluster"
    nested = stage.nested.driver.definition
    nodes = [node.name for node in nested.nodes]
    alone = [vm.name for vm in stage.hosts.driver.definition.groups if vm.name not in nodes]
    yield StepAnnouncement(
        "Inspect both clusters",
        (
            f"{' and '.join(alone)} are protected only by the host cluster. {ROLE} is a role of the guest "
            f"cluster {nested.name}, whose nodes are the VMs {' and '.join(nodes)}."
        ),
        "All clients are served.",
    )
    await stage.warm(*alone, ROLE)


class BrokenVm:
    """The steps that checkpoint, corrupt and restore one VM. `part` describes the damage; `how` is the fault name."""

    def __init__(self, vm: str, part: str, how: str) -> None:
        self._vm, self._part, self._how = vm, part, how
        self._fault_us = 0
        self._checkpointed = 0
        self._checkpoint_sequence = 0
        """The appends that were acknowledged before the checkpoint."""

    def _file(self, stage: Stage) -> Path:
        return stage.directory.path / f"{self._vm}.vhd"

    async def save(self, stage: Stage) -> AsyncGenerator[StepAnnouncement]:
        """Take a checkpoint of the VM, then let its client write more records."""
        vm = self._vm
        yield StepAnnouncement(
            f"Checkpoint {vm}",
            f"`hvc vhd export {vm} {self._file(stage).name}` copies the disk of {vm} to a VHD file while it runs.",
            f"The file is a complete copy of {vm}. Later writes exist only on the live disk.",
        )
        await stage.warm(vm)
        self._checkpointed = stage.probe.stats[vm].acknowledged
        self._checkpoint_sequence = stage.probe.stats[vm].sequence
        disk, *_ = await exports.export(stage.hosts, vm, self._file(stage), force=True)
        stage.narrator.note(f"{disk.file.name} ({disk.size >> 20} MiB) contains {self._checkpointed} appends.")
        await stage.warm(vm)

    async def corrupt(self, stage: Stage) -> AsyncGenerator[StepAnnouncement]:
        """Corrupt the VM, and wait until the cluster leaves it in the Failed state."""
        narrator, vm, hosts = stage.narrator, self._vm, stage.hosts.driver.definition.nodes
        owner = await stage.owner(vm)
        yield StepAnnouncement(
            f"Corrupt the {self._part}",
            (
                f"`hvc break vm {vm} --{self._how}` damages the {self._part} on the disk of {vm}, which runs on "
                f"{owner.name}."
            ),
            (
                f"The cluster tries {vm} on {' and '.join(node.name for node in hosts)}. Every host boots the "
                "same disk, so every attempt fails, and the cluster gives up."
            ),
        )
        async with stage.narrating() as self._fault_us:
            narrator.action((await injection.break_vm(stage.hosts, vm, self._how)).text)
            given_up = await stage.recorded(FactKind.GROUP_FAILED, vm, self._fault_us, TAKEOVER_S)
        narrator.check(bool(given_up), f"the cluster gave up on {vm}", f"{vm} did not fail in {TAKEOVER_S:g} s")
        starts = [entry.node for entry in await stage.recorded(FactKind.VM_STARTING, vm, self._fault_us)]
        tried = ", ".join(stage.hosts.driver.definition.node_name(node) for node in sorted(set(starts)))
        narrator.check(
            len(set(starts)) == len(hosts),
            f"{vm} failed on every host ({tried}) in {len(starts)} attempts: the fault is on its disk",
            f"{vm} was not tried on every host (tried: {tried or 'none'})",
        )

    async def restore(self, stage: Stage) -> AsyncGenerator[StepAnnouncement]:
        """Restore the VM from its checkpoint. Writes made after the checkpoint are lost."""
        narrator, vm = stage.narrator, self._vm
        if not self._fault_us:
            return
        yield StepAnnouncement(
            f"Restore {vm}",
            f"`hvc vm restore {vm} {self._file(stage).name}` replaces the disk of {vm} with the checkpoint.",
            f"{vm} runs again with the data that it had at the checkpoint. Later writes are lost.",
        )
        served = await stage.probe.until_acknowledged(vm, narrator.now_us() / US_PER_S, OUTAGE_S)
        narrator.check(not served, f"{vm} is down before the restore", f"{vm} responds despite the corruption")
        await restores.restore(stage.hosts, vm, self._file(stage))
        await stage.warm(vm)
        gap = stage.longest_outage(vm, self._fault_us)
        assert gap is not None, "the VM was down and has replied since"
        verdict = await stage.probe.verify(vm)
        if not stage.was_read(verdict):
            return
        narrator.check(
            not verdict.lost or verdict.first_lost > self._checkpoint_sequence,
            f"{vm} has all {self._checkpointed} appends from before the checkpoint",
            "appends from before the checkpoint are lost",
        )
        lost = f"{verdict.lost} appends since the checkpoint"
        narrator.note(f"Lost: {lost}. {vm} was down for {gap.seconds:.1f} s.")
        host_action = f"restarts {vm}, fails it over, then gives up"
        fault = f"{self._part} of {vm} corrupted"
        stage.outcomes.append(FaultOutcome(fault, vm, host_action, NO_CLUSTER, gap.seconds, "it is restored", lost))


async def corrupt_guest_node(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Corrupt the VM that runs the role, and check that the role fails over."""
    assert stage.nested is not None, "this demo needs a guest cluster"
    narrator = stage.narrator
    vm = (await stage.owner(ROLE)).name
    yield StepAnnouncement(
        f"Corrupt {vm}",
        f"`hvc break vm {vm} --{SYSTEM}` damages the operating system of {vm}, which runs {ROLE}.",
        (
            f"The host cluster cannot repair {vm} either. But the guest cluster detects the failure "
            f"{detection_phrase(stage.nested.driver.definition.properties)} and moves {ROLE} to the other VM, "
            "which has its own system disk."
        ),
    )
    recovery = await stage.inject(ROLE, lambda: injection.break_vm(stage.hosts, vm, SYSTEM))
    if recovery is None:
        return
    successor = recovery.owner.name
    downtime = f"the client got no reply for {recovery.gap.seconds * 1000:.0f} ms"
    narrator.check(successor != vm, f"{ROLE} failed over to {successor}; {downtime}", f"{ROLE} is still in {vm}")
    entry = f"fails {ROLE} over to {successor}"
    stage.outcomes.append(
        FaultOutcome(
            f"operating system of {vm} corrupted",
            ROLE,
            f"restarts {vm}, which fails again",
            entry,
            recovery.gap.seconds,
        )
    )
