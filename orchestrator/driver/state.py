"""What is known of the labs of this machine: a directory for each, with a record of its processes.

Starts and signals nothing. A process is the one of the record only if its pid, its start time and the boot it was
started in all agree, so that a reused pid is never signalled.

`stored` checks the data that a stopped lab keeps.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import shutil
import time
from dataclasses import dataclass, replace
from enum import Enum
from pathlib import Path
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.formats import canonical_json
from orchestrator.errors import Exit, Failure
from runtime.process.durable_files import boot_id

RECORD: Final = "runtime.json"
RECORD_VERSION: Final = 1
GUESTS: Final = "guests"
LOCK_TIMEOUT_S: Final = 120.0
"""How long a command waits for another command that starts or stops processes of the same lab."""
_LOCK_POLL_S: Final = 0.02
MARK: Final = "HVCLUSTER_STATE"
"""Environment variable of every process of a lab: lets `hvc down` find even those a crash kept out of the record."""


class Unreadable(Failure):
    """A file of a lab is missing, damaged or from another version. Nothing was changed."""

    def __init__(self, path: Path, problem: str, remedy: str) -> None:
        super().__init__(Exit.REFUSED, f"{path} cannot be used: {problem}", remedy)


class Role(Enum):
    """What a process of a lab is."""

    BUS = "one heartbeat network"
    SAN = "the array"
    WITNESS = "the place of a file share or cloud witness"
    NODE = "the cluster service of one Hyper-V host"
    SWITCH = "the clients' network"


class ProcessState(Enum):
    """What the kernel says about a process of the record."""

    RUNNING = "running"
    FROZEN = "frozen"
    DEAD = "dead"


@dataclass(frozen=True, slots=True)
class ProcessSpec:
    """How to start one process. `announces`: it understands --ready-fd and the ties; otherwise its port is tried."""

    name: str
    role: Role
    argv: tuple[str, ...]
    host: str
    port: int
    log: str
    announces: bool = True
    node: int = 0
    data: str = ""


@dataclass(frozen=True, slots=True)
class ProcessRecord:
    """A process that was started. `pid` 0: not started yet, or stopped on purpose."""

    spec: ProcessSpec
    pid: int = 0
    started: int = 0


@dataclass(frozen=True, slots=True)
class VmPort:
    """Where the clients of one VM, or of one role, connect."""

    vm: str
    host: str
    port: int


@dataclass(frozen=True, slots=True)
class Runtime:
    """One lab that was started. `tied_to`: the pid all its processes end with, 0 for a lab that stands alone."""

    definition: ClusterDefinition
    boot: str
    processes: tuple[ProcessRecord, ...]
    ports: tuple[VmPort, ...]
    tied_to: int = 0
    tied_started: int = 0
    lab_file: str = ""
    version: int = RECORD_VERSION
    services: tuple[VmPort, ...] = ()
    """Where the clients of roles connect."""

    def process(self, name: str) -> ProcessRecord | None:
        """A process by its name, whatever the case."""
        return next((p for p in self.processes if p.spec.name.lower() == name.lower()), None)

    def with_process(self, record: ProcessRecord) -> Runtime:
        """A copy in which one process is replaced."""
        return replace(self, processes=tuple(record if p.spec.name == record.spec.name else p for p in self.processes))

    def of_role(self, role: Role) -> tuple[ProcessRecord, ...]:
        """All processes of a kind, in the order they are started."""
        return tuple(p for p in self.processes if p.spec.role is role)


def state_home() -> Path:
    """Where labs keep their state: $XDG_STATE_HOME/hvcluster, by default ~/.local/state/hvcluster."""
    base = os.environ.get("XDG_STATE_HOME", "")
    return (Path(base) if os.path.isabs(base) else Path.home() / ".local" / "state") / "hvcluster"


class LabDir:
    """The directory of one lab."""

    def __init__(self, path: Path) -> None:
        self.path = path.parent.resolve() / path.name  # one spelling, because processes are found by it (see MARK)

    @property
    def name(self) -> str:
        """The lab's name, as its directory has it."""
        return self.path.name

    @property
    def definition(self) -> Path:
        """The cluster definition that every node reads."""
        return self.path / "cluster.json"

    @property
    def lun_sizes(self) -> Path:
        """How large the LUNs are whose blocks the lab keeps."""
        return self.path / "luns.json"

    @property
    def format(self) -> Path:
        """The file that holds the version of the directory's layout."""
        return self.path / "format"

    @property
    def is_lab(self) -> bool:
        """Whether hvcluster made this directory. Either of two entries suffices, so a damaged lab still counts."""
        return os.path.isdir(self.path / "genesis") or os.path.isfile(self.lun_sizes)

    @property
    def has_data(self) -> bool:
        """Whether any process of the lab has saved state."""
        return any(self.path.glob("data/*/*")) or any(self.path.glob("genesis/*"))

    def guest(self, name: str) -> LabDir:
        """The directory of a guest cluster, which lies in that of its hosts."""
        return LabDir(self.path / GUESTS / name)

    def guests(self) -> list[LabDir]:
        """The directories of all its guest clusters."""
        folder = self.path / GUESTS
        return [LabDir(entry) for entry in sorted(folder.iterdir()) if entry.is_dir()] if folder.is_dir() else []

    @property
    def hosts(self) -> LabDir | None:
        """The lab whose VMs this one's nodes are; None for a lab of hosts."""
        if self.path.parent.name != GUESTS:
            return None
        hosts = LabDir(self.path.parent.parent)
        return hosts if hosts.is_lab else None

    @property
    def title(self) -> str:
        """A name that no other lab has: for a guest cluster, the name of its hosts' lab comes first."""
        return self.name if self.hosts is None else f"{self.hosts.name}/{self.name}"

    @property
    def is_started(self) -> bool:
        """Whether the lab was started and not ended; its processes may be dead all the same."""
        return (self.path / RECORD).is_file()

    @property
    def tie(self) -> Path:
        """A named pipe whose writing end the owner of a tied lab keeps open."""
        return self.path / "tie"

    def data(self, name: str) -> Path:
        """The data directory of one process."""
        return self.path / "data" / name

    def marker(self, name: str) -> Path:
        """The file that says a node was part of the cluster's creation; not on the disk that `hvc wipe` empties."""
        return self.path / "genesis" / name

    @property
    def logs(self) -> Path:
        """The folder of the log files."""
        return self.path / "logs"

    def log(self, name: str) -> Path:
        """The log file of one process."""
        return self.logs / f"{name}.log"

    def termination(self, name: str) -> Path:
        """The file in which one process records why it exited (see `runtime.process.termination`)."""
        return self.path / "exits" / name

    def make(self) -> None:
        """Create the directory and its parts, for this user alone."""
        for part in ("", "genesis", "data", "logs"):
            (self.path / part).mkdir(parents=True, exist_ok=True, mode=0o700)

    def try_lock(self) -> contextlib.ExitStack | None:
        """Take the lab's lock and return what releases it, or None if it is held. Raises FileNotFoundError.

        A command must hold the lock to start processes, change the record or remove data.
        """
        with contextlib.ExitStack() as stack:
            fd = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
            stack.callback(os.close, fd)
            try:
                fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return None
            # The previous holder may have purged the lab, and a third command may have created it again.
            return stack.pop_all() if os.path.samestat(os.fstat(fd), self.path.stat()) else None

    async def lock(self, *, create: bool = False) -> contextlib.ExitStack:
        """Wait for the lab's lock and return what releases it. `create` makes a missing directory.

        Raises Failure: TIMEOUT after LOCK_TIMEOUT_S, or NOT_FOUND if the directory is missing.
        """
        deadline = time.monotonic() + LOCK_TIMEOUT_S
        while time.monotonic() < deadline:
            if create:
                self.path.mkdir(parents=True, exist_ok=True, mode=0o700)
            try:
                if (lock := self.try_lock()) is not None:
                    return lock
            except FileNotFoundError:
                if not create:
                    raise Failure(Exit.NOT_FOUND, f"lab {self.name!r} was removed", "start it with `hvc up`") from None
            await asyncio.sleep(_LOCK_POLL_S)
        text = f"another command has been starting or stopping lab {self.name!r} for {LOCK_TIMEOUT_S:g} s"
        raise Failure(Exit.TIMEOUT, text, "end that command, then try again")

    def load(self) -> Runtime | None:
        """Return the record, or None if there is none. Raises Unreadable."""
        path = self.path / RECORD
        try:
            data = path.read_bytes()
            runtime = _LAST.get(data) or _kept(data, canonical_json.load(Runtime, data))
        except FileNotFoundError:
            return None
        except canonical_json.Malformed as error:
            problem = f"it is damaged or from another version ({error})"
        else:
            if runtime.version == RECORD_VERSION:
                return runtime
            problem = f"it has format {runtime.version}; this version reads {RECORD_VERSION}"
        remedy = (
            f"stop the lab with `hvc down --lab {(self.hosts or self).name}`, which keeps its data, and start it again"
        )
        raise Unreadable(path, problem, remedy)

    def save(self, runtime: Runtime) -> None:
        """Replace the record in one step."""
        temporary = self.path / (RECORD + ".new")
        data = canonical_json.dump(runtime)
        temporary.write_bytes(data)
        os.replace(temporary, self.path / RECORD)
        _kept(data, runtime)

    def update(self, *records: ProcessRecord) -> None:
        """Replace processes in the record. The caller holds the lock."""
        runtime = self.load()
        assert runtime is not None, "a process is recorded only in a lab that has a record"
        for record in records:
            runtime = runtime.with_process(record)
        self.save(runtime)

    def forget(self) -> None:
        """Remove the record and the other files that only a running lab needs. Data and logs stay."""
        for pattern in (RECORD, "tie", "bus-?.conf", "*.program.json", "exits/*"):
            for path in self.path.glob(pattern):
                path.unlink()
        for guest in self.guests():
            guest.forget()

    def reset(self) -> None:
        """Remove data, logs and the stored definition, so that the next start is a first one. Raises OSError."""
        for part in ("data", "genesis", "logs", GUESTS):
            remove_tree(self.path / part)
        for path in (self.definition, self.lun_sizes, self.format):
            path.unlink(missing_ok=True)

    def purge(self) -> None:
        """Remove everything the lab ever wrote. Raises OSError."""
        remove_tree(self.path)


def remove_tree(path: Path) -> None:
    """Remove a directory if it exists. Of a symbolic link, only the link is removed. Raises OSError."""
    if path.is_symlink():
        path.unlink()
    elif path.exists():
        shutil.rmtree(path)


_LAST: Final[dict[bytes, Runtime]] = {}
"""The record that was read or written last. Each look at a lab reads it, and with 1,000 VMs it is a megabyte."""


def _kept(data: bytes, runtime: Runtime) -> Runtime:
    _LAST.clear()
    _LAST[data] = runtime
    return runtime


def labs(home: Path) -> list[LabDir]:
    """Every lab there is, by name, stopped ones that keep their data included."""
    if not home.is_dir():
        return []
    found = [LabDir(entry) for entry in sorted(home.iterdir())]
    return [
        directory
        for directory in found
        if directory.is_lab and (directory.is_started or directory.definition.exists() or directory.has_data)
    ]


def start_time(pid: int) -> int:
    """When a process started, in clock ticks since boot; 0 if there is none (or only its corpse)."""
    fields = _stat(pid)
    return 0 if fields is None or _over(fields) else int(fields[19])


def _over(fields: list[str]) -> bool:
    """Whether a process has ended with all its threads: the last of them gives the sockets back, not the first."""
    return fields[0] == "X" or (fields[0] == "Z" and int(fields[17]) <= 1)


def process_state(record: ProcessRecord, boot: str) -> ProcessState:
    """Whether the process of a record lives, judged by pid, start time and boot together."""
    if record.pid <= 0 or boot != boot_id():
        return ProcessState.DEAD
    fields = _stat(record.pid)
    if fields is None or _over(fields) or int(fields[19]) != record.started:
        return ProcessState.DEAD
    return ProcessState.FROZEN if fields[0] in "Tt" else ProcessState.RUNNING


def _of_process(pid: int, name: str) -> bytes:
    """A file of /proc/PID. Every look at a lab reads many, and a `Path` would take longer to make than one to read."""
    with open(f"/proc/{pid}/{name}", "rb", buffering=0) as file:
        return file.read()


def _stat(pid: int) -> list[str] | None:
    """/proc/PID/stat from the state on: the name before it may hold spaces and parentheses."""
    try:
        text = _of_process(pid, "stat").decode(errors="replace")
    except OSError:
        return None
    return text[text.rindex(")") + 2 :].split()


def marked(path: Path) -> list[int]:
    """Every process of ours whose environment carries the mark of the lab in `path`."""
    wanted = f"{MARK}={path.absolute()}".encode()
    found = []
    for entry in os.listdir("/proc") if os.path.isdir("/proc") else ():
        if entry.isdigit() and int(entry) != os.getpid():
            with contextlib.suppress(OSError):
                if wanted in _of_process(int(entry), "environ").split(b"\0") and start_time(int(entry)):
                    found.append(int(entry))
    return sorted(found)
