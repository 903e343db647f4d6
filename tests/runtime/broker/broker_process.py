"""Runs brokers as real processes on free ports.

`HVC_BROKER_CANDIDATE` can name another broker command that accepts `--bind ADDRESS --port PORT`. The conformance tests
then run against it too (see docs/decisions/0002-embedded-broker.md).
"""

import asyncio
import contextlib
import os
import shlex
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from runtime.broker import launch
from runtime.process import parent, ports, ready
from runtime.security.credentials import Credentials

DEADLINE_S = 20.0
"""The timeout for operations that normally take milliseconds. It is generous because the machine may be busy."""
KINDS = ["embedded", pytest.param("mosquitto", marks=pytest.mark.needs("mosquitto"))]
KINDS_WITH_CANDIDATE = [*KINDS, "candidate"] if os.environ.get("HVC_BROKER_CANDIDATE") else KINDS


@dataclass
class BrokerProcess:
    """A broker that can be killed and started again on the same port."""

    kind: str
    folder: Path
    port: int
    credentials: Credentials | None = None
    process: asyncio.subprocess.Process | None = None

    @property
    def pid(self) -> int:
        assert self.process is not None
        return self.process.pid

    async def start(self) -> None:
        """Start the broker and wait until it is ready."""
        log = self.folder / f"{self.kind}.log"
        with log.open("ab") as output, ready.Announcement() as announcement:
            argv, announces = self._argv(announcement)
            self.process = await asyncio.create_subprocess_exec(
                *argv, stdout=output, stderr=output, pass_fds=(announcement.fd,)
            )
            if announces:
                await announcement.wait(self.process, self.kind, DEADLINE_S, log)
            else:
                await ready.wait_listening(self.process, self.kind, ports.LOOPBACK, self.port, DEADLINE_S, log)

    def _argv(self, announcement: ready.Announcement) -> tuple[list[str], bool]:
        if self.kind == "candidate":
            argv = shlex.split(os.environ["HVC_BROKER_CANDIDATE"])
            return parent.tied([*argv, "--bind", ports.LOOPBACK, "--port", str(self.port)]), False
        kind: launch.Kind = "mosquitto" if self.kind == "mosquitto" else "embedded"
        folder, secure = (
            (self.credentials.folder, self.credentials.identity.secure) if self.credentials else (None, False)
        )
        broker = launch.command(kind, "A", self.port, self.folder / "mosquitto.conf", credentials=folder, secure=secure)
        if broker.config is not None and broker.config_file is not None:
            broker.config_file.write_text(broker.config)
        if broker.announces:
            return [*broker.argv, *announcement.arguments(), *parent.arguments()], True
        return parent.tied(broker.argv), False

    async def kill(self) -> int:
        """Send SIGKILL and return the exit status."""
        assert self.process is not None
        with contextlib.suppress(ProcessLookupError):
            self.process.kill()
        return await self.process.wait()

    async def terminate(self) -> int:
        """Send SIGTERM and return the exit status."""
        assert self.process is not None
        self.process.terminate()
        async with asyncio.timeout(DEADLINE_S):
            return await self.process.wait()


@contextlib.asynccontextmanager
async def running(kind: str, folder: Path, credentials: Credentials | None = None) -> AsyncIterator[BrokerProcess]:
    """Run a broker of the given kind on a free port."""
    broker = BrokerProcess(kind, folder, ports.free(1)[0], credentials)
    try:
        await broker.start()
        yield broker
    finally:
        if broker.process is not None and broker.process.returncode is None:
            await broker.kill()
