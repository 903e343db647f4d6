"""Breaks a lab on purpose, and mends it.

Looks up every name first, then asks the driver. Every refusal says how to go on. What becomes of a fault is seen by
`orchestrator.observe.observer`. All functions raise Failure.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Final, TypeAlias

from model.formats.suggestions import suggest
from orchestrator.driver import chaos
from orchestrator.driver.driver import Cut, Driver, How, Member, Way, Wire, member
from orchestrator.driver.state import Life, Role
from orchestrator.errors import Exit, Failure, find
from orchestrator.lab.lab import BUS_NAMES

from .done import Done, Node, Vm

if TYPE_CHECKING:
    from model.cluster.vocabulary import NodeId
    from orchestrator.observe.observer import Observer

Process: TypeAlias = Annotated[str, "A node (its name or number), san, witness, bus-A, bus-B or switch; any case."]
Wires: TypeAlias = Annotated[
    Sequence[str], "Of bus, bus:A, peers, peers:NODE, array, array:PATH, network, network:NAME and witness."
]
Fault: TypeAlias = Annotated[
    str, "crash, hang, application, disk-full, os-corruption, app-corruption, virus or service:NAME."
]

_HOW: Final = {
    How.FORCE_QUORUM: " with forced quorum: its database is the cluster's from now on",
    How.IGNORE_PERSISTENT_STATE: ": if the cluster forms with it, groups stay offline until `hvc online` wants them",
    How.PREVENT_QUORUM: " with prevented quorum: it joins the cluster that it finds",
}

STOP_S: Final = 60.0
"""A drain moves every VM of the node, each with its boot."""


async def kill(driver: Driver, name: Process) -> Done:
    """Kill a process at once, as a power cut would (SIGKILL)."""
    from .guest_lab import GuestLab

    found = await member(driver, name)
    if found.life is Life.DEAD:
        raise Failure(Exit.REFUSED, f"{found.name} is dead already", f"start it with `hvc start {found.name}`")
    await driver.kill(found.name)
    text = f"{found.name} killed" + (f" (pid {found.pid})" if found.pid else "")
    if isinstance(driver, GuestLab) and found.role is Role.NODE:
        return Done(text, f"that is a crash of its VM, which lab {driver.hosts.directory.name} restarts")
    return Done(text, "start it again", f"hvc start {found.name}")


async def start(driver: Driver, name: Process, mode: How = How.NORMAL) -> Done:
    """Start a dead process again, and return when it serves."""
    found = await member(driver, name)
    if mode is not How.NORMAL and found.role is not Role.NODE:
        raise Failure(Exit.USAGE, f"{found.name} is no node", f"start it without {mode.value[0]}")
    if found.life is not Life.DEAD:
        remedy = f"let it go on with `hvc thaw {found.name}`" if found.life is Life.FROZEN else "see `hvc status`"
        raise Failure(Exit.REFUSED, f"{found.name} is {found.life.value} already", remedy)
    await driver.start(found.name, mode)
    return Done(f"{found.name} started{_HOW.get(mode, '')}")


async def clear_quarantine(observer: Observer, name: Node, mode: How = How.NORMAL) -> Done:
    """Let a quarantined node join the cluster; it is started if it is dead."""
    from hvcluster.v1 import node_pb2

    found = await member(observer.driver, name, Role.NODE)
    if found.life is Life.DEAD:
        await observer.driver.start(found.name, mode)
    request = node_pb2.ClearQuarantineRequest(node=found.node)
    text = (await observer.request_with_retry(node_pb2.OperatorRequest(clear_quarantine=request))).text
    return Done(f"{found.name} started; {text}" if found.life is Life.DEAD else text)


async def freeze(driver: Driver, name: Process) -> Done:
    """Freeze a process in its tracks, as a stalled machine would be (SIGSTOP)."""
    found = await member(driver, name)
    if found.life is not Life.RUNNING:
        raise Failure(Exit.REFUSED, f"{found.name} is {found.life.value}", "only a running process can be frozen")
    await driver.freeze(found.name)
    return Done(f"{found.name} frozen", "let it go on", f"hvc thaw {found.name}")


async def thaw(driver: Driver, name: Process) -> Done:
    """Let a frozen process go on (SIGCONT)."""
    found = await member(driver, name)
    if found.life is not Life.FROZEN:
        raise Failure(Exit.REFUSED, f"{found.name} is {found.life.value}", "only a frozen process can be thawed")
    await driver.thaw(found.name)
    return Done(f"{found.name} thawed")


async def wipe(driver: Driver, name: Node) -> Done:
    """Empty the disk of a dead node: its saved state is gone, and it joins as a new one."""
    found = await member(driver, name, Role.NODE)
    await driver.wipe(found.name)
    return Done(f"{found.name} has an empty disk", "start it", f"hvc start {found.name}")


async def stop(observer: Observer, name: Node) -> Done:
    """Stop a node politely: its VMs move to other nodes first."""
    found = await leave(observer, name)
    best = (await observer.snapshot()).best
    if best is None or not best.quorum:
        return Done(f"{found.name} stopped; the cluster has no quorum")
    left = [group.name for group in best.groups if group.owner == found.node]
    what = f"nobody could take {', '.join(left)}: offline" if left else "its VMs have moved"
    return Done(f"{found.name} stopped; {what}")


async def shutdown(observer: Observer, name: Node) -> Done:
    """Shut a host down: its VMs are migrated first or, without drain_on_shutdown, saved; then its process ends."""
    return Done(f"{(await leave(observer, name, shutdown=True)).name} is shut down")


async def leave(observer: Observer, name: str, via: NodeId | None = None, *, shutdown: bool = False) -> Member:
    """Have the cluster service of a node leave, and end its process. Raises Failure.

    `via`: the node that is asked instead of itself. `shutdown`: its host shuts down. Without quorum there is nothing to
    move, and nobody is asked.
    """
    from hvcluster.v1 import node_pb2

    found = await member(observer.driver, name, Role.NODE)
    if found.life is not Life.RUNNING:
        raise Failure(Exit.REFUSED, f"{found.name} is {found.life.value}", f"see `hvc start {found.name}`")
    before = await observer.snapshot()
    answer = before.replies.get(found.node)
    if not before.quorum and answer is not None and not any(vm.phase == "RUNNING" for vm in answer.vms):
        await observer.driver.end(found.name, found.pid or 0)
        return found
    request = node_pb2.OperatorRequest(stop_node=node_pb2.StopNodeRequest(node=found.node, shutdown=shutdown))
    await observer.request_with_retry(request, via or found.node)
    loop = asyncio.get_running_loop()
    end = loop.time() + STOP_S
    while loop.time() < end:
        answer = (await observer.snapshot()).replies.get(found.node)
        now = await member(observer.driver, found.name)
        if now.life is Life.DEAD or now.pid != found.pid:  # a guest node is back as soon as its VM is
            return found
        if answer is not None and answer.service == "STOPPED":
            await observer.driver.end(found.name, found.pid or 0)
            return found
        await asyncio.sleep(0.05)
    raise Failure(Exit.TIMEOUT, f"{found.name} did not stop within {STOP_S:g} s", f"force it: `hvc kill {found.name}`")


async def cut(driver: Driver, name: Node, links: Wires, direction: Way = Way.BOTH) -> Done:
    """Cut a node from wires. `out` loses what it sends, `in` what is sent to it."""
    found = await member(driver, name, Role.NODE)
    for wire in [await parse_link(driver, text, direction) for text in links]:
        await driver.cut(found.name, wire)
    suffix = "" if direction is Way.BOTH else f" ({direction.value})"
    return Done(f"{found.name} cut from {', '.join(links)}{suffix}", "mend it", f"hvc heal {found.name}")


async def heal(driver: Driver, name: Node, links: Wires = ()) -> Done:
    """Heal wires of a node; all of them when none is named."""
    found = await member(driver, name, Role.NODE)
    for wire in [await parse_link(driver, text) for text in links] or (None,):
        await driver.heal(found.name, wire)
    return Done(f"{found.name} healed: {', '.join(links) or 'every wire'}")


async def break_vm(observer: Observer, vm: Vm, fault: Fault = "crash") -> Done:
    """Break a VM; its policy says what the cluster makes of it.

    A restart of the VM mends it, unless it is on its disk (`os-corruption`, `app-corruption`, `virus`): that goes with
    it to every node, and only a restored disk mends it. `service:NAME`: that service in it fails.
    """
    snapshot = await observer.snapshot()
    names = [group.name for group in observer.driver.definition.groups if not group.resources]
    group = snapshot.group(find("VM", vm, names))
    if group is None:
        raise Failure(Exit.UNREACHABLE, "no node answers", "see `hvc status`")
    if group.state in ("OFFLINE", "FAILED"):
        said = "has failed" if group.state == "FAILED" else "is offline"
        raise Failure(Exit.REFUSED, f"{group.name} {said}", f"bring it online first: `hvc online {group.name}`")
    found = await break_on(observer.driver, snapshot.node_name(group.owner), group.name, fault)
    return Done(f"{group.name} on {found.name}: {fault}")


async def break_on(driver: Driver, name: str, vm: str, how: str) -> Member:
    """Break a VM on the node that runs it; without a `vm`, what runs there for all of them. Raises Failure."""
    found = await member(driver, name, Role.NODE)
    address = (await driver.addresses()).nodes.get(found.node)
    if address is None:
        raise Failure(Exit.UNREACHABLE, f"{found.name} cannot be asked now", f"is it up? `hvc start {found.name}`")
    await chaos.break_vm(address, found.name, vm, how)
    return found


async def parse_link(driver: Driver, text: str, way: Way = Way.BOTH) -> Cut:
    """`bus`, `bus:A`, `peers`, `peers:HyperV-2`, `array`, `array:A` as a Cut. Raises Failure USAGE or NOT_FOUND."""
    word, _, name = text.partition(":")
    words = {
        "bus": Wire.BUS,
        "buses": Wire.BUS,
        "peer": Wire.PEERS,
        "peers": Wire.PEERS,
        "array": Wire.ARRAY,
        "san": Wire.ARRAY,
        "witness": Wire.WITNESS,
        "network": Wire.NETWORK,
    }
    wire = words.get(word.lower())
    if wire is None:
        remedy = (
            suggest(word, words) or "bus, bus:A, peers, peers:NODE, array, array:PATH, network, network:NAME or witness"
        )
        raise Failure(Exit.USAGE, f"{text!r} is no wire", remedy)
    if wire is Wire.BUS and name:
        name = _one_of("bus", name, BUS_NAMES)
    if wire is Wire.ARRAY and name:
        name = _one_of("path", name, tuple(driver.definition.paths))
    if wire is Wire.NETWORK and name:
        name = _one_of("network", name, driver.definition.networks)
    if wire is Wire.PEERS and name:
        name = str((await member(driver, name, Role.NODE)).node)
    return Cut(wire, name, way)


def _one_of(what: str, name: str, known: tuple[str, ...]) -> str:
    for candidate in known:
        if candidate.lower() == name.lower():
            return candidate
    raise Failure(
        Exit.NOT_FOUND, f"there is no {what} {name!r}", suggest(name, known) or f"there are {', '.join(known)}"
    )
