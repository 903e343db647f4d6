"""Runs a real VM's guest: one QEMU process, controlled over QMP.

QEMU stays in the node's Unix session and dies with the node, so faults that hit the host also hit the guest. It always
starts paused, and the guest runs only while nothing holds it. A restart from inside is invisible to the cluster.

QEMU does not answer while it waits for a stalled disk, so that time never counts against QEMU or its guest.
"""

import asyncio
import base64
import contextlib
import os
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, Final, cast

from qemu.qmp import QMPClient, QMPError

from model.cluster.guest_setup import E1000, VIRTIO
from model.cluster.real_policy import REAL_SHUTDOWN_S
from model.cluster.vocabulary import GUEST_SHUTDOWN, FencingToken, GuestHeartbeat
from model.errors import Failure
from model.vms.real_machine import RealMachine
from runtime.process import parent, qemu
from runtime.process.child import Child
from runtime.process.console_log import ConsoleLog
from runtime.process.ethernet import EthernetSocket

from . import firmware, guest_data
from .drives import PluggedDrive, QemuDrives, QemuError
from .guest_agent import MAX_MISSED, GuestAgent
from .guest_commands import PORT_NAME, AgentError, CommandStatus, GuestCommands

QMP_TIMEOUT_S: Final = 30.0
"""Time to wait for the reply to a command, which normally takes a millisecond."""
CHECK_S: Final = 1.0
"""The interval of the health checks and of pressing the power button, in real time."""
CONSOLE_BATCH_S: Final = 0.01
"""A serial port delivers single bytes. Reading them in batches keeps a talkative guest from occupying the node."""

_FROZEN: Final = "frozen"
_HEARTBEAT: Final = "agent"
_COMMANDS: Final = "commands"
_ADAPTERS: Final = {VIRTIO: "virtio-net-pci", E1000: "e1000"}


@dataclass(frozen=True, slots=True)
class QemuFiles:
    """The node's data directory, and the file that names the accelerator. Without that file, QEMU emulates."""

    data: Path
    accelerator: Path | None = None

    @property
    def sockets(self) -> Path:
        """The parent of each QEMU's private folder. Whatever a killed node left there can be removed."""
        return self.data / "qemu"


class QemuProgram:
    """The QEMU process of one VM instance. Call `end` in any case, even without `run`.

    Attributes:
        folder: A private directory for Unix sockets.
        drives: The disks as the guest sees them.
        ethernet: The cable of the guest's network adapter.
        migrating: True from the start of an outgoing live migration until it is abandoned.
        has_shut_down: True once the guest itself has switched the machine off.
        syncs_time: Tells whether the VM has the integration service Time Synchronization now.
        boot: Tells whether the firmware has found nothing to boot.
    """

    def __init__(self, vm: str, machine: RealMachine, files: QemuFiles) -> None:
        """Prepare the folder. Raises OSError."""
        self._ended: Callable[[str, str], None] | None = None  # from `run`
        self._vm = vm
        self.machine = machine
        self.migrating = False
        self.has_shut_down = False
        self.boot = firmware.BootWatch()
        self._has_bios = machine.firmware_disk is None
        self._files = files
        self._qmp = QMPClient(vm)
        self._process: subprocess.Popen[bytes] | None = None
        self._agent: GuestAgent | None = None
        self._commands: GuestCommands | None = None
        self.syncs_time: Callable[[], bool] = lambda: False
        self._log: ConsoleLog | None = None
        self._holds: set[str] = set()
        self._holds_changed = asyncio.Event()
        self._unanswered = 0  # health checks since QEMU last replied
        self._shutting_down = False
        self._over = asyncio.Event()
        self._cleanup = contextlib.ExitStack()
        files.sockets.mkdir(exist_ok=True, mode=0o700)
        folder = tempfile.mkdtemp(dir=files.sockets)
        self._cleanup.callback(shutil.rmtree, folder, ignore_errors=True)
        descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
        self._cleanup.callback(os.close, descriptor)
        self.folder = Path(f"/proc/{os.getpid()}/fd/{descriptor}")  # a socket's path has at most 107 bytes
        self.drives = QemuDrives(machine, self.folder, self.execute_patiently)
        self.at_end(self.drives.close)
        self.ethernet = EthernetSocket()
        self.at_end(self.ethernet.close)

    @property
    def running(self) -> bool:
        """True if QEMU has been started and this host has not begun to stop it."""
        return self._process is not None and not self._shutting_down and not self._over.is_set()

    @property
    def heartbeat(self) -> GuestHeartbeat:
        """The state of the guest's heartbeat."""
        return GuestHeartbeat.NO_CONTACT if self._agent is None else self._agent.heartbeat

    @property
    def boot_problem(self) -> str:
        """Why the guest has not booted, if the firmware has given up, or else ""."""
        if not self.boot.failed:
            return ""
        if self._has_bios:
            return "its BIOS found no bootable device; a disk for UEFI needs a VM of generation 2"
        return "its UEFI firmware found no loader that starts; `hvc connect` with --log shows what it tried"

    def log_console(self, fencing_token: FencingToken) -> None:
        """Record the serial console's output from now on, as that of the instance with this fencing token."""
        self._log = ConsoleLog(self._files.data, self._vm, fencing_token)

    def type(self, keys: bytes) -> int:
        """Send input to the serial console. Return the number of bytes that fitted into its buffer."""
        if self._process is None or self._process.stdin is None or self._over.is_set():
            return 0
        try:
            return os.write(self._process.stdin.fileno(), keys)
        except BlockingIOError, BrokenPipeError:
            return 0

    def at_end(self, callback: Callable[[], None]) -> None:
        """Call `callback` when QEMU ends, for whatever reason."""
        self._cleanup.callback(callback)

    def report_end_to(self, ended: Callable[[str, str], None]) -> None:
        """Replace the callback that `run` was given, when a VM adopts the QEMU that received it."""
        self._ended = ended

    async def run(
        self,
        drives: Sequence[PluggedDrive],
        arguments: Sequence[str] = (),
        *,
        started: Callable[[], None],
        ended: Callable[[str, str], None],
    ) -> None:
        """Run QEMU until it ends.

        Args:
            drives: The drives that the guest starts with.
            arguments: More arguments for QEMU.
            started: Called once QEMU accepts commands.
            ended: Called with a cause ("crashed" or GUEST_SHUTDOWN) and a reason if the guest stops by itself.
        """
        self._ended = ended
        if self._over.is_set():
            return
        with contextlib.ExitStack() as files:
            try:
                errors = files.enter_context(tempfile.TemporaryFile(dir=self.folder))
                process, monitor = self._start([*self.drives.prepare(drives), *arguments], errors, files)
            except OSError as error:
                self._stop("crashed", f"QEMU could not be started: {error.strerror}")
                return
            except Failure as error:
                self._stop("crashed", str(error))
                return
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._record_console(process))
                helpers = [
                    tasks.create_task(self._control(monitor, started)),
                    tasks.create_task(self._check_health()),
                    tasks.create_task(self._serve_commands()),
                ]
                status = await Child(process).wait()
                output = os.pread(errors.fileno(), 400, max(0, os.fstat(errors.fileno()).st_size - 400))
                text = " ".join(output.decode(errors="replace").split())
                self._stop("crashed", f"QEMU exited with status {status}{text and ': '}{text}")
                for task in helpers:
                    task.cancel()
            with contextlib.suppress(QMPError, EOFError, OSError):  # this reports how the connection ended
                await self._qmp.disconnect()

    async def execute(self, command: str, arguments: Mapping[str, object] | None = None) -> Any:
        """Execute a QMP command and return its result. Raises QemuError."""
        try:
            async with asyncio.timeout(QMP_TIMEOUT_S):
                return await self.execute_patiently(command, arguments)
        except TimeoutError:
            raise QemuError(f"QEMU did not reply to {command} within {QMP_TIMEOUT_S:g} s") from None

    async def execute_patiently(self, command: str, arguments: Mapping[str, object] | None = None) -> Any:
        """Execute a command that may wait for the disks. Only the health check and their timeout bound the wait."""
        try:
            return await self._qmp.execute(command, arguments)
        except QMPError as error:
            raise QemuError(f"QEMU did not execute {command}: {error}") from None

    async def run_in_guest(self, command: Sequence[str], given: bytes) -> CommandStatus:
        """Run a command in the guest, and return how it has ended. Raises AgentError."""
        if self._holds:
            raise AgentError("it is paused")
        if self._commands is None or _COMMANDS not in await self._open_ports():
            raise AgentError("its guest has not started the agent that `hvc vhd build` adds")
        return await self._commands.run(command, given)

    async def _open_ports(self) -> set[str]:
        """Return the serial ports that a program in the guest has opened. A paused or restored guest keeps them."""
        try:
            return {port["label"] for port in await self.execute("query-chardev") if port["frontend-open"]}
        except QemuError:
            return set()

    async def _serve_commands(self) -> None:
        assert self._commands is not None, "set when QEMU starts"
        await self._commands.serve()

    async def _sync_time(self) -> None:
        """Step the clock of a guest that has resumed, as Hyper-V's integration service does (Linux's hv_util.c)."""
        assert self._commands is not None, "set when QEMU starts"
        assert self._agent is not None, "set when QEMU starts"
        if not self.syncs_time():
            return
        ports = await self._open_ports()
        if _COMMANDS in ports:
            with contextlib.suppress(AgentError):  # it was paused or stopped again
                await self._commands.step_clock()
        elif _HEARTBEAT in ports:
            self._agent.set_time()

    async def change_drives(self, change: Awaitable[None]) -> None:
        """Await a method of `drives`. If it fails, the VM crashes, and so gets the right disks when it restarts."""
        try:
            await change
        except (QemuError, OSError) as error:
            if self.running:
                self._stop("crashed", f"the guest's drives could not be changed: {error}")

    def set_migrating(self, migrating: bool) -> None:
        """While `migrating`, never resume the guest: QEMU may have paused it and sent its memory to another node."""
        self.migrating = migrating
        self._holds_changed.set()

    def hold(self, reason: str) -> None:
        """Pause the guest until `unhold` is called with the same reason, and with that of every other hold."""
        if not self._holds:
            self._holds_changed.set()
        self._holds.add(reason)

    def unhold(self, reason: str) -> None:
        """Remove a hold, if it exists."""
        if self._holds == {reason}:
            self._holds_changed.set()
        self._holds.discard(reason)

    def freeze(self) -> None:
        """Pause the guest along with its VM."""
        self.hold(_FROZEN)

    def thaw(self) -> None:
        """Resume the guest."""
        self.unhold(_FROZEN)

    async def shut_down(self) -> bool:
        """Press the power button, and end QEMU after at most REAL_SHUTDOWN_S. Return True if the guest shut down."""
        self._shutting_down = True
        with contextlib.suppress(TimeoutError, QemuError):
            async with asyncio.timeout(REAL_SHUTDOWN_S):
                while not self._holds and not self._over.is_set():
                    await self.execute("system_powerdown")  # repeated, because a booting guest misses it
                    await _wait(self._over, CHECK_S)
        self.end()
        return self.has_shut_down

    def end(self) -> None:
        """Kill QEMU and remove its folder, without calling `ended`."""
        self._over.set()
        if self._process is not None:
            self._process.kill()
        self._cleanup.close()

    def release(self) -> None:
        """Kill the QEMU of a migrated VM."""
        self.end()

    def _stop(self, cause: str, reason: str) -> None:
        expected = self._shutting_down or self._over.is_set()
        self.end()
        if not expected:
            assert self._ended is not None, "only a QEMU that was run can stop"
            self._ended(cause, reason)

    def _start(
        self, arguments: Sequence[str], errors: IO[bytes], files: contextlib.ExitStack
    ) -> tuple[subprocess.Popen[bytes], socket.socket]:
        """Start the process and return it with its QMP socket. `files` closes this end of its sockets and pipes."""
        monitor, their_monitor = map(files.enter_context, socket.socketpair())
        agent, their_agent = map(files.enter_context, socket.socketpair())
        commands, their_commands = map(files.enter_context, socket.socketpair())
        with their_monitor, their_agent, their_commands:
            inherited = their_monitor.fileno(), their_agent.fileno(), their_commands.fileno()
            process = subprocess.Popen(
                parent.tied([*self._command(*inherited), *arguments]),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                process_group=0,
                pass_fds=(*inherited, self.ethernet.fd),
            )
        assert process.stdin is not None, "opened with PIPE"
        os.set_blocking(files.enter_context(process.stdin).fileno(), False)
        self._process = process
        self._agent = GuestAgent(agent)
        self._commands = GuestCommands(commands)
        return process, monitor

    def _command(self, monitor: int, agent: int, commands: int) -> list[str]:
        """Return QEMU's command line. Its devices are stored state: a saved state is restored only to the same ones."""
        adapter = f"{_ADAPTERS[self.machine.setup.adapter_model]},netdev=net,romfile="  # no ROM for a network boot
        return [
            *qemu.machine(qemu.read_accelerator(self._files.accelerator)),
            *("-name", qemu.option(self._vm), "-S", "-no-shutdown"),
            *("-m", str(self.machine.memory_mb), "-smp", str(self.machine.processors)),
            *guest_data.environment_arguments(self.machine.setup.environment, self.folder),
            *guest_data.cloud_init_arguments(self._vm, self.machine, self.folder),
            *(firmware.BIOS_ARGUMENTS if self._has_bios else ()),
            *("-chardev", "stdio,id=console,signal=off", "-serial", "chardev:console"),
            *("-chardev", f"socket,id=monitor,fd={monitor}", "-mon", "chardev=monitor,mode=control"),
            *("-chardev", f"socket,id={_HEARTBEAT},fd={agent}", "-device", "virtio-serial-pci"),
            *("-device", f"virtserialport,chardev={_HEARTBEAT},id={_HEARTBEAT},name=org.qemu.guest_agent.0"),
            *("-chardev", f"socket,id={_COMMANDS},fd={commands}"),
            *("-device", f"virtserialport,chardev={_COMMANDS},id={_COMMANDS},name={PORT_NAME}"),
            *("-device", "virtio-rng-pci"),
            *self.ethernet.netdev("net"),
            *("-device", f"{adapter},mac={bytes.fromhex(self.machine.mac).hex(':')}"),
        ]

    async def _control(self, monitor: socket.socket, started: Callable[[], None]) -> None:
        """Connect to QMP, then keep the guest paused or running."""
        try:
            await self._qmp.connect(monitor)
        except QMPError:
            return  # QEMU is exiting with its reason, or else `_check_health` ends it
        if not self._over.is_set():
            started()
        self._holds_changed.set()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch_events(tasks))
            with contextlib.suppress(QMPError):  # as above
                while True:
                    command = "query-status"
                    if await _wait(self._holds_changed, CHECK_S):
                        self._holds_changed.clear()
                        command = "stop" if self._holds else command if self.migrating else "cont"
                    await self._qmp.execute(command)
                    self._unanswered = 0
                    if self._has_bios and command == "query-status":
                        await self._read_bios_log()

    async def _read_bios_log(self) -> None:
        wanted = {"device": firmware.BIOS_LOG, "size": firmware.WATCHED_BYTES, "format": "base64"}
        self.boot.read(base64.b64decode(str(await self._qmp.execute("ringbuf-read", wanted))))

    async def _watch_events(self, tasks: asyncio.TaskGroup) -> None:
        assert self._agent is not None, "set when QEMU starts"
        assert self._commands is not None, "set when QEMU starts"
        async for first in self._qmp.events:
            for event in (first, *self._qmp.events.clear()):  # the listener would otherwise keep every event
                match cast("object", dict(event)):
                    case {"event": "RESET"}:
                        self.boot = firmware.BootWatch()
                        self._agent.disconnected()
                        self._commands.interrupt("its guest has restarted")
                    case {"event": "VSERPORT_CHANGE", "data": {"open": False, "id": port}} if port == _HEARTBEAT:
                        self._agent.disconnected()
                    case {"event": "RESUME"}:
                        tasks.create_task(self._sync_time())
                    case {"event": "SHUTDOWN", "data": {"reason": "guest-shutdown"}}:
                        self.has_shut_down = True
                        self._stop(GUEST_SHUTDOWN, "the guest operating system shut down")
                    case {"event": "DEVICE_DELETED", "data": {"device": str(device)}}:
                        tasks.create_task(self.change_drives(self.drives.ejected(device)))
                    case {"event": "BLOCK_IO_ERROR", "data": {"action": "stop", "reason": reason}}:
                        self._stop("crashed", f"QEMU could not use the VM's disk: {reason}")
                    case _:
                        pass

    async def _check_health(self) -> None:
        assert self._agent is not None, "set when QEMU starts"
        while self._unanswered < MAX_MISSED:
            await asyncio.sleep(CHECK_S)
            waits = self.drives.busy
            self._agent.ping(excused=waits or self.migrating or bool(self._holds))
            self._unanswered += not waits
        self._stop("crashed", f"QEMU has not responded for {MAX_MISSED * CHECK_S:g} s")

    async def _record_console(self, process: subprocess.Popen[bytes]) -> None:
        assert process.stdout is not None, "opened with PIPE"
        loop, descriptor, readable = asyncio.get_running_loop(), process.stdout.fileno(), asyncio.Event()
        with process.stdout:
            while True:
                readable.clear()
                loop.add_reader(descriptor, readable.set)
                try:
                    await readable.wait()
                finally:
                    loop.remove_reader(descriptor)
                if not (output := os.read(descriptor, 1 << 16)):
                    return
                if not self._has_bios:
                    self.boot.read(output)
                if self._log is not None:
                    self._log.write(output)
                await asyncio.sleep(CONSOLE_BATCH_S)


async def _wait(event: asyncio.Event, timeout_s: float) -> bool:
    """Wait for an event, and return whether it is set."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()
    return event.is_set()
