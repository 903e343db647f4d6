"""`hvc console`: the pages and the HTTP API of a lab, behind one port.

The only module of `orchestrator` that imports the console, and it does so only when the command is called.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import subprocess
import sys
import webbrowser
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from frontends.cli.terminal.extras import require_extra
from frontends.cli.terminal.options import LabSelector, lab_options
from orchestrator.errors import Exit, Failure

if TYPE_CHECKING:
    from collections.abc import Callable

    from fastapi import FastAPI

    from analysis.explain.correlation import Incident
    from frontends.console.feed.recordings import Recording
    from orchestrator.driver.state import LabDir

PORT: Final = 8088
NICENESS: Final = 10


def beside(directory: LabDir, *, tied: bool) -> str:
    """Start a console for a lab that runs; returns its address. It ends with the lab. Raises Failure.

    `tied`: it ends with this process as well, however that ends.
    """
    from orchestrator.driver import processes
    from runtime.process import parent, ports, python_child

    port = PORT if ports.is_free(PORT) else 0
    lab = ("--lab", directory.name, "--state", str(directory.path.parent))
    command = python_child.hvc("console", "--port", str(port), *lab)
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
    assert started.stdout is not None, "it was asked for"
    with started.stdout as said:
        line = said.readline()
    if "http://" not in line:
        raise Failure(Exit.FAILED, "the console did not start", f"its log is {directory.log('console')}")
    return line.split()[4]


@click.command()
@click.option("--port", type=click.IntRange(0, 65535), default=PORT, show_default=True, help="0: any that is free.")
@click.option("--host", default="127.0.0.1", show_default=True, help="Where it listens; anybody who reaches it rules.")
@click.option("--name", "names", multiple=True, metavar="HOST", help="By which further name browsers may reach it.")
@click.option("--metrics-host", default="", metavar="HOST", help="A second address that serves only /metrics.")
@click.option("--open", "opens", is_flag=True, help="Open it in the browser.")
@lab_options
def console(port: int, host: str, names: tuple[str, ...], metrics_host: str, opens: bool, selector: LabSelector) -> int:
    """See a lab in the browser, break it there, and read why things are where they are. Until Ctrl-C.

    The same port serves the HTTP API (/docs). The console decides nothing: kill
    it, and nothing else happens. A lab that is started later appears by itself.

    \b
    hvc console --open
    hvc console --port 9000 --lab TWO
    """
    require_extra("console")
    from frontends.api import service
    from frontends.console import server

    def ready(address: str) -> None:
        if "HVC_INSIDE" in os.environ:  # only the published port leads here
            address = address.replace(host, "127.0.0.1")
        ends = " (Ctrl-C ends it; the lab goes on)" if sys.stdout.isatty() else ""
        click.echo(f"The console is at {address}{ends}")
        if opens:
            webbrowser.open(address)

    def reaching(remedy: str) -> str:
        return selector.qualify(remedy, "docker compose exec console " if "HVC_INSIDE" in os.environ else "")

    hosts = (*service.LOCAL, host, *names)
    _serve(
        lambda: server.application(selector.driver, selector.home(), hosts, reaching), host, port, ready, metrics_host
    )
    return Exit.OK


def show_history(facts: Any, start: Any) -> None:
    """Show a history until Ctrl-C: what the simulator gives `frontends.cli.sim.run.Show`. Raises Failure."""
    require_extra("console")
    from frontends.console.feed.recordings import History

    _read(History(facts, start))


def show_incident(incident: Incident) -> None:
    """Show what the logs of a real cluster tell until Ctrl-C. Raises Failure."""
    require_extra("console")
    from frontends.console.feed.recordings import Logs

    _read(Logs(incident))


def _read(recording: Recording) -> None:
    from frontends.console import server
    from runtime.process import ports

    def ready(address: str) -> None:
        click.echo(f"See it at {address} (Ctrl-C ends the console).")

    port = PORT if ports.is_free(PORT) else 0
    _serve(lambda: server.reading(recording), ports.LOOPBACK, port, ready)


def _serve(
    application: Callable[[], FastAPI], host: str, port: int, ready: Callable[[str], None], metrics_host: str = ""
) -> None:
    from frontends.api import service
    from runtime.process import loop

    _stand_back()

    async def until_stopped() -> None:
        await loop.until_stopped(
            loop.install(), service.serve(application(), host, port, ready, metrics_host), "console"
        )

    try:
        asyncio.run(until_stopped())
    except OSError as error:
        text = f"port {port} of {host} cannot be had: {error.strerror}"
        raise Failure(Exit.PORT_BUSY, text, "choose another with --port, or 0 for any that is free") from None
    finally:
        # Python would look for garbage among all that the pages have loaded before it ends. That takes half a second of
        # a core, for which a process that stands back waits ten times as long.
        gc.freeze()


def _stand_back() -> None:
    """Compute only where the lab leaves a core idle.

    Linux weighs whole sessions. So one that is ours alone stands back as well, and never that of somebody's terminal.
    """
    with contextlib.suppress(OSError):
        os.nice(NICENESS)
        if os.getsid(0) == os.getpid():
            Path("/proc/self/autogroup").write_text(str(NICENESS))
