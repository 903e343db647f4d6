"""The demos `guest-cluster`, `single-host` and `both`: the same faults, applied to three guest cluster layouts."""

from collections.abc import AsyncGenerator
from typing import Final

from model import operations as op
from model.cluster.definition import NodeDefinition, Role
from model.cluster.vocabulary import US_PER_S, GroupState
from model.errors import Failure
from orchestrator.driver.driver import LabMember
from orchestrator.driver.state import ProcessState
from orchestrator.operate.faults import injection
from orchestrator.operate.operations import perform

from .outcomes import FaultOutcome
from .stage import HEALTHY_S, Owner, Recovery, Stage
from .steps import DemoStep, StepAnnouncement, detection_phrase, verify_data

ROLE: Final = "Orders"
OUTAGE_S: Final = 4.0
"""How long to wait before concluding that the role is down. This is several times as long as a failover."""


def guest_cluster() -> tuple[DemoStep, ...]:
    """Return the steps for two guest nodes, each pinned to its own host. First a VM fails, and then a host fails."""
    return (
        DemoStep("The starting point", inspect),
        DemoStep("A VM crashes", crash_guest_node),
        DemoStep("A host dies", kill_host),
        DemoStep("The host returns", restart_host),
        DemoStep("Verify the data", verify_data(ROLE)),
    )


def single_host() -> tuple[DemoStep, ...]:
    """Return the steps for two guest nodes on one host: the role survives a VM failure but not a host failure."""
    alone = OnlyHost()
    return (
        DemoStep("The starting point", inspect),
        DemoStep("A VM crashes", crash_guest_node),
        DemoStep("The only host dies", alone.kill),
        DemoStep("The host is restarted", alone.start),
        DemoStep("Verify the data", verify_data(ROLE)),
    )


def both() -> tuple[DemoStep, ...]:
    """Return the steps for a guest cluster on a host cluster: the role fails over and the lost VM restarts."""
    return (
        DemoStep("The starting point", inspect),
        DemoStep("A host dies, and its VM restarts on the other host", kill_host),
        DemoStep("The host returns, and its VM moves back", restart_host),
        DemoStep("A VM crashes", crash_guest_node),
        DemoStep("Verify the data", verify_data(ROLE)),
    )


async def inspect(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Describe both clusters and check that the role responds to its client."""
    assert stage.nested is not None, "this demo needs a guest cluster"
    hosts, nested = stage.hosts.driver.definition, stage.nested.driver.definition
    names = " and ".join(node.name for node in nested.nodes)
    host_layout = "The hosts also form a cluster, which restarts the VMs of a failed host."
    if len(hosts.nodes) == 1:
        host_layout = "Both VMs run on one host."
    elif any(_is_pinned(vm) for vm in hosts.groups):
        host_layout = "Each VM is pinned to its host, so no other host restarts it."
    yield StepAnnouncement(
        "Inspect both clusters",
        (
            f"The VMs {names} are the nodes of the guest cluster {nested.name}. A client appends records to "
            f"{ROLE}, a role of that cluster. {host_layout}"
        ),
        f"{ROLE} runs in one VM and can fail over to the other.",
    )
    for warning in stage.warnings:
        stage.narrator.note(f"`hvc check` warns: {warning}")
    vm = await stage.owner(ROLE)
    host = await stage.owner(vm.name)
    stage.narrator.note(f"{ROLE} runs in {vm.name}, which runs on {host.name}.")
    await stage.warm(ROLE)


def _is_pinned(vm: Role) -> bool:
    """Return True if the VM has only one possible owner."""
    return len(vm.possible) == 1


def _vm(stage: Stage, name: str) -> Role:
    return next(group for group in stage.hosts.driver.definition.groups if group.name == name)


def _nested_detection(stage: Stage) -> str:
    assert stage.nested is not None, "this demo needs a guest cluster"
    return detection_phrase(stage.nested.driver.definition.properties)


async def _rejoined(stage: Stage) -> bool:
    """Wait until all guest nodes have rejoined. On timeout, report a failed check and return False."""
    assert stage.nested is not None, "this demo needs a guest cluster"
    try:
        await stage.nested.until_healthy(HEALTHY_S)
    except Failure as error:
        stage.narrator.check(False, "", f"the guest cluster did not recover: {error.text}")
        return False
    return True


async def _check_not_moved(stage: Stage, before: Owner, success: str) -> None:
    """Check that the role has not moved."""
    now = await stage.owner(ROLE)
    stage.narrator.check(now == before, success, f"{ROLE} moved to {now.name} unexpectedly")


def _check_failed_over(stage: Stage, recovery: Recovery, lost: str) -> None:
    """Check that the role has left the VM `lost`, and report the client's downtime."""
    successor = recovery.owner.name
    stage.narrator.check(successor != lost, f"{ROLE} failed over to {successor}", f"{ROLE} is still in {lost}")
    stage.narrator.note(f"The client kept the same address and got no reply for {recovery.gap.seconds * 1000:.0f} ms.")


async def crash_guest_node(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Crash the VM that runs the role. The role fails over, and the host restarts the VM."""
    assert stage.nested is not None, "this demo needs a guest cluster"
    driver = stage.nested.driver
    lost = await stage.owner(ROLE)
    yield StepAnnouncement(
        f"Crash {lost.name}",
        f"`hvc kill {lost.name} --lab {driver.definition.name}` crashes the VM that runs {ROLE}.",
        (
            f"The other VM detects the failure {_nested_detection(stage)} and takes over {ROLE}. The host restarts "
            f"{lost.name}, and {ROLE} does not fail back."
        ),
    )
    recovery = await stage.inject(ROLE, lambda: injection.kill(driver, lost.name))
    if recovery is None:
        return
    _check_failed_over(stage, recovery, lost.name)
    if not await _rejoined(stage):
        return
    await _check_not_moved(stage, recovery.owner, f"{lost.name} restarted and rejoined; {ROLE} did not fail back")
    guest_action = f"fails {ROLE} over to {recovery.owner.name}"
    stage.outcomes.append(
        FaultOutcome(f"{lost.name} crashes", ROLE, f"restarts {lost.name}", guest_action, recovery.gap.seconds)
    )


async def kill_host(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Kill the host of the VM that runs the role. The VM restarts on another host unless it is pinned."""
    vm = (await stage.owner(ROLE)).name
    host = (await stage.owner(vm)).name
    pinned = _is_pinned(_vm(stage, vm))
    then = f"{vm} stays down with its host" if pinned else f"Meanwhile, the other host restarts {vm}, which rejoins"
    yield StepAnnouncement(
        f"Kill {host}",
        f"`hvc kill {host}` simulates a power failure. This also stops the VM {vm}, which runs {ROLE}.",
        f"The other VM detects the failure {_nested_detection(stage)} and takes over {ROLE}. {then}.",
    )
    recovery = await stage.inject(ROLE, lambda: injection.kill(stage.hosts.driver, host))
    if recovery is None:
        return
    _check_failed_over(stage, recovery, vm)
    host_action = f"nothing: {vm} is pinned to {host}" if pinned else f"restarts {vm} on the other host"
    guest_action = f"fails {ROLE} over to {recovery.owner.name}"
    stage.outcomes.append(FaultOutcome(f"{host} dies", ROLE, host_action, guest_action, recovery.gap.seconds))
    if pinned:
        row = (await stage.hosts.snapshot()).group(vm)
        running = row is not None and row.state is GroupState.ONLINE
        success = f"{vm} is down with {host}, and {ROLE} runs without it"
        stage.narrator.check(not running, success, f"{vm} is unexpectedly running on another host")
        return
    healthy = await _rejoined(stage)
    owner = await stage.owner(vm)
    stage.narrator.check(
        healthy and owner.name != host,
        f"{vm} restarted on {owner.name} and rejoined, so the guest cluster can survive another failure",
        f"{vm} did not rejoin",
    )
    seconds = (stage.narrator.now_us() - recovery.fault_us) / US_PER_S
    stage.narrator.note(f"Restoring redundancy took {seconds:.1f} s; the client did not have to wait for it.")


async def _dead_host(stage: Stage) -> LabMember | None:
    """Return a host whose process is dead, if any."""
    members = await stage.hosts.driver.members()
    return next((member for member in members if member.node and member.state is ProcessState.DEAD), None)


async def restart_host(stage: Stage) -> AsyncGenerator[StepAnnouncement]:
    """Start the dead host, and move its VM back if the VM failed over."""
    host = await _dead_host(stage)
    if host is None:
        return
    owner = await stage.owner(ROLE)
    vm = next(group for group in stage.hosts.driver.definition.groups if group.owner == host.node)
    then = f"{vm.name} boots there" if _is_pinned(vm) else f"{vm.name} is live-migrated back"
    move = "" if _is_pinned(vm) else f", then `hvc move {vm.name} --to {host.name}` returns its VM"
    yield StepAnnouncement(
        f"Start {host.name}",
        f"`hvc start {host.name}` powers the host on{move}.",
        f"{then}, so each host runs one guest node again. {ROLE} stays in {owner.name}.",
    )
    stage.narrator.reset_clock()
    stage.narrator.action((await injection.start(stage.hosts.driver, host.name)).text)
    if not _is_pinned(vm):
        try:
            await stage.hosts.until_healthy(HEALTHY_S)
            stage.narrator.action((await perform(stage.hosts, op.Move(vm.name, host.name))).text)
        except Failure as error:
            stage.narrator.check(False, "", f"{vm.name} did not move: {error.text}")
            return
    if await _rejoined(stage):
        await _check_not_moved(stage, owner, f"the VMs are on different hosts again, and {ROLE} stays in {owner.name}")


class OnlyHost:
    """The steps that kill and restart the single host on which both guest nodes run."""

    def __init__(self) -> None:
        self._died_us = 0
        self._fencing_token = 0

    @staticmethod
    def _host(stage: Stage) -> NodeDefinition:
        (host,) = stage.hosts.driver.definition.nodes
        return host

    async def kill(self, stage: Stage) -> AsyncGenerator[StepAnnouncement]:
        """Kill the host, and check that the role is down."""
        narrator, seen, host = stage.narrator, stage.probe.stats[ROLE], self._host(stage).name
        yield StepAnnouncement(
            f"Kill {host}",
            f"`hvc kill {host}` simulates a power failure. This stops both VMs.",
            f"{ROLE} goes down. Its cluster has two nodes and a witness, but both nodes depend on {host}.",
        )
        self._fencing_token = (await stage.owner(ROLE)).fencing_token
        async with stage.narrating() as self._died_us:
            narrator.action((await injection.kill(stage.hosts.driver, host)).text)
            await stage.probe.until(lambda: bool(seen.error), OUTAGE_S)  # a reply may still be in flight
            replies = seen.successes
            await stage.probe.until_acknowledged(ROLE, narrator.now_us() / US_PER_S, OUTAGE_S)
        narrator.check(
            seen.successes == replies,
            f"{ROLE} does not respond: both VMs died with {host}",
            f"{ROLE} responded although its host is dead",
        )

    async def start(self, stage: Stage) -> AsyncGenerator[StepAnnouncement]:
        """Start the host, and wait for the role to come back online."""
        host = self._host(stage).name
        if await _dead_host(stage) is None:
            return
        yield StepAnnouncement(
            f"Start {host}",
            f"`hvc start {host}` powers the host on after the repair.",
            f"The VMs boot and form their cluster again. {ROLE} comes back with all its data.",
        )
        async with stage.narrating():
            stage.narrator.action((await injection.start(stage.hosts.driver, host)).text)
            recovery = await stage.await_recovery(ROLE, self._fencing_token, self._died_us)
        if recovery is None:
            return
        stage.narrator.note(
            f"{ROLE} runs again in {recovery.owner.name}. The client got no reply for {recovery.gap.seconds:.1f} s."
        )
        until = f"{host} is started"
        stage.outcomes.append(
            FaultOutcome(f"{host} dies", ROLE, "no other host", "no VM left", recovery.gap.seconds, until)
        )
        await _rejoined(stage)
