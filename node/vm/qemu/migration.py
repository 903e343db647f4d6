"""The live migration of a real VM's QEMU: `Departure` on the source, and `Arrival` on the target.

QEMU copies the memory while the guest runs, pauses the guest, and copies the rest. It would then let both copies run,
so both stay paused until the cores decide (see `node/core/migration`). The source resumes only through `recall`, which
ContinueVm causes. The target resumes only when StartVm adopts it, after the disk has been fenced.
"""

import asyncio
import contextlib
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, Final

from model.cluster.vocabulary import FencingToken
from model.vms.real_machine import RealMachine

from .drives import PluggedDrive, QemuError
from .process import QMP_TIMEOUT_S, QemuFiles, QemuProgram

CHUNK_BYTES: Final = 512 * 1024
DOWNTIME_MS: Final = 50
"""QEMU pauses the guest once it can copy the remaining memory in this time."""
MAX_COPIES: Final = 3
"""After sending this many times its memory, a guest that changes memory faster than it can be copied is paused."""
POLL_S: Final = 0.005
EXPECTED_S: Final = 0.5
"""The interval at which the target checks that its core still expects the VM."""

_ANY_DOWNTIME_MS: Final = 2_000_000  # QEMU's maximum
_ANY_BANDWIDTH: Final = 1 << 40
_ENDED: Final = (None, "completed", "failed", "cancelled")
_ARRIVING: Final = "arriving"


class Departure:
    """Sends one instance of a VM. After a failed migration and `recall`, it can be sent again."""

    def __init__(self, qemu: QemuProgram) -> None:
        self.machine = qemu.machine
        self._qemu = qemu
        self._turn = asyncio.Lock()  # a recall waits for the cancelled stream, and the next stream for that recall

    @property
    def boot_failed(self) -> bool:
        """Whether the firmware has found nothing to boot. It will not say so again in the next QEMU."""
        return self._qemu.boot.failed

    async def drives(self) -> tuple[PluggedDrive, ...]:
        """Return the guest's drives, once any change to them is complete."""
        async with self._qemu.drives.lock:
            return self._qemu.drives.plugged

    async def stop_guest(self) -> None:
        """Pause the guest, so that `stream` has each page once. This includes a `recall`. Raises QemuError."""
        await self.recall()
        if (await self._qemu.execute_patiently("query-status"))["status"] == "postmigrate":
            await self._qemu.execute_patiently("cont")  # QEMU refuses to send a guest twice unless it has run since
        await self._qemu.execute_patiently("stop")

    async def stream(self) -> AsyncGenerator[bytes]:
        """Migrate, and yield QEMU's stream. The guest may stay paused until `recall`. Raises QemuError or OSError."""
        loop, path, sent = asyncio.get_running_loop(), self._qemu.folder / "departure", 0
        async with self._turn, self._qemu.drives.lock:
            self._qemu.set_migrating(True)
            await prepare_migration(self._qemu.execute)
            path.unlink(missing_ok=True)
            with socket.create_server(str(path), family=socket.AF_UNIX) as listener:
                listener.setblocking(False)
                await self._qemu.execute("migrate", {"uri": f"unix:{path}"})
                connection, _ = await asyncio.wait_for(loop.sock_accept(listener), QMP_TIMEOUT_S)
            with connection:
                limit = MAX_COPIES * self.machine.memory_mb << 20
                while data := await loop.sock_recv(connection, CHUNK_BYTES):
                    yield data
                    if sent <= limit < sent + len(data):
                        await self._qemu.execute("migrate-set-parameters", {"downtime-limit": _ANY_DOWNTIME_MS})
                    sent += len(data)
            await _until_completed(self._qemu)

    async def recall(self) -> None:
        """End the migration, and let the guest run here again. Call this only if the target will never resume it."""
        async with self._turn:
            while self._qemu.running and self._qemu.migrating:
                with contextlib.suppress(QemuError):  # QEMU does not reply while its disk is stalled
                    await self._qemu.execute("migrate_cancel")
                    ended = (await self._qemu.execute("query-migrate")).get("status") in _ENDED
                    if ended and (await self._qemu.execute("query-status"))["status"] != "finish-migrate":
                        self._qemu.set_migrating(False)
                        return
                await asyncio.sleep(POLL_S)


async def prepare_migration(execute: Callable[..., Awaitable[Any]]) -> None:
    """Choose how QEMU copies the memory. `execute` runs a QMP command.

    Under emulation, QEMU before 9.0 loses writes to pages that it copies in a second pass while the guest runs
    (findings/qemu-loses-writes-in-a-live-migration.sh). With no downtime allowed, QEMU 7 makes one pass and then
    pauses the guest. QEMU 8 has no such setting, so its guest is paused for the whole copy.
    """
    version = (await execute("query-version"))["qemu"]["major"]
    loses_writes = version < 9 and not (await execute("query-kvm"))["enabled"]
    if loses_writes and version == 8:
        await execute("stop")
    downtime_ms = 0 if loses_writes and version < 8 else DOWNTIME_MS
    await execute("migrate-set-parameters", {"downtime-limit": downtime_ms, "max-bandwidth": _ANY_BANDWIDTH})


class Arrival:
    """A paused QEMU that receives a VM. Its disks do not respond until the VM adopts it."""

    def __init__(self, qemu: QemuProgram, fencing_token: FencingToken, drives: Sequence[PluggedDrive]) -> None:
        """Prepare a QEMU that has not run yet for the instance with `fencing_token`."""
        self.fencing_token = fencing_token
        self.qemu = qemu
        self._drives = drives
        self.qemu.hold(_ARRIVING)
        self._socket = self.qemu.folder / "arrival"
        self._started = asyncio.Event()
        self._problem = "the target no longer expects the VM"
        self._loaded = False
        self.qemu.at_end(self._started.set)

    @property
    def complete(self) -> bool:
        """True if QEMU has the whole VM and can resume it."""
        return self._loaded and self.qemu.running

    async def run(self) -> None:
        """Run QEMU until it ends."""
        await self.qemu.run(
            self._drives,
            ("-incoming", f"unix:{self._socket}"),
            started=self._started.set,
            ended=self._ended,
        )

    async def ready(self) -> None:
        """Wait until QEMU accepts the stream. Raises QemuError."""
        await self._started.wait()
        if not self.qemu.running:
            raise QemuError(self._problem)

    async def load(self, chunks: AsyncIterator[bytes]) -> None:
        """Pass the source's stream to QEMU, and wait until it is loaded. Raises QemuError or OSError."""
        loop = asyncio.get_running_loop()
        with socket.socket(socket.AF_UNIX) as connection:
            connection.setblocking(False)
            await loop.sock_connect(connection, str(self._socket))
            async for data in chunks:
                await loop.sock_sendall(connection, data)
        await _until_completed(self.qemu)
        self._loaded = True

    def resume(self) -> None:
        """Let the guest run. Call this only once this node owns the VM and has fenced the source."""
        self.qemu.unhold(_ARRIVING)

    def _ended(self, _cause: str, reason: str) -> None:
        self._problem = reason


class Arrivals:
    """The real VMs that are migrating to this node. Each is kept only while the core expects it."""

    def __init__(self, files: QemuFiles, expects: Callable[[str, FencingToken, int], bool]) -> None:
        """`expects` tells whether the core may still resume a VM, given the source's fencing token and the move."""
        self._files = files
        self._expects = expects
        self._arrivals: dict[str, Arrival] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def admit(
        self, vm: str, fencing_token: FencingToken, move: int, machine: RealMachine, drives: Sequence[PluggedDrive]
    ) -> Arrival:
        """Start a QEMU for an incoming VM, replacing any earlier one. Raises QemuError or OSError."""
        if not self._expects(vm, fencing_token, move):
            raise QemuError("the target is not expecting this VM")
        self._discard(vm)
        arrival = self._arrivals[vm] = Arrival(QemuProgram(vm, machine, self._files), fencing_token, drives)
        for work in (arrival.run(), self._keep(vm, move, arrival)):
            task = asyncio.create_task(work, name=f"{vm}: arriving QEMU")
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        return arrival

    def take(self, vm: str, fencing_token: int) -> Arrival | None:
        """Hand over the complete copy of the instance with `fencing_token`, if there is one. Discard any other copy."""
        arrival = self._arrivals.get(vm)
        if arrival is not None and arrival.complete and arrival.fencing_token == fencing_token:
            return self._arrivals.pop(vm)
        self._discard(vm)
        return None

    async def close(self) -> None:
        """Discard all copies, and wait for every QEMU that was started here. The VMs must have been turned off."""
        for vm in tuple(self._arrivals):
            self._discard(vm)
        await asyncio.gather(*self._tasks)

    async def _keep(self, vm: str, move: int, arrival: Arrival) -> None:
        while self._arrivals.get(vm) is arrival:
            if not self._expects(vm, arrival.fencing_token, move):
                self._discard(vm)
            await asyncio.sleep(EXPECTED_S)

    def _discard(self, vm: str) -> None:
        if (arrival := self._arrivals.pop(vm, None)) is not None:
            arrival.qemu.end()


async def _until_completed(qemu: QemuProgram) -> None:
    """Wait for the end of a migration whose stream has ended. Raises QemuError unless it succeeded."""
    while (state := await qemu.execute("query-migrate")).get("status", "setup") not in _ENDED:  # noqa: ASYNC110
        await asyncio.sleep(POLL_S)
    if state["status"] != "completed":
        raise QemuError(f"QEMU's migration {state['status']}: {state.get('error-desc', 'QEMU gave no reason')}")
