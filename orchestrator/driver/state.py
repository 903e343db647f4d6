"""What is known of the labs of this machine: a directory for each, with a record of its processes.

Starts and signals nothing. A process is the one of the record only if its pid, its start time and the boot it was
started in all agree, so that a reused pid is never signalled.

Also checks whether a lab file still fits the data that the lab has kept: saved state belongs to the cluster and to the
LUNs that it was written for.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import Enum
from pathlib import Path
from typing import TYPE_CHECKING, Final

from model.cluster.definition import ClusterDefinition
from model.formats import canonical_json
from orchestrator.errors import Exit, Failure
from runtime.process.durable_files import boot_id

if TYPE_CHECKING:
    from orchestrator.lab.lab import Lab


@dataclass(frozen=True, slots=True)
class LunSizes:
    """Every LUN the lab ever had, as (number, bytes)."""

    sizes: tuple[tuple[int, int], ...] = ()


def cluster(directory: LabDir) -> ClusterDefinition | None:
    """The cluster whose data lies in the directory; None if there is none."""
    try:
        text = directory.definition.read_bytes().replace(b'"tag_witness":', b'"file_witness":')  # its earlier name
        return canonical_json.load(ClusterDefinition, text)
    except (OSError, canonical_json.Malformed):
        return None


def _luns(directory: LabDir) -> dict[int, int]:
    try:
        return dict(canonical_json.load(LunSizes, directory.lun_sizes.read_bytes()).sizes)
    except (OSError, canonical_json.Malformed):
        return {}


def check(lab: Lab, directory: LabDir) -> None:
    """Whether the lab may go on with the data in the directory. Raises Failure REFUSED."""
    known = cluster(directory)
    if known is None or not any((directory.path / "data").glob("*/*")):
        return
    before = _luns(directory)
    # A VHD that fills its LUN has its footer in the last block: in a larger or smaller LUN it is nowhere to be found.
    changed = [lun for lun in lab.luns if before.get(lun.id, lun.size_bytes) != lun.size_bytes]
    undo = "start over with `hvc up --fresh` (its VMs' data is lost), or undo the change"
    if changed:
        from orchestrator.lab.lab import size_text

        what = ", ".join(
            f"LUN {lun.id} from {size_text(before[lun.id])} to {size_text(lun.size_bytes)}" for lun in changed
        )
        raise Failure(
            Exit.REFUSED,
            f"the lab file changes {what}, but lab {directory.name!r} has written its data for the old size",
            undo,
        )
    if lab.definition(known.id) != known:
        raise Failure(Exit.REFUSED, f"the lab file has changed since lab {directory.name!r} wrote its data", undo)


def remember(lab: Lab, directory: LabDir) -> None:
    """Note the sizes of the lab's LUNs; those of LUNs that left the file stay noted, as the array keeps them."""
    sizes = _luns(directory) | {int(lun.id): lun.size_bytes for lun in lab.luns}
    directory.lun_sizes.write_bytes(canonical_json.dump(LunSizes(tuple(sorted(sizes.items())))))


def remove(directory: LabDir) -> None:
    """Remove data, logs and notes: the next start is a first one."""
    for part in ("data", "genesis", "logs", GUESTS):
        shutil.rmtree(directory.path / part, ignore_errors=True)
    directory.definition.unlink(missing_ok=True)
    directory.lun_sizes.unlink(missing_ok=True)


RECORD: Final = "runtime.json"
GUESTS: Final = "guests"
MARK: Final = "HVCLUSTER_STATE"
"""Environment variable of every process of a lab: lets `hvc down` find even those a crash kept out of the record."""


class Role(Enum):
    """What a process of a lab is."""

    BUS = "one heartbeat network"
    SAN = "the array"
    WITNESS = "the place of a file share or cloud witness"
    NODE = "the cluster service of one Hyper-V host"
    SWITCH = "the clients' network"


class Life(Enum):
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
    version: int = 1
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
        self.path = path.absolute()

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

    def guest(self, name: str) -> LabDir:
        """The directory of a guest cluster, which lies in that of its hosts."""
        return LabDir(self.path / GUESTS / name)

    def guests(self) -> list[LabDir]:
        """The directories of all its guest clusters."""
        folder = self.path / GUESTS
        return [LabDir(entry) for entry in sorted(folder.iterdir())] if folder.is_dir() else []

    @property
    def hosts(self) -> LabDir | None:
        """The lab whose VMs this one's nodes are; None for a lab of hosts."""
        return LabDir(self.path.parent.parent) if self.path.parent.name == GUESTS else None

    @property
    def title(self) -> str:
        """A name that no other lab has: for a guest cluster, the name of its hosts' lab comes first."""
        return self.name if self.hosts is None else f"{self.hosts.name}/{self.name}"

    @property
    def runs(self) -> bool:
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

    def make(self) -> None:
        """Create the directory and its parts, for this user alone."""
        for part in ("", "data", "genesis", "logs"):
            (self.path / part).mkdir(parents=True, exist_ok=True, mode=0o700)

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        """Only one command changes a lab's record at a time; another waits."""
        self.path.mkdir(parents=True, exist_ok=True, mode=0o700)
        fd = os.open(self.path / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX)
            yield
        finally:
            os.close(fd)

    def load(self) -> Runtime | None:
        """The record, or None where there is none. Raises canonical_json.Malformed for a damaged one."""
        try:
            data = (self.path / RECORD).read_bytes()
        except FileNotFoundError:
            return None
        return _LAST.get(data) or _kept(data, canonical_json.load(Runtime, data))

    def save(self, runtime: Runtime) -> None:
        """Replace the record in one step."""
        temporary = self.path / (RECORD + ".new")
        data = canonical_json.dump(runtime)
        temporary.write_bytes(data)
        os.replace(temporary, self.path / RECORD)
        _kept(data, runtime)

    def update(self, *records: ProcessRecord) -> Runtime:
        """Replace processes in the record; returns the new record."""
        with self.locked():
            runtime = self.load()
            assert runtime is not None, "a process is recorded only in a lab that has a record"
            for record in records:
                runtime = runtime.with_process(record)
            self.save(runtime)
        return runtime

    def forget(self) -> None:
        """Remove the record: the lab no longer runs. Data and logs stay."""
        (self.path / RECORD).unlink(missing_ok=True)
        self.tie.unlink(missing_ok=True)
        for guest in self.guests():
            guest.forget()

    def purge(self) -> None:
        """Remove everything the lab ever wrote."""
        shutil.rmtree(self.path, ignore_errors=True)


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
    return [directory for directory in found if directory.runs or directory.definition.is_file()]


def start_time(pid: int) -> int:
    """When a process started, in clock ticks since boot; 0 if there is none (or only its corpse)."""
    fields = _stat(pid)
    return 0 if fields is None or _over(fields) else int(fields[19])


def _over(fields: list[str]) -> bool:
    """Whether a process has ended with all its threads: the last of them gives the sockets back, not the first."""
    return fields[0] == "X" or (fields[0] == "Z" and int(fields[17]) <= 1)


def life(record: ProcessRecord, boot: str) -> Life:
    """Whether the process of a record lives, judged by pid, start time and boot together."""
    if record.pid <= 0 or boot != boot_id():
        return Life.DEAD
    fields = _stat(record.pid)
    if fields is None or _over(fields) or int(fields[19]) != record.started:
        return Life.DEAD
    return Life.FROZEN if fields[0] in "Tt" else Life.RUNNING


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
