"""`hvc console`: serve the web console and the HTTP API on one port."""

import asyncio
import contextlib
import functools
import gc
import html
import os
import socket
import subprocess
import sys
import tempfile
import webbrowser
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

import click

from frontends.api import tokens
from frontends.api.tokens import DEFAULT_PORT, ServerAccess, ServerRecord
from frontends.cli.terminal.extras import require_extra
from frontends.cli.terminal.options import LabSelector, lab_options
from model.errors import Exit, Failure
from model.values import replace
from orchestrator.driver.state import LabDir
from runtime.process import logs, loop, ports
from runtime.security.credentials import Credentials, may_listen

if TYPE_CHECKING:
    from fastapi import FastAPI

    from analysis.explain.analyse import Excerpt
    from frontends.console.state.recordings import Recording

NICENESS: Final = 10
KEEP_PRIORITY_VARIABLE: Final = "HVC_CONSOLE_KEEP_PRIORITY"


def start_console(directory: LabDir, *, tied: bool) -> str:
    """Start a console process for a running lab and return its links as text. Raises Failure if it does not start.

    The console stops with the lab. If `tied` is set, it also stops when this process exits for any reason.
    """
    from orchestrator.driver import front_ends, processes
    from runtime.process import parent, python_child, ready

    lab = ("--lab", directory.name, "--state", str(directory.path.parent))
    command = python_child.hvc("console", *lab)
    with directory.log("console").open("ab", buffering=0) as log:
        started = subprocess.Popen(
            parent.tied(command) if tied else command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=log,
            start_new_session=True,
            env=processes.environment(directory),
            text=True,
        )
    assert started.stdout is not None, "stdout is a pipe"
    with started.stdout as output:
        links = output.readline() + output.readline()
    if "://" not in links:
        text = "\n  ".join(("the console did not start", *ready.tail(directory.log("console"))))
        raise Failure(Exit.FAILED, text, f"its log is {directory.log('console')}")
    front_ends.register(directory, "console", started.pid)
    return links.rstrip()


@click.command()
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    help="Port to listen on; 0 picks a free port. Default: 8088, or a free port if that one is taken.",
)
@click.option(
    "--host",
    default=ports.LOOPBACK,
    show_default=True,
    help="Address to listen on. Any but loopback needs a secure lab.",
)
@click.option("--allow-host", "names", multiple=True, metavar="HOST", help="Also accept this host name (repeatable).")
@click.option(
    "--metrics-host", default="", metavar="HOST", help="A second address that serves only /metrics, without a token."
)
@click.option("--public-read", is_flag=True, help="Let anyone watch without a login, unless the lab is secure.")
@click.option("--open", "open_browser", is_flag=True, help="Open the console in the browser.")
@click.option("--link", is_flag=True, help="Print the login links of a running console, and exit.")
@click.option("--token", is_flag=True, help="Print the API token of a running console, and exit.")
@lab_options
def console(
    port: int | None,
    host: str,
    names: tuple[str, ...],
    metrics_host: str,
    public_read: bool,
    open_browser: bool,
    link: bool,
    token: bool,
    selector: LabSelector,
) -> int:
    """Serve the web console and HTTP API.

    The console shows the lab in real time and lets you inject faults. The API is documented at /docs. The console plays
    no part in failover, so stopping it (Ctrl-C) does not affect the lab. A lab that you start later appears in the
    console automatically.

    The command prints two links. The first logs you in, and the second lets others watch. A secure lab is served over
    HTTPS.

    \b
    hvc console --open
    hvc console --port 9000 --lab TWO
    hvc console --host 0.0.0.0 --allow-host trainer.example
    """
    if link or token:
        record = _running(port, selector)
        click.echo(record.token if token else _links(record))
        return Exit.OK
    if not host:  # a socket would take it to mean every address
        raise click.BadParameter("give an address, or omit the option to listen on loopback", param_hint="--host")
    require_extra("console")
    from frontends.api import service
    from frontends.console import server

    inside = "HVC_INSIDE" in os.environ
    prefix = "docker compose exec console " if inside else ""
    if host in service.ANY_ADDRESS:
        names = (*names, socket.gethostname())
    access = _access(selector, (host, metrics_host), () if inside else (*names, host))
    access = replace(access, public_read=public_read and not access.tls, link_command=prefix + access.link_command)

    def public_url(address: str) -> str:
        parts = urlsplit(address)
        if inside:
            return f"{parts.scheme}://{ports.LOOPBACK}:{os.environ.get('HVC_CONSOLE_PORT', parts.port)}/"
        return f"{parts.scheme}://{names[0]}:{parts.port}/" if host in service.ANY_ADDRESS else address

    with contextlib.ExitStack() as stack:

        def ready(address: str) -> None:
            record = access.record(public_url(address))
            stack.enter_context(tokens.published(record))
            if inside:  # a container's output is its log, so it must not contain a token
                click.echo(f"The console is at {record.url}. To log in, run: {access.link_command}")
                return
            click.echo(_links(record))
            if access.tls is not None:
                click.echo(f"Its certificate is issued by the lab's CA, {access.tls.ca_file}", err=True)
            if sys.stdout.isatty():
                click.echo("Ctrl-C stops the console, not the lab.")
            if open_browser:
                stack.enter_context(_opened(record))

        def application() -> FastAPI:
            hosts = (*service.LOCAL, host, metrics_host or host, *names)
            qualify = functools.partial(selector.qualify, prefix=prefix)
            return server.application(selector.driver, selector.home(), access, hosts, qualify)

        _serve(application, host, port, ready, metrics_host, access.tls)
    return Exit.OK


def _links(record: ServerRecord) -> str:
    return f"Open the console in the browser: {record.link()}\nRead-only link for others: {record.link(read_only=True)}"


def _running(port: int | None, selector: LabSelector) -> ServerRecord:
    """Return the console on `port`, or else the only running one if no port was given. Raises Failure."""
    servers = tokens.running()
    if selector.compose or (not servers and selector.uses_compose):
        remedy = "run this command in its container, with `docker compose exec console`"
        raise Failure(Exit.USAGE, "the compose project's console has its own records", remedy)
    if selector.lab is not None:
        raise Failure(Exit.USAGE, "--link and --token select a console, not a lab", "use --port instead of --lab")
    wanted = DEFAULT_PORT if port is None else port
    if wanted in servers or port is not None:
        servers = {wanted: servers[wanted]} if wanted in servers else {}
    if not servers:
        raise Failure(Exit.NOT_FOUND, "no such console is running", "start one with `hvc console`")
    if len(servers) > 1:
        listed = ", ".join(map(str, servers))
        raise Failure(Exit.USAGE, f"several consoles are running, on ports {listed}", "choose one with --port")
    return next(iter(servers.values()))


def _access(selector: LabSelector, addresses: Sequence[str], names: Sequence[str]) -> ServerAccess:
    """Return the tokens of the selected lab, or new ones if it is not running. Raises Failure.

    The console will listen on `addresses`. A secure lab's certificate is extended to `names`.
    """
    from orchestrator.driver import compose_credentials, owner
    from runtime.security.authority import Authority

    credentials = compose_credentials.inside()
    if credentials is None:
        try:
            driver = selector.driver()
        except Failure:
            pass  # the pages report why there is no lab
        else:
            credentials = driver.credentials
    for address in filter(None, addresses):
        if not may_listen(address, credentials):
            text = f"cannot listen on {address} without a secure lab"
            raise Failure(Exit.REFUSED, text, "start the lab with `hvc up --secure` first")
    access = ServerAccess.of(credentials)
    if access.tls is not None and names and not selector.uses_compose:
        with owner.reporting():
            Authority(access.tls.folder.parent).add_hosts(names)
    return access


@contextlib.contextmanager
def _opened(record: ServerRecord) -> Iterator[None]:
    """Open the login link through a private file, because other users can read the browser's command line."""
    with tempfile.NamedTemporaryFile("w", prefix="hvcluster-login-", suffix=".html", encoding="utf-8") as page:
        page.write(f'<!doctype html><meta http-equiv="refresh" content="0; url={html.escape(record.link())}">')
        page.flush()
        webbrowser.open(Path(page.name).as_uri())
        yield


def show_history(definition: Any, facts: Any, faults: Any) -> None:
    """Show a simulated history in the console until Ctrl-C."""
    require_extra("console")
    from frontends.console.state.recordings import SimulatorRun

    _show_recording(SimulatorRun(definition, facts, faults))


def show_incident(incident: Excerpt) -> None:
    """Show an incident from Windows cluster logs in the console until Ctrl-C."""
    require_extra("console")
    from frontends.console.state.recordings import IncidentRecording

    _show_recording(IncidentRecording(incident))


def _show_recording(recording: Recording) -> None:
    from frontends.console import server

    access = ServerAccess()
    with contextlib.ExitStack() as stack:

        def ready(address: str) -> None:
            record = access.record(address)
            stack.enter_context(tokens.published(record))
            click.echo(f"{_links(record)}\nPress Ctrl-C to stop.")

        _serve(lambda: server.recording_application(recording, access), ports.LOOPBACK, None, ready)


def _serve(
    application: Callable[[], FastAPI],
    host: str,
    port: int | None,
    ready: Callable[[str], None],
    metrics_host: str = "",
    tls: Credentials | None = None,
) -> None:
    from frontends.api import service

    logs.configure("console", level="warning")

    def started(address: str) -> None:
        if os.environ.get(KEEP_PRIORITY_VARIABLE) != "1":
            _lower_priority()  # not earlier: on a busy machine, starting would then take minutes
        ready(address)

    async def until_stopped() -> None:
        await loop.until_stopped(
            loop.install(), service.serve(application(), host, port, started, metrics_host, tls), "console"
        )

    try:
        asyncio.run(until_stopped())
    except OSError as error:
        text = f"cannot listen on {host}:{DEFAULT_PORT if port is None else port}: {error.strerror}"
        raise Failure(Exit.PORT_BUSY, text, "choose another with --port; 0 picks a free port") from None
    finally:
        # Skip the final garbage collection: it takes 0.5 s of CPU time, and ten times as long at low priority.
        gc.freeze()


def _lower_priority() -> None:
    """Lower this process's priority, so that the lab's processes get the CPU first.

    Linux schedules by session (autogroup), so the session's priority is lowered too, unless the session belongs to a
    user's terminal.
    """
    with contextlib.suppress(OSError):
        niceness = os.nice(NICENESS)
        for thread in Path("/proc/self/task").iterdir():  # on Linux, each thread has its own priority
            with contextlib.suppress(ProcessLookupError):
                os.setpriority(os.PRIO_PROCESS, int(thread.name), niceness)
        if os.getsid(0) == os.getpid():
            Path("/proc/self/autogroup").write_text(str(NICENESS))
