"""Shutdowns that a host has scheduled, as `shutdown /t` does.

The timer runs in the API's process, so it outlives the session that started it.
"""

import asyncio
import time
from typing import Annotated, Final

from fastapi import APIRouter
from pydantic import BaseModel, ConfigDict, Field

from frontends.api.computers import host_power
from frontends.api.live.monitor import LabMonitor, LiveLab
from frontends.api.windows.differences.actions import reporting
from model.errors import Exit, Failure
from orchestrator.driver.driver import member
from orchestrator.driver.state import ProcessRole, ProcessState
from orchestrator.observe.documents.json_models import Doc
from orchestrator.operate.faults import injection
from runtime.process import logs

MAX_DELAY_S: Final = 315_360_000
"""Ten years, the limit of shutdown.exe."""
_THAW_POLL_S: Final = 0.2


class ShutdownTarget(BaseModel):
    """A host."""

    model_config = ConfigDict(extra="forbid", strict=True)
    name: Annotated[str, Doc("A node's name or id (case-insensitive).")]


class ShutdownRequest(ShutdownTarget):
    """When and how to shut down a host."""

    delay_s: Annotated[int, Field(ge=0, le=MAX_DELAY_S), Doc("Real seconds, regardless of the lab's time scale.")]
    restart: Annotated[bool, Doc("Start the host again afterwards.")] = False


class ShutdownResult(BaseModel):
    """The result of scheduling or aborting a shutdown."""

    message: Annotated[str, Doc("What happened, for people to read.")]


async def _stayed_on(lab: LiveLab, name: str, since_us: int) -> bool:
    await lab.current_facts()
    power = await host_power(lab, name)
    return power.state != "off" and (power.booted_us or 0) <= since_us


async def _is_scheduled(lab: LiveLab, name: str) -> bool:
    """Return True if a host is waiting to shut down. A host that has gone down has forgotten its timer."""
    entry = lab.shutdowns.get(name)
    if entry is not None and not await _stayed_on(lab, name, entry[0]) and lab.shutdowns.get(name) is entry:
        lab.shutdowns.pop(name)[1].cancel()
    return name in lab.shutdowns


async def _shut_down_later(lab: LiveLab, name: str, request: ShutdownRequest) -> None:
    await asyncio.sleep(request.delay_s)
    try:
        while (await host_power(lab, name)).state == "frozen":  # noqa: ASYNC110 - another process thaws it
            await asyncio.sleep(_THAW_POLL_S)
        since_us, _ = lab.shutdowns.pop(name)  # from now on it cannot be aborted
        if await _stayed_on(lab, name, since_us):
            await (injection.restart if request.restart else injection.shutdown)(lab.observer, name)
    except Failure as error:
        lab.shutdowns.pop(name, None)
        logs.get().error("a scheduled shutdown failed", node=name, reason=error.text)


def add_routes(api: APIRouter, monitor: LabMonitor) -> None:
    """Add the routes that schedule and abort a shutdown."""
    timers: set[asyncio.Task[None]] = set()  # the event loop keeps only weak references

    async def running_node(lab: LiveLab, name: str) -> str:
        found = await member(lab.driver, name, ProcessRole.NODE)
        if found.state is not ProcessState.RUNNING:
            raise Failure(Exit.REFUSED, f"{found.name} is {found.known_state}", "choose a running node")
        return found.name

    @api.post("/schedule-shutdown", tags=["windows"])
    async def schedule_shutdown(body: ShutdownRequest) -> ShutdownResult:
        """Shut down or restart a host after a delay, as `shutdown /t` does, and return at once.

        The timer ends if the host goes down, the lab is reset, or this API stops. A frozen host shuts down once it is
        thawed.

        Returns:
            What will happen.

        Raises:
            NOT_FOUND: The lab has no such node.
            REFUSED: The node is dead or frozen, or already has a scheduled shutdown.
        """
        lab = monitor.require_lab()
        async with reporting(lab, "schedule-shutdown", dict(body)):
            name = await running_node(lab, body.name)
        if await _is_scheduled(lab, name):
            raise Failure(Exit.REFUSED, "A system shutdown has already been scheduled.(1190)", "abort it first")
        timer = asyncio.create_task(_shut_down_later(lab, name, body), name=f"shutdown of {name}")
        timers.add(timer)
        timer.add_done_callback(timers.discard)
        lab.shutdowns[name] = time.time_ns() // 1000, timer
        return ShutdownResult(message=f"{name} will {'restart' if body.restart else 'shut down'} in {body.delay_s} s")

    @api.post("/abort-shutdown", tags=["windows"])
    async def abort_shutdown(body: ShutdownTarget) -> ShutdownResult:
        """Abort a host's scheduled shutdown, as `shutdown /a` does.

        Returns:
            What happened.

        Raises:
            NOT_FOUND: The lab has no such node.
            REFUSED: The node is dead or frozen, or has no scheduled shutdown.
        """
        lab = monitor.require_lab()
        name = await running_node(lab, body.name)
        if not await _is_scheduled(lab, name):
            text = "Unable to abort the system shutdown because no shutdown was in progress.(1116)"
            raise Failure(Exit.REFUSED, text)
        lab.shutdowns.pop(name)[1].cancel()
        return ShutdownResult(message=f"{name} will not shut down")
