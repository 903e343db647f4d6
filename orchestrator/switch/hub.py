"""The gateway of one real VM, which stays in the switch when the VM moves.

A hub is a QEMU process without a machine. Its user-mode network turns TCP connections into frames, and back. Because
this end of each connection never moves, connections survive a live migration. Through its hub, a guest reaches nothing
but the clients that connect to it and the array's portals (`restrict=on`).
"""

import asyncio
import contextlib
import os
import socket
import subprocess
from collections.abc import Callable, Sequence
from typing import Final, TypeAlias

from runtime.process import parent, ports, qemu
from runtime.process.child import Child
from runtime.process.ethernet import EthernetSocket
from runtime.process.logs import Logger

from .array_tunnel import ArrayTunnel
from .relay import Port
from .routes import Backend

RETRY_S: Final = 0.5
"""The delay before restarting a hub that has exited."""
ACCEPT_S: Final = 10.0
"""How long a client waits for the hub to accept it, which includes the hub's start."""
ACCEPT_RETRY_S: Final = 0.05

GuestEndpoints: TypeAlias = tuple[tuple[str, int], ...]
"""The IP addresses and ports in a guest that clients can reach."""


class Hub:
    """Keeps one VM's hub running between `start` and `stop`."""

    def __init__(
        self, vm: str, to_guest: Callable[[bytes], None], open_tunnel: Callable[[], ArrayTunnel] | None, log: Logger
    ) -> None:
        """Create the hub without starting it. Without `open_tunnel`, the guest does not reach the array."""
        self._vm = vm
        self._to_guest = to_guest
        self._open_tunnel = open_tunnel
        self._log = log
        self._endpoints: GuestEndpoints = ()
        self._process: _HubProcess | None = None
        self._task: asyncio.Task[None] | None = None

    def port_for(self, address: str, guest_port: int) -> int | None:
        """Return the loopback port that leads to this address and port of the guest, if there is one now."""
        return None if self._process is None else self._process.forwarded.get((address, guest_port))

    def send(self, frames: Sequence[bytes]) -> None:
        """Pass the guest's frames to the hub."""
        if self._process is not None:
            self._process.ethernet.send(frames)

    def start(self, endpoints: GuestEndpoints, tasks: asyncio.TaskGroup) -> None:
        """Start the hub, unless it already runs with these endpoints."""
        if self._task is None or endpoints != self._endpoints:
            self.stop()
            self._endpoints = endpoints
            self._task = tasks.create_task(self._keep_running(), name=f"hub of {self._vm}")

    def stop(self) -> None:
        """Kill the hub's process, which ends all its connections."""
        if self._task is not None:
            self._task.cancel()
            self._task = None
        self._end_process()

    def _end_process(self) -> None:
        if self._process is not None:
            self._process.end()
            self._process = None

    async def _keep_running(self) -> None:
        last_problem = ""
        while True:
            try:
                self._process = _HubProcess(self._endpoints, self._open_tunnel)
                async with asyncio.TaskGroup() as tasks:
                    tasks.create_task(self._relay(self._process.ethernet))
                    problem = await self._process.wait()
                    self._end_process()
            except OSError as error:
                problem = str(error)
            if problem != last_problem:
                last_problem = problem
                self._log.error("the hub failed", vm=self._vm, error=problem)
            await asyncio.sleep(RETRY_S)

    async def _relay(self, ethernet: EthernetSocket) -> None:
        async for frames in ethernet.receive():
            for frame in frames:
                self._to_guest(frame)


class _HubProcess:
    """The QEMU process of a hub. `forwarded` maps each endpoint of the guest to a loopback port."""

    def __init__(self, endpoints: GuestEndpoints, open_tunnel: Callable[[], ArrayTunnel] | None) -> None:
        self.forwarded = dict(zip(endpoints, ports.free(len(endpoints)), strict=True))
        self.ethernet = EthernetSocket()
        self._tunnel = None if open_tunnel is None else open_tunnel()
        options = ["user", "id=clients", "restrict=on", "ipv6=off"]
        for (address, port), ours in self.forwarded.items():
            options.append(f"hostfwd=tcp:{ports.LOOPBACK}:{ours}-{address}:{port}")
        environment = dict(os.environ)
        if self._tunnel is not None:
            options += self._tunnel.rules
            environment |= self._tunnel.environment
        command = [
            *(qemu.PROGRAM, "-machine", "none", "-nodefaults", "-no-user-config", "-display", "none"),
            *qemu.sandbox(with_helpers=self._tunnel is not None),
            *("-netdev", ",".join(options), *self.ethernet.netdev("guest")),
            *("-netdev", "hubport,id=a,hubid=0,netdev=clients", "-netdev", "hubport,id=b,hubid=0,netdev=guest"),
        ]
        self._errors, errors = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)  # a full pipe must not block the hub
        try:
            self._popen = subprocess.Popen(
                parent.tied(command),
                stdin=subprocess.DEVNULL,
                stdout=errors,
                stderr=errors,
                env=environment,
                pass_fds=[self.ethernet.fd],
            )
        except OSError:
            self._close()
            raise
        finally:
            os.close(errors)

    async def wait(self) -> str:
        """Return QEMU's message when the process exits."""
        status = await Child(self._popen).wait()
        message = os.read(self._errors, 4096).decode(errors="replace").strip()
        return f"{qemu.PROGRAM} exited with status {status}: {message}"

    def end(self) -> None:
        self._popen.kill()
        self._popen.wait()
        self._close()

    def _close(self) -> None:
        self.ethernet.close()
        os.close(self._errors)
        if self._tunnel is not None:
            self._tunnel.close()


class HubPort(Port):
    """The listening port for one port of a guest."""

    async def open_far_side(self, protocol: asyncio.Protocol, owner: Backend) -> None:
        """Connect to the hub, trying again quickly: it may be starting, and its listen backlog is only 1."""
        loop = asyncio.get_running_loop()
        async with asyncio.timeout(ACCEPT_S):
            while (connected := await _try_connect(owner)) is None:  # noqa: ASYNC110 - the hub sends no signal
                await asyncio.sleep(ACCEPT_RETRY_S)
        await loop.create_connection(lambda: protocol, sock=connected)


async def _try_connect(hub: Backend) -> socket.socket | None:
    with contextlib.ExitStack() as cleanup, contextlib.suppress(ConnectionRefusedError, TimeoutError):
        attempt = cleanup.enter_context(socket.socket())
        attempt.setblocking(False)
        async with asyncio.timeout(ACCEPT_RETRY_S):
            await asyncio.get_running_loop().sock_connect(attempt, (hub.host, hub.port))
        cleanup.pop_all()
        return attempt
    return None
