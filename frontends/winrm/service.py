"""Serves the WinRM endpoints of all nodes, and the HTTP API that their PowerShell sessions call.

The service is one process beside the nodes, and takes no part in a failover. It checks the nodes' processes at a fixed
interval, before it executes a request, and before it sends a reply. A dead or frozen node therefore never replies.
"""

import asyncio
import contextlib
import functools
import os
import ssl
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from frontends.api import service as api
from frontends.api.live.monitor import LabMonitor
from frontends.api.tokens import ServerAccess
from frontends.powershell.session import PowerShellSession, session
from model.errors import Failure
from orchestrator.driver.driver import Driver
from runtime.process import durable_files, logs, ports
from runtime.process.process_table import start_time

from .authentication import Account
from .cmd.drive import Drive
from .cmd.interpreter import is_reserved
from .cmd.syntax import LineRefused
from .endpoint import Endpoint, WinrmListener
from .files import USER, Endpoints, WinrmFiles
from .shell import Launch
from .shells import Shells
from .wsman import FaultCode, WsmanFault

POLL_S: Final = 0.2


class _Follower:
    """Passes the state of each node to its endpoint."""

    def __init__(self, driver: Driver) -> None:
        self.endpoints: dict[str, Endpoint] = {}
        self._driver = driver
        self._lock = asyncio.Lock()  # an older state must not be applied after a newer one
        self._problems: set[str] = set()

    async def refresh(self) -> set[str]:
        """Update every endpoint, and return the problems that prevented it. Each new problem is logged."""
        async with self._lock:
            problems: set[str] = set()
            try:
                nodes = [member for member in await self._driver.members() if member.name in self.endpoints]
            except Failure as error:
                nodes, problems = [], {f"cannot read the state of the nodes: {error.text}"}
            for node in nodes:
                try:
                    await self.endpoints[node.name].follow(node)
                except OSError as error:
                    problems.add(f"{node.name} cannot listen: {error.strerror}")
            for problem in problems - self._problems:
                logs.get().error(problem)
            self._problems = problems
            return problems


async def serve(driver: Driver, files: WinrmFiles, host: str, endpoints: Endpoints, ready: Callable[[], None]) -> None:
    """Serve `endpoints` on `host` until cancelled, and call `ready` once they listen. Raises Failure or OSError."""
    domain = driver.definition.domain
    domains = (domain, domain.partition(".")[0], *(node for node, _ in endpoints.ports))
    account = Account(USER, files.password(), domains)
    account.install(files.users_file)
    tls = _tls(files) if endpoints.https else None
    follower = _Follower(driver)
    address: asyncio.Future[str] = asyncio.get_running_loop().create_future()
    async with asyncio.TaskGroup() as tasks, contextlib.AsyncExitStack() as stack:
        access = ServerAccess()  # only the sessions receive this token
        application = api.application(LabMonitor(lambda: driver), access)
        tasks.create_task(api.serve(application, ports.LOOPBACK, 0, address.set_result), name="API")
        url = f"{await address}api/v1"
        for node, port in endpoints.ports:
            prepared = await asyncio.to_thread(session, url, node, files.drives, domain=domain, token=access.owner)
            _prepare_drive(prepared.environment)
            shells = Shells(node, functools.partial(launch, prepared))
            follower.endpoints[node] = Endpoint(WinrmListener(node, host, port, account, tls), shells, follower.refresh)
            stack.callback(follower.endpoints[node].close)
        if problems := await follower.refresh():
            raise OSError("; ".join(sorted(problems)))
        files.save(Endpoints(endpoints.ports, endpoints.https, os.getpid(), start_time(os.getpid())))
        ready()
        while True:
            await asyncio.sleep(POLL_S)
            await follower.refresh()


def launch(prepared: PowerShellSession, requested: Mapping[str, str], directory: str) -> Launch:
    """Return how to start a shell's processes, with the client's variables and directory. Raises WsmanFault."""
    for name in requested:
        if is_reserved(name):
            raise WsmanFault(FaultCode.INVALID_REQUEST, f"A client cannot set the environment variable {name}.")
    # Diagnostics are off because a killed PowerShell would leave their sockets in the temporary folder.
    quiet = {"NO_COLOR": "1", "TERM": "dumb", "DOTNET_EnableDiagnostics": "0", "POWERSHELL_DIAGNOSTICS_OPTOUT": "1"}
    environment = {**prepared.environment, **quiet, **requested}
    drive = Drive(Path(prepared.environment["HVC_DRIVE"]))
    try:
        folder = drive.to_local(directory, drive.to_windows(prepared.environment["USERPROFILE"]))
    except LineRefused, OSError:
        raise WsmanFault(
            FaultCode.INVALID_REQUEST, f"The working directory {directory} is not a folder on C:."
        ) from None
    return Launch((*prepared.argv, "-NoLogo", "-NoProfile"), prepared.wrapper, environment, folder)


def _prepare_drive(environment: Mapping[str, str]) -> None:
    """Create the folders that cmd.exe expects, and the shutdown.exe that Ansible's win_reboot runs by its full path."""
    link = Path(environment["SYSTEMROOT"], "System32", "shutdown.exe")
    folders = (Path(environment[name]) for name in ("USERPROFILE", "TEMP", "PROGRAMDATA", "PROGRAMFILES"))
    for folder in (*folders, Path(environment["HVC_DRIVE"], "Temp"), link.parent):
        folder.mkdir(parents=True, exist_ok=True)
    link.unlink(missing_ok=True)
    link.symlink_to(Path(environment["HVC_BIN"], "shutdown.exe"))


def _tls(files: WinrmFiles) -> ssl.SSLContext:
    """Issue a certificate for the loopback address. The key of its CA is discarded, so the CA can sign nothing else."""
    from runtime.security import certificates

    ca = certificates.new_ca("hvcluster WinRM CA")
    durable_files.write(files.ca_file, certificates.certificate_of(ca))
    durable_files.write(files.key_file, certificates.issue(ca, "winrm", ("localhost", ports.LOOPBACK), is_client=False))
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(files.key_file)
    return context
