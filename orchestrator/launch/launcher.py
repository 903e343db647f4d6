"""Starts a whole lab, and ends it, whichever command started it.

What was started is recorded before anything is waited for. If one process does not start, everything is ended again. A
tied lab ends with its owner, however that ends.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from model.formats import canonical_json
from orchestrator.driver import processes, state
from orchestrator.driver.local import Local
from orchestrator.driver.processes import NO_TIE, STOP_ORDER, Child, Tie
from orchestrator.driver.state import LabDir, Life, ProcessRecord, Role, Runtime, life, start_time
from orchestrator.errors import Exit, Failure
from orchestrator.lab.lab import Lab
from runtime.broker import launch
from runtime.process import ready
from runtime.process.fork_server import ForkServer
from runtime.witness import witness_file

from . import plan

Progress = Callable[[str], None]

_WAVES = ((Role.BUS, Role.SAN, Role.WITNESS), (Role.NODE, Role.SWITCH))
"""Who must serve before whom: nodes retry, but a lab whose wires are there first is healthy sooner."""
FORKED: Final = ("node", "san", "orchestrator.switch")
"""Programs that every lab has."""


def silent(_: str) -> None:
    """No progress shown."""


@dataclass(frozen=True, slots=True)
class StartOptions:
    """How a lab should be started."""

    tied: bool = False
    chaos: bool = True
    fresh: bool = False
    lab_file: str = ""


def alive(runtime: Runtime | None) -> tuple[ProcessRecord, ...]:
    """The processes of a record that live."""
    if runtime is None:
        return ()
    return tuple(p for p in runtime.processes if life(p, runtime.boot) is not Life.DEAD)


async def up(lab: Lab, directory: LabDir, options: StartOptions, progress: Progress = silent) -> Local:
    """Start every process of a lab and wait until each serves. Raises Failure; nothing stays started then.

    Whether the cluster is healthy is the observer's question.
    """
    runtime = _prepare(lab, directory, options)
    children: dict[str, Child] = {}
    tie_fd = _open_tie(directory) if options.tied else -1
    tie = Tie(own=True) if options.tied else NO_TIE
    try:
        with contextlib.ExitStack() as stack:
            server = _fork_server(directory, stack)
            forks = server if server is not None and await server.loaded() else None
            for wave in _WAVES:
                specs = [p.spec for p in runtime.processes if p.spec.role in wave]
                progress(f"starting {', '.join(spec.name for spec in specs)}")
                children |= await processes.start(specs, directory, tie, server=forks)
    except BaseException as error:
        await down(directory)
        if tie_fd >= 0:
            os.close(tie_fd)
        if isinstance(error, ready.NotReady):
            raise _failure(error) from None
        raise
    return Local(directory, children)


def _fork_server(directory: LabDir, stack: contextlib.ExitStack) -> ForkServer | None:
    """What forks the nodes, the array and the switch; None where every process has to load its modules itself."""
    try:
        return stack.enter_context(ForkServer(FORKED, processes.environment(directory)))
    except OSError:
        return None


def _prepare(lab: Lab, directory: LabDir, options: StartOptions) -> Runtime:
    with directory.locked():
        running = alive(_record(directory))
        if running:
            names = ", ".join(f"{p.spec.name} (pid {p.pid})" for p in running[:4])
            raise Failure(
                Exit.REFUSED,
                f"lab {directory.name!r} is up already: {names}",
                "end it with `hvc down`, or give this one another name",
            )
        if options.fresh:
            state.remove(directory)
        levels = [(lab, directory), *((guest, directory.guest(guest.name)) for guest in lab.guests)]
        for level, there in levels:
            state.check(level, there)
        for level, there in levels:
            there.make()
            state.remember(level, there)
        owner = os.getpid() if options.tied else 0
        try:
            runtime = plan.runtime_of(
                lab, directory, options.chaos, owner, start_time(owner) if owner else 0, options.lab_file
            )
        except plan.PortsBusy as error:
            raise Failure(
                Exit.PORT_BUSY, str(error), "end the holder, or choose another port in the lab file"
            ) from None
        except OSError as error:
            if not isinstance(error, socket.gaierror) and error.errno != errno.EADDRNOTAVAIL:
                raise
            remedy = "write an address of this machine as bind in [network], or leave it out"
            raise Failure(Exit.LAB_INVALID, f"nothing can listen at {lab.bind!r}: {error.strerror}", remedy) from None
        except launch.NoMosquitto as error:
            raise Failure(Exit.REFUSED, str(error)) from None
        plan.make_directories(directory, runtime)
        if lab.witness_directory is not None:
            _make_share(lab.witness_directory, runtime.definition.id)
        directory.save(runtime)
    return runtime


def _make_share(share: Path, cluster_id: str) -> None:
    try:
        witness_file.prepare(share, cluster_id)
    except OSError as error:
        text = f"the witness cannot be made in {share}: {error.strerror}"
        raise Failure(Exit.REFUSED, text, "let this user write to the share, or mount it") from None


def _record(directory: LabDir) -> Runtime | None:
    try:
        return directory.load()
    except canonical_json.Malformed:
        return None  # another version wrote it; the sweep of `down` finds its processes


def _open_tie(directory: LabDir) -> int:
    """Create the lab's tie and keep its writing end: its end of file is our end (see `Local.start`)."""
    directory.tie.unlink(missing_ok=True)
    os.mkfifo(directory.tie, 0o600)
    reading = os.open(directory.tie, os.O_RDONLY | os.O_NONBLOCK)
    try:
        return os.open(directory.tie, os.O_WRONLY | os.O_CLOEXEC)
    finally:
        os.close(reading)


def _failure(error: ready.NotReady) -> Failure:
    """Why a process did not start, as a person can use it."""
    busy = "busy" in str(error) or "in use" in str(error)
    return Failure(Exit.PORT_BUSY if busy else Exit.FAILED, str(error), "see above; nothing stays started")


async def down(directory: LabDir, purge: bool = False, progress: Progress = silent) -> int:
    """End every process of a lab; returns how many lived. The record goes, data and logs stay unless `purge`."""
    runtime = _record(directory)
    running = alive(runtime)
    if runtime is not None:
        for role, grace_s in STOP_ORDER:
            records = [p for p in running if p.spec.role is role]
            if records:
                progress(f"ending {', '.join(p.spec.name for p in records)}")
                await processes.end(records, runtime.boot, grace_s)
    swept = processes.sweep(directory)
    if purge:
        directory.purge()
    else:
        directory.forget()
    return len(running) + len(swept)


@contextlib.asynccontextmanager
async def tied(
    lab: Lab, directory: LabDir, options: StartOptions | None = None, progress: Progress = silent, purge: bool = True
) -> AsyncIterator[Local]:
    """A lab that lives as long as the block: Ctrl-C, an exception or SIGKILL of this process leaves nothing behind."""
    driver = await up(lab, directory, options or StartOptions(tied=True), progress)
    try:
        yield driver
    finally:
        await asyncio.shield(down(directory, purge))


def remove_leftovers(home: Path, prefix: str) -> Sequence[str]:
    """Directories of tied labs of a kind whose owner was killed: removes them, returns their names."""
    removed = []
    for entry in sorted(home.glob(f"{prefix}*")) if home.is_dir() else ():
        directory = LabDir(entry)
        runtime = _record(directory)
        orphaned = runtime is None or (runtime.tied_to and start_time(runtime.tied_to) != runtime.tied_started)
        if orphaned and not alive(runtime):
            directory.purge()
            removed.append(directory.name)
    return removed
