"""`hvc serve`: run a lab and its HTTP API for a parent program, such as `hvcluster-client`."""

import asyncio
import contextlib
import json
import signal
import sys
import tempfile
import threading
from collections.abc import Coroutine
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click
import msgspec

from frontends.api.tokens import ServerAccess, published
from frontends.cli.terminal.examples import FileOrExample
from frontends.cli.terminal.extras import require_extra
from frontends.cli.terminal.options import timeout_option, timeout_or_default, trust_option
from model.errors import Exit, Failure
from model.lab.lab import Lab
from model.values import Value
from orchestrator.driver.driver import Driver
from orchestrator.driver.state import LabDir, remove_tree
from orchestrator.waiting import reporting
from runtime.process import logs, loop, ports, system

from .edits import print_progress
from .lab_files import DEFAULT_LAB, print_not_emulated, read_trusted_lab

if TYPE_CHECKING:
    from frontends.api.service import ApplicationSeries

_LAB_FILE: Final = FileOrExample("labs")
_MAX_REQUEST_BYTES: Final = 64 * 1024


@click.command()
@click.argument("file", type=_LAB_FILE, default=DEFAULT_LAB)
@click.option("--port", type=click.IntRange(0, 65535), default=0, help="API port. Default: any free port.")
@click.option("--reuse", is_flag=True, help="Run one lab after another, as standard input requests.")
@timeout_option
@trust_option
def serve(file: Path, port: int, reuse: bool, timeout: float | None, trust: bool) -> int:
    """Run a lab and its HTTP API until standard input closes.

    Once the lab is healthy, one line of JSON on standard output gives the API's URL and the state directory, whose
    api.json has the token. When the parent program closes the pipe or is killed, the lab's processes are stopped and
    its files are deleted. If this command is killed instead, the parent should delete `folder`.

    With --reuse, the input line {"file": "next.toml"} deletes the lab and starts a new one without loading the program
    again. {"file": null} only deletes it, and its reply has null values. Wait for each reply before the next request.
    If a lab does not start, the command exits with that error.

    \b
    hvc serve lab.toml
    {"api": "http://127.0.0.1:40123/api/v1", "state": "...", "folder": "..."}
    """
    require_extra("api")
    logs.configure("serve", level="warning")
    system.request_death_signal(signal.SIGCONT)  # a frozen process would not notice that its input has closed
    with (
        tempfile.TemporaryDirectory(prefix="hvcluster-", ignore_cleanup_errors=True) as folder,
        contextlib.closing(_LabServer(Path(folder, "state"), port, timeout)) as server,
    ):
        requested: Path | None = file
        while True:
            work = _idle() if requested is None else server.run(read_trusted_lab(requested, consent=trust))
            # Each lab gets its own event loop, so that none of its tasks, timers and threads can act on the next lab.
            line = asyncio.run(_until_input(work, reuse=reuse))
            if not line:
                return Exit.OK
            server.delete_files()
            requested = _requested_file(line)


class _LabServer:
    """Runs one lab at a time in the state directory `home`, and keeps the loaded program between labs.

    That program has the path of `home` in its environment. So the parent gets a new link to it for each lab, and a late
    command for one lab cannot act on the next.
    """

    def __init__(self, home: Path, port: int, timeout: float | None) -> None:
        from orchestrator.launch.preloader import Preloader

        self._home = home
        self._labs = 0
        self._port = port
        self._timeout = timeout
        self._preloader = Preloader()
        self._applications: ApplicationSeries | None = None

    @property
    def _link(self) -> Path:
        return self._home.with_name(f"lab-{self._labs}")

    async def run(self, lab: Lab) -> None:
        """Run a lab and its API until cancelled. Raises Failure if it does not start."""
        from orchestrator.disks import images
        from orchestrator.launch import launcher
        from orchestrator.observe.observer import Observer

        print_not_emulated(lab)
        self._home.mkdir(mode=0o700)
        self._labs += 1
        self._link.symlink_to(self._home)
        directory = LabDir(self._home / lab.name)
        loading = asyncio.create_task(asyncio.to_thread(_import_api))
        async with launcher.tied(lab, directory, progress=print_progress, preloader=self._preloader) as driver:
            timeout_s = await timeout_or_default(self._timeout, driver)
            with reporting(print_progress):
                async with Observer(driver) as observer:
                    await images.install(observer, lab, print_progress, timeout_s)
                    await observer.until_healthy(timeout_s)
            await loading
            await self._serve_api(driver)

    async def _serve_api(self, driver: Driver) -> None:
        from frontends.api import service

        if self._applications is None:
            self._applications = service.ApplicationSeries(driver)
        access = ServerAccess.of(driver.credentials)
        application = self._applications.application(driver, access)
        with contextlib.ExitStack() as stack:

            def ready(address: str) -> None:
                record = access.record(address)
                record.save(self._home / "api.json")
                stack.enter_context(published(record))
                reply = {"api": f"{address}api/v1", "state": str(self._link), "folder": str(self._home.parent)}
                click.echo(json.dumps(reply))

            await service.serve(application, ports.LOOPBACK, self._port, ready, tls=access.tls)

    def delete_files(self) -> None:
        """Delete the state directory of the last lab. Raises OSError."""
        self._link.unlink(missing_ok=True)
        remove_tree(self._home)

    def close(self) -> None:
        self._preloader.close()


def _import_api() -> None:
    """Import the API modules. This is slow, so it is done while the lab's processes are starting."""
    import frontends.api.service  # noqa: F401


async def _idle() -> None:
    """Report that there is no lab, and wait until cancelled."""
    click.echo(json.dumps({"api": None, "state": None, "folder": None}))
    await asyncio.Event().wait()


class _LabRequest(Value):
    file: str | None


def _requested_file(line: bytes) -> Path | None:
    """Return the lab file that a line of standard input names, if any. Raises Failure USAGE."""
    try:
        name = msgspec.json.decode(line, type=_LabRequest).file
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        remedy = 'write {"file": "lab.toml"} or {"file": null}'
        raise Failure(Exit.USAGE, f"invalid request on standard input: {error}", remedy) from None
    return None if name is None else Path(_LAB_FILE.convert(name, None, None))


async def _until_input(work: Coroutine[None, None, None], *, reuse: bool) -> bytes:
    """Run `work` until a signal arrives or standard input closes, and return b"".

    With `reuse`, a line of standard input also ends the work, and is returned.
    """
    stop = loop.install()
    events = asyncio.get_running_loop()
    received = b""

    def read() -> None:
        nonlocal received
        # A buffer would swallow the lines for the next call.
        with open(sys.stdin.fileno(), "rb", buffering=0, closefd=False) as stdin:
            while line := stdin.readline(_MAX_REQUEST_BYTES):
                if reuse:
                    received = line
                    break
        with contextlib.suppress(RuntimeError):  # the work has failed, so the loop is closed
            events.call_soon_threadsafe(stop.request, "standard input")

    threading.Thread(target=read, name="standard input", daemon=True).start()
    await loop.until_stopped(stop, work, "serve")
    return received if stop.signal is None else b""
