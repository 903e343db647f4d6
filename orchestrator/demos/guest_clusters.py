"""The stories `guest-cluster`, `single-host` and `both`: a role of a guest cluster, and the same faults each time."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from typing import Final

from model.cluster.definition import GroupDefinition, NodeDefinition
from model.cluster.vocabulary import US_PER_S
from orchestrator.driver.driver import Member
from orchestrator.driver.state import Life
from orchestrator.errors import Failure
from orchestrator.operate import faults, groups

from .outcomes import FaultOutcome
from .stage import HEALTHY_S, Owner, Recovery, Stage
from .steps import DemoStep, Plan, kept, noticed

ROLE: Final = "Orders"
GONE_S: Final = 4.0
"""A role that no cluster brings back is waited for this long: several times what a failover takes."""


def guest_cluster() -> tuple[DemoStep, ...]:
    """Two hosts that do nothing for each other, a guest node on each: a guest dies, then a host."""
    return (
        DemoStep("Who owns what", looked),
        DemoStep("A VM crashes", guest_killed),
        DemoStep("A host dies", host_killed),
        DemoStep("The host returns", host_returned),
        DemoStep("What the clients were promised", kept(ROLE)),
    )


def single_host() -> tuple[DemoStep, ...]:
    """Both guest nodes on one host: the failure of a guest is survived, that of the host is not."""
    alone = OnlyHost()
    return (
        DemoStep("Who owns what", looked),
        DemoStep("A VM crashes", guest_killed),
        DemoStep("The only host dies", alone.killed),
        DemoStep("Somebody starts the host again", alone.started),
        DemoStep("What the clients were promised", kept(ROLE)),
    )


def both() -> tuple[DemoStep, ...]:
    """A guest cluster on a host cluster: the role fails over at once, and the lost guest node comes back elsewhere."""
    return (
        DemoStep("Who owns what", looked),
        DemoStep("A host dies, and its VM returns without it", host_killed),
        DemoStep("The host returns, and its VM moves back", host_returned),
        DemoStep("A VM crashes", guest_killed),
        DemoStep("What the clients were promised", kept(ROLE)),
    )


async def looked(stage: Stage) -> AsyncGenerator[Plan, None]:
    """Who serves the role, and a client that starts to write."""
    assert stage.guests is not None, "all of these have a guest cluster"
    hosts, guests = stage.hosts.driver.definition, stage.guests.driver.definition
    names = " and ".join(node.name for node in guests.nodes)
    below = "The hosts are a cluster as well, and restart the VMs of one that dies."
    if len(hosts.nodes) == 1:
        below = "Both VMs run on one host."
    elif any(_bound(vm) for vm in hosts.groups):
        below = "Each VM is bound to its host: no other one restarts it."
    yield Plan(
        "Look at both clusters",
        f"{names} are VMs, and the nodes of the cluster {guests.name}. {ROLE} is a role of that cluster, and a client "
        f"appends to it. {below}",
        f"{ROLE} runs in one VM, and could go on in the other one.",
    )
    for warning in stage.warnings:
        stage.narrator.note(f"`hvc check` warns: {warning}")
    vm = await stage.owner(ROLE)
    host = await stage.owner(vm.name)
    stage.narrator.note(f"{ROLE} runs in {vm.name}, which runs on {host.name}")
    await stage.warm(ROLE)


def _bound(vm: GroupDefinition) -> bool:
    """Whether one host alone may run a VM."""
    return len(vm.possible) == 1


def _vm(stage: Stage, name: str) -> GroupDefinition:
    return next(group for group in stage.hosts.driver.definition.groups if group.name == name)


def _guest_noticed(stage: Stage) -> str:
    assert stage.guests is not None, "all of these have a guest cluster"
    return noticed(stage.guests.driver.definition.properties)


async def _rejoined(stage: Stage) -> bool:
    """Wait until every guest node is one again."""
    assert stage.guests is not None, "all of these have a guest cluster"
    try:
        await stage.guests.until_healthy(HEALTHY_S)
    except Failure as error:
        stage.narrator.check(False, "", f"the guest cluster did not become whole again: {error.text}")
        return False
    return True


async def _stayed(stage: Stage, before: Owner, promise: str) -> None:
    """Whether the role is still where it was."""
    now = await stage.owner(ROLE)
    stage.narrator.check(now == before, promise, f"{ROLE} went to {now.name} without a reason")


def _went_on(stage: Stage, recovery: Recovery, lost: str) -> None:
    """The role has left a VM; what its client saw of that."""
    successor = recovery.owner.name
    stage.narrator.check(successor != lost, f"{ROLE} goes on in {successor}", f"{ROLE} is still in {lost}")
    stage.narrator.note(
        f"its client, which knows one address and keeps it, saw no answer for {recovery.gap.seconds * 1000:.0f} ms"
    )


async def guest_killed(stage: Stage) -> AsyncGenerator[Plan, None]:
    """The VM that serves dies; the role goes on in the other one, and its host restarts it."""
    assert stage.guests is not None, "all of these have a guest cluster"
    driver = stage.guests.driver
    lost = await stage.owner(ROLE)
    yield Plan(
        f"Crash {lost.name}",
        f"`hvc kill {lost.name} --lab {driver.definition.name}`: the VM that serves {ROLE} crashes.",
        f"The other VM misses it {_guest_noticed(stage)}, and {ROLE} goes on there. The host starts {lost.name} again, "
        "which takes nothing back.",
    )
    recovery = await stage.inject(ROLE, lambda: faults.kill(driver, lost.name))
    if recovery is None:
        return
    _went_on(stage, recovery, lost.name)
    if not await _rejoined(stage):
        return
    await _stayed(stage, recovery.owner, f"{lost.name} was restarted by its host, rejoined, and took nothing back")
    told = f"{ROLE} goes on in {recovery.owner.name}"
    stage.outcomes.append(
        FaultOutcome(f"{lost.name} crashes", ROLE, f"restarts {lost.name}", told, recovery.gap.seconds)
    )


async def host_killed(stage: Stage) -> AsyncGenerator[Plan, None]:
    """The host of the VM that serves dies. If another host may run that VM, it returns there."""
    vm = (await stage.owner(ROLE)).name
    host = (await stage.owner(vm)).name
    bound = _bound(_vm(stage, vm))
    then = f"{vm} is lost with its host" if bound else f"Meanwhile the other host starts {vm}, which rejoins"
    yield Plan(
        f"Kill {host}",
        f"`hvc kill {host}`: it dies as in a power cut, and with it the VM {vm}, which serves {ROLE}.",
        f"The other VM misses {vm} {_guest_noticed(stage)}, and {ROLE} goes on there. {then}.",
    )
    recovery = await stage.inject(ROLE, lambda: faults.kill(stage.hosts.driver, host))
    if recovery is None:
        return
    _went_on(stage, recovery, vm)
    does = f"nothing: {vm} is bound to {host}" if bound else f"restarts {vm} on the other host"
    told = f"{ROLE} goes on in {recovery.owner.name}"
    stage.outcomes.append(FaultOutcome(f"{host} dies", ROLE, does, told, recovery.gap.seconds))
    if bound:
        row = (await stage.hosts.snapshot()).group(vm)
        running = row is not None and row.state == "ONLINE"
        promise = f"{vm} is lost with {host}, and {ROLE} does not need it"
        stage.narrator.check(not running, promise, f"{vm} runs elsewhere")
        return
    whole = await _rejoined(stage)
    owner = await stage.owner(vm)
    stage.narrator.check(
        whole and owner.name != host,
        f"{vm} was restarted on {owner.name} and is a node of its cluster again: one more fault may come",
        f"{vm} did not rejoin",
    )
    seconds = (stage.narrator.now_us() - recovery.fault_us) / US_PER_S
    stage.narrator.note(f"that took {seconds:.1f} s, and no client waited for it")


async def _dead(stage: Stage) -> Member | None:
    """A host whose process is dead."""
    members = await stage.hosts.driver.members()
    return next((each for each in members if each.node and each.life is Life.DEAD), None)


async def host_returned(stage: Stage) -> AsyncGenerator[Plan, None]:
    """The dead host returns, and a VM that went to the other one moves home."""
    host = await _dead(stage)
    if host is None:
        return
    owner = await stage.owner(ROLE)
    vm = next(each for each in stage.hosts.driver.definition.groups if each.owner == host.node)
    then = f"{vm.name} boots there" if _bound(vm) else f"{vm.name} moves there while it runs"
    move = "" if _bound(vm) else f", then `hvc move {vm.name} --to {host.name}`"
    yield Plan(
        f"Start {host.name}",
        f"`hvc start {host.name}`{move}: the host has power again.",
        f"{then}, and its cluster has two nodes again. {ROLE} stays in {owner.name}.",
    )
    stage.narrator.reset_clock()
    stage.narrator.action((await faults.start(stage.hosts.driver, host.name)).text)
    if not _bound(vm):
        try:
            await stage.hosts.until_healthy(HEALTHY_S)
            stage.narrator.action((await groups.move(stage.hosts, vm.name, host.name)).text)
        except Failure as error:
            stage.narrator.check(False, "", f"{vm.name} did not move: {error.text}")
            return
    if await _rejoined(stage):
        await _stayed(stage, owner, f"the VMs are on different hosts again, and {ROLE} stays in {owner.name}")


class OnlyHost:
    """The host below both VMs, which nobody replaces."""

    def __init__(self) -> None:
        self._died_us = 0
        self._generation = 0

    @staticmethod
    def _host(stage: Stage) -> NodeDefinition:
        (host,) = stage.hosts.driver.definition.nodes
        return host

    async def killed(self, stage: Stage) -> AsyncGenerator[Plan, None]:
        """Nobody is left: the role is gone."""
        narrator, seen, host = stage.narrator, stage.probe.seen[ROLE], self._host(stage).name
        yield Plan(
            f"Kill {host}",
            f"`hvc kill {host}`: it dies as in a power cut, and with it both VMs.",
            f"{ROLE} is gone. Its cluster has two nodes and a witness, and all of that needs {host}.",
        )
        self._generation = (await stage.owner(ROLE)).generation
        async with stage.narrating() as self._died_us:
            narrator.action((await faults.kill(stage.hosts.driver, host)).text)
            await stage.probe.until_unanswered(ROLE, GONE_S)  # an answer that left before the host died still arrives
            answers = seen.answers
            await stage.probe.until_acknowledged(ROLE, narrator.now_us() / US_PER_S, GONE_S)
        narrator.check(
            seen.answers == answers,
            f"nobody answers the client of {ROLE}: both VMs died with {host}",
            f"{ROLE} was served although nothing runs",
        )

    async def started(self, stage: Stage) -> AsyncGenerator[Plan, None]:
        """The role is back once its host is."""
        host = self._host(stage).name
        if await _dead(stage) is None:
            return
        yield Plan(
            f"Start {host}",
            f"`hvc start {host}`: somebody has found the fault.",
            f"The VMs boot, form their cluster again, and {ROLE} is back with everything it had.",
        )
        async with stage.narrating():
            stage.narrator.action((await faults.start(stage.hosts.driver, host)).text)
            recovery = await stage.back(ROLE, self._generation, self._died_us)
        if recovery is None:
            return
        stage.narrator.note(
            f"{ROLE} is back in {recovery.owner.name}; its client saw no answer for {recovery.gap.seconds:.1f} s"
        )
        until = f"{host} is started"
        stage.outcomes.append(
            FaultOutcome(f"{host} dies", ROLE, "no other host", "no other VM lives", recovery.gap.seconds, until)
        )
        await _rejoined(stage)
