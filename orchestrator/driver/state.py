"""The state of local labs: one directory per lab, with a record of its processes.

A process matches its record only if the pid, start time and boot id all agree, so a reused pid is never signalled. See
`stored` for the checks on a stopped lab's data.
"""

import asyncio
import contextlib
import fcntl
import os
import shutil
import time
from enum import Enum
from pathlib import Path
from typing import Final

from model.cluster.definition import ClusterDefinition, FileWitnessKind, WitnessResource
from model.errors import Exit, Failure
from model.formats import canonical_json, upgrades
from model.values import Value, replace
from orchestrator.switch import assignments
from orchestrator.waiting import waiting_for
from runtime.process import process_table
from runtime.process.system import boot_id
from runtime.security import consent
from runtime.security.authority import Authority

RECORD: Final = "runtime.json"
APPLIED: Final = "applied.json"
RECORD_VERSION: Final = 1
GUESTS: Final = "guests"
DEMO_PREFIX: Final = "demo."
"""The name prefix of demo labs. Cluster names cannot contain a dot, so a user's lab is never mistaken for a demo."""
SCENARIO_PREFIX: Final = "scenario-"
START_OVER: Final = "start over with `hvc up --fresh` (its VMs' data is lost)"
LOCK_TIMEOUT_S: Final = 120.0
"""How long a command waits for another command that starts or stops processes of the same lab."""
_LOCK_POLL_S: Final = 0.02
MARK: Final = "HVCLUSTER_STATE"
"""An environment variable set in every lab process, so that `hvc down` can also find unrecorded processes."""


class Unreadable(Failure):
    """One of a lab's files is missing, damaged or from another version of hvcluster. Nothing was changed."""

    def __init__(self, path: Path, problem: str, remedy: str) -> None:
        super().__init__(Exit.REFUSED, f"{path} cannot be used: {problem}", remedy)


def keep_data_remedy(lun_files: str) -> str:
    """Return the remedy for a lab that cannot be opened. `lun_files` says where the files of its array are."""
    return (
        f"restore the file; or keep all disks, checkpoints and roles' data by giving each of {lun_files} to "
        "`hvc lun import` in a lab with another name (docs/how-to/upgrade.md)"
    )


class ProcessRole(Enum):
    """The function of a process in a lab."""

    BUS = "BUS"
    SAN = "SAN"
    WITNESS = "WITNESS"
    NODE = "NODE"
    SWITCH = "SWITCH"

    @property
    def description(self) -> str:
        """The function in words."""
        return {
            "BUS": "heartbeat network",
            "SAN": "storage array",
            "WITNESS": "file share or cloud witness",
            "NODE": "cluster service",
            "SWITCH": "virtual switch",
        }[self.value]


class ProcessState(Enum):
    """The state of a recorded process, according to the kernel."""

    RUNNING = "running"
    FROZEN = "frozen"
    DEAD = "dead"


class ProcessSpec(Value):
    """How to start one process.

    `announces` is True if the program supports --ready-fd and the options that tie it to a parent process. Otherwise,
    readiness is detected by connecting to its port.
    """

    name: str
    role: ProcessRole
    argv: tuple[str, ...]
    host: str
    port: int
    log: str
    announces: bool = True
    node: int = 0
    data: str = ""


class ProcessRecord(Value):
    """A process and its identity. `pid` is 0 if it has not started yet or was stopped deliberately."""

    spec: ProcessSpec
    pid: int = 0
    started: int = 0


class VmPort(Value):
    """The address that clients of one VM or role connect to."""

    vm: str
    host: str
    port: int


class Runtime(Value):
    """The record of a started lab. `tied_to` is the pid whose exit stops the lab, or 0 for a detached lab."""

    definition: ClusterDefinition
    boot: str
    processes: tuple[ProcessRecord, ...]
    ports: tuple[VmPort, ...]
    tied_to: int = 0
    tied_started: int = 0
    lab_file: str = ""
    version: int = RECORD_VERSION
    services: tuple[VmPort, ...] = ()
    """The client addresses of roles."""
    assigned: tuple[tuple[str, int], ...] = ()
    """Every port of the lab with its user, so that an edit of the lab file changes no other."""

    def process(self, name: str) -> ProcessRecord | None:
        """Find a process by name, ignoring case."""
        return next((p for p in self.processes if p.spec.name.lower() == name.lower()), None)

    def with_process(self, record: ProcessRecord) -> Runtime:
        """Return a copy with one process replaced."""
        return replace(self, processes=tuple(record if p.spec.name == record.spec.name else p for p in self.processes))

    def of_role(self, role: ProcessRole) -> tuple[ProcessRecord, ...]:
        """Return the processes that have `role`, in start order."""
        return tuple(p for p in self.processes if p.spec.role is role)


class LabDir:
    """The directory of one lab."""

    def __init__(self, path: Path) -> None:
        self.path = path.parent.resolve() / path.name  # canonical, because MARK is compared as a string

    @property
    def name(self) -> str:
        """The lab's name, which is the name of its directory."""
        return self.path.name

    @property
    def definition(self) -> Path:
        """The file with the initial cluster definition, which every node reads."""
        return self.path / "cluster.json"

    @property
    def layout(self) -> Path:
        """The file that caches the current groups, volumes and witness (see `known_layout`)."""
        return self.path / "layout"

    @property
    def added_ports(self) -> Path:
        """The file in which the switch lists the ports of VMs that the lab file does not define."""
        return self.path / "added-ports.json"

    @property
    def applied(self) -> Path:
        """The record of the lab file that was last applied (see `applied`)."""
        return self.path / APPLIED

    @property
    def drives(self) -> Path:
        """The folder that holds each node's `C:` drive, for PowerShell and WinRM."""
        return self.path / "drives"

    @property
    def front_ends(self) -> Path:
        """The folder with a record of each process that gives access to the lab (see `front_ends`)."""
        return self.path / "front-ends"

    @property
    def format(self) -> Path:
        """The file that holds the version of the directory's layout."""
        return self.path / "format"

    @property
    def options(self) -> Path:
        """The file that records the options of the last `hvc up`. `reset` keeps it."""
        return self.path / "options.json"

    @property
    def authority(self) -> Authority:
        """The issuer of the lab's credentials. A guest cluster shares that of its host lab."""
        return Authority((self.hosts or self).path / "credentials")

    @property
    def is_lab(self) -> bool:
        """Whether hvcluster created this directory, as shown by the presence of `genesis` or `applied.json`."""
        return os.path.isdir(self.path / "genesis") or os.path.isfile(self.applied)

    @property
    def has_data(self) -> bool:
        """Whether any process of the lab has saved state."""
        return any(self.path.glob("data/*/*")) or any(self.path.glob("genesis/*"))

    def nested_dir(self, name: str) -> LabDir:
        """Return the directory of a guest cluster, which is inside the directory of its host lab."""
        return LabDir(self.path / GUESTS / name)

    def nested_dirs(self) -> list[LabDir]:
        """Return the directories of this lab's guest clusters."""
        folder = self.path / GUESTS
        return [LabDir(entry) for entry in sorted(folder.iterdir()) if entry.is_dir()] if folder.is_dir() else []

    @property
    def hosts(self) -> LabDir | None:
        """The host lab if this is a guest cluster, otherwise None."""
        if self.path.parent.name != GUESTS:
            return None
        hosts = LabDir(self.path.parent.parent)
        return hosts if hosts.is_lab else None

    @property
    def title(self) -> str:
        """A name that is unique among all labs. For a guest cluster, it has the form HOST/GUEST."""
        return self.name if self.hosts is None else f"{self.hosts.name}/{self.name}"

    @property
    def is_started(self) -> bool:
        """Whether the lab was started and has not been stopped. Its processes may have died in the meantime."""
        return (self.path / RECORD).is_file()

    @property
    def tie(self) -> Path:
        """The named pipe that the lab's owner keeps open for writing, so that others can tell when the owner exits."""
        return self.path / "tie"

    @property
    def accelerator(self) -> Path:
        """The file that tells all nodes how QEMU runs real VMs. They must agree, or a VM could not migrate."""
        return self.path / "accelerator"

    @property
    def remedy(self) -> str:
        """What the user can do if one of the lab's files is missing or damaged."""
        keep = keep_data_remedy(str((self.hosts or self).data("array") / "lun-*.blocks"))
        return f"{keep}; or {START_OVER}"

    def data(self, name: str) -> Path:
        """Return the data directory of a process."""
        return self.path / "data" / name

    @property
    def witness_servers(self) -> Path:
        """The directory in which the nodes look up the address of each added witness server."""
        return self.path / "witness-servers"

    def added_witnesses(self) -> list[WitnessResource]:
        """Return the file share and cloud witnesses that have been added to the lab, including replaced ones."""
        names = sorted(entry.name for entry in self.path.glob("data/.witnesses/*"))
        found = (WitnessResource(None, kind, name.partition("-")[2]) for name in names for kind in FileWitnessKind)
        return list(dict.fromkeys(lab for lab in found if lab.name and lab.server in names))

    def witness_data(self, witness: WitnessResource) -> Path:
        """Return the data directory of a witness server. No node can have the name of its parent directory."""
        return self.data(".witnesses") / witness.server if witness.name else self.data(witness.server)

    @property
    def genesis(self) -> Path:
        """The folder with what outlasts a wipe: the nodes' markers and the link faults."""
        return self.path / "genesis"

    def marker(self, name: str) -> Path:
        """Return the marker file that records that a node has saved state before. `hvc wipe` keeps this file."""
        return self.genesis / name

    @property
    def logs(self) -> Path:
        """The directory of the log files."""
        return self.path / "logs"

    def config(self, name: str) -> Path:
        """Return the configuration file of a process."""
        return self.path / "processes" / f"{name}.json"

    def log(self, name: str) -> Path:
        """Return the log file of a process."""
        return self.logs / f"{name}.log"

    def termination(self, name: str) -> Path:
        """Return the file in which a process records why it exited (see `runtime.process.termination`)."""
        return self.path / "exits" / name

    def make(self) -> None:
        """Create the directory and its subdirectories, accessible only to this user."""
        for part in ("", "genesis", "data", "logs"):
            (self.path / part).mkdir(parents=True, exist_ok=True, mode=0o700)

    def try_lock(self) -> contextlib.ExitStack | None:
        """Take the lab's lock and return a context manager that releases it. Return None if the lock is already held.

        A command must hold the lock to start processes, change the record or remove data. Raises FileNotFoundError.
        """
        with contextlib.ExitStack() as stack:
            fd = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
            stack.callback(os.close, fd)
            try:
                fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return None
            # The previous lock holder may have purged the lab, and a third command may have recreated it.
            return stack.pop_all() if os.path.samestat(os.fstat(fd), self.path.stat()) else None

    async def lock(self, *, create: bool = False) -> contextlib.ExitStack:
        """Wait for the lab's lock and return a context manager that releases it. `create` creates a missing directory.

        Raises Failure: TIMEOUT after LOCK_TIMEOUT_S, or NOT_FOUND if the directory is missing.
        """
        deadline = time.monotonic() + LOCK_TIMEOUT_S
        with waiting_for(f"another command to finish starting or stopping lab {self.name!r}"):
            while time.monotonic() < deadline:
                if create:
                    self.path.mkdir(parents=True, exist_ok=True, mode=0o700)
                try:
                    if (lock := self.try_lock()) is not None:
                        return lock
                except FileNotFoundError:
                    if not create:
                        text = f"lab {self.name!r} was removed"
                        raise Failure(Exit.NOT_FOUND, text, "start it with `hvc up`") from None
                await asyncio.sleep(_LOCK_POLL_S)
        text = f"another command has been starting or stopping lab {self.name!r} for {LOCK_TIMEOUT_S:g} s"
        raise Failure(Exit.TIMEOUT, text, "stop that command, then try again")

    def load(self) -> Runtime | None:
        """Return the lab's record of its processes, or None if there is none. Raises Unreadable."""
        path = self.path / RECORD
        try:
            data = path.read_bytes()
            runtime = _LAST.get(data) or _cache(data, upgrades.load(Runtime, data))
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
        """Replace the record atomically."""
        temporary = self.path / (RECORD + ".new")
        data = canonical_json.dump(runtime)
        temporary.write_bytes(data)
        os.replace(temporary, self.path / RECORD)
        _cache(data, runtime)

    def update(self, *records: ProcessRecord) -> None:
        """Replace the entries of these processes in the lab's record. The caller must hold the lock."""
        runtime = self.load()
        assert runtime is not None, "the lab's record must exist before a process is recorded"
        for record in records:
            runtime = runtime.with_process(record)
        self.save(runtime)

    def forget(self) -> None:
        """Remove the record and the other files that only a running lab needs. Data and logs are kept."""
        for pattern in (
            RECORD,
            self.added_ports.name,
            self.accelerator.name,
            "tie",
            "*.acknowledged",
            "bus-?.conf",
            "*.program.json",
            "processes/*.json",
            "exits/*",
            "front-ends/*.json",
            "witness-servers/*",
        ):
            for path in self.path.glob(pattern):
                path.unlink()
        for nested in self.nested_dirs():
            nested.forget()

    def reset(self) -> None:
        """Remove data, logs and the stored definition, so that the next start creates a new cluster. Raises OSError."""
        for part in ("data", "genesis", "logs", "drives", "winrm/drives", consent.FOLDER, GUESTS):
            remove_tree(self.path / part)
        for path in (self.definition, self.layout, self.applied, self.format, *self.path.glob("windows*.json")):
            path.unlink(missing_ok=True)
        assignments.file_of(self.added_ports).unlink(missing_ok=True)

    def purge(self) -> None:
        """Remove the lab's directory and everything in it. Raises OSError."""
        remove_tree(self.path)


def remove_tree(path: Path) -> None:
    """Remove a directory if it exists. A symbolic link is removed without following it. Raises OSError."""
    if path.is_symlink():
        path.unlink()
    elif path.exists():
        shutil.rmtree(path)


_LAST: Final[dict[bytes, Runtime]] = {}
"""Caches the last record read or written. Every poll reads the record, which reaches 1 MB in a lab of 1,000 VMs."""


def _cache(data: bytes, runtime: Runtime) -> Runtime:
    _LAST.clear()
    _LAST[data] = runtime
    return runtime


def labs(home: Path) -> list[LabDir]:
    """Return all labs sorted by name, including stopped labs that still have data."""
    if not home.is_dir():
        return []
    found = [LabDir(entry) for entry in sorted(home.iterdir())]
    return [
        directory
        for directory in found
        if directory.is_lab and (directory.is_started or directory.definition.exists() or directory.has_data)
    ]


def process_state(record: ProcessRecord, boot: str) -> ProcessState:
    """Return the state of a recorded process. It is dead unless the pid, start time and boot id all match."""
    if record.pid <= 0 or boot != boot_id():
        return ProcessState.DEAD
    process = process_table.find(record.pid)
    if process is None or process.started != record.started:
        return ProcessState.DEAD
    return ProcessState.FROZEN if process.stopped else ProcessState.RUNNING


def marked(path: Path, spared: int | None = None) -> list[int]:
    """Return the pids of all processes whose MARK variable names the lab in `path`, except the pid `spared`."""
    return [pid for pid in process_table.with_variable(MARK, str(path.absolute())) if pid != spared]
