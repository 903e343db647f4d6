"""The driver for a lab of local processes.

It signals and restarts the processes listed in the lab's record, regardless of which command started them. It does not
check how its actions affect the cluster.
"""

import asyncio
import functools
import os
import signal
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from model.cluster.definition import ClusterDefinition
from model.cluster.vocabulary import NodeId
from model.errors import Exit, Failure
from model.links.table import LinkRule
from orchestrator.switch import added_ports
from runtime.process import ports, termination
from runtime.process.child import Child
from runtime.process.fork_server import ForkServer
from runtime.process.link_store import LinkStore
from runtime.process.process_table import start_time
from runtime.process.system import boot_id
from runtime.security.access import AccessRole
from runtime.security.authority import OWNER
from runtime.security.credentials import OPTION, Credentials

from . import front_ends, owner, processes, stored
from .driver import Address, Addresses, LabMember, StartMode
from .host_data import HostData
from .known_layout import KnownLayout
from .processes import NO_TIE, Tie
from .state import LabDir, ProcessRecord, ProcessRole, ProcessState, Runtime, VmPort, process_state, remove_tree
from .switch_ports import floating_ports, guest_ports

WITNESS: Final = "witness"
FIRST_WITNESS: Final = "first-witness"
"""The name of the lab file's witness server after another witness has replaced it."""


class Local:
    """The `Driver` for one running local lab. All methods raise Failure on errors.

    While `forks` is running, restarted processes are forked from it.
    """

    hosts = None

    def __init__(
        self, directory: LabDir, children: Mapping[str, Child] | None = None, forks: ForkServer | None = None
    ) -> None:
        self.directory = directory
        self._forks = forks
        stored.require_own_processes(directory)
        runtime = directory.load()
        if runtime is None:
            raise Failure(Exit.NOT_FOUND, f"lab {directory.name!r} is not running", "start it with `hvc up`")
        self._first = runtime
        self.initial_definition = runtime.definition
        self.known_layout = KnownLayout(directory.layout)
        self.link_store = LinkStore(directory.genesis)
        self.host_data = HostData.stored(directory.path)
        self._children: dict[str, Child] = dict(children or {})
        inner = [nested.load() for nested in directory.nested_dirs()]
        self.guest_nodes = frozenset(
            p.spec.name for nested_state in inner if nested_state is not None for p in nested_state.processes
        )
        """The VMs that are guest cluster nodes. Unlike other VMs, they do not serve a journal to clients."""

    @property
    def definition(self) -> ClusterDefinition:
        """The current definition of the lab's cluster."""
        return self.known_layout.apply_to(self.initial_definition)

    @functools.cached_property
    def credentials(self) -> Credentials | None:
        """The owner's credentials, or None if an older version started the lab, whose processes accept any caller."""
        if not any(OPTION in record.spec.argv for record in self._first.of_role(ProcessRole.NODE)):
            return None
        return owner.load(self.directory.authority.folder(OWNER.name))

    def _address(self, record: ProcessRecord) -> Address:
        server = AccessRole.ARRAY if record.spec.role is ProcessRole.SAN else AccessRole.NODE
        return Address(record.spec.host, record.spec.port, self.credentials, server)

    @property
    def runtime(self) -> Runtime:
        """The lab's record, reloaded on every access because other commands can change it."""
        self.reap()
        return self.directory.load() or self._first

    def reap(self) -> None:
        """Collect the exit status of each child process that has exited, so that it does not remain as a zombie."""
        for child in self._children.values():
            child.reap()

    async def members(self) -> tuple[LabMember, ...]:
        """Return every process with its current state."""
        runtime = self.runtime
        aliases = self._aliases()
        return tuple(
            self._member(process, process_state(process, runtime.boot), aliases) for process in runtime.processes
        )

    def _member(self, record: ProcessRecord, state: ProcessState, aliases: Mapping[str, str]) -> LabMember:
        spec = record.spec
        reason = termination.read(self.directory.termination(spec.name)) if state is ProcessState.DEAD else ""
        name = aliases.get(spec.name, spec.name)
        return LabMember(name, spec.role, state, NodeId(spec.node), record.pid, reason, instance=str(record.pid or ""))

    def _aliases(self) -> dict[str, str]:
        """Return the processes that are shown under another name: the configured witness is always "witness"."""
        witness = self.definition.witness
        if witness == self.initial_definition.witness or witness is None:
            return {}
        return {WITNESS: FIRST_WITNESS} | ({witness.server: WITNESS} if witness.kind is not None else {})

    def _recorded_name(self, name: str) -> str:
        return next((recorded for recorded, alias in self._aliases().items() if alias == name), name)

    async def addresses(self) -> Addresses:
        """Return the recorded addresses, including those of frozen and dead processes."""
        runtime = self.runtime
        san = runtime.of_role(ProcessRole.SAN)
        recorded = added_ports.load(self.directory.added_ports)
        floating = dict(recorded.floating)
        contested = dict(recorded.contested)
        if floating and not await self._switch_runs():
            floating = dict.fromkeys(floating)
            contested = {}
        added = (VmPort(*port) for port in recorded.ports)
        every = (*runtime.ports, *runtime.services, *added)
        found = {
            published.vm: Address(published.host, published.port)
            for published in every
            if published.vm not in self.guest_nodes
        }
        groups = [group for group in self.definition.groups if group.name in found]
        return Addresses(
            nodes={NodeId(p.spec.node): self._address(p) for p in runtime.of_role(ProcessRole.NODE)},
            san=self._address(san[0]) if san else None,
            vms={group.name: found[group.name] for group in groups if not group.resources},
            services={group.name: found[group.name] for group in groups if group.service},
            ports=floating_ports(floating, found) | guest_ports(self.definition, found),
            floating=floating,
            contested=contested,
            unannounced=recorded.unannounced,
            front_ends=front_ends.pids(self.directory),
            probes=stored.probes(self.directory, self.definition),
        )

    async def _switch_runs(self) -> bool:
        return any(member.name == "switch" and member.state is ProcessState.RUNNING for member in await self.members())

    def data_directory(self, name: str) -> Path | None:
        """Return a process's recorded data directory, which may no longer exist."""
        record = self.runtime.process(self._recorded_name(name))
        return Path(record.spec.data) if record is not None and record.spec.data else None

    def _record(self, name: str) -> tuple[Runtime, ProcessRecord]:
        runtime = self.runtime
        record = runtime.process(self._recorded_name(name))
        assert record is not None, f"the caller must check that {name} exists"
        return runtime, record

    async def kill(self, name: str) -> None:
        """Send SIGKILL and wait for the process to exit."""
        runtime, record = self._record(name)
        processes.send(record, runtime.boot, signal.SIGKILL)
        await processes.wait_for_exit(record, runtime.boot, processes.STOP_S)

    async def freeze(self, name: str) -> None:
        """Send SIGSTOP and wait until the kernel reports the process as stopped."""
        runtime, record = self._record(name)
        if not processes.send(record, runtime.boot, signal.SIGSTOP):
            raise Failure(Exit.REFUSED, f"{name} is not running", f"start it with `hvc start {name}`")
        for _ in range(200):
            if process_state(record, runtime.boot) is not ProcessState.RUNNING:
                return
            await asyncio.sleep(0.005)

    async def thaw(self, name: str) -> None:
        """Send SIGCONT."""
        runtime, record = self._record(name)
        if not processes.send(record, runtime.boot, signal.SIGCONT):
            raise Failure(Exit.REFUSED, f"{name} is not running", f"start it with `hvc start {name}`")

    async def end(self, name: str, pid: int = 0) -> None:
        """Send SIGTERM, then SIGKILL if the process does not exit in time."""
        runtime, record = self._record(name)
        if pid in (0, record.pid):
            await processes.end([record], runtime.boot)

    async def start(self, name: str, how: StartMode = StartMode.NORMAL) -> None:
        """Restart a dead process with its recorded command line."""
        with await self.directory.lock() as lock:
            runtime, record = self._record(name)
            if not self.directory.is_started:
                raise Failure(Exit.NOT_FOUND, f"lab {self.directory.name!r} is not running", "start it with `hvc up`")
            if process_state(record, runtime.boot) is not ProcessState.DEAD:
                return
            if runtime.boot != boot_id():  # a record from an earlier boot cannot identify the new process
                text = f"the machine has restarted since lab {self.directory.name!r} was started"
                raise Failure(Exit.REFUSED, text, "start the whole lab with `hvc up`")
            if not ports.is_free(record.spec.port, record.spec.host) and record.spec.port:
                text = f"{name} cannot start: {ports.busy(record.spec.host, record.spec.port)}"
                raise Failure(Exit.PORT_BUSY, text, "stop that process, or choose another port")
            if record.spec.role is ProcessRole.SAN:
                stored.check_array(self.directory)
            if record.spec.data:
                Path(record.spec.data).mkdir(parents=True, exist_ok=True, mode=0o700)
            tie, fd = self._tie(runtime)
            if fd >= 0:
                lock.callback(os.close, fd)
            self._children |= await processes.start(
                [record.spec], self.directory, tie, how.arguments, self._forks, on_recorded=lock.close
            )

    def _tie(self, runtime: Runtime) -> tuple[Tie, int]:
        """Return a `Tie` that makes a restarted process exit with the lab's owner, and a descriptor to close or -1."""
        if not runtime.tied_to:
            return NO_TIE, -1
        if runtime.tied_to == os.getpid() and runtime.tied_started == start_time(os.getpid()):
            return Tie(own=True), -1
        if start_time(runtime.tied_to) != runtime.tied_started:
            raise Failure(
                Exit.REFUSED, f"the command that ran lab {self.directory.name!r} has exited", "run `hvc down`"
            )
        fd = os.open(self.directory.tie, os.O_RDONLY | os.O_NONBLOCK)
        os.set_blocking(fd, True)
        return Tie(fd=fd), fd

    async def wipe(self, name: str) -> bool:
        """Delete a dead node's saved state. Its genesis marker is kept."""
        with await self.directory.lock():
            runtime, record = self._record(name)
            if process_state(record, runtime.boot) is not ProcessState.DEAD:
                raise Failure(Exit.REFUSED, f"{name} is running", f"kill it first: `hvc kill {name}`")
            data = self.directory.data(record.spec.name)
            had_state = any(data.glob("*"))
            remove_tree(data)
            data.mkdir(parents=True, mode=0o700)
            return had_state

    async def reconnect(self, links: Sequence[LinkRule]) -> bool:
        """Return False: no other tool disconnects a local process."""
        return False
