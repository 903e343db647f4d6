"""Find, kill and start a site, a rack or all nodes of a running lab. `Fault.parts` decides what that means."""

import asyncio
import shlex
from collections.abc import Sequence

from model.errors import Exit, Failure, find
from model.scenario.fault_domains import domains
from model.scenario.faults import KillProcess, ProcessFault, StartProcess
from model.scenario.targets import ALL_NODES, SITE, is_domain
from orchestrator.driver.driver import Driver, member
from orchestrator.driver.state import ProcessState
from orchestrator.operate.done import OperationResult


def has_several_processes(driver: Driver, name: str) -> bool:
    """Return True for a site or rack, and for "all" unless a node has that name."""
    if name.lower() == ALL_NODES:
        return all(node.name.lower() != ALL_NODES for node in driver.definition.nodes)
    return is_domain(name)


async def kill(driver: Driver, name: str) -> OperationResult:
    """Kill all processes of a site or rack, or all nodes, simultaneously."""
    fault = _kill_of(driver, name)
    undo = f"hvc start {shlex.quote(fault.target)}"
    names = await _processes(driver, fault)
    if not names:
        raise Failure(Exit.REFUSED, f"nothing is running in {fault.target}", f"if it is dead, start it with `{undo}`")
    await halt(driver, names)
    await asyncio.gather(*(driver.kill(name) for name in names))
    return OperationResult(f"{fault.target} killed: {', '.join(names)}", "start it again", undo)


async def halt_targets(driver: Driver, targets: Sequence[str]) -> None:
    """`halt` the processes of several targets that one command kills. Raises Failure NOT_FOUND before it halts any."""
    names = []
    for target in targets:
        if has_several_processes(driver, target):
            names += await _processes(driver, _kill_of(driver, target))
        else:
            names.append((await member(driver, target)).name)
    await halt(driver, list(dict.fromkeys(names)))


def _kill_of(driver: Driver, name: str) -> KillProcess:
    return KillProcess(domain_named(driver, name) if is_domain(name) else ALL_NODES)


async def halt(driver: Driver, names: Sequence[str]) -> None:
    """Pause the containers that are about to be killed together. Raises Failure.

    An engine kills them some tenths of a second apart. A node notices at once that another has died, so the last ones
    would have time to adjust the votes, and the cluster could survive a loss that it must not. A pause goes unnoticed.
    """
    if len(names) < 2:
        return
    from orchestrator.driver.compose import Compose  # would slow down `hvc kill` of a local process

    if isinstance(driver, Compose):
        running = [found.name for found in await driver.members() if found.state is ProcessState.RUNNING]
        await asyncio.gather(*(driver.freeze(name) for name in names if name in running))


async def start(driver: Driver, name: str) -> OperationResult:
    """Start the dead processes of a site or rack, or all dead nodes."""
    fault = StartProcess(domain_named(driver, name) if is_domain(name) else ALL_NODES)
    names = await _processes(driver, fault)
    if not names:
        raise Failure(Exit.REFUSED, f"no process in {fault.target} is dead", "see `hvc status`")
    await asyncio.gather(*(driver.start(name) for name in names))
    return OperationResult(f"{fault.target} started: {', '.join(sorted(names))}")


def domain_named(driver: Driver, name: str) -> str:
    """Look up a site or rack, ignoring case. Raises Failure NOT_FOUND."""
    known = domains(driver.definition)
    if not known:
        raise Failure(Exit.NOT_FOUND, "the lab has no sites or racks", "set `site` or `rack` on its nodes")
    return find("site or rack", name, known)


def other_site(driver: Driver, target: str, other: Sequence[str]) -> tuple[str, ...]:
    """Look up the far end of a link between sites, if one is given. Raises Failure NOT_FOUND or USAGE."""
    known = domains(driver.definition)
    if len(other) > 1 or not all(name.lower().startswith(SITE) for name in ((target, *other) if other else ())):
        remedy = "give one site or rack, or give two sites to select the link between them"
        raise Failure(Exit.USAGE, f"{target} has no link to {', '.join(other)}", remedy)
    sites = [process for process in known if process.startswith(SITE) and process != target]
    return tuple(find("other site", site_name, sites) for site_name in other)


async def _processes(driver: Driver, fault: ProcessFault) -> list[str]:
    wanted = {member.name for member in await driver.members() if member.state.value in fault.STATES_BEFORE}
    return [part.target for part in fault.parts(driver.definition) if part.target in wanted]
