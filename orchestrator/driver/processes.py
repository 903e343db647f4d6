"""Start, signal and stop individual lab processes.

Every child gets a log file, an environment variable that identifies its lab, and its own session. Ctrl-C therefore
reaches only the orchestrator, which stops its children in order.
"""

import asyncio
import contextlib
import errno
import os
import signal
import subprocess
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from model.errors import Exit, Failure
from orchestrator.waiting import waiting_for
from runtime.process import log_rotation, parent, process_table, python_child, ready, termination
from runtime.process.child import Child
from runtime.process.fork_server import ForkServer
from runtime.process.process_table import start_time

from .state import MARK, LabDir, ProcessRecord, ProcessRole, ProcessSpec, ProcessState, marked, process_state

READY_S: Final = 20.0
"""The startup timeout. Python takes half a second to load grpc on an idle CPU, and many nodes start together."""
READY_PER_PROCESS_S: Final = 1.0
"""Added to the startup timeout for each additional process that starts at the same time."""
STOP_S: Final = 5.0
"""How long a graceful stop may take before the process is killed."""
_SESSION_SIGNALS: Final = (signal.SIGKILL, signal.SIGSTOP, signal.SIGCONT)
_POLL_S: Final = 0.01
_EXIT_PORT_BUSY: Final = 3
"""The exit status of every hvcluster process that cannot bind its port."""


@dataclass(frozen=True, slots=True)
class Tie:
    """Makes a child process exit when the lab's owner (the command that runs the lab) exits.

    `own` is True if this process is the owner. Otherwise, `fd` is the read end of a pipe that the owner keeps open.
    """

    own: bool = False
    fd: int = -1


NO_TIE: Final = Tie()


def environment(lab: LabDir) -> dict[str, str]:
    """Return the environment for a lab's processes, including the variable that identifies the lab."""
    return {**os.environ, MARK: str(lab.path), "PYTHONUNBUFFERED": "1"}


def spawn(
    spec: ProcessSpec,
    lab: LabDir,
    tie: Tie,
    more: Sequence[str],
    keep_fds: Sequence[int],
    server: ForkServer | None = None,
) -> Child:
    """Start a process without waiting for it. Raises OSError if the program cannot be run.

    Call this only from the main thread: the kernel treats the calling thread as the parent (see
    runtime.process.parent). If `server` is running and has preloaded the program, the process is forked from it.
    """
    argv = [*spec.argv, *more]
    if spec.announces:
        termination.prepare(lab.termination(spec.name))
        argv += [termination.OPTION, str(lab.termination(spec.name))]
    if tie.own:
        argv = [*argv, *parent.arguments()] if spec.announces else parent.tied(argv)
    elif tie.fd >= 0 and spec.announces:
        argv += ["--parent-fd", str(tie.fd)]
    keep_fds = [*keep_fds, *([tie.fd] if tie.fd >= 0 else [])]
    Path(spec.log).parent.mkdir(exist_ok=True, mode=0o700)
    log_rotation.rotate(Path(spec.log))  # the switch also rotates logs, but it may be down
    with open(spec.log, "ab", buffering=0) as log:
        if server is not None and server.running:
            for package in server.packages:
                if (arguments := python_child.arguments_of(argv, package)) is not None:
                    try:
                        return Child(server.start(package, arguments, log.fileno(), keep_fds))
                    except OSError as error:
                        log.write(f"starting {spec.name} in a new interpreter: {error}\n".encode())
        return Child(
            subprocess.Popen(
                argv,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                pass_fds=keep_fds,
                env=environment(lab),
                cwd="/",
            )
        )


async def start(
    specs: Sequence[ProcessSpec],
    lab: LabDir,
    tie: Tie,
    more: Sequence[str] = (),
    server: ForkServer | None = None,
    *,
    on_recorded: Callable[[], None] = lambda: None,
    tolerated: Collection[int] = (),
) -> dict[str, Child]:
    """Start processes, record them, and wait until each is ready. Return the ready processes, keyed by name.

    The caller must hold the lab's lock until `on_recorded` is called. A node that exits with a status in `tolerated`
    is left out of the result. Any other failure raises Failure. A recorded process is never killed here, even if it is
    late or the caller is cancelled: it keeps starting, and the lab's record lets any command stop it.
    """
    children: dict[str, Child] = {}
    deadline_s = READY_S + READY_PER_PROCESS_S * (len(specs) - 1)

    async def until_ready(spec: ProcessSpec, announcement: ready.Announcement) -> None:
        child, log = children[spec.name], Path(spec.log)
        try:
            if spec.announces:
                await announcement.wait(child, spec.name, deadline_s, log)
            else:
                await ready.wait_listening(child, spec.name, spec.host, spec.port, deadline_s, log)
        except ready.NotReady as error:
            if error.exit_status is None:
                raise _late(spec, error) from None
            if spec.role is not ProcessRole.NODE or error.exit_status not in tolerated:
                raise _start_failure(spec, lab, error) from None
            del children[spec.name]

    with contextlib.ExitStack() as stack:
        announced = [(spec, stack.enter_context(ready.Announcement())) for spec in specs]
        try:
            for spec, announcement in announced:
                extra = [*more, *(announcement.arguments() if spec.announces else ())]
                children[spec.name] = spawn(spec, lab, tie, extra, [announcement.fd] if spec.announces else [], server)
            pids = ((spec, children[spec.name].pid) for spec in specs)
            lab.update(*(ProcessRecord(spec, pid, start_time(pid)) for spec, pid in pids))
        except BaseException:
            for child in children.values():
                if child.reap() is None:  # the pid of a reaped child may belong to another process
                    os.kill(child.pid, signal.SIGKILL)
            raise
        on_recorded()
        try:
            with waiting_for(f"{', '.join(spec.name for spec in specs)} to start"):
                async with asyncio.TaskGroup() as group:
                    for spec, announcement in announced:
                        group.create_task(until_ready(spec, announcement), name=f"start {spec.name}")
        except ExceptionGroup as error:
            raise error.exceptions[0] from None
    return children


def _late(spec: ProcessSpec, error: ready.NotReady) -> Failure:
    """Explain a process that runs but is not ready. Its log gets the reason too, because the caller may be gone."""
    with contextlib.suppress(OSError), open(spec.log, "a", encoding="utf-8") as log:
        log.write(f"{spec.name} {error.why}\n")
    return Failure(Exit.TIMEOUT, str(error), f"the machine may be too busy; see `hvc status` and {spec.log}")


def _start_failure(spec: ProcessSpec, lab: LabDir, error: ready.NotReady) -> Failure:
    """Explain a failed start, using the process's termination message or else the end of its log."""
    reason = termination.read(lab.termination(spec.name))
    text = f"{spec.name} cannot start: {reason}" if reason else str(error)
    status = Exit.REFUSED if reason else Exit.FAILED
    # Mosquitto has no exit status for a busy port, but logs the system's message.
    busy = error.exit_status == _EXIT_PORT_BUSY if spec.announces else os.strerror(errno.EADDRINUSE) in text
    return Failure(Exit.PORT_BUSY if busy else status, text, f"its log is {spec.log}")


def send(record: ProcessRecord, boot: str, number: signal.Signals) -> bool:
    """Send a signal to a recorded process. Return False if the process is dead.

    SIGKILL, SIGSTOP and SIGCONT emulate machine-wide events, so they are sent to every process in the session,
    including a node's resource monitor and applications.
    """
    if process_state(record, boot) is ProcessState.DEAD:
        return False
    others = _on_machine_of(record.pid) if number in _SESSION_SIGNALS else ()
    try:
        os.kill(record.pid, number)
    except ProcessLookupError:
        return False
    process_table.send_all(others, number)
    return True


def _on_machine_of(leader: int) -> list[int]:
    """Return the other processes of a session, and the daemons of its resources, which have left it."""
    members = process_table.session(leader)
    marks = {process_table.environment_of(pid).get(process_table.MONITOR_VARIABLE) for pid in members}
    marks.discard(process_table.environment_of(leader).get(process_table.MONITOR_VARIABLE))
    for mark in filter(None, marks):
        members += process_table.with_variable(process_table.MONITOR_VARIABLE, mark)
    return members


async def wait_for_exit(record: ProcessRecord, boot: str, deadline_s: float) -> bool:
    """Wait for a recorded process to exit. Return False if it is still alive after `deadline_s` seconds."""
    loop = asyncio.get_running_loop()
    end = loop.time() + deadline_s
    while process_state(record, boot) is not ProcessState.DEAD:
        if loop.time() >= end:
            return False
        await asyncio.sleep(_POLL_S)
    return True


async def end(records: Sequence[ProcessRecord], boot: str, grace_s: float = STOP_S) -> None:
    """Stop processes with SIGTERM, then SIGKILL after `grace_s`, and wait for them. Frozen ones get SIGKILL at once."""
    loop = asyncio.get_running_loop()
    last = loop.time() + grace_s
    for record in records:
        frozen = process_state(record, boot) is ProcessState.FROZEN
        send(record, boot, signal.SIGKILL if frozen or grace_s <= 0 else signal.SIGTERM)
    for record in records:
        if not await wait_for_exit(record, boot, last - loop.time()):
            send(record, boot, signal.SIGKILL)
            await wait_for_exit(record, boot, STOP_S)


async def sweep(lab: LabDir, spared: int | None = None) -> int:
    """Kill every process whose MARK variable names the lab, wait for them to exit, and return how many there were.

    The process with the pid `spared` keeps running.

    Raises Failure TIMEOUT if a process survives SIGKILL, for example because it is in uninterruptible I/O.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + READY_S
    killed: dict[int, int] = {}
    while True:
        for pid in marked(lab.path, spared):  # scan on every pass: a process may have forked before it was killed
            killed[pid] = start_time(pid)
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.kill(pid, signal.SIGKILL)
        # An exiting process loses its environment, including MARK, before it releases its files and ports.
        left = [pid for pid, started in killed.items() if started and start_time(pid) == started]
        if not left and not (killed and marked(lab.path, spared)):
            return len(killed)
        if loop.time() >= deadline:
            text = f"processes of lab {lab.name!r} did not exit after SIGKILL: {', '.join(map(str, left))}"
            raise Failure(Exit.TIMEOUT, text, "check the disk that holds the lab, then run `hvc down` again")
        await asyncio.sleep(_POLL_S)


STOP_ORDER: Final = (
    (ProcessRole.NODE, 0.0),
    (ProcessRole.SWITCH, STOP_S),
    (ProcessRole.SAN, STOP_S),
    (ProcessRole.WITNESS, STOP_S),
    (ProcessRole.BUS, STOP_S),
)
"""The order in which processes are stopped, with their grace periods in seconds.

Nodes are killed first: a graceful stop would move VMs to nodes that are also stopping, and all acknowledged writes are
already on the LUNs.
"""
