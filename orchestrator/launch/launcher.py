"""Start and stop a whole local lab. Any command can stop a lab that another command started.

Processes are recorded before the launcher waits for them. If a process fails to start, all of them are stopped again.
The exception is a node with a damaged store, because the other nodes can run without it.

A tied lab is one that stops when its owner process exits. Both starting and stopping take the lab's lock, so they never
interleave.
"""

import asyncio
import contextlib
import errno
import os
import shutil
import socket
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from model.changes import limits
from model.changes.keys import HOSTS
from model.changes.version import LabVersion
from model.cluster.addresses import is_loopback
from model.cluster.definition import ClusterDefinition
from model.cluster.resources import SERVICES
from model.errors import Exit, Failure
from model.formats.version import OLDEST_FORMAT
from model.lab import first_start
from model.lab.lab import Lab
from model.lab.names import require_portable_names
from model.values import replace
from orchestrator.driver import applied as records
from orchestrator.driver import processes, stored
from orchestrator.driver.applied import AppliedLab, EditedLab
from orchestrator.driver.known_layout import KnownLayout
from orchestrator.driver.local import Local
from orchestrator.driver.ownership import LabClaim
from orchestrator.driver.processes import NO_TIE, STOP_ORDER, Tie
from orchestrator.driver.state import (
    DEMO_PREFIX,
    LabDir,
    ProcessRecord,
    ProcessRole,
    ProcessState,
    Runtime,
    Unreadable,
    marked,
    process_state,
    remove_tree,
)
from orchestrator.images.disk_sizes import with_image_disks
from runtime.broker import launch
from runtime.process import config, link_store, system, termination
from runtime.process.child import Child
from runtime.process.config import ArrayConfig
from runtime.process.fork_server import ForkServer
from runtime.process.process_table import start_time
from runtime.security import consent
from runtime.witness import witness_file

from . import plan, real_vms, unrecorded
from .preloader import Preloader

Progress = Callable[[str], None]

_WAVES = ((ProcessRole.BUS, ProcessRole.SAN, ProcessRole.WITNESS), (ProcessRole.NODE, ProcessRole.SWITCH))
"""Start order. Nodes retry their connections, but the lab is healthy sooner if the buses and storage start first."""
_STORE_FAILURES: Final = (os.EX_DATAERR, os.EX_IOERR)
"""Exit statuses of a node that cannot read or write its own store."""
SECURE_VARIABLE: Final = "HVC_SECURE"


def silent(_: str) -> None:
    """Discard a progress message."""


@dataclass(frozen=True, slots=True)
class StartOptions:
    """Options for starting a lab."""

    tied: bool = False
    chaos: bool = True
    fresh: bool = False
    lab_file: str = ""
    recorded: tuple[str, ...] = ()
    """The command-line options to record for the next start."""
    applies_edits: bool = False
    """Whether the caller applies an edited lab file after the start. Otherwise such a file is refused."""
    claim: LabClaim | None = None
    """None for a temporary lab, which has a directory of its own."""


def secured(lab: Lab, *, requested: bool = False) -> Lab:
    """Return the lab as a secure lab if that is `requested`, or if the environment variable HVC_SECURE is 1."""
    return replace(lab, secure=True) if requested or os.environ.get(SECURE_VARIABLE) == "1" else lab


def alive(runtime: Runtime | None) -> tuple[ProcessRecord, ...]:
    """Return the recorded processes that are running or frozen."""
    if runtime is None:
        return ()
    return tuple(p for p in runtime.processes if process_state(p, runtime.boot) is not ProcessState.DEAD)


def is_running(directory: LabDir) -> bool:
    """Return True if a lab has a readable record, and one of its processes runs or is frozen."""
    return bool(alive(_record(directory)))


async def up(lab: Lab, directory: LabDir, options: StartOptions, progress: Progress = silent) -> Local:
    """Start every process of a lab and wait until each is ready, but not until the cluster is healthy.

    Raises Failure, after stopping any processes that were started.
    """
    with contextlib.closing(Preloader()) as preloader:
        driver, _ = await _up(lab, directory, options, progress, preloader)
    return driver


async def _up(
    lab: Lab, directory: LabDir, options: StartOptions, progress: Progress, preloader: Preloader
) -> tuple[Local, int]:
    """Start a lab. Return its driver, and the descriptor that must stay open while a tied lab runs (otherwise -1)."""
    lab = secured(lab)
    require_startable(lab)
    with await directory.lock(create=True), contextlib.ExitStack() as until_nodes_start:
        if options.claim is not None:
            options.claim.check(directory)
        _require_stopped(directory, fresh=options.fresh, spared=preloader.pid)
        # Only the nodes make an upgrade final. A lab that fails before they start stays as it was.
        if not options.fresh and (earlier_files := stored.files_before_upgrade(directory)):
            stored.require_readable_array(directory.data("array"), directory.remedy)
            until_nodes_start.callback(stored.undo_upgrade, earlier_files)
        runtime = _prepare(lab, directory, options)
        if KnownLayout(directory.layout).apply_to(runtime.definition).real_vms:  # including those added later
            await real_vms.choose_accelerator(directory)
        tie_fd = _open_tie(directory) if options.tied else -1
        try:
            forks = await preloader.server_for(directory)
            tie = Tie(own=True) if options.tied else NO_TIE
            children = await _start(runtime, directory, tie, forks, progress, until_nodes_start)
            return Local(directory, children, forks), tie_fd
        except BaseException:
            preloader.close()
            await _stop(directory, silent)
            directory.forget()
            if tie_fd >= 0:
                os.close(tie_fd)
            raise


def require_startable(lab: Lab) -> None:
    """Raise Failure if a lab cannot run on this machine, whatever its data."""
    require_portable_names(lab)
    if not lab.secure and not is_loopback(lab.bind):
        text = f"listening on {lab.bind} would expose the lab without encryption"
        raise Failure(Exit.REFUSED, text, "add --secure, or set `secure = true` in [network]")
    _require_supported(lab)
    real_vms.check({vm.name: vm.role.vm.memory_mb for vm in lab.real_vms})


def _require_supported(lab: Lab) -> None:
    """Raise Failure (REFUSED) if the lab has a part that works only on Linux, and this is another system."""
    for nested in lab.nested:
        system.require_linux(f"guest cluster {nested.name}", "its nodes move between hosts through abstract sockets")
    for role in lab.roles:
        if any(resource.type in SERVICES for resource in role.resources):
            system.require_linux(f"role {role.name}", "its node must check which user connects to the role's disk")


async def _start(
    runtime: Runtime,
    directory: LabDir,
    tie: Tie,
    forks: ForkServer | None,
    progress: Progress,
    until_nodes_start: contextlib.ExitStack,
) -> dict[str, Child]:
    """Start the processes. The callbacks of `until_nodes_start` are dropped, unless no node can open its store."""
    without_nodes = contextlib.ExitStack()
    children: dict[str, Child] = {}
    for wave in _WAVES:
        if ProcessRole.NODE in wave:
            without_nodes = until_nodes_start.pop_all()
        specs = [p.spec for p in runtime.processes if p.spec.role in wave]
        progress(f"starting {', '.join(spec.name for spec in specs)}")
        children |= await processes.start(specs, directory, tie, server=forks, tolerated=_STORE_FAILURES)
    nodes = [p.spec.name for p in runtime.of_role(ProcessRole.NODE)]
    if not any(name in children for name in nodes):
        reasons = [f"{name}: {termination.read(directory.termination(name))}" for name in nodes]
        until_nodes_start.push(without_nodes)
        raise Failure(Exit.REFUSED, "\n".join(["no node can start", *reasons]), directory.remedy)
    return children


def _prepare(lab: Lab, directory: LabDir, options: StartOptions) -> Runtime:
    """Check the lab's stored data, then write the files that its processes need. The caller must hold the lock."""
    try:
        stored.check_location(directory)
    except Failure:
        with contextlib.suppress(OSError):
            directory.path.rmdir()  # taking the lock created the directory; this removes it only if it is empty
        raise
    if options.fresh or not directory.has_data:
        applied, definitions = _create(lab, directory, options)
    else:
        applied, definitions = _resume(lab, directory, options)
    lab = applied.process_lab
    for _, there in _levels(lab, directory):
        there.make()
        link_store.LinkStore(there.genesis).reset()  # a lab starts with working links
    owner = os.getpid() if options.tied else 0
    with _reporting_ports(lab):
        runtime = plan.runtime_of(
            lab,
            directory,
            options.chaos,
            owner,
            start_time(owner) if owner else 0,
            options.lab_file,
            definitions=definitions,
            added_hosts=applied.processes.added_hosts,
        )
    if options.claim is not None:
        options.claim.record(directory)
    records.save(directory.path, applied)
    stored.save_options(directory, options.recorded)
    _save_runtime(applied, directory, runtime)
    return runtime


def _levels(lab: Lab, directory: LabDir) -> list[tuple[Lab, LabDir]]:
    return [(lab, directory), *((nested, directory.nested_dir(nested.name)) for nested in lab.nested)]


def _create(lab: Lab, directory: LabDir, options: StartOptions) -> tuple[AppliedLab, dict[str, ClusterDefinition]]:
    sized = with_image_disks(lab)  # first, so that a bad image erases nothing
    first_start.require_space(sized)
    if options.fresh:
        directory.reset()
    stored.check(lab, directory)
    return AppliedLab.created(LabVersion.of(lab, options.lab_file)), plan.new_definitions(sized, directory)


def applied_lab(directory: LabDir, version: LabVersion) -> tuple[AppliedLab, dict[str, ClusterDefinition]]:
    """Return the record of a lab with data, and its `stored.definitions`. Changes no file. Raises Failure.

    `version` is the lab file as it is now, which a lab without a record needs.
    """
    found_format = stored.check_format(directory) if directory.format.exists() else OLDEST_FORMAT
    if not unrecorded.is_unrecorded(directory.path, found_format):
        applied = records.load(directory.path, directory.remedy)
        return applied, stored.definitions(directory, (nested.name for nested in applied.version.lab.nested))
    unrecorded.require_no_saved_guests(directory.data("array"))
    initial = stored.definitions(directory, (nested.name for nested in directory.nested_dirs()))
    sizes: dict[int, int] = {}
    for there in (*directory.nested_dirs(), directory):
        sizes |= unrecorded.lun_sizes(there.path / "luns.json", "sizes")
    return unrecorded.record_of(version, initial, sizes), initial


def _resume(lab: Lab, directory: LabDir, options: StartOptions) -> tuple[AppliedLab, dict[str, ClusterDefinition]]:
    """Return the record and the definitions of a lab with data, whose processes get the addresses of `lab`."""
    version = LabVersion.of(lab, options.lab_file)
    applied, initial = applied_lab(directory, version)
    edited = EditedLab.compare(applied, version, initial[HOSTS])
    if not options.applies_edits and any(edit.key[1] not in limits.OUTSIDE_CLUSTER for edit in edited.edits):
        raise Failure(Exit.REFUSED, f"the file of lab {directory.name!r} has changed", "apply it with `hvc up`")
    applied = applied.with_processes_for(edited.version.lab, initial[HOSTS])
    for level, there in _levels(applied.process_lab, directory):
        stored.check(level, there)
    return applied, applied.definitions(initial)


@contextlib.contextmanager
def _reporting_ports(lab: Lab) -> Iterator[None]:
    """Turn the errors of choosing ports and brokers into Failure."""
    try:
        yield
    except plan.PortsBusy as error:
        raise Failure(
            Exit.PORT_BUSY, str(error), "stop the process that uses the port, or choose another port in the lab file"
        ) from None
    except OSError as error:
        if not isinstance(error, socket.gaierror) and error.errno != errno.EADDRNOTAVAIL:
            raise
        remedy = "set `bind` in [network] to an address of this machine, or omit it"
        raise Failure(Exit.LAB_INVALID, f"cannot listen on {lab.bind!r}: {error.strerror}", remedy) from None
    except launch.NoMosquitto as error:
        raise Failure(Exit.REFUSED, str(error)) from None


def _save_runtime(applied: AppliedLab, directory: LabDir, runtime: Runtime) -> None:
    lab = applied.process_lab
    for level, there in _levels(lab, directory):
        stored.remember(level, there, applied.processes.vm_ids)
        consent.grant_new(there.path, level.resources, sees_scripts=True)  # the lab file was trusted
    plan.make_directories(directory, runtime)
    if lab.witness_directory is not None:
        make_share(lab.witness_directory, runtime.definition.id)
    directory.save(runtime)


def require_ports(lab: Lab, directory: LabDir) -> None:
    """Raise Failure unless a running lab can get the addresses and the brokers of `lab`."""
    with _reporting_ports(lab):
        assigned = plan.choose_ports(lab, directory, directory.load())
        launch.command(
            lab.bus_kind, "A", assigned.buses[0], directory.path, lab.bind, directory.path, secure=lab.secure
        )


async def reconfigure(directory: LabDir, applied: AppliedLab) -> list[str]:
    """Write the configuration of a running lab again, and stop the hosts that it no longer has. Raises Failure.

    Return the new hosts, which the caller starts. The switch and the nodes read what has changed by themselves.
    """
    lab = applied.process_lab
    with await directory.lock():
        running = directory.load()
        if running is None:
            raise Failure(Exit.NOT_FOUND, f"lab {directory.name!r} was stopped", "start it with `hvc up`")
        with _reporting_ports(lab):
            runtime = plan.runtime_of(
                lab,
                directory,
                config.load(ArrayConfig, directory.config("san")).allow_chaos,
                running.tied_to,
                running.tied_started,
                running.lab_file,
                definitions=applied.definitions(stored.definitions(directory, (nested.name for nested in lab.nested))),
                added_hosts=applied.processes.added_hosts,
                running=running,
            )
        earlier = {record.spec.name: record for record in running.processes}
        kept = [replace(earlier.get(record.spec.name, record), spec=record.spec) for record in runtime.processes]
        gone = [record for record in running.of_role(ProcessRole.NODE) if runtime.process(record.spec.name) is None]
        await processes.end(gone, running.boot, grace_s=0)
        for record in gone:  # a later host of that name must not find this one's state
            remove_tree(directory.data(record.spec.name))
            directory.marker(record.spec.name).unlink(missing_ok=True)
        _save_runtime(applied, directory, replace(runtime, processes=tuple(kept)))
    return [record.spec.name for record in kept if record.spec.name not in earlier]


def _require_stopped(directory: LabDir, *, fresh: bool, spared: int | None) -> None:
    """Raise Failure REFUSED if the lab has running processes, or if its record is unreadable and `fresh` is not set."""
    if not fresh:
        stored.check_format(directory)
        directory.load()
    runtime = _record(directory)
    running = [f"{p.spec.name} (pid {p.pid})" for p in alive(runtime)]
    if runtime is None:
        running = [f"pid {pid}" for pid in marked(directory.path, spared)]
    if running:
        remedy = f"stop it with `hvc down --lab {directory.name}`, or rename the new lab"
        raise Failure(Exit.REFUSED, f"lab {directory.name!r} is already running: {', '.join(running[:4])}", remedy)


def make_share(share: Path, cluster_id: str) -> None:
    """Create a cluster's folder in the directory of an external witness. Raises Failure."""
    try:
        witness_file.prepare(share, cluster_id)
    except OSError as error:
        text = f"cannot create the witness in {share}: {error.strerror}"
        raise Failure(Exit.REFUSED, text, "check that the share is mounted and writable") from None


def _record(directory: LabDir) -> Runtime | None:
    """Return the lab's record, or None if its pids cannot be trusted and processes must be found by MARK instead."""
    try:
        runtime = directory.load()
    except Unreadable:
        return None
    if runtime is None or not runtime.processes:
        return runtime
    written_for = Path(runtime.processes[0].spec.log).parent.parent
    is_copy = written_for.exists() and not written_for.samefile(directory.path)
    return None if is_copy else runtime  # a copied lab's record still lists the original lab's processes


def _open_tie(directory: LabDir) -> int:
    """Create the pipe that signals this process's exit (its readers see end of file), and return the write end."""
    directory.tie.unlink(missing_ok=True)
    os.mkfifo(directory.tie, 0o600)
    reading = os.open(directory.tie, os.O_RDONLY | os.O_NONBLOCK)
    try:
        return os.open(directory.tie, os.O_WRONLY | os.O_CLOEXEC)
    finally:
        os.close(reading)


def with_real_vms(directory: LabDir, *, only_own: bool = False) -> Local | None:
    """Return the lab's driver if `down` would stop nodes that may run real VMs, and the lab's state is readable."""
    runtime = _record(directory)
    if runtime is None or (only_own and runtime.tied_to != os.getpid()):
        return None
    try:
        driver = Local(directory)
        return driver if driver.definition.real_vms else None
    except Failure:
        return None


async def down(
    directory: LabDir,
    purge: bool = False,
    progress: Progress = silent,
    *,
    only_own: bool = False,
    spared: int | None = None,
) -> int:
    """Stop every process of a lab, wait for them to exit, and return how many were stopped.

    Data and logs are kept unless `purge` is set. If `only_own` is set, a running lab that is not tied to this process
    is left alone, because another command must have started it. `spared` is the pid of a fork server that keeps
    running. Raises Failure TIMEOUT.
    """
    try:
        lock = await directory.lock()
    except Failure as error:
        if error.status is not Exit.NOT_FOUND:
            raise
        return await processes.sweep(directory, spared)
    with lock:
        runtime = _record(directory)
        if only_own and runtime is not None and runtime.tied_to != os.getpid():
            return 0
        stopped = await _stop(directory, progress, spared)
        if purge:
            directory.purge()
        else:
            directory.forget()
    return stopped


async def _stop(directory: LabDir, progress: Progress, spared: int | None = None) -> int:
    runtime = _record(directory)
    running = alive(runtime)
    if runtime is not None:
        for role, grace_s in STOP_ORDER:
            records = [p for p in running if p.spec.role is role]
            if records:
                progress(f"stopping {', '.join(p.spec.name for p in records)}")
                await processes.end(records, runtime.boot, grace_s)
    return len(running) + await processes.sweep(directory, spared)


@contextlib.asynccontextmanager
async def tied(
    lab: Lab,
    directory: LabDir,
    options: StartOptions | None = None,
    progress: Progress = silent,
    purge: bool = True,
    *,
    preloader: Preloader | None = None,
) -> AsyncIterator[Local]:
    """Run a lab for the duration of the block. Its processes stop even if this process is killed with SIGKILL.

    The fork server stays up, so the driver restarts a node or the array without waiting for Python to load. That delay
    would lengthen every outage, and by more than the cluster's timeouts on a busy machine. With a `preloader`, the
    fork server also outlasts the block.
    """
    options = options or StartOptions(tied=True)
    with contextlib.ExitStack() as stack:
        preloader = preloader or stack.enter_context(contextlib.closing(Preloader()))
        is_new = not directory.is_lab
        try:
            driver, tie_fd = await _up(lab, directory, options, progress, preloader)
        except asyncio.CancelledError:  # after a failure, the directory stays for its logs
            if purge and is_new and directory.is_lab:
                directory.purge()
            raise
        if tie_fd >= 0:
            stack.callback(os.close, tie_fd)
        cluster_id = driver.runtime.definition.id
        try:
            yield driver
        finally:
            stopping = asyncio.ensure_future(down(directory, purge, only_own=options.tied, spared=preloader.pid))
            try:
                await asyncio.shield(stopping)
            finally:
                await asyncio.wait([stopping])  # after an interrupt, the event loop would otherwise end first
            driver.reap()
            if is_new and lab.witness_directory is not None and not directory.is_lab:
                # No other cluster can ever have this id.
                shutil.rmtree(lab.witness_directory / cluster_id, ignore_errors=True)


def demo_directory(home: Path) -> LabDir:
    """Remove the directories of abandoned demos, and return the directory for this process's demo."""
    remove_abandoned_demos(home)
    return LabDir(home / f"{DEMO_PREFIX}{os.getpid()}")


def remove_abandoned_demos(home: Path) -> None:
    """Remove the directories of demos that were killed or never started."""
    for entry in home.glob(f"{DEMO_PREFIX}*"):
        directory = LabDir(entry)
        if not entry.name.removeprefix(DEMO_PREFIX).isdecimal() or not directory.is_lab:
            continue
        with contextlib.suppress(FileNotFoundError):  # another demo has just removed it
            if (lock := directory.try_lock()) is None:
                continue
            with lock:
                runtime = _record(directory)
                if (runtime is None or start_time(runtime.tied_to) != runtime.tied_started) and not alive(runtime):
                    directory.purge()
